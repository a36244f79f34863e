//! Runs a pattern on threads.

use cluster::threads::{self, Threads};
use cluster::{
    Cluster, Completion, Fault, InvalidConfig, Members, Node, NodeId, NodeState, RequestId,
    Timestamp, Unsupported,
};

use super::{Pattern, SystemUnderTest, Variant};
use crate::implementation::Setting;
use crate::operations::{Answer, Op};

/// A [`Pattern`] that runs on threads.
pub struct InThreads<P: Pattern> {
    threads: Threads<P::Node>,
    variant: Variant<P::Node>,
}

impl<P: Pattern> InThreads<P> {
    /// Starts a cluster with the size and seed in `setting`. The seed determines all random choices except thread
    /// scheduling.
    ///
    /// # Errors
    /// Returns an error if the node rejects the configuration.
    pub fn start(
        config: <P::Node as Node>::Config,
        setting: &Setting,
    ) -> Result<Self, InvalidConfig> {
        let options = threads::Options { seed: setting.sim.seed, ..threads::Options::default() };
        let threads = Threads::start(config, Members::first(setting.nodes)?, options)?;
        Ok(Self { threads, variant: Variant::of::<P>() })
    }

    pub(crate) fn with(self, variant: Variant<P::Node>) -> Self {
        Self { variant, ..self }
    }
}

impl<P: Pattern> Cluster for InThreads<P> {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        self.threads.members()
    }

    fn now(&self) -> Timestamp {
        self.threads.now()
    }

    fn submit(&mut self, node: NodeId, request: Op) -> RequestId {
        self.threads.submit(node, (self.variant.request)(request))
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        self.threads.poll(until).map(|completion| self.variant.translate(completion))
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.threads.state(node)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        self.threads.inject(fault)
    }
}

impl<P: Pattern> SystemUnderTest for InThreads<P> {}
