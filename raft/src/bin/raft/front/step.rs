//! What the map does for a command, and how the client is told what came of it.

use bytes::Bytes;
use resp::{Command, Condition, Reply, Transaction, integer, time_to_live};

use super::OWN;
use crate::map::edit::float;
use crate::map::pair::Pair;
use crate::map::{ExpireIf, Lifetime, Millis, Outcome, Wanted, When, Write};

/// One command, for the map.
pub(super) struct Step {
    pub(super) task: Task,
    pub(super) shape: Shape,
}

pub(super) enum Task {
    Look(Vec<Wanted>),
    Write(Write),
}

/// The form of a reply.
pub(super) enum Shape {
    /// As the outcome is; of several values the first.
    Plain,
    /// All values.
    Array,
    /// How many there are.
    Count,
    /// A number that is told as text; this one if there is none.
    Number(i64),
    /// As `Number(-2)`, of milliseconds.
    Seconds,
    /// 1 for what was done, and 0 for what was not.
    Flag,
    /// These bytes of a value, both ends included; from its end if they are negative.
    Range(i64, i64),
    Type,
    /// This error if the key exists, and nil otherwise.
    IfPresent(Reply),
    /// Of several outcomes the first.
    First,
    /// One for each command.
    Each(Vec<Result<Shape, Reply>>),
}

fn syntax() -> Reply {
    Reply::err("syntax error")
}

fn number(word: &[u8]) -> Result<i64, Reply> {
    integer(word).ok_or_else(|| told(Outcome::NoNumber))
}

fn look(wanted: Wanted, shape: Shape) -> Result<Step, Reply> {
    Ok(Step { task: Task::Look(vec![wanted]), shape })
}

fn write(write: Write, shape: Shape) -> Result<Step, Reply> {
    Ok(Step { task: Task::Write(write), shape })
}

impl Step {
    /// What the map does for `command`, where values hold at most `value_max` bytes; or the error that it is answered
    /// with.
    pub(super) fn of(command: Command, value_max: u32) -> Result<Self, Reply> {
        let step = Self::translate(command, value_max)?;
        match &step.task {
            Task::Write(write) if write.longest_value() > value_max as usize => {
                let length = write.longest_value();
                Err(Reply::err(format_args!(
                    "string exceeds maximum allowed size (--value-max): {length} bytes, expected at most {value_max}"
                )))
            }
            _ => Ok(step),
        }
    }

    fn translate(command: Command, value_max: u32) -> Result<Self, Reply> {
        let all = |keys: Vec<Vec<u8>>, wanted: fn(Bytes) -> Wanted, shape| {
            let wanted = keys.into_iter().map(|key| wanted(key.into()));
            Ok(Self { task: Task::Look(wanted.collect()), shape })
        };
        match command {
            Command::Get(key) => look(Wanted::Value(key.into()), Shape::Plain),
            Command::MGet(keys) => all(keys, Wanted::Value, Shape::Array),
            Command::Exists(keys) => all(keys, Wanted::Presence, Shape::Count),
            Command::Set { key, value, condition, expires_in, returns_old } => {
                let when = match condition {
                    Condition::Always => When::Always,
                    Condition::IfAbsent => When::IfAbsent,
                    Condition::IfPresent => When::IfPresent,
                };
                let pair = Pair::new(&key, &value);
                let span = expires_in.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
                let set = match span {
                    Some(span) => Write::SetFor { pair, when, span, returns_old },
                    None => Write::Set { pair, when, until: None, returns_old },
                };
                write(set, Shape::Plain)
            }
            Command::MSet(all) => write(Write::SetAll(pairs(all)), Shape::Plain),
            Command::Del(keys) => {
                write(Write::Remove(keys.into_iter().map(Bytes::from).collect()), Shape::Plain)
            }
            Command::Add { key, by } => {
                write(Write::Increase { key: key.into(), by }, Shape::Plain)
            }
            Command::Own { name: Transaction::EXEC, args } => {
                let transaction = Transaction::read(args);
                transaction.map_or_else(|| Err(syntax()), |it| Self::transaction(&it, value_max))
            }
            Command::Own { name, args } => {
                let args: Vec<Bytes> = args.into_iter().map(Bytes::from).collect();
                own(name, &args, value_max)
            }
        }
    }

    /// As a write that is carried out with others at one moment.
    pub(super) fn into_write(self) -> (Write, Shape) {
        match self.task {
            Task::Look(wanted) => (Write::Look(wanted), self.shape),
            Task::Write(write) => (write, self.shape),
        }
    }

