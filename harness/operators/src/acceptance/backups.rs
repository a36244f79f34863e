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
use crate::site::{DATA, SECOND, wait};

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
    (0..4).try_for_each(|_| check_damaged(tester, &bytes))
}

/// Damages the backup `bytes` at random. `verify` must refuse the file, and `restore` must write nothing.
fn check_damaged(tester: &mut Tester, bytes: &[u8]) -> Outcome {
    let (site, (mut bytes, size)) = (tester.site.clone(), (bytes.to_vec(), bytes.len()));
    // Headers and trailers are a small part of a file.
    let near = tester.rng.index(size.min(64));
    let mut offset = [near, size - 1 - near, tester.rng.index(size)][tester.rng.index(3)];
    let kind = tester.rng.below(3);
    match kind {
        0 => bytes[offset] ^= 1 << tester.rng.below(8),
        1 => bytes.truncate(offset),
        _ => (offset, bytes) = (size, bytes.repeat(2)),
    }
    site.note(format_args!("# /damaged has the damage {kind} at byte {offset} of {size}"));
    let host = if site.program.has_log() { site.new_host() } else { 0 };
    site.machine(host).put("/damaged", Some(&Tree::File(bytes)));
    let (verify, failed) = ("verify /damaged", site.program.negative_code());
    let refusal =
        judge(verify, wait(&site.spawn(&site.machine(host), verify)), failed, &["/damaged"])?;
    let number =
        |text: &str| text.split(|it: char| !it.is_ascii_digit()).next()?.parse::<usize>().ok();
    let named = refusal.split_once("at byte ").and_then(|it| number(it.1));
    ensure!(kind != 2 || named == Some(size), "`verify` does not name the byte {size}: {refusal}");
    if site.program.has_log() {
        let restore = format!("restore --data {DATA} --id 1 --voters 1 /damaged");
        judge(&restore, site.run(host, &restore), failed, &["/damaged"])?;
        return same(
            "the journal after a refused restore",
            site.machine(host).copy(&format!("{DATA}/journal")),
            None,
        );
    }
    tester.expect("restore /damaged", failed, &["/damaged"]).map(drop)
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
