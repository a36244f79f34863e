//! Builds the command line of an etcd member.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster::{Fault, NodeId};

use crate::Absent;
use failures::processes::{Launch, NodeFaults, NodeSpec, ProcessDriver, find};

use super::client::Client;

/// The process driver for the installed `etcd` program.
#[derive(Clone, Debug)]
pub struct Etcd {
    /// The path of the program.
    pub program: PathBuf,
    /// The heartbeat interval, truncated to milliseconds.
    pub heartbeat: Duration,
    /// The election timeout, truncated to milliseconds.
    pub election_timeout: Duration,
}

impl Etcd {
    /// Finds `etcd` on the search path.
    ///
    /// # Errors
    /// Returns [`Absent`] if the program is not found.
    pub fn installed(heartbeat: Duration, election_timeout: Duration) -> Result<Self, Absent> {
        let program = find("etcd").ok_or(Absent { program: "etcd", package: "etcd-server" })?;
        Ok(Self { program, heartbeat, election_timeout })
    }
}

impl ProcessDriver for Etcd {
    type Client = Client;

    fn launch(&self, spec: &NodeSpec, peers: &[(NodeId, SocketAddr)], _: &NodeFaults) -> Launch {
        let url = |address: &SocketAddr| format!("http://{address}");
        let all: Vec<String> =
            peers.iter().map(|(id, address)| format!("{id}={}", url(address))).collect();
        let (clients, own) = (url(&spec.clients), url(&spec.peers));
        let args = [
            ("--name", spec.id.to_string()),
            ("--listen-client-urls", clients.clone()),
            ("--advertise-client-urls", clients),
            ("--listen-peer-urls", own.clone()),
            ("--initial-advertise-peer-urls", own),
            ("--initial-cluster", all.join(",")),
            ("--heartbeat-interval", self.heartbeat.as_millis().to_string()),
            ("--election-timeout", self.election_timeout.as_millis().to_string()),
            ("--logger", "zap".to_owned()),
            ("--log-level", "error".to_owned()),
        ];
        let mut args: Vec<OsString> =
            args.into_iter().flat_map(|(name, value)| [name.into(), value.into()]).collect();
        args.extend(["--pre-vote=true".into(), "--data-dir".into(), spec.dir.clone().into()]);
        // etcd also reads settings from the environment, so pass only this variable. Some versions need it to run on
        // certain architectures.
        let name = "ETCD_UNSUPPORTED_ARCH";
        let env = std::env::var_os(name).map(|value| (name.into(), value)).into_iter().collect();
        Launch { program: self.program.clone(), args, env }
    }

    fn client(&self, spec: &NodeSpec) -> Client {
        Client::new(spec.clients)
    }

    /// etcd derives member ids from the list of peer addresses, so all members must see the same addresses.
    fn takes_relays(&self) -> bool {
        false
    }

    fn refuses(&self, fault: &Fault) -> Option<&'static str> {
        let wiped = matches!(fault, Fault::Wipe { .. });
        wiped.then_some("etcd requires a member that lost its data to be removed and added again")
    }
}
