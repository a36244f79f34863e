//! The steps that a seed chooses.

use std::fmt;

use cluster::Rng;
use cluster::net::Bug;

use crate::program::Program;

/// A procedure of the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Procedure {
    Restart,
    Replace,
    Add,
    Remove,
    /// Adds machines, and removes as many.
    Swap,
    Readdress,
    /// Moves the leadership, changes the weights, zones or roles of nodes, or aborts a layout change.
    Rebalance,
    /// Replaces a node whose files are damaged.
    Damage,
    /// Renews a certificate, and uses the commands that leave the members unchanged.
    Routine,
    /// Removes a command from the logs of all nodes.
    Excise,
    Restore,
    Recover,
    /// Discards the cluster, and creates another one with the same name.
    Recreate,
}

/// A way to get a procedure wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    Repeat,
    Skip,
    Interrupt,
    Mistype,
    /// Starts a node with its earlier arguments, or without an option that its peers have.
    OldCommandLine,
    /// Starts a replacement or a member without `--join`, and with only its own address.
    OmitPeers,
    /// Starts members or replacements with a list that lacks ids, or has further ones.
    EditList,
    /// Restarts a member with `--join` in place of its list.
    OmitList,
    /// Starts a further machine with a longer list, and then corrects that to `--join`.
    ListFirst,
    /// Recovers the cluster from a stopped member, although the others serve.
    RecoverNeedlessly,
    /// Starts a further machine by itself, so that it founds its own cluster before it is added.
    FoundApart,
    WrongDirectory,
    /// Runs a step on another machine, or on every machine.
    WrongMachine,
    /// Switches on machines that were removed or declared lost, after the procedure.
    SwitchOn,
    /// Runs another procedure at the same time.
    Overlap(Procedure),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) procedure: Procedure,
    pub(crate) mistake: Option<Mistake>,
    pub(crate) has_faults: bool,
    /// The source of all other choices in this step, so that they survive the removal of other steps.
    pub(crate) seed: u64,
}

/// A configuration that survives only some plans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rarity {
    /// `quorum` has W = 1, so no disk may be lost.
    SingleCopy,
    /// `raft` has one initial voter. If that node starts empty, no fault may hide the other nodes from it.
    SoleFounder,
}

/// The input of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub(crate) program: Program,
    pub(crate) seed: u64,
    pub(crate) steps: Vec<Step>,
    pub(crate) rarity: Option<Rarity>,
    pub(crate) bug: Option<Bug>,
}

impl Plan {
    /// Draws the plan of `seed`.
    pub fn draw(program: Program, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed).fork(program as u64);
        let steps = Vec::from_iter((0..rng.within(2..=4)).map(|_| Step::draw(program, &mut rng)));
        let rarity = match program {
            Program::Quorum if steps.iter().all(Step::keeps_disks) => Some(Rarity::SingleCopy),
            Program::Raft if steps.iter().all(|it| !it.has_faults) => Some(Rarity::SoleFounder),
            _ => None,
        };
        Self { program, seed, steps, rarity: rarity.filter(|_| rng.below(3) == 0), bug: None }
    }

    /// Plants `bug` in all processes.
    #[must_use]
    pub fn with_bug(self, bug: Option<Bug>) -> Self {
        Self { bug, ..self }
    }

    /// Returns the plans that lack one step, one mistake or the faults of one step.
    pub(crate) fn simpler(&self) -> Vec<Self> {
        let mut plans = Vec::new();
        for (index, &step) in self.steps.iter().enumerate() {
            let variants = [
                None,
                Some(Step { has_faults: false, ..step }),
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

/// Lists the procedures with their mistakes, as in `Add, Restore+Interrupt`.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |step: &Step| {
            let mistake = step.mistake.map(|it| format!("+{it:?}")).unwrap_or_default();
            format!("{:?}{mistake}", step.procedure)
        };
        f.write_str(&Vec::from_iter(self.steps.iter().map(describe)).join(", "))?;
        self.rarity.iter().try_for_each(|it| write!(f, " with {it:?}"))
    }
}

impl Step {
    /// Returns the step that follows if this one has ended without its mistake.
    pub(crate) fn second_chance(&self) -> Option<Self> {
        use Mistake::*;
        let procedure = match self.mistake? {
            Mistype | OldCommandLine | WrongDirectory => Procedure::Restart,
            SwitchOn => Procedure::Swap,
            _ => return None,
        };
        Some(Self { procedure, has_faults: false, seed: !self.seed, ..*self })
    }

    fn keeps_disks(&self) -> bool {
        use Procedure::*;
        [Restart, Add, Remove, Swap, Readdress, Rebalance].contains(&self.procedure)
            && self.mistake != Some(Mistake::WrongDirectory)
    }

    fn draw(program: Program, rng: &mut Rng) -> Self {
        use {Mistake::*, Procedure::*};
        let online = [Restart, Add, Remove, Swap, Readdress, Rebalance];
        let mut procedures =
            [&online[..], &[Restart, Replace, Replace, Damage, Routine, Recreate]].concat();
        procedures.extend((program != Program::Bully).then_some(Restore));
        procedures.extend(program.has_log().then_some(Recover));
        procedures.extend((program == Program::Raft).then_some(Excise));
        let procedure = procedures[rng.index(procedures.len())];

        let mut mistakes = vec![Repeat, Skip, Interrupt, Mistype, Mistype, OldCommandLine];
        mistakes.extend([WrongDirectory, WrongDirectory, SwitchOn, SwitchOn]);
        if online.contains(&procedure) || procedure == Replace {
            mistakes.extend([Overlap(online[rng.index(online.len())]), Overlap(Remove)]);
        }
        if procedure == Recover {
            mistakes.extend([WrongMachine; 3]);
        }
        // These commands write to the data directories, so each moment of an interruption leaves another state.
        if program.has_log() && [Restore, Recover, Excise].contains(&procedure) {
            mistakes.extend([Interrupt; 4]);
        }
        let mistake = Some(mistakes[rng.index(mistakes.len())]).filter(|_| rng.below(5) > 0);
        // A node that reaches no survivor cannot learn that its cluster has ended.
        let needs_contact = mistake == Some(SwitchOn) || procedure == Recover;
        let has_faults = rng.below(3) == 0 && !needs_contact && procedure != Excise;
        let seed = rng.next();
        // New machines have no old command line. Only a member that connects can reveal a replacement without peers.
        let mistake = match (procedure, mistake) {
            (Replace, Some(OldCommandLine)) if !has_faults && !seed.is_multiple_of(3) => {
                Some(OmitPeers)
            }
            (Restart, Some(SwitchOn)) if seed.is_multiple_of(4) => Some(OmitPeers),
            (Restart, Some(SwitchOn)) if seed % 4 == 1 => Some(OmitList),
            (Restart, Some(SwitchOn)) if seed % 4 == 2 && program.has_log() => {
                Some(RecoverNeedlessly)
            }
            (Restart, Some(Repeat)) if seed.is_multiple_of(2) => Some(EditList),
            (Replace, Some(Repeat)) if !has_faults && seed.is_multiple_of(2) => Some(EditList),
            (Excise, Some(OldCommandLine | WrongDirectory)) => Some(Skip),
            (Add, Some(SwitchOn)) if seed.is_multiple_of(2) => Some(ListFirst),
            (Add | Swap, Some(OldCommandLine)) => Some(FoundApart),
            _ => mistake,
        };
        Self { procedure, mistake, has_faults, seed }
    }
}
