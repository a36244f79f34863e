//! From the formats to one list of events.

use std::borrow::Cow;

use super::edn::{Form, Item, Reader, start_of};
use super::{Format, RecordedError, json, log};

/// One event of a client: it called, or its call ended.
pub(super) struct Event<'a> {
    pub(super) line: usize,
    pub(super) process: u64,
    pub(super) kind: Kind,
    /// What was called, as a keyword without its colon.
    pub(super) function: &'a str,
    /// The `:key`, in histories that have one.
    pub(super) key: Option<Cow<'a, str>>,
    /// The argument, or what was seen.
    pub(super) value: Item<'a>,
    /// The `:time`, in histories that have one.
    pub(super) time: Option<i64>,
}

/// What an event says of its operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// Returns all client events in `text`, and the format that says how to read them.
pub(super) fn read(text: &str, format: Format) -> Result<(Vec<Event<'_>>, Format), RecordedError> {
    if json::is_json(text) {
        return Ok((json::read(text)?, Format::Edn));
    }
    if format == Format::JepsenLog {
        return log::read(text);
    }
    let events = read_maps(text)?;
    match events.iter().find(|event| event.key.is_none()) {
        Some(event) if format == Format::KvMap => {
            Err(malformed(event.line, "no :key", "one in every map"))
        }
        _ => Ok((events, format)),
    }
}

/// The format that `text` seems to be in, by what it begins with.
pub(super) fn detect(text: &str) -> Result<Format, RecordedError> {
    let mut from = 0;
    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        let rest = &text[from..];
        from += content.len();
        let content = content.trim();
        if content.is_empty() || content.starts_with(';') {
            continue;
        }
        if log::is_event(content) {
            return Ok(Format::JepsenLog);
        }
        match content.as_bytes()[0] {
            b'{' if has_key(rest) => return Ok(Format::KvMap),
            b'{' | b'[' | b'(' | b'#' => return Ok(Format::Edn),
            _ if content.starts_with("INFO") => return Ok(Format::JepsenLog),
            // What Jepsen logs before the first call may be anything.
            _ if text.lines().any(log::is_event) => return Ok(Format::JepsenLog),
            _ => {}
        }
        let found = format!("`{}`", start_of(content));
        return Err(malformed(line, &found, "`INFO` (jepsen-log), `{` (kv-map) or `[` (edn)"));
    }
    Err(RecordedError::Empty)
}

/// Whether the map that `text` begins with has a `:key`.
fn has_key(text: &str) -> bool {
    let Ok(Some(Item { form: Form::Map(entries), .. })) = Reader::new(text, 1).next(None) else {
        return false;
    };
    entries.iter().any(|(name, _)| name.form == Form::Keyword("key"))
}

/// Maps, one after the other or in a vector or list.
fn read_maps(text: &str) -> Result<Vec<Event<'_>>, RecordedError> {
    let mut reader = Reader::new(text, 1);
    let mut events = Vec::new();
    while let Some(item) = reader.next(None)? {
        let maps = match item.form {
            Form::Sequence(items) => items,
            form => vec![Item { line: item.line, form }],
        };
        for map in maps {
            events.extend(event_of(map)?);
        }
    }
    Ok(events)
}

/// The event that a map stands for; none if it is not of a client.
fn event_of(item: Item<'_>) -> Result<Option<Event<'_>>, RecordedError> {
    let line = item.line;
    let Form::Map(entries) = item.form else {
        return Err(malformed(line, &item.form.to_string(), "a map"));
    };
    let [mut process, mut kind, mut function, mut key, mut value, mut time] = [const { None }; 6];
    for (name, item) in entries {
        let field = match name.form {
            Form::Keyword("process") => &mut process,
            Form::Keyword("type") => &mut kind,
            Form::Keyword("f") => &mut function,
            Form::Keyword("key") => &mut key,
            Form::Keyword("value") => &mut value,
            Form::Keyword("time") => &mut time,
            _ => continue,
        };
        if field.replace(item).is_some() {
            let found = format!("{} twice", name.form);
            return Err(malformed(name.line, &found, "each key of a map once"));
        }
    }
    let needed = |field: Option<_>, name: &str| {
        field.ok_or_else(|| malformed(line, &format!("a map without {name}"), name))
    };
    let Some(process) = process_of(&needed(process, ":process")?)? else { return Ok(None) };
    let kind = kind_of(&needed(kind, ":type")?)?;
    let function = function_of(&needed(function, ":f")?)?;
    let key = key.map(|key| key.form.into_name());
    let value = value.unwrap_or(Item { line, form: Form::Nil });
    let time = match time {
        Some(Item { form: Form::Int(time), .. }) => Some(time),
        _ => None,
    };
    Ok(Some(Event { line, process, kind, function, key, value, time }))
}

/// The client's number; none for the nemesis.
pub(super) fn process_of(item: &Item<'_>) -> Result<Option<u64>, RecordedError> {
    match item.form {
        Form::Keyword("nemesis") => Ok(None),
        Form::Int(number) if number >= 0 => Ok(Some(number.unsigned_abs())),
        ref form => {
            let expected = "a process: a number from zero on, or :nemesis";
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
