//! A simulated cluster whose disks may start with restored records.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{
    Boot, Cluster, CorruptRecords, EffectsOf, Fault, InputOf, InvalidConfig, LinkFault, Members,
    Node, NodeId, Now, Standing, Timestamp,
};

use super::subjects::Subject;
use crate::drills::Setup;
use crate::drills::machines::text;
use crate::drills::store::Outcome;

/// The time for which a client waits for one node.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before a client tries the next node.
const PAUSE: Duration = Duration::from_millis(20);
/// The time within which a request must succeed.
const DEADLINE: Duration = Duration::from_secs(20);

pub(super) struct Site<N: Subject> {
    pub(super) sim: Sim<Preloaded<N>>,
    /// The node that receives the next request. After a successful request, this is the node that replied.
    pub(super) contact: NodeId,
}

impl<N: Subject> Site<N> {
    /// Starts three nodes with empty disks.
    pub(super) fn found(setup: &Setup) -> Outcome<Self> {
        Self::start(setup, setup.seed, Members::first(3).map_err(text)?, BTreeMap::new())
    }

    /// Starts `members` on a network that loses and duplicates messages.
    pub(super) fn start(
        #[cfg_attr(not(feature = "mutants"), expect(unused_variables))] setup: &Setup,
        seed: u64,
        members: Members,
        disks: BTreeMap<NodeId, Vec<N::Record>>,
    ) -> Outcome<Self> {
        let preload = Preload {
            disks,
            #[cfg(feature = "mutants")]
            bug: setup.backup_bug,
        };
        let contact = members.as_slice()[0];
        let sim = Sim::new(preload, members, Options::seeded(seed)).map_err(text)?;
        let mut site = Self { sim, contact };
        site.inject(Fault::Links(LinkFault {
            loss_ppm: 20_000,
            duplicate_ppm: 20_000,
            ..LinkFault::default()
        }))?;
        Ok(site)
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Outcome {
        self.sim.inject(&fault).map_err(text)
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let until = self.sim.now() + span;
        while self.sim.poll(until).is_some() {}
    }

    /// Sends `request` to `node` once.
    pub(super) fn send(&mut self, node: NodeId, request: N::Request) -> Option<N::Response> {
        let (id, until) = (self.sim.submit(node, request), self.sim.now() + TIMEOUT);
        std::iter::from_fn(|| self.sim.poll(until)).find(|it| it.request == id)?.outcome.ok()
    }

    /// Sends `request` to the nodes in turn until `accept` returns a value.
    pub(super) fn retry<T>(
        &mut self,
        request: &N::Request,
        accept: fn(N::Response) -> Option<T>,
    ) -> Outcome<T> {
        let deadline = self.sim.now() + DEADLINE;
        while self.sim.now() < deadline {
            if let Some(value) = self.send(self.contact, request.clone()).and_then(accept) {
                return Ok(value);
            }
            let members = self.sim.members();
            self.contact =
                *members.iter().find(|&&node| node > self.contact).unwrap_or(&members[0]);
            self.run_for(PAUSE);
        }
        Err(format!("no node served {request:?} within {DEADLINE:?}"))
    }

    pub(super) fn ask(&mut self, request: N::Request) -> Outcome<u64> {
        self.retry(&request, N::result)
    }
}

/// A node whose simulated disk is preceded by the records of a restore.
pub(super) struct Preloaded<N>(N);

#[derive(Clone, Debug)]
pub(super) struct Preload<R> {
    disks: BTreeMap<NodeId, Vec<R>>,
    #[cfg(feature = "mutants")]
    bug: Option<raft::backup::Bug>,
}

impl<N: Subject> Node for Preloaded<N> {
    const TRACKS_DISKS: bool = N::TRACKS_DISKS;

    type Config = Preload<N::Record>;
    type Request = N::Request;
    type Response = N::Response;
    type Message = N::Message;
    type Record = N::Record;
    type Event = N::Event;

    fn validate(_: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        N::validate(&N::config(), members)
    }

    fn boot(
        preload: &Self::Config,
        mut boot: Boot<N::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        // A node ignores the records before its latest snapshot, so these need not be forgotten.
        boot.records.splice(..0, preload.disks.get(&boot.id).into_iter().flatten().cloned());
        #[cfg_attr(not(feature = "mutants"), expect(unused_mut))]
        let mut node = N::boot(&N::config(), boot, out)?;
        #[cfg(feature = "mutants")]
        preload.bug.into_iter().for_each(|bug| node.plant_backup_bug(bug));
        Ok(Self(node))
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        self.0.handle(now, input, out);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.0.flush(now, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.0.deadline()
    }

    fn standing(&self, now: Now) -> Standing {
        self.0.standing(now)
    }
}
