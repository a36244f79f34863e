//! Drills that change the machines or settings of a cluster, or restore its data, on real servers.

use std::path::Path;
use std::time::Duration;

use bully::Bully;
use cluster::call::Caller;
use cluster::net::Server;
use cluster::{Members, NodeId};
use dlock::{LockNode, Locks};
use quorum::Replica;
use raft::recovery::{SkipError, Survivor, skip};
use raft::{Change, Handle, Raft};

use super::machines::{Machines, Operated, THIRD, id, text, wait};
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementations::raft::{Command, Query, Registers, Told};

/// The timeout for a single client attempt.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// The index of the spare machine.
pub(super) const SPARE: usize = 3;

pub(super) fn drills() -> impl Iterator<Item = Drill> {
    let others = [
        Drill::on_servers::<LockNode>("remove-machine", remove_machine),
        Drill::on_servers::<Replica>("change-setting", change_setting::<Replica>),
        Drill::on_servers::<Replica>("accept-old-copies", accept_old_copies),
        Drill::on_servers::<Raft<Registers>>("skip-command", skip_command),
        Drill::on_servers::<Bully>("add-machine", |it| restart_bully(it, 4, Bully::config())),
        Drill::on_servers::<Bully>("remove-machine", |it| restart_bully(it, 2, Bully::config())),
        Drill::on_servers::<Bully>("upgrade", |it| restart_bully(it, 3, Bully::config())),
        Drill::on_servers::<Bully>("change-setting", |it| {
            restart_bully(it, 3, Bully::other_config().0)
        }),
    ];
    of::<Raft<Registers>>().into_iter().chain(of::<LockNode>()).chain(others)
}

fn of<N: Replicated>() -> [Drill; 5] {
    [
        Drill::on_servers::<N>("change-setting", change_setting::<N>),
        Drill::on_servers::<N>("upgrade", upgrade::<N>),
        Drill::on_servers::<N>("add-machine", add_machine::<N>),
        Drill::on_servers::<N>("restore-backup", restore_backup::<N>),
        Drill::on_servers::<N>("lost-majority", lost_majority::<N>),
    ]
}

/// A pattern that stores data. Each request is one attempt through a server, and returns `None` if it fails.
pub(super) trait Stored: Operated {
    fn write(server: &Server<Self>, key: u32) -> Option<()>;
    fn is_written(server: &Server<Self>, key: u32) -> Option<bool>;
}

/// A pattern with a replicated log.
pub(super) trait Replicated: Stored {
    /// Makes `node` a voter.
    fn add(server: &Server<Self>, node: NodeId) -> Option<()>;
    /// Rewrites the log of the stopped `node` so that it is the only voter, as `recover --survivors` does.
    fn make_sole_voter(directory: &Path, node: NodeId, members: Members) -> Outcome;
}

fn handle(server: &Server<Raft<Registers>>) -> Option<Handle<Registers>> {
    Some(Handle::over(server.port().ok()?).with_timeout(TIMEOUT))
}

impl Stored for Raft<Registers> {
    fn write(server: &Server<Self>, key: u32) -> Option<()> {
        handle(server)?.write(Command { key, value: 1 }).wait().ok()
    }

    fn is_written(server: &Server<Self>, key: u32) -> Option<bool> {
        Some(handle(server)?.read(Query::Value(key)).wait().ok()? == Told::Value(Some(1)))
    }
}

impl Replicated for Raft<Registers> {
    fn add(server: &Server<Self>, node: NodeId) -> Option<()> {
        let handle = handle(server)?;
        let has_vote =
            handle.status(server.id()).wait().ok()?.configuration.voters().contains(&node);
        has_vote
            .then_some(())
            .or_else(|| handle.change(Change::AddVoter(node)).wait().ok().map(drop))
    }

    fn make_sole_voter(directory: &Path, node: NodeId, members: Members) -> Outcome {
        let survivor = Survivor::open(directory, node, members, &Self::config()).map_err(text)?;
        survivor.go_on_with(&[node]).map(drop).map_err(text)
    }
}

fn locks(server: &Server<LockNode>) -> Option<Locks> {
    Some(Locks::sharing(Caller::over(server.port().ok()?), "drill").with_timeout(TIMEOUT))
}

fn change_voters(server: &Server<LockNode>, request: dlock::Request) -> Option<()> {
    Caller::over(server.port().ok()?).ask(request, TIMEOUT).wait().ok()?.ok().map(drop)
}

impl Stored for LockNode {
    fn write(server: &Server<Self>, key: u32) -> Option<()> {
        let ttl = Some(Duration::from_secs(3_600));
        locks(server)?.try_acquire(key.to_string(), ttl).wait().ok().map(drop)
    }

    fn is_written(server: &Server<Self>, key: u32) -> Option<bool> {
        locks(server)?.is_locked(key.to_string()).wait().ok()
    }
}

impl Replicated for LockNode {
    fn add(server: &Server<Self>, node: NodeId) -> Option<()> {
        change_voters(server, dlock::Request::Readmit { node })
    }

