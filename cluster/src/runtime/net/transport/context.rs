//! The state shared by all connections of a server or client.

use std::sync::Arc;

use super::budget::Budget;
use super::counters::NetCounters;
use super::tls::Tls;
use crate::net::address::Resolve;
use crate::net::id::ClusterId;
use crate::net::identity::boot::Initiator;
use crate::net::limits::Limits;

#[derive(Debug)]
pub(crate) struct NetContext {
    pub(crate) cluster: ClusterId,
    pub(crate) pattern: &'static str,
    pub(crate) initiator: Initiator,
    pub(crate) limits: Limits,
    pub(crate) budget: Arc<Budget>,
    pub(crate) counters: Arc<NetCounters>,
    pub(crate) tls: Option<Tls>,
    pub(crate) resolve: Resolve,
}

impl NetContext {
    pub(crate) fn new(
        (cluster, pattern): (ClusterId, &'static str),
        initiator: Initiator,
        limits: Limits,
        tls: Option<Tls>,
        resolve: Resolve,
    ) -> Arc<Self> {
        let (budget, counters) = (Budget::new(limits.memory_max), Arc::default());
        Arc::new(Self { cluster, pattern, initiator, limits, budget, counters, tls, resolve })
    }

    /// Returns `true` if the connections belong to a node, and not to a client.
    pub(crate) fn is_peer(&self) -> bool {
        self.initiator != Initiator::Client
    }
}
