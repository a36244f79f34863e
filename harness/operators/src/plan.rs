//! The steps that a seed chooses.

mod deck;
mod step;

use std::fmt;

use cluster::Rng;
use cluster::net::Bug;
use serde::{Deserialize, Serialize};

pub(crate) use self::step::{Mistake, Procedure, Situation, Step};
use crate::program::Program;

/// A configuration that survives only some plans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Rarity {
    /// `quorum` has W = 1, so no disk may be lost. One empty node founds a store if a fault hides the others from it.
    SingleCopy,
    /// `raft` has one initial voter. If that node starts empty, no fault may hide the other nodes from it.
    SoleFounder,
}

/// The input of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub(crate) program: Program,
    pub(crate) seed: u64,
    pub(crate) steps: Vec<Step>,
    pub(crate) rarity: Option<Rarity>,
    #[serde(skip)]
    pub(crate) bug: Option<Bug>,
}

impl Plan {
    /// Draws the plan of `seed`. The first 100 seeds include each procedure with each of its mistakes.
    pub fn draw(program: Program, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed).fork(program as u64);
        let mut cards = Vec::from(deck::deal(program, seed));
        let deck = deck::of(program, &mut rng);
        cards.extend((0..rng.below(3)).map(|_| deck[rng.index(deck.len())]));
        rng.shuffle(&mut cards);
        // A roster overrides the lists, and most other procedures create one.
        cards.sort_by_key(|card| card.0 != Procedure::Relist);
        let steps =
            Vec::from_iter(cards.into_iter().map(|card| Step::draw(program, card, &mut rng)));
        let rarity = match program {
            Program::Quorum if steps.iter().all(Step::suits_single_copy) => {
                Some(Rarity::SingleCopy)
            }
            Program::Raft if steps.iter().all(Step::is_undisturbed) => Some(Rarity::SoleFounder),
            _ => None,
        };
        Self { program, seed, steps, rarity: rarity.filter(|_| rng.below(3) == 0), bug: None }
    }

    /// Plants `bug` in all processes.
    #[must_use]
    pub fn with_bug(self, bug: Option<Bug>) -> Self {
        Self { bug, ..self }
    }

    /// Returns the plans that lack one step, or its faults, situation, haste, false starts or mistake.
    pub(crate) fn simpler(&self) -> Vec<Self> {
        let mut plans = Vec::new();
        for (index, &step) in self.steps.iter().enumerate() {
            let variants = [
                None,
                Some(Step { has_faults: false, ..step }),
                Some(Step { situation: None, ..step }),
                Some(Step { is_hasty: false, ..step }),
                Some(Step { has_false_starts: false, ..step }),
                Some(Step { mistake: None, ..step }),
            ];
            for variant in variants.into_iter().filter(|variant| *variant != Some(step)) {
                let mut plan = self.clone();
                plan.steps.splice(index..=index, variant);
                plans.push(plan);
            }
        }
        plans.sort_by_key(|plan| plan.steps.len());
        plans
    }
}

/// Lists the procedures with their mistakes and situations, as in `Add/Down, Restore+Interrupt`.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |step: &Step| {
            let mistake = step.mistake.map(|it| format!("+{it:?}")).unwrap_or_default();
            let situation = step.situation.map(|it| format!("/{it:?}")).unwrap_or_default();
            let haste = if step.is_hasty { " in haste" } else { "" };
            format!("{:?}{mistake}{situation}{haste}", step.procedure)
        };
        f.write_str(&Vec::from_iter(self.steps.iter().map(describe)).join(", "))?;
        self.rarity.iter().try_for_each(|it| write!(f, " with {it:?}"))
    }
}
