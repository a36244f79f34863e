//! Tests the cluster after its procedures, while it is healthy and no other client runs.
//!
//! During faults, almost any call may fail, so the clients can check only safety. These tests know the exact result of
//! each command, and compare outputs, exit codes, metrics, logs and latencies with the manual. Each seed brings another
//! cluster: one that was restored, has replaced its founders, or has other options.

mod backups;
mod buffers;
mod candidates;
mod catalogue;
mod certificates;
mod commands;
mod contention;
mod copies;
mod deadlines;
mod disks;
mod failover;
mod idle;
mod limits;
mod load;
mod locks;
mod manager;
mod map;
mod members;
mod redis;
mod safeguards;
mod settings;
mod steady;
mod store;
mod strangers;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Rng;
use machines::Exit;
use platform::thread::sleep;

use crate::clients::Application;
use crate::failure::Failure;
use crate::plan::Rarity;
use crate::program::Program;
use crate::site::{GLANCE, HostId, Id, Site, option};
use crate::telemetry::Metrics;

/// The number of tests that a run draws.
const DRAWN: usize = 5;
/// The number of safeguards that a run draws.
const SAFEGUARDS: usize = 2;
/// The time within which a healthy cluster must complete its background work. With the small limits of a simulation,
/// `quorum` may compare only eight keys per second.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const STORE_SETTLE_TIMEOUT: Duration = Duration::from_secs(600);

