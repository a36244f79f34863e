//! Arguments and replies of `SCAN`, and literal prefixes of key patterns.

use crate::options::number;
use crate::pattern::matches;
use crate::reply::Reply;

/// The parsed arguments of `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`, for [stores](crate::Store::OWN)
/// that support the command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The position at which to resume: the cursor from the previous reply, or 0 to start a scan.
    pub cursor: u64,
    /// The approximate number of keys to return per call.
    pub count: u64,
    pattern: Option<Vec<u8>>,
    is_string: bool,
}

impl Scan {
    /// Parses the arguments of `SCAN`.
    ///
    /// # Errors
    /// Returns the error reply for the client if the arguments are invalid.
    pub fn parse(args: &[Vec<u8>]) -> Result<Self, Reply> {
        // Redis accepts a sign and leading zeros here, and a negative cursor wraps around.
        let cursor = args.first().and_then(|cursor| match std::str::from_utf8(cursor).ok()? {
            "" => Some(0),
            text => text.parse().or_else(|_| text.parse().map(i64::cast_unsigned)).ok(),
        });
        let cursor = cursor.ok_or_else(|| Reply::err("invalid cursor"))?;
        let mut scan = Self { cursor, count: 10, pattern: None, is_string: true };
        for option in args[1..].chunks(2) {
            let [name, value] = option else { return Err(Reply::syntax_error()) };
            match &name.to_ascii_uppercase()[..] {
                b"MATCH" => scan.pattern = Some(value.clone()),
                b"COUNT" => {
                    let count = u64::try_from(number(value)?).ok().filter(|&count| count > 0);
                    scan.count = count.ok_or_else(Reply::syntax_error)?;
                }
                b"TYPE" => scan.is_string = value.eq_ignore_ascii_case(b"string"),
                _ => return Err(Reply::syntax_error()),
            }
        }
        Ok(scan)
    }

    /// Returns `true` if `key`, whose value is a string, passes the `MATCH` and `TYPE` filters.
    pub fn fits(&self, key: &[u8]) -> bool {
        self.is_string && self.pattern.as_ref().is_none_or(|pattern| matches(pattern, key))
    }

    /// Returns a prefix that all matching keys share.
    pub fn prefix(&self) -> &[u8] {
        self.pattern.as_deref().map_or(b"", prefix)
    }

    /// Builds the reply from `keys` and the cursor `next`, which is 0 if the scan is complete.
    pub fn reply(next: u64, keys: impl Iterator<Item = Vec<u8>>) -> Reply {
        let next = Reply::Bytes(next.to_string().into_bytes());
        Reply::Array(vec![next, Reply::Array(keys.map(Reply::Bytes).collect())])
    }
}

/// Returns the literal prefix of the glob `pattern`. Every matching text starts with this prefix.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| br"*?[\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}
