//! The playground, in which a user runs a pattern in virtual time, injects faults by hand, and sees the checkers'
//! findings.
//!
//! A simulated run is fully determined by its [`Script`]. The page therefore keeps only a scenario file and a point in
//! time, and requests the events up to that point:
//!
//! ```text
//!  page ── scenario file, current and target position ──▶ Playground ── moves, time ──▶ a run
//!       ◀── the new events and the checkers' results ────────┘
//! ```
//!
//! A run that moves forward is cached. Any other run is replayed from the start, which takes milliseconds. Going back
//! in time is therefore just a request for an earlier time, and a reply never depends on earlier requests.

mod assessment;
#[cfg(not(target_family = "wasm"))]
mod book;
mod lessons;
mod live;
mod page;
#[cfg(not(target_family = "wasm"))]
mod server;
mod updates;
mod views;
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
use failures::run::run_script;
use failures::scenario::Scenario;
use failures::scenario::case::{Case, Script};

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
    /// When only timers and held messages are pending, or at the given time if that is earlier.
    Idle(u64),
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
                let (implementation, script) = read(&file)?;
                Ok(opened(&implementation, &script))
            }
            Request::Play { file, seen, until } => {
                let (implementation, script) = read(&file)?;
                self.play(implementation, &script, seen, until)
            }
            Request::Save { file, end } => {
                let (implementation, script) = read(&file)?;
                let script = ending(&script, end);
                let report = run_script(&implementation, &script, false);
                let digest = report.map_err(|error| error.to_string())?.digest;
                Ok(json!({ "file": script.to_toml(), "hash": digest.map(hash) }))
            }
            Request::Explain { file, end } => {
                let (implementation, script) = read(&file)?;
                explain(&implementation, &ending(&script, end))
            }
        }
    }

    fn play(
        &mut self,
        implementation: Implementation,
        script: &Script,
        seen: Moment,
        until: Until,
    ) -> Result<Value, String> {
        let (Until::Time(at) | Until::Event(at) | Until::Idle(at) | Until::Repaired(at)) = until;
        if Duration::from_nanos(at) > LONGEST {
            return Err(format!("a run here ends after {LONGEST:?}: go back, or begin a new one"));
        }
        if !follows(seen, script, at) {
            return Err(format!("{seen:?} is no moment before {at} ns and the steps to come"));
        }
        let kept = self.runs.iter().position(|run| run.is_at(script, seen));
        let mut run = match kept {
            Some(place) => self.runs.remove(place),
            None => Live::begin(implementation, script, seen)?,
        };
        let end = End { at, repaired: true };
        match until {
            Until::Time(_) => run.play(script, at)?,
            Until::Event(_) => run.play_to_event(script, at)?,
            Until::Idle(_) => run.play_to_idle(script, at)?,
            Until::Repaired(_) => {
                run.play(script, at)?;
                return run.finish(&ending(script, end).to_case());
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

/// Returns `true` if `seen` is a valid position in `script` and is not later than `at`.
fn follows(seen: Moment, script: &Script, at: u64) -> bool {
    let Some((made, left)) = script.steps.split_at_checked(seen.steps) else { return false };
    let now = Duration::from_nanos(seen.at);
    seen.at <= at && made.iter().all(|(at, _)| *at <= now) && left.iter().all(|(at, _)| *at >= now)
}

/// Parses and validates a scenario file. Returns its implementation and its script, with times measured from boot.
fn read(file: &str) -> Result<(Implementation, Script), String> {
    let mut script = Script::from_toml(file).map_err(|error| error.to_string())?;
    let case = &mut script.base;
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
    let warm_up = std::mem::take(&mut case.warm_up);
    case.span += warm_up;
    case.implementation = Some(implementation.name.to_owned());
    script.steps.iter_mut().for_each(|(at, _)| *at += warm_up);
    Ok((implementation, script))
}

/// Returns `script` truncated at the given end.
fn ending(script: &Script, End { at, repaired }: End) -> Script {
    let span = Duration::from_nanos(at);
    let mut script = script.clone();
    script.base = Case { span, recovery: repaired, core_first: false, ..script.base };
    script.steps.retain(|(at, _)| *at <= span);
    script
}

/// Returns the page's description of a scenario file.
fn opened(implementation: &Implementation, script: &Script) -> Value {
    let case = &script.base;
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
        "head": case.to_toml(),
        "repairs": case.recovery,
        "steps": script.step_tables(),
    })
}

fn explain(implementation: &Implementation, script: &Script) -> Result<Value, String> {
    let case = &script.to_case();
    let report = run_script(implementation, script, true).map_err(|error| error.to_string())?;
    let about = About {
        implementation: implementation.name,
        claims: case.claims(implementation),
        case,
        summary: "a run of the playground",
        replay: "cargo xtask conformance --scenario-file scenario.toml".to_owned(),
    };
    let recording = Recording::of(about, &report).with_schedules(Some(script.to_toml()), None);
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
