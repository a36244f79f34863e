//! Translates Redis commands into map operations, and their outcomes into replies.

use bytes::Bytes;
use resp::{Command, Condition, Expiry, Reply, Transaction, TypedCommand, integer};

use crate::program::map::pair::Pair;
use crate::program::map::{ExpireIf, Lifetime, Outcome, Wanted, When, Write};

/// The commands that have no [`Step`], and so cannot be batched with plain reads and writes.
pub(super) const UNBATCHED: &[&str] =
    &["KEYS", "SCAN", "EVAL", "EVALSHA", "SCRIPT", Transaction::WATCH];

/// The map operation for a command, and the format of the reply.
pub(super) struct Step {
    pub(super) task: Task,
    pub(super) shape: Shape,
}

pub(super) enum Task {
    Look(Vec<Wanted>),
    Write(Write),
}

/// The format of a reply.
pub(super) enum Shape {
    /// The outcome unchanged, or the first value if there are several.
    Plain,
    /// An array of all values.
    Array,
    /// The number of values that exist.
    Count,
    /// An integer that the map returns as text, or 0 if the value is missing.
    Number,
    /// A time, in units of this many milliseconds, or -2 if the key is missing.
    Time(i64),
    /// 1 if the write took effect, and 0 otherwise.
    Flag,
    /// An inclusive byte range of the value. Negative offsets count from the end.
    Range(i64, i64),
    Type,
    /// This error if the key exists, and nil otherwise.
    IfPresent(Reply),
    /// The first of several outcomes.
    First,
    /// An array with one reply per command of a transaction.
    Each(Vec<Result<Shape, Reply>>),
}

fn look(wanted: Wanted, shape: Shape) -> Result<Step, Reply> {
    Ok(Step { task: Task::Look(vec![wanted]), shape })
}

fn write(write: Write, shape: Shape) -> Result<Step, Reply> {
    Ok(Step { task: Task::Write(write), shape })
}

