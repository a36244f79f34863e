//! Checks that a cluster without clients comes to rest, and that its metrics and its `status` describe that state.

use anyhow::{Context, ensure};
use machines::Process;
use platform::thread::sleep;

use super::{Outcome, Tester, catalogue, manager, row, same};
use crate::program::Program;
use crate::site::{Host, HostId, Id, SECOND};
use crate::telemetry::Metrics;

/// The time for which nothing may happen, in seconds.
const QUIET: u32 = 2;
/// The gauges that count unfinished work, or something that is wrong.
const ZERO: &str = "needs_attention disk_replaced certificate_reload_failed catching_up non_voter learners witnesses unlisted_nodes \
    snapshot_bytes_arrived snapshots_unreadable locks waiters lock_sessions requests_in_line hints operations suspected \
    layout_changes tombstones";
/// The metrics that the heartbeats and the monitoring itself change.
const LIVELY: &str = "cluster_request cluster_net_waiting_bytes raft_call";

/// A member and its metrics.
pub(super) struct Node {
    id: Id,
    host: HostId,
    metrics: Metrics,
}

impl Node {
    /// Returns the metric `name`, without its prefix `cluster_`. A missing metric counts as 0.
    fn get(&self, name: &str) -> u64 {
        self.metrics.get(&format!("cluster_{name}")).unwrap_or(0)
    }

    fn expect(&self, names: &str, value: u64) -> Outcome {
        let check =
            |name| same(format_args!("cluster_{name} of n{}", self.id), self.get(name), value);
        names.split(' ').try_for_each(check)
    }

    /// Checks that the metrics `names` are in ascending order. A name may also be a number.
    fn expect_ascending(&self, names: &str) -> Outcome {
        let values =
            Vec::from_iter(names.split(' ').map(|it| it.parse().unwrap_or_else(|_| self.get(it))));
        ensure!(values.is_sorted(), "the metrics `{names}` of n{} are {values:?}", self.id);
        Ok(())
    }
}

/// Waits until the cluster has no work left, and returns its members.
pub(super) fn await_rest(tester: &Tester) -> Outcome<Vec<Node>> {
    tester.eventually(|| {
        let nodes = scrape(tester)?;
        check_gauges(tester, &nodes)?;
        check_quiet(tester, &nodes).map(|()| nodes)
    })
}

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let nodes = await_rest(tester)?;
    for node in &nodes {
        catalogue::check(tester.site.program, node.id, &node.metrics)?;
    }
    tester.eventually(|| check_resources(tester, &nodes))?;
    let leader = nodes.iter().find(|it| it.get("leader") == 1).map(|it| it.id);
    nodes.iter().try_for_each(|it| manager::check_healthy(&tester.site, it.host, leader))?;
    // The removal of an expired key may change the numbers at any time.
    tester.eventually(|| check_status(tester, &scrape(tester)?, leader))
}

/// Checks that all nodes hold the same resources. They have different histories, so a leak would set one apart.
fn check_resources(tester: &Tester, nodes: &[Node]) -> Outcome {
    let site = &tester.site;
    // A former member that hangs keeps its connections to the nodes that have not restarted since.
    let is_running = |it: &Host| it.process.as_ref().is_some_and(|it| it.exit().is_none());
    let compares_sockets = site.hosts(is_running).len() == nodes.len();
    let held = |node: &Node| {
        let held = site.host(node.host, |it| it.process.as_ref().map(Process::resources));
        held.map(|[threads, files, sockets]| (threads, files, compares_sockets.then_some(sockets)))
    };
    let threads =
        |node: &Node| site.host(node.host, |it| it.process.as_ref().map(Process::threads));
    nodes.iter().try_for_each(|node| {
        same(
            format_args!("the threads, files and sockets of n{}", node.id),
            held(node),
            held(&nodes[0]),
        )
        .with_context(|| format!("{:?} and {:?}", threads(node), threads(&nodes[0])))
    })
}

fn scrape(tester: &Tester) -> Outcome<Vec<Node>> {
    let node = |(id, host)| Ok(Node { id, host, metrics: tester.metrics(host)? });
    tester.site.members().into_iter().map(node).collect()
}

fn check_gauges(tester: &Tester, nodes: &[Node]) -> Outcome {
    let (count, program) = (nodes.len() as u64, tester.site.program);
    // A machine that still hangs may have requested replies that it never reads.
    let has_hung_client = !tester.site.hosts(|it| it.is_lost && it.process.is_some()).is_empty();
    for node in nodes {
        node.expect(ZERO, 0)?;
        node.expect("up ready", 1)?;
        node.expect("net_peers", count - 1)?;
        node.expect_ascending("requests_in_flight 1")?;
        if !has_hung_client {
            node.expect_ascending("net_waiting_bytes 1024")?;
        }
        node.expect(
            "request_seconds",
            node.metrics.labelled("cluster_requests_total", "answered"),
        )?;
    }
    let leaders = Vec::from_iter(nodes.iter().filter(|it| it.get("leader") == 1));
    same("the number of leaders", leaders.len(), usize::from(tester.has_leader()))?;
    match (program, leaders.first()) {
        (Program::Quorum, _) => check_store(tester, nodes),
        (_, None) => nodes.iter().try_for_each(|it| it.expect("needs_no_leader", 1)),
        (Program::Bully, Some(leader)) => check_election(leader, nodes),
        (_, Some(leader)) => check_log(tester, leader, nodes),
    }
}

