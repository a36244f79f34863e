//! Checks that every procedure in the operations manual has a drill or a scenario.

use failures::drills::{self, Drill};
use failures::implementation::World;
use failures::scenario::Scenario;

use Coverage::{NoProcedure, Suite, Test};

/// The drill, scenario or test that covers a section of the manual.
enum Coverage {
    /// A drill or scenario, which must exist for each of these implementations.
    Suite(&'static str, &'static [&'static str]),
    /// The name and file of a test. The suite has no service manager.
    Test(&'static str, &'static str),
    /// The section has no steps to perform on a cluster.
    NoProcedure,
}

const ALL: &[&str] = &["bully", "raft", "dlock", "quorum"];
const LOGS: &[&str] = &["raft", "dlock"];
const STORES: &[&str] = &["raft", "dlock", "quorum"];
const QUORUM: &[&str] = &["quorum"];

/// The headings of the manual, in order. A heading may have several rows.
const HEADINGS: &[(&str, Coverage)] = &[
    ("Options and environment variables", NoProcedure),
    ("Start the nodes", Suite("first-election", ALL)),
    ("Start the nodes", Suite("found-with-short-list", QUORUM)),
    (
        "systemd",
        Test(
            "node_notifies_systemd_of_readiness_leader_and_shutdown",
            "bully/tests/cli/machine.rs",
        ),
    ),
    ("Kubernetes", Test("options_of_the_kubernetes_manifest_are_valid", "raft/tests/cli/nodes.rs")),
    ("Settings that must match", Suite("other-settings", ALL)),
    ("Settings that must match", Suite("change-setting", ALL)),
    ("Change N, R or W of `quorum`", Suite("change-quorums", QUORUM)),
    ("TLS and access control", Suite("renew-certificates", STORES)),
    ("Roles", Suite("enforce-roles", STORES)),
    ("Roles", Test("command_without_its_role_exits_with_77", "raft/tests/cli/online.rs")),
    ("Clocks", Suite("wrong-clock", QUORUM)),
    ("Disks", NoProcedure),
    ("Disk space", NoProcedure),
    ("A full disk", Suite("enlarge-disks", ALL)),
    ("A damaged log", Suite("damaged-log", ALL)),
    ("Damaged on-disk storage", Suite("table-goes-back", QUORUM)),
    ("Damaged on-disk storage", Suite("put-table-back", QUORUM)),
    ("Deleted files", NoProcedure),
    ("Permissions", NoProcedure),
    ("A lost machine", Suite("emptied-disk", ALL)),
    ("A lost machine", Suite("renew-lost-machine", LOGS)),
    ("A lost machine", Suite("rebuild-waits", QUORUM)),
    ("A lost machine", Suite("rebuild-with-short-list", QUORUM)),
    ("An old copy of a directory", Suite("old-copy", ALL)),
    ("An old copy of a directory", Suite("accept-old-copies", QUORUM)),
    (
        "A directory of another cluster",
        Test("operator_finds_a_directory_of_an_earlier_cluster", "harness/operators/tests/it.rs"),
    ),
    ("More or fewer machines", Suite("add-machine", &["bully", "raft", "dlock"])),
    ("Add a machine", Suite("join-cluster", LOGS)),
    ("Add a machine", Suite("join-and-leave", ALL)),
    ("Remove a machine", Suite("join-and-leave", ALL)),
    ("Remove a machine", Suite("remove-machine", &["bully", "dlock"])),
    ("Change an address", Suite("change-address", ALL)),
    ("Change the nodes of `quorum`", Suite("replace-machine", QUORUM)),
    ("Change the nodes of `quorum`", Suite("leave-out-two", QUORUM)),
    ("Change the nodes of `quorum`", Suite("change-weights", QUORUM)),
    ("Change the nodes of `quorum`", Suite("move-zone", QUORUM)),
    ("Abort a layout change", Suite("abort-change", QUORUM)),
    ("Abort a layout change", Suite("abort-races-completion", QUORUM)),
    ("A lost majority", Suite("lost-majority", LOGS)),
    ("A command that no node can read", Suite("skip-command", &["raft"])),
];

/// The procedures that have their own pages.
const PAGES: &[(&str, Coverage)] = &[
    ("Backups", Suite("restore-backup", STORES)),
    ("Backups", Suite("online-backup", LOGS)),
    ("Backups", Suite("restore-again", LOGS)),
    ("Upgrades", Suite("upgrade", ALL)),
    ("Upgrades", Suite("rolling-restart", LOGS)),
    ("Upgrades", Test("cluster_is_upgraded_grows_and_shrinks", "raft/tests/cli/online.rs")),
    ("Mixed releases and rollbacks", Test("upgrade_is_rolled_back", "raft/tests/cli/online.rs")),
];

fn read(path: &str) -> String {
    std::fs::read_to_string(super::root().join(path)).expect(path)
}

#[test]
fn every_heading_of_the_operations_manual_is_in_the_coverage_list() {
    let manual = read("docs/operations.md");
    let headings = manual.lines().filter(|line| line.starts_with("##"));
    let headings = Vec::from_iter(headings.map(|line| line.trim_start_matches('#').trim()));
    let mut listed = Vec::from_iter(HEADINGS.iter().map(|&(heading, _)| heading));
    listed.dedup();
    assert_eq!(headings, listed);
}

#[test]
fn every_procedure_is_exercised_for_each_of_its_implementations() {
    for (heading, coverage) in HEADINGS.iter().chain(PAGES) {
        match *coverage {
            Suite(name, implementations) => {
                for &one in implementations {
                    let matches = |drill: &Drill| drill.name == name && drill.implementation == one;
                    let exists = drills::all().iter().any(matches)
                        || Scenario::named(name).is_some_and(|it| it.applies_to(one, World::Sim));
                    assert!(exists, "{heading}: {one} has no drill or scenario {name}");
                }
            }
            Test(name, path) => assert!(read(path).contains(name), "{path} has no test {name}"),
            NoProcedure => {}
        }
    }
}

#[test]
fn every_drill_is_documented() {
    let page = read("docs/judging.md");
    for Drill { name, .. } in drills::all() {
        assert!(page.contains(&format!("`{name}`")), "docs/judging.md omits the drill {name}");
    }
}
