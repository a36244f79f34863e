//! Drills that add machines and recover from the loss of a majority, on real servers.

use std::path::Path;
use std::time::Duration;

use bully::Bully;
use cluster::call::Caller;
use cluster::net::Server;
use cluster::{Members, NodeId};
use dlock::{LockNode, Locks};
use raft::recovery::Survivor;
use raft::{Change, Handle, Raft};

use super::machines::{Machines, Operated, THIRD, copy, id, text, wait};
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementations::raft::{Command, Query, Registers, Told};

/// How long one attempt of a client takes at most.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The index of the spare machine.
const SPARE: usize = 3;

pub(super) fn drills() -> impl Iterator<Item = Drill> {
    let elections = Drill::on_servers::<Bully>("add-machine", add_elector);
    of::<Raft<Registers>>().into_iter().chain(of::<LockNode>()).chain([elections])
}

fn of<N: Replicated>() -> [Drill; 3] {
    [
        Drill::on_servers::<N>("add-machine", add_machine::<N>),
        Drill::on_servers::<N>("restore-backup", restore_backup::<N>),
        Drill::on_servers::<N>("lost-majority", lost_majority::<N>),
    ]
}

/// A pattern with a replicated log. Each request is one attempt through a server, and returns `None` if it fails.
pub(super) trait Replicated: Operated {
    fn write(server: &Server<Self>, key: u32) -> Option<()>;
    fn is_written(server: &Server<Self>, key: u32) -> Option<bool>;
    /// Makes `node` a voter.
    fn add(server: &Server<Self>, node: NodeId) -> Option<()>;
    /// Rewrites the log of the stopped `node` so that it is the only voter, as `recover --go-on-with` does.
    fn go_on_alone(directory: &Path, node: NodeId, members: Members) -> Outcome;
}

fn handle(server: &Server<Raft<Registers>>) -> Option<Handle<Registers>> {
    Some(Handle::over(server.port().ok()?).with_timeout(TIMEOUT))
}

impl Replicated for Raft<Registers> {
    fn write(server: &Server<Self>, key: u32) -> Option<()> {
        handle(server)?.write(Command { key, value: 1 }).wait().ok()
    }

    fn is_written(server: &Server<Self>, key: u32) -> Option<bool> {
        Some(handle(server)?.read(Query::Value(key)).wait().ok()? == Told::Value(Some(1)))
    }

    fn add(server: &Server<Self>, node: NodeId) -> Option<()> {
        let handle = handle(server)?;
        let has_vote =
            handle.status(server.id()).wait().ok()?.configuration.voters().contains(&node);
        has_vote
            .then_some(())
            .or_else(|| handle.change(Change::AddVoter(node)).wait().ok().map(drop))
    }

    fn go_on_alone(directory: &Path, node: NodeId, members: Members) -> Outcome {
        let survivor = Survivor::open(directory, node, members, &Self::config()).map_err(text)?;
        survivor.go_on_with(&[node]).map(drop).map_err(text)
    }
}

fn locks(server: &Server<LockNode>) -> Option<Locks> {
    Some(Locks::sharing(Caller::over(server.port().ok()?), "drill").patience(TIMEOUT))
}

impl Replicated for LockNode {
    fn write(server: &Server<Self>, key: u32) -> Option<()> {
        let ttl = Some(Duration::from_secs(3_600));
        locks(server)?.try_acquire(key.to_string(), ttl).wait().ok().map(drop)
    }

    fn is_written(server: &Server<Self>, key: u32) -> Option<bool> {
        locks(server)?.is_locked(key.to_string()).wait().ok()
    }

    fn add(server: &Server<Self>, node: NodeId) -> Option<()> {
        let caller = Caller::over(server.port().ok()?);
        caller.ask(dlock::Request::Readmit { node }, TIMEOUT).wait().ok()?.ok().map(drop)
    }

    fn go_on_alone(directory: &Path, node: NodeId, members: Members) -> Outcome {
        let survivor = Self::survivor(directory, node, members).map_err(text)?;
        survivor.go_on_with(&[node]).map(drop).map_err(text)
    }
}

impl<N: Replicated> Machines<'_, N> {
    fn write(&self, through: usize, key: u32) -> Outcome {
        wait("a write", || N::write(self.servers[through].as_ref()?, key))
    }

    fn verify(&self, through: usize, keys: &[u32]) -> Outcome {
        keys.iter().try_for_each(|&key| {
            match wait("a read", || N::is_written(self.servers[through].as_ref()?, key))? {
                true => Ok(()),
                false => Err(format!("the acknowledged write of key {key} is lost")),
            }
        })
    }

    /// Starts `node` with an empty directory, crashes it once, and makes it a voter.
    fn add(&mut self, through: usize, node: usize) -> Outcome {
        self.start(node)?;
        wait("the new node to connect", || (self.peers(node) > 0).then_some(()))?;
        self.stop(node);
        self.start(node)?;
        wait("the new node to be added", || N::add(self.servers[through].as_ref()?, id(node)))
    }

    /// Rebuilds the cluster from the stopped third node, and then loses that node too.
    fn recover_from_third(&mut self, keys: &[u32]) -> Outcome {
        let members = Members::first(self.listed).map_err(text)?;
        N::go_on_alone(&self.directory(THIRD), id(THIRD), members)?;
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
    machines.listed += 1;
    for node in 0..SPARE {
        machines.stop(node);
        machines.write((node + 1) % SPARE, node as u32)?;
        machines.start(node)?;
    }
    machines.add(0, SPARE)?;
    // The three that are left are a majority of four only if the new one votes.
    machines.wipe(0)?;
    machines.write(SPARE, 11)?;
    machines.verify(SPARE, &[0, 1, 2, 10, 11])
}

/// All machines are lost, and the cluster is restored from a copy of one stopped node.
fn restore_backup<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    let (directory, backup) = (machines.directory(THIRD), machines.root.path().join("backup"));
    // With the first node down, the third must have the write.
    machines.stop(0);
    machines.write(THIRD, 1)?;
    machines.stop(THIRD);
    copy(&directory, &backup).map_err(text)?;
    (0..SPARE).try_for_each(|node| machines.start(node))?;
    machines.write(0, 2)?;
    (0..SPARE).try_for_each(|node| machines.wipe(node))?;
    copy(&backup, &directory).map_err(text)?;
    machines.recover_from_third(&[1])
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

/// A `bully` cluster is restarted with a fourth machine while one node stays down. The epoch must grow.
fn add_elector(setup: &Setup) -> Outcome {
    let mut machines = Machines::<Bully>::found(setup)?;
    let epoch = |machines: &Machines<'_, Bully>| {
        let leader = || machines.servers.iter().flatten().map(Server::state).find(|it| it.leads());
        wait("a leader", || Some(leader()?.standing()?.epoch))
    };
    let before = epoch(&machines)?;
    (0..SPARE).for_each(|node| machines.stop(node));
    machines.listed += 1;
    [0, 1, SPARE].into_iter().try_for_each(|node| machines.start(node))?;
    match epoch(&machines)? {
        after if after > before => Ok(()),
        after => Err(format!("the epoch was {before} with three nodes, and is {after} with four")),
    }
}
