//! Counts the messages, the records and the gauges of a simulated cluster.

use std::collections::BTreeMap;
use std::fmt::Debug;

use cluster::sim::Sim;
use cluster::{Cluster, Node};

use super::steps::Kind;
use crate::baseline::{Counts, MESSAGE_BYTES, MESSAGES, RECORDS};

/// The variants that only wrap the message of another layer.
const WRAPPERS: [&str; 3] = ["Released", "Extension", "Inner"];

#[derive(Default)]
pub(super) struct Meter {
    /// The name and the number of the messages of each kind.
    kinds: BTreeMap<Kind, (String, u64)>,
    bytes: u64,
    /// The sum of each gauge over all nodes and readings.
    gauges: BTreeMap<&'static str, u64>,
    pub(super) recovery_checks: u64,
}

impl Meter {
    /// Counts a message that is about to arrive.
    pub(super) fn note_message<N: Node>(&mut self, kind: Kind, message: &N::Message) {
        self.kinds.entry(kind).or_insert_with(|| (name_of(message), 0)).1 += 1;
        self.bytes += N::message_size(message) as u64;
    }

    pub(super) fn note_gauges(&mut self, gauges: &[(&'static str, u64)]) {
        for &(name, value) in gauges {
            let sum = self.gauges.entry(name).or_default();
            *sum = sum.saturating_add(value);
        }
    }

    /// Returns the counts, with a last reading of the gauges.
    pub(super) fn counts<N: Node>(&self, sim: &Sim<N>) -> Counts {
        let (mut counts, (sent, lost)) = (Counts::default(), sim.messages());
        counts.add(MESSAGES, sent);
        counts.add("messages lost", lost);
        counts.add(MESSAGE_BYTES, self.bytes);
        counts.add("inputs", sim.events());
        counts.add("recovery checks", self.recovery_checks);
        self.kinds.values().for_each(|(name, count)| counts.add(format!("message {name}"), *count));
        for &id in sim.members() {
            counts.add(RECORDS, (sim.forgotten(id) + sim.durable(id).len()) as u64);
            counts.add("records kept", sim.durable(id).len() as u64);
        }
        let last = sim.members().iter().filter_map(|&id| sim.node(id)).flat_map(N::gauges);
        for (name, sum) in last.chain(self.gauges.clone()) {
            counts.add(format!("gauge {name}"), sum);
        }
        counts
    }
}

/// Returns the name of the variant of `message`.
fn name_of(message: &dyn Debug) -> String {
    let text = format!("{message:?}");
    let mut words = text.split(|it: char| !it.is_alphanumeric());
    words.find(|it| !WRAPPERS.contains(it)).unwrap_or_default().to_owned()
}
