//! Short labels and full descriptions of client operations.

use crate::checkers::history::{Call, End, History};
use crate::checkers::wording;
use crate::operations::{Membership, Op, Outcome, ReadPath, Refusal, node_list};
use crate::report::recording::{Ending, Operation, OperationKind};

/// Returns the operations of `history` ordered by invocation time, and the index of each call in that list.
pub(super) fn operations(history: &History) -> (Vec<Operation>, Vec<usize>) {
    let mut by_call: Vec<usize> = (0..history.calls.len()).collect();
    by_call.sort_by_key(|&index| (history.calls[index].invoked, history.calls[index].process));
    let mut places = vec![0; history.calls.len()];
    for (place, &index) in by_call.iter().enumerate() {
        places[index] = place;
    }
    let operations = by_call.iter().map(|&index| operation(&history.calls[index])).collect();
    (operations, places)
}

fn operation(call: &Call) -> Operation {
    let Call { process, op, node, invoked, returned, end } = call;
    let kind = match op {
        Op::Read { .. } | Op::Committed | Op::Inspect { .. } => OperationKind::Read,
        Op::Write { .. } => OperationKind::Write,
        _ => OperationKind::Other,
    };
    let (asked, verb) = match op {
        Op::Lead => ("lead".to_owned(), "lead".to_owned()),
        Op::Read { key, path } => {
            let how = match path {
                ReadPath::Usual => "",
                ReadPath::Lease => ", by lease",
                ReadPath::Follower => ", at a follower",
            };
            (format!("k{key}"), format!("read k{key}{how}"))
        }
        Op::Write { key, value, .. } => {
            (format!("k{key} ← {value}"), format!("write k{key} ← {value}"))
        }
        Op::Open => ("session".to_owned(), "open a session".to_owned()),
        Op::Change(Membership::Voters(voters)) => {
            ("voters".to_owned(), format!("let {} vote", node_list(voters)))
        }
        Op::Change(Membership::Renewed(node)) => {
            let text = format!("let {node} vote on its current disk");
            (format!("renew {node}"), text)
        }
        Op::Committed => ("log".to_owned(), "read the log".to_owned()),
        Op::Inspect { lock } => (format!("l{lock}"), format!("who holds l{lock}?")),
        Op::Acquire { lock, ttl, wait, .. } => (
            format!("take L{lock}"),
            format!("take lock {lock}, ttl {} ms, wait {} ms", ttl.as_millis(), wait.as_millis()),
        ),
        Op::Renew { lock, token, ttl, .. } => (
            format!("renew L{lock}"),
            format!("renew lock {lock}, token {token}, ttl {} ms", ttl.as_millis()),
        ),
        Op::Release { lock, token, .. } => {
            (format!("free L{lock}"), format!("release lock {lock}, token {token}"))
        }
    };
    let (ending, answer) = ending(end);
    let label = match (op, &answer) {
        (Op::Write { .. }, _) | (_, None) => asked,
        (_, Some(answer)) => format!("{asked} → {answer}"),
    };
    let outcome = match (ending, &answer) {
        (Ending::Done, Some(answer)) => format!(" → {answer}"),
        (Ending::Done, None) => ", done".to_owned(),
        (Ending::Refused, Some(why)) => format!(", refused: {why}"),
        (Ending::Refused, None) => ", refused".to_owned(),
        (Ending::Unknown, _) => ", outcome unknown".to_owned(),
    };
    let client = wording::client(*process, op);
    let text = format!("client {client} at {node}: {verb}{outcome}");
    let (process, node, invoked, returned) = (*process, *node, *invoked, *returned);
    Operation { process, node, invoked, returned, end: ending, kind, label, text }
}

impl Operation {
    /// Returns the number by which verdicts and reports name the client. This released struct cannot gain a field, so
    /// the number is read from the start of `text`.
    pub(crate) fn client(&self) -> u32 {
        let number = self.text.strip_prefix("client ").and_then(|text| text.split(' ').next());
        number.and_then(|it| it.parse().ok()).unwrap_or(self.process % wording::PROCESS_STEP)
    }
}

/// Returns the outcome of a call and a short description of the response.
fn ending(end: &End) -> (Ending, Option<String>) {
    match end {
        End::Unknown => (Ending::Unknown, None),
        End::Done(outcome) => (Ending::Done, describe(outcome)),
        End::Refused(refusal) => {
            let why = match refusal {
                Refusal::NotLeader(Some(leader)) => format!("not leader, {leader} is"),
                Refusal::NotLeader(None) => "not leader".to_owned(),
                Refusal::Unavailable => "unavailable".to_owned(),
                Refusal::Busy => "busy".to_owned(),
                Refusal::NotHolder => "not holder".to_owned(),
                Refusal::Unknown => return (Ending::Unknown, None),
            };
            (Ending::Refused, Some(why))
        }
    }
}

fn describe(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::Leading(epoch) | Outcome::Lead { epoch, .. } => Some(format!("{epoch}")),
        Outcome::Value(None) => Some("nil".to_owned()),
        Outcome::Value(Some(value)) => Some(value.to_string()),
        Outcome::Opened { session } => Some(session.to_string()),
        Outcome::Log(log) => Some(format!("{} entries", log.len())),
        Outcome::Acquired { token, .. } | Outcome::Holder { token: Some(token) } => {
            Some(format!("token {token}"))
        }
        Outcome::Holder { token: None } => Some("free".to_owned()),
        _ => None,
    }
}
