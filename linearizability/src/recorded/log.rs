//! Parses Jepsen's line-based histories: `history.txt` and the output of its logger.

use super::edn::{Item, Reader, start_of};
use super::events::{Event, Kind, function_of, kind_of, malformed, process_of};
use super::{Format, RecordedError};

/// The classification of a log line.
#[derive(Clone, Copy)]
enum Line<'a> {
    /// `INFO jepsen.util - PROC TYPE F VALUE`, as Jepsen logged until 2015.
    Old(&'a str),
    /// `2026-01-31 12:00:00,000{GMT} INFO [jepsen worker 0] jepsen.util: PROC TYPE F VALUE`, or a similar form.
    Logged(&'a str),
    /// `PROC TYPE F VALUE`, as in `history.txt`.
    Bare(&'a str),
    /// A line without an event.
    Other,
}

/// The Clojure namespaces that log events.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];

impl<'a> Line<'a> {
    fn of(content: &'a str) -> Self {
        if begins_event(content) {
            return Self::Bare(content);
        }
        let Some((before, after)) = LOGGERS.iter().find_map(|name| content.split_once(name)) else {
            return Self::Other;
        };
        if before.trim() == "INFO" {
            return match after.trim_start().strip_prefix('-') {
                Some(event) if event.starts_with(char::is_whitespace) => Self::Old(event),
                _ => Self::Other,
            };
        }
        let event = after.trim_prefix(':');
        if begins_event(event) { Self::Logged(event) } else { Self::Other }
    }
}

/// Whether `text` begins with a process and a type.
fn begins_event(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let is_process =
        |word: &str| word == ":nemesis" || word.bytes().all(|byte| byte.is_ascii_digit());
    words.next().is_some_and(is_process)
        && words.next().is_some_and(|word| [":invoke", ":ok", ":fail", ":info"].contains(&word))
}

/// Returns `true` if the log line `content` contains an event.
pub(super) fn is_event(content: &str) -> bool {
    !matches!(Line::of(content), Line::Other)
}

/// Returns all client events, and the format whose conventions apply to them. Current Jepsen logs follow the
/// conventions of `history.edn`, but logs until 2015 had their own.
pub(super) fn read(text: &str) -> Result<(Vec<Event<'_>>, Format), RecordedError> {
    let mut events = Vec::new();
    let mut conventions = None;
    // The first line without an event. It is reported if the file contains no events at all.
    let mut other = None;
    // Whether the last event may be followed by an error message, which can span several lines.
    let mut in_error = true;
    for (line, content) in (1..).zip(text.lines()) {
        let start = content.trim_start();
        if start.is_empty() || start.starts_with(';') {
            continue;
        }
        let on_line = Line::of(content);
        let (event, format) = match on_line {
            Line::Old(event) => (event, Format::JepsenLog),
            Line::Logged(event) | Line::Bare(event) => (event, Format::Edn),
            Line::Other if in_error => {
                other.get_or_insert((line, content));
                continue;
            }
            Line::Other => return Err(no_event(line, content, "`PROC TYPE F VALUE`")),
        };
        conventions.get_or_insert(format);
        let mut reader = Reader::new(event, line);
        let read = event_of(&mut reader, line)?;
        in_error = !matches!(on_line, Line::Bare(_)) || !reader.is_at_end();
        events.extend(read);
    }
    match (conventions, other) {
        (None, Some((line, content))) => {
            Err(no_event(line, content, "`INFO jepsen.util - PROC TYPE F VALUE`"))
        }
        (conventions, _) => Ok((events, conventions.unwrap_or(Format::JepsenLog))),
    }
}

/// Parses an event from `reader`, or returns `None` for a nemesis event. Does not consume a trailing error message,
/// which may be arbitrary text.
fn event_of<'a>(reader: &mut Reader<'a>, line: usize) -> Result<Option<Event<'a>>, RecordedError> {
    let mut field = |name: &str| match reader.next(None)? {
        Some(item) => Ok(item),
        None => Err(malformed(line, "the end of the line", name)),
    };
    // The rest of a nemesis event may be arbitrary text rather than EDN.
    let Some(process) = process_of(&field("the process")?)? else { return Ok(None) };
    let (kind, function, value) = (field("the type")?, field(":f")?, field("the value")?);
    let (kind, function) = (kind_of(&kind)?, function_of(&function)?);
    if kind == Kind::Invoke
        && let Some(Item { form, .. }) = reader.next(None)?
    {
        return Err(malformed(line, &form.to_string(), "the end of the line"));
    }
    Ok(Some(Event { line, process, kind, function, key: None, value, time: None }))
}

fn no_event(line: usize, content: &str, expected: &str) -> RecordedError {
    malformed(line, &format!("`{}`", start_of(content)), expected)
}
