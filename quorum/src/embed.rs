//! Starts replicas inside an application.

use cluster::Members;
use cluster::call::Caller;
use cluster::embed::{Builder, Pattern, Started};

use crate::config::Config;
use crate::node::Replica;
use crate::store::Store;

impl Store {
    /// Returns a builder that starts [`Replica`] nodes of the cluster with the name `cluster`, and returns their client.
    /// The [crate's documentation](crate) has an example.
    ///
    /// Calls time out after 10 s, or after twice the nodes' [timeout](Config::timeout) if that is longer.
    pub fn builder(cluster: &str, config: Config) -> Builder<Config> {
        Builder::new(cluster, config)
    }
}

impl Pattern for Config {
    type Node = Replica;
    type Client = Store;

    fn configure(&self, _: &Members) -> Self {
        self.clone()
    }

    fn connect(&self, started: Started<'_, Replica>) -> Store {
        Store::new(Caller::over(started.port), Store::TIMEOUT.max(self.timeout().saturating_mul(2)))
    }
}
