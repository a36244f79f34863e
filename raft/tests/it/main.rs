//! The integration tests of `raft`, in one binary.

#![allow(clippy::print_stdout)]

mod absurd_parts;
mod arbitrary;
mod awaiting;
mod backup;
mod builder;
mod calls;
mod complaints;
mod configurations;
mod core;
mod counter;
mod departure;
mod durable;
mod durable_machine;
mod earlier_names;
mod ended;
mod evidence;
mod flow;
mod forced;
mod groups;
mod groups_storm;
mod growth;
mod handles;
mod identity;
mod in_vain;
mod interface;
mod journal;
mod levels;
mod longer_list;
mod loyalty;
mod manual_cluster;
mod membership;
mod messages;
mod mit;
mod mock_cluster;
#[cfg(feature = "mutants")]
mod mutants;
#[cfg(all(feature = "metrics", feature = "tracing"))]
mod observe;
mod pacing;
mod paper;
mod partial;
mod prevote;
mod quorum;
mod readiness;
mod reads;
mod recovery;
mod renewal;
mod replication;
mod retention;
mod safety;
mod scripts;
#[cfg(feature = "sqlite")]
mod service;
mod service_calls;
mod service_cluster;
mod service_requests;
mod session_calls;
mod sessions;
mod sim_cluster;
mod sizes;
mod skip;
mod snapshots;
mod spares;
mod storm;
mod tape;
mod threads;
mod transfer;
mod unreadable;
mod wire;
mod wire_groups;
mod witness;
mod witness_sim;

use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Returns the path of `name` in the test data from etcd-io/raft. The data directory is `ETCD_RAFT_DATA` if that
/// variable is set, and otherwise a directory next to this workspace.
fn etcd_data(name: &str) -> PathBuf {
    let beside =
        || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../shared/data/raft-scripts");
    std::env::var_os("ETCD_RAFT_DATA").map_or_else(beside, PathBuf::from).join(name)
}

/// Reports that a test is skipped for lack of data. Panics instead if `CI_REQUIRE_DATA` is set.
fn skipped(path: &Path) {
    let why = format!(
        "etcd-io/raft test data not found at {}; set ETCD_RAFT_DATA to its directory",
        path.display()
    );
    assert!(std::env::var_os("CI_REQUIRE_DATA").is_none(), "{why}");
    // Avoid `println!`, whose output is hidden when the test passes.
    let _ = writeln!(std::io::stderr(), "skipped: {why}");
}
