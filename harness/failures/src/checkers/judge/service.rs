//! Checks that requests succeed whenever the cluster must be available.

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::{Call, History};
use crate::operations::{Membership, Op, ReadPath, node_list};

/// Checks that every call was served if it began and ended within an availability window and went to one of the
/// window's serving nodes. Availability after healing is checked by the run itself.
pub(super) fn judge(history: &History) -> Option<Violation> {
    for window in &history.windows {
        let unserved = history.calls.iter().find(|call| {
            is_service(history, call)
                && call.invoked >= window.from
                && call.returned < window.until
                && window.serving.contains(&call.node)
                && !call.served()
        });
        if let Some(call) = unserved {
            let what = format!(
                "{call}, though {} had been up and connected since {:?}",
                node_list(&window.serving),
                window.from,
            );
            return Some(Violation::new(Guarantee::Availability, what));
        }
    }
    None
}

/// Returns `true` if a majority must be able to serve `call`. Membership changes are exempt, because the new voter must
/// be able to receive the log. Reads at a node that may be outside the configuration are also exempt.
fn is_service(history: &History, call: &Call) -> bool {
    match call.op {
        Op::Change(_) => false,
        Op::Read { path: ReadPath::Follower, .. } => !may_be_out(history, call),
        _ => true,
    }
}

/// Returns `true` if the node that received `call` may have been a non-voter at some point during the call. All nodes
/// start as voters, and a single operator changes the membership sequentially.
fn may_be_out(history: &History, call: &Call) -> bool {
    let mut out = false;
    for change in history.calls.iter().filter(|change| change.invoked <= call.returned) {
        if let Op::Change(Membership::Voters(voters)) = &change.op {
            let is_in = voters.contains(&call.node);
            let over = change.served() && change.returned <= call.invoked;
            out = !is_in || out && !over;
        }
    }
    out
}
