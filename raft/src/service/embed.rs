//! Starts services inside an application.

use std::sync::Arc;

use cluster::embed::{Builder, Pattern, Promote, Started};
use cluster::{Members, NodeId, Port};

use super::client::Client;
use super::node::Service;
use crate::{Config, StateMachine, observe};

impl<S: StateMachine> Client<S> {
    /// Returns a builder that starts [`Service`] nodes of the cluster with the name `cluster`, and returns their client.
    /// The [crate's documentation](crate) has an example.
    ///
    /// `config` is [`Config::new`] for a machine in memory, or [`Config::durable`] for a machine on disk. The nodes and
    /// the client report their metrics and log events under the name of the cluster.
    pub fn builder(cluster: &str, config: Config<S>) -> Builder<Config<S>> {
        Builder::new(cluster, config)
    }
}

impl<S: StateMachine> Pattern for Config<S> {
    type Node = Service<S>;
    type Client = Client<S>;

    fn configure(&self, _: &Members) -> Self {
        self.clone()
    }

    fn connect(&self, started: Started<'_, Service<S>>) -> Client<S> {
        let Started { cluster, local, port, events, .. } = started;
        observe::watch_port(cluster, events, local, Service::core_port(Arc::clone(&port)))
            .expect("cannot start the monitoring thread");
        Client::over_group(port, cluster)
    }

    fn promotion(
        client: &Client<S>,
        _: Arc<dyn Port<Service<S>>>,
        here: NodeId,
    ) -> Option<Promote> {
        let client = client.clone();
        Some(Box::new(move || Ok(client.promote(here)?)))
    }
}
