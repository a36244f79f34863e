//! Real nodes whose files are damaged, deleted or cannot be written.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::eventually;

use crate::nodes::Nodes;
use crate::{PATIENT, connect, request, said};

/// The number of values of [`VALUE_BYTES`] that makes a node spill entries to its table and drop them from its log.
const KEYS: usize = 200;
const VALUE_BYTES: usize = 64 << 10;

impl Nodes {
    /// Creates a cluster in which every node uses on-disk storage and replicates all keys.
    fn on_disk(count: usize) -> Self {
        let quorums = format!("--read-quorum {0} --write-quorum {0}", count / 2 + 1);
        let options = format!("{PATIENT} --disk-storage 16 --replication {count} {quorums}");
        Self::new(count, &options)
    }

    fn table(&self, node: usize) -> PathBuf {
        self.data(node).join(format!("table/n{node}"))
    }

    /// Waits until the node exits with an error, and returns its log.
    #[track_caller]
    fn failure(&mut self, node: usize) -> String {
        let (status, log) = self.exit(node);
        assert_eq!(status.code(), Some(1), "{log}");
        assert!(!log.contains("panicked") && !log.contains("Poisoned"), "{log}");
        log
    }

    /// Sets keys to `fill` until a write fails, and returns the number of acknowledged writes.
    fn write(&self, fill: &str) -> usize {
        let stream = connect(self.front(1)).expect("the node listens");
        let (mut replies, value) = (BufReader::new(&stream).lines(), fill.repeat(VALUE_BYTES));
        let set = |key: &usize| {
            let command = request(&[b"SET", format!("{key:03}").as_bytes(), value.as_bytes()]);
            (&stream).write_all(&command).is_ok()
                && replies.next().is_some_and(|reply| reply.is_ok_and(|it| it == "+OK"))
        };
        (0..KEYS).take_while(set).count()
    }

    #[track_caller]
    fn assert_reads(&self, node: usize, keys: usize, fill: &str) {
        let value = fill.repeat(VALUE_BYTES);
        for key in 0..keys {
            let read = eventually("the node does not serve reads", || {
                said(self.front(node), &[&format!("GET {key:03}")])?
                    .pop()
                    .filter(|it| !it.starts_with('-'))
            });
            assert!(read == value, "key {key} is {read:.20}");
        }
    }

    /// Writes all keys with `fill`, and kills the node once its current log segment has been dropped. The node then
    /// depends on its table.
    fn kill_after_spill(&mut self, node: usize, fill: &str) {
        let is_segment = |path: &PathBuf| path.to_string_lossy().contains("journal/segment-");
        let current = files(&self.data(node).join("journal")).into_iter().filter(is_segment).max();
        let current = current.expect("a segment");
        eventually("the log is not compacted", || {
            assert_eq!(self.write(fill), KEYS);
            (!current.exists()).then_some(())
        });
        self.kill(node);
    }
}

/// Returns all files in `directory`, at any depth.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).expect("a directory").map(|it| it.expect("a file").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().expect("cp runs").success());
}

#[test]
fn single_node_with_an_outdated_or_missing_database_or_log_refuses_to_start() {
    let mut nodes = Nodes::on_disk(1);
    nodes.start(1);
    nodes.say(1, &["SET up yes"], &["+OK"]);
    nodes.kill_after_spill(1, "a");
    let (table, old, current) = (nodes.table(1), nodes.data(8), nodes.data(9));
    copy(&table, &old);
    nodes.start(1);
    nodes.say(1, &["GET up"], &["yes"]);
    nodes.kill_after_spill(1, "b");

    fs::rename(&table, &current).expect("rename");
    for expected in ["found none", "the table has lost writes"] {
        nodes.start(1);
        let log = nodes.failure(1);
        assert!(log.contains(expected) && log.contains("no other node has a copy"), "{log}");
        fs::remove_dir_all(&table).expect("removal");
        fs::rename(if old.exists() { &old } else { &current }, &table).expect("rename");
    }
    nodes.start(1);
    nodes.assert_reads(1, KEYS, "b");
    nodes.kill(1);

    fs::remove_dir_all(nodes.data(1).join("journal")).expect("removal");
    nodes.start(1);
    assert!(nodes.failure(1).contains("the only replica of its data, but has no journal"));
    assert!(table.join("0.jnl").exists());
}

#[test]
fn node_with_a_damaged_database_rebuilds_from_its_peers() {
    let mut nodes = Nodes::on_disk(3);
    (1..=3).for_each(|node| nodes.start(node));
    nodes.say(1, &["SET up yes"], &["+OK"]);
    nodes.kill_after_spill(2, "a");
    fs::remove_file(nodes.table(2).join("keyspaces/1/current")).expect("removal");
    nodes.start(2);
    eventually("no rebuild starts", || nodes.log(2).contains("table is unusable").then_some(()));
    nodes.say(2, &["CONSISTENCY all", "GET up"], &["+OK", "yes"]);
    assert!(nodes.table(2).with_extension("old-1").join("0.jnl").exists());
    nodes.kill(1);
    nodes.assert_reads(2, KEYS, "a");
}

