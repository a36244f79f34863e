//! Command lines that differ from the site's in one of the "Settings that must match".

use cluster::Rng;

use crate::program::Program;
use crate::site::{Site, WITHOUT};

/// Returns `line` with another value of a random setting, and a part of that setting's name.
pub(crate) fn with_other_setting(site: &Site, line: &str, rng: &mut Rng) -> (String, &'static str) {
    let variants = variants(site);
    let [added, omitted, name] = variants[rng.index(variants.len())];
    (format!("{line} {added}{WITHOUT}{omitted}"), name)
}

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
            let write_quorum =
                if has("--write-quorum 1") { "--write-quorum 1" } else { "--write-quorum 3" };
            let mut all = vec![
                ["--value-max 2", "", "max"],
                ["--read-quorum all", "--read-quorum 3", "read"],
                ["--write-quorum all", write_quorum, "write"],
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
