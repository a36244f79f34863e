//! Drills in which servers join a cluster and change their addresses.

use bully::Bully;
use cluster::net::{Address, Reason, RosterChange};
use dlock::LockNode;
use quorum::Replica;
use raft::Raft;

use super::machines::{Machines, Operated, THIRD, id, wait};
use super::members::{Replicated, SPARE, Stored, TIMEOUT};
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementations::raft::Registers;

const JOIN: &str = "join-cluster";
const MOVE: &str = "change-address";

pub(super) fn drills() -> Vec<Drill> {
    vec![
        Drill::on_servers::<Raft<Registers>>(JOIN, join::<Raft<Registers>>),
        Drill::on_servers::<LockNode>(JOIN, join::<LockNode>),
        Drill::on_servers::<Raft<Registers>>(MOVE, move_data::<Raft<Registers>>),
        Drill::on_servers::<LockNode>(MOVE, move_data::<LockNode>),
        Drill::on_servers::<Replica>(MOVE, move_data::<Replica>),
        Drill::on_servers::<Bully>(MOVE, move_elector),
    ]
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    use cluster::net::Bug;

    let plant = |(bug, name): (Bug, &str)| super::Planted {
        place: "cluster",
        name: format!("{bug:?}"),
        drill: drills().into_iter().find(|drill| drill.name == name).expect("the drill exists"),
        setup: Setup { server_bug: Some(bug), ..Setup::default() },
        breaks: None,
    };
    [(Bug::RefusesAddedPeers, JOIN), (Bug::KeepsRosterInMemory, MOVE)].map(plant).into()
}

/// A fourth machine joins while the third is down. The third returns when only the new node can tell it of the change.
fn join<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.stop(THIRD);
    machines.write(0, 1)?;
    machines.joiners.push(SPARE);
    machines.start(SPARE)?;
    machines.restart(SPARE)?;
    wait("n4 to become a voter", || N::add(machines.servers[0].as_ref()?, id(SPARE)))?;
    machines.write(SPARE, 2)?;
    machines.wipe(0)?;
    machines.stop(1);
    machines.start(THIRD)?;
    wait("n3 to accept or refuse n4", || {
        let third = machines.servers[THIRD].as_ref()?;
        match third.refused(Reason::Stranger) {
            0 => third.peers().any(|peer| peer == id(SPARE)).then_some(Ok(())),
            _ => Some(Err("n3 refuses n4, which joined while n3 was down".to_owned())),
        }
    })??;
    // Three of the four voters remain, so each of them is needed.
    machines.start(1)?;
    machines.write(THIRD, 3)?;
    machines.verify(THIRD, &[1, 2, 3])
}

/// The third machine moves, the first is lost, and the second restarts with the original member list.
fn move_third<N: Operated>(machines: &mut Machines<'_, N>) -> Outcome {
    let address = Address::from(machines.relocate(THIRD)?);
    let change = RosterChange::Move(id(THIRD), address.clone());
    wait("the address to change", || {
        machines.servers[0].as_ref()?.port().ok()?.change_roster(&change, TIMEOUT).ok()
    })?;
    machines.wipe(0)?;
    machines.restart(1)?;
    if !machines.servers[1].as_ref().is_some_and(|it| it.nodes().contains(&(id(THIRD), address))) {
        return Err("n2 has lost the acknowledged address of n3".to_owned());
    }
    machines.start(THIRD)
}

fn move_data<N: Stored>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.write(0, 1)?;
    move_third(&mut machines)?;
    machines.write(1, 2)?;
    machines.verify(THIRD, &[1, 2])
}

fn move_elector(setup: &Setup) -> Outcome {
    let mut machines = Machines::<Bully>::found(setup)?;
    move_third(&mut machines)?;
    wait("n3 to lead", || machines.servers[THIRD].as_ref()?.state().leads().then_some(()))
}
