//! Runs `cluster::call::Caller`, on which the clients of all patterns are built, against nodes that react at random.
//!
//! ```text
//!  application ─▶ Caller ─▶ nodes ─▶ attempts ─▶ rules
//! ```
//! A real cluster rarely follows a lost response with a refusal, or a timeout with a late response. These nodes produce
//! every such sequence, and the rules know which attempts may have taken effect.

mod nodes;
mod rules;

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use cluster::call::{Call, CallError, Caller, PreferredNode, RoutedRequest};
use cluster::{NodeId, Port, Rng};
use platform::sync::lock;
use platform::thread::sleep;

use self::nodes::{Nodes, Request, SILENCE, Scripted, decide};
use self::rules::Record;
use crate::failure::Failure;
use crate::report::Report;
use crate::site::SECOND;

const CALLS: u64 = 200;

/// Executes the run of `seed`.
pub fn run(seed: u64) -> Report {
    Report::of_process(seed, move |world| main(world, Rng::from_seed(seed)))
}

fn main(world: &machines::World, mut rng: Rng) -> Report {
    let nodes = Arc::new(Nodes::new(rng.fork(0)));
    let (caller, mut report) = (Caller::over(nodes.clone()), Report::default());
    let mut preferred = Some(nodes.nearest());
    while report.operations < CALLS && report.failure.is_none() {
        nodes.reset();
        let checked = match rng.below(16) {
            0 => check_batch(&caller, &nodes, &mut rng),
            1 => check_hung_node(&caller.starting_at(nodes.nearest()), &nodes, &mut rng),
            _ => {
                let record = call(&caller, &nodes, &mut rng);
                report.transcript.push((world.elapsed(), record.to_string()));
                let checked = record.check(preferred);
                preferred = record.next_start(preferred);
                checked
            }
        };
        report.failure =
            checked.err().map(|it| Failure::new("a call misbehaves", format!("{it:#}")));
        report.operations += 1;
    }
    report
}

/// Makes a random call, and returns all that happened during it.
fn call(caller: &Caller<Scripted>, nodes: &Nodes, rng: &mut Rng) -> Record {
    let (request, timeout) =
        (Request { is_read: rng.below(2) == 0 }, rng.span(SECOND / 50..=2 * SECOND));
    let only = rng.pick(nodes.members()).copied().filter(|_| rng.below(5) == 0);
    let silence_max = (rng.below(2) == 0).then_some(SILENCE);
    let patience =
        if rng.below(8) == 0 { rng.span(Duration::ZERO..=timeout) } else { 2 * timeout + SECOND };
    let begun = platform::now();
    let routed = RoutedRequest { request, timeout, silence_max, heard: decide };
    let reply = finish(caller.start(only, timeout, routed), nodes, patience);
    let ended = platform::now();
    // A call that has ended must ignore further outcomes.
    nodes.deliver_all();
    sleep(2 * SILENCE);
    Record {
        members: nodes.members().to_vec(),
        only,
        is_read: request.is_read,
        is_idempotent: silence_max.is_some(),
        is_refused: nodes.members().iter().all(|&it| nodes.is_refused(it)),
        begun,
        deadline: begun + timeout,
        ended,
        attempts: std::mem::take(&mut lock(&nodes.state).attempts),
        reply,
    }
}

/// Delivers the outcomes of `call` as they become due. Drops the call after `patience`.
fn finish<T>(mut call: Call<T>, nodes: &Nodes, patience: Duration) -> Option<T> {
    let end = platform::now() + patience;
    loop {
        // The call may send another attempt at any time.
        let output =
            call.wait_for(Duration::from_millis(1)).or_else(|| call.wait_for(Duration::ZERO));
        if output.is_some() || platform::now() >= end {
            return output;
        }
        nodes.deliver_next();
    }
}

/// Checks that impatient calls together leave a node that hangs, but not a node that responds to other calls.
fn check_hung_node(caller: &Caller<Scripted>, nodes: &Nodes, rng: &mut Rng) -> anyhow::Result<()> {
    let start = |responds| {
        nodes.force(responds);
        caller.ask(Request { is_read: false }, 10 * SECOND)
    };
    let slow = start(false);
    sleep(SECOND);
    ensure!(finish(start(true), nodes, SECOND).is_some_and(|it| it.is_ok()), "a call fails");
    drop(slow);
    ensure!(finish(start(true), nodes, SECOND).is_some_and(|it| it.is_ok()), "a call fails");
    let silent_since = platform::now();
    loop {
        let silence = platform::since(silent_since);
        let patience = rng.span(SECOND / 100..=SECOND / 10);
        finish(start(false), nodes, patience);
        let attempts = std::mem::take(&mut lock(&nodes.state).attempts);
        let has_left = attempts.iter().any(|it| it.node != nodes.nearest());
        let is_due = silence >= PreferredNode::HANGS;
        let is_close = silence.abs_diff(PreferredNode::HANGS) < SECOND / 1000;
        ensure!(
            has_left == is_due || is_close || nodes.members().len() == 1,
            "after {silence:?} of silence, the attempts are {attempts:?}"
        );
        if has_left || is_due {
            return Ok(());
        }
    }
}

/// Checks that each request of a batch receives its own outcome, and counts as unknown without one.
fn check_batch(caller: &Caller<Scripted>, nodes: &Nodes, rng: &mut Rng) -> anyhow::Result<()> {
    let (node, count): (NodeId, _) = (nodes.members()[0], rng.index(6));
    let (start, requests) = (platform::now(), vec![Request { is_read: false }; count]);
    let results = finish(caller.call_all(node, requests, SECOND), nodes, 3 * SECOND);
    let attempts = std::mem::take(&mut lock(&nodes.state).attempts);
    let results = results.unwrap_or_default();
    ensure!(results.len() == count, "a batch of {count} returns {results:?}");
    let ends = attempts.iter().map(|it| it.delivered.unwrap_or(start + SECOND));
    let (due, now) = (ends.max().unwrap_or(start), platform::now());
    ensure!((due..due + rules::SLACK).contains(&now), "a batch ends after {:?}", now - start);
    for (attempt, result) in attempts.iter().zip(results) {
        let is_right = match (attempt.outcome.filter(|_| attempt.delivered.is_some()), &result) {
            (Some(Ok(sent)), Ok(received)) => sent == *received,
            (Some(Err(why)), Err(error)) => why.is_without_effect() == rules::denies_effect(error),
            (None, Err(CallError::Unknown { .. })) => true,
            _ => false,
        };
        ensure!(is_right, "a batch returns {result:?} for {attempt:?}");
    }
    Ok(())
}
