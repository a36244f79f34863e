//! Checks that large values neither depose a leader nor exhaust its memory.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use platform::thread::sleep;
use raft::program::Entries;

use super::limits::with_options;
use super::{Outcome, Tester, in_threads, same};
use crate::clients::{self, Application};
use crate::site::{CLUSTER, HostId, SECOND, Site};

/// The half of `--buffer-max 128` that clients may use, in MiB.
const ROOM: u64 = 64;
const CLIENTS: u64 = 20;
/// The number of values of 1 MiB that each client requests at once.
const READS: u64 = 4;
/// The time within which the clients connect.
const PREPARATION: Duration = Duration::from_secs(4);

/// The time that a snapshot with the large value may take. With the small limits of a simulation, a node may write only
/// 256 bytes per sync, and a sync may take 8 ms.
const SNAPSHOT_TIME: Duration = Duration::from_millis(8 * (1 << 20) / 256);

fn connect(site: &Site) -> Outcome<Entries> {
    Ok(Entries::connect_to(CLUSTER, &site.contacts(0), site.tls()?, 40 * SECOND)?)
}

/// Lets clients request more than the leader may buffer. It must disconnect just enough of them, and serve new ones.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let hosts = Vec::from_iter(tester.site.members().into_values());
    tester.settle_timeout += SNAPSHOT_TIME;
    with_options(tester, &hosts, "--buffer-max 128", |tester| {
        let (site, (_, leader)) = (tester.site.clone(), tester.leader()?);
        // On the slowest links, this value takes several election timeouts to reach a follower.
        let terms = tester.total("cluster_term");
        tester.apply(|site, _| Ok(connect(site)?.set("wide", &vec![0; 1 << 20])?))?;
        tester.start(&[])?;
        same("the sum of the terms after a large write", tester.total("cluster_term"), terms)?;
        let metric = |name| site.metric(leader, &format!("cluster_net_{name}")).unwrap_or(0);
        let hung = request_and_hang(&site, leader)?;
        let (waiting, disconnected) = (metric("waiting_bytes") >> 20, metric("refused_overloaded"));
        ensure!((ROOM - 2 * READS..=ROOM).contains(&waiting), "the leader buffers {waiting} MiB");
        let surplus = CLIENTS - ROOM / READS;
        ensure!(
            (surplus..=surplus + 2).contains(&disconnected),
            "the leader disconnects {disconnected} clients"
        );
        clients::probe(&site).map_err(anyhow::Error::msg)?;
        drop(hung);
        tester.eventually(|| same("the buffered MiB", metric("waiting_bytes") >> 20, 0))?;
        tester.apply(|site, _| Ok(connect(site)?.set("wide", &[])?))
    })?;
    tester.settle_timeout -= SNAPSHOT_TIME;
    Ok(())
}

/// Starts the clients. The `leader` is paused while they send their requests, so that they read no response.
fn request_and_hang(site: &Arc<Site>, leader: HostId) -> Outcome<Application> {
    site.note(format_args!("# {CLIENTS} clients request {READS} MiB each, and hang"));
    let node = site.host(leader, |it| it.process.clone()).context("no process")?;
    let begin = site.world.elapsed() + PREPARATION;
    let clients = Application::start(site, move |site| {
        let maps = (0..CLIENTS).map(|_| connect(site)).collect::<Outcome<Arc<[_]>>>()?;
        in_threads(site, CLIENTS * READS, move |site, number| {
            let map = &maps[(number % CLIENTS) as usize];
            map.get("absent")?;
            sleep(begin.saturating_sub(site.world.elapsed()));
            Ok(map.get("wide").map(drop)?)
        })
    });
    sleep(PREPARATION - SECOND / 20);
    node.set_frozen(true);
    sleep(SECOND / 8);
    clients.set_frozen(true);
    node.set_frozen(false);
    sleep(SECOND);
    Ok(clients)
}