    fn make_sole_voter(directory: &Path, node: NodeId, members: Members) -> Outcome {
        let survivor = Self::survivor(directory, node, members).map_err(text)?;
        survivor.go_on_with(&[node]).map(drop).map_err(text)
    }
}

impl Stored for Replica {
    fn write(server: &Server<Self>, key: u32) -> Option<()> {
        server.ask(quorum::Request::put(key.to_string(), "value"), TIMEOUT).ok()?.ok().map(drop)
    }

    fn is_written(server: &Server<Self>, key: u32) -> Option<bool> {
        let reply = server.ask(quorum::Request::get(key.to_string()), TIMEOUT).ok()?.ok()?;
        Some(matches!(reply, quorum::Reply::Value { value: Some(_), .. }))
    }
}

impl<N: Stored> Machines<'_, N> {
    pub(super) fn write(&self, through: usize, key: u32) -> Outcome {
        wait("a write", || N::write(self.servers[through].as_ref()?, key))
    }

    pub(super) fn verify(&self, through: usize, keys: &[u32]) -> Outcome {
        keys.iter().try_for_each(|&key| {
            match wait("a read", || N::is_written(self.servers[through].as_ref()?, key))? {
                true => Ok(()),
                false => Err(format!("the acknowledged write of key {key} is lost")),
            }
        })
    }
}

impl<N: Replicated> Machines<'_, N> {
    /// Starts `node` with an empty directory, crashes it once, and makes it a voter.
    fn add(&mut self, through: usize, node: usize) -> Outcome {
        self.start(node)?;
        wait("the new node to connect", || (self.peers(node) > 0).then_some(()))?;
        self.restart(node)?;
        wait("the new node to be added", || N::add(self.servers[through].as_ref()?, id(node)))
    }

    /// Adds the spare machine after a rolling restart, during which each node misses the write of its own index.
    fn grow(&mut self) -> Outcome {
        self.listed += 1;
        for node in 0..SPARE {
            self.stop(node);
            self.write((node + 1) % SPARE, node as u32)?;
            self.start(node)?;
        }
        self.add(0, SPARE)
    }

    /// Rebuilds the cluster from the stopped third node, and then loses that node too.
    fn recover_from_third(&mut self, keys: &[u32]) -> Outcome {
        let members = Members::first(self.listed).map_err(text)?;
        N::make_sole_voter(&self.directory(THIRD), id(THIRD), members)?;
        self.start(THIRD)?;
        self.verify(THIRD, keys)?;
        (0..THIRD).try_for_each(|node| self.add(THIRD, node))?;
        self.write(0, 100)?;
        self.wipe(THIRD)?;
        self.verify(0, keys)?;
        self.verify(1, &[100])
    }
}

/// A fourth machine joins after a rolling restart, during which each node misses a write.
fn add_machine<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.write(0, 10)?;
    machines.grow()?;
    // The three remaining nodes form a majority of four only if the new node is a voter.
    machines.wipe(0)?;
    machines.write(SPARE, 11)?;
    machines.verify(SPARE, &[0, 1, 2, 10, 11])
}

/// The fourth `dlock` machine is removed while another node is down, and a third node restarts right afterwards.
fn remove_machine(setup: &Setup) -> Outcome {
    let mut machines = Machines::<LockNode>::found(setup)?;
    machines.grow()?;
    machines.stop(0);
    machines.write(SPARE, 10)?;
    wait("the node to be removed", || {
        change_voters(machines.servers[1].as_ref()?, dlock::Request::Remove { node: id(SPARE) })
    })?;
    machines.wipe(SPARE)?;
    machines.restart(1)?;
    // Two nodes form a majority only if the fourth node is no longer a voter.
    machines.write(1, 11)?;
    machines.stop(THIRD);
    machines.start(0)?;
    machines.verify(0, &[0, 1, 2, 10, 11])
}

/// All machines are lost, and the cluster is restored from a copy of one stopped node.
fn restore_backup<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    // With the first node down, the third must have the write.
    machines.stop(0);
    machines.write(THIRD, 1)?;
    machines.back_up(THIRD)?;
    (0..SPARE).try_for_each(|node| machines.start(node))?;
    machines.write(0, 2)?;
    (0..THIRD).try_for_each(|node| machines.wipe(node))?;
    machines.put_back(THIRD)?;
    machines.drop_waiting_connections()?;
    machines.recover_from_third(&[1])
}

/// Two `quorum` nodes are refused as old copies, and are accepted once every node's `identity` is deleted. One copy
/// lacks a write, and the intact node is lost afterwards.
fn accept_old_copies(setup: &Setup) -> Outcome {
    let mut machines = Machines::<Replica>::found(setup)?;
    machines.back_up(1)?;
    machines.write(THIRD, 1)?;
    machines.back_up(THIRD)?;
    (1..SPARE).try_for_each(|node| machines.start(node))?;
    machines.wait_until_connected()?;
    machines.write(THIRD, 2)?;
    (1..SPARE).try_for_each(|node| machines.put_back(node))?;
    for node in 1..SPARE {
        machines.start(node)?;
        wait("the old copy to be refused", || machines.servers[node].as_ref()?.refusal())?;
    }
    for node in 0..SPARE {
        machines.stop(node);
        std::fs::remove_file(machines.directory(node).join("identity")).map_err(text)?;
    }
    machines.drop_waiting_connections()?;
    (0..SPARE).try_for_each(|node| machines.start(node))?;
    machines.wait_until_connected()?;
    machines.write(THIRD, 3)?;
    machines.wipe(0)?;
    // Key 2 was written after the copies were made, so it may be lost.
    machines.verify(1, &[1, 3])
}