    fn transaction(transaction: &Transaction, value_max: u32) -> Result<Self, Reply> {
        let (mut writes, mut shapes) = (Vec::new(), Vec::new());
        for words in &transaction.commands {
            // What is wrong with one keeps no other from its effect.
            let step = Command::parse(words, OWN).and_then(|it| Self::of(it, value_max));
            shapes.push(step.map(|step| {
                let (write, shape) = step.into_write();
                writes.push(write);
                shape
            }));
        }
        let watched = transaction.watched.iter();
        let watched = watched.map(|(key, moment)| (Bytes::copy_from_slice(key), *moment as u64));
        let atomic = Write::Atomic { watched: watched.collect(), writes };
        write(atomic, Shape::Each(shapes))
    }
}

fn pairs(pairs: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<Pair> {
    pairs.iter().map(|(key, value)| Pair::new(key, value)).collect()
}

/// Of the commands that [`Command`] has no variant for.
fn own(name: &'static str, args: &[Bytes], max: u32) -> Result<Step, Reply> {
    let atomic = |writes| Write::Atomic { watched: Vec::new(), writes };
    match (name, args) {
        ("SET", [key, value, options @ ..]) => set(key, value, options),
        ("SETNX", [key, value]) => {
            write(Write::SetAllIfAbsent(vec![Pair::new(key, value)]), Shape::Flag)
        }
        ("MSETNX", all) if all.len().is_multiple_of(2) => {
            let pairs = all.chunks(2).map(|pair| Pair::new(&pair[0], &pair[1]));
            write(Write::SetAllIfAbsent(pairs.collect()), Shape::Flag)
        }
        ("MSETNX", _) => Err(Reply::err("wrong number of arguments for 'msetnx' command")),
        ("GETDEL", [key]) => {
            let look = Write::Look(vec![Wanted::Value(key.clone())]);
            write(atomic(vec![look, Write::Remove(vec![key.clone()])]), Shape::First)
        }
        ("GETEX", [key]) => look(Wanted::Value(key.clone()), Shape::Plain),
        ("GETEX", [key, options @ ..]) => {
            let (mut expiry, mut rest) = (Expiry::default(), options);
            while !rest.is_empty() {
                rest = expiry.take(rest, ("PERSIST", Lifetime::Forever))?;
            }
            let lifetime = match expiry.lifetime("getex") {
                Ok(lifetime) => lifetime,
                // Redis looks the key up before it checks the time.
                Err(error) => return look(Wanted::Presence(key.clone()), Shape::IfPresent(error)),
            };
            let read = Write::Look(vec![Wanted::Value(key.clone())]);
            let expire = Write::Expire { key: key.clone(), lifetime, when: ExpireIf::Always };
            write(atomic(vec![read, expire]), Shape::First)
        }
        ("STRLEN", [key]) => look(Wanted::Length(key.clone()), Shape::Number(0)),
        ("GETRANGE" | "SUBSTR", [key, start, end]) => {
            look(Wanted::Value(key.clone()), Shape::Range(number(start)?, number(end)?))
        }
        ("APPEND", [key, value]) => {
            let (key, value) = (key.clone(), value.clone());
            write(Write::Splice { key, from: None, value, max }, Shape::Plain)
        }
        ("SETRANGE", [key, from, value]) => {
            let from = u64::try_from(number(from)?);
            let from = from.map_err(|_| Reply::err("offset is out of range"))?;
            let from = Some(u32::try_from(from).unwrap_or(u32::MAX));
            write(Write::Splice { key: key.clone(), from, value: value.clone(), max }, Shape::Plain)
        }
        ("INCRBYFLOAT", [key, by]) => {
            float(by).ok_or_else(|| told(Outcome::NoFloat))?;
            write(Write::AddDecimal { key: key.clone(), by: by.clone() }, Shape::Plain)
        }
        ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", [key, count, options @ ..]) => {
            expire(name, key, count, options)
        }
        ("PERSIST", [key]) => {
            let (key, lifetime, when) = (key.clone(), Lifetime::Forever, ExpireIf::HasOne);
            write(Write::Expire { key, lifetime, when }, Shape::Plain)
        }
        ("TTL", [key]) => look(Wanted::Remaining(key.clone()), Shape::Seconds),
        ("PTTL", [key]) => look(Wanted::Remaining(key.clone()), Shape::Number(-2)),
        ("EXPIRETIME", [key]) => look(Wanted::Until(key.clone()), Shape::Seconds),
        ("PEXPIRETIME", [key]) => look(Wanted::Until(key.clone()), Shape::Number(-2)),
        ("TYPE", [key]) => look(Wanted::Presence(key.clone()), Shape::Type),
        ("RENAME" | "RENAMENX", [from, to]) => {
            let (when, shape) = match name {
                "RENAME" => (When::Always, Shape::Plain),
                _ => (When::IfAbsent, Shape::Flag),
            };
            write(Write::Rename { from: from.clone(), to: to.clone(), when }, shape)
        }
        ("DBSIZE", []) => look(Wanted::Count, Shape::Number(0)),
        ("RANDOMKEY", []) => look(Wanted::Any(super::chance()), Shape::Plain),
        ("FLUSHDB" | "FLUSHALL", []) => write(Write::Flush, Shape::Plain),
        ("FLUSHDB" | "FLUSHALL", [how])
            if [&b"SYNC"[..], b"ASYNC"].iter().any(|it| how.eq_ignore_ascii_case(it)) =>
        {
            write(Write::Flush, Shape::Plain)
        }
        _ => Err(syntax()),
    }
}

