//! The rules of the Bully algorithm on a reliable network.

use cluster::NodeId;

use super::script::{Checked, GRACE, Rule, SAMPLE, Script};

const NODES: u32 = 5;

pub(crate) const RULES: &[Rule] = &[
    Rule {
        statement: "Every node follows the highest node while nothing fails.",
        nodes: NODES as usize,
        script: |script| watch(script, NODES, |_, leader| leader == Some(NodeId::new(NODES))),
    },
    Rule {
        statement: "When the leader crashes, only the next highest node takes over.",
        nodes: NODES as usize,
        script: |script| {
            (1..NODES).rev().try_for_each(|highest| {
                script.crash(NodeId::new(highest + 1));
                watch(script, highest, |node, leader| {
                    node.get() == highest || leader != Some(node)
                })?;
                sample(script, highest, |_, leader| leader == Some(NodeId::new(highest)))
            })
        },
    },
];

/// Samples the reported leaders throughout a grace period.
fn watch(
    script: &mut Script,
    highest: u32,
    is_valid: impl Fn(NodeId, Option<NodeId>) -> bool,
) -> Checked {
    (0..GRACE.as_micros() / SAMPLE.as_micros()).try_for_each(|_| {
        script.wait(SAMPLE);
        sample(script, highest, &is_valid)
    })
}

/// Checks the leader that each node up to `highest` reports.
fn sample(
    script: &mut Script,
    highest: u32,
    is_valid: impl Fn(NodeId, Option<NodeId>) -> bool,
) -> Checked {
    for node in (1..=highest).map(NodeId::new) {
        let leader = script.leader(node);
        if !is_valid(node, leader) {
            let leader = leader.map_or_else(|| "no node".to_owned(), |it| it.to_string());
            script.note(format_args!("{node} names {leader} as the leader"));
            return Err(format!("{}, the highest node that is up", NodeId::new(highest)));
        }
    }
    Ok(())
}
