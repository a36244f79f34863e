//! The events that all formats are parsed into.

use std::borrow::Cow;

use super::RecordedError;
use super::edn::{Form, Item};

/// A client event: an invocation or a completion.
pub(super) struct Event<'a> {
    pub(super) line: usize,
    pub(super) process: u64,
    pub(super) kind: Kind,
    /// The `:f` keyword, without its colon.
    pub(super) function: &'a str,
    /// The `:key`, if present.
    pub(super) key: Option<Cow<'a, str>>,
    /// The argument or the result.
    pub(super) value: Item<'a>,
    /// The `:time`, if present.
    pub(super) time: Option<i64>,
}

/// The `:type` of an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// Returns the client's process number, or `None` for the nemesis.
pub(super) fn process_of(item: &Item<'_>) -> Result<Option<u64>, RecordedError> {
    match item.form {
        Form::Keyword("nemesis") => Ok(None),
        Form::Int(number) if number >= 0 => Ok(Some(number.unsigned_abs())),
        ref form => {
            let expected = "a process: a non-negative integer, or :nemesis";
            Err(malformed(item.line, &form.to_string(), expected))
        }
    }
}

pub(super) fn kind_of(item: &Item<'_>) -> Result<Kind, RecordedError> {
    match item.form {
        Form::Keyword("invoke") => Ok(Kind::Invoke),
        Form::Keyword("ok") => Ok(Kind::Ok),
        Form::Keyword("fail") => Ok(Kind::Fail),
        Form::Keyword("info") => Ok(Kind::Info),
        ref form => {
            Err(malformed(item.line, &form.to_string(), "a type: :invoke, :ok, :fail or :info"))
        }
    }
}

pub(super) fn function_of<'a>(item: &Item<'a>) -> Result<&'a str, RecordedError> {
    match item.form {
        Form::Keyword(name) => Ok(name),
        ref form => Err(malformed(item.line, &form.to_string(), "a keyword as :f")),
    }
}

pub(super) fn malformed(line: usize, found: &str, expected: &str) -> RecordedError {
    RecordedError::Malformed { line, found: found.to_owned(), expected: expected.to_owned() }
}