type Outcome<T = ()> = anyhow::Result<T>;
/// The rule that a test checks, and the test.
type Test = (&'static str, fn(&mut Tester) -> Outcome);

const IDLE: Test = ("an idle cluster is not at rest", idle::check);

/// Returns the tests that apply to `site`. A test with several variants appears several times.
fn tests(site: &Site) -> Vec<Test> {
    let [is_raft, is_dlock, is_quorum] =
        [Program::Raft, Program::Dlock, Program::Quorum].map(|it| usize::from(site.program == it));
    let [has_redis, has_tls] = [site.options.contains("--redis"), site.has_tls].map(usize::from);
    let has_candidates = usize::from(site.options.contains("--candidates"));
    let has_tables =
        usize::from(site.options.contains("--disk-storage") && !site.has_datacentres());
    let weighted: [(usize, Test); _] = [
        (1, ("a command misbehaves", commands::check)),
        (1, ("a stranger is handled wrongly", strangers::check)),
        (1, ("a crowd of strangers is handled wrongly", strangers::check_crowd)),
        // The options of `quorum` do not fit a single node.
        (
            usize::from(is_quorum == 0 && site.members().len() > 1),
            ("a client uses another cluster", strangers::check_namesake),
        ),
        (1, ("a differing setting is handled wrongly", settings::check)),
        (3, ("a node's absence is handled wrongly", failover::check)),
        (1, ("an outage is reported wrongly", failover::check_outage)),
        (1, ("a change of the members misbehaves", members::check)),
        (is_raft + is_dlock + is_quorum, ("a backup misbehaves", backups::check)),
        (is_dlock * (1 - has_tls), ("an abandoned backup is kept", backups::check_abandoned)),
        (1, ("the cluster misbehaves under load", load::check)),
        // The nodes of `raft` and the Redis ports are clients of the other nodes.
        (1 - is_raft.max(has_redis), ("a full node misbehaves", limits::check_clients)),
        (has_redis, ("a full Redis port misbehaves", limits::check_redis_clients)),
        (
            is_raft * has_redis + is_dlock + is_quorum,
            ("a size limit is wrong", limits::check_sizes),
        ),
        (1, ("a stalled disk is handled wrongly", disks::check_stall)),
        (1, ("a slow boot is reported wrongly", manager::check_slow_boot)),
        (2 * is_raft, ("a large value is handled wrongly", buffers::check)),
        (1, ("a lost disk is handled wrongly", disks::check)),
        (2, ("an old copy is handled wrongly", copies::check)),
        (1, ("a timeout is not kept", deadlines::check)),
        (1, ("a damaged log is handled wrongly", disks::check_damage)),
        (
            is_raft + 2 * is_raft * has_redis,
            ("a pause of followers is handled wrongly", map::check),
        ),
        (2 * is_raft * has_redis, ("a wrong clock changes the expiry", map::check_clocks)),
        (3 * has_candidates, ("a candidate misbehaves", candidates::check)),
        (3 * is_dlock, ("a lock misbehaves", locks::check)),
        (is_quorum, ("the store miscounts", store::check)),
        (is_quorum, ("a request outlasts its timeout", store::check_timeouts)),
        (is_quorum, ("a wrong clock is handled wrongly", store::check_clock)),
        (is_quorum, ("a node serves with its own settings", settings::check_straggler)),
        (is_quorum, ("concurrent writes misbehave", contention::check)),
        (3 * has_tables, ("lost storage is handled wrongly", tables::check)),
        (3 * has_redis, ("the Redis port misbehaves", redis::check)),
        (3 * has_redis, ("a Redis command fails without a fault", redis::check_random)),
        (3 * has_tls, ("a certificate is handled wrongly", certificates::check)),
    ];
    weighted.into_iter().flat_map(|(count, test)| std::iter::repeat_n(test, count)).collect()
}

/// Returns `false` if the procedures have left a witness, or `bully` nodes that disagree about their priorities.
fn is_regular(site: &Site) -> bool {
    let hosts = Vec::from_iter(site.members().into_values());
    let priorities =
        |&host: &HostId| site.host(host, |it| option(&it.line, "--priorities").map(str::to_owned));
    hosts.iter().all(|it| priorities(it) == priorities(&hosts[0]))
        && hosts.iter().all(|&host| site.metric(host, "cluster_witnesses").unwrap_or(0) == 0)
}

/// Runs a few random tests. The cluster must be at rest before and after them.
///
/// A run with a planted bug tests no safeguards, because it must show that the random operator finds the bug.
pub(crate) fn perform(site: &Arc<Site>, mut rng: Rng, has_bug: bool) -> Result<(), Failure> {
    // Most tests stop a node, which a store with W = 1 needs for each read.
    if !is_regular(site) || site.rarity == Some(Rarity::SingleCopy) {
        return Ok(());
    }
    site.note("# acceptance tests");
    let mut drawn = tests(site);
    rng.shuffle(&mut drawn);
    drawn.truncate(DRAWN);
    let mut safeguards = safeguards::tests(site);
    rng.clone().fork(1).shuffle(&mut safeguards);
    safeguards.truncate(if has_bug { 0 } else { SAFEGUARDS });
    let settle_timeout =
        if site.program == Program::Quorum { STORE_SETTLE_TIMEOUT } else { SETTLE_TIMEOUT };
    let mut tester = Tester { site: Arc::clone(site), rng, settle_timeout };
    [IDLE].into_iter().chain(drawn).chain([IDLE]).chain(safeguards).try_for_each(|(rule, test)| {
        test(&mut tester).map_err(|error| Failure::new(rule, format!("{error:#}")))
    })
}

/// An operator who makes no mistakes.
struct Tester {
    site: Arc<Site>,
    rng: Rng,
    /// The time that background work may take.
    settle_timeout: Duration,
}

impl Tester {
    fn any_member(&mut self) -> (Id, HostId) {
        let members = Vec::from_iter(self.site.members());
        members[self.rng.index(members.len())]
    }

    /// Returns `true` if the cluster has a leader even without clients.
    fn has_leader(&self) -> bool {
        self.site.program != Program::Quorum && !self.site.options.contains("--candidates")
    }

    /// Returns the exit code of `status` for a healthy cluster.
    fn status_code(&self) -> u8 {
        u8::from(self.site.program == Program::Bully && !self.has_leader())
    }

    fn leader(&self) -> Outcome<(Id, HostId)> {
        self.eventually(|| {
            let leads = |it: &(Id, HostId)| self.site.metric(it.1, "cluster_leader") == Some(1);
            self.site.members().into_iter().find(leads).context("no node leads")
        })
    }

    fn metrics(&self, host: HostId) -> Outcome<Metrics> {
        self.site.metrics(host).with_context(|| format!("db-{host} serves no metrics"))
    }

    /// Returns the sum of the metric `name` over all running members.
    fn total(&self, name: &str) -> u64 {
        self.site.members().into_values().filter_map(|host| self.site.metric(host, name)).sum()
    }

    /// Runs a command, which must exit with `code` and print all of `texts`. Returns its output.
    fn expect(&self, command: &str, code: u8, texts: &[&str]) -> Outcome<String> {
        judge(command, self.site.run(0, command), code, texts)
    }

    /// Repeats `check` until it succeeds, for as long as background work may take.
    fn eventually<T>(&self, mut check: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        let start = self.site.world.elapsed();
        loop {
            match (check(), self.site.world.elapsed() - start) {
                (Err(_), waited) if waited < self.settle_timeout => sleep(GLANCE + waited / 4),
                (result, _) => return result,
            }
        }
    }

    /// Runs `check` in an application, and waits for it.
    fn apply<T: Send + 'static>(
        &mut self,
        check: impl FnOnce(&Arc<Site>, Rng) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let rng = self.rng.fork(0);
        Application::start(&self.site, move |site| check(site, rng)).finish()
    }

    /// Starts stopped members as they were, and waits until the cluster is healthy and at rest.
    fn start(&self, hosts: &[HostId]) -> Outcome {
        let site = &self.site;
        hosts.iter().for_each(|&host| site.start(host, &site.host(host, |it| it.line.clone())));
        idle::await_rest(self)?;
        crate::health::check_members(site).map_err(anyhow::Error::msg)
    }

    /// Returns the lines that the node on `host` has logged since `time`.
    fn log(&self, host: HostId, time: Duration) -> Vec<String> {
        let (prefix, mut lines) =
            (format!("{}: ", self.site.machine(host).ip()), self.site.world.log_since(time));
        lines.retain(|line| line.starts_with(&prefix));
        lines
    }

    /// Checks that the node on `host` has logged `text` at least once and at most `max` times since `time`.
    fn expect_log(&self, host: HostId, time: Duration, text: &str, max: usize) -> Outcome {
        let count = self.log(host, time).iter().filter(|line| line.contains(text)).count();
        ensure!((1..=max).contains(&count), "db-{host} has logged `{text}` {count} times");
        Ok(())
    }
}

