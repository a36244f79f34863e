//! Runs the scripts on a backend, and has the suite's checkers judge each history.

use std::fmt::Write as _;

use failures::checkers::guarantee::{Guarantee, Violation};
use failures::checkers::judge as checkers;
use failures::implementation::{Implementation, Setting, World};
use failures::scenario::Scenario;
use failures::suite::{Cell, Finding, SPAN_NET, Totals, Verdict};
use failures::system::SystemUnderTest;

use crate::catalogue::{Backend, Topology};
use crate::run::{Run, Stop};
use crate::scripts::{Group, SCRIPTS, Script};

/// The number of times that a vacuous run is repeated. A run that violates a claim is never repeated.
const RETRIES: usize = 2;
/// The number of lines of each process's log in the report of a failure.
const LOG_LINES: usize = 4;

/// Runs `backend` through those of `scenarios` that apply to backends. Passes a line about each run to `note`.
pub fn judge(
    backend: &Backend,
    scenarios: &[Scenario],
    seed: u64,
    note: &dyn Fn(&str),
) -> Vec<Cell> {
    let implementation = backend.implementation();
    let mut runner = Runner { implementation, topology: backend.topology, seed, idle: None };
    let cell = |script: &Script| {
        let name = format!("{} × {}", backend.name, script.scenario);
        let mut cell = runner.cell(script);
        for _ in 0..RETRIES {
            let Verdict::Vacuous { why, .. } = &cell.verdict else { break };
            note(&format!("retrying {name}: {why}"));
            cell = runner.cell(script);
        }
        if let Totals { runs: 1.., served, calls, elapsed, .. } = cell.totals {
            let result = if cell.failed() { "FAILED" } else { "passed" };
            note(&format!("{name}: {result}, {served} of {calls} calls served in {elapsed:.0?}"));
        }
        cell
    };
    SCRIPTS
        .iter()
        .filter(|script| scenarios.iter().any(|it| it.name == script.scenario))
        .map(cell)
        .collect()
}

struct Runner {
    implementation: Implementation,
    topology: Topology,
    seed: u64,
    /// The deployment of the previous run, if it is intact. Starting an engine costs more than a run.
    idle: Option<Box<dyn SystemUnderTest>>,
}

impl Runner {
    fn cell(&mut self, script: &Script) -> Cell {
        let (verdict, totals) = self.run(script);
        let unasked =
            (script.group != Group::Holder).then_some((Guarantee::DeadlockFreedom, totals.runs));
        let cell = Cell {
            implementation: self.implementation.name,
            scenario: script.scenario,
            world: World::Net,
            verdict,
            beyond: false,
            totals,
            unasked: unasked.into_iter().collect(),
            coverage: Default::default(),
            nodes: None,
            span: SPAN_NET,
            shown: None,
        };
        if cell.failed() || script.group == Group::Failover && self.topology.has_standby() {
            self.idle = None;
        }
        cell
    }

    fn run(&mut self, script: &Script) -> (Verdict, Totals) {
        let Self { topology, seed, .. } = *self;
        if script.needs_servers && topology == Topology::Serverless {
            return (Verdict::CannotTake { why: "it has no server".to_owned() }, Totals::default());
        }
        if script.cuts_clients && topology == Topology::DiscoveredStandby {
            let why = "its clients learn addresses that bypass the relays".to_owned();
            return (Verdict::CannotTake { why }, Totals::default());
        }
        let setting = Setting::new(World::Net, self.implementation.nodes, seed);
        let subject =
            match self.idle.take().map_or_else(|| (self.implementation.start)(&setting), Ok) {
                Ok(subject) => self.idle.insert(subject).as_mut(),
                Err(error) => {
                    return (Verdict::Vacuous { seed, why: error.to_string() }, Totals::default());
                }
            };
        let start = subject.now();
        let mut run = Run::new(subject, topology, seed);
        let (stop, faults, history) =
            (run.execute(script.steps).err(), run.faults, run.into_history());
        let (mut violations, undecided) = checkers::judge(&history, &self.implementation);
        for violation in subject.violations() {
            if violations.iter().all(|it| it.guarantee != violation.guarantee) {
                violations.push(violation.clone());
            }
        }
        let mut verdict =
            verdict(script, topology, seed, violations, stop.or(undecided.map(Stop::Vacuous)));
        match &mut verdict {
            Verdict::Judged { broken, .. } => {
                broken.iter_mut().take(1).for_each(|it| append_logs(&mut it.what, subject));
            }
            Verdict::Vacuous { why, .. } | Verdict::CannotTake { why } => append_logs(why, subject),
        }
        let totals = Totals {
            runs: 1,
            events: 0,
            elapsed: subject.now().since(start),
            calls: history.calls.len() as u64,
            served: history.calls.iter().filter(|call| call.served()).count() as u64,
            faults,
        };
        (verdict, totals)
    }
}

fn verdict(
    script: &Script,
    topology: Topology,
    seed: u64,
    mut violations: Vec<Violation>,
    stop: Option<Stop>,
) -> Verdict {
    let (claims, disclaims) = topology.claims(script.group == Group::Failover);
    let is_unrefuted = |it: &&Guarantee| {
        disclaims.contains(it) && violations.iter().all(|found| found.guarantee != **it)
    };
    let unrefuted = script.refutes.iter().find(is_unrefuted);
    let mut vacuous =
        unrefuted.map(|it| format!("the run did not violate {it}, which is not claimed"));
    match stop {
        Some(Stop::Violated(violation)) => violations.push(violation),
        Some(Stop::Vacuous(why)) => vacuous = Some(why),
        None => {}
    }
    let findings = violations.into_iter().map(|Violation { guarantee, what }| Finding {
        guarantee,
        seed,
        what,
    });
    let (broken, counterexamples): (Vec<_>, _) =
        findings.partition(|it| claims.contains(&it.guarantee));
    match vacuous {
        Some(why) if broken.is_empty() => Verdict::Vacuous { seed, why },
        _ => Verdict::Judged { broken, counterexamples },
    }
}

fn append_logs(text: &mut String, subject: &dyn SystemUnderTest) {
    for (node, log) in subject.said() {
        for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)) {
            let _ = write!(text, "\n{node} said: {line:.300}");
        }
    }
}

#[cfg(test)]
mod tests;
