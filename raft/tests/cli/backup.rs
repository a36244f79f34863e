//! Tests of `backup`, `verify` and `restore`.

use std::fs;

use testkit::{ProcessExt, eventually};

use crate::processes::{Nodes, answers, output, raft};

/// Runs `raft` in the directory of `nodes`, checks its exit code, and returns its output.
#[track_caller]
fn check(nodes: &Nodes, words: &str, code: i32) -> String {
    let mut command = raft(words.split(' '));
    command.current_dir(&nodes.directory);
    let (ended, said) = output(command);
    assert_eq!(ended.status.code(), Some(code), "{words}: {said}");
    said
}

fn back_up(nodes: &Nodes) -> String {
    let file = nodes.directory.path().join("file");
    eventually("no backup", || {
        let (is_done, said) = nodes.ask(&["backup", file.to_str().unwrap()]);
        is_done.then_some(said)
    })
}

#[test]
fn restored_cluster_refuses_an_old_node_and_accepts_an_empty_one() {
    let mut nodes = Nodes::start().seeded();
    let long = "x".repeat(1_200_000);
    answers(nodes.fronts[0], &["SET", "long", &long], "+OK");
    assert_eq!(back_up(&nodes), check(&nodes, "verify file", 0));
    answers(nodes.fronts[0], &["SET", "sky", "grey"], "+OK");
    (0..3).for_each(|place| nodes.kill(place));

    (0..2).for_each(|place| fs::remove_dir_all(nodes.data(place)).unwrap());
    let said = check(&nodes, "restore --data 1 --id 1 --voters 1,2,3 --witnesses 2 file", 0);
    let next = said.lines().find_map(|line| line.strip_prefix("on n2, run: raft ")).unwrap();
    check(&nodes, &next.replace("DIR", "2"), 0);
    (0..3).for_each(|place| nodes.boot(place));
    answers(nodes.fronts[0], &["GET", "sky"], "blue");
    assert_eq!(nodes.process(2).wait().code(), Some(2));

    fs::remove_dir_all(nodes.data(2)).unwrap();
    nodes.boot(2);
    eventually("n3 is not renewed", || nodes.ask(&["members", "renew", "3"]).0.then_some(()));
    eventually("n3 does not lead", || nodes.ask(&["transfer", "--to", "3"]).0.then_some(()));
    answers(nodes.fronts[2], &["GET", "long"], &long);
}

#[test]
fn voter_that_a_restore_has_invented_can_be_forgotten() {
    let mut nodes = Nodes::start().seeded();
    back_up(&nodes);
    (0..3).for_each(|place| nodes.kill(place));
    (0..3).for_each(|place| fs::remove_dir_all(nodes.data(place)).unwrap());
    let said = check(&nodes, "restore --data 1 --id 1 --voters 1,2,3,4 file", 0);
    for id in ["2", "3"] {
        let prefix = format!("on n{id}, run: raft ");
        let next = said.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap();
        check(&nodes, &next.replace("DIR", id), 0);
    }
    (0..3).for_each(|place| nodes.boot(place));
    answers(nodes.fronts[0], &["GET", "sky"], "blue");
    assert!(!nodes.ask(&["members", "forget", "5"]).0);
    let (is_done, said) = nodes.ask(&["members", "forget", "4"]);
    assert!(is_done && said.contains("voters=") && !said.contains("nothing was done"), "{said}");
}

#[test]
fn backup_goes_to_standard_output() {
    let nodes = Nodes::start_each(1, |_| Vec::new()).seeded();
    let mut command = raft(["backup", "--cluster", "tests", "--nodes", &nodes.named(), "-"]);
    command.current_dir(&nodes.directory);
    let (ended, _) = output(command);
    fs::write(nodes.directory.path().join("file"), ended.stdout).unwrap();
    assert_eq!(check(&nodes, "verify file", 0), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success() && !nodes.directory.path().join("-").exists());
}

#[test]
fn mistakes_are_reported_and_create_nothing() {
    let mut nodes = Nodes::start_each(1, |_| Vec::new()).seeded();
    back_up(&nodes);
    nodes.kill(0);
    let path = |name| nodes.directory.path().join(name);
    let file = fs::read(path("file")).unwrap();
    fs::write(path("short"), &file[..file.len() - 1]).unwrap();
    let backup = format!("backup --cluster tests --nodes {} --timeout 100ms", nodes.named());
    for (words, code, expected) in [
        (&*format!("{backup} file"), 1, "expected a new file"),
        (&format!("{backup} new"), 69, "new was not written"),
        ("run --cluster tests --id 1 --nodes 1=127.0.0.1:1 --data 1/journal", 1, "use its parent"),
        (&format!("{backup} 1/journal/new"), 1, "is a node's journal"),
        ("restore --data 1/journal --id 1 --voters 1 file", 1, "expected an empty directory"),
        ("recover --id 2 --nodes 1,2 --data 1/journal", 2, "that of n1"),
        ("recover --id 2 --nodes 1,2 --data 1/journal/../journal/.", 2, "that of n1"),
        ("recover --id 1 --nodes 1 --data 1 --skip 1", 1, "is a configuration"),
        ("recover --id 1 --nodes 1 --data 1 --skip 2", 1, "opens a client session"),
        ("verify short", 1, "short: the backup is truncated"),
        ("verify 1/identity", 1, "not a backup"),
        ("restore --data new --id 1 --voters 1 short", 1, "truncated"),
        ("restore --data 1 --id 1 --voters 1 file", 1, "expected an empty directory"),
        ("restore --data new --id 4 --voters 1,2,3 file", 2, "n4, expected a voter"),
        ("restore --data new --id 1 file", 2, "--voters"),
        ("restore --data new --id 2 --lineage 12ab", 2, "16 hexadecimal digits"),
        ("restore --data new --id 2 --lineage 0123456789abcdef file", 2, "cannot be used with"),
    ] {
        let said = check(&nodes, words, code);
        assert!(said.contains(expected) && !path("new").exists(), "{words}: {said}");
    }
    check(&nodes, "recover --id 1 --nodes 1 --data 1/journal --survivors 1", 0);
    nodes.boot(0);
    answers(nodes.fronts[0], &["GET", "sky"], "blue");
}

#[test]
fn restored_directory_refuses_another_id_and_another_program() {
    let mut nodes = Nodes::start_each(1, |_| Vec::new()).seeded();
    back_up(&nodes);
    nodes.kill(0);
    fs::remove_dir_all(nodes.data(0)).unwrap();
    check(&nodes, "restore --data 1 --id 1 --voters 1 file", 0);
    let said = check(&nodes, "run --cluster tests --id 2 --nodes 2=127.0.0.1:0 --data 1", 1);
    assert!(said.contains("a restore for node n1"), "{said}");
    nodes.boot(0);
    answers(nodes.fronts[0], &["GET", "sky"], "blue");

    nodes.kill(0);
    let metadata = nodes.data(0).join("passport");
    let text = fs::read_to_string(&metadata).unwrap().replace("pattern raft", "pattern dlock");
    fs::write(metadata, text).unwrap();
    let said = check(&nodes, "recover --id 1 --nodes 1 --data 1 --survivors 1", 1);
    assert!(said.contains("pattern dlock") && !nodes.data(0).join("recovering").exists(), "{said}");
}
