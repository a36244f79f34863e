//! Starts a durable machine with a log that it does not belong to, which the node must refuse.

use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::call::Call;
use cluster::{NodeId, Rng};

use super::history::History;
use super::servers::start;
use super::serving::directory;
use super::settings::Settings;
use super::supervisor::Supervisor;
use crate::failure::Failure;
use crate::site::{DATA, SECOND};

const VICTIM: NodeId = NodeId::new(1);

/// Gives a stopped node the state of its peer, or deletes its log. Puts the files back afterwards.
pub(super) fn run(supervisor: &Supervisor, rng: &mut Rng) -> Result<(), Failure> {
    let path = |id, name| directory(id).join(name).display().to_string();
    let (machine, states) =
        (supervisor.machine(), [VICTIM, NodeId::new(2)].map(|id| path(id, "list")));
    let (intact, [Some(_), Some(foreign)]) =
        (machine.copy(DATA), states.each_ref().map(|it| machine.copy(it)))
    else {
        return Ok(());
    };
    let name = if rng.below(2) == 0 {
        machine.put(&states[0], Some(&foreign));
        "a node with the state of its peer"
    } else {
        machine.put(&path(VICTIM, "journal"), None);
        "a node without its log"
    };
    supervisor.complete(&supervisor.spawn(name, expect_refusal))?;
    machine.put(DATA, intact.as_ref());
    Ok(())
}

fn expect_refusal(settings: Settings, _: &Arc<History>) -> anyhow::Result<()> {
    let refusal = match start(&settings.durable(), settings, VICTIM) {
        Ok(node) => {
            let failure = Call::run(node.server.failed()).wait_for(5 * SECOND);
            failure.context("the node accepts the files")?.to_string()
        }
        Err(error) => format!("{error:#}"),
    };
    ensure!(refusal.contains("the files that belong together"), "the node fails with: {refusal}");
    Ok(())
}
