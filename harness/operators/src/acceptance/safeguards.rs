//! Makes the mistakes that the manual lists, each on a new cluster, and requires the documented reaction.
//!
//! The random operator checks only that a mistake does no harm. Most mistakes meet several safeguards, so a broken one can
//! stay hidden behind another. These tests leave the cluster in any state, so they come last.

mod directories;
mod files;
mod founding;
mod layouts;
mod lists;
mod quorums;
mod recoveries;
mod restores;
mod skips;
mod sole_replicas;
mod voters;
mod witnesses;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use machines::{Exit, Process, Tree};
use platform::thread::sleep;

use super::{Outcome, Test, Tester};
use crate::health;
use crate::program::Program;
use crate::site::{DATA, HostId, Id, Site};

/// The time within which a node must refuse a mistake.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which the peers have stored a node's latest state, and a copy of its directory is old.
const AGE: Duration = Duration::from_secs(3);

/// Returns the tests that apply to `site`.
pub(super) fn tests(site: &Site) -> Vec<Test> {
    let [is_bully, is_raft, is_quorum] =
        [Program::Bully, Program::Raft, Program::Quorum].map(|it| site.program == it);
    let has_log = site.program.has_log();
    let all: [(bool, Test); _] = [
        (true, ("a directory of another cluster is handled wrongly", directories::check_foreign)),
        (true, ("a return from a wrong directory is handled wrongly", directories::check_return)),
        (true, ("a deleted identity is handled wrongly", directories::check_identity)),
        (true, ("an edited or damaged file is handled wrongly", files::check)),
        (true, ("a member misses a join", lists::check_missed_join)),
        (true, ("empty nodes disturb a node with data", founding::check_empty_peers)),
        (true, ("`--join` beside a list is handled wrongly", founding::check_seeds)),
        (
            !is_quorum,
            ("a replacement founds a cluster in its second start", founding::check_second_start),
        ),
        (has_log, ("a node with a log passes for an empty one", founding::check_early_stop)),
        (is_raft, ("an empty initial voter founds a cluster", founding::check_sole_founder)),
        (!is_bully, ("a new node takes over a typing error", lists::check_join)),
        (!is_bully, ("a typing error outlasts its correction", lists::check_correction)),
        (true, ("a running node is moved by mistake", lists::check_mistyped_move)),
        (has_log, ("a leader leaves without a successor", lists::check_successors)),
        (has_log, ("a spare reports a forgotten voter", lists::check_spare)),
        (true, ("an edited address is handled wrongly", lists::check_own_address)),
        (!is_bully, ("new addresses beside `--join` are ignored", lists::check_move_of_all)),
        (is_bully, ("an edit of the voters is handled wrongly", voters::check_edits)),
        (is_bully, ("a node that lists only itself leads", voters::check_sole)),
        (has_log, ("a restore is handled wrongly", restores::check)),
        (has_log, ("a recovery beside running nodes is handled wrongly", recoveries::check_rivals)),
        (has_log, ("a recovery on a wrong node is accepted", recoveries::check_survivors)),
        (has_log, ("an old copy cannot be recovered", recoveries::check_old_copy)),
        (has_log, ("a replaced majority gets no remedy", recoveries::check_replaced_majority)),
        (has_log, ("a lost node evicts a survivor", recoveries::check_forgotten)),
        (has_log, ("the id of a lost node cannot be used again", recoveries::check_reused_id)),
        (has_log, ("a mistyped voter cannot be removed", restores::check_unlisted_voter)),
        (is_quorum, ("a layout change cannot be aborted", layouts::check_abort)),
        (is_quorum, ("a layout change does not name the stopped nodes", layouts::check_stopped)),
        (is_quorum, ("a sole replica serves without its journal", sole_replicas::check_journal)),
        (is_quorum, ("a store of the spares goes unnoticed", sole_replicas::check_split)),
        (is_quorum, ("a change of the quorums is handled wrongly", quorums::check)),
        (is_raft, ("a change of a witness is handled wrongly", witnesses::check)),
        (is_raft, ("a deleted command is handled wrongly", skips::check)),
    ];
    // The datacentres would repeat each typing error, and the nodes would refuse that first.
    all.into_iter().filter(|it| it.0 && !site.has_datacentres()).map(|it| it.1).collect()
}

