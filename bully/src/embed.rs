//! Starts electors inside an application.

use std::sync::Arc;

use cluster::call::Caller;
use cluster::embed::{Builder, Pattern, Promote, Started};
use cluster::{Extended, Members, NoAnswer, Node, NodeId, Port, adapt_port};

use crate::candidate::Candidate;
use crate::config::Config;
use crate::elector::Elector;
use crate::reconfigurable::{Reconfigurable, ReconfigurableConfig};
use crate::voters::Voters;

impl Candidate {
    /// Returns a builder that starts nodes of the cluster with the name `cluster`, and returns a candidate. The
    /// [crate's documentation](crate) has an example.
    ///
    /// The nodes are those of `bully run --candidates`, so that program's commands can inspect them and change the voters.
    /// If a process starts several nodes, the candidate campaigns through the first one.
    pub fn builder(cluster: &str, config: Config) -> Builder<Config> {
        Builder::new(cluster, config)
    }
}

impl Pattern for Config {
    type Node = Reconfigurable<Elector>;
    type Client = Candidate;

    fn configure(&self, members: &Members) -> ReconfigurableConfig {
        ReconfigurableConfig::new(self.clone(), members.clone())
    }

    fn connect(&self, started: Started<'_, Self::Node>) -> Candidate {
        Candidate::new(Caller::over(adapt_port(started.port, widen, narrow)), started.local[0])
    }

    fn promotion(_: &Candidate, port: Arc<dyn Port<Self::Node>>, here: NodeId) -> Option<Promote> {
        Some(Box::new(move || Ok(Voters::promote(Arc::clone(&port), here)?)))
    }
}

fn widen(request: <Elector as Node>::Request) -> <Reconfigurable<Elector> as Node>::Request {
    request.into_released().map_or_else(|own| Extended::Extension(own.into()), Into::into)
}

fn narrow(
    response: <Reconfigurable<Elector> as Node>::Response,
) -> Result<<Elector as Node>::Response, NoAnswer> {
    match response.into_released() {
        Ok(released) => Ok(released.into()),
        Err(other) => other.into_released().map(Extended::Extension).map_err(|_| NoAnswer::Lost),
    }
}
