//! "Restore a cluster"

use anyhow::{Context, ensure};
use machines::{Exit, Tree};

use super::{Outcome, Tester};
use crate::acceptance::same;
use crate::site::{DATA, HostId, Id};

const BACKUP: &str = "/safeguards.backup";

/// Backs up a new cluster, and returns new machines with that file, in a random order.
fn provide_with_backup(tester: &mut Tester) -> Outcome<[(Id, HostId); 3]> {
    let site = tester.site.clone();
    tester.found(3)?;
    site.machine(0).put(BACKUP, None);
    tester.expect(&format!("backup {BACKUP}"), 0, &[])?;
    let mut members = tester.provide(3);
    tester.rng.shuffle(&mut members);
    let backup = site.machine(0).copy(BACKUP);
    members.iter().for_each(|it| site.machine(it.1).put(BACKUP, backup.as_ref()));
    Ok([0, 1, 2].map(|it| members[it]))
}

fn command(id: Id, source: &str) -> String {
    format!("restore --data {DATA} --id {id} {source}")
}

/// Returns the option for the other nodes that the first restore has `printed`.
fn lineage_option(printed: &str) -> Outcome<String> {
    let lineage = printed.trim().rsplit_once("--lineage ").context("no lineage is printed")?.1;
    Ok(format!("--lineage {lineage}"))
}

/// Restores with a further voter that no list names. The nodes must report it, and `members forget` must remove it.
pub(super) fn check_unlisted_voter(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), provide_with_backup(tester)?);
    let [(id, host), others @ ..] = members;
    let file = format!("--voters {},9 {BACKUP}", site.member_ids());
    let lineage = lineage_option(&tester.run_on(host, &command(id, &file))?)?;
    for (id, host) in others {
        tester.run_on(host, &command(id, &lineage))?;
    }
    tester.start_listed(&members);
    members.iter().try_for_each(|it| tester.await_ready(it.1))?;
    same("the unlisted nodes", site.metric(host, "cluster_unlisted_nodes"), Some(1))?;
    tester.expect("members forget 9", 0, &[])?;
    tester.eventually(|| same("the unlisted nodes", tester.total("cluster_unlisted_nodes"), 0))?;
    tester.await_health()
}

/// Restores into a directory with other files, restores the file twice, and starts a node under another id.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, [first, second, third]) = (tester.site.clone(), provide_with_backup(tester)?);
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

    let lineage = lineage_option(&restore(first, &file)?)?;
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
