//! Exports histories in Jepsen's format: <https://github.com/jepsen-io/jepsen>.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use cluster::Timestamp;

use crate::checkers::history::{Call, End, History};
use crate::operations::{Op, Outcome};

/// Returns `history` as an EDN vector of maps, one per line, ordered by true time.
///
/// Registers are exported as keys of a map: `{:process 3, :type :ok, :f :get, :key "7", :value "12"}`. The empty string
/// represents an unset register. The [`recorded`](mod@linearizability::recorded) module can check this output with the
/// `kv` model. Election operations (`:lead`) and lock operations (`:acquire`, `:renew`, `:release`) have maps as
/// values. Session openings and membership changes are omitted.
///
/// `:fail` means that an operation had no effect, and `:info` that its outcome is unknown. Times are in nanoseconds.
pub fn edn(history: &History) -> String {
    let mut events: Vec<Event> = Vec::with_capacity(2 * history.calls.len());
    let mut latest: BTreeMap<u32, (Timestamp, u32)> = BTreeMap::new();
    for call in &history.calls {
        let Some(Fields { f, fields, asked, answered }) = fields_of(call) else { continue };
        let process = call.process;
        let line = |kind: &str, value: &str| {
            format!(":process {process}, :type :{kind}, :f :{f}{fields}, :value {value}")
        };
        let kind = match call.end {
            End::Done(_) => "ok",
            End::Refused(crate::operations::Refusal::Unknown) | End::Unknown => "info",
            End::Refused(_) => "fail",
        };
        // Events of one process at the same instant keep their order. Otherwise invocations precede replies, so that
        // operations that meet at an instant count as concurrent.
        let (invoked, returned) = (line("invoke", &asked), line(kind, &answered));
        for (at, first_rank, line) in [(call.invoked, 0, invoked), (call.returned, 1, returned)] {
            let previous = latest.get(&process).filter(|&&(time, _)| time == at);
            let rank = previous.map_or(first_rank, |&(_, rank)| rank + 1);
            latest.insert(process, (at, rank));
            events.push(Event { at, rank, process, line });
        }
    }
    events.sort_by_key(|event| (event.at, event.rank, event.process));
    let mut text = String::from("[");
    for (index, event) in events.iter().enumerate() {
        let Event { at, line, .. } = event;
        let between = if index == 0 { "" } else { "\n " };
        let _ = write!(text, "{between}{{:index {index}, :time {}, {line}}}", at.as_nanos());
    }
    text.push_str("]\n");
    text
}

/// The EDN fields of a call.
struct Fields {
    f: &'static str,
    /// Additional fields, each preceded by a comma.
    fields: String,
    asked: String,
    answered: String,
}

/// Returns `None` for a call that is not exported.
fn fields_of(call: &Call) -> Option<Fields> {
    let node = call.node.get();
    let (f, asked) = match &call.op {
        Op::Lead => ("lead", format!("{{:node {node}}}")),
        Op::Inspect { lock } => ("inspect", format!("{{:lock {lock}}}")),
        Op::Committed => ("log", format!("{{:node {node}}}")),
        Op::Acquire { lock, owner, ttl, wait, .. } => {
            let (ttl, wait) = (ttl.as_nanos(), wait.as_nanos());
            ("acquire", format!("{{:lock {lock}, :owner {owner}, :ttl {ttl}, :wait {wait}}}"))
        }
        Op::Renew { lock, owner, token, .. } => {
            ("renew", format!("{{:lock {lock}, :owner {owner}, :token {token}}}"))
        }
        Op::Release { lock, owner, token } => {
            ("release", format!("{{:lock {lock}, :owner {owner}, :token {token}}}"))
        }
        Op::Read { .. } => ("get", "nil".to_owned()),
        Op::Write { value, .. } => ("put", format!("\"{value}\"")),
        Op::Open | Op::Change(_) => return None,
    };
    let fields = match call.op {
        Op::Read { key, .. } | Op::Write { key, .. } => format!(", :key \"{key}\""),
        _ => String::new(),
    };
    let answered = match &call.end {
        End::Done(Outcome::Leading(epoch)) => format!("{{:node {node}, :epoch {}}}", epoch.get()),
        End::Done(Outcome::Lead { epoch, valid_for }) => {
            let (epoch, valid_for) = (epoch.get(), valid_for.as_nanos());
            format!("{{:node {node}, :epoch {epoch}, :valid-for {valid_for}}}")
        }
        End::Done(Outcome::Acquired { token, arrival, .. }) => {
            format!("{}, :token {token}, :arrival {arrival}}}", asked.trim_end_matches('}'))
        }
        End::Done(Outcome::Holder { token: Some(token) }) => {
            format!("{}, :token {token}}}", asked.trim_end_matches('}'))
        }
        End::Done(Outcome::Holder { token: None }) => {
            format!("{}, :token nil}}", asked.trim_end_matches('}'))
        }
        End::Done(Outcome::Log(log)) => format!("{{:node {node}, :entries {}}}", log.len()),
        End::Done(Outcome::Value(Some(value))) => format!("\"{value}\""),
        End::Done(_) if matches!(call.op, Op::Read { .. }) => "\"\"".to_owned(),
        _ => asked.clone(),
    };
    Some(Fields { f, fields, asked, answered })
}

/// An output line with its timestamp. `rank` orders events that have the same timestamp.
struct Event {
    at: Timestamp,
    rank: u32,
    process: u32,
    line: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edn_export_alternates_invocation_and_completion_for_zero_duration_calls() {
        let (node, at) = (cluster::NodeId::new(1), Timestamp::ZERO);
        let call =
            Call { process: 0, op: Op::Lead, node, invoked: at, returned: at, end: End::Unknown };
        let text = edn(&History { calls: vec![call; 2], ..History::default() });
        let is_invocation: Vec<_> = text.lines().map(|line| line.contains(":invoke")).collect();
        assert_eq!(is_invocation, [true, false, true, false], "{text}");
    }
}
