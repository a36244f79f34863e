//! The playground, in which a user runs a pattern in virtual time, injects faults by hand, and sees the checkers'
//! findings.
//!
//! A simulated run is fully determined by its [`Case`]. The page therefore keeps only a scenario file and a point in
//! time, and requests the events up to that point:
//!
//! ```text
//!  page ── scenario file, current and target position ──▶ Playground ── moves, time ──▶ a run
//!       ◀── the new events and the checkers' results ────────┘
//! ```
//!
//! A run that moves forward is cached. Any other run is replayed from the start, which takes milliseconds. Going back
//! in time is therefore just a request for an earlier time, and a reply never depends on earlier requests.

mod lessons;
mod live;
mod page;
#[cfg(not(target_family = "wasm"))]
mod server;
mod updates;
#[cfg(target_family = "wasm")]
mod worker;

use std::time::Duration;

use cluster::NodeId;
use serde::Deserialize;
use serde_json::{Value, json};

use failures::implementation::{Implementation, World};
use failures::implementations;
use failures::report::page::explained;
use failures::report::recording::{About, Recording};
use failures::run::run_case;
use failures::scenario::Scenario;
use failures::scenario::case::Case;

pub use lessons::{LESSONS, Lesson};
pub use page::{Engine, WORKER, page};
#[cfg(not(target_family = "wasm"))]
pub use server::Server;
#[cfg(target_family = "wasm")]
pub use worker::answer;

use live::Live;

/// The maximum number of nodes that the page can display.
const NODES_MAX: usize = 9;
/// The maximum number of clients that the page can display.
const CLIENTS_MAX: u32 = 8;
/// The maximum duration of a run. It keeps replays fast enough to feel instant.
const LONGEST: Duration = Duration::from_secs(120);
/// The maximum number of cached runs. Each open page uses one.
const KEPT_MAX: usize = 4;

/// Handles the requests of playground pages.
#[derive(Default)]
pub struct Playground {
    /// The cached runs, with the most recently used last.
    runs: Vec<Live>,
}

/// A request from a page.
#[derive(Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
enum Request {
    /// Parses a scenario file.
    Open { file: String },
    /// Returns the events after `seen`, up to `until`.
    Play { file: String, seen: Moment, until: Until },
    /// Returns the scenario file and the event hash of the run that ends at `end`.
    Save { file: String, end: End },
    /// Returns the report page for the run that ends at `end`.
    Explain { file: String, end: End },
}

/// A position in a run. The step count distinguishes positions between steps with the same timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
struct Moment {
    /// The time in nanoseconds since boot.
    at: u64,
    /// The number of scenario steps executed.
    steps: usize,
}

/// The point at which playing stops. Times are in nanoseconds since boot.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Until {
    /// At the given time.
    Time(u64),
    /// At the next visible event, or at the given time if that is earlier.
    Event(u64),
    /// At the final verdict, after healing all faults at the given time.
    Repaired(u64),
}

/// The end of a run.
#[derive(Clone, Copy, Deserialize)]
struct End {
    /// The end time in nanoseconds since boot.
    at: u64,
    /// Whether all faults are then healed, after which the cluster must recover.
    repaired: bool,
}

impl Playground {
    /// Handles a JSON request and returns the JSON reply. If the request fails, the reply has an `error` field.
    pub fn answer(&mut self, request: &str) -> String {
        let request = serde_json::from_str(request).map_err(|error| format!("request: {error}"));
        let answer = request.and_then(|request| self.carry_out(request));
        answer.unwrap_or_else(|error| json!({ "error": error })).to_string()
    }

    fn carry_out(&mut self, request: Request) -> Result<Value, String> {
        match request {
            Request::Open { file } => {
                let (implementation, case) = read(&file)?;
                Ok(opened(&implementation, &case))
            }
            Request::Play { file, seen, until } => {
                let (implementation, case) = read(&file)?;
                self.play(implementation, &case, seen, until)
            }
            Request::Save { file, end } => {
                let (implementation, case) = read(&file)?;
                let case = ending(&case, end);
                let report = run_case(&implementation, &case, false);
                let digest = report.map_err(|error| error.to_string())?.digest;
                Ok(json!({ "file": case.to_toml(), "hash": digest.map(hash) }))
            }
            Request::Explain { file, end } => {
                let (implementation, case) = read(&file)?;
                explain(&implementation, &ending(&case, end))
            }
        }
    }

