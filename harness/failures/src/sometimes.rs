//! Coverage assertions: rare states that a full run of the suite must reach. For example, the suite proves nothing
//! about deposed leaders unless some run deposes a leader.
//!
//! Each pattern has a catalogue of such states. After each simulator step, a monitor compares the node with its
//! previous state and marks the states that it has reached. A full suite fails if no run reaches some state, which
//! means that the scenarios are too weak or that the state is unreachable.

pub(crate) mod bully;
pub(crate) mod dlock;
pub(crate) mod marks;
pub(crate) mod quorum;
pub(crate) mod raft;

use cluster::NodeId;
use serde::Serialize;

use crate::checkers::history::History;

pub use marks::Marks;

/// The number of runs that reached each state of a pattern's catalogue.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Coverage {
    /// The name of each state, and the number of runs that reached it.
    pub states: Vec<(&'static str, u64)>,
}

impl Coverage {
    /// Adds the `marks` of one run, which refer to `catalogue`.
    pub fn add(&mut self, catalogue: &[&'static str], marks: Marks) {
        if self.states.is_empty() {
            self.states = catalogue.iter().map(|&state| (state, 0)).collect();
        }
        for (place, (_, runs)) in self.states.iter_mut().enumerate() {
            *runs += u64::from(marks.has(place));
        }
    }

    /// Adds the counts of `other`, which must belong to the same pattern.
    pub fn merge(&mut self, other: &Self) {
        if self.states.is_empty() {
            self.states.clone_from(&other.states);
            return;
        }
        for ((_, runs), (_, more)) in self.states.iter_mut().zip(&other.states) {
            *runs += more;
        }
    }

    /// Returns the states that no run reached.
    pub fn missing(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.states.iter().filter(|(_, runs)| *runs == 0).map(|(state, _)| *state)
    }
}

/// A state of the resource that a lock guards, which only clients can observe.
const REFUSED_TOKEN: &str = "a resource refuses an old token";

/// Adds the states that only the client history reveals to `marks`.
pub(crate) fn with_clients(
    (catalogue, mut marks): (&'static [&'static str], Marks),
    history: &History,
) -> (&'static [&'static str], Marks) {
    if let Some(place) = catalogue.iter().position(|&state| state == REFUSED_TOKEN) {
        marks.set_if(place, history.accesses.iter().any(|access| !access.accepted));
    }
    (catalogue, marks)
}

/// Returns the catalogue for `implementation`, or the states of all catalogues if it is `None`.
pub(crate) fn states(implementation: Option<&str>) -> Vec<&'static str> {
    let catalogues = [
        ("bully", bully::CATALOGUE),
        ("raft", raft::CATALOGUE),
        ("dlock", dlock::CATALOGUE),
        ("quorum", quorum::CATALOGUE),
    ];
    let fits = |pattern: &str| implementation.is_none_or(|name| name.starts_with(pattern));
    let fitting = catalogues.into_iter().filter(|(pattern, _)| fits(pattern));
    fitting.flat_map(|(_, catalogue)| catalogue.iter().copied()).collect()
}

/// Returns the states in the pattern's catalogue that `implementation` cannot reach, and is therefore not required to
/// reach.
pub fn impossible(implementation: &str) -> &'static [&'static str] {
    match implementation {
        // Majority votes and leases prevent this state.
        "bully" => &["two nodes act as leader at once"],
        // A textbook node challenges any lower leader, makes no promises and never transfers leadership.
        "bully-textbook" => &[
            "a node follows a lower one",
            "a node takes the lead back from a lower one",
            "a leader stops leading, and knows of no other",
            "a candidate goes on into a later epoch",
            "a node refuses a vote",
            "a leader hands over",
        ],
        // These variants respond to reads without a write-back.
        "quorum-regular" | "quorum-clock" | "quorum-partial" => &["a reader writes back"],
        _ => &[],
    }
}

/// A pattern's invariant monitor, together with the previous state of each node and the rare states reached.
#[derive(Debug, Default)]
pub(crate) struct CoverageMonitor<M, L> {
    /// The invariant monitor.
    pub(crate) monitor: M,
    last: Vec<(NodeId, L)>,
    /// The rare states reached so far.
    pub(crate) marks: Marks,
}

impl<M, L: Default> CoverageMonitor<M, L> {
    /// Returns mutable references to the previous state of `node` and to the marks.
    pub(crate) fn of(&mut self, node: NodeId) -> (&mut L, &mut Marks) {
        let place = self.last.iter().position(|(known, _)| *known == node).unwrap_or_else(|| {
            self.last.push((node, L::default()));
            self.last.len() - 1
        });
        (&mut self.last[place].1, &mut self.marks)
    }
}

/// Returns the value of the gauge `name`, or zero if the gauge is absent.
fn gauge(gauges: &[(&'static str, u64)], name: &str) -> u64 {
    gauges.iter().find(|(known, _)| *known == name).map_or(0, |(_, value)| *value)
}
