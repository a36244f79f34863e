//! Checks that a backup is either complete, or fails and leaves nothing behind.

use anyhow::ensure;
use machines::Tree;

use super::{Outcome, Tester, judge, same};
use crate::certificates::READER;
use crate::program::Program;
use crate::site::wait;

const DIRECTORY: &str = "/backups";
const FILE: &str = "/backups/maps";

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, terminal) = (tester.site.clone(), tester.site.machine(0));
    let (backup, failed) = (format!("backup {FILE}"), site.program.negative_code());
    terminal.put(DIRECTORY, None);
    tester.expect(&backup, failed, &[FILE])?;
    terminal.put(DIRECTORY, Some(&Tree::empty()));
    terminal.limit_disk(Some(tester.rng.below(2) as u32));
    let refused = tester.expect(&backup, failed, &[FILE]);
    terminal.limit_disk(None);
    refused?;
    if site.has_tls && site.program != Program::Quorum {
        let ended = wait(&site.spawn_as(READER, &backup, &site.contacts(0)));
        judge(&backup, ended, 77, &["lacks the role"])?;
    }
    same("the files after failed backups", terminal.copy(DIRECTORY), Some(Tree::empty()))?;

    let piped = site.begin(0, "backup -");
    judge("backup -", site.finish(&piped), 0, &[])?;
    let file = Tree::File(piped.standard_output());
    terminal.put(FILE, Some(&file));
    tester.expect(&backup, failed, &[FILE, "exists"])?;
    ensure!(terminal.copy(FILE).as_ref() == Some(&file), "a backup overwrites {FILE}");
    let (_, host) = tester.any_member();
    site.machine(host).put("/piped", Some(&file));
    judge("verify", site.run(host, "verify /piped"), 0, &[]).map(drop)
}