/// `SET` with what [`Command::Set`] does not hold.
fn set(key: &Bytes, value: &Bytes, options: &[Bytes]) -> Result<Step, Reply> {
    let (mut when, mut returns_old, mut expiry) = (When::Always, false, Expiry::default());
    let mut rest = options;
    while let [option, more @ ..] = rest {
        match &option.to_ascii_uppercase()[..] {
            b"NX" if when != When::IfPresent => (when, rest) = (When::IfAbsent, more),
            b"XX" if when != When::IfAbsent => (when, rest) = (When::IfPresent, more),
            b"GET" => (returns_old, rest) = (true, more),
            _ => rest = expiry.take(rest, ("KEEPTTL", Lifetime::Keep))?,
        }
    }
    let (pair, lifetime) = (Pair::new(key, value), expiry.lifetime("set")?);
    write(Write::Store { pair, when, lifetime, returns_old }, Shape::Plain)
}

/// The expiry option of `SET` or `GETEX`. It may be repeated, and the last one counts.
#[derive(Default)]
enum Expiry<'a> {
    #[default]
    Absent,
    Flag(Lifetime),
    /// `EX`, `PX`, `EXAT` or `PXAT`, and its number.
    Time(&'static str, &'a [u8]),
}

impl<'a> Expiry<'a> {
    /// Takes the option that `words` start with, and returns the rest. `flag` is the command's option without a number.
    fn take(&mut self, words: &'a [Bytes], flag: (&str, Lifetime)) -> Result<&'a [Bytes], Reply> {
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        let unit = ["EX", "PX", "EXAT", "PXAT"].into_iter().find(|unit| is(unit));
        let (next, rest) = match (&*self, unit, &words[1..]) {
            (Self::Absent | Self::Flag(_), None, rest) if is(flag.0) => (Self::Flag(flag.1), rest),
            (Self::Time(before, _), Some(unit), _) if *before != unit => return Err(syntax()),
            (Self::Absent | Self::Time(..), Some(unit), [count, rest @ ..]) => {
                (Self::Time(unit, count), rest)
            }
            _ => return Err(syntax()),
        };
        *self = next;
        Ok(rest)
    }

    fn lifetime(self, command: &str) -> Result<Lifetime, Reply> {
        match self {
            Self::Absent => Ok(Lifetime::Forever),
            Self::Flag(lifetime) => Ok(lifetime),
            Self::Time(unit, count) => match lifetime(unit, count, command)? {
                Lifetime::For(0) | Lifetime::Until(0) => Err(invalid_time(command)),
                lifetime => Ok(lifetime),
            },
        }
    }
}

/// Parses `count` for an option or a command of this `name`: it is in milliseconds if the name starts with `P`, and a
/// date if the name ends with `AT`. A negative time is over.
fn lifetime(name: &str, count: &[u8], command: &str) -> Result<Lifetime, Reply> {
    let unit = if name.starts_with('P') { 1 } else { 1000 };
    let lifetime = if name.ends_with("AT") {
        let date = number(count)?.checked_mul(unit).ok_or_else(|| invalid_time(command))?;
        Millis::try_from(date).map(Lifetime::Until)
    } else {
        Millis::try_from(time_to_live(count, unit, command)?).map(Lifetime::For)
    };
    Ok(lifetime.unwrap_or(Lifetime::Until(0)))
}

fn invalid_time(command: &str) -> Reply {
    Reply::err(format_args!("invalid expire time in '{}' command", command.to_ascii_lowercase()))
}

fn expire(name: &str, key: &Bytes, count: &[u8], options: &[Bytes]) -> Result<Step, Reply> {
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    for option in options {
        match &option.to_ascii_uppercase()[..] {
            b"NX" => nx = true,
            b"XX" => xx = true,
            b"GT" => gt = true,
            b"LT" => lt = true,
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(Reply::err(format_args!("Unsupported option {option}")));
            }
        }
    }
    let when = match (nx, xx, gt, lt) {
        (true, false, false, false) => ExpireIf::HasNone,
        (true, ..) => {
            let what = "NX and XX, GT or LT options at the same time are not compatible";
            return Err(Reply::err(what));
        }
        (_, _, true, true) => {
            return Err(Reply::err("GT and LT options at the same time are not compatible"));
        }
        (_, _, true, _) => ExpireIf::Later,
        (_, true, _, true) => ExpireIf::SoonerThanOne,
        (_, _, _, true) => ExpireIf::Sooner,
        (_, true, ..) => ExpireIf::HasOne,
        _ => ExpireIf::Always,
    };
    let lifetime = lifetime(name, count, name)?;
    write(Write::Expire { key: key.clone(), lifetime, when }, Shape::Plain)
}

