//! Tests of rolling upgrades, and of adding and removing machines while the cluster runs.

use std::fs;
use std::path::Path;

use testkit::metrics::{scrape, value};
use testkit::{Fleet, eventually, has_roster, previous_release};

use crate::BULLY;

/// Waits until node `id` leads, and returns its epoch.
#[track_caller]
fn epoch(fleet: &Fleet, client: &Path, id: u16) -> u64 {
    // A client that reads the roster also finds a leader that it was not given.
    let line = format!("leader --nodes {id}={}", fleet.address(id));
    let said = fleet.until(client, &line, 0, |said| said.starts_with(&format!("n{id} leads")));
    said.trim().rsplit(' ').next().and_then(|it| it.parse().ok()).expect("an epoch")
}

/// Starts n4, and waits until all nodes count it as a voter.
fn join_fourth(fleet: &mut Fleet, options: &str) {
    let new = Path::new(BULLY);
    fleet.start(new, 4, &format!("{} {options}", fleet.join(4)));
    fleet.until(new, "voters", 0, |said| said.matches("n1, n2, n3, n4").count() == 4);
}

#[test]
fn joined_node_leads_alone_after_all_initial_nodes_are_forgotten() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (1..=3).for_each(|id| fleet.start(new, id, "--priorities 1=5"));
    join_fourth(&mut fleet, "--priorities 1=5");
    let first = epoch(&fleet, new, 1);
    let members = format!("members --nodes {}", fleet.address(4));
    for id in 1..=3 {
        fleet.run(new, &format!("{members} forget {id}"));
        fleet.stop(id);
    }
    fleet.start(new, 4, &format!("{} --priorities 1=5", fleet.join(4)));
    assert!(epoch(&fleet, new, 4) > first);
    fleet.until(new, &format!("{members} forget 4"), 1, |said| said.contains("1 and 1024 voters"));
}

#[test]
fn founders_still_elect_after_join_is_added_to_their_lists() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (2..=3).for_each(|id| fleet.start(new, id, ""));
    let first = epoch(&fleet, new, 3);
    let options = format!("--join {}", fleet.address(2));
    (2..=3).for_each(|id| fleet.start(new, id, &options));
    assert!(epoch(&fleet, new, 3) > first);
}

#[test]
fn founder_that_starts_with_join_after_a_move_names_the_remedy() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (2..=3).for_each(|id| fleet.start(new, id, ""));
    let first = epoch(&fleet, new, 3);
    fleet.run(new, &format!("members move 1={}", fleet.address(4)));
    let health = fleet.front(3);
    fleet.start(new, 3, &format!("--join {} --metrics-addr {health}", fleet.address(2)));
    eventually("the log names no remedy", || {
        fs::read_to_string(fleet.data(3).with_extension("log")).ok()?.find("without `--join`")
    });
    assert_eq!(value(&scrape(health.port()), r#"cluster_catching_up{node="n3"}"#), 1.0);
    fleet.start(new, 3, "");
    assert!(epoch(&fleet, new, 3) > first);
}

#[test]
fn member_lists_only_itself_once_the_others_are_declared_gone() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (1..=3).for_each(|id| fleet.start(new, id, "--priorities 1=5"));
    let first = epoch(&fleet, new, 1);
    (1..=3).for_each(|id| fleet.stop(id));
    let alone = format!("--nodes {}", fleet.nodes(1));
    fleet.start(new, 1, &alone);
    assert!(!fleet.wait(1).success());
    let (log, file) = (fleet.data(1).with_extension("log"), fleet.data(1).join("voters"));
    let log = fs::read_to_string(log).expect("a log");
    assert!(log.contains(&format!("delete {}", file.display())), "{log}");
    fs::remove_file(file).expect("the file exists");
    fleet.start(new, 1, &alone);
    assert!(epoch(&fleet, new, 1) > first);
}

