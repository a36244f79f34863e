//! Tests of the membership commands.

use testkit::{ProcessExt, Signal, eventually};

use crate::processes::{Nodes, answers};

/// Asserts that the `members` subcommand `wish` succeeds and prints the configuration `members`.
#[track_caller]
pub(crate) fn granted(nodes: &Nodes, wish: &[&str], members: &str) {
    // The leader rejects a change, without effect, while a proposed voter is still starting.
    let (granted, said) = eventually("the voters do not catch up", || {
        let result = nodes.ask(&[&["members"], wish].concat());
        Some(result).filter(|(_, said)| !said.contains("reachable and caught up"))
    });
    assert_eq!((granted, without_disks(&said)), (true, format!("{members}\n")), "{wish:?}");
}

/// Removes the disk ids, as in `1:d5a6`, which differ on every run.
pub(crate) fn without_disks(said: &str) -> String {
    let mut parts = said.split(":d");
    let first = parts.next().unwrap_or_default().to_owned();
    let rest = parts.map(|part| part.trim_start_matches(|it: char| it.is_ascii_hexdigit()));
    first + &rest.collect::<String>()
}

#[track_caller]
fn refused(nodes: &Nodes, wish: &[&str], why: &str) {
    let (granted, said) = nodes.ask(&[&["members"], wish].concat());
    assert!(!granted && said.contains(why), "{wish:?}: {said}");
}

/// Runs each kind of change in turn while the cluster keeps serving.
#[test]
fn every_membership_change_succeeds_while_the_cluster_serves() {
    let mut nodes = Nodes::start_each(4, |_| vec!["--voters".into(), "1,2,3".into()]);
    answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
    refused(&nodes, &["promote", "4"], "(use `members add`): there is no such member");
    refused(&nodes, &["add-learner", "2"], "n2 is a voter (use `members demote`)");
    refused(&nodes, &["replace", "9", "4"], "n9 is not a node of this cluster");
    refused(&nodes, &["replace", "4", "4"], "n4 must be a voter");
    granted(&nodes, &["add-learner", "4"], "voters=(1 2 3) learners=(4)");
    answers(nodes.fronts[3], &["GET", "sky"], "blue");
    eventually("`status` shows no learner", || {
        (nodes.ask(&["status"]).1.matches("guest, learner").count() == 1).then_some(())
    });
    granted(&nodes, &["promote", "4"], "voters=(1 2 3 4)");
    granted(&nodes, &["demote", "4"], "voters=(1 2 3) learners=(4)");
    granted(&nodes, &["remove", "4"], "voters=(1 2 3)");
    granted(&nodes, &["replace", "3", "4"], "voters=(1 2 4)");
    refused(&nodes, &["replace", "33", "4"], "n33 is not a node of this cluster");
    eventually("`status` does not show three voters and a spare", || {
        let said = nodes.ask(&["status"]).1;
        (["voter", "guest, spare"].map(|it| said.matches(it).count()) == [3, 1]).then_some(())
    });
    answers(nodes.fronts[1], &["SET", "sky", "grey"], "+OK");
    granted(&nodes, &["voters", "1,2,3"], "voters=(1 2 3)");
    granted(&nodes, &["add", "4"], "voters=(1 2 3 4)");
    // A node that lost its disk cannot vote until an operator renews it.
    nodes.kill(1);
    std::fs::remove_dir_all(nodes.data(1)).expect("remove");
    nodes.boot(1);
    granted(&nodes, &["renew", "2"], "voters=(1 2 3 4)");
    answers(nodes.fronts[1], &["GET", "sky"], "grey");
    nodes.kill(3);
    std::fs::remove_dir_all(nodes.data(3)).expect("remove");
    nodes.boot(3);
    eventually("`status` shows no replaced node", || nodes.ask(&["status"]).1.find("replaced"));
    granted(&nodes, &["voters", "1,2,3,4"], "voters=(1 2 3 4)");
    // The renewed nodes count: with another node down, all three remaining voters are needed.
    nodes.kill(2);
    answers(nodes.fronts[1], &["SET", "sky", "red"], "+OK");
}

#[test]
fn completed_replacement_can_be_repeated_after_the_old_node_is_forgotten() {
    let nodes = Nodes::start_each(4, |_| vec!["--voters".into(), "1,2,3".into()]);
    answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
    for wish in [&["replace", "3", "4"][..], &["forget", "3"], &["replace", "3", "4"]] {
        let (is_granted, said) = eventually("the voters do not catch up", || {
            let result = nodes.ask(&[&["members"], wish].concat());
            Some(result).filter(|(_, said)| !said.contains("reachable and caught up"))
        });
        assert!(is_granted && without_disks(&said).contains("voters=(1 2 4)"), "{wish:?}: {said}");
    }
}

/// Each command starts at a random node. With twelve commands, at least one starts at the hung node in 99 % of runs.
#[test]
fn hung_member_blocks_neither_a_transfer_nor_its_own_removal() {
    let mut nodes = Nodes::start_with(&["--election-timeout", "1s"]).seeded();
    let leader = nodes.leader();
    let hung = (leader + 1) % 3;
    nodes.process(hung).signal(Signal::STOP);
    let [leader, hung] = [leader, hung].map(|place| (place + 1).to_string());
    for _ in 0..6 {
        for words in [["transfer", "--to", &leader], ["members", "remove", &hung]] {
            let (done, said) = nodes.ask(&words);
            assert!(done, "{words:?}: {said}");
        }
    }
}