impl Step {
    /// Translates `command` into a map operation. Returns an error reply if the command is invalid or stores a value
    /// longer than `value_max` bytes.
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
                let (pair, when) = (Pair::new(&key, &value), when(condition));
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
            // A transaction cannot contain these commands, whatever their arguments are.
            Command::Own { name, .. } if UNBATCHED.contains(&name) => Err(Reply::syntax_error()),
            Command::Own { name, args } => typed(TypedCommand::parse(name, args)?, value_max),
        }
    }

    /// Converts the step to a write, so that it can be executed atomically with other writes.
    pub(super) fn into_write(self) -> (Write, Shape) {
        match self.task {
            Task::Look(wanted) => (Write::Look(wanted), self.shape),
            Task::Write(write) => (write, self.shape),
        }
    }

    fn transaction(transaction: &Transaction, value_max: u32) -> Result<Self, Reply> {
        let (mut writes, mut shapes) = (Vec::new(), Vec::new());
        for words in &transaction.commands {
            // An invalid command does not prevent the other commands from taking effect.
            let step = Command::parse(words, resp::OPTIONAL_COMMANDS)
                .and_then(|it| Self::of(it, value_max));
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

fn when(condition: Condition) -> When {
    match condition {
        Condition::Always => When::Always,
        Condition::IfAbsent => When::IfAbsent,
        Condition::IfPresent => When::IfPresent,
    }
}

fn lifetime(expiry: Expiry) -> Result<Lifetime, Reply> {
    match expiry {
        Expiry::Never => Ok(Lifetime::Forever),
        Expiry::Keep => Ok(Lifetime::Keep),
        Expiry::In(millis) => Ok(Lifetime::For(millis)),
        Expiry::At(millis) => Ok(Lifetime::Until(millis)),
        _ => Err(Reply::syntax_error()),
    }
}

/// Translates a command that [`Command`] has no variant for.
fn typed(command: TypedCommand, max: u32) -> Result<Step, Reply> {
    let get_and = |key: Bytes, change| {
        let writes = vec![Write::Look(vec![Wanted::Value(key)]), change];
        write(Write::Atomic { watched: Vec::new(), writes }, Shape::First)
    };
    let splice = |key: Vec<u8>, from, value: Vec<u8>| {
        write(Write::Splice { key: key.into(), from, value: value.into(), max }, Shape::Plain)
    };
    let rename =
        |from: Vec<u8>, to: Vec<u8>, when| Write::Rename { from: from.into(), to: to.into(), when };
    match command {
        TypedCommand::Set(key, value, condition, expiry, returns_old) => {
            let (pair, when) = (Pair::new(&key, &value), when(condition));
            let lifetime = lifetime(expiry)?;
            write(Write::Store { pair, when, lifetime, returns_old }, Shape::Plain)
        }
        TypedCommand::SetNx(key, value) => {
            write(Write::SetAllIfAbsent(vec![Pair::new(&key, &value)]), Shape::Flag)
        }
        TypedCommand::GetDel(key) => {
            let key = Bytes::from(key);
            get_and(key.clone(), Write::Remove(vec![key]))
        }
        TypedCommand::GetEx(key, expiry) => match (Bytes::from(key), expiry.and_then(lifetime)) {
            (key, Ok(Lifetime::Keep)) => look(Wanted::Value(key), Shape::Plain),
            (key, Ok(lifetime)) => {
                get_and(key.clone(), Write::Expire { key, lifetime, when: ExpireIf::Always })
            }
            (key, Err(error)) => look(Wanted::Presence(key), Shape::IfPresent(error)),
        },
        TypedCommand::Expire(key, expiry, condition) => {
            let when = match condition {
                resp::ExpireIf::Always => ExpireIf::Always,
                resp::ExpireIf::Persistent => ExpireIf::HasNone,
                resp::ExpireIf::Expiring => ExpireIf::HasOne,
                resp::ExpireIf::Later => ExpireIf::Later,
                resp::ExpireIf::Earlier => ExpireIf::Sooner,
                resp::ExpireIf::ExpiringAndEarlier => ExpireIf::SoonerThanOne,
                _ => return Err(Reply::syntax_error()),
            };
            let lifetime = lifetime(expiry)?;
            write(Write::Expire { key: key.into(), lifetime, when }, Shape::Plain)
        }
        TypedCommand::Ttl(key, unit) => look(Wanted::Remaining(key.into()), Shape::Time(unit)),
        TypedCommand::ExpireTime(key, unit) => look(Wanted::Until(key.into()), Shape::Time(unit)),
        TypedCommand::MSetNx(all) => write(Write::SetAllIfAbsent(pairs(all)), Shape::Flag),
        TypedCommand::StrLen(key) => look(Wanted::Length(key.into()), Shape::Number),
        TypedCommand::GetRange(key, start, end) => {
            look(Wanted::Value(key.into()), Shape::Range(start, end))
        }
        TypedCommand::Append(key, value) => splice(key, None, value),
        TypedCommand::SetRange(key, offset, value) => {
            splice(key, Some(u32::try_from(offset).unwrap_or(u32::MAX)), value)
        }
        TypedCommand::IncrByFloat(key, by) => {
            write(Write::AddDecimal { key: key.into(), by: by.into() }, Shape::Plain)
        }
        TypedCommand::Type(key) => look(Wanted::Presence(key.into()), Shape::Type),
        TypedCommand::Rename(from, to) => write(rename(from, to, When::Always), Shape::Plain),
        TypedCommand::RenameNx(from, to) => write(rename(from, to, When::IfAbsent), Shape::Flag),
        TypedCommand::DbSize => look(Wanted::Count, Shape::Number),
        TypedCommand::RandomKey => look(Wanted::Any(platform::random()), Shape::Plain),
        TypedCommand::Flush => write(Write::Flush, Shape::Plain),
        TypedCommand::Exec(transaction) => Step::transaction(&transaction, max),
        _ => Err(Reply::syntax_error()),
    }
}

impl Shape {
    /// Builds the reply from the values that a read returned.
    pub(super) fn shown(&self, mut values: impl Iterator<Item = Option<Bytes>>) -> Reply {
        let number = |value: Option<Bytes>| value.and_then(|text| integer(&text));
        match self {
            Self::Array => Reply::Array(values.map(found).collect()),
            Self::Count => Reply::Integer(values.flatten().count() as i64),
            Self::Number => Reply::Integer(number(values.next().flatten()).unwrap_or(0)),
            Self::Time(unit) => Reply::Integer(match number(values.next().flatten()) {
                None => -2,
                Some(millis @ ..0) => millis,
                // Round to the nearest unit, as Redis does.
                Some(millis) => millis.saturating_add(unit / 2) / unit,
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

    /// Builds the reply from the outcome of a write.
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
        Outcome::NoNumber => Reply::not_an_integer(),
        Outcome::Overflow => Reply::err("increment or decrement would overflow"),
        Outcome::NoFloat => Reply::not_a_float(),
        Outcome::TooLong => Reply::too_long(),
        Outcome::ValueTooLong => Reply::err("string exceeds maximum allowed size (--value-max)"),
        Outcome::NotFinite => Reply::err("increment would produce NaN or Infinity"),
        Outcome::NoKey => Reply::err("no such key"),
        Outcome::Found(values) => found(values.into_iter().next().flatten()),
        Outcome::Each(outcomes) => Reply::Array(outcomes.into_iter().map(told).collect()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn times_are_rounded_to_the_nearest_unit() {
        for (millis, unit, expected) in [("1499", 1000, 1), ("1500", 1000, 2), ("1499", 1, 1499)] {
            let reply = Shape::Time(unit).shown([Some(millis.into())].into_iter());
            assert_eq!(reply, Reply::Integer(expected), "{millis}");
        }
    }
}
