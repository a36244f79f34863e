//! Parses JSON histories: objects with the fields of Jepsen's operations, in an array or in sequence.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::Value;

use super::RecordedError;
use super::edn::{Form, Item};
use super::events::{Event, kind_of, malformed, process_of};

const EXPECTED: &str = r#"JSON objects such as {"process": 0, "type": "invoke", "f": "read"}"#;

/// The fields of an event. Other fields are ignored.
#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct Object<'a> {
    process: Value,
    #[serde(rename = "type")]
    kind: &'a str,
    f: Option<&'a str>,
    key: Option<Value>,
    #[serde(default)]
    value: Value,
    #[serde(default)]
    time: Value,
}

/// Returns whether `text` begins with a JSON object, or with an array of objects.
pub(super) fn is_json(text: &str) -> bool {
    let first = text.trim_start_matches(|char: char| char.is_whitespace() || char == '[');
    let name = first.strip_prefix('{').and_then(|rest| rest.trim_start().strip_prefix('"'));
    // In EDN, a colon starts a keyword, so it has whitespace before it and none after it.
    name.and_then(|name| name.split_once('"'))
        .is_some_and(|(_, rest)| rest.starts_with(':') || rest.trim_start().starts_with(": "))
}

/// Returns all client events in `text`.
///
/// The enclosing array is read here, so that the line of each event is known.
pub(super) fn read(text: &str) -> Result<Vec<Event<'_>>, RecordedError> {
    let (mut rest, mut line, mut in_array) = (text, 1, false);
    let mut events = Vec::new();
    while let Some(next) = rest.chars().next() {
        let length = match next {
            '[' | ']' if in_array == (next == ']') => {
                in_array = !in_array;
                1
            }
            _ if next == ',' || next.is_whitespace() => next.len_utf8(),
            '{' => {
                let mut objects = serde_json::Deserializer::from_str(rest).into_iter();
                let object = objects.next().expect("the text is not empty");
                events.extend(event_of(object.map_err(|error| invalid(line, &error))?, line)?);
                objects.byte_offset()
            }
            _ => return Err(malformed(line, &format!("`{next}`"), EXPECTED)),
        };
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    if in_array { Err(malformed(line, "the end", "`]`")) } else { Ok(events) }
}

/// Converts an error in the object that begins in `line`.
fn invalid(line: usize, error: &serde_json::Error) -> RecordedError {
    let text = error.to_string();
    let reason = text.rsplit_once(" at line ").map_or(&*text, |(reason, _)| reason);
    malformed(line + error.line().saturating_sub(1), &format!("an error ({reason})"), EXPECTED)
}

/// Returns the event that `object` stands for, or `None` if it belongs to the nemesis.
fn event_of(object: Object<'_>, line: usize) -> Result<Option<Event<'_>>, RecordedError> {
    if object.process.as_str().map(keyword) == Some("nemesis") {
        return Ok(None);
    }
    let Some(process) = process_of(&item(object.process, line))? else { return Ok(None) };
    let kind = kind_of(&Item { line, form: Form::Keyword(keyword(object.kind)) })?;
    let function = object.f.ok_or_else(|| malformed(line, "an object without \"f\"", "\"f\""))?;
    let key = object.key.map(|key| item(key, line).form.into_name());
    let (value, time) = (item(object.value, line), object.time.as_i64());
    Ok(Some(Event { line, process, kind, function: keyword(function), key, value, time }))
}

/// Some converters keep the colon of an EDN keyword.
fn keyword(name: &str) -> &str {
    name.trim_prefix(':')
}

fn item(value: Value, line: usize) -> Item<'static> {
    let text = |text| Item { line, form: Form::Text(Cow::Owned(text)) };
    let form = match value {
        Value::Null => Form::Nil,
        Value::Number(_) | Value::Bool(_) => {
            value.as_i64().map_or_else(|| Form::Other(value.to_string().into()), Form::Int)
        }
        Value::String(string) => return text(string),
        Value::Array(items) => Form::Sequence(items.into_iter().map(|it| item(it, line)).collect()),
        Value::Object(fields) => {
            Form::Map(fields.into_iter().map(|(name, it)| (text(name), item(it, line))).collect())
        }
    };
    Item { line, form }
}
