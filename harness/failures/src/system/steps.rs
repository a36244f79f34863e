//! Selects the steps of a protocol at which a fault strikes.
//!
//! The *kind* of a message consists of the first enum variants in it, such as an append whose first entry is a
//! configuration. The chance that a message is selected falls with the number of earlier messages of its kind. A step of
//! a membership change is therefore struck as often as a heartbeat, and a new kind of message needs no code here.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use cluster::{Digest, NodeId, Rng};

/// The number of variants that determine the kind of a message.
const DEPTH: usize = 4;
/// Each seed focuses on one in this many kinds, so that the same step is struck repeatedly.
const FOCUS: u64 = 4;
/// The chance for the first message of a kind in focus, in parts per million. The chance for the nth is an nth of this.
const FOCUSED_PPM: u32 = 2_000_000;
/// The same for the other kinds.
const OTHER_PPM: u32 = 100_000;

/// A message that is about to arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ProtocolStep {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
}

pub(super) struct StepSelector {
    seed: u64,
    rng: Rng,
    counts: BTreeMap<Kind, u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Kind {
    variants: [u8; DEPTH],
    count: u8,
}

impl Kind {
    pub(super) fn of(message: &impl Hash) -> Self {
        let mut kind = Self::default();
        message.hash(&mut kind);
        kind
    }
}

impl StepSelector {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, rng: Rng::from_seed(seed), counts: BTreeMap::new() }
    }

    pub(super) fn selects(&mut self, kind: Kind) -> bool {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        let is_focused = Digest::of(&(self.seed, kind)).is_multiple_of(FOCUS);
        self.rng.chance(if is_focused { FOCUSED_PPM } else { OTHER_PPM } / *count)
    }
}

/// A derived `Hash` writes each variant as an `isize`.
impl Hasher for Kind {
    fn write_isize(&mut self, variant: isize) {
        if let Some(slot) = self.variants.get_mut(usize::from(self.count)) {
            *slot = variant as u8;
            self.count += 1;
        }
    }

    fn write(&mut self, _: &[u8]) {}

    fn finish(&self) -> u64 {
        Digest::of(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Hash)]
    enum Message {
        Append(u64, Option<u64>),
        Vote,
    }

    #[test]
    fn rare_kinds_are_selected_about_as_often_as_frequent_kinds() {
        let mut selected = [0; 3];
        for seed in 0..100 {
            let mut selector = StepSelector::new(seed);
            for number in 0..1_000 {
                let (kind, message) = match number % 100 {
                    0 => (0, Message::Append(number, Some(number))),
                    1 => (1, Message::Vote),
                    _ => (2, Message::Append(number, None)),
                };
                selected[kind] += u32::from(selector.selects(Kind::of(&message)));
            }
        }
        assert!(selected.iter().all(|&count| count > 0 && 5 * count > selected[2]), "{selected:?}");
    }
}
