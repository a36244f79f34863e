//! Commands that iterate over the keys: `SCAN`, `KEYS` and `DBSIZE`.

use quorum::{Key, Keys, Request, StoreError};
use resp::{REPLY_MAX, Reply, Scan, matches, prefix};

use super::{Frontend, failed, held};
use crate::program::names::{bytes_of, prefixes_named};

/// The minimum number of keys requested per page. Each page costs a round trip to all nodes.
fn page_keys() -> usize {
    platform::limit("keys per scan", 1_000, 1..=20)
}

impl Frontend {
    /// Executes `SCAN`. Returns one page of keys, and a non-zero cursor if more keys may follow.
    pub(super) async fn scan(&self, scan: &Scan) -> Result<Reply, Reply> {
        let after = match scan.cursor {
            0 => None,
            cursor => Some(self.cursors.resume(cursor).ok_or_else(|| {
                Reply::err(format!(
                    "invalid cursor {cursor}: expected 0, or the last cursor that {} gave to this scan",
                    self.here
                ))
            })?),
        };
        let max = usize::try_from(scan.count).unwrap_or(usize::MAX).max(page_keys());
        let Keys { keys, next } = self.page(scan.prefix(), after, max).await?;
        let cursor = next.map_or(0, |after| self.cursors.open(scan.cursor, after));
        Ok(Scan::reply(cursor, keys.iter().map(bytes_of).filter(|key| scan.fits(key))))
    }

    /// Executes `KEYS`. Returns all keys that match `pattern`, or an error if they exceed the reply size limit.
    pub(super) async fn keys(&self, pattern: &[u8]) -> Result<Reply, Reply> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let add = |keys: Vec<Key>| {
            for key in keys.iter().map(bytes_of).filter(|key| matches(pattern, key)) {
                bytes += key.len() + size_of::<Reply>();
                found.push(Reply::Bytes(key));
            }
            if bytes > REPLY_MAX { Err(Reply::too_long()) } else { Ok(()) }
        };
        self.all_pages(prefix(pattern), add).await?;
        Ok(Reply::Array(found))
    }

    /// Executes `DBSIZE` by counting all keys.
    pub(super) async fn size(&self) -> Result<Reply, Reply> {
        let mut count = 0;
        let add = |keys: Vec<Key>| {
            count += keys.len() as i64;
            Ok(())
        };
        self.all_pages(b"", add).await?;
        Ok(Reply::Integer(count))
    }

    /// Passes all keys that start with `prefix` to `each`, one page at a time.
    async fn all_pages(
        &self,
        prefix: &[u8],
        mut each: impl FnMut(Vec<Key>) -> Result<(), Reply>,
    ) -> Result<(), Reply> {
        let mut after = None;
        loop {
            let Keys { keys, next } = self.page(prefix, after, page_keys()).await?;
            each(keys)?;
            after = next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns about `max` keys that follow `after`. The page skips no key that starts with `prefix`, but may include
    /// other keys.
    async fn page(&self, prefix: &[u8], after: Option<Key>, max: usize) -> Result<Keys, Reply> {
        let mut page = Keys { keys: Vec::new(), next: None };
        for prefix in prefixes_named(prefix) {
            let request = Request::List { prefix: self.of_kind(prefix), after: after.clone(), max };
            let value = held(self.ask(request)).await?;
            let keys = value.and_then(|value| Keys::try_from(&value).ok());
            let Keys { keys, next } = keys.ok_or_else(|| failed(StoreError::Mismatch))?;
            page.keys.extend(keys);
            page.next = next;
            if page.next.is_some() {
                break;
            }
        }
        Ok(page)
    }
}
