//! From words to commands.

use std::time::{Duration, SystemTime};

use crate::{Reply, table};

/// What is asked of a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// `GET key`: the value, or nil.
    Get(Vec<u8>),
    /// `SET key value [NX | XX] [GET] [EX seconds | PX milliseconds]`: OK, or nil if the condition does
    /// not hold.
    Set {
        /// The key.
        key: Vec<u8>,
        /// What it is to hold.
        value: Vec<u8>,
        /// When it is set.
        condition: Condition,
        /// After how long it is gone; none for not at all, whatever was said before.
        expires_in: Option<Duration>,
        /// Whether to answer what it held before, or nil, instead; the condition holds or not.
        returns_old: bool,
    },
    /// `DEL key …`: how many were there.
    Del(Vec<Vec<u8>>),
    /// `EXISTS key …`: how many are there, a key that is named twice counted twice.
    Exists(Vec<Vec<u8>>),
    /// `INCR key`, `DECR key`, `INCRBY key n`, `DECRBY key n`: what it holds then. A key that is not there
    /// holds 0.
    Add {
        /// The key.
        key: Vec<u8>,
        /// How much.
        by: i64,
    },
    /// `MGET key …`: the value of each, or nil.
    MGet(Vec<Vec<u8>>),
    /// `MSET key value …`: OK. Whether all are set at one moment is up to the store.
    MSet(Vec<(Vec<u8>, Vec<u8>)>),
    /// One of the store's [own](crate::Store::OWN), whatever its arguments are.
    Own {
        /// Which, as the store has it.
        name: &'static str,
        /// What came after it.
        args: Vec<Vec<u8>>,
    },
}

impl Command {
    /// The command that `words` are, of a store with these of its [own](crate::Store::OWN): for commands that come
    /// inside others, as in a [`Transaction`](crate::Transaction) or a script.
    ///
    /// # Errors
    /// The error that they are to be answered with, in Redis's words: there is no such command, or it has other
    /// arguments.
    pub fn parse<W: AsRef<[u8]>>(words: &[W], own: &[&'static str]) -> Result<Self, Reply> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        match words.is_empty() {
            true => Err(unknown(&[b""])),
            false => read(&words, own),
        }
    }

    /// Whether it changes nothing, as far as is known of it.
    pub fn reads(&self) -> bool {
        match self {
            Self::Get(_) | Self::Exists(_) | Self::MGet(_) => true,
            Self::Set { .. } | Self::Del(_) | Self::Add { .. } | Self::MSet(_) => false,
            Self::Own { name, .. } => table::reads(name),
        }
    }

    /// The keys that it names. One that names none, as `SCAN`, may touch any.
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

    /// How much memory it holds: more than it takes where it is written.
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

/// When a key is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// In any case.
    #[default]
    Always,
    /// If it is not there.
    IfAbsent,
    /// If it is there.
    IfPresent,
}

/// The longest word that an error repeats.
const SHOWN: usize = 128;

