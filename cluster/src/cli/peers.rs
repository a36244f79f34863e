//! Which cluster is meant.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::{Failure, node, span};
use crate::call::Caller;
use crate::net::{Address, ClusterId, NetNode, Remote, Tls};
use crate::{InvalidConfig, NodeId};

/// The variables of the environment that say which cluster is meant.
pub(super) const VARIABLES: [&str; 5] =
    ["COORD_CLUSTER", "COORD_NODES", "COORD_TLS_CERT", "COORD_TLS_KEY", "COORD_TLS_CA"];

/// A cluster, where its nodes are, and the certificates to meet them with: as the command line says or, where it does
/// not, the environment.
#[derive(Clone, Debug, clap::Args)]
pub struct Peers {
    /// The cluster's name: nodes and clients of another are refused
    #[arg(long, env = "COORD_CLUSTER", value_name = "NAME")]
    pub cluster: ClusterId,
    /// All nodes, and where each is reached; a name is looked up anew for every connection
    #[arg(
        long,
        env = "COORD_NODES",
        required = true,
        value_delimiter = ',',
        value_name = "ID=HOST:PORT,…"
    )]
    nodes: Vec<Named>,
    /// The own certificate (PEM), with those between it and the authority: a node's is for nID.NAME
    #[arg(long, env = "COORD_TLS_CERT", value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// Its key (PEM)
    #[arg(long, env = "COORD_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The certificate of the authority that signs for this cluster (PEM)
    #[arg(long, env = "COORD_TLS_CA", value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
}

/// A cluster that is asked something, and how long to try.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// Which cluster.
    #[command(flatten)]
    pub peers: Peers,
    /// How long to try
    #[arg(long, value_name = "SPAN", default_value = "5s", value_parser = span)]
    pub timeout: Duration,
}

impl ClusterArgs {
    /// Makes a caller of its nodes.
    ///
    /// # Errors
    /// As [`Peers::connect`].
    pub fn caller<N: NetNode>(&self) -> Result<Caller<N>, Failure> {
        Ok(Caller::over(self.peers.connect()?))
    }
}

/// A node, and where it is: `1=127.0.0.1:7001`, or `1=db-1:7001`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Named {
    /// Which.
    pub id: NodeId,
    /// Where.
    pub address: Address,
}

impl Peers {
    /// The nodes, and where each is.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, Address)> + '_ {
        self.nodes.iter().map(|named| (named.id, named.address.clone()))
    }

    /// That `node`, an argument, is one of them.
    ///
    /// # Errors
    /// Names them, if it is not.
    pub fn check_member(&self, node: NodeId) -> Result<(), InvalidConfig> {
        if self.nodes.iter().any(|named| named.id == node) {
            return Ok(());
        }
        let all: Vec<_> = self.nodes.iter().map(|named| named.id.to_string()).collect();
        Err(InvalidConfig::new("node", node, format!("one of {}", all.join(", "))))
    }

    /// A way to them from outside.
    ///
    /// # Errors
    /// [`Failure::Tls`] and [`Failure::Start`].
    pub fn connect<N: NetNode>(&self) -> Result<Arc<Remote<N>>, Failure> {
        let remote = Remote::builder(self.cluster.clone(), self.nodes());
        let remote = match self.tls()? {
            Some(tls) => remote.tls(tls),
            None => remote,
        };
        Ok(remote.connect()?)
    }

    pub(super) fn tls(&self) -> Result<Option<Tls>, Failure> {
        match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (Some(ca), Some(cert), Some(key)) => Ok(Some(Tls::from_pem_files(ca, cert, key)?)),
            // They are given together: `requires` says so.
            _ => Ok(None),
        }
    }
}

impl std::str::FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, place) =
            text.split_once('=').ok_or("expected ID=HOST:PORT, such as 1=10.0.0.1:7001")?;
        let id = node(id)?;
        let address = place.parse().map_err(|error: InvalidConfig| error.to_string())?;
        Ok(Self { id, address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_with_its_place() {
        for place in ["127.0.0.1:70", "not-up-yet.example:70"] {
            let named: Named = format!("n3={place}").parse().expect("it is one");
            let address = place.parse().expect("an address");
            assert_eq!(named, Named { id: NodeId::new(3), address });
        }
        for text in
            ["", "3", "3=", "=127.0.0.1:70", "3=127.0.0.1", "-3=127.0.0.1:70", "3=127.0.0.1:70000"]
        {
            assert!(text.parse::<Named>().is_err(), "{text:?}");
        }
    }
}