fn check_election(leader: &Node, nodes: &[Node]) -> Outcome {
    leader.expect_ascending("1 reigns campaigns")?;
    leader.expect_ascending("1 epoch epoch_promised")?;
    for node in nodes {
        node.expect("epoch", leader.get("epoch"))?;
        node.expect_ascending("abdications reigns")?;
        node.expect_ascending("leases_lost reigns")?;
    }
    Ok(())
}

fn check_log(tester: &Tester, leader: &Node, nodes: &[Node]) -> Outcome {
    leader.expect_ascending("1 leaderships campaigns")?;
    leader.expect_ascending("1 last_index")?;
    for node in nodes {
        node.expect("voters", nodes.len() as u64)?;
        node.expect("epoch term last_term", leader.get("term"))?;
        node.expect("last_index log_entries committed applied", leader.get("last_index"))?;
        node.expect("sessions", leader.get("sessions"))?;
        node.expect_ascending("entries_held last_index")?;
        node.expect_ascending("snapshots_installed snapshots_begun_to_install")?;
        if tester.site.program == Program::Dlock {
            node.expect("is_voter counts", 1)?;
            for name in ["last_token", "lock_records", "lock_record_bytes"] {
                node.expect(name, leader.get(name))?;
            }
            let latest = tester.site.ledger().floor().token();
            ensure!(Some(node.get("last_token")) >= latest, "the last token is below {latest:?}");
            continue;
        }
        for (name, own) in [
            ("up", "up"),
            ("leader", "leader"),
            ("disk_replaced", "disk_replaced"),
            ("term", "term"),
            ("committed", "commit_index"),
            ("applied", "applied_index"),
            ("entries_held", "log_entries"),
            ("sessions", "sessions"),
            ("leaderships", "leader_changes_total"),
            ("campaigns", "elections_total"),
            ("snapshots_installed", "snapshots_installed_total"),
        ] {
            let value = node.metrics.get(&format!("raft_{own}")).unwrap_or(0);
            node.expect(name, value).with_context(|| format!("raft_{own} differs"))?;
        }
    }
    Ok(())
}

fn check_store(tester: &Tester, nodes: &[Node]) -> Outcome {
    for node in nodes {
        node.expect("available_percent", 100)?;
        node.expect("layout", nodes[0].get("layout"))?;
        node.expect_ascending("keys bytes")?;
    }
    let (keys, copies) =
        (nodes.iter().map(|it| it.get("keys")).sum::<u64>(), tester.site.members_min());
    ensure!(
        keys.is_multiple_of(copies as u64),
        "the nodes have {keys} copies, but each key has {copies}"
    );
    Ok(())
}

/// Checks that the nodes log nothing, change no metric and hardly touch their disks.
fn check_quiet(tester: &Tester, before: &[Node]) -> Outcome {
    let (site, start) = (&tester.site, tester.site.world.elapsed());
    let syncs = Vec::from_iter(before.iter().map(|it| site.machine(it.host).syncs()));
    sleep(QUIET * SECOND);
    for ((old, new), syncs) in before.iter().zip(scrape(tester)?).zip(syncs) {
        same(format_args!("the log of n{}", old.id), tester.log(old.host, start), [""; 0])?;
        let is_steady = |name: &&String| !LIVELY.split(' ').any(|it| name.starts_with(it));
        for name in new.metrics.0.iter().map(|it| &it.name).filter(is_steady) {
            same(
                format_args!("{name} of n{}", old.id),
                new.metrics.get(name),
                old.metrics.get(name),
            )?;
        }
        // Each second, a node replaces the file `identity`, which takes two syncs.
        let syncs = site.machine(old.host).syncs() - syncs;
        ensure!(syncs <= 2 * u64::from(QUIET + 1), "n{} syncs {syncs} times in {QUIET} s", old.id);
    }
    Ok(())
}

/// Compares the output of `status` with the metrics.
fn check_status(tester: &Tester, nodes: &[Node], leader: Option<Id>) -> Outcome {
    let table = tester.expect("status", tester.status_code(), &["node", "address"])?;
    ensure!(!table.contains("warning"), "`status` prints {table:?}");
    for node in nodes {
        let (name, number) = (format!("n{}", node.id), |name| node.get(name).to_string());
        let says = match leader {
            Some(leader) if leader == node.id => "leads".to_owned(),
            Some(leader) => format!("follows n{leader}"),
            None => "knows no leader".to_owned(),
        };
        let own = match tester.site.program {
            Program::Bully => vec![says, number("epoch")],
            Program::Dlock => vec![says, "yes".to_owned()],
            Program::Raft => {
                let role = if leader == Some(node.id) { "leader" } else { "follower" };
                let [term, commit] =
                    [format!("t{}", number("term")), format!("i{}", number("committed"))];
                vec![role.to_owned(), term, commit.clone(), commit, "voter".to_owned()]
            }
            Program::Quorum => {
                let live = Vec::from_iter(nodes.iter().map(|it| format!("n{}", it.id)));
                vec!["linearizable".to_owned(), number("keys"), number("hints"), live.join(" ")]
            }
        };
        let expected = [vec![name.clone(), tester.site.address(node.host)], own].concat();
        same("a row of `status`", row(&table, &name)?, expected)?;
    }
    Ok(())
}