/// Checks that `command` has exited with `code` and printed all of `texts`. Returns its output.
fn judge(command: &str, ended: crate::site::Outcome, code: u8, texts: &[&str]) -> Outcome<String> {
    let crate::site::Outcome { exit, output } = ended;
    ensure!(
        exit == Exit::Code(code) && texts.iter().all(|text| output.contains(text)),
        "`{command}` ends with {exit:?} and prints {output:?}, expected the code {code} and {texts:?}"
    );
    Ok(output)
}

/// Calls `work` on `count` threads, with the number of each thread. Returns the first error.
fn in_threads(
    site: &Arc<Site>,
    count: u64,
    work: impl Fn(&Site, u64) -> Outcome + Clone + Send + 'static,
) -> Outcome {
    let start = |number| {
        let (site, work) = (Arc::clone(site), work.clone());
        platform::thread::spawn("tester", Box::new(move || work(&site, number)))
    };
    let threads = (0..count).map(start).collect::<Result<Vec<_>, _>>()?;
    threads
        .into_iter()
        .try_for_each(|it| it.join().unwrap_or_else(|it| std::panic::resume_unwind(it)))
}

/// Returns the cells of the row of a table whose first cell is `name`.
fn row<'a>(table: &'a str, name: &str) -> Outcome<Vec<&'a str>> {
    let cells =
        |line: &'a str| Vec::from_iter(line.split("  ").map(str::trim).filter(|it| !it.is_empty()));
    let found = table.lines().map(cells).find(|cells| cells.first() == Some(&name));
    found.with_context(|| format!("{name} has no row in {table:?}"))
}

/// Checks that `found` equals `expected`.
fn same<T: PartialEq<U> + std::fmt::Debug, U: std::fmt::Debug>(
    what: impl std::fmt::Display,
    found: T,
    expected: U,
) -> Outcome {
    ensure!(found == expected, "{what}: found {found:?}, expected {expected:?}");
    Ok(())
}
