//! Parses the numbers, conditions and expiry times in the arguments of commands.

use std::time::Duration;

use crate::Reply;

/// The condition under which `SET` writes a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// Always sets the key.
    #[default]
    Always,
    /// Sets the key only if it does not exist (`NX`).
    IfAbsent,
    /// Sets the key only if it exists (`XX`).
    IfPresent,
}

/// The expiry that a command gives to a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Expiry {
    /// The key does not expire.
    Never,
    /// The key keeps its current expiry.
    Keep,
    /// The key expires after this number of milliseconds.
    In(u64),
    /// The key expires at this Unix time in milliseconds. A negative time or time to live becomes `At(0)`.
    At(u64),
}

impl Expiry {
    /// Parses `count` for the option or command `name`. The count is in milliseconds if the name starts with `P`, and
    /// is a timestamp if the name ends with `AT`.
    pub(crate) fn parse(name: &str, count: &[u8], command: &str) -> Result<Self, Reply> {
        let millis = number(count)?.checked_mul(if name.starts_with('P') { 1 } else { 1000 });
        let now = || platform::unix_time().as_millis() as i64;
        let expiry = match millis {
            Some(millis) if name.ends_with("AT") => millis.try_into().map(Self::At),
            Some(millis) if millis.checked_add(now()).is_some() => millis.try_into().map(Self::In),
            _ => return Err(invalid_time(command)),
        };
        Ok(expiry.unwrap_or(Self::At(0)))
    }

    /// Like [`parse`](Self::parse), but `count` must be positive.
    pub(crate) fn positive(name: &str, count: &[u8], command: &str) -> Result<Self, Reply> {
        match Self::parse(name, count, command)? {
            Self::In(0) | Self::At(0) => Err(invalid_time(command)),
            expiry => Ok(expiry),
        }
    }

    /// Returns the time to live, if the expiry is relative.
    pub(crate) fn time_to_live(self) -> Option<Duration> {
        if let Self::In(millis) = self { Some(Duration::from_millis(millis)) } else { None }
    }
}

fn invalid_time(command: &str) -> Reply {
    Reply::err(format_args!("invalid expire time in '{}' command", command.to_ascii_lowercase()))
}

/// The condition under which a key's expiry changes. A key without an expiry counts as expiring last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ExpireIf {
    /// The expiry always changes.
    Always,
    /// The key has no expiry (`NX`).
    Persistent,
    /// The key has an expiry (`XX`).
    Expiring,
    /// The new expiry is later (`GT`).
    Later,
    /// The new expiry is earlier (`LT`).
    Earlier,
    /// The key has an expiry, and the new expiry is earlier (`XX LT`).
    ExpiringAndEarlier,
}

impl ExpireIf {
    pub(crate) fn parse(options: &[Vec<u8>]) -> Result<Self, Reply> {
        let mut given = [false; 4];
        for option in options {
            let index = ["NX", "XX", "GT", "LT"]
                .iter()
                .position(|name| option.eq_ignore_ascii_case(name.as_bytes()));
            let unknown = || format!("Unsupported option {}", String::from_utf8_lossy(option));
            given[index.ok_or_else(|| Reply::err(unknown()))?] = true;
        }
        let conflict = |names| Reply::err(format!("{names} at the same time are not compatible"));
        match given {
            [true, false, false, false] => Ok(Self::Persistent),
            [true, ..] => Err(conflict("NX and XX, GT or LT options")),
            [_, _, true, true] => Err(conflict("GT and LT options")),
            [_, _, true, _] => Ok(Self::Later),
            [_, true, _, true] => Ok(Self::ExpiringAndEarlier),
            [_, _, _, true] => Ok(Self::Earlier),
            [_, true, ..] => Ok(Self::Expiring),
            _ => Ok(Self::Always),
        }
    }
}

/// The options of `SET`. [`Command::Set`](crate::Command::Set) can represent the first [`PLAIN`] options.
pub(crate) const SET_OPTIONS: &[&str] = &["NX", "XX", "GET", "EX", "PX", "EXAT", "PXAT", "KEEPTTL"];
pub(crate) const PLAIN: usize = 5;

/// The options of a `SET` or `GETEX` command.
pub(crate) struct Options {
    pub(crate) condition: Condition,
    pub(crate) expiry: Result<Expiry, Reply>,
    pub(crate) returns_old: bool,
}

impl Options {
    /// Parses the options of `command`, which must be among `allowed`. The last occurrence of a repeated option wins.
    pub(crate) fn parse(
        words: &[impl AsRef<[u8]>],
        allowed: &[&str],
        command: &str,
    ) -> Result<Self, Reply> {
        let (mut condition, mut expiry, mut returns_old) =
            (Condition::Always, Ok(Expiry::Never), false);
        let (mut words, mut expiry_option) = (words.iter().map(AsRef::as_ref), None);
        while let Some(word) = words.next() {
            let name = allowed.iter().find(|name| word.eq_ignore_ascii_case(name.as_bytes()));
            match *name.ok_or_else(Reply::syntax_error)? {
                "NX" if condition != Condition::IfPresent => condition = Condition::IfAbsent,
                "XX" if condition != Condition::IfAbsent => condition = Condition::IfPresent,
                "NX" | "XX" => return Err(Reply::syntax_error()),
                "GET" => returns_old = true,
                name if *expiry_option.get_or_insert(name) != name => {
                    return Err(Reply::syntax_error());
                }
                "KEEPTTL" => expiry = Ok(Expiry::Keep),
                "PERSIST" => expiry = Ok(Expiry::Never),
                name => {
                    let count = words.next().ok_or_else(Reply::syntax_error)?;
                    expiry = Expiry::positive(name, count, command);
                }
            }
        }
        Ok(Self { condition, expiry, returns_old })
    }
}

/// Parses `word` as an integer in Redis's strict format, which allows no `+` sign, leading zeros or whitespace.
pub fn integer(word: &[u8]) -> Option<i64> {
    let digits = word.trim_prefix(b"-");
    let is_plain = word == b"0" || matches!(digits.first(), Some(b'1'..=b'9'));
    std::str::from_utf8(word).ok().filter(|_| is_plain)?.parse().ok()
}

/// Parses `word` as a float the way Redis does, rejecting whitespace and NaN.
pub fn float(word: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(word).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

pub(crate) fn number(word: &[u8]) -> Result<i64, Reply> {
    integer(word).ok_or_else(Reply::not_an_integer)
}