impl Shape {
    /// How many values were asked for.
    pub(super) fn shown(&self, mut values: impl Iterator<Item = Option<Bytes>>) -> Reply {
        let number = |value: Option<Bytes>| value.and_then(|text| integer(&text));
        match self {
            Self::Array => Reply::Array(values.map(found).collect()),
            Self::Count => Reply::Integer(values.flatten().count() as i64),
            Self::Number(none) => Reply::Integer(number(values.next().flatten()).unwrap_or(*none)),
            Self::Seconds => Reply::Integer(match number(values.next().flatten()) {
                None => -2,
                Some(millis @ ..0) => millis,
                // To the nearest, as of Redis.
                Some(millis) => millis.saturating_add(500) / 1000,
            }),
            Self::Range(start, end) => {
                let value = values.next().flatten().unwrap_or_default();
                Reply::Bytes(part(&value, *start, *end).to_vec())
            }
            Self::Type => {
                Reply::Word(if values.next().flatten().is_some() { "string" } else { "none" })
            }
            Self::IfPresent(error) => values.next().flatten().map_or(Reply::Nil, |_| error.clone()),
            Self::Plain | Self::Flag | Self::First | Self::Each(_) => {
                found(values.next().flatten())
            }
        }
    }

    /// How the client is told what a write came to.
    pub(super) fn told(self, outcome: Outcome) -> Reply {
        match (self, outcome) {
            (Self::Flag, Outcome::Done) => Reply::Integer(1),
            (Self::Flag, Outcome::NotSet) => Reply::Integer(0),
            (Self::First, Outcome::Each(outcomes)) => {
                outcomes.into_iter().next().map_or(Reply::Nil, told)
            }
            (Self::Each(shapes), Outcome::Each(outcomes)) => {
                let mut outcomes = outcomes.into_iter();
                let reply = |shape: Result<Self, Reply>| match shape {
                    Ok(shape) => outcomes.next().map_or(Reply::Nil, |it| shape.told(it)),
                    Err(refused) => refused,
                };
                Reply::Array(shapes.into_iter().map(reply).collect())
            }
            (shape, Outcome::Found(values)) => shape.shown(values.into_iter()),
            (_, outcome) => told(outcome),
        }
    }
}

fn part(value: &[u8], start: i64, end: i64) -> &[u8] {
    let length = value.len() as i64;
    let place = |place: i64| if place < 0 { place.saturating_add(length).max(0) } else { place };
    let is_before = start < 0 && end < 0 && start > end;
    let (start, end) = (place(start), place(end).min(length - 1));
    if is_before || start > end { &[] } else { &value[start as usize..=end as usize] }
}

fn found(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Nil, |value| Reply::Bytes(value.to_vec()))
}

fn told(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Done => Reply::Ok,
        Outcome::NotSet | Outcome::Touched => Reply::Nil,
        Outcome::Old(value) => found(value),
        Outcome::Count(count) => Reply::Integer(count),
        Outcome::NoNumber => Reply::err("value is not an integer or out of range"),
        Outcome::Overflow => Reply::err("increment or decrement would overflow"),
        Outcome::NoFloat => Reply::err("value is not a valid float"),
        Outcome::TooLong => Reply::too_long(),
        Outcome::ValueTooLong => Reply::err("string exceeds maximum allowed size (--value-max)"),
        Outcome::NotFinite => Reply::err("increment would produce NaN or Infinity"),
        Outcome::NoKey => Reply::err("no such key"),
        Outcome::Found(values) => found(values.into_iter().next().flatten()),
        Outcome::Each(outcomes) => Reply::Array(outcomes.into_iter().map(told).collect()),
    }
}
