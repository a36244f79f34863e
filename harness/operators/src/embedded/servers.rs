//! One life of an application whose nodes are servers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::call::Call;
use cluster::net::Limits;
use cluster::{NodeId, Rng};
use platform::fs;
use platform::thread::sleep;

use super::clients;
use super::history::History;
use super::serving::{Arguments, Member, Serve, directory};
use super::settings::{Kind, Settings};
use crate::site::{DATA, GLANCE, SECOND};

/// The time within which a joining node must become a voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the nodes, and restarts or replaces some of them during calls.
///
/// Unless the cluster has been restored, the first node founds it, and the others join it.
pub(super) fn run(
    config: &impl Serve,
    settings: Settings,
    history: &Arc<History>,
) -> anyhow::Result<()> {
    let mut calls = Vec::new();
    let result = operate(config, settings, &mut calls, history);
    // Cancelling a call can drop its client, which joins a thread. A simulated kill would unwind from there, and the
    // executor aborts if a cancelled task unwinds.
    calls.into_iter().for_each(Call::wait);
    result
}

/// Starts the node `id`. The first node founds the cluster, and joins it only after the loss of its disk.
pub(super) fn start<C: Serve>(
    config: &C,
    settings: Settings,
    id: NodeId,
) -> anyhow::Result<Member<C>> {
    let listed =
        if settings.kind == Kind::RestoredServers { settings.nodes as u32 } else { id.get() };
    let seed = match id.get() {
        1 => has_lost_disk(id)?.then_some(2),
        _ => Some(1),
    };
    let arguments = Arguments { id, listed, seed, link_max: settings.link_max };
    config.serve(arguments).with_context(|| format!("cannot start {id}"))
}

pub(super) fn lose_disk(id: NodeId, rng: &mut Rng) -> std::io::Result<()> {
    // Unlike a deletion, a rename leaves no partial directory if the application is killed.
    let path = directory(id);
    fs::rename(&path, &path.with_extension(rng.next().to_string()))?;
    fs::sync_dir(fs::parent(&path))
}

fn has_lost_disk(id: NodeId) -> std::io::Result<bool> {
    let mut names = fs::if_present(fs::list(DATA.as_ref()))?.into_iter().flatten();
    Ok(names.any(|(name, _)| name.to_string_lossy().starts_with(&format!("{}.", id.get()))))
}

fn operate(
    config: &impl Serve,
    settings: Settings,
    calls: &mut Vec<Call<()>>,
    history: &Arc<History>,
) -> anyhow::Result<()> {
    let (mut rng, count) = (Rng::from_seed(platform::random()), settings.nodes);
    let start = |id| start(config, settings, id);
    // A node without data starts last, because its start waits for a majority of the others.
    let is_empty = |id| fs::exists(&directory(id).join("journal")).map(|it| (!it, id));
    let ids = settings.ids().map(is_empty).collect::<Result<BTreeSet<_>, _>>()?;
    let mut nodes = ids.into_iter().map(|it| start(it.1)).collect::<Result<Vec<_>, _>>()?;
    for _ in 0..4 {
        for _ in 0..rng.below(16) {
            calls.extend(clients::start_some(history, &nodes[rng.index(count)].handles, &mut rng));
            sleep(rng.span(Duration::ZERO..=GLANCE));
        }
        let place = rng.index(count);
        let id = nodes[place].server.id();
        let loses_disk = count >= 3 && rng.below(4) == 0;
        if loses_disk {
            // The cluster survives this loss only if all nodes have their votes.
            settle(&nodes, calls, history)?;
        }
        history.note(format_args!("{id} restarts"));
        let Member { server, .. } = nodes.swap_remove(place);
        match rng.below(2) {
            0 => server.retire(SECOND, |it| config.hand_over(it)),
            _ => server.shutdown(),
        }
        if loses_disk {
            history.note(format_args!("{id} loses its disk"));
            lose_disk(id, &mut rng)?;
        }
        sleep(rng.span(Duration::ZERO..=2 * SECOND));
        nodes.push(start(id)?);
    }
    settle(&nodes, calls, history)
}

/// Waits for the calls and the joins to end, and checks the data and the health of all nodes.
pub(super) fn settle(
    nodes: &[Member<impl Serve>],
    calls: &mut Vec<Call<()>>,
    history: &Arc<History>,
) -> anyhow::Result<()> {
    calls.drain(..).for_each(Call::wait);
    nodes.iter().try_for_each(await_vote)?;
    // A call to a specific node fails at once until the client has reconnected.
    sleep(2 * Limits::default().rest_max);
    nodes.iter().try_for_each(|it| clients::audit(history, &it.handles))?;
    nodes.iter().flat_map(|it| &it.client).try_for_each(|it| clients::audit_watch(history, it))?;
    nodes.iter().try_for_each(|it| check_health(it, nodes.len()))
}

/// Waits until `member` votes in all groups.
fn await_vote(member: &Member<impl Serve>) -> anyhow::Result<()> {
    let (id, since) = (member.server.id(), platform::now());
    for group in &member.handles {
        while !group.status(id).wait().is_ok_and(|it| it.configuration.votes_on(id, it.disk)) {
            ensure!(platform::since(since) < PROMOTION_TIMEOUT, "{id} does not become a voter");
            sleep(GLANCE);
        }
    }
    Ok(())
}

/// Checks that a voter which has caught up reports itself as healthy.
fn check_health(member: &Member<impl Serve>, count: usize) -> anyhow::Result<()> {
    let (id, server) = (member.server.id(), &member.server);
    if let Some(problem) = server.problem() {
        bail!("{id} serves reads, but reports a problem: {problem}");
    }
    ensure!(server.nodes().len() == count, "{id} lists {:?}", server.nodes());
    let traffic = server.traffic();
    ensure!(
        traffic.contains(&("net-peers".to_owned(), count as u64 - 1)),
        "{id} reports {traffic:?}"
    );
    let gauges = server.gauges().with_context(|| format!("{id} reports no gauges"))?;
    for name in [cluster::DISK_REPLACED, cluster::CATCHING_UP] {
        ensure!(
            gauges.contains(&(name, 0)),
            "{id} serves reads, but `{name}` is not 0: {gauges:?}"
        );
    }
    Ok(())
}
