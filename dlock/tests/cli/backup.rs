//! Tests that restores and recoveries never repeat a fencing token.

use std::fs;
use std::path::Path;
use std::process::Command;

use cluster::{Members, NodeId};
use dlock::LockNode;
use testkit::{Ports, eventually};

use crate::{DLOCK, run};

/// Runs `dlock` in `directory`. Returns its standard output if it succeeds, and otherwise its standard error.
fn dlock(directory: &Path, words: &str) -> Result<String, String> {
    let output =
        Command::new(DLOCK).current_dir(directory).args(words.split(' ')).output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

/// Acquires and releases a lock, and returns its token.
fn token(directory: &Path, target: &str) -> i64 {
    let words = format!("lock {target} sky -- printenv DLOCK_TOKEN");
    eventually("no grant", || dlock(directory, &words).ok()).trim().parse().unwrap()
}

#[test]
fn tokens_of_both_kinds_of_client_increase_across_repeated_restores() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2).expect("free ports"));
    let (root, nodes) = (root.path(), ports.nodes());
    let targets = [format!("--cluster dev --nodes {nodes}"), format!("--url dlock://{nodes}")];
    let start = |name: &str| [1, 2].map(|id| run(id, &nodes, &root.join(format!("{name}{id}"))));
    let mut tokens = Vec::new();
    let mut lock = || tokens.extend(targets.iter().map(|target| token(root, target)));

    let old = start("old");
    lock();
    let taken =
        eventually("no backup", || dlock(root, &format!("backup {} file", targets[0])).ok());
    lock();
    drop(old);
    assert_eq!(dlock(root, "verify file"), Ok(taken));
    for name in ["first", "second"] {
        let said =
            dlock(root, &format!("restore --data {name}1 --id 1 --voters 1,2 file")).unwrap();
        let (_, next) = said.split_once("run: dlock ").unwrap();
        dlock(root, &next.trim().replace("DIR", &format!("{name}2"))).unwrap();
        let _restored = start(name);
        lock();
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[test]
fn recovery_from_a_lagging_survivor_skips_the_lost_tokens() {
    let ports = Ports::reserve(1).expect("free ports");
    let (root, nodes) = (tempfile::tempdir().unwrap(), ports.nodes());
    let (root, target) = (root.path(), format!("--cluster dev --nodes {nodes}"));
    let token_from = |name: &str| {
        let _node = run(1, &nodes, &root.join(name));
        token(root, &target)
    };
    token_from("lost");
    assert!(
        Command::new("cp")
            .current_dir(root)
            .args(["-R", "lost", "lagging"])
            .status()
            .unwrap()
            .success()
    );
    let lost = token_from("lost");
    fs::remove_dir_all(root.join("lost")).unwrap();
    dlock(root, "recover --data lagging --id 1 --nodes 1 --survivors 1").unwrap();
    assert!(token_from("lagging") > lost);
    let released =
        LockNode::survivor(root.join("lagging"), NodeId::new(1), Members::first(1).unwrap());
    assert!(released.is_ok(), "the recovery used a new format");
}
