//! The table that helps users choose a backend, in Markdown.

use failures::checkers::guarantee::Guarantee;
use failures::suite::{Cell, Verdict};

use crate::catalogue::{BACKENDS, Backend};
use crate::scripts::{Group, SCRIPTS, Script};

/// The first two lines of the table.
pub const HEADER: &str = "| URL | feature | tested setup | a holder fails | the engine crashes or pauses | failover |\n\
    |---|---|---|---|---|---|\n";

/// Returns a line for each backend that has a conclusive verdict in every scenario.
pub fn rows(cells: &[Cell]) -> Vec<String> {
    let row = |backend: &Backend| {
        let Backend { url, feature, setup, .. } = backend;
        let [holder, outage, failover] = [Group::Holder, Group::Outage, Group::Failover]
            .map(|group| result(backend, group, cells));
        Some(format!(
            "| `{url}` | {feature} | {setup} | {} | {} | {} |\n",
            holder?, outage?, failover?
        ))
    };
    BACKENDS.iter().filter_map(row).collect()
}

/// Describes the worst finding in a group of scenarios, whether or not it violates a claim.
fn result(backend: &Backend, group: Group, cells: &[Cell]) -> Option<&'static str> {
    let (mut has_run, mut violated) = (false, Vec::new());
    for Script { scenario, .. } in SCRIPTS.iter().filter(|it| it.group == group) {
        match &cells
            .iter()
            .find(|it| it.implementation == backend.name && it.scenario == *scenario)?
            .verdict
        {
            Verdict::Judged { broken, counterexamples } => {
                has_run = true;
                violated.extend(broken.iter().chain(counterexamples).map(|it| it.guarantee));
            }
            Verdict::CannotTake { .. } => {}
            Verdict::Vacuous { .. } => return None,
        }
    }
    let worst_first = [
        (Guarantee::LeaseExclusion, "**two holders**"),
        (Guarantee::FencedMutualExclusion, "**fencing fails**"),
        (Guarantee::DeadlockFreedom, "**deadlock**"),
        (Guarantee::Availability, "**unavailable**"),
    ];
    let worst = worst_first.iter().find(|(guarantee, _)| violated.contains(guarantee));
    Some(worst.map_or(if has_run { "safe" } else { "not applicable" }, |(_, text)| text))
}
