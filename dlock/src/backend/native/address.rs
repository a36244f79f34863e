//! Parses `dlock://[ID=]HOST:PORT,…[/CLUSTER][?sslrootcert=…&sslcert=…&sslkey=…]`.

use std::sync::Arc;

use cluster::NodeId;
use cluster::net::{Address, Remote, StartError, parse_nodes};
use dlock_client::backend::{Error, ErrorKind};
use dlock_client::internal::Url;

use crate::ServiceNode;

/// The name of the cluster that `dlock dev` starts.
const DEFAULT_CLUSTER: &str = "dev";

/// Starts connecting to the nodes in the background.
pub(super) fn connect(mut url: Url) -> Result<Arc<Remote<ServiceNode>>, Error> {
    let files = ["sslrootcert", "sslcert", "sslkey"].map(|key| url.take(key));
    url.refuse_other_parameters()?;
    let Some(location) = url.location.strip_prefix("//") else {
        return Err(Error::invalid("the URL must start with dlock://"));
    };
    if location.contains('@') {
        return Err(Error::invalid(
            "a dlock: URL has no user or password; authenticate with sslcert and sslkey",
        ));
    }
    let location = location.trim_end_matches('/');
    let (hosts, cluster) = location.split_once('/').unwrap_or((location, DEFAULT_CLUSTER));
    let builder = Remote::builder(cluster.parse().map_err(Error::invalid)?, nodes(hosts)?);
    let builder = match files {
        [None, None, None] => builder,
        #[cfg(feature = "tls")]
        [Some(authority), Some(certificate), Some(key)] => {
            let tls = cluster::net::Tls::from_pem_files(authority, certificate, key);
            builder.tls(tls.map_err(Error::invalid)?)
        }
        #[cfg(not(feature = "tls"))]
        [Some(_), Some(_), Some(_)] => {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "dlock was built without the `tls` feature",
            ));
        }
        _ => return Err(Error::invalid("sslrootcert, sslcert and sslkey must be given together")),
    };
    builder.connect().map_err(|error| match error {
        StartError::Invalid(_) => Error::invalid(error),
        _ => Error::new(ErrorKind::Unavailable, error),
    })
}

/// Parses a list of nodes. Without explicit ids, the nodes are numbered from 1.
fn nodes(hosts: &str) -> Result<Vec<(NodeId, Address)>, Error> {
    if hosts.contains('=') {
        return parse_nodes(hosts).map_err(Error::invalid);
    }
    let numbered = (1..).zip(hosts.trim_end_matches([',', ' ']).split(','));
    numbered
        .map(|(id, host)| Ok((NodeId::new(id), host.parse().map_err(Error::invalid)?)))
        .collect()
}
