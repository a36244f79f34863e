//! Checks the commands that change members or leaders, and their refusals.

use anyhow::{Context, ensure};
use platform::thread::sleep;

use super::steady::SteadyClient;
use super::{Outcome, Tester, row, same};
use crate::program::Program;
use crate::site::{CALL_TIMEOUT, Id, SECOND};

/// An id that no node has.
const UNKNOWN: Id = 99;

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let ((id, host), failed) = (tester.any_member(), site.program.negative_code());
    let (address, roster) = (site.address(host), site.wanted_roster());
    // These commands have no effect.
    tester.expect(
        &format!("members add {id}={address}"),
        0,
        &[&format!("n{id} is listed at {address}")],
    )?;
    for taken in [&address, &site.alias(host)] {
        tester.expect(&format!("members add {UNKNOWN}={taken}"), failed, &[taken])?;
    }
    for unusable in ["0.0.0.0:7001", "10.0.0.99:0", "db-99:0"] {
        let refused = site.run(0, &format!("members add {UNKNOWN}={unusable}"));
        ensure!(
            !refused.is_success() && refused.output.contains(unusable),
            "adding {unusable} prints {:?}",
            refused.output
        );
    }
    tester.expect(&format!("members add {id}=db-{UNKNOWN}:7001"), failed, &["move"])?;
    tester.expect(&format!("members move {UNKNOWN}=db-{UNKNOWN}:7001"), failed, &["n99"])?;
    ensure!(
        !site.run(0, &format!("members forget {UNKNOWN} --timeout 1s")).is_success(),
        "an unknown node is forgotten"
    );
    same("the roster", crate::health::roster(&site, host), roster)?;
    // An election interrupts the service of `bully` by design.
    let client =
        (site.program != Program::Bully).then(|| SteadyClient::start(tester, CALL_TIMEOUT, false));
    match site.program {
        _ if site.members().len() < 3 => Ok(()),
        Program::Bully => check_election(tester),
        Program::Raft => check_roles(tester),
        Program::Dlock => check_spare(tester),
        Program::Quorum => check_layout(tester),
    }?;
    client.map(SteadyClient::finish).transpose().context("during the changes")?;
    tester.start(&[])
}

fn check_election(tester: &mut Tester) -> Outcome {
    let members = tester.site.members();
    let voters = Vec::from_iter(members.keys().map(|id| format!("n{id}"))).join(", ");
    let table = tester.expect("voters", 0, &[])?;
    members
        .keys()
        .try_for_each(|id| same("the voters", row(&table, &format!("n{id}"))?[1], &*voters))?;
    tester.expect(&format!("resign {UNKNOWN}"), 2, &[&voters])?;
    if !tester.has_leader() {
        return Ok(());
    }
    let (leader, host) = tester.leader()?;
    let epoch = tester.site.metric(host, "cluster_epoch").unwrap_or(0);
    tester.expect("leader", 0, &[&format!("n{leader} leads, epoch {epoch}\n")])?;
    for follower in members.keys().filter(|&&it| it != leader).take(1) {
        tester.expect(&format!("resign {follower}"), 1, &[&format!("n{leader}")])?;
    }
    tester.expect(&format!("resign {leader}"), 0, &[&format!("n{leader} leads no more")])?;
    let next = tester.expect("leader", 0, &[" leads, epoch "])?;
    ensure!(
        !next.starts_with(&format!("n{leader} ")),
        "the node that has resigned succeeds itself"
    );
    if tester.site.options.contains("--no-preemption") {
        return Ok(());
    }
    tester.eventually(|| same("the leader after its rest", tester.leader()?.0, leader))
}

