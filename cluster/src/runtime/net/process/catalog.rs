//! The types and help texts of metrics. [`Node::gauges`](crate::Node::gauges) returns only names and values.

use self::Kind::{Counter, Gauge};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A value that only increases, until the node restarts.
    Counter,
    Gauge,
}

/// The metrics, named without the prefix `cluster_`. Must match the list in `docs/monitoring.md`.
#[rustfmt::skip]
const METRICS: &[(&str, Kind, &str)] = &[
    // Every node
    ("up", Gauge, "1 if the node runs and responds"),
    ("ready", Gauge, "1 if /ready returns 200"),
    ("leader", Gauge, "1 if the node is the leader"),
    ("epoch", Gauge, "The current epoch or term; 0 in quorum"),
    ("needs_attention", Gauge, "1 while the node has a problem that may need an operator; its log names the problem"),
    ("disk_replaced", Gauge, "1 while the node does not count because its disk was replaced"),
    ("certificate_expiry_timestamp_seconds", Gauge, "When the certificate in use or an intermediate expires, in Unix time"),
    ("certificate_reload_failed", Gauge, "1 while the certificate files cannot be read or used"),
    ("log_lines_dropped_total", Counter, "Log lines that could not be written to standard error"),
    ("net_peers", Gauge, "Peers that the node is connected to"),
    ("net_waiting_bytes", Gauge, "Bytes in the buffers of connections"),
    ("net_unsent", Counter, "Messages to peers dropped for lack of a connection or of buffer space"),
    ("net_unheard", Counter, "Messages from peers dropped for lack of buffer space"),
    // bully, raft and dlock
    ("campaigns", Counter, "Elections in which the node was a candidate"),
    ("abdications", Counter, "Times the node gave up the leadership"),
("needs_no_leader", Gauge, "1 while the node has no candidate"),
    ("messages_dropped", Counter, "Invalid messages that were ignored"),
    // bully
    ("epoch_promised", Gauge, "The highest epoch in which the node has voted"),
    ("reigns", Counter, "Times the node became leader"),
    ("leases_lost", Counter, "Times the lease of the leader expired"),
    ("grants", Counter, "Votes granted"),
    ("requests_for_votes_refused", Counter, "Vote requests refused"),
    ("messages_out_of_date", Counter, "Messages of an earlier epoch or round"),
    // raft and dlock
    ("term", Gauge, "The current term"),
    ("last_index", Gauge, "The index of the last log entry"),
    ("log_entries", Gauge, "An earlier name of cluster_last_index"),
    ("entries_held", Gauge, "Log entries in memory"),
    ("last_term", Gauge, "The term of the last log entry, or 0 on a witness"),
    ("committed", Gauge, "The commit index"),
    ("applied", Gauge, "The index of the last applied entry"),
    ("catching_up", Gauge, "1 while the node follows a leader, but has not caught up since it started"),
    ("non_voter", Gauge, "1 if the node knows that it is a learner or a spare"),
    ("voters", Gauge, "Voters in the configuration"),
    ("learners", Gauge, "Learners in the configuration"),
    ("witnesses", Gauge, "Witnesses in the configuration"),
    ("unlisted_nodes", Gauge, "Nodes that are in the configuration, but not in the roster"),
    ("sessions", Gauge, "Open client sessions"),
    ("session_outputs", Gauge, "Results that sessions keep for retries"),
    ("snapshot_bytes_arrived", Gauge, "Bytes received of the snapshot in transfer"),
    ("leaderships", Counter, "Times the node became leader"),
    ("canvasses", Counter, "Pre-vote rounds started"),
    ("candidates_ignored", Counter, "Votes refused because the node had a live leader"),
    ("votes_withheld", Counter, "Votes refused because the node had not met all initial voters"),
    ("entries_borrowed", Counter, "Entries copied from other voters before an election"),
    ("appends_refused", Counter, "Appends that did not match the log"),
    ("commands_repeated", Counter, "Retried commands that had already been applied"),
    ("snapshots_taken", Counter, "Snapshots taken"),
    ("snapshots_beside_a_transfer", Counter, "Snapshots taken while another was being sent"),
    ("snapshots_begun_to_install", Counter, "Snapshots that the node began to receive"),
    ("snapshots_installed", Counter, "Snapshots received and restored"),
    ("snapshots_unreadable", Counter, "Snapshots that could not be written or restored"),
    ("transfers_resumed", Counter, "Snapshot transfers resumed with another leader"),
    ("impostors_ignored", Counter, "Replies ignored because they came from a copied or outdated disk"),
    ("taken_for_the_other_kind", Counter, "Messages that mistook a witness for a data node, or the reverse"),
    // raft with a durable machine
    ("machine_committed", Gauge, "The index of a durable machine's last commit"),
    ("machine_bytes_downloaded", Gauge, "Bytes received of the snapshot that a durable machine is downloading"),
    ("diverged", Gauge, "1 if a majority agrees on another state than this node's"),
    ("stamped", Gauge, "1 once the commands of an SQLite machine carry the leader's time and follow the current rules"),
    ("diverged_peers", Gauge, "Peers whose durable machine had a different digest than this node's"),
    // dlock
    ("locks", Gauge, "Locks that are held"),
    ("waiters", Gauge, "Clients that wait for a lock"),
    ("last_token", Gauge, "The last fencing token granted"),
    ("requests_in_line", Gauge, "Requests that the node has queued"),
    ("is_voter", Gauge, "1 if the node is a voter"),
    ("counts", Gauge, "An earlier name of cluster_is_voter"),
    ("ticks", Counter, "Log entries written to advance the lease clock"),
    // quorum
    ("keys", Gauge, "Keys stored on the node"),
    ("tombstones", Gauge, "Tombstones stored on the node"),
    ("bytes", Gauge, "Bytes of data stored on the node"),
    ("log_bytes", Gauge, "Bytes in the log"),
    ("hints", Gauge, "Hints held for other nodes"),
    ("operations", Gauge, "Operations that the node is coordinating"),
    ("suspected", Gauge, "Nodes suspected to be down"),
    ("layout", Gauge, "The number of the current layout"),
    ("available_percent", Gauge, "The percentage of keys for which the node has a read and a write quorum"),
    ("layout_changes", Gauge, "1 while the layout is changing"),
    ("unavailable", Counter, "Requests refused because too few replicas were available"),
    ("timeouts", Counter, "Requests that timed out"),
    ("resends", Counter, "Requests sent to a replica again"),
    ("speculations", Counter, "Reads that also asked the spare replicas"),
    ("write_backs", Counter, "Reads that wrote a value back before replying"),
    ("repairs", Counter, "Versions sent to a replica that lacked them"),
    ("hints_replayed", Counter, "Hints delivered"),
    ("hints_dropped", Counter, "Hints discarded"),
    ("collected", Counter, "Tombstones removed"),
    ("restamps", Counter, "Operations in the keyspace latest repeated with a later timestamp"),
    ("clock_refusals", Counter, "Operations refused because of clock drift"),
    ("late", Counter, "Replies that arrived twice, or after their operation"),
    ("dropped", Counter, "Invalid messages that were ignored"),
];

/// Returns the name that is exported beside the misleading name `name`.
pub(super) fn clearer_name(name: &str) -> Option<&'static str> {
    match name {
        "log_entries" => Some("last_index"),
        "counts" => Some("is_voter"),
        _ => None,
    }
}

/// Returns the type and the help text of the metric `cluster_NAME`. Unknown metrics are treated as gauges.
pub(super) fn describe(name: &str) -> (Kind, String) {
    if let Some(reason) = name.strip_prefix("net_refused_") {
        return (Counter, format!("Connections refused or closed for the reason {reason}"));
    }
    match METRICS.iter().find(|(known, ..)| *known == name) {
        Some(&(_, kind, help)) => (kind, help.to_owned()),
        None => (Gauge, format!("The value that the node reports as {}", name.replace('_', " "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_metric_with_its_type() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/monitoring.md");
        let page = std::fs::read_to_string(page).expect("the page exists");
        for (name, kind, _) in METRICS {
            let row = format!("| `cluster_{name}` | {kind:?} |").to_lowercase();
            assert!(page.contains(&row), "{row}");
        }
    }
}
