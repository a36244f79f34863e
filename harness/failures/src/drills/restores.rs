//! Drills that back up and restore `raft` and `dlock` in the simulator.

mod site;
mod subjects;

use std::time::{Duration, SystemTime};

use cluster::{Cluster, Fault, Members, NodeId, Rng};
use dlock::ServiceNode;
use raft::Service;
use raft::backup::{self, Reader, Restore};

use self::site::Site;
use self::subjects::Subject;
use super::machines::text;
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;
use crate::implementations::raft::Registers;

/// The number of keys in a backup, which is enough for several chunks in `raft`.
const KEYS: u32 = 40;
/// The Unix time of the first restore.
const RESTORED_AT: Duration = Duration::from_secs(1_800_000_000);
const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn drills() -> Vec<Drill> {
    [of::<Service<Registers>>(), of::<ServiceNode>()].concat()
}

fn of<N: Subject>() -> [Drill; 2] {
    let (implementation, world) = (N::PATTERN, World::Sim);
    [
        Drill { name: "online-backup", implementation, world, procedure: online_backup::<N> },
        Drill { name: "restore-again", implementation, world, procedure: restore_again::<N> },
    ]
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    use backup::Bug;

    let [raft_backup, raft_restore] = of::<Service<Registers>>();
    let [dlock_backup, dlock_restore] = of::<ServiceNode>();
    let bugs = [
        (Bug::SkipsReadBarrier, dlock_backup),
        (Bug::ResentReadAdvances, raft_backup),
        (Bug::SkipsAdjustment, dlock_restore),
        (Bug::ReusesDiskIds, raft_restore),
        (Bug::EmptyNodesElect, raft_restore),
    ];
    let plant = |(bug, drill)| super::Planted {
        place: "raft",
        name: format!("{bug:?}"),
        drill,
        setup: Setup { backup_bug: Some(bug), ..Setup::default() },
        breaks: None,
    };
    bugs.map(plant).into()
}

/// The backup starts at a deposed leader, and runs under faults. Five other nodes then restore every acknowledged write.
fn online_backup<N: Subject>(setup: &Setup) -> Outcome {
    let mut rng = Rng::from_seed(setup.seed);
    let mut old = Site::<N>::found(setup)?;
    (1..KEYS).try_for_each(|key| old.ask(N::write(key)).map(drop))?;
    let deposed = old.contact;
    let others = old.sim.members().iter().copied().filter(|&node| node != deposed).collect();
    old.inject(Fault::Partition { groups: vec![vec![deposed], others] })?;
    old.inject(Fault::Pause { node: deposed })?;
    old.ask(N::write(0))?;
    old.inject(Fault::Resume { node: deposed })?;
    old.contact = deposed;
    let file = back_up(&mut old, &mut rng, KEYS)?;
    let members = Members::new((4..=8).map(NodeId::new)).map_err(text)?;
    restore::<N>(setup, &mut rng, &file, members, RESTORED_AT).map(drop)
}

/// A backup is restored, then a backup of the restored cluster, and then the first backup again. Every cluster issues
/// ids after its backup, and no id may repeat.
fn restore_again<N: Subject>(setup: &Setup) -> Outcome {
    let mut rng = Rng::from_seed(setup.seed);
    let mut site = Site::<N>::found(setup)?;
    (0..KEYS).try_for_each(|key| site.ask(N::write(key)).map(drop))?;
    let (mut files, mut issued) = (Vec::new(), Vec::new());
    for (round, source) in (0..).zip([0, 1, 0]) {
        // A restored lock cannot be acquired until it expires, so each round writes other keys.
        files.push(back_up(&mut site, &mut rng, 1000 * (round + 1))?);
        issue(&mut site, &mut issued)?;
        let (members, time) = (Members::first(3).map_err(text)?, RESTORED_AT + round * MINUTE);
        site = restore(setup, &mut rng, &files[source], members, time)?;
    }
    issue(&mut site, &mut issued)
}

