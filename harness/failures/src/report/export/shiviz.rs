//! Exports traces for ShiViz (<https://bestchai.bitbucket.io/shiviz/>), which shows the happens-before relation using
//! vector clocks (Fidge 1988, Mattern 1989).

use std::collections::BTreeMap;
use std::fmt::Write as _;

use cluster::NodeId;
use cluster::sim::{Handled, MessageNumber, TraceEvent, Traced};

/// The regular expression with which ShiViz parses the output of [`shiviz`]. It is ShiViz's default, and expects an
/// event on one line and its host and clock on the next.
pub const SHIVIZ_PARSER: &str = r"(?<event>.*)\n(?<host>\S*) (?<clock>{.*})";

/// Returns `trace` as a ShiViz log. The log starts with a header that names the parser and that the parser skips. Each
/// event then takes two lines.
///
/// Each node is a host, and increments its own clock entry for each of its events. A message carries the sender's
/// clock, and the receiver takes the element-wise maximum. Clocks survive restarts.
pub fn shiviz(trace: &[TraceEvent]) -> String {
    let mut text = format!("# ShiViz log. Parser (the default): {SHIVIZ_PARSER}\n\n");
    let mut clocks: BTreeMap<NodeId, Clock> = BTreeMap::new();
    let mut sent: BTreeMap<MessageNumber, Clock> = BTreeMap::new();
    for TraceEvent { at, what } in trace {
        let node = match what {
            Traced::Booted { node } | Traced::Refused { node, .. } | Traced::Died { node } => *node,
            Traced::Handled { node, input, text: _ } => {
                if let Handled::Message { message, from: _ } = input
                    && let Some(carried) = sent.get(message)
                {
                    let own = clocks.entry(*node).or_default();
                    for (&other, &count) in carried {
                        let known = own.entry(other).or_insert(0);
                        *known = count.max(*known);
                    }
                }
                *node
            }
            Traced::Sent { from, .. } => *from,
            _ => continue,
        };
        let clock = clocks.entry(node).or_default();
        *clock.entry(node).or_insert(0) += 1;
        if let Traced::Sent { message, .. } = what {
            sent.insert(*message, clock.clone());
        }
        let counts: Vec<String> =
            clock.iter().map(|(node, count)| format!("\"{node}\":{count}")).collect();
        let words = what.to_string().replace(['\n', '\r'], " ");
        let _ = writeln!(text, "{at:?} {words}\n{node} {{{}}}", counts.join(","));
    }
    text
}

/// A vector clock: the number of known events of each node.
type Clock = BTreeMap<NodeId, u64>;
