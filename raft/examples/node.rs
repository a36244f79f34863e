//! A replicated map deployed with one process per node, and its client.
//!
//! Run `cargo run -p raft --features process,tls --example node -- serve 1` in one terminal, and the same command with
//! 2 and 3 in two more. Then try `… --example node -- set sky blue`, `get sky` and `status 1`. If `data/n1` is lost,
//! run `renew 1` to make node 1 a voter again.
//!
//! With `TLS=certs`, nodes and clients authenticate with the certificates in that directory. See [`tls`].

#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use raft::cluster::NodeId;
use raft::cluster::net::process::Stop;
use raft::cluster::net::{Remote, Server, Tls};
use raft::{Change, Client, Config, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

const CLUSTER: &str = "maps";
const NODES: &str = "1=127.0.0.1:7101,2=127.0.0.1:7102,3=127.0.0.1:7103";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
struct Map(BTreeMap<String, String>);

/// The versioned snapshot format. A later release can add a variant and still read old snapshots.
#[derive(Serialize, Deserialize)]
enum Saved {
    V1(BTreeMap<String, String>),
}

impl From<Map> for Saved {
    fn from(Map(entries): Map) -> Self {
        Self::V1(entries)
    }
}

impl From<Saved> for Map {
    fn from(Saved::V1(entries): Saved) -> Self {
        Self(entries)
    }
}

impl StateMachine for Map {
    type Command = (String, String);
    type Output = Option<String>;
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, (key, value): &(String, String)) -> Option<String> {
        self.0.insert(key.clone(), value.clone())
    }

    fn query(&self, key: &String) -> Option<String> {
        self.0.get(key).cloned()
    }
}

fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", id] => serve(id.parse()?),
        ["set", key, value] => {
            let before = client()?.write((key.to_owned(), value.to_owned())).wait()?;
            println!("before: {before:?}");
            Ok(())
        }
        ["get", key] => {
            println!("{:?}", client()?.read(key.to_owned()).wait()?);
            Ok(())
        }
        ["status", id] => {
            println!("{:#?}", client()?.status(id.parse()?).wait()?);
            Ok(())
        }
        // Use this after replacing the node's machine or disk.
        ["renew", id] => {
            println!("{}", client()?.change(Change::Renew(id.parse()?)).wait()?);
            Ok(())
        }
        _ => bail!("expected: serve ID, set KEY VALUE, get KEY, status ID or renew ID"),
    }
}

/// Loads the CA certificate, and the certificate and key of `name`, from the directory in the `TLS` environment
/// variable. Returns `None` if the variable is not set.
///
/// A node's certificate must be valid for a name that consists of the node id and the cluster name, such as `n1.maps`.
/// A client's certificate may have any name. Nodes connect to each other, so a node certificate that restricts its key
/// usage must also allow client authentication. To create the certificates:
///
/// ```sh
/// openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=maps \
///     -keyout ca.key -out ca.pem
/// for name in n1 n2 n3 client; do
///     openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -keyout $name.key |
///         openssl x509 -req -days 365 -CA ca.pem -CAkey ca.key -out $name.pem \
///             -extfile <(echo "subjectAltName=DNS:$name.maps")
/// done
/// ```
fn tls(name: &str) -> anyhow::Result<Option<Tls>> {
    let Some(directory) = std::env::var_os("TLS") else { return Ok(None) };
    let file = |name: String| Path::new(&directory).join(name);
    let (own, key) = (file(format!("{name}.pem")), file(format!("{name}.key")));
    Ok(Some(Tls::from_pem_files(file("ca.pem".to_owned()), own, key)?))
}

fn serve(id: NodeId) -> anyhow::Result<()> {
    let (stop, tls) = (Stop::listen()?, tls(&id.to_string())?);
    let (_, server) = Client::builder(CLUSTER, Config::new(Map::default()))
        .directory(format!("data/{id}"))
        .serve_with(id, NODES, |server| match tls {
            Some(tls) => server.tls(tls),
            None => server,
        })?;
    println!("{id} is listening on {}", server.addr());
    // A disk failure stops the node. In that case, exit the process with the error.
    stop.wait_beside(&server)?;
    server.retire(Duration::from_secs(5), Server::hand_over);
    Ok(())
}

fn client() -> anyhow::Result<Client<Map>> {
    let remote = Remote::builder_for(CLUSTER, NODES)?;
    let remote = match tls("client")? {
        Some(tls) => remote.tls(tls),
        None => remote,
    };
    Ok(Client::over(remote.connect()?))
}
