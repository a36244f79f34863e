//! Pairs each invocation with its completion.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::edn::{Form, Item};
use super::events::{Event, Kind, malformed};
use super::{Format, RecordedError};

/// One call of a client.
pub(super) struct Call<'a> {
    pub(super) process: u64,
    pub(super) line: usize,
    /// The logical invocation time, derived from the position in the file.
    pub(super) at: u64,
    pub(super) function: &'a str,
    pub(super) key: Option<Cow<'a, str>>,
    /// The value of the invocation.
    pub(super) value: Item<'a>,
    pub(super) end: End<'a>,
}

/// The completion of a call.
pub(super) enum End<'a> {
    /// The call completed with `:ok`.
    Ok(Answer<'a>),
    /// The call completed with `:fail`.
    Fail(Answer<'a>),
    /// The outcome is unknown: the call completed with `:info`, or not at all.
    Open,
}

/// The logical time and the value of a completion.
pub(super) struct Answer<'a> {
    pub(super) at: u64,
    pub(super) value: Item<'a>,
}

/// Matches each completion to its invocation. In the kv-map format, every invocation must have a completion.
pub(super) fn pair(
    mut events: Vec<Event<'_>>,
    format: Format,
) -> Result<Vec<Call<'_>>, RecordedError> {
    check_order(&events)?;
    events.iter_mut().for_each(nest_flat_cas);
    // Line numbers are more useful to a reader than event numbers, so use them as times if they order the events.
    let lines_are_times = events.array_windows().all(|[first, next]| first.line < next.line);
    let keyed = events.iter().find(|event| has_key_in_value(event)).map(|event| event.line);
    let mut calls: Vec<Call<'_>> = Vec::with_capacity(events.len() / 2 + 1);
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    for (number, mut event) in (1..).zip(events) {
        if let Some(first) = keyed {
            take_key(&mut event, first)?;
        }
        let Event { line, process, kind, function, key, value, time: _ } = event;
        let at = if lines_are_times { line as u64 } else { number };
        if kind == Kind::Invoke {
            let call = Call { process, line, at, function, key, value, end: End::Open };
            if let Some(earlier) = open.insert(process, calls.len()) {
                let open = calls[earlier].line;
                return Err(RecordedError::DoubleInvocation { line, process, open });
            }
            calls.push(call);
            continue;
        }
        let Some(index) = open.remove(&process) else {
            return Err(RecordedError::NotInvoked { line, process });
        };
        let call = &mut calls[index];
        // If keys are stored in values, only an `:ok` completion with a value must repeat the key.
        let is_free = key.is_none() || matches!(kind, Kind::Fail | Kind::Info);
        let is_of_key = call.key == key || keyed.is_some() && is_free;
        if call.function != function || !is_of_key {
            let name = |function: &str, key: &Option<Cow<'_, str>>| match key {
                Some(key) => format!(":{function} of key {key:?}"),
                None => format!(":{function}"),
            };
            return Err(RecordedError::Mismatch {
                line,
                process,
                found: name(function, &key),
                open: call.line,
                invoked: name(call.function, &call.key),
            });
        }
        call.end = match kind {
            Kind::Ok => End::Ok(Answer { at, value }),
            Kind::Fail => End::Fail(Answer { at, value }),
            Kind::Info | Kind::Invoke => End::Open,
        };
    }
    match open.first_key_value() {
        Some((&process, &index)) if format == Format::KvMap => {
            Err(RecordedError::Unfinished { line: calls[index].line, process })
        }
        _ => Ok(calls),
    }
}

/// Returns an error if the file puts one call entirely before another while their timestamps show the opposite order.
///
/// The verdict follows the order of the file, so logs of several clients that were merely concatenated could hide a
/// lost write. Smaller deviations are accepted, because recorders read the clock before they append an event.
fn check_order(events: &[Event<'_>]) -> Result<(), RecordedError> {
    /// The time and the line of an invocation.
    type Start = Option<(i64, usize)>;
    // The latest start among the calls that have completed.
    let mut latest: Start = None;
    // For each open call, its start and the value of `latest` at its invocation.
    let mut open: BTreeMap<u64, (Start, Start)> = BTreeMap::new();
    for event in events {
        if event.kind == Kind::Invoke {
            open.insert(event.process, (event.time.map(|time| (time, event.line)), latest));
        } else if let Some((start, before)) = open.remove(&event.process)
            && event.kind == Kind::Ok
        {
            if let (Some(end), Some((time, line))) = (event.time, before)
                && end < time
            {
                let found =
                    format!("time {end} after a completed call with time {time} in line {line}");
                return Err(malformed(event.line, &found, "events sorted by time"));
            }
            latest = latest.max(start);
        }
    }
    Ok(())
}

/// Rewrites a compare-and-set of `[KEY FROM TO]` as `[KEY [FROM TO]]`, or as `[FROM TO]` if `:key` names the same key.
fn nest_flat_cas(event: &mut Event<'_>) {
    let line = event.value.line;
    let Form::Sequence(items) = &mut event.value.form else { return };
    if event.function != "cas" || items.len() != 3 {
        return;
    }
    match &event.key {
        None => {
            let pair = Form::Sequence(items.split_off(1));
            items.push(Item { line, form: pair });
        }
        Some(key) if *key == items[0].form.clone().into_name() => drop(items.remove(0)),
        Some(_) => {}
    }
}

/// Returns `true` if `event` is an invocation with a value of the form `[KEY VALUE]`, as `jepsen.independent` writes
/// it. The value of a compare-and-set is always a pair, so it must have the form `[KEY [FROM TO]]`.
fn has_key_in_value(event: &Event<'_>) -> bool {
    let pair = |form: &Form<'_>| matches!(form, Form::Sequence(items) if items.len() == 2);
    event.kind == Kind::Invoke
        && event.key.is_none()
        && match &event.value.form {
            Form::Sequence(items) if event.function == "cas" => {
                items.len() == 2 && pair(&items[1].form)
            }
            form => pair(form),
        }
}

/// Moves the key of `event` out of its `[KEY VALUE]` pair. `first` is the line of the first call with that form.
fn take_key(event: &mut Event<'_>, first: usize) -> Result<(), RecordedError> {
    // A completion may omit its value, and a completion that reports an error may have any value.
    let must = match event.kind {
        Kind::Invoke => true,
        Kind::Ok => event.value.form != Form::Nil,
        Kind::Fail | Kind::Info => false,
    };
    let line = event.value.line;
    match &mut event.value.form {
        Form::Sequence(items) if items.len() == 2 && event.key.is_none() => {
            let value = items.pop().expect("there are two");
            event.key = items.pop().map(|key| key.form.into_name());
            event.value = value;
            Ok(())
        }
        form if must => {
            let expected = format!("[KEY VALUE], as the call in line {first} has");
            Err(malformed(line, &form.to_string(), &expected))
        }
        _ => Ok(()),
    }
}
