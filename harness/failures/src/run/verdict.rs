//! Turns the history of a run into its report.

use std::collections::BTreeSet;

use cluster::Timestamp;

use super::{Report, Run};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::History;
use crate::checkers::judge;
use crate::implementation::World;
use crate::scenario::case::Case;
use crate::sometimes;

/// The number of lines of each node's output that are appended to a violation.
const OUTPUT_LINES: usize = 8;

impl Run {
    /// Builds the report from the checkers' verdicts on `history` and from the violations that the world observed.
    pub(super) fn report(&self, case: &Case, mut history: History) -> Report {
        let faults = self.nemesis.state.fired;
        let now = self.subject.now();
        history.windows = match case.world {
            // Availability is not required if leaders are made to resign, or if the settings reject calls.
            World::Sim if self.disturbs_leaders || self.settings.limits_service => Vec::new(),
            // A script can delay requests and messages indefinitely.
            World::Sim if self.was_manual => Vec::new(),
            World::Sim => self.nemesis.state.windows(history.healed.unwrap_or(now)),
            // In real time, a slow machine delays responses as often as the cluster does.
            World::Threads | World::Net => Vec::new(),
        };
        let (violations, undecided) = self.judge(&history);
        let served = history.calls.iter().filter(|call| call.served()).count();
        let Case { served_min, faults_min, .. } = *case;
        let vacuous = if served < served_min {
            Some(format!("only {served} calls were served, expected at least {served_min}"))
        } else if faults < faults_min {
            Some(format!("only {faults} faults were injected, expected at least {faults_min}"))
        } else {
            undecided.or_else(|| self.undecided.clone())
        };
        let vacuous = vacuous.map(|why| why + &format_output(&self.subject.said()));
        Report {
            seed: case.seed,
            digest: self.subject.digest(),
            events: self.subject.events(),
            elapsed: now.since(Timestamp::ZERO),
            calls: history.calls.len(),
            served,
            faults,
            violations,
            unasked: self.unasked.clone(),
            vacuous,
            sometimes: sometimes::with_clients(self.subject.sometimes(), &history),
            trace: Vec::new(),
            history,
        }
    }

    /// Returns the first violation of each guarantee, and the reason why a checker was inconclusive, if any.
    fn judge(&self, history: &History) -> (Vec<Violation>, Option<String>) {
        let mut violations = self.subject.violations().to_vec();
        violations.extend_from_slice(&self.violations);
        if let Some(&node) = self.nemesis.state.refused.first() {
            let why = self.subject.refusal(node).map_or_else(String::new, |why| format!(": {why}"));
            let what = format!("{node} refused to start, though nothing had damaged its disk{why}");
            violations.push(Violation::new(Guarantee::Availability, what));
        }
        let (mut judged, undecided) = judge::judge(history, &self.implementation);
        violations.append(&mut judged);
        violations.retain(|violation| self.implementation.judges(violation.guarantee));
        let mut seen = BTreeSet::new();
        violations.retain(|violation| seen.insert(violation.guarantee));
        if !violations.is_empty() {
            let said = format_output(&self.subject.said());
            violations.iter_mut().for_each(|violation| violation.what.push_str(&said));
        }
        (violations, undecided)
    }
}

/// Formats the last lines of each node's output. Returns an empty string if there is no output.
fn format_output(said: &[(cluster::NodeId, String)]) -> String {
    let mut text = String::new();
    for (node, said) in said {
        let lines: Vec<&str> = said.lines().collect();
        for line in &lines[lines.len().saturating_sub(OUTPUT_LINES)..] {
            text.push_str(&format!("\n{node} said: {line}"));
        }
    }
    text
}
