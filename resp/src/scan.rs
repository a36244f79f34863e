//! `SCAN` and the patterns of keys.

use crate::command::integer;
use crate::pattern::matches;
use crate::reply::Reply;

/// What `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]` asks for, for [stores](crate::Store::OWN) that serve it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// Where to go on: what the last reply said, and 0 at first.
    pub cursor: u64,
    /// About how many keys are wanted at a time.
    pub count: u64,
    pattern: Option<Vec<u8>>,
    is_string: bool,
}

impl Scan {
    /// What `args` ask for.
    ///
    /// # Errors
    /// What to reply if they are no such arguments.
    pub fn parse(args: &[Vec<u8>]) -> Result<Self, Reply> {
        // Redis accepts a sign and leading zeros here, and a negative cursor wraps around.
        let cursor = args.first().and_then(|cursor| match std::str::from_utf8(cursor).ok()? {
            "" => Some(0),
            text => text.parse().or_else(|_| text.parse().map(i64::cast_unsigned)).ok(),
        });
        let cursor = cursor.ok_or_else(|| Reply::err("invalid cursor"))?;
        let mut scan = Self { cursor, count: 10, pattern: None, is_string: true };
        for option in args[1..].chunks(2) {
            let [name, value] = option else { return Err(Reply::err("syntax error")) };
            match &name.to_ascii_uppercase()[..] {
                b"MATCH" => scan.pattern = Some(value.clone()),
                b"COUNT" => {
                    let wished = integer(value);
                    let wished = wished
                        .ok_or_else(|| Reply::err("value is not an integer or out of range"))?;
                    let wished = u64::try_from(wished).ok().filter(|&count| count > 0);
                    scan.count = wished.ok_or_else(|| Reply::err("syntax error"))?;
                }
                b"TYPE" => scan.is_string = value.eq_ignore_ascii_case(b"string"),
                _ => return Err(Reply::err("syntax error")),
            }
        }
        Ok(scan)
    }

    /// Whether `key`, which holds a string, is wanted.
    pub fn fits(&self, key: &[u8]) -> bool {
        self.is_string && self.pattern.as_ref().is_none_or(|pattern| matches(pattern, key))
    }

    /// What all keys that fit begin with.
    pub fn prefix(&self) -> &[u8] {
        self.pattern.as_deref().map_or(b"", prefix)
    }

    /// The reply: `keys`, and where the next ones begin, 0 if there are no more.
    pub fn reply(next: u64, keys: impl Iterator<Item = Vec<u8>>) -> Reply {
        let next = Reply::Bytes(next.to_string().into_bytes());
        Reply::Array(vec![next, Reply::Array(keys.map(Reply::Bytes).collect())])
    }
}

/// What begins every text that is as `pattern` says.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| br"*?[\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}
