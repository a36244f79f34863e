//! A procedure with at most one mistake.

use cluster::Rng;
use serde::{Deserialize, Serialize};

use crate::program::Program;

/// A procedure of the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Procedure {
    Restart,
    Replace,
    Add,
    Remove,
    /// Removes a machine that has failed, without replacing it.
    RemoveLost,
    /// Adds machines, and removes as many.
    Swap,
    /// Adds or removes machines by editing the lists of all nodes, as in releases without rosters.
    Relist,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Switches on machines that were removed, replaced or declared lost, after the procedure.
    SwitchOn,
    /// Runs another procedure at the same time.
    Overlap(Procedure),
}

/// A condition of the cluster that lasts for a whole procedure, and that the cluster tolerates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Situation {
    /// A member is stopped, and misses the procedure.
    Down,
    /// A member hangs with its connections open, and later continues without a restart.
    Hung,
    /// A voter runs with a new disk, and has not been renewed.
    Unrenewed,
    /// One or two further nodes are listed, but neither vote nor hold data.
    Spare,
    /// The machine of a spare has failed.
    LostSpare,
}

impl Situation {
    /// Returns `true` if a member is unavailable.
    pub(crate) fn is_degraded(self) -> bool {
        matches!(self, Self::Down | Self::Hung | Self::Unrenewed)
    }

    /// Returns the situations in which `procedure` may suffer `mistake`.
    fn all(program: Program, procedure: Procedure, mistake: Option<Mistake>) -> &'static [Self] {
        use {Mistake::*, Procedure::*, Situation::*};
        match (procedure, mistake) {
            // Replacements that reach no member found a cluster.
            (Replace, Some(EditList)) | (_, Some(RecoverNeedlessly)) => &[],
            (Relist | Damage | Routine | Excise | Restore | Recreate, _) => &[],
            (Recover, _) => &[Spare],
            // Each node that joins `bully` becomes a voter.
            _ if program == Program::Bully => &[Down, Hung],
            _ if program.has_log() && keeps_disks(procedure, mistake) => {
                &[Down, Hung, Unrenewed, Spare, LostSpare]
            }
            _ => &[Down, Down, Hung, Spare, LostSpare],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) procedure: Procedure,
    pub(crate) mistake: Option<Mistake>,
    pub(crate) has_faults: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) situation: Option<Situation>,
    /// Whether a script performs the procedure, without a pause before it or between its steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_hasty: bool,
    /// Whether each start of a node follows a few starts in which system calls fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_false_starts: bool,
    /// The source of all other choices in this step, so that they survive the removal of other steps.
    pub(crate) seed: u64,
}

impl Step {
    /// Draws the faults, the situation and the seed for a procedure with a mistake.
    pub(super) fn draw(
        program: Program,
        (procedure, mistake): (Procedure, Option<Mistake>),
        rng: &mut Rng,
    ) -> Self {
        use {Mistake::*, Procedure::*};
        // Only contact with the members reveals these mistakes. The last two procedures need all remaining nodes.
        let needs_contact = matches!(
            (procedure, mistake),
            (_, Some(SwitchOn | OmitPeers | ListFirst | RecoverNeedlessly))
                | (Replace, Some(EditList))
                | (Recover | Excise, _)
        );
        let has_faults = rng.below(3) == 0 && !needs_contact;
        let situation = rng.pick(Situation::all(program, procedure, mistake)).copied();
        let situation = situation.filter(|_| rng.below(3) == 0);
        let seed = rng.next();
        // A copy of a directory must age before a peer can recognise it.
        let is_hasty = seed.is_multiple_of(4) && mistake != Some(WrongDirectory);
        let has_false_starts = (seed / 4).is_multiple_of(4) && mistake != Some(RecoverNeedlessly);
        Self { procedure, mistake, has_faults, situation, is_hasty, has_false_starts, seed }
    }

    /// Returns the step that follows if this one has ended without its mistake.
    pub(crate) fn second_chance(&self) -> Option<Self> {
        use Mistake::*;
        let procedure = match self.mistake? {
            Mistype | OldCommandLine | WrongDirectory => Procedure::Restart,
            SwitchOn => Procedure::Swap,
            _ => return None,
        };
        Some(Self { procedure, has_faults: false, situation: None, seed: !self.seed, ..*self })
    }

    /// Returns `true` if all members can reach each other, unless the operator stops them.
    pub(super) fn is_undisturbed(&self) -> bool {
        !self.has_faults
            && !self.has_false_starts
            && !self.situation.is_some_and(Situation::is_degraded)
    }

    pub(super) fn suits_single_copy(&self) -> bool {
        let adds = [Procedure::Add, Procedure::Swap, Procedure::Relist].contains(&self.procedure);
        self.keeps_disks() && !(adds && (self.has_faults || self.has_false_starts))
    }

    /// Returns `true` if every member still has its data after this step.
    pub(crate) fn keeps_disks(&self) -> bool {
        keeps_disks(self.procedure, self.mistake) && self.situation != Some(Situation::Unrenewed)
    }
}

fn keeps_disks(procedure: Procedure, mistake: Option<Mistake>) -> bool {
    use Procedure::*;
    [Restart, Add, Remove, Swap, Relist, Readdress, Rebalance].contains(&procedure)
        && mistake != Some(Mistake::WrongDirectory)
}
