//! Checks that a backup is either complete, or fails and leaves nothing behind.

use std::io;

use anyhow::ensure;
use machines::Tree;
use raft::backup::Reader;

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
    let report = judge("backup -", site.finish(&piped), 0, &[])?;
    let bytes = piped.standard_output();
    let file = Tree::File(bytes.clone());
    terminal.put(FILE, Some(&file));
    tester.expect(&backup, failed, &[FILE, "exists"])?;
    ensure!(terminal.copy(FILE).as_ref() == Some(&file), "a backup overwrites {FILE}");
    let (_, host) = tester.any_member();
    site.machine(host).put("/piped", Some(&file));
    let summary = judge("verify", site.run(host, "verify /piped"), 0, &[])?;
    if site.program.has_log() {
        ensure!(report.contains(summary.trim()), "`backup` reports another file than {summary:?}");
        let mut state = Reader::new(&bytes[..], &site.program.to_string())?;
        let size = io::copy(&mut state, &mut io::sink())?;
        ensure!(summary.starts_with(&format!("{size} bytes ")), "{size} bytes give {summary:?}");
    }
    Ok(())
}
