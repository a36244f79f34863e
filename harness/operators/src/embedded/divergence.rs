//! Changes the stored state of one durable machine, and checks that the replicas notice.

use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::{NodeId, Rng};
use platform::thread::sleep;

use super::history::History;
use super::list::StoredList;
use super::servers::{lose_disk, settle, start};
use super::serving::{Member, Serve, directory};
use super::settings::Settings;
use crate::site::SECOND;

/// The time within which idle replicas compare their digests and their audits.
const DETECTION_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(40);
/// The advice of a node whose state differs from that of a majority.
const ADVICE: &str = "replace this node";

pub(super) fn main(settings: Settings, history: &Arc<History>) -> anyhow::Result<()> {
    let (config, mut rng) = (settings.durable(), Rng::from_seed(platform::random()));
    let victim = NodeId::new(rng.within(1..=settings.nodes as u64) as u32);
    let mut nodes =
        settings.ids().map(|id| start(&config, settings, id)).collect::<Result<Vec<_>, _>>()?;
    // A node that lags could receive the changed state in a snapshot, before any audit.
    settle(&nodes, &mut Vec::new(), history)?;
    nodes.retain(|it| it.server.id() != victim);
    if !StoredList::corrupt(&directory(victim).join("list"))? {
        return Ok(());
    }
    history.note(format_args!("the state of {victim} is changed"));
    nodes.push(start(&config, settings, victim)?);
    await_gauges(&nodes, |id| {
        let peers = if id == victim { settings.nodes as u64 - 1 } else { 1 };
        [peers, u64::from(id == victim && settings.uses_stamps)]
    })?;
    for Member { server, .. } in &nodes {
        let problem =
            server.problem().with_context(|| format!("{} reports no problem", server.id()))?;
        let is_outvoted = server.id() == victim && settings.uses_stamps;
        ensure!(problem.contains(ADVICE) == is_outvoted, "{} reports: {problem}", server.id());
        ensure!(
            server.id() == victim || problem.contains(&victim.to_string()),
            "{} reports: {problem}",
            server.id()
        );
    }
    // Further audits find nothing new. The digest and the audit of each peer may each be a reason to log.
    sleep(DETECTION_TIMEOUT);
    let (count, least) = (history.count_logged(ADVICE), usize::from(settings.uses_stamps));
    ensure!(
        (least..=least * 2 * (settings.nodes - 1)).contains(&count),
        "`{ADVICE}` is logged {count} times"
    );
    nodes.retain(|it| it.server.id() != victim);
    history.note(format_args!("{victim} is replaced"));
    lose_disk(victim, &mut rng)?;
    sleep(2 * SECOND);
    nodes.push(start(&config, settings, victim)?);
    await_gauges(&nodes, |_| [0, 0])?;
    settle(&nodes, &mut Vec::new(), history)
}

/// Waits until each node reports the `expected` number of diverged peers, and whether it has diverged itself.
fn await_gauges(
    nodes: &[Member<impl Serve>],
    expected: impl Fn(NodeId) -> [u64; 2],
) -> anyhow::Result<()> {
    let start = platform::now();
    for Member { server, .. } in nodes {
        loop {
            let gauges = server.gauges().unwrap_or_default();
            let found = ["diverged peers", "diverged"]
                .map(|name| gauges.iter().find(|it| it.0 == name).map(|it| it.1));
            if found == expected(server.id()).map(Some) {
                break;
            }
            ensure!(
                platform::since(start) < DETECTION_TIMEOUT,
                "{} reports the divergence {found:?}",
                server.id()
            );
            sleep(SECOND);
        }
    }
    Ok(())
}
