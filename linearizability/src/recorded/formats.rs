//! Detects the format of a history and parses it into a common list of events.

use super::edn::{Form, Item, Reader, start_of};
use super::events::{Event, function_of, kind_of, malformed, process_of};
use super::{Format, RecordedError, json, log};

/// Returns all client events in `text`, and the format whose conventions apply to them.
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
            Err(malformed(event.line, "no :key", "a :key in every map"))
        }
        _ => Ok((events, format)),
    }
}

/// Detects the format from the start of `text`.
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
            // Jepsen may log arbitrary lines before the first call.
            _ if text.lines().any(log::is_event) => return Ok(Format::JepsenLog),
            _ => {}
        }
        let found = format!("`{}`", start_of(content));
        return Err(malformed(line, &found, "`INFO` (jepsen-log), `{` (kv-map) or `[` (edn)"));
    }
    Err(RecordedError::Empty)
}

/// Returns `true` if `text` starts with a map that has a `:key`.
fn has_key(text: &str) -> bool {
    let Ok(Some(Item { form: Form::Map(entries), .. })) = Reader::new(text, 1).next(None) else {
        return false;
    };
    entries.iter().any(|(name, _)| name.form == Form::Keyword("key"))
}

/// Parses events from maps, which may be in sequence or inside a vector or list.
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

/// Converts a map to an event. Returns `None` for a nemesis event.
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
