//! "Restore a cluster"

use anyhow::{Context, ensure};
use machines::{Exit, Tree};

use super::{Outcome, Tester};
use crate::acceptance::same;
use crate::site::{DATA, HostId, Id};

const BACKUP: &str = "/safeguards.backup";

/// Restores into a directory with other files, restores the file twice, and starts a node under another id.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    tester.found(3)?;
    site.machine(0).put(BACKUP, None);
    tester.expect(&format!("backup {BACKUP}"), 0, &[])?;
    let mut members = tester.provide(3);
    tester.rng.shuffle(&mut members);
    let [first, second, third] = [0, 1, 2].map(|it| members[it]);
    let backup = site.machine(0).copy(BACKUP);
    members.iter().for_each(|it| site.machine(it.1).put(BACKUP, backup.as_ref()));
    let command = |id, source: &str| format!("restore --data {DATA} --id {id} {source}");
    let restore =
        |(id, host): (Id, HostId), source: &str| tester.run_on(host, &command(id, source));
    let file = format!("--voters {} {BACKUP}", site.member_ids());

    let occupied = Tree::Directory([("notes".into(), Tree::File(b"text".to_vec()))].into());
    tester.put_directory(first.1, "a directory with another file", &occupied);
    let refused = site.run(first.1, &command(first.0, &file));
    ensure!(matches!(refused.exit, Exit::Code(1..)), "a restore accepts an occupied directory");
    same(
        "the directory after a refused restore",
        site.machine(first.1).copy(DATA),
        Some(occupied),
    )?;
    site.empty(first.1);

    let printed = restore(first, &file)?;
    let lineage = printed.trim().rsplit_once("--lineage ").context("no lineage is printed")?.1;
    let lineage = format!("--lineage {lineage}");
    restore(second, &lineage)?;
    restore(third, &file)?;
    let as_other = format!("{} --listen 0.0.0.0:7001", site.listing_line(first.0));
    tester.expect_refusal(second.1, &as_other, &[&format!("a restore for node n{}", second.0)])?;
    tester.start_listed(&[first, second]);
    tester.expect_refusal(third.1, &site.listing_line(third.0), &["different restores"])?;
    site.empty(third.1);
    restore(third, &lineage)?;
    tester.start_listed(&[third]);
    tester.await_health()
}