/// Two of three machines are lost, one of which had been down.
fn lost_majority<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.write(0, 1)?;
    machines.wipe(0)?;
    machines.write(THIRD, 2)?;
    machines.wipe(1)?;
    machines.stop(THIRD);
    machines.recover_from_third(&[1, 2])
}

/// All nodes are stopped, copied and started again. One node has missed a write and stays down at first, and another
/// node is stopped again right after its start. A downgrade then puts all copies back.
fn upgrade<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.write(0, 1)?;
    machines.stop(0);
    machines.write(THIRD, 2)?;
    (0..SPARE).for_each(|node| machines.stop(node));
    (0..SPARE).try_for_each(|node| machines.back_up(node))?;
    (1..SPARE).try_for_each(|node| machines.start(node))?;
    machines.restart(1)?;
    machines.write(1, 3)?;
    machines.stop(THIRD);
    machines.start(0)?;
    machines.verify(0, &[1, 2, 3]).map_err(|problem| format!("after the upgrade: {problem}"))?;
    (0..SPARE).try_for_each(|node| machines.put_back(node))?;
    // A waiting handshake of the upgraded cluster would expose the directories as old copies.
    machines.drop_waiting_connections()?;
    (0..SPARE).try_for_each(|node| machines.start(node))?;
    machines.verify(0, &[1, 2]).map_err(|problem| format!("after the downgrade: {problem}"))
}

/// All nodes are stopped and started with a different setting. One node has missed a write, and another node is stopped
/// again right after its start.
fn change_setting<N: Stored>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.write(0, 1)?;
    machines.stop(0);
    machines.write(THIRD, 2)?;
    (0..SPARE).for_each(|node| machines.stop(node));
    machines.drop_waiting_connections()?;
    for node in [1, 0, 1, THIRD] {
        machines.stop(node);
        machines.start_with(node, N::other_config().0).map_err(text)?;
    }
    machines.write(0, 3)?;
    machines.verify(0, &[1, 2, 3])
}

/// An entry is skipped while one node lags behind that entry. The lagging node starts unchanged, and the other writes
/// must survive.
fn skip_command(setup: &Setup) -> Outcome {
    let mut machines = Machines::<Raft<Registers>>::found(setup)?;
    let members = Members::first(machines.listed).map_err(text)?;
    let directories = [0, 1, THIRD].map(|node| machines.directory(node));
    let last_index = |node: usize| {
        let config = Raft::<Registers>::config();
        let survivor = Survivor::open(&directories[node], id(node), members.clone(), &config);
        survivor.map(|it| it.survey().last.index).map_err(text)
    };
    machines.write(0, 1)?;
    machines.stop(0);
    machines.write(THIRD, 2)?;
    (1..SPARE).for_each(|node| machines.stop(node));
    let index = last_index(1)?.min(last_index(THIRD)?);
    (1..SPARE).try_for_each(|node| machines.start(node))?;
    machines.write(THIRD, 3)?;
    (1..SPARE).for_each(|node| machines.stop(node));
    for (node, directory) in directories.iter().enumerate() {
        match (node, skip::<Registers>(directory, index)) {
            (0, Err(SkipError::NoEntry { .. })) if last_index(0)? < index => {}
            (1.., Ok(skipped)) if !skipped.is_in_snapshot => {}
            (_, other) => return Err(format!("skipping {index} on {} gave {other:?}", id(node))),
        }
    }
    (0..THIRD).try_for_each(|node| machines.start(node))?;
    machines.verify(0, &[1, 3])
}

/// A `bully` cluster is restarted with `listed` machines and with `config`, while the highest of the original nodes
/// stays down. The epoch must grow.
fn restart_bully(setup: &Setup, listed: usize, config: bully::Config) -> Outcome {
    let mut machines = Machines::<Bully>::found(setup)?;
    let epoch = |machines: &Machines<'_, Bully>| {
        let leader = || machines.servers.iter().flatten().map(Server::state).find(|it| it.leads());
        wait("a leader", || Some(leader()?.standing()?.epoch))
    };
    let before = epoch(&machines)?;
    (0..SPARE).for_each(|node| machines.stop(node));
    machines.drop_waiting_connections()?;
    machines.listed = listed;
    for node in (0..listed).filter(|&node| node != THIRD) {
        machines.start_with(node, config.clone()).map_err(text)?;
    }
    match epoch(&machines)? {
        after if after > before => Ok(()),
        after => Err(format!("the epoch was {before} before the restart, and is {after} after it")),
    }
}
