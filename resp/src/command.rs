//! Parses the words of a request (the command name and its arguments) into a command.

use std::time::Duration;

use crate::errors::{unknown, wrong};
use crate::options::{Condition, Expiry, Options, PLAIN, SET_OPTIONS, number};
use crate::{Reply, table};

/// A parsed Redis command for the store to execute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// `GET key`. The reply is the value, or nil if the key does not exist.
    Get(Vec<u8>),
    /// `SET key value [NX | XX] [GET] [EX seconds | PX milliseconds]`. The reply is `OK`, or nil if the condition does
    /// not hold.
    Set {
        /// The key.
        key: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
        /// The condition under which the key is set.
        condition: Condition,
        /// The time to live. With `None` the key never expires, even if it had an expiry before.
        expires_in: Option<Duration>,
        /// Whether to reply with the previous value (or nil) instead of `OK`, regardless of whether the condition
        /// holds.
        returns_old: bool,
    },
    /// `DEL key …`. The reply is the number of keys that were deleted.
    Del(Vec<Vec<u8>>),
    /// `EXISTS key …`. The reply is the number of keys that exist. A key that is listed twice is counted twice.
    Exists(Vec<Vec<u8>>),
    /// `INCR key`, `DECR key`, `INCRBY key n` or `DECRBY key n`. The reply is the new value. A missing key counts as 0.
    Add {
        /// The key.
        key: Vec<u8>,
        /// The amount to add, which may be negative.
        by: i64,
    },
    /// `MGET key …`. The reply is an array with the value of each key, or nil for a missing key.
    MGet(Vec<Vec<u8>>),
    /// `MSET key value …`. The reply is `OK`. The store decides whether the keys are set atomically.
    MSet(Vec<(Vec<u8>, Vec<u8>)>),
    /// One of the store's [additional commands](crate::Store::OWN), with unparsed arguments. See
    /// [`TypedCommand::parse`](crate::TypedCommand::parse).
    Own {
        /// The command name, as listed in `Store::OWN`.
        name: &'static str,
        /// The arguments that follow the name.
        args: Vec<Vec<u8>>,
    },
}

impl Command {
    /// Parses `words` as a command for a store with the [additional commands](crate::Store::OWN) `own`. Use this for
    /// nested commands, such as those in a [`Transaction`](crate::Transaction) or a script.
    ///
    /// # Errors
    /// Returns Redis's error reply if the command is unknown or the arguments are invalid.
    pub fn parse<W: AsRef<[u8]>>(words: &[W], own: &[&'static str]) -> Result<Self, Reply> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        match words.is_empty() {
            true => Err(unknown(&[b""])),
            false => read(&words, own),
        }
    }

    /// Returns `true` if the command is known to be read-only.
    pub fn reads(&self) -> bool {
        match self {
            Self::Get(_) | Self::Exists(_) | Self::MGet(_) => true,
            Self::Set { .. } | Self::Del(_) | Self::Add { .. } | Self::MSet(_) => false,
            Self::Own { name, .. } => table::reads(name),
        }
    }

    /// Returns `true` if the reply may contain stored values.
    pub(crate) fn returns_values(&self) -> bool {
        match self {
            Self::Set { returns_old, .. } => *returns_old,
            Self::Own { name: "GETDEL" | "GETEX" | "GETSET" | "SET", .. } => true,
            _ => self.reads(),
        }
    }

    /// Returns the keys that the command names. A command without keys, such as `SCAN`, may access any key.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let (one, many, pairs, own): (_, &[Vec<u8>], &[_], _) = match self {
            Self::Get(key) | Self::Set { key, .. } | Self::Add { key, .. } => {
                (Some(key), &[], &[], None)
            }
            Self::Del(keys) | Self::Exists(keys) | Self::MGet(keys) => (None, keys, &[], None),
            Self::MSet(pairs) => (None, &[], pairs, None),
            Self::Own { name, args } => (None, &[], &[], Some(table::keys(name, args))),
        };
        let common = one.into_iter().chain(many).chain(pairs.iter().map(|(key, _)| key));
        common.chain(own.into_iter().flatten()).map(Vec::as_slice)
    }

    /// Returns the size of the command in memory, in bytes. This is larger than the serialized size.
    pub fn bytes(&self) -> usize {
        let word = |word: &Vec<u8>| size_of_val(word) + word.len();
        let words = match self {
            Self::Get(key) | Self::Add { key, .. } => word(key),
            Self::Set { key, value, .. } => word(key) + word(value),
            Self::Exists(words)
            | Self::MGet(words)
            | Self::Del(words)
            | Self::Own { args: words, .. } => words.iter().map(word).sum(),
            Self::MSet(pairs) => pairs.iter().map(|(key, value)| word(key) + word(value)).sum(),
        };
        size_of::<Self>() + words
    }
}