fn issue<N: Subject>(site: &mut Site<N>, issued: &mut Vec<u64>) -> Outcome {
    for _ in 0..10 {
        let id = site.ask(N::issue(2 * KEYS + issued.len() as u32))?;
        if let Some(earlier) = issued.iter().find(|&&earlier| !N::may_follow(id, earlier)) {
            return Err(format!("the id {id} was issued after the id {earlier}"));
        }
        issued.push(id);
    }
    Ok(())
}

/// Takes a backup while clients write, replies are lost, and the exporting node may crash.
fn back_up<N: Subject>(site: &mut Site<N>, rng: &mut Rng, first_key: u32) -> Outcome<Vec<u8>> {
    let mut may_crash = true;
    loop {
        let (mut file, mut exporter, mut has_crashed) = (Vec::new(), None, false);
        let mut send = |request| {
            let request = N::backup_request(request);
            let Some(node) = exporter else {
                let reply = site.retry(&request, |response| N::backup_reply(response).ok())?;
                exporter = Some(site.contact);
                return site.inject(Fault::Heal).map(|()| reply);
            };
            match rng.below(6) {
                0 if may_crash => {
                    (may_crash, has_crashed) = (false, true);
                    site.inject(Fault::Crash { node })?;
                    site.inject(Fault::Restart { node })?;
                }
                1 | 2 => drop(site.send(node, request.clone())),
                _ => drop(site.ask(N::write(first_key + rng.below(KEYS.into()) as u32))?),
            }
            N::backup_reply(site.send(node, request).ok_or("no reply")?).map_err(text)
        };
        match backup::download(|request| send(request).map_err(backup::Error::Refused), &mut file) {
            Ok(_) => return Ok(file),
            Err(backup::Error::Interrupted) if has_crashed => {}
            Err(error) => return Err(format!("the backup failed: {error}")),
        }
    }
}

/// Restores `file` at the Unix time `time`, and checks the keys. The first node starts last, all nodes lose power during
/// the transfer, and the keys are read while the first node is down.
fn restore<N: Subject>(
    setup: &Setup,
    rng: &mut Rng,
    file: &[u8],
    members: Members,
    time: Duration,
) -> Outcome<Site<N>> {
    let restore = Restore::new(rng.next(), SystemTime::UNIX_EPOCH + time);
    #[cfg(feature = "mutants")]
    let restore = setup.backup_bug.into_iter().fold(restore, Restore::plant_bug);
    let first = members.as_slice()[rng.index(members.count())];
    let disks = members.iter().map(|node| match node == first {
        true => Ok((node, N::first(&restore, &members, node, Reader::new(file, N::PATTERN)?)?)),
        false => Ok((node, N::other(&restore, node))),
    });
    let disks = disks.collect::<Result<_, backup::Error>>().map_err(text)?;
    let mut site = Site::<N>::start(setup, rng.next(), members.clone(), disks)?;
    site.inject(Fault::Crash { node: first })?;
    site.run_for(Duration::from_secs(2));
    if let Some(node) = members.iter().find(|&node| site.sim.peek(node).leads()) {
        return Err(format!("{node} leads without the restored data"));
    }
    site.inject(Fault::Restart { node: first })?;
    site.run_for(rng.span(Duration::ZERO..=Duration::from_millis(500)));
    site.inject(Fault::PowerLoss)?;
    members.iter().try_for_each(|node| site.inject(Fault::Restart { node }))?;
    // The first reply shows that a majority has the data.
    site.ask(N::read(0))?;
    site.inject(Fault::Crash { node: first })?;
    for key in 0..KEYS {
        if site.ask(N::read(key))? == 0 {
            return Err(format!("the restored cluster lacks the acknowledged key {key}"));
        }
    }
    site.inject(Fault::Restart { node: first })?;
    Ok(site)
}
