//! Compares the metrics of a node with the tables in `docs/monitoring.md`.

use anyhow::{Context, ensure};

use super::{Outcome, same};
use crate::program::Program;
use crate::telemetry::Metrics;

const MANUAL: &str = include_str!("../../../../docs/monitoring.md");
/// The beginnings of the names that depend on an option, or that appear with their first event.
const OPTIONAL: [&str; 9] = [
    "cluster_certificate_",
    "cluster_diverged",
    "cluster_machine_",
    "cluster_needs_no_leader",
    "cluster_net_refused_",
    "cluster_stamped",
    "raft_call",
    "raft_snapshots_",
    "raft_step_downs",
];

/// Returns the name and the type of each metric that the manual lists for `program`.
fn documented(program: Program) -> Vec<(&'static str, &'static str)> {
    let applies = |section: &&str| {
        let title = section.lines().next().unwrap_or_default();
        title == "All programs" || title.contains(&format!("`{program}`"))
    };
    let rows = MANUAL.split("\n### ").filter(applies).flat_map(str::lines);
    let cells = rows.filter_map(|row| row.strip_prefix("| ")?.split_once(" | "));
    let metrics = cells.flat_map(|(names, rest)| {
        let kind = rest.split(' ').next().unwrap_or_default();
        names.split(", ").map(move |name| (name.trim_matches('`'), kind))
    });
    metrics.filter(|it| ["counter", "gauge", "histogram"].contains(&it.1)).collect()
}

/// Checks that the node has exactly the documented metrics, with their types and labels.
pub(super) fn check(program: Program, id: u32, metrics: &Metrics) -> Outcome {
    let documented = documented(program);
    for sample in &metrics.0 {
        let is_meant = |name: &str| {
            name == sample.name
                || name.strip_suffix("REASON").is_some_and(|it| sample.name.starts_with(it))
        };
        let entry = documented.iter().find(|it| is_meant(it.0));
        let (name, kind) = entry.with_context(|| format!("the manual lacks {sample:?}"))?;
        same(format_args!("the type of {name}"), &*sample.kind, *kind)?;
        for (label, value) in sample.labels.split(',').filter_map(|it| it.split_once('=')) {
            let is_right = match (label, value.trim_matches('"')) {
                ("node", node) => node == format!("n{id}"),
                ("group", group) => ["raft", crate::site::CLUSTER].contains(&group),
                (_, value) => MANUAL.contains(&format!("`{value}`")),
            };
            ensure!(is_right, "{name} has the label {label}={value}");
        }
    }
    let is_missing =
        |name: &str| metrics.get(name).is_none() && !OPTIONAL.iter().any(|it| name.starts_with(it));
    let missing = Vec::from_iter(documented.iter().map(|it| it.0).filter(|it| is_missing(it)));
    ensure!(missing.is_empty(), "the metrics {missing:?} are missing");
    Ok(())
}
