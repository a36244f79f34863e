//! Redis with Sentinels or in a cluster. Both fail over by themselves, and tell the clients where to connect.

use anyhow::Result;
use cluster::Cuts;
use engines::Redis;
use failures::processes::Relays;

use super::Engine;
use crate::child::Host;
use crate::network::{self, host};

/// The milliseconds after which a silent primary is replaced. The pauses and restarts of the scripts are shorter.
const DETECTION: u32 = 20_000;

struct Discovered {
    primary: Redis,
    replica: Redis,
    /// The Sentinels, or the other primaries. No fault targets them.
    _voters: Vec<Redis>,
    url: String,
}

fn url(scheme: &str, hosts: &[Redis]) -> String {
    let addresses = Vec::from_iter(hosts.iter().map(|it| it.server.address()));
    network::url(scheme, &addresses).replace("//", "//:secret%40@")
}

pub(crate) fn sentinel(_: &mut Relays) -> Result<Box<dyn Engine>> {
    let primary = Redis::start("")?;
    let replica = primary.replica()?;
    let sentinels = vec![primary.sentinel()?, primary.sentinel()?, primary.sentinel()?];
    for sentinel in &sentinels {
        sentinel.run(&format!("SENTINEL SET main down-after-milliseconds {DETECTION}"))?;
        sentinel.await_reply("INFO", "slaves=1,sentinels=3")?;
    }
    let url = url("redis+sentinel", &sentinels) + "/main?sentinel_password=secret%40";
    Ok(Box::new(Discovered { primary, replica, _voters: sentinels, url }))
}

pub(crate) fn cluster(_: &mut Relays) -> Result<Box<dyn Engine>> {
    let [primary, replica, others @ ..] =
        Redis::cluster(&format!("--cluster-node-timeout {DETECTION}"))?;
    Ok(Box::new(Discovered {
        primary,
        replica,
        url: url("redis+cluster", &others),
        _voters: others.into(),
    }))
}

impl Engine for Discovered {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        vec![&mut self.primary.server, &mut self.replica.server]
    }

    fn url(&self, _: &mut Relays, _: usize) -> Result<String> {
        Ok(self.url.clone())
    }

    /// No run continues on a deployment after its failover.
    fn leader(&self) -> Option<usize> {
        Some(0)
    }

    /// No relay carries the replication, so a wrong password stands for a cut.
    fn supervise(&mut self, cuts: &Cuts) -> Result<()> {
        if cuts.is_cut(host(0), host(1)) {
            self.replica.run("CONFIG SET masterauth wrong")?;
            self.replica.run("CLIENT KILL TYPE master")?;
        }
        Ok(())
    }
}
