//! Automatic repair of replicas that lack data.
//!
//! | failure | repaired by |
//! |---|---|
//! | a replica missed a write | [hints](crate::coordinator::hints), which the coordinator stores and later hands off |
//! | a replica also missed the hint | [`anti_entropy`]: replicas compare their keys in the background |
//! | a replica lost its disk | a [`rebuild`] from the other replicas |
//!
//! Once all replicas have stored a deletion, they drop its [tombstone](tombstones).

mod anti_entropy;
pub(crate) mod horizon;
pub(crate) mod rebuild;
pub(crate) mod tombstones;

use std::hash::Hash;

use cluster::explore::{Fingerprint, Frame};

use crate::coordinator::hints::Hints;
use crate::env::Env;
use crate::repair::anti_entropy::AntiEntropy;
use crate::repair::horizon::Horizon;
use crate::repair::tombstones::Collector;
use crate::replica::LocalReplica;

/// The repair role: anti-entropy, and the removal of the tombstones and expired values that it finds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repairer {
    anti_entropy: AntiEntropy,
    collector: Collector,
    horizon: Horizon,
}

impl Repairer {
    /// Does the periodic work. Called once per probe interval. Anti-entropy pauses while keys `are_moving`.
    pub(crate) fn tick(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        hints: &Hints,
        are_moving: bool,
    ) {
        self.collector.collect(env);
        if !are_moving {
            self.anti_entropy.compare(env, replica, hints, &mut self.collector, &mut self.horizon);
        }
        self.horizon.drop_expired(env, replica);
    }

    /// Abandons the comparison and the collection in progress.
    pub(crate) fn stop(&mut self) {
        self.anti_entropy.stop();
        self.collector.stop();
    }

    pub(crate) fn anti_entropy(&mut self) -> &mut AntiEntropy {
        &mut self.anti_entropy
    }

    pub(crate) fn collector(&mut self) -> &mut Collector {
        &mut self.collector
    }

    pub(crate) fn horizon(&mut self) -> &mut Horizon {
        &mut self.horizon
    }

    /// Ends the anti-entropy step, after all peers have replied.
    pub(crate) fn end_step(&mut self, env: &mut Env, replica: &LocalReplica) {
        self.anti_entropy.end_step(env, replica, &mut self.collector);
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.anti_entropy.fingerprint(into);
        self.collector.hash(into);
        self.horizon.fingerprint(frame, into);
    }
}