/// What `words`, of which there is one at least, ask of a store with these commands of its `own`; or the error that
/// they are answered with.
pub(crate) fn read(words: &[&[u8]], own: &[&'static str]) -> Result<Command, Reply> {
    let (name, args) = words.split_first().expect("there is a word");
    let upper = name.to_ascii_uppercase();
    check(words, &upper, own)?;
    let copied = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
    let add = |key: &[u8], by| Ok(Command::Add { key: key.to_vec(), by });
    match (&upper[..], args) {
        (b"GET", [key]) => return Ok(Command::Get(key.to_vec())),
        (b"SET", [key, value, options @ ..]) if is_plain(options) || !own.contains(&"SET") => {
            return set(key, value, options);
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
    // What a store serves itself may be one of those that others are served by another's name.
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
            Ok(set(key, value, Some(span(count, 1000, "setex")?), false))
        }
        (b"PSETEX", [key, count, value]) => {
            Ok(set(key, value, Some(span(count, 1, "psetex")?), false))
        }
        (b"GETSET", [key, value]) => Ok(set(key, value, None, true)),
        (b"UNLINK", _) => Ok(Command::Del(copied(args))),
        (b"TOUCH", _) => Ok(Command::Exists(copied(args))),
        _ => Err(unknown(words)),
    }
}

/// Whether there is such a command, which may have so many words.
///
/// # Errors
/// The error that it is answered with if not.
pub(crate) fn check(words: &[&[u8]], upper: &[u8], own: &[&'static str]) -> Result<(), Reply> {
    match table::entry(upper, own) {
        Some(entry) if entry.takes(words.len()) => Ok(()),
        Some(_) => Err(wrong(upper)),
        None if own.iter().any(|own| own.as_bytes() == upper) => Ok(()),
        None => Err(unknown(words)),
    }
}

/// Whether [`Command::Set`] can hold what these options wish.
fn is_plain(options: &[&[u8]]) -> bool {
    let beyond = [&b"KEEPTTL"[..], b"EXAT", b"PXAT"];
    !options.iter().any(|option| beyond.iter().any(|word| option.eq_ignore_ascii_case(word)))
}

fn set(key: &[u8], value: &[u8], options: &[&[u8]]) -> Result<Command, Reply> {
    let syntax = || Reply::err("syntax error");
    let (mut condition, mut expiry, mut returns_old) = (Condition::Always, None, false);
    let mut rest = options.iter();
    while let Some(option) = rest.next() {
        match &option.to_ascii_uppercase()[..] {
            b"NX" if condition != Condition::IfPresent => condition = Condition::IfAbsent,
            b"XX" if condition != Condition::IfAbsent => condition = Condition::IfPresent,
            b"GET" => returns_old = true,
            // An option may be repeated, and the last one counts.
            b"EX" if !matches!(expiry, Some((_, 1))) => {
                expiry = Some((rest.next().ok_or_else(syntax)?, 1000));
            }
            b"PX" if !matches!(expiry, Some((_, 1000))) => {
                expiry = Some((rest.next().ok_or_else(syntax)?, 1));
            }
            _ => return Err(syntax()),
        }
    }
    let expires_in = expiry.map(|(count, unit)| span(count, unit, "set")).transpose()?;
    let (key, value) = (key.to_vec(), value.to_vec());
    Ok(Command::Set { key, value, condition, expires_in, returns_old })
}

/// So many times `millis`, in which what `command` sets is to expire.
fn span(count: &[u8], millis: i64, command: &str) -> Result<Duration, Reply> {
    let span = u64::try_from(time_to_live(count, millis, command)?).ok();
    span.filter(|&span| span > 0).map(Duration::from_millis).ok_or_else(|| invalid_time(command))
}

/// Parses the time to live `count`, in units of `unit` milliseconds, and returns it in milliseconds. It may be negative.
///
/// # Errors
/// Redis's error for `command` if `count` is not an integer, or if the expiry time does not fit into an `i64`.
pub fn time_to_live(count: &[u8], unit: i64, command: &str) -> Result<i64, Reply> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let millis = number(count)?.checked_mul(unit);
    millis.filter(|millis| millis.checked_add(now).is_some()).ok_or_else(|| invalid_time(command))
}

fn invalid_time(command: &str) -> Reply {
    Reply::err(format_args!("invalid expire time in '{}' command", command.to_ascii_lowercase()))
}

/// The number that `word` is, if it is written as Redis writes it: no sign but `-`, no zeros in front, no blanks.
pub fn integer(word: &[u8]) -> Option<i64> {
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    let is_plain = word == b"0" || matches!(digits.first(), Some(b'1'..=b'9'));
    std::str::from_utf8(word).ok().filter(|_| is_plain)?.parse().ok()
}

pub(crate) fn number(word: &[u8]) -> Result<i64, Reply> {
    integer(word).ok_or_else(no_number)
}

fn no_number() -> Reply {
    Reply::err("value is not an integer or out of range")
}

pub(crate) fn wrong(name: &[u8]) -> Reply {
    let name = shown(name).to_ascii_lowercase();
    Reply::err(format_args!("wrong number of arguments for '{name}' command"))
}

pub(crate) fn unknown(words: &[&[u8]]) -> Reply {
    let mut args = String::new();
    for arg in &words[1..] {
        let Some(room @ 1..) = SHOWN.checked_sub(args.len()) else { break };
        args += &format!("'{}' ", shown(arg.get(..room).unwrap_or(arg)));
    }
    let name = shown(words[0]);
    Reply::err(format_args!("unknown command '{name}', with args beginning with: {args}"))
}

pub(crate) fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(word.get(..SHOWN).unwrap_or(word)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn commands_are_read_with_their_options() {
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
    fn mistakes_are_answered_in_the_words_of_redis() {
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
    fn numbers_are_read_as_strictly_as_by_redis() {
        for (word, number) in [("0", 0), ("-7", -7), ("9223372036854775807", i64::MAX)] {
            assert_eq!(integer(word.as_bytes()), Some(number));
        }
        for word in ["", "-", "007", "+5", "-0", "-05", " 5", "5 ", "5.0", "9223372036854775808"] {
            assert_eq!(integer(word.as_bytes()), None, "{word:?}");
        }
    }

    /// What it serves it gets as it was written, and what others are served by another's name too.
    #[test]
    fn a_store_takes_commands_of_redis_for_its_own() {
        let own: &[&str] = &["SET", "GETSET", "TTL"];
        let read = |line: &str| read(&words(line), own);
        let args = |words: &[&str]| words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let set = Command::Own { name: "SET", args: args(&["k", "v", "keepttl"]) };
        assert_eq!(read("set k v keepttl"), Ok(set));
        assert!(matches!(read("set k v"), Ok(Command::Set { .. })));
        assert_eq!(
            read("GETSET k v"),
            Ok(Command::Own { name: "GETSET", args: args(&["k", "v"]) })
        );
        assert_eq!(read("TTL"), Err(wrong(b"TTL")));
        assert!(read("TTL k").is_ok_and(|command| command.reads()));
    }
}