    fn play(
        &mut self,
        implementation: Implementation,
        case: &Case,
        seen: Moment,
        until: Until,
    ) -> Result<Value, String> {
        let (Until::Time(at) | Until::Event(at) | Until::Repaired(at)) = until;
        if Duration::from_nanos(at) > LONGEST {
            return Err(format!("a run here ends after {LONGEST:?}: go back, or begin a new one"));
        }
        if !follows(seen, case, at) {
            return Err(format!("{seen:?} is no moment before {at} ns and the steps to come"));
        }
        let kept = self.runs.iter().position(|run| run.is_at(case, seen));
        let mut run = match kept {
            Some(place) => self.runs.remove(place),
            None => Live::begin(implementation, case, seen)?,
        };
        let end = End { at, repaired: true };
        match until {
            Until::Time(_) => run.play(case, at)?,
            Until::Event(_) => run.play_to_event(case, at)?,
            Until::Repaired(_) => {
                run.play(case, at)?;
                return run.finish(&ending(case, end));
            }
        }
        let answer = run.answer();
        if self.runs.len() == KEPT_MAX {
            self.runs.remove(0);
        }
        self.runs.push(run);
        Ok(answer)
    }
}

/// Returns `true` if `seen` is a valid position in `case` and is not later than `at`.
fn follows(seen: Moment, case: &Case, at: u64) -> bool {
    let Some((made, left)) = case.steps.split_at_checked(seen.steps) else { return false };
    let now = Duration::from_nanos(seen.at);
    seen.at <= at && made.iter().all(|it| it.at <= now) && left.iter().all(|it| it.at >= now)
}

/// Parses and validates a scenario file. Returns its implementation and its case, with times measured from boot.
fn read(file: &str) -> Result<(Implementation, Case), String> {
    let case = Case::from_toml(file).map_err(|error| error.to_string())?;
    let name = case.implementation.as_deref().unwrap_or("raft");
    let Some(implementation) = implementations::named(name) else {
        return Err(format!("`implementation` is \"{name}\", which cannot be played"));
    };
    if case.world != World::Sim {
        return Err(format!("`world` is \"{}\", expected \"sim\"", case.world));
    }
    if case.nodes > NODES_MAX {
        return Err(format!("`nodes` is {}, expected at most {NODES_MAX}", case.nodes));
    }
    if case.clients > CLIENTS_MAX {
        return Err(format!("`clients` is {}, expected at most {CLIENTS_MAX}", case.clients));
    }
    if case.timing.latency.end().is_zero() {
        return Err("`latency` is 0s, and time would stand still".to_owned());
    }
    if Scenario::named(&case.scenario).is_some_and(|it| it.restarts_shortened) {
        let name = &case.scenario;
        return Err(format!("`scenario` is \"{name}\", which kills nodes by itself"));
    }
    let warm_up = case.warm_up;
    let mut case = Case { warm_up: Duration::ZERO, span: case.span + warm_up, ..case };
    case.implementation = Some(implementation.name.to_owned());
    case.steps.iter_mut().for_each(|step| step.at += warm_up);
    Ok((implementation, case))
}

/// Returns `case` truncated at the given end.
fn ending(case: &Case, End { at, repaired }: End) -> Case {
    let mut case = Case {
        span: Duration::from_nanos(at),
        recovery: repaired,
        core_first: false,
        ..case.clone()
    };
    case.steps.retain(|step| step.at <= case.span);
    case
}

/// Returns the page's description of a scenario file.
fn opened(implementation: &Implementation, case: &Case) -> Value {
    let bare = Case { steps: Vec::new(), ..case.clone() };
    json!({
        "implementation": implementation.name,
        "summary": implementation.summary,
        "claims": implementation.claims,
        "workload": implementation.workload,
        "scenario": case.scenario,
        "task": case.task,
        "breaks": case.breaks.map(|it| it.name()),
        "reaches": case.reaches,
        "seed": case.seed.to_string(),
        "nodes": case.nodes,
        "clients": case.clients,
        "span": u64::try_from(case.span.as_nanos()).unwrap_or(u64::MAX),
        "head": bare.to_toml(),
        "repairs": case.recovery,
        "steps": case.step_tables(),
    })
}

fn explain(implementation: &Implementation, case: &Case) -> Result<Value, String> {
    let report = run_case(implementation, case, true).map_err(|error| error.to_string())?;
    let about = About {
        implementation: implementation.name,
        claims: case.claims(implementation),
        case,
        summary: "a run of the playground",
        replay: "cargo xtask conformance --scenario-file scenario.toml".to_owned(),
    };
    let recording = Recording::of(about, &report).with_schedules(Some(case.to_toml()), None);
    Ok(json!({ "page": explained(&recording, None) }))
}

/// Formats the hash of an event log as `cargo xtask conformance` prints it.
fn hash(digest: u64) -> String {
    format!("{digest:016x}")
}

/// Returns the node ids of a cluster with `nodes` nodes.
fn members(nodes: usize) -> impl Iterator<Item = NodeId> {
    (1..).take(nodes).map(NodeId::new)
}
