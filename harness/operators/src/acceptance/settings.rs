//! "Settings that must match"

use super::{Outcome, Tester, judge};
use crate::program::Program;
use crate::site::{Site, WITHOUT, wait};

/// Returns options that differ from the site's, each with the option that it replaces and the name of the setting.
fn variants(site: &Site) -> Vec<[&'static str; 3]> {
    const ELECTION: [&str; 2] = ["--election-timeout 900ms", "--election-timeout 750ms"];
    let has = |option| site.options.contains(option);
    match site.program {
        Program::Bully => vec![["--timeout 900ms", "--timeout 1s", "timeout"]],
        Program::Raft if has("--lease-reads") => {
            vec![["", "--lease-reads", "lease"], [ELECTION[0], ELECTION[1], "lease"]]
        }
        Program::Raft => vec![["--lease-reads", "", "lease"]],
        Program::Dlock => {
            vec![[ELECTION[0], ELECTION[1], "election-timeout"], ["--ttl-default 7s", "", "ttl"]]
        }
        Program::Quorum => {
            let mut all = vec![
                ["--value-max 2", "", "max"],
                ["--read-quorum all", "--read-quorum 3", "read"],
                ["--write-quorum all", "--write-quorum 3", "write"],
            ];
            all.extend(has("--redis-keyspace cell").then_some([
                "",
                "--redis-keyspace cell",
                "keyspace",
            ]));
            all
        }
    }
}

/// Restarts a node with another setting. It must exit and name the setting, and its peers must name it too.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    let variants = variants(&site);
    let [added, omitted, name] = variants[tester.rng.index(variants.len())];
    site.stop(host);
    let line = format!("{} {added}{WITHOUT}{omitted}", site.host(host, |it| it.line.clone()));
    site.typed(host, format_args!("{} run {line}", site.program));
    let (start, ended) = (site.world.elapsed(), wait(&site.spawn_node(&site.machine(host), &line)));
    judge(&line, ended, 2, &[name, "correct the options of this node"])?;
    let peers = site.members().into_values().filter(|&it| it != host);
    let mut logged = peers.flat_map(|it| tester.log(it, start));
    anyhow::ensure!(
        logged.any(|it| it.contains("differs") && it.contains(name)),
        "no peer logs that `{name}` differs"
    );
    tester.start(&[host])
}
