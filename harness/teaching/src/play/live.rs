//! A run that a playground page displays.

use std::time::Duration;

use cluster::Timestamp;
use cluster::sim::{Handled, TraceEvent, Traced};
use serde_json::{Value, json};

use failures::implementation::Implementation;
use failures::run::{Report, Run};
use failures::scenario::case::{Case, Script};

use super::Moment;
use super::updates::Updates;
use super::views::Views;

/// The step size, in nanoseconds, with which time advances while searching for the next event.
const SEARCH_STEP: u64 = 20_000;
/// The history is checked again after it has grown by `1 / GROWN`.
const GROWN: usize = 64;

/// A run in progress, and a record of the data that its page has received.
pub(super) struct Live {
    /// The script, with only the steps executed so far.
    script: Script,
    run: Run,
    /// The events not yet sent to the page.
    trace: Vec<TraceEvent>,
    updates: Updates,
    views: Views,
    /// The latest verdict. `judged` holds the numbers of calls and violations that it covers.
    verdict: Report,
    judged: (usize, usize),
}

impl Live {
    /// Replays `script` up to the position that the page has seen.
    pub(super) fn begin(
        implementation: Implementation,
        script: &Script,
        seen: Moment,
    ) -> Result<Self, String> {
        let run =
            Run::begin(&implementation, &script.base, true).map_err(|error| error.to_string())?;
        let mut live = Self {
            script: Script::from(script.base.clone()),
            run,
            trace: Vec::new(),
            updates: Updates::new(implementation),
            views: Views::default(),
            verdict: Report::default(),
            judged: (0, 0),
        };
        let mut made = script.clone();
        made.steps.truncate(seen.steps);
        live.play(&made, seen.at)?;
        // The page already has these events. At the very start, the boot events go out with the first reply.
        if seen.at > 0 || seen.steps > 0 {
            live.updates.note(&std::mem::take(&mut live.trace));
            live.updates.take_unsent(live.run.history());
        }
        Ok(live)
    }

    /// Returns `true` if this run is a prefix of `script` and is at the position `seen`.
    pub(super) fn is_at(&self, script: &Script, seen: Moment) -> bool {
        let Script { base, steps, .. } = &self.script;
        (self.now(), steps.len()) == (seen.at, seen.steps)
            && script.steps.starts_with(steps)
            && *base == Case { span: base.span, recovery: base.recovery, ..script.base.clone() }
    }

    /// Returns the time in nanoseconds since boot.
    fn now(&self) -> u64 {
        self.run.now().as_nanos()
    }

    /// Advances time to `at`, and executes the steps of `script` that are due by then.
    pub(super) fn play(&mut self, script: &Script, at: u64) -> Result<(), String> {
        let until = Duration::from_nanos(at);
        let refused = |error: cluster::Unsupported| error.to_string();
        for (due, action) in &script.steps[self.script.steps.len()..] {
            if *due > until {
                break;
            }
            self.run.play(*due).map_err(refused)?;
            self.views.remember(self.run.subject());
            self.run.perform(action).map_err(refused)?;
            self.script.steps.push((*due, action.clone()));
        }
        // A move that waited for a client may already have advanced time past `until`.
        if until >= self.run.now().since(Timestamp::ZERO) {
            self.run.play(until).map_err(refused)?;
        }
        self.trace.append(&mut self.run.subject().take_trace());
        Ok(())
    }

    /// Advances time to the next event that the page displays, but no further than `at`.
    pub(super) fn play_to_event(&mut self, script: &Script, at: u64) -> Result<(), String> {
        while self.now() < at && !self.trace.iter().any(is_displayed) {
            self.play(script, at.min(self.now() + SEARCH_STEP))?;
        }
        Ok(())
    }

    /// Advances time until only timers and held messages are pending, but no further than `at`.
    pub(super) fn play_to_idle(&mut self, script: &Script, at: u64) -> Result<(), String> {
        // Time always advances, so that consecutive actions can be undone separately.
        self.play(script, at.min(self.now() + SEARCH_STEP))?;
        while self.now() < at
            && let Some(next) = self.run.subject().next_io()
        {
            self.play(script, next.as_nanos().clamp(self.now() + 1, at))?;
        }
        Ok(())
    }

    /// Returns the events since the last reply, and the current state.
    pub(super) fn answer(&mut self) -> Value {
        let trace = std::mem::take(&mut self.trace);
        self.updates.note(&trace);
        let case = &self.script.base;
        let calls = self.run.history().calls.len();
        let violations = self.run.subject().violations().len();
        let (judged, known) = self.judged;
        if calls >= judged + (judged / GROWN).max(1) || violations > known {
            self.judged = (calls, violations);
            self.verdict = self.run.so_far(case);
            self.updates.judge(case, &self.verdict);
        }
        self.verdict.sometimes = self.run.sometimes();
        let met = case.is_met(&self.verdict);
        let update = self.updates.answer(case, &mut self.run, &trace, met);
        self.with_state(update)
    }

    /// Finishes the run as `case` specifies, and returns the remaining events.
    pub(super) fn finish(mut self, case: &Case) -> Result<Value, String> {
        let mut report = self.run.finish(case).map_err(|error| error.to_string())?;
        self.trace.append(&mut report.trace);
        self.updates.note(&self.trace);
        self.updates.judge(case, &report);
        let update = self.updates.end(case, &mut self.run, &report, &self.trace);
        Ok(self.with_state(update))
    }

    /// Adds the step count and the state of the nodes, clients and held messages to `update`.
    fn with_state(&mut self, mut update: Value) -> Value {
        update["steps"] = json!(self.script.steps.len());
        update["views"] = self.views.current(self.run.subject());
        update["paused"] = json!(self.run.paused_clients());
        update["held"] = json!(self.run.subject().held_messages());
        update
    }
}

/// Returns `true` if the page displays `event`. Timer and disk events are hidden.
fn is_displayed(event: &TraceEvent) -> bool {
    match &event.what {
        Traced::Handled { input, .. } => !matches!(input, Handled::Timer | Handled::Durable(_)),
        Traced::Persisted { .. } | Traced::Synced { .. } => false,
        _ => true,
    }
}