fn check_roles(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    let (name, count) = (format!("n{id}"), site.members().len() as u64);
    tester.expect(&format!("transfer --to {id}"), 0, &[&format!("{name} leads")])?;
    same("the leader", tester.leader()?, (id, host))?;
    tester.expect(&format!("transfer --to {UNKNOWN}"), 1, &["no such member"])?;
    tester.expect(&format!("members add-learner {id}"), 1, &["use `members demote`"])?;
    tester.expect(&format!("members replace {id} {id}"), 1, &["must be a voter other than"])?;
    let others = Vec::from_iter(site.members().keys().filter(|&&it| it != id).map(Id::to_string));
    let expect_counts = |tester: &Tester, voters: u64, learners: u64| {
        tester.eventually(|| {
            let metrics = tester.metrics(tester.leader()?.1)?;
            let found = ["cluster_voters", "cluster_learners"].map(|it| metrics.get(it));
            same("the voters and learners", found, [Some(voters), Some(learners)])
        })
    };
    if tester.rng.below(2) == 0 {
        tester.expect(&format!("members demote {id}"), 0, &[&format!("learners=({id})")])?;
        expect_counts(tester, count - 1, 1)?;
        if tester.rng.below(2) == 0 {
            // A replacement keeps the role.
            site.stop(host);
            site.empty(host);
            site.start(host, &site.joining_line(id, host));
            tester.eventually(|| same("the learner's readiness", site.is_ready(host), true))?;
            expect_counts(tester, count - 1, 1)?;
        }
        sleep(SECOND);
        let table = tester.expect("status", 0, &[])?;
        ensure!(row(&table, &name)?.concat().ends_with("learner"), "`status` prints {table:?}");
        tester.expect(&format!("transfer --to {id}"), 1, &[])?;
        tester.expect(&format!("members renew {id}"), 1, &["is not a voter"])?;
        tester.expect(&format!("members promote {id}"), 0, &[&format!("{id}:d")])?;
    } else {
        let removal = [format!("remove {id}"), format!("voters {}", others.join(","))];
        let removal = &removal[tester.rng.index(2)];
        tester.expect(&format!("members {removal}"), 0, &[])?;
        expect_counts(tester, count - 1, 0)?;
        tester.expect(&format!("members promote {id}"), 1, &["is not a learner"])?;
        tester.expect(&format!("members replace {} {id}", others[0]), 0, &[&format!("{id}:d")])?;
        expect_counts(tester, count - 1, 0)?;
        tester.expect(&format!("members add {}", others[0]), 0, &[])?;
    }
    expect_counts(tester, count, 0)
}

fn check_spare(tester: &mut Tester) -> Outcome {
    let name = format!("n{}", tester.any_member().0);
    for command in ["remove", "readmit"] {
        tester.expect(&format!("{command} {UNKNOWN}"), 75, &["n99 is not a node"])?;
    }
    for (command, done, counts) in
        [("remove", "does not count any more", "no"), ("readmit", "counts", "yes")]
    {
        tester.expect(&format!("{command} {name}"), 0, &[&format!("{name} {done}")])?;
        tester.eventually(|| {
            let table = tester.expect("status", 0, &[])?;
            same(format_args!("the vote of {name}"), row(&table, &name)?.last(), Some(&counts))
        })?;
    }
    Ok(())
}

fn check_layout(tester: &mut Tester) -> Outcome {
    let (site, (id, _)) = (tester.site.clone(), tester.any_member());
    let (all, before) = (site.member_ids(), tester.expect("layout", 0, &["holds of all keys"])?);
    tester.expect("layout --abort", 1, &["no change is in progress"])?;
    tester.expect(&format!("layout {all},{UNKNOWN}"), 1, &["n99"])?;
    tester.expect(&format!("layout {id}"), 1, &[])?;
    tester.expect(&format!("layout {all}=0"), 2, &["invalid weight"])?;
    tester.expect(&format!("members forget {id} --timeout 1s"), 1, &["layout"])?;
    let preview = tester.expect(&format!("layout --preview {all}=400"), 0, &["will hold"])?;
    same("the layout after a preview", tester.expect("layout", 0, &[])?, before)?;
    let after = tester.expect(&format!("layout {all}=400"), 0, &["400"])?;
    let mut percent = 0_usize;
    for name in site.members().keys().map(|id| format!("n{id}")) {
        let holds = row(&after, &name)?[2];
        same(format_args!("the share of {name}"), holds, row(&preview, &name)?[3])?;
        let cells = row(&preview, &name)?;
        let share = |column: usize| cells[column].trim_end_matches(" %").parse::<usize>();
        let [before, after, fetches] = [share(2)?, share(3)?, share(4)?];
        // A node fetches at least its growth, and only keys that it lacks. Each share is rounded.
        ensure!(
            before + fetches + 1 >= after && before + fetches <= 101 && fetches <= after,
            "{name} fetches a wrong share: {preview}"
        );
        percent += after;
    }
    ensure!(
        percent.abs_diff(100 * site.members_min()) <= site.members().len(),
        "the shares add up to {percent} %"
    );
    Ok(())
}
