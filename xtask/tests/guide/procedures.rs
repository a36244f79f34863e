//! Checks that every procedure in the operations manual has a drill.

/// Each heading of the manual with its drills. A heading without drills is not a procedure on a running cluster, or has
/// a comment that names the gap.
const HEADINGS: &[(&str, &[&str])] = &[
    ("Options and environment variables", &[]),
    ("Start the nodes", &["found-with-short-list"]),
    ("systemd", &[]),
    ("Kubernetes", &[]),
    ("Settings that must match", &["other-settings", "change-setting"]),
    ("TLS and access control", &[]),
    ("Clocks", &["wrong-clock"]),
    ("Monitoring", &[]),
    ("Disks", &[]),
    ("Disk space", &[]),
    ("A full disk", &[]), // The remedy is a plain restart.
    ("A damaged log", &["emptied-disk"]),
    ("Damaged on-disk storage", &["table-goes-back"]),
    ("Deleted files", &[]),
    ("Permissions", &[]),
    ("A lost machine", &["emptied-disk", "rebuild-with-short-list"]),
    ("An old copy of a directory", &["old-copy"]),
    ("More or fewer machines", &[]),
    ("Add a `raft` node", &["add-machine"]),
    ("Add or remove a `dlock` node", &["add-machine"]),
    ("Add or remove a `bully` node", &["add-machine", "remove-machine"]),
    ("Change the nodes of `quorum`", &["replace-machine", "leave-out-two"]),
    ("Abort a layout change", &["abort-change", "abort-races-completion"]),
    ("Backups", &["restore-backup"]),
    ("Fencing tokens after a restore", &[]), // No drill checks the tokens yet.
    ("A lost majority", &["lost-majority"]),
    ("A command that no node can read", &["skip-command"]),
    ("Upgrades", &["upgrade"]),
];

#[test]
fn every_heading_of_the_operations_manual_is_mapped_to_existing_drills() {
    let manual = std::fs::read_to_string(super::root().join("docs/operations.md")).expect("exists");
    let headings = manual.lines().filter(|line| line.starts_with("##"));
    let headings = Vec::from_iter(headings.map(|line| line.trim_start_matches('#').trim()));
    assert_eq!(headings, Vec::from_iter(HEADINGS.iter().map(|&(heading, _)| heading)));
    let drills = failures::drills::all();
    for name in HEADINGS.iter().flat_map(|&(_, names)| names) {
        assert!(drills.iter().any(|drill| drill.name == *name), "there is no drill {name}");
    }
}
