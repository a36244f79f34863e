//! Drills for the checks that servers apply to their peers, for all four patterns.

use std::time::Duration;

use bully::Bully;
use cluster::DISK_REPLACED;
use cluster::net::{Reason, StartError};
use dlock::LockNode;
use quorum::Replica;
use raft::Raft;

use super::machines::{Machines, Operated, THIRD, text, wait};
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementations::raft::{self as logs, Registers};

impl Operated for Bully {
    fn config() -> bully::Config {
        bully::Config::default()
    }

    fn other_config() -> (bully::Config, &'static str) {
        (Self::config().with_timeout(Duration::from_secs(3)), "timeout")
    }
}

impl Operated for Raft<Registers> {
    fn config() -> raft::Config<Registers> {
        logs::config()
    }

    fn other_config() -> (raft::Config<Registers>, &'static str) {
        (Self::config().with_lease(logs::DRIFT_PPM), "lease")
    }
}

impl Operated for LockNode {
    fn config() -> dlock::Config {
        dlock::Config::default()
    }

    fn other_config() -> (dlock::Config, &'static str) {
        (Self::config().trusting_disks(), "trusting-disks")
    }
}

impl Operated for Replica {
    fn config() -> quorum::Config {
        quorum::Config::default()
    }

    fn other_config() -> (quorum::Config, &'static str) {
        (Self::config().with_write_quorum(3), "write-quorum")
    }
}

pub(super) fn drills() -> impl Iterator<Item = Drill> {
    [of::<Bully>(), of::<Raft<Registers>>(), of::<LockNode>(), of::<Replica>()]
        .into_iter()
        .flatten()
}

fn of<N: Operated>() -> [Drill; 3] {
    [
        Drill::on_servers::<N>("other-settings", other_settings::<N>),
        Drill::on_servers::<N>("old-copy", old_copy::<N>),
        Drill::on_servers::<N>("emptied-disk", emptied_disk::<N>),
    ]
}

/// A replacement node starts with a different setting. It must be rejected with an error that names the setting.
fn other_settings<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.wipe(THIRD)?;
    let (config, setting) = N::other_config();
    machines.start_with(THIRD, config).map_err(text)?;
    let mismatch = wait("n3 to be accepted or refused", || match machines.peers(THIRD) {
        0 => machines.servers[THIRD].as_ref()?.mismatch().map(Ok),
        _ => Some(Err(format!("n3 is accepted although its setting `{setting}` differs"))),
    })??;
    match mismatch.field == setting {
        true => Ok(()),
        false => Err(format!("n3 is refused for `{mismatch}`, expected the setting `{setting}`")),
    }
}

/// A node starts from an old copy of its directory. It must still be rejected after it and its peers restart.
fn old_copy<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.back_up(THIRD)?;
    machines.start(THIRD)?;
    machines.wait_until_connected()?;
    machines.put_back(THIRD)?;
    let is_refused = |machines: &mut Machines<'_, N>| match machines.start_with(THIRD, N::config())
    {
        Err(StartError::Directory(_)) => Ok(true),
        started => started.map(|()| false).map_err(text),
    };
    for attempt in 1..=3 {
        // The copy's boot count overtakes the original's while its peers are down.
        (0..3).for_each(|node| machines.stop(node));
        is_refused(&mut machines)?;
        machines.stop(THIRD);
        (0..THIRD).try_for_each(|node| machines.start(node))?;
        if is_refused(&mut machines)? {
            continue;
        }
        wait("n3 to be accepted or refused", || {
            let server = machines.servers[THIRD].as_ref()?;
            if machines.peers(THIRD) > 0 {
                return Some(Err(format!("the old copy of n3 is accepted at attempt {attempt}")));
            }
            (server.refusal().is_some() && server.refused(Reason::Incarnation) > 0)
                .then_some(Ok(()))
        })??;
    }
    // The remedy that the error message suggests, an empty directory, must work.
    machines.wipe(THIRD)?;
    (0..3).try_for_each(|node| machines.start(node))?;
    machines.wait_until_connected()
}

/// A node loses its disk while another node is down. It must not become leader, and must report the replaced disk.
fn emptied_disk<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.stop(0);
    machines.wipe(THIRD)?;
    machines.start(THIRD)?;
    wait("n3 to notice that its disk is new", || {
        let server = machines.servers[THIRD].as_ref()?;
        if server.state().leads() {
            return Some(Err("n3 leads with a new disk, while n1 is down".to_owned()));
        }
        server.gauges()?.contains(&(DISK_REPLACED, 1)).then_some(Ok(()))
    })?
}