impl Tester {
    /// Switches all machines off, and provides new ones for at least `count` members. Returns these members.
    fn provide(&self, count: usize) -> Vec<(Id, HostId)> {
        let site = &self.site;
        site.note("# all machines are discarded");
        site.hosts(|_| true).into_iter().for_each(|host| self.kill(host));
        let ids = 1..=count.max(site.members_min()) as Id;
        let members = BTreeMap::from_iter(ids.map(|id| (id, site.new_host())));
        let state = &mut *site.state();
        (state.members, state.founder) = (members.clone(), None);
        Vec::from_iter(members)
    }

    /// Like [`provide`](Self::provide), and starts the members, which must log no warning. Returns them in a random order.
    fn found(&mut self, count: usize) -> Outcome<Vec<(Id, HostId)>> {
        let mut members = self.provide(count);
        self.rng.shuffle(&mut members);
        let start = self.site.world.elapsed();
        self.start_listed(&members);
        self.await_health()?;
        let mut log = members.iter().flat_map(|it| self.log(it.1, start));
        // A `quorum` node that boots after its peers have initialized the store cannot tell that its disk is new.
        let is_late =
            |line: &str| self.site.program == Program::Quorum && line.contains("disk was replaced");
        let warning = log.find(|it| (it.contains("WARN") || it.contains("ERROR")) && !is_late(it));
        ensure!(warning.is_none(), "a new cluster logs {warning:?}");
        Ok(members)
    }

    fn start_listed(&self, nodes: &[(Id, HostId)]) {
        nodes.iter().for_each(|&(id, host)| self.site.start(host, &self.site.listing_line(id)));
    }

    fn stop_all(&self, nodes: &[(Id, HostId)]) {
        nodes.iter().for_each(|it| _ = self.site.stop(it.1));
    }

    fn kill(&self, host: HostId) {
        self.site.host(host, |it| {
            it.is_enabled = false;
            it.process.take().inspect(Process::kill);
        });
    }

    /// Waits until the members are healthy, and have stored that state of each other.
    fn await_health(&self) -> Outcome {
        self.eventually(|| health::check_members(&self.site).map_err(anyhow::Error::msg))?;
        sleep(AGE);
        Ok(())
    }

    fn await_ready(&self, host: HostId) -> Outcome {
        self.eventually(|| {
            ensure!(self.site.is_ready(host), "db-{host} is not ready");
            Ok(())
        })
    }

    /// Starts a node with `line`. It must fail, with a message that has all of `texts`.
    fn expect_refusal(&self, host: HostId, line: &str, texts: &[&str]) -> Outcome {
        let node = self.site.start_once(host, line);
        node.wait(REFUSAL_TIMEOUT);
        node.kill();
        let ended = self.site.finish_node(&node);
        let words = ended.output.lines().next_back().unwrap_or_default();
        ensure!(
            matches!(ended.exit, Exit::Code(1..)) && texts.iter().all(|it| words.contains(it)),
            "`{line}` ends with {:?} and {words:?}, expected {texts:?}",
            ended.exit
        );
        Ok(())
    }

    /// Runs an offline command on `host`, which must succeed. Returns its output.
    fn run_on(&self, host: HostId, command: &str) -> Outcome<String> {
        super::judge(command, self.site.run(host, command), 0, &[])
    }

    /// Returns the command that inspects the log of `id`.
    fn inspection(&self, id: Id) -> String {
        format!("recover --data {DATA} --id {id} --nodes {}", self.site.member_ids())
    }

    fn copy_directory(&self, host: HostId) -> Outcome<Tree> {
        self.site.note(format_args!("# {DATA} on db-{host} is copied"));
        self.site.machine(host).copy(DATA).context("no directory")
    }

    fn put_directory(&self, host: HostId, what: &str, directory: &Tree) {
        self.site.note(format_args!("# {DATA} on db-{host} is replaced by {what}"));
        self.site.machine(host).put(DATA, Some(directory));
    }

    fn delete(&self, host: HostId, name: &str) {
        self.site.typed(host, format_args!("rm -r {DATA}/{name}"));
        self.site.machine(host).put(&format!("{DATA}/{name}"), None);
    }

    /// Replaces a member as after a lost disk.
    fn replace(&self, (id, host): (Id, HostId)) -> Outcome {
        self.site.stop(host);
        self.site.empty(host);
        super::disks::rejoin(&self.site, id, host);
        self.await_health()
    }

    /// Starts a further member that knows only the member on `seed`, and returns it.
    fn join_through(&self, seed: HostId) -> (Id, HostId) {
        let site = &self.site;
        let (id, host) = (site.members().len() as Id + 1, site.new_host());
        let line = site.joining_line(id, host).replace(&site.contacts(0), &site.address(seed));
        site.state().members.insert(id, host);
        site.start(host, &line);
        (id, host)
    }
}
