//! A drill that renews the TLS certificates of running servers.
//!
//! The old and the new certificates have different issuers. A client that trusts only one issuer can therefore tell
//! which certificate a node presents.

use std::fs;
use std::path::Path;

use cluster::net::{ClusterId, Remote};
use dlock::LockNode;
use quorum::Replica;
use raft::Raft;
use testkit::{Authority, Credentials};

use super::credentials::{AUTHORITY, load};
use super::machines::{CLUSTER, Machines, THIRD, id, text, wait};
use super::members::{Stored, TIMEOUT};
use super::store::Outcome;
use super::{Drill, RENEW_CERTIFICATES, Setup};
use crate::implementation::World;
use crate::implementations::raft::Registers;

pub(super) fn drills() -> [Drill; 3] {
    [of::<Raft<Registers>>(), of::<LockNode>(), of::<Replica>()]
}

fn of<N: Stored>() -> Drill {
    Drill { world: World::Net, ..Drill::on_servers::<N>(RENEW_CERTIFICATES, renew::<N>) }
}

/// Creates `directory` with a new issuer and the credentials of three nodes and of `clients`. Returns the issuer's
/// certificate.
pub(super) fn issue(
    directory: &Path,
    clients: &[&str],
) -> Result<String, Box<dyn std::error::Error>> {
    let issuer = Authority::named(&directory.to_string_lossy())?;
    fs::create_dir(directory)?;
    fs::write(directory.join(AUTHORITY), issuer.pem())?;
    let nodes = (0..3).map(id).map(|node| (node.to_string(), format!("{node}.{CLUSTER}")));
    for (owner, name) in nodes.chain(clients.iter().map(|&it| (it.to_owned(), it.to_owned()))) {
        let Credentials { certificate, key } = issuer.certify(&name)?;
        fs::write(directory.join(format!("{owner}.pem")), certificate)?;
        fs::write(directory.join(format!("{owner}.key")), key)?;
    }
    Ok(issuer.pem())
}

/// Keys and certificates are replaced one file at a time, while one node is down and another node restarts.
fn renew<N: Stored>(setup: &Setup) -> Outcome {
    let root = tempfile::tempdir().map_err(text)?;
    let root = root.path();
    let old_issuer = issue(&root.join("old"), &[]).map_err(text)?;
    let new_issuer = issue(&root.join("new"), &[]).map_err(text)?;
    let install = |version: &str, files: &[&str]| {
        let copy = |file| fs::copy(root.join(version).join(file), root.join(file)).map(drop);
        files.iter().try_for_each(copy).map_err(text)
    };
    let check_certificate = |machines: &Machines<'_, N>, node, version: &str| {
        let tls = load(&root.join(version), id(node)).map_err(text)?;
        let cluster = ClusterId::new(CLUSTER).map_err(text)?;
        let client = Remote::<N>::builder(cluster, machines.nodes()).tls(tls);
        let client = client.connect().map_err(text)?;
        let goal = format!("{} to present its {version} certificate", id(node));
        wait(&goal, || client.gauges(id(node), TIMEOUT).map(drop))
    };
    fs::write(root.join(AUTHORITY), old_issuer + &new_issuer).map_err(text)?;
    install("old", &["n1.key", "n1.pem", "n2.key", "n2.pem", "n3.key", "n3.pem"])?;
    let setup = Setup { certificates: Some(root.to_owned()), ..setup.clone() };
    let mut machines = Machines::<N>::found(&setup)?;
    machines.write(0, 1)?;
    machines.stop(0);

    // A running node keeps its old certificate while its two files do not match.
    install("new", &["n2.key", "n3.pem"])?;
    (1..3).try_for_each(|node| check_certificate(&machines, node, "old"))?;
    machines.write(THIRD, 2)?;
    if machines.restart(THIRD).is_ok() {
        return Err("n3 started with a certificate that does not match its key".to_owned());
    }
    install("new", &["n3.key"])?;
    machines.start(THIRD)?;
    machines.write(THIRD, 3)?;
    install("new", &["n2.pem"])?;

    // The node that missed the renewal rejoins with its old certificate.
    machines.start(0)?;
    machines.write(0, 4)?;
    install("new", &["n1.key", "n1.pem"])?;
    (0..3).try_for_each(|node| check_certificate(&machines, node, "new"))?;

    // Once the old issuer is no longer trusted, n1 and n2 can reconnect to n3 only with their new certificates.
    install("new", &[AUTHORITY])?;
    machines.restart(THIRD)?;
    machines.wait_until_connected()?;
    machines.stop(1);
    machines.verify(0, &[1, 2, 3, 4])
}
