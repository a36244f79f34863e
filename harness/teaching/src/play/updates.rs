//! Builds the incremental updates for a playground page, in the columnar format of the report pages.

use std::collections::BTreeMap;

use cluster::sim::{TraceEvent, Traced};
use cluster::{NodeId, NodeState, Role, Standing, Timestamp};
use serde_json::{Value, json};

use failures::checkers::guarantee::Guarantee;
use failures::checkers::history::{History, Hold};
use failures::implementation::Implementation;
use failures::report::page::data;
use failures::report::recording::{About, Bands, Finding, Operation, Recording, millis};
use failures::run::{Report, Run};
use failures::scenario::case::Case;
use failures::system::Kept;

use super::assessment::Assessment;
use super::{hash, members};

/// Tracks the part of a run that has been sent to its page.
pub(super) struct Updates {
    implementation: Implementation,
    calls: usize,
    holds: usize,
    accesses: usize,
    bands: Bands,
    /// For each node, the time at which it last became leader, and its epoch (term).
    leaders: BTreeMap<NodeId, (Timestamp, Standing)>,
    /// The first violation of each guarantee.
    findings: Vec<(Guarantee, Value)>,
}

impl Updates {
    pub(super) fn new(implementation: Implementation) -> Self {
        Self {
            implementation,
            calls: 0,
            holds: 0,
            accesses: 0,
            bands: Bands::default(),
            leaders: BTreeMap::new(),
            findings: Vec::new(),
        }
    }

    /// Returns the update for a run in progress.
    pub(super) fn answer(
        &mut self,
        case: &Case,
        run: &mut Run,
        trace: &[TraceEvent],
        met: Option<bool>,
    ) -> Value {
        let now = run.now();
        let data = self.columns(case, now, trace, run.history());
        let unfinished = self.recording(case, now, &[], run.unfinished());
        let kept = kept(case, run);
        json!({
            "now": now.as_nanos(),
            "over": false,
            "hash": run.subject().digest().map(hash),
            "data": data,
            "asks": unfinished.operations,
            "holds": unfinished.holds,
            "kept": kept,
            "findings": self.findings(),
            "met": met,
        })
    }

    /// Returns the final update of a run.
    pub(super) fn end(
        &mut self,
        case: &Case,
        run: &mut Run,
        report: &Report,
        trace: &[TraceEvent],
    ) -> Value {
        let now = Timestamp::ZERO + report.elapsed;
        json!({
            "now": now.as_nanos(),
            "over": true,
            "hash": report.digest.map(hash),
            "data": self.columns(case, now, trace, &report.history),
            "asks": [],
            "holds": [],
            "kept": kept(case, run),
            "findings": self.findings(),
            "met": case.is_met(report),
        })
    }

    /// Records the new violations in `report`.
    pub(super) fn judge(&mut self, case: &Case, report: &Report) {
        let is_known = |it: Guarantee| self.findings.iter().any(|(known, _)| *known == it);
        if report.violations.iter().all(|violation| is_known(violation.guarantee)) {
            return;
        }
        let recording = Recording::of(about(&self.implementation, case), report);
        for finding in &recording.findings {
            if self.findings.iter().all(|(known, _)| *known != finding.guarantee) {
                let rendered = self.finding(&recording, finding);
                self.findings.push((finding.guarantee, rendered));
            }
        }
    }

    fn findings(&self) -> Vec<&Value> {
        self.findings.iter().map(|(_, finding)| finding).collect()
    }

    /// Returns the new events and operations in columnar form.
    fn columns(
        &mut self,
        case: &Case,
        now: Timestamp,
        trace: &[TraceEvent],
        history: &History,
    ) -> Value {
        let unsent = self.take_unsent(history);
        let mut recording = self.recording(case, now, trace, unsent);
        recording.bands = self.bands.until(Timestamp::MAX);
        // A fault that was repaired just now ends at the same time as an active fault, so the page needs a flag.
        let open: Value = recording.bands.iter().map(|band| band.until > now).collect();
        recording.bands.iter_mut().for_each(|band| band.until = band.until.min(now));
        // The page does not draw per-node events.
        recording.events.clear();
        let mut columns = data::columns(&recording);
        columns["open"] = open;
        columns
    }

