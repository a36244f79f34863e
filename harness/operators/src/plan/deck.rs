//! The combinations of a procedure and a mistake.
//!
//! With independent draws, a hundred seeds would miss the rare combinations. Consecutive seeds therefore take their steps
//! from a shuffled deck, until it is used up.

use cluster::Rng;

use super::step::Mistake::{self, *};
use super::step::Procedure::{self, *};
use crate::program::Program;

type Card = (Procedure, Option<Mistake>);

/// The number of cards that a seed takes.
const HAND: usize = 2;
/// The procedures that a colleague may start.
const ONLINE: [Procedure; 6] = [Restart, Add, Remove, Swap, Readdress, Rebalance];
/// The mistakes of any command.
const IN_COMMANDS: &[Mistake] = &[Repeat, Skip, Interrupt, Mistype];
/// The further mistakes of starting a node with data. A mistake that is listed twice has more variants.
const IN_STARTS: &[Mistake] = &[Mistype, OldCommandLine, WrongDirectory, WrongDirectory];

/// Returns all cards of `program`. `rng` chooses the procedures of the colleagues.
pub(super) fn of(program: Program, rng: &mut Rng) -> Vec<Card> {
    let mut cards = Vec::new();
    let mut add = |procedure, correct: usize, mistakes: &[&[Mistake]]| {
        cards.extend(std::iter::repeat_n((procedure, None), correct));
        cards.extend(mistakes.concat().into_iter().map(|it| (procedure, Some(it))));
    };
    let lists = &[OmitPeers, OmitPeers, EditList, EditList];
    add(Restart, 1, &[IN_COMMANDS, IN_STARTS, IN_STARTS, lists, &[OmitList, SwitchOn]]);
    add(Replace, 2, &[IN_COMMANDS, IN_STARTS, lists, &[SwitchOn; 3]]);
    add(Add, 1, &[IN_COMMANDS, &[WrongDirectory, ListFirst, ListFirst, FoundApart]]);
    add(Remove, 1, &[IN_COMMANDS, &[SwitchOn]]);
    add(RemoveLost, 1, &[IN_COMMANDS, &[SwitchOn; 2]]);
    add(Swap, 1, &[IN_COMMANDS, &[WrongDirectory, FoundApart], &[SwitchOn; 3]]);
    add(Relist, 2, &[IN_COMMANDS, &[Skip, Mistype, OldCommandLine, WrongDirectory, SwitchOn]]);
    add(Readdress, 3, &[IN_COMMANDS, IN_STARTS, &[SwitchOn; 2]]);
    add(Rebalance, 4, &[IN_COMMANDS, &[OldCommandLine, WrongDirectory]]);
    add(Damage, 6, &[]);
    add(Routine, 3, &[]);
    add(Recreate, 1, &[IN_COMMANDS, IN_STARTS, &[SwitchOn]]);
    if program != Program::Bully {
        add(Restore, 1, &[IN_COMMANDS, IN_STARTS, &[SwitchOn]]);
    }
    // These commands write to the data directories, so each moment of an interruption leaves another state.
    let interruptions = &[Interrupt; 2];
    if program.has_log() {
        add(Restart, 0, &[&[RecoverNeedlessly; 2]]);
        add(Restore, 0, &[interruptions]);
        add(
            Recover,
            2,
            &[IN_COMMANDS, IN_STARTS, interruptions, &[WrongMachine; 3], &[SwitchOn; 3]],
        );
    }
    if program == Program::Raft {
        add(Excise, 1, &[IN_COMMANDS, interruptions, &[Skip; 2]]);
    }
    for procedure in ONLINE.into_iter().chain([Replace]) {
        add(procedure, 0, &[&[Overlap(Remove), Overlap(ONLINE[rng.index(ONLINE.len())])]]);
    }
    cards
}

/// Returns the cards of `seed`.
pub(super) fn deal(program: Program, seed: u64) -> [Card; HAND] {
    let hands = of(program, &mut Rng::from_seed(0)).len().div_ceil(HAND) as u64;
    let mut rng = Rng::from_seed(seed / hands).fork(!(program as u64));
    let mut cards = of(program, &mut rng);
    rng.shuffle(&mut cards);
    let first = (seed % hands) as usize * HAND;
    std::array::from_fn(|index| cards[(first + index) % cards.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_seeds_take_every_card() {
        for program in Program::ALL {
            let dealt = Vec::from_iter((0..100).flat_map(|seed| deal(program, seed)));
            for card in of(program, &mut Rng::from_seed(0)) {
                let is_drawn = matches!(card.1, Some(Overlap(other)) if other != Remove);
                assert!(is_drawn || dealt.contains(&card), "{program} misses {card:?}");
            }
        }
    }
}
