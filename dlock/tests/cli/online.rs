//! Tests of rolling upgrades, and of changes to the machines of a running cluster.

use std::path::Path;

use clap::{Args, FromArgMatches};
use cluster::cli::MembersArgs;
use dlock::reentrant::LockNode;
use testkit::{Fleet, previous_release};

use crate::DLOCK;

/// Acquires a lock, and asserts that its fencing token exceeds `last`.
#[track_caller]
fn assert_grants(fleet: &Fleet, client: &Path, last: &mut u64) {
    let said = fleet.run(client, "lock --ttl 5s sky -- printenv DLOCK_TOKEN");
    let token = said.lines().next().and_then(|line| line.parse().ok()).expect(&said);
    assert!(token > std::mem::replace(last, token));
}

fn await_voters(fleet: &Fleet, count: usize) {
    fleet.until(Path::new(DLOCK), "status", 0, |said| said.matches(" yes").count() == count);
}

#[test]
fn tokens_increase_through_an_upgrade_and_a_rollback_to_the_previous_release() {
    let (Some(old), new) = (previous_release("dlock"), Path::new(DLOCK)) else { return };
    let (mut fleet, mut token) = (Fleet::reserve(), 0);
    (1..=3).for_each(|id| fleet.start(&old, id, ""));
    await_voters(&fleet, 3);
    for program in [new, &old] {
        for id in 1..=3 {
            fleet.start(program, id, "");
            await_voters(&fleet, 3);
            for client in [new, &old] {
                assert_grants(&fleet, client, &mut token);
            }
        }
    }
}

#[test]
fn machines_join_move_and_leave_while_the_others_run() {
    let (mut fleet, new, mut token) = (Fleet::reserve(), Path::new(DLOCK), 0);
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    assert_grants(&fleet, new, &mut token);
    fleet.start(new, 4, &format!("--nodes {}", fleet.nodes(4)));
    fleet.run(new, &format!("members add 4={}", fleet.address(4)));
    fleet.start(new, 5, &fleet.join(5));
    await_voters(&fleet, 5);
    for id in [1, 1, 2] {
        fleet.run(new, &format!("members forget {id}"));
        fleet.stop(id);
    }
    fleet.stop(5);
    fleet.run(new, &format!("members move 5={}", fleet.address(6)));
    fleet.start(new, 5, &fleet.join(6));
    fleet.stop(4);
    assert_grants(&fleet, new, &mut token);
}

/// Starts three nodes. Only n3, a follower, also lists n4.
fn fleet_with_stray_entry() -> Fleet {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(DLOCK));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    await_voters(&fleet, 3);
    fleet.stop(3);
    assert_grants(&fleet, new, &mut 0);
    fleet.start(new, 3, &format!("--nodes {}", fleet.nodes(4)));
    fleet.run(new, &format!("locks --nodes {}", fleet.address(3)));
    fleet
}

#[test]
fn node_that_only_a_follower_lists_can_be_forgotten() {
    let (fleet, new) = (fleet_with_stray_entry(), Path::new(DLOCK));
    fleet.run(new, "members --timeout 2s forget 4");
    fleet.until(new, &format!("status --nodes {}", fleet.address(3)), 0, |said| {
        !said.contains("n4")
    });
}

#[test]
#[expect(deprecated, reason = "programs written against a release call this method")]
fn deprecated_forget_returns_the_error_of_its_callback() {
    let fleet = fleet_with_stray_entry();
    let line = format!("members --cluster tests --nodes {} forget 4", fleet.nodes(3));
    let command = MembersArgs::augment_args(clap::Command::new("members"));
    let matches = command.try_get_matches_from(line.split(' ')).expect("a valid command line");
    let members = MembersArgs::from_arg_matches(&matches).expect("valid arguments");
    let result = members.run::<LockNode, _>(|_| Ok(()), |node| anyhow::bail!("{node} is needed"));
    assert_eq!(result.map_err(|error| error.to_string()), Err("n4 is needed".to_owned()));
}
