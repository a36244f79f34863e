//! The settings of `bully`.

use ::bully::{Config, Mode};
use cluster::NodeId;

use super::{Draws, millis};

pub(crate) fn vary(draws: Draws<Config>) -> Draws<Config> {
    let nodes = (1..).take(draws.nodes()).map(NodeId::new);
    // The first order is the reverse of the ids. The second has ties.
    let priorities = [|id| 1_000 - id, |id| id % 2].map(|priority: fn(u32) -> u32| {
        Vec::from_iter(nodes.clone().map(|node| (node, priority(node.get()))))
    });
    // Textbook mode always preempts.
    let preemption: &[_] = if draws.config().mode() == Mode::Guarded { &[false] } else { &[] };
    let mut draws = draws
        .set("heartbeat", &millis([20, 35, 65]), Config::with_heartbeat)
        .set("timeout", &millis([200, 250]), Config::with_timeout)
        .set("answer_wait", &millis([30, 50, 100]), Config::with_answer_wait)
        .set("settle", &millis([0, 50, 150]), Config::with_settle)
        // No scenario lets a clock drift by more than 4 %.
        .set("drift_ppm_max", &[41_000, 150_000], Config::with_drift_ppm_max)
        .set("fast_handover", &[true], Config::with_fast_handover)
        .set("priorities", &priorities, Config::with_priorities)
        .set("preemption", preemption, Config::with_preemption);
    draws.settings.priorities = nodes.map(|node| (node, draws.config.priority(node))).collect();
    draws.settings.prevents_preemption = !draws.config.preemption();
    draws
}
