//! The settings of `quorum`.

use ::quorum::{Config, Keyspace, Repair};

use super::tables::SimulatedTables;
use super::{Draws, TRUSTING_DISKS, millis};

/// Values of (N, R, W) for which every write quorum intersects every read quorum and every other write quorum.
const QUORUMS: [(usize, usize, usize); 7] =
    [(2, 1, 2), (3, 1, 3), (3, 2, 3), (3, 3, 2), (4, 2, 3), (5, 3, 3), (5, 2, 4)];

/// Randomizes the settings of a store whose clients use `keyspace`.
pub(crate) fn vary(draws: Draws<Config>, keyspace: Keyspace) -> Draws<Config> {
    let config = draws.config();
    let is_local = config.datacentres().is_empty();
    let overlaps = config.read_quorum() + config.write_quorum() > config.replication();
    let mut quorums = QUORUMS.to_vec();
    quorums.retain(|&(replicas, ..)| is_local && overlaps && replicas <= draws.nodes());
    // Registers are linearizable only with write-back.
    let needs_write_back = keyspace == Keyspace::Register && config.repair() == Repair::WriteBack;
    let repairs: &[_] = match needs_write_back {
        true => &[],
        false => &[Repair::Off, Repair::Off, Repair::Off, Repair::Background],
    };
    let timeouts = [config.timeout() * 4 / 5, config.timeout() * 6 / 5];
    let mut draws = draws
        .set("repair", repairs, Config::with_repair)
        .set("virtual_nodes", &[1, 4, 16], Config::with_virtual_nodes)
        .set("resend_interval", &millis([40, 70]), Config::with_resend_interval)
        .set("probe_interval", &millis([60, 80]), Config::with_probe_interval)
        .set("suspect_after", &millis([200, 250]), Config::with_suspect_after)
        .set("clock_drift_max", &millis([10_000, 60_000]), Config::with_clock_drift_max)
        .set("anti_entropy_interval", &millis([100, 300]), Config::with_anti_entropy_interval)
        .set("hints_max", &[0, 1, 4], Config::with_hints_max)
        .set("hint_bytes_max", &[0, 100], Config::with_hint_bytes_max)
        .set("hint_window", &millis([400, 3_600_000]), Config::with_hint_window)
        .set("hint_replay_batch", &[1, 2], Config::with_hint_replay_batch)
        .set("speculative_reads", &[false, true], Config::with_speculative_reads)
        .set("entry_bytes_max", &[2 << 10, 8 << 10], Config::with_entry_bytes_max)
        .set("stale_bytes_max", &[1 << 10, 4 << 10], Config::with_stale_bytes_max)
        .set(TRUSTING_DISKS, &[true], |config, _| config.trusting_disks())
        .set("tables", &[1, 2, 3], |config, seed| config.with_tables(SimulatedTables::seeded(seed)))
        .set("memory_max", &[1 << 10, 4 << 10], Config::with_memory_max)
        .limit("timeout", &timeouts, Config::with_timeout)
        .limit("operations_max", &[8, 32], Config::with_operations_max)
        .limit("quorums", &quorums, |config, (n, r, w)| config.with_quorums(n, r, w));
    draws.settings.prevents_convergence = draws.config.repair() == Repair::Off;
    draws
}
