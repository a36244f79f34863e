//! Checks that a backup is either complete, or fails and leaves nothing behind on the disk or the leader.

use std::io;
use std::time::Duration;

use anyhow::ensure;
use cluster::call::Caller;
use machines::Tree;
use platform::thread::sleep;
use raft::backup::{Reader, download_from};

use super::{Outcome, Tester, in_threads, judge, same};
use crate::certificates::READER;
use crate::clients::Application;
use crate::program::Program;
use crate::site::{SECOND, wait};

const DIRECTORY: &str = "/backups";
const FILE: &str = "/backups/maps";
/// The number of backups that a leader serves at once.
const DOWNLOADS_MAX: u64 = 4;
/// The time after which a leader has ended a stalled download.
const EXPIRY: Duration = Duration::from_secs(62);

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

/// Abandons as many downloads as the leader of `dlock` allows. It must refuse another backup until they expire.
///
/// The site must have no roles, because its applications may not make backups.
pub(super) fn check_abandoned(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    // An interrupted procedure may have abandoned a download too.
    sleep(EXPIRY);
    site.note(format_args!("# {DOWNLOADS_MAX} backups hang"));
    let downloads: Application = Application::start(&site, |site| {
        in_threads(site, DOWNLOADS_MAX, |site, _| {
            let caller = Caller::<dlock::ServiceNode>::over(site.connect(&site.contacts(0))?);
            Ok(download_from(&caller, 10 * SECOND, Hung).map(drop)?)
        })
    });
    sleep(5 * SECOND);
    drop(downloads);
    tester.expect("backup -", site.program.negative_code(), &["backups are in progress"])?;
    sleep(EXPIRY);
    tester.expect("backup -", 0, &[]).map(drop)
}

/// A file on a disk that hangs.
struct Hung;

impl io::Write for Hung {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        loop {
            sleep(EXPIRY);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