#[test]
fn waiting_node_keeps_an_intact_table_that_was_moved_into_its_new_one() {
    let mut nodes = Nodes::on_disk(3);
    (1..=3).for_each(|node| nodes.start(node));
    nodes.say(1, &["SET up yes"], &["+OK"]);
    nodes.kill_after_spill(2, "a");
    [1, 3].into_iter().for_each(|node| nodes.kill(node));
    let (table, saved) = (nodes.table(2), nodes.data(2).join("saved"));
    fs::rename(&table, &saved).expect("rename");
    nodes.start(2);
    eventually("the node does not start", || {
        nodes.log(2).contains("table is missing").then_some(())
    });
    eventually("the node is not up", || nodes.log(2).contains("disk was replaced").then_some(()));
    nodes.stop(2);
    assert!(!table.with_extension("old-1").exists(), "an empty table is kept as the old one");

    fs::rename(&saved, table.join("saved")).expect("rename");
    nodes.start(2);
    let log = nodes.failure(2);
    assert!(log.contains("`saved` is no part of it"), "{log}");
    assert!(table.join("saved/version").exists());
}

#[test]
fn partially_created_database_is_recreated() {
    let mut nodes = Nodes::on_disk(1);
    let created = ["lock", "0.jnl", "version", "keyspaces/0/v0"];
    for count in 1..=created.len() {
        fs::create_dir_all(nodes.table(1).join("keyspaces/0")).expect("creation");
        for name in &created[..count] {
            fs::write(nodes.table(1).join(name), "").expect("write");
        }
        nodes.start(1);
        nodes.say(1, &["SET up yes"], &["+OK"]);
        nodes.kill(1);
        fs::remove_dir_all(nodes.data(1)).expect("removal");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn full_disk_stops_the_node_with_the_cause_and_loses_no_write() {
    let mut nodes = Nodes::on_disk(1);
    nodes.start(1);
    nodes.say(1, &["SET up yes"], &["+OK"]);
    // The background worker writes this manifest after its first flush.
    let manifest = nodes.table(1).join("keyspaces/1/v1");
    std::os::unix::fs::symlink("/dev/full", &manifest).expect("creation");
    let acknowledged = nodes.write("a");
    let log = nodes.failure(1);
    assert!(log.contains("No space left on device") && log.contains("table/n1"), "{log}");
    fs::remove_file(manifest).expect("removal");
    nodes.start(1);
    assert!(acknowledged > 0);
    nodes.assert_reads(1, acknowledged, "a");
}

#[test]
fn idle_node_exits_when_a_file_is_deleted_moved_or_replaced() {
    let mut nodes = Nodes::on_disk(1);
    let (data, moved) = (nodes.data(1), nodes.data(9));
    for (name, is_replaced) in [
        ("passport", false),
        ("passport.lock", false),
        ("journal/segment-00000000000000000001", true),
        ("table/n1", false),
        ("table/n1/0.jnl", true),
        ("", false),
    ] {
        nodes.start(1);
        nodes.say(1, &["SET up yes"], &["+OK"]);
        let path = data.join(name);
        if is_replaced {
            copy(&path, &moved);
            fs::rename(&moved, &path).expect("rename");
        } else {
            fs::rename(&path, &moved).expect("rename");
        }
        let (log, change) =
            (nodes.failure(1), if is_replaced { "replaced" } else { "deleted or moved" });
        assert!(log.contains(&format!("was {change}")) && log.contains(name), "{log}");
        let _ = fs::remove_dir_all(&data);
        let _ = fs::remove_dir_all(&moved).or_else(|_| fs::remove_file(&moved));
    }
}

#[test]
fn new_and_existing_files_are_restricted_to_their_owner() {
    let mut nodes = Nodes::on_disk(1);
    for _ in 0..2 {
        nodes.start(1);
        nodes.say(1, &["SET up yes"], &["+OK"]);
        nodes.kill(1);
        let files = files(&nodes.data(1));
        assert!(files.len() > 8, "{files:?}");
        for path in files.iter().chain(&[nodes.table(1), nodes.data(1).join("journal")]) {
            let mode = path.metadata().expect("the file exists").permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", path.display());
            // Restore the permissions that earlier releases used.
            fs::set_permissions(path, fs::Permissions::from_mode(mode | 0o044)).expect("chmod");
        }
    }
}
