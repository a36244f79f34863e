//! The options that identify a cluster and its nodes.

mod members;
mod successors;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::{Failure, span};
use crate::call::Caller;
use crate::net::node_list::{Contact, parse_entry};
use crate::net::{Address, ClusterId, NetNode, Remote, RemoteBuilder, Tls};
use crate::{InvalidConfig, NodeId};

pub use members::{MemberCommand, MembersArgs, NewMember};
#[doc(hidden)]
pub use successors::NextVoters;

/// The environment variables that identify a cluster.
pub(super) const VARIABLES: [&str; 5] =
    ["COORD_CLUSTER", "COORD_NODES", "COORD_TLS_CERT", "COORD_TLS_KEY", "COORD_TLS_CA"];

/// The name, node addresses and TLS certificates of a cluster. The command line takes precedence over the environment.
#[derive(Clone, Debug, clap::Args)]
pub struct Peers {
    /// Cluster name. Nodes and clients with a different name are refused
    #[arg(long, env = "COORD_CLUSTER", value_name = "NAME")]
    pub cluster: ClusterId,
    /// The nodes and their addresses. A client needs only one node, and may omit its id. Host names are resolved again
    /// for every connection
    #[arg(
        long,
        env = "COORD_NODES",
        required = true,
        value_delimiter = ',',
        value_name = "ID=HOST:PORT,…"
    )]
    pub(super) nodes: Vec<Contact>,
    /// Certificate of this process (PEM), including intermediates. A node's certificate must be issued for nID.NAME
    #[arg(long, env = "COORD_TLS_CERT", value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, env = "COORD_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Certificate of the cluster's certificate authority (PEM)
    #[arg(long, env = "COORD_TLS_CA", value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
}

/// The options of a client command: the target cluster and the timeout.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// The target cluster.
    #[command(flatten)]
    pub peers: Peers,
    /// Request timeout, including retries
    #[arg(long, value_name = "SPAN", default_value = "5s", value_parser = span)]
    pub timeout: Duration,
}

impl ClusterArgs {
    /// Creates a caller for the cluster.
    ///
    /// # Errors
    /// See [`Peers::connect`].
    pub fn caller<N: NetNode>(&self) -> Result<Caller<N>, Failure> {
        Ok(Caller::over(self.connect()?))
    }

    /// Creates a client transport to the nodes. The timeout limits the discovery from addresses without ids.
    ///
    /// # Errors
    /// See [`Peers::connect`].
    pub fn connect<N: NetNode>(&self) -> Result<Arc<Remote<N>>, Failure> {
        Ok(self.peers.builder()?.discovery_timeout(self.timeout).connect()?)
    }
}

/// A node id with its address, such as `1=127.0.0.1:7001` or `1=db-1:7001`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Named {
    /// The node's id.
    pub id: NodeId,
    /// The node's address.
    pub address: Address,
}

impl Peers {
    /// Returns the id and address of each node that was given with an id. [`Remote::nodes`] also returns the others.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, Address)> + '_ {
        self.nodes.iter().filter_map(Contact::node)
    }

    /// Checks that `node` is among the [given nodes](Self::nodes).
    ///
    /// # Errors
    /// Returns an error that lists the members if `node` is not a member.
    pub fn check_member(&self, node: NodeId) -> Result<(), InvalidConfig> {
        if self.nodes().any(|(id, _)| id == node) {
            return Ok(());
        }
        let all: Vec<_> = self.nodes().map(|(id, _)| id.to_string()).collect();
        Err(InvalidConfig::new("node", node, format!("one of {}", all.join(", "))))
    }

    /// Creates a client transport to the nodes.
    ///
    /// # Errors
    /// Returns [`Failure::Tls`] if the certificates are unusable, and [`Failure::Start`] if the transport cannot be
    /// started.
    pub fn connect<N: NetNode>(&self) -> Result<Arc<Remote<N>>, Failure> {
        Ok(self.builder()?.connect()?)
    }

    fn builder<N: NetNode>(&self) -> Result<RemoteBuilder<N>, Failure> {
        let builder = Remote::builder_of(self.cluster.clone(), &self.nodes);
        Ok(self.tls()?.into_iter().fold(builder, RemoteBuilder::tls))
    }

    pub(super) fn tls(&self) -> Result<Option<Tls>, Failure> {
        match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (Some(ca), Some(cert), Some(key)) => Ok(Some(Tls::from_pem_files(ca, cert, key)?)),
            // clap's `requires` ensures that all three options or none are given.
            _ => Ok(None),
        }
    }
}

impl std::str::FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_entry(text).map(|(id, address)| Self { id, address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_parsed_from_id_and_address() {
        for place in ["127.0.0.1:70", "not-up-yet.example:70"] {
            let named: Named = format!("n3={place}").parse().expect("a valid node");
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
