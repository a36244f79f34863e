//! One life of the application: it starts its nodes, uses them under faults, and shuts them down.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::call::Call;
use cluster::threads::{Options, Threads};
use cluster::{Cluster, DiskFault, Events, Fault, LeadershipChanges, LinkFault, Node, NodeId, Rng};
use platform::thread::sleep;
use raft::groups::{Builder, GroupsBuilder};
use raft::{Client, Config, Event, Group, GroupId, Handle};

use super::history::History;
use super::list::{AnyList, List};
use super::settings::{Kind, Settings};
use super::{clients, effects, servers};
use crate::site::{DATA, SECOND};

pub(super) fn main(settings: Settings, history: &Arc<History>) -> anyhow::Result<()> {
    let Settings { kind, nodes, limit, .. } = settings;
    let options = Options { batch_max: limit, ..Options::default() };
    let builder = Group::builder(List::default())
        .nodes(nodes)
        .options(options.clone())
        .outstanding_max(8 + limit)
        .config(|it| settings.configure(it));
    let builder = if settings.is_durable() { builder.directory(DATA) } else { builder };
    let own = Arc::clone(history);
    let mut events = match kind {
        Kind::GroupInMemory | Kind::Group => {
            let mut group = builder.start()?;
            let events = Call::run(follow_events(own, group.events(), |it| (0, it)));
            let mut states =
                Call::run(follow_states(Arc::clone(history), group.leadership(group.members()[0])));
            let handle = group.handle();
            work(history, std::slice::from_ref(&handle), group.cluster())?;
            let term = handle.status(group.members()[0]).wait()?.term.get();
            clients::overload(history, &handle, 8 + limit)?;
            Call::run(group.shutdown_async()).wait();
            let last =
                states.wait_for(SECOND).context("the stream of states outlives the nodes")?;
            ensure!(last >= term, "the stream of states ends in term {last}, before term {term}");
            events
        }
        Kind::Servers => {
            return servers::run(
                &settings.configure(Config::new(List::default())),
                settings,
                history,
            );
        }
        Kind::ServersOfGroups => {
            return servers::run(&groups(builder, limit).configuration(), settings, history);
        }
        Kind::DurableServers | Kind::RestoredServers => {
            return servers::run(&settings.durable(), settings, history);
        }
        Kind::Groups => {
            let mut groups = groups(builder, limit).start()?;
            let events = Call::run(follow_events(own, groups.events(), |it| {
                (it.group.get() as usize, it.body)
            }));
            let handles = Vec::from_iter(groups.ids().filter_map(|id| groups.handle(id)));
            work(history, &handles, groups.cluster())?;
            Call::run(groups.shutdown_async()).wait();
            events
        }
        Kind::DurableMachine => {
            let (client, mut cluster) = Client::builder("raft", settings.durable())
                .options(options)
                .directory(DATA)
                .start(nodes)?;
            let events = Call::run(follow_events(own, cluster.events(), |it| (0, it)));
            let _watch = Call::run(clients::follow(Arc::clone(history), client.clone()));
            work(history, std::slice::from_ref(&*client), &mut cluster)?;
            clients::back_up(history, &client)?;
            Call::run(cluster.shutdown_async()).wait();
            events
        }
    };
    let count = events.wait_for(SECOND).context("the stream of events outlives the nodes")?;
    // A single node leads before the subscription begins.
    ensure!(count > 0 || nodes == 1, "an election has caused no event");
    Ok(())
}

fn groups(builder: Builder<List>, limit: usize) -> GroupsBuilder<List> {
    builder.groups(GroupId::first(3)).share(|it| it.with_bundle_max(limit).with_spare(limit as u64))
}

/// Calls the groups during a series of faults, and audits them afterwards.
fn work<S: AnyList, N: Node>(
    history: &Arc<History>,
    handles: &[Handle<S>],
    cluster: &mut Threads<N>,
) -> anyhow::Result<()> {
    let (mut rng, members) = (Rng::from_seed(platform::random()), cluster.members().to_vec());
    let (mut calls, mut failed) = (Vec::new(), Call::run(cluster.failed()));
    for _ in 0..4 {
        let (fault, repairs) = draw_fault(&members, &mut rng);
        // Journals support no disk faults.
        if cluster.inject(&fault).is_ok() {
            history.note(format_args!("fault: {fault:?}"));
        }
        for _ in 0..rng.within(4..=20) {
            calls.extend(clients::start_some(history, handles, &mut rng));
            sleep(rng.span(Duration::ZERO..=SECOND / 4));
        }
        repairs.iter().for_each(|repair| drop(cluster.inject(repair)));
        members.iter().try_for_each(|&node| cluster.restart(node))?;
    }
    calls.into_iter().for_each(Call::wait);
    if let Some(failure) = failed.wait_for(Duration::ZERO) {
        bail!("{failure}");
    }
    clients::audit(history, handles)?;
    effects::check(history, &handles[0], cluster, &mut rng)
}

/// Returns a fault, and the steps that end it before all nodes are restarted.
fn draw_fault(members: &[NodeId], rng: &mut Rng) -> (Fault, Vec<Fault>) {
    let node = members[rng.index(members.len())];
    let others = Vec::from_iter(members.iter().copied().filter(|&it| it != node));
    match rng.below(7) {
        0 => (Fault::Crash { node }, Vec::new()),
        1 => {
            (Fault::CrashAfter { node, effects: rng.below(40) as u32 }, vec![Fault::Crash { node }])
        }
        2 => (Fault::Pause { node }, vec![Fault::Resume { node }]),
        3 => (Fault::Partition { groups: vec![vec![node], others] }, vec![Fault::Heal]),
        4 => (Fault::Cut { from: others, to: vec![node] }, vec![Fault::Heal]),
        5 => {
            let [loss_ppm, duplicate_ppm, delay_ppm] = [(); 3].map(|()| rng.below(300_000) as u32);
            let links = LinkFault { loss_ppm, duplicate_ppm, delay_ppm, delay_max: SECOND / 4 };
            (Fault::Links(links), vec![Fault::Links(LinkFault::default())])
        }
        _ => {
            let disk = DiskFault {
                slow: SECOND / 10,
                stalled: rng.below(2) == 0,
                full: false,
                torn: true,
            };
            (
                Fault::Disk { node, disk },
                vec![Fault::PowerLoss, Fault::Disk { node, disk: DiskFault::default() }],
            )
        }
    }
}

/// Checks the leaders in `events`. `untag` returns an event's group. Returns the number of events.
async fn follow_events<E>(
    history: Arc<History>,
    mut events: Events<E>,
    untag: fn(E) -> (usize, Event),
) -> usize {
    let mut count = 0;
    while let Some(emitted) = events.next().await {
        count += 1;
        let Ok(emitted) = emitted else { continue };
        match untag(emitted.event) {
            (group, Event::ElectedLeader { term }) => {
                history.leader(group, term.get(), emitted.node);
            }
            (group, Event::Follows { leader, term }) => history.leader(group, term.get(), leader),
            _ => {}
        }
    }
    count
}

/// Checks the leaders in `states`. Returns the last term with a leader.
async fn follow_states(history: Arc<History>, mut states: LeadershipChanges) -> u64 {
    let mut last = 0;
    while let Some(state) = states.next().await {
        if let Some((term, Some(leader))) = state.standing().map(|it| (it.epoch.get(), it.leader)) {
            history.leader(0, term, leader);
            last = term;
        }
    }
    last
}
