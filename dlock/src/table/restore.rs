//! Adjusts a table whose latest commands are lost.

use std::time::{Duration, SystemTime};

use cluster::InvalidConfig;

use super::wait_queue::WaitQueue;
use crate::{FencingToken, LockTable};

/// The start of 2025 in Unix time. A clock that shows an earlier time has not been set.
const CLOCK_MIN: Duration = Duration::from_secs(1_735_689_600);
/// The limit of the first token after a restore. It leaves 2^62 tokens that fit into a signed 64-bit integer.
const FLOOR_MAX: Duration = Duration::from_micros(1 << 62);

impl LockTable {
    /// Continues the tokens at the Unix time `now` in microseconds.
    ///
    /// Every earlier sequence started at zero or at an earlier time. It is therefore still below `now`, unless it issued
    /// more than one token per microsecond on average.
    pub(crate) fn skip_tokens(&mut self, now: SystemTime) -> Result<(), InvalidConfig> {
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let min = CLOCK_MIN.max(Duration::from_micros(self.last_token.get()));
        if now <= min || now >= FLOOR_MAX {
            let expected = format!(
                "the current time, which is after {}, because new fencing tokens start at that time",
                min.as_secs()
            );
            return Err(InvalidConfig::new(
                "clock",
                format!("at Unix time {}", now.as_secs()),
                expected,
            ));
        }
        self.last_token = FencingToken::new(now.as_micros() as u64);
        Ok(())
    }

    /// Removes all waiters, and makes every lease end after one more TTL.
    ///
    /// A lost command may have renewed a lease, so the lock stays held. A lost command may also have granted the lock to
    /// another owner, so the lock gets a new token, which makes its holder's next renewal fail. The lock also gets a new
    /// owner, so that its holder cannot acquire it reentrantly. Locks of the owner `except` keep that owner.
    pub(crate) fn revoke_leases(&mut self, except: &str) {
        self.wait_ends.clear();
        self.lease_ends.clear();
        for (resource, lock) in &mut self.locks {
            self.last_token = self.last_token.next();
            lock.token = self.last_token;
            if lock.owner.as_str() != except {
                lock.owner = format!("revoked holder {}", lock.token.get()).as_str().into();
            }
            lock.waiters = WaitQueue::default();
            lock.expires_at = lock.expires_at.max(self.time.after(lock.ttl));
            self.lease_ends.insert((lock.expires_at, resource.clone()));
        }
    }
}