/// Parses `words`, which must not be empty, for a store with the additional commands `own`. Returns the command, or the
/// error reply for the client.
pub(crate) fn read(words: &[&[u8]], own: &[&'static str]) -> Result<Command, Reply> {
    let (name, args) = words.split_first().expect("a request has at least one word");
    let upper = name.to_ascii_uppercase();
    check(words, &upper, own)?;
    let copied = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
    let add = |key: &[u8], by| Ok(Command::Add { key: key.to_vec(), by });
    match (&upper[..], args) {
        (b"GET", [key]) => return Ok(Command::Get(key.to_vec())),
        (b"SET", [key, value, options @ ..]) if is_plain(options) || !own.contains(&"SET") => {
            let Options { condition, expiry, returns_old } =
                Options::parse(options, &SET_OPTIONS[..PLAIN], "SET")?;
            let (key, value, expires_in) = (key.to_vec(), value.to_vec(), expiry?.time_to_live());
            return Ok(Command::Set { key, value, condition, expires_in, returns_old });
        }
        (b"DEL", _) => return Ok(Command::Del(copied(args))),
        (b"EXISTS", _) => return Ok(Command::Exists(copied(args))),
        (b"MGET", _) => return Ok(Command::MGet(copied(args))),
        (b"MSET", _) if args.len().is_multiple_of(2) => {
            let pairs = args.chunks(2).map(|pair| (pair[0].to_vec(), pair[1].to_vec()));
            return Ok(Command::MSet(pairs.collect()));
        }
        (b"MSET", _) => return Err(wrong(name)),
        (b"INCR", [key]) => return add(key, 1),
        (b"DECR", [key]) => return add(key, -1),
        (b"INCRBY", [key, by]) => return add(key, number(by)?),
        (b"DECRBY", [key, by]) => {
            let by = number(by)?.checked_neg();
            return add(key, by.ok_or_else(|| Reply::err("decrement would overflow"))?);
        }
        _ => {}
    }
    // The store's own commands take precedence over the aliases below.
    if let Some(name) = own.iter().find(|own| own.as_bytes() == upper) {
        return Ok(Command::Own { name, args: copied(args) });
    }
    let set = |key: &[u8], value: &[u8], expires_in, returns_old| Command::Set {
        key: key.to_vec(),
        value: value.to_vec(),
        condition: Condition::Always,
        expires_in,
        returns_old,
    };
    match (&upper[..], args) {
        (b"SETEX", [key, count, value]) => {
            Ok(set(key, value, Expiry::positive("EX", count, "SETEX")?.time_to_live(), false))
        }
        (b"PSETEX", [key, count, value]) => {
            Ok(set(key, value, Expiry::positive("PX", count, "PSETEX")?.time_to_live(), false))
        }
        (b"GETSET", [key, value]) => Ok(set(key, value, None, true)),
        (b"UNLINK", _) => Ok(Command::Del(copied(args))),
        (b"TOUCH", _) => Ok(Command::Exists(copied(args))),
        _ => Err(unknown(words)),
    }
}

/// Checks that the command exists and that the number of arguments is valid.
///
/// # Errors
/// Returns the error reply for the client if either check fails.
pub(crate) fn check(words: &[&[u8]], upper: &[u8], own: &[&'static str]) -> Result<(), Reply> {
    match table::entry(upper, own) {
        Some(entry) if entry.takes(words.len()) => Ok(()),
        Some(_) => Err(wrong(upper)),
        None if own.iter().any(|own| own.as_bytes() == upper) => Ok(()),
        None => Err(unknown(words)),
    }
}

/// Returns `true` if [`Command::Set`] can represent these options.
fn is_plain(options: &[&[u8]]) -> bool {
    let is_given = |name: &&str| options.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    !SET_OPTIONS[PLAIN..].iter().any(is_given)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::integer;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split_whitespace().map(str::as_bytes).collect()
    }

    #[track_caller]
    fn check(line: &str, command: Command) {
        assert_eq!(read(&words(line), &["TEMPER"]), Ok(command));
    }

    #[track_caller]
    fn refused(line: &str, error: &str) {
        assert_eq!(read(&words(line), &["TEMPER"]), Err(Reply::Error(error.to_owned())));
    }

    fn key() -> Vec<u8> {
        b"k".to_vec()
    }

    #[test]
    fn commands_are_parsed_with_their_options() {
        let plain = |condition, expires_in, returns_old| Command::Set {
            key: key(),
            value: b"v".to_vec(),
            condition,
            expires_in,
            returns_old,
        };
        check("get k", Command::Get(key()));
        check("SET k v", plain(Condition::Always, None, false));
        check("SET k v nx", plain(Condition::IfAbsent, None, false));
        let ten = Some(Duration::from_secs(10));
        check("SET k v EX 10 XX GET", plain(Condition::IfPresent, ten, true));
        check("SET k v PX 10000", plain(Condition::Always, ten, false));
        check("DEL k k", Command::Del(vec![key(), key()]));
        check("MSET k v", Command::MSet(vec![(key(), b"v".to_vec())]));
        check("DECRBY k 5", Command::Add { key: key(), by: -5 });
        check("PSETEX k 10000 v", plain(Condition::Always, ten, false));
        check("SETEX k 10 v", plain(Condition::Always, ten, false));
        check("GETSET k v", plain(Condition::Always, None, true));
        check("UNLINK k", Command::Del(vec![key()]));
        check("touch k", Command::Exists(vec![key()]));
        let own = |args| Command::Own { name: "TEMPER", args };
        check("temper", own(Vec::new()));
        check("TEMPER k k", own(vec![key(), key()]));
    }

    #[test]
    fn invalid_commands_get_redis_error_messages() {
        refused("GET", "ERR wrong number of arguments for 'get' command");
        refused("MSET k", "ERR wrong number of arguments for 'mset' command");
        refused("SET k v NX XX", "ERR syntax error");
        refused("SET k v EX", "ERR syntax error");
        refused("SET k v EX 1 PX 1", "ERR syntax error");
        refused("SET k v EX 0", "ERR invalid expire time in 'set' command");
        refused("SET k v EX 9223372036854775807", "ERR invalid expire time in 'set' command");
        refused("SET k v PX 9223372036854775807", "ERR invalid expire time in 'set' command");
        refused("INCRBY k x", "ERR value is not an integer or out of range");
        refused("DECRBY k -9223372036854775808", "ERR decrement would overflow");
        refused("FROB k", "ERR unknown command 'FROB', with args beginning with: 'k' ");
        refused("SETNX k v", "ERR unknown command 'SETNX', with args beginning with: 'k' 'v' ");
    }

    #[test]
    fn integers_are_parsed_as_strictly_as_in_redis() {
        for (word, number) in [("0", 0), ("-7", -7), ("9223372036854775807", i64::MAX)] {
            assert_eq!(integer(word.as_bytes()), Some(number));
        }
        for word in ["", "-", "007", "+5", "-0", "-05", " 5", "5 ", "5.0", "9223372036854775808"] {
            assert_eq!(integer(word.as_bytes()), None, "{word:?}");
        }
    }

    /// The store receives its own commands unparsed, including those that are otherwise aliases, such as `GETSET`.
    #[test]
    fn a_store_can_override_built_in_commands() {
        let own: &[&str] = &["SET", "GETSET", "TTL"];
        let read = |line: &str| read(&words(line), own);
        let args = |words: &[&str]| words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let set = Command::Own { name: "SET", args: args(&["k", "v", "keepttl"]) };
        assert_eq!(read("set k v keepttl"), Ok(set));
        assert_matches!(read("set k v"), Ok(Command::Set { .. }));
        assert_eq!(
            read("GETSET k v"),
            Ok(Command::Own { name: "GETSET", args: args(&["k", "v"]) })
        );
        assert_eq!(read("TTL"), Err(wrong(b"TTL")));
        assert!(read("TTL k").is_ok_and(|command| command.reads()));
    }
}
