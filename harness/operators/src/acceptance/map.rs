//! Checks the reads, the transfers and the clocks of the program `raft`.

use std::time::Duration;

use anyhow::{Context, ensure};
use machines::Process;
use platform::thread::sleep;

use super::redis::Client;
use super::{Outcome, Tester, same};
use crate::clients::Connection;
use crate::site::{HostId, SECOND, Site};

const HOUR: Duration = Duration::from_secs(3600);
/// A pause that is shorter than the rest of any lease.
const PAUSE: Duration = Duration::from_millis(300);

pub(super) fn check(tester: &mut Tester) -> Outcome {
    if tester.site.members().len() < 3 {
        return Ok(());
    }
    if tester.site.options.contains("--redis") {
        check_reads(tester)?;
    }
    check_transfer(tester)
}

fn process(site: &Site, host: HostId) -> Outcome<Process> {
    site.host(host, |it| it.process.clone()).context("no process")
}

/// Pauses all followers briefly. The leader must serve a read meanwhile if it has a lease, and only then.
fn check_reads(tester: &mut Tester) -> Outcome {
    let (_, leader) = tester.leader()?;
    tester.site.note("# all followers pause during a read");
    tester.apply(move |site, _| {
        let mut client = Client::open(site, leader)?;
        client.ask("GET absent")?;
        let followers = site.members().into_values().filter(|&it| it != leader);
        let followers = followers.map(|it| process(site, it)).collect::<Outcome<Vec<_>>>()?;
        followers.iter().for_each(|it| it.set_frozen(true));
        let resume = Box::new(move || {
            sleep(PAUSE);
            followers.iter().for_each(|it| it.set_frozen(false));
        });
        let (start, resumed) = (platform::now(), platform::thread::spawn("resume", resume)?);
        let (read, elapsed) = (client.ask("GET absent"), platform::since(start));
        drop(resumed.join());
        same(
            format_args!("whether a read of {elapsed:?} used a lease"),
            elapsed < PAUSE,
            site.options.contains("--lease-reads"),
        )?;
        same("a read", read?, ["nil"])
    })
}

/// Transfers the leadership to a node that hangs. The leader must give up, and serve writes again.
fn check_transfer(tester: &mut Tester) -> Outcome {
    let (site, leader) = (tester.site.clone(), tester.leader()?);
    let (id, host) = site.members().into_iter().find(|it| *it != leader).context("no follower")?;
    let follower = process(&site, host)?;
    site.note(format_args!("# db-{host} hangs"));
    follower.set_frozen(true);
    tester.expect(&format!("transfer --to {id}"), 74, &[&format!("n{id}: "), "down or behind"])?;
    tester.apply(|site, mut rng| {
        Connection::open(site, &site.contacts(0))?.touch(
            site,
            &format!("transfer-{:x}", rng.next()),
            1,
        )
    })?;
    same("the leader", tester.leader()?, leader)?;
    follower.set_frozen(false);
    tester.start(&[])
}

/// "Expiry and clocks": sets one clock back, and then all clocks but one.
pub(super) fn check_clocks(tester: &mut Tester) -> Outcome {
    let (site, (_, odd)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    let start = site.world.elapsed();
    tester.apply(move |site, mut rng| {
        let (hosts, key) =
            (Vec::from_iter(site.members().into_values()), format!("clock-{:x}", rng.next()));
        let mut clients =
            hosts.iter().map(|&host| Client::open(site, host)).collect::<Outcome<Vec<_>>>()?;
        same("SET", clients[0].ask(&format!("SET {key} x EX 100"))?, ["OK"])?;
        for is_odd_behind in [true, false] {
            for &host in &hosts {
                site.set_clock_lag(
                    host,
                    if (host == odd) == is_odd_behind { HOUR } else { Duration::ZERO },
                );
            }
            sleep(4 * SECOND);
            for client in &mut clients {
                let ttl: i64 = client.ask(&format!("TTL {key}"))?[0].parse()?;
                ensure!((85..100).contains(&ttl), "a key with 100 s to live has {ttl} s left");
                same("SET", client.ask(&format!("SET {key}-brief x PX 1500"))?, ["OK"])?;
                same("a new key", client.ask(&format!("GET {key}-brief"))?, ["x"])?;
            }
            sleep(3 * SECOND);
            same("an expired key", clients[0].ask(&format!("GET {key}-brief"))?, ["nil"])?;
        }
        hosts.iter().for_each(|&host| site.set_clock_lag(host, Duration::ZERO));
        sleep(3 * SECOND);
        clients[0].ask(&format!("DEL {key}")).map(drop)
    })?;
    tester.expect_log(odd, start, "clock differs from the cluster's", 2)?;
    tester.expect_log(odd, start, "clock agrees with the cluster's again", 2)
}
