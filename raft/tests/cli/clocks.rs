//! Expiry on nodes whose clocks are wrong.

use std::process::Command;
use std::time::SystemTime;

use testkit::program::has;
use testkit::{Process, ProcessExt, eventually};

use crate::processes::{Nodes, Redis, answers, output};

const DAY: i64 = 86_400;
/// A date in the year 2100.
const FAR: &str = "4102444800";

/// Restarts the node at index `place` with its wall clock shifted by `offset`, such as `+365d`.
fn restart(nodes: &mut Nodes, place: usize, offset: &str) {
    // `faketime` forks, so the node is started directly with the library that it would preload.
    let mut faketime = Command::new("faketime");
    faketime.args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]);
    let library = output(faketime).1;
    let mut command = nodes.command(place);
    command.env("LD_PRELOAD", library.trim()).env("FAKETIME", offset);
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    nodes.kill(place);
    nodes.running[place] = Some(Process::start(&mut command));
    answers(nodes.fronts[place], &["SET", "ready", "1"], "+OK");
}

fn number(nodes: &Nodes, place: usize, words: &[&str]) -> i64 {
    eventually("no integer reply", || {
        Redis::connect(nodes.fronts[place])?.ask(words)?.strip_prefix(':')?.parse().ok()
    })
}

/// Checks that `key`, which was set to last for a day, expires about a day from now in real time.
#[track_caller]
fn check_lasts_a_day(nodes: &Nodes, place: usize, key: &str) {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() as i64;
    let left =
        [number(nodes, place, &["TTL", key]), number(nodes, place, &["EXPIRETIME", key]) - now];
    assert!(left.iter().all(|left| (left - DAY).abs() < DAY / 10), "{key} at {place}: {left:?}");
}

#[track_caller]
fn check_keys_expire(nodes: &Nodes, place: usize) {
    answers(nodes.fronts[place], &["SET", "brief", "1", "PX", "50"], "+OK");
    answers(nodes.fronts[place], &["GET", "brief"], "nil");
}

#[test]
fn one_wrong_clock_does_not_affect_expiry() {
    if !has("faketime") {
        return;
    }
    let mut nodes = Nodes::start_with(&["--election-timeout", "500ms"]);
    answers(nodes.fronts[0], &["SET", "before", "1", "EX", &DAY.to_string()], "+OK");
    for offset in ["+365d", "-365d"] {
        restart(&mut nodes, 2, offset);
        for leader in ["1", "3"] {
            eventually("no transfer", || nodes.ask(&["transfer", "--to", leader]).0.then_some(()));
            answers(nodes.fronts[2], &["SET", "during", "1", "EX", &DAY.to_string()], "+OK");
            for place in [2, 0] {
                check_keys_expire(&nodes, place);
                check_lasts_a_day(&nodes, place, "before");
                check_lasts_a_day(&nodes, place, "during");
            }
        }
    }
    // With only two clocks to compare, there is no majority for either.
    nodes.kill(1);
    for offset in ["+365d", "-365d"] {
        restart(&mut nodes, 2, offset);
        check_keys_expire(&nodes, 2);
        check_lasts_a_day(&nodes, 2, "before");
    }
}

#[test]
fn keys_expire_correctly_after_a_clock_that_was_ahead_is_corrected() {
    if !has("faketime") {
        return;
    }
    let mut nodes = Nodes::start_each(1, |_| Vec::new());
    restart(&mut nodes, 0, "+365d");
    answers(nodes.fronts[0], &["SET", "lock", "1", "EX", &DAY.to_string()], "+OK");
    answers(nodes.fronts[0], &["SET", "dated", "1", "EXAT", FAR], "+OK");
    // The second start replays the correction.
    for _ in 0..2 {
        restart(&mut nodes, 0, "+0");
        check_keys_expire(&nodes, 0);
        check_lasts_a_day(&nodes, 0, "lock");
        answers(nodes.fronts[0], &["EXPIRETIME", "dated"], &format!(":{FAR}"));
    }
}

#[test]
fn keys_survive_a_period_in_which_all_clocks_are_behind() {
    if !has("faketime") {
        return;
    }
    let mut nodes = Nodes::start_each(1, |_| Vec::new());
    answers(nodes.fronts[0], &["SET", "before", "1", "EX", &DAY.to_string()], "+OK");
    restart(&mut nodes, 0, "-365d");
    check_keys_expire(&nodes, 0);
    answers(nodes.fronts[0], &["SET", "during", "1", "EX", &DAY.to_string()], "+OK");
    restart(&mut nodes, 0, "+0");
    check_lasts_a_day(&nodes, 0, "before");
    check_lasts_a_day(&nodes, 0, "during");
}
