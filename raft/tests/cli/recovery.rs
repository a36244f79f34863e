//! Tests of `raft recover`.

use crate::membership::{granted, without_disks};
use crate::processes::{Nodes, answers, output, raft};

/// Two of three nodes are permanently lost. `recover` refuses to modify the survivor while it runs. Once the survivor
/// is stopped, `recover` reports its state and, on request, makes it the only voter. Other nodes can then join.
#[test]
fn survivor_recovers_after_permanent_loss_of_the_majority() {
    let mut nodes = Nodes::start().seeded();
    let (led, said) = nodes.ask(&["transfer", "--to", "1"]);
    assert!(led || nodes.leader() == 0, "{said}");
    for place in [1, 2] {
        nodes.kill(place);
        std::fs::remove_dir_all(nodes.data(place)).expect("remove");
    }
    let data = nodes.data(0);
    let recover_as = |id: &str, words: &[&str]| {
        let mut command = raft(["recover", "--id", id, "--nodes", "1,2,3", "--data"]);
        command.arg(&data).args(words);
        let (output, said) = output(command);
        (output.status.success(), without_disks(&said))
    };
    let recover = |words: &[&str]| recover_as("1", words);
    let (done, said) = recover(&["--survivors", "1"]);
    assert!(
        !done && said.contains("locked, expected nobody else") && said.contains("stop the process"),
        "{said}"
    );
    nodes.kill(0);
    let (done, said) = recover_as("2", &["--go-on-with", "2"]);
    assert!(!done && said.contains("is that of n1, expected that of n2"), "{said}");
    let mut unlisted = raft(["recover", "--id", "1", "--nodes", "2,3", "--data"]);
    unlisted.arg(&data);
    let (ended, said) = output(unlisted);
    assert!(ended.status.code() == Some(2) && said.contains("all nodes, including n1"), "{said}");
    let (done, said) = recover(&[]);
    assert!(done && said.contains("n1 knows term"), "{said}");
    assert!(said.contains("its configuration is voters=(1 2 3)"), "{said}");
    assert!(!said.contains("from now on"), "expected a dry run: {said}");
    let (done, said) = recover(&["--go-on-with", "2"]);
    assert!(!done && said.contains("n1 is not among the nodes to keep"), "{said}");
    let (done, said) = recover(&["--survivors", "1"]);
    assert!(done && said.contains("from now on with voters=(1)\n"), "{said}");
    nodes.boot(0);
    answers(nodes.fronts[0], &["GET", "sky"], "blue");
    answers(nodes.fronts[0], &["SET", "sky", "grey"], "+OK");
    nodes.boot(1);
    granted(&nodes, &["add", "2"], "voters=(1 2)");
    answers(nodes.fronts[1], &["GET", "sky"], "grey");
}

/// The operator must tell a lagging node from one with a snapshot, although both may lack the entry.
#[test]
fn skip_reports_whether_a_node_lags_or_has_the_entry_in_a_snapshot() {
    let mut nodes = Nodes::start_each(3, |place| {
        vec!["--snapshot-every".into(), if place == 2 { "5" } else { "100000" }.into()]
    })
    .seeded();
    nodes.kill(0);
    for number in 0..60 {
        answers(nodes.fronts[1], &["SET", "number", &number.to_string()], "+OK");
    }
    // Such a short log is compacted only by a restart.
    nodes.kill(2);
    nodes.boot(2);
    answers(nodes.fronts[2], &["GET", "number"], "59");
    (1..3).for_each(|place| nodes.kill(place));
    let [lagging, plain, compacted] = [0, 1, 2].map(|place| {
        let id = (place + 1).to_string();
        let mut command =
            raft(["recover", "--id", &id, "--nodes", "1,2,3", "--skip", "40", "--data"]);
        command.arg(nodes.data(place));
        output(command).1
    });
    for (said, finding) in [(&lagging, "only lags"), (&compacted, "snapshot includes")] {
        let count = [&lagging, &plain, &compacted].iter().filter(|it| it.contains(finding)).count();
        assert!(said.contains(finding) && said.contains("ends at") && count == 1, "{said}{plain}");
    }
    assert!(plain.contains("deleted the entry at i40"), "{plain}");
    assert!(!nodes.data(0).join("journal.before-i40").exists(), "the lagging node was changed");
}

/// The files that guard a recovery belong in the node's directory, which the target of a link does not reveal.
#[cfg(unix)]
#[test]
fn journal_outside_its_data_directory_is_refused() {
    let mut nodes = Nodes::start().seeded();
    nodes.kill(0);
    let (link, volume) = (nodes.data(0).join("journal"), tempfile::tempdir().unwrap());
    std::fs::rename(&link, volume.path().join("journal")).unwrap();
    std::os::unix::fs::symlink(volume.path().join("journal"), &link).unwrap();
    let recover = |data: &str| {
        let mut command = raft(["recover", "--id", "1", "--nodes", "1,2,3", "--survivors", "1"]);
        command.args(["--data", data]).current_dir(&link);
        output(command)
    };
    let (ended, said) = recover(".");
    assert!(ended.status.code() == Some(2) && said.contains("this is a journal"), "{said}");
    let (ended, said) = recover(link.to_str().unwrap());
    assert!(ended.status.success() && nodes.data(0).join("lost").exists(), "{said}");
    assert_eq!(std::fs::read_dir(volume.path()).unwrap().count(), 1);
}
