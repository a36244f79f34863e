//! A procedure with at most one mistake.

use cluster::Rng;
use serde::{Deserialize, Serialize};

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
    /// Switches on machines that were removed or declared lost, after the procedure.
    SwitchOn,
    /// Runs another procedure at the same time.
    Overlap(Procedure),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) procedure: Procedure,
    pub(crate) mistake: Option<Mistake>,
    pub(crate) has_faults: bool,
    /// The source of all other choices in this step, so that they survive the removal of other steps.
    pub(crate) seed: u64,
}

impl Step {
    /// Draws the faults and the seed for a procedure with a mistake.
    pub(super) fn draw((procedure, mistake): (Procedure, Option<Mistake>), rng: &mut Rng) -> Self {
        use {Mistake::*, Procedure::*};
        // Only contact with the members reveals these mistakes. The last two procedures need all remaining nodes.
        let needs_contact = matches!(
            (procedure, mistake),
            (_, Some(SwitchOn | OmitPeers | ListFirst | RecoverNeedlessly))
                | (Replace, Some(EditList))
                | (Recover | Excise, _)
        );
        let has_faults = rng.below(3) == 0 && !needs_contact;
        Self { procedure, mistake, has_faults, seed: rng.next() }
    }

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

    pub(super) fn keeps_disks(&self) -> bool {
        use Procedure::*;
        [Restart, Add, Remove, Swap, Readdress, Rebalance].contains(&self.procedure)
            && self.mistake != Some(Mistake::WrongDirectory)
    }
}