    fn recording(
        &self,
        case: &Case,
        now: Timestamp,
        trace: &[TraceEvent],
        history: History,
    ) -> Recording {
        let elapsed = now.since(Timestamp::ZERO);
        let report = Report { elapsed, trace: trace.to_vec(), history, ..Report::default() };
        Recording::of(about(&self.implementation, case), &report)
    }

    /// Returns the unsent part of `history`, and marks it as sent.
    pub(super) fn take_unsent(&mut self, history: &History) -> History {
        let unsent = History {
            calls: history.calls[self.calls..].to_vec(),
            holds: history.holds[self.holds..].to_vec(),
            accesses: history.accesses[self.accesses..].to_vec(),
            ..History::default()
        };
        self.calls += unsent.calls.len();
        self.holds += unsent.holds.len();
        self.accesses += unsent.accesses.len();
        unsent
    }

    /// Records trace events. Each event must be passed exactly once, before the `judge` call that covers it.
    pub(super) fn note(&mut self, trace: &[TraceEvent]) {
        self.bands.add(trace);
        for TraceEvent { at, what } in trace {
            let Traced::State { node, state: NodeState::Up(standing), .. } = what else { continue };
            let known = self.leaders.get(node).is_some_and(|(_, it)| it.epoch == standing.epoch);
            if standing.role == Role::Leader && !known {
                self.leaders.insert(*node, (*at, *standing));
            }
        }
    }

    /// Converts `finding` to the page's JSON format.
    fn finding(&self, recording: &Recording, finding: &Finding) -> Value {
        let operations = finding.operations.iter().map(|&index| &recording.operations[index]);
        let holds = finding.holds.iter().map(|&index| &recording.holds[index]);
        let places = finding.nodes.iter().map(|node| node.get() - 1);
        let Assessment { permitted, title, reason } = Assessment::of(&self.implementation, finding);
        json!({
            "guarantee": finding.guarantee.name(),
            "claimed": finding.claimed,
            "permitted": permitted,
            "title": title,
            "reason": reason,
            "sentence": finding.sentence,
            "at": finding.at.unwrap_or(recording.end).as_nanos(),
            "nodes": places.collect::<Vec<_>>(),
            "sides": self.sides(recording, finding),
            "operations": operations.map(|it| (it.process, it.invoked)).collect::<Vec<_>>(),
            "holds": holds.map(|it| (it.lock, it.token)).collect::<Vec<_>>(),
        })
    }

    /// Describes the conflicting holds, operations or leaders in `finding`.
    fn sides(&self, recording: &Recording, finding: &Finding) -> Vec<String> {
        if !finding.holds.is_empty() {
            let holds = finding.holds.iter().map(|&index| &recording.holds[index]);
            return holds.map(hold).collect();
        }
        if !finding.operations.is_empty() {
            let operations = finding.operations.iter().map(|&index| &recording.operations[index]);
            let row = |it: &Operation| {
                format!("{}, from {} to {}", it.text, millis(it.invoked), millis(it.returned))
            };
            return operations.map(row).collect();
        }
        let leader = |node: &NodeId| {
            let (since, standing) = self.leaders.get(node)?;
            Some(format!("{node} leads in {} since {}", standing.epoch, millis(*since)))
        };
        finding.nodes.iter().filter_map(leader).collect()
    }
}

/// Returns the displayed state of each node.
fn kept(case: &Case, run: &mut Run) -> Vec<Vec<Kept>> {
    members(case.nodes).map(|node| run.subject().kept(node)).collect()
}

fn hold(hold: &Hold) -> String {
    let Hold { lock, owner, token, granted, lease_until, .. } = hold;
    let (granted, lease) = (millis(*granted), millis(*lease_until));
    format!(
        "client {owner} holds lock {lock} by token {token} since {granted}; its lease ends at {lease}"
    )
}

fn about<'a>(implementation: &'a Implementation, case: &'a Case) -> About<'a> {
    let claims = case.claims(implementation);
    About { implementation: implementation.name, claims, case, summary: "", replay: String::new() }
}