#[test]
fn voters_that_the_previous_release_has_changed_after_a_rollback_are_accepted() {
    let (Some(old), new) = (previous_release("bully"), Path::new(BULLY)) else { return };
    let mut fleet = Fleet::reserve();
    (1..=3).for_each(|id| fleet.start(new, id, "--priorities 1=5"));
    epoch(&fleet, new, 1);
    (1..=3).for_each(|id| fleet.stop(id));
    let alone = format!("--nodes {}", fleet.nodes(1));
    fleet.start(&old, 1, &alone);
    let first = epoch(&fleet, new, 1);
    fleet.start(new, 1, &alone);
    assert!(epoch(&fleet, new, 1) > first);
}

#[test]
fn node_joins_after_a_first_start_with_a_longer_list() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    epoch(&fleet, new, 3);
    fleet.start(new, 4, &format!("--nodes {}", fleet.nodes(4)));
    eventually("n4 does not boot", || {
        fs::read_to_string(fleet.data(4).with_extension("log")).ok()?.find(" up ")
    });
    join_fourth(&mut fleet, "");
}

#[test]
fn wrong_move_of_a_single_node_is_undone_at_its_real_address() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    fleet.start(new, 1, &format!("--nodes {}", fleet.nodes(1)));
    for host in [2, 1] {
        fleet.run(
            new,
            &format!("members --nodes {} move 1={}", fleet.address(1), fleet.address(host)),
        );
    }
    fleet.run(new, &format!("leader --nodes {}", fleet.address(1)));
}

#[test]
fn node_joins_electors_that_have_no_candidates() {
    let mut fleet = Fleet::reserve();
    (1..=3).for_each(|id| fleet.start(Path::new(BULLY), id, "--candidates"));
    join_fourth(&mut fleet, "--candidates");
}

#[test]
fn this_and_the_previous_release_vote_for_each_other_and_voters_change_after_the_upgrade() {
    let (Some(old), new) = (previous_release("bully"), Path::new(BULLY)) else { return };
    let mut fleet = Fleet::reserve();
    (1..=3).for_each(|id| fleet.start(&old, id, ""));
    let first = epoch(&fleet, &old, 3);
    fleet.start(new, 2, "");
    fleet.stop(3);
    let second = epoch(&fleet, &old, 2);
    fleet.stop(1);
    fleet.start(&old, 3, "");
    let third = epoch(&fleet, &old, 3);
    assert!(first < second && second < third, "{first}, {second}, {third}");
    if !has_roster(&old) {
        fleet.until(new, "members forget 1", 1, |said| said.contains("n3 must be up and upgraded"));
    }
    for id in [1, 3] {
        fleet.start(new, id, "");
    }
    join_fourth(&mut fleet, "");
    assert!(epoch(&fleet, &old, 4) > third);
}

#[test]
fn updated_list_after_a_join_keeps_the_node_connected() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    epoch(&fleet, new, 3);
    join_fourth(&mut fleet, "");
    let joined = epoch(&fleet, new, 4);
    fleet.start(new, 1, &format!("--nodes {}", fleet.nodes(4)));
    fleet.stop(4);
    assert!(epoch(&fleet, new, 3) > joined);
}

#[test]
fn updated_list_remains_valid_after_the_forgotten_node_is_added_again() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(BULLY));
    let four = format!("--nodes {}", fleet.nodes(4));
    (1..=4).for_each(|id| fleet.start(new, id, &four));
    let first = epoch(&fleet, new, 4);
    fleet.run(new, "members forget 4");
    let roster = fleet.data(1).join("roster");
    eventually("n1 lists n4", || fs::read_to_string(&roster).ok()?.find("forgotten 4"));
    fleet.start(new, 1, "");
    fleet.run(new, &format!("members add 4={}", fleet.address(4)));
    fleet.until(new, "voters", 0, |said| said.matches("n1, n2, n3, n4").count() == 4);
    fleet.start(new, 1, "");
    fleet.stop(4);
    assert!(epoch(&fleet, new, 3) > first);
}
