//! Checks that a healthy cluster serves every call, without detours and without growing.

use std::sync::Arc;

use anyhow::ensure;
use machines::Tree;

use super::{Outcome, Tester, idle, in_threads, same};
use crate::clients::{Application, Connection};
use crate::program::Program;
use crate::site::{DATA, HostId, SECOND, Site};

const THREADS: u64 = 6;
const ROUNDS: u64 = 60;
/// The size of a value. The calls write 2.9 MB to `THREADS` keys.
const WIDTH: usize = 8 << 10;
/// The most by which a journal may grow. It keeps spare segments, and the entries since its last snapshot.
const GROWTH_MAX: usize = 2 << 20;
/// The largest `--snapshot-every` that a site has.
const SNAPSHOT_EVERY_MAX: u64 = 128;
/// The counters of events that need a fault.
const TROUBLE: &str = "campaigns abdications leases_lost unavailable timeouts clock_refusals dropped messages_dropped \
    net_unsent net_unheard impostors_ignored";

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    if site.options.contains("--candidates") {
        return Ok(());
    }
    let hosts = Vec::from_iter(site.members().into_values());
    let trouble = |tester: &Tester| {
        Vec::from_iter(TROUBLE.split(' ').map(|it| (it, tester.total(&format!("cluster_{it}")))))
    };
    let requests = |tester: &Tester, outcome| {
        let count = |&host| Ok(tester.metrics(host)?.labelled("cluster_requests_total", outcome));
        hosts.iter().map(count).sum::<Outcome<u64>>()
    };
    let sizes = Vec::from_iter(hosts.iter().map(|&it| journal_size(&site, it)));
    let (before, start) = (trouble(tester), site.world.elapsed());
    let (answered, redirected) = (requests(tester, "answered")?, requests(tester, "redirected")?);
    site.note(format_args!("# {THREADS} threads make {ROUNDS} calls each"));
    tester.apply(|site, mut rng| {
        let (connection, name) = (Arc::new(Connection::open(site, &site.contacts(0))?), rng.next());
        connection.touch(site, &format!("load-{name:x}"), 1)?;
        let begun = platform::now();
        in_threads(site, THREADS, move |site, number| {
            let key = format!("load-{name:x}-{number}");
            (0..ROUNDS).try_for_each(|_| connection.touch(site, &key, WIDTH))
        })?;
        let mean = platform::since(begun) / ROUNDS as u32;
        ensure!(mean < SECOND / 4, "a call takes {mean:?} on average");
        Ok(())
    })?;
    same("the counters of faults", trouble(tester), before)?;
    let mut warnings = site.world.log_since(start);
    warnings.retain(|it| it.contains("WARN") || it.contains("ERROR"));
    // A single call may well take a second on a slow link.
    let millis = |line: &str| line.split_once("elapsed_ms=")?.1.trim().parse::<u64>().ok();
    warnings.retain(|it| !it.contains("slow call") || millis(it) < Some(1000));
    same("the warnings of the nodes and the clients", warnings, [""; 0])?;
    let answered = requests(tester, "answered")? - answered;
    ensure!(answered >= THREADS * ROUNDS, "the nodes count {answered} answered requests");
    let redirected = requests(tester, "redirected")? - redirected;
    ensure!(redirected <= 2 * hosts.len() as u64, "the nodes redirect {redirected} requests");
    if [Program::Raft, Program::Quorum].contains(&site.program) {
        check_growth(tester, &hosts, &sizes)?;
    }
    // A majority sets the pace, so a node with a slow disk may be far behind.
    idle::await_rest(tester).map(drop)
}

/// Checks that the journals on `hosts` have grown only a little beyond their earlier `sizes`.
fn check_growth(tester: &Tester, hosts: &[HostId], sizes: &[usize]) -> Outcome {
    let site = &tester.site;
    tester.eventually(|| {
        // A snapshot that began during the load may have outlasted it, so further entries must cause another one.
        let trickle = Application::start(site, |site| {
            let (connection, key) = (
                Connection::open(site, &site.contacts(0))?,
                format!("trickle-{:x}", platform::random()),
            );
            (0..SNAPSHOT_EVERY_MAX).try_for_each(|_| connection.touch(site, &key, 1))
        });
        trickle.finish()?;
        if site.options.contains("--disk-storage") {
            let stored = |&host: &HostId| site.machine(host).copy(&format!("{DATA}/table"));
            let has_keys = hosts.iter().filter_map(stored).any(|it| contains(&it, b"load-"));
            ensure!(has_keys, "no value has moved to the on-disk storage");
        }
        hosts.iter().zip(sizes).try_for_each(|(&host, &before)| {
            let after = journal_size(site, host);
            ensure!(
                after <= before + GROWTH_MAX,
                "the journal on db-{host} grows from {before} to {after} bytes"
            );
            Ok(())
        })
    })
}

fn journal_size(site: &Site, host: HostId) -> usize {
    site.machine(host).copy(&format!("{DATA}/journal")).map_or(0, |it| it.size())
}

/// Returns `true` if a file in `tree` contains `text`.
fn contains(tree: &Tree, text: &[u8]) -> bool {
    match tree {
        Tree::File(bytes) => bytes.windows(text.len()).any(|it| it == text),
        Tree::Directory(entries) => entries.values().any(|it| contains(it, text)),
        _ => false,
    }
}
