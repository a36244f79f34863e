//! Transcript tests of the lock table: sequences of commands with their expected results.
//!
//! Each line has the form `@time command -> outcome; change; change`. Times and durations are in milliseconds.

use std::assert_matches;
use std::fmt::Write as _;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use dlock::{
    Action, AttemptId, Change, Command, Config, Error, FencingToken, LockTable, LogTime, Outcome,
    Output, Reply, TableSnapshot, WaitEnd,
};
use raft::{Part, Snapshot};

/// Applies the commands in `transcript` to an empty table, and compares the results with the transcript.
#[track_caller]
fn check(transcript: &str) {
    check_with(Config::default(), transcript);
}

#[track_caller]
fn check_with(config: Config, transcript: &str) {
    let mut table = config.table();
    let mut expected = String::new();
    let mut found = String::new();
    for line in transcript.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, outcome) = line.split_once("->").expect("a line has an arrow");
        let (command, outcome) = (command.trim(), outcome.trim());
        writeln!(expected, "{command} -> {outcome}").unwrap();
        let output = table.apply_command(&parse(command));
        writeln!(found, "{command} -> {}", print(&output)).unwrap();
        table.check().unwrap_or_else(|problem| panic!("{problem}\nafter\n{found}"));
    }
    assert_eq!(found, expected, "\nfound:\n{found}\nexpected:\n{expected}");
}

fn millis(text: &str) -> Duration {
    Duration::from_millis(text.parse().expect("a number of milliseconds"))
}

fn parse(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let at = words.next().and_then(|at| at.strip_prefix('@')).expect("@time");
    let at = LogTime::ZERO.after(millis(at));
    let verb = words.next().expect("a verb");
    let mut names = Vec::new();
    let (mut attempt, mut token, mut ttl, mut wait) = (None, None, Duration::from_millis(10), None);
    let mut silence_max = None;
    for word in words {
        if let Some(number) = word.strip_prefix('#') {
            attempt = Some(AttemptId::new(number.parse().expect("an attempt")));
        } else if let Some(number) = word.strip_prefix("f=") {
            token = Some(FencingToken::new(number.parse().expect("a token")));
        } else if let Some(span) = word.strip_prefix("ttl=") {
            ttl = millis(span);
        } else if let Some(span) = word.strip_prefix("wait=") {
            wait = Some(millis(span));
        } else if let Some(span) = word.strip_prefix("silent=") {
            silence_max = Some(millis(span));
        } else {
            names.push(word);
        }
    }
    let resource = || names[0].into();
    let owner = || names[1].into();
    let action = match verb {
        "take" => {
            let (resource, owner) = (resource(), owner());
            let attempt = attempt.expect("an attempt");
            match (wait, silence_max) {
                (Some(wait), Some(silence_max)) => {
                    Action::Wait { resource, owner, attempt, ttl, wait, silence_max }
                }
                _ => Action::Acquire { resource, owner, attempt, ttl, wait },
            }
        }
        "free" => {
            let token = token.expect("a token");
            Action::Release { resource: resource(), owner: owner(), token, attempt }
        }
        "renew" => {
            let token = token.expect("a token");
            Action::Renew { resource: resource(), owner: owner(), token, ttl }
        }
        "cancel" => {
            let attempt = attempt.expect("an attempt");
            Action::Cancel { resource: resource(), owner: owner(), attempt }
        }
        "tick" => Action::Tick,
        other => panic!("no verb {other}"),
    };
    Command { at, action }
}

fn print(output: &Output) -> String {
    let mut text = match &output.outcome {
        Outcome::Answer(Ok(Reply::Acquired(grant))) => {
            format!("{} x{} for {}", grant.token, grant.holds, grant.valid_for.as_millis())
        }
        Outcome::Answer(Ok(Reply::Released { remaining_holds })) => {
            format!("{remaining_holds} left")
        }
        Outcome::Answer(Ok(Reply::Renewed { renewals, valid_for })) => {
            format!("renewed {renewals} for {}", valid_for.as_millis())
        }
        Outcome::Answer(Ok(Reply::Cancelled)) => "ok".to_owned(),
        Outcome::Answer(Ok(other)) => panic!("a command answered {other:?}"),
        Outcome::Answer(Err(error)) => match error {
            Error::Held { owner, remaining } => {
                format!("held by {owner} {}", remaining.as_millis())
            }
            other => format!("{other:?}"),
        },
        Outcome::Queued(_) => "queued".to_owned(),
        Outcome::Ticked => "-".to_owned(),
    };
    for change in &output.changes {
        match change {
            Change::Granted { resource, owner, attempt, token, holds, expires_at, .. } => {
                let left = expires_at.since(output.at).as_millis();
                let n = attempt.get();
                write!(text, "; {resource} to {owner}#{n} {token} x{holds} for {left}").unwrap();
            }
            Change::WaitEnded { resource, owner, attempt, why } => {
                let why = match why {
                    WaitEnd::TimedOut => "timed out",
                    WaitEnd::Cancelled => "cancelled",
                };
                write!(text, "; {resource} {owner}#{} {why}", attempt.get()).unwrap();
            }
            Change::Expired { resource, owner, token } => {
                write!(text, "; {resource} {owner} {token} expired").unwrap();
            }
        }
    }
    text
}

#[test]
fn acquire_succeeds_only_on_a_free_lock() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @4 take r bob #1 ttl=10 -> held by ann 6
         @4 take q bob #2 ttl=10 -> f2 x1 for 10
         @5 free r ann f=1 #1 -> 0 left
         @5 take r bob #3 ttl=10 -> f3 x1 for 10",
    );
}

#[test]
fn release_requires_the_owner_and_token() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @1 free r bob f=1 -> NotHolder
         @1 free r ann f=9 -> StaleToken { current: f1 }
         @1 free q ann f=1 -> NotHolder
         @1 free r ann f=1 #7 -> NotHolder
         @2 take r bob #1 -> held by ann 8
         @2 free r ann f=1 -> 0 left
         @2 free r ann f=1 -> NotHolder",
    );
}

#[test]
fn a_stale_release_does_not_free_a_newer_lease_of_the_same_owner() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @10 take r ann #2 ttl=10 -> f2 x1 for 10; r ann f1 expired
         @11 free r ann f=1 #1 -> StaleToken { current: f2 }
         @11 free r ann f=2 #2 -> 0 left",
    );
}

#[test]
fn any_command_expires_the_leases_that_end_by_its_timestamp() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @9 tick -> -
         @10 take q bob #1 -> f2 x1 for 10; r ann f1 expired
         @10 take r bob #2 -> f3 x1 for 10",
    );
}

#[test]
fn lock_table_time_does_not_go_back_for_a_command_with_an_older_timestamp() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @10 tick -> -; r ann f1 expired
         @3 take r ann #2 ttl=10 -> f2 x1 for 17
         @19 take r bob #1 -> held by ann 1",
    );
}

#[test]
fn renewal_increments_the_renewal_count_and_never_shortens_the_lease() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @8 renew r ann f=1 ttl=10 -> renewed 1 for 10
         @9 renew r ann f=1 ttl=2 -> renewed 2 for 9
         @10 renew r ann f=2 -> StaleToken { current: f1 }
         @10 renew r bob f=1 -> NotHolder
         @17 tick -> -
         @18 tick -> -; r ann f1 expired",
    );
}

#[test]
fn renewal_after_expiry_is_refused() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @10 renew r ann f=1 ttl=10 -> NotHolder; r ann f1 expired
         @11 take r bob #1 -> f2 x1 for 10
         @12 renew r ann f=1 -> NotHolder",
    );
}

#[test]
fn waiters_are_served_in_order_on_release_and_expiry() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @1 take r bob #1 ttl=10 wait=100 -> queued
         @2 take r cat #1 ttl=10 wait=100 -> queued
         @3 take r dan #1 ttl=10 wait=100 -> queued
         @4 free r ann f=1 -> 0 left; r to bob#1 f2 x1 for 10
         @5 take r ann #2 -> held by bob 9
         @14 tick -> -; r bob f2 expired; r to cat#1 f3 x1 for 10
         @15 cancel r cat #1 -> ok; r to dan#1 f4 x1 for 10",
    );
}

#[test]
fn wait_times_out_at_its_deadline_and_is_never_granted() {
    check(
        "@0 take r ann #1 ttl=100 -> f1 x1 for 100
         @1 take r bob #1 wait=10 -> queued
         @2 take r cat #1 wait=100 -> queued
         @11 tick -> -; r bob#1 timed out
         @12 free r ann f=1 -> 0 left; r to cat#1 f2 x1 for 10
         @13 free r cat f=2 -> 0 left
         @14 take r bob #1 wait=10 -> WaitTimedOut
         @14 take r bob #2 wait=10 -> f3 x1 for 10",
    );
}

#[test]
fn inactive_waiter_is_removed_from_the_queue() {
    check(
        "@0 take r ann #1 ttl=90 -> f1 x1 for 90
         @1 take r bob #1 wait=40 silent=10 -> queued
         @2 take r cat #1 wait=15 silent=10 -> queued
         @3 take r dan #1 wait=5 silent=10 -> queued
         @4 take r eve #1 wait=40 -> queued
         @8 tick -> -; r dan#1 timed out
         @9 take r cat #1 wait=15 silent=10 -> queued
         @10 tick -> -
         @11 tick -> -; r bob#1 timed out
         @12 take r bob #1 wait=40 silent=10 -> WaitTimedOut
         @14 take r cat #1 wait=15 silent=10 -> queued
         @17 tick -> -; r cat#1 timed out
         @43 tick -> -
         @44 tick -> -; r eve#1 timed out",
    );
}

#[test]
fn timed_out_waiter_is_skipped_even_if_the_lease_expired_first() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @1 take r bob #1 wait=19 -> queued
         @2 take r cat #1 ttl=10 wait=100 -> queued
         @25 tick -> -; r bob#1 timed out; r ann f1 expired; r to cat#1 f2 x1 for 10",
    );
}

#[test]
fn acquire_with_zero_wait_times_out_instead_of_queueing() {
    check(
        "@0 take r ann #1 -> f1 x1 for 10
         @1 take r bob #1 wait=0 -> WaitTimedOut
         @2 free r ann f=1 -> 0 left
         @2 take r bob #2 wait=0 -> f2 x1 for 10",
    );
}

#[test]
fn reentrant_acquire_adds_a_hold_and_keeps_the_token() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @5 take r ann #2 ttl=10 -> f1 x2 for 10
         @6 take r ann #3 ttl=2 -> f1 x3 for 9
         @7 free r ann f=1 #2 -> 2 left
         @7 free r ann f=1 #2 -> NotHolder
         @8 take r bob #1 -> held by ann 7
         @8 free r ann f=1 -> 1 left
         @8 free r ann f=1 #1 -> 0 left
         @9 take r bob #2 -> f2 x1 for 10",
    );
}

#[test]
fn retried_acquire_returns_the_original_result_without_adding_a_hold() {
    check(
        "@0 take r ann #1 ttl=10 -> f1 x1 for 10
         @3 take r ann #1 ttl=10 -> f1 x1 for 7
         @4 take r ann #2 ttl=10 -> f1 x2 for 10
         @5 take r ann #1 ttl=50 -> f1 x1 for 9
         @6 take r bob #1 wait=50 -> queued
         @6 take r cat #1 wait=50 -> queued
         @7 take r bob #1 wait=90 -> queued
         @8 free r ann f=1 #1 -> 1 left
         @8 free r ann f=1 #2 -> 0 left; r to bob#1 f2 x1 for 10
         @9 take r bob #1 wait=50 -> f2 x1 for 9
         @10 free r bob f=2 #1 -> 0 left; r to cat#1 f3 x1 for 10",
    );
}

#[test]
fn waiters_of_the_same_owner_are_granted_together() {
    check(
        "@0 take r ann #1 -> f1 x1 for 10
         @1 take r bob #1 ttl=10 wait=50 -> queued
         @1 take r cat #1 ttl=10 wait=50 -> queued
         @1 take r bob #2 ttl=20 wait=50 -> queued
         @2 free r ann f=1 -> 0 left; r to bob#1 f2 x1 for 10; r to bob#2 f2 x2 for 20
         @3 free r bob f=2 #1 -> 1 left
         @3 free r bob f=2 #2 -> 0 left; r to cat#1 f3 x1 for 10",
    );
}

#[test]
fn cancelled_attempt_never_holds_the_lock() {
    check(
        "@0 take r ann #1 -> f1 x1 for 10
         @1 take r bob #1 wait=50 -> queued
         @2 cancel r bob #1 -> ok; r bob#1 cancelled
         @2 cancel r bob #1 -> ok
         @3 free r ann f=1 -> 0 left
         @4 take r bob #1 wait=50 -> Cancelled
         @4 cancel r cat #1 -> ok
         @5 take r cat #1 -> Cancelled
         @6 take r cat #2 -> f2 x1 for 10
         @7 cancel r bob #2 -> ok
         @7 cancel r cat #2 -> ok
         @7 take r ann #2 -> f3 x1 for 10",
    );
}

#[test]
fn acquire_is_refused_beyond_the_waiter_and_reentrant_hold_limits() {
    check_with(
        Config::default().with_waiters_max(1).with_holds_max(2),
        "@0 take r ann #1 -> f1 x1 for 10
         @0 take r bob #1 wait=50 -> queued
         @0 take r cat #1 wait=50 -> QueueFull { waiters_max: 1 }
         @0 take r bob #1 wait=50 -> queued
         @1 take r ann #2 -> f1 x2 for 10
         @1 take r ann #3 -> TooManyHolds { holds_max: 2 }",
    );
}

/// An attempt stays queued because its owner has reached the hold limit. When a retry is granted, the grant is also
/// reported to the original request.
#[test]
fn grant_to_a_retry_is_also_reported_to_the_queued_request() {
    check_with(
        Config::default().with_holds_max(1),
        "@0 take r ann #1 -> f1 x1 for 10
         @0 take r bob #1 wait=50 -> queued
         @0 take r bob #2 wait=50 -> queued
         @1 free r ann f=1 -> 0 left; r to bob#1 f2 x1 for 10
         @2 take r bob #2 wait=50 -> queued
         @2 free r bob f=2 -> 0 left; r to bob#2 f3 x1 for 10",
    );
    check_with(
        Config::default().with_holds_max(2),
        "@0 take r ann #1 -> f1 x1 for 10
         @0 take r bob #1 wait=50 -> queued
         @0 take r bob #2 wait=50 -> queued
         @0 take r bob #3 wait=50 -> queued
         @1 free r ann f=1 -> 0 left; r to bob#1 f2 x1 for 10; r to bob#2 f2 x2 for 10
         @2 free r bob f=2 #1 -> 1 left
         @3 take r bob #3 wait=50 -> f2 x2 for 10; r to bob#3 f2 x2 for 10",
    );
}

#[test]
fn lock_table_handles_zero_and_maximum_ttls_waits_and_tokens() {
    check(
        "@0 take r ann #1 ttl=0 -> f1 x1 for 0
         @0 take r ann #2 ttl=18446744073709551615 wait=18446744073709551615 -> f1 x2 for 18446744073709
         @1 free r ann f=18446744073709551615 -> StaleToken { current: f1 }
         @1 renew q ann f=0 -> NotHolder
         @18446744073709 tick -> -
         @18446744073710 tick -> -; r ann f1 expired",
    );
}

#[test]
fn lock_table_remembers_a_bounded_number_of_finished_acquire_attempts() {
    let mut table = Config::default().table();
    let mut apply =
        |verb, attempt| table.apply_command(&parse(&format!("@0 {verb} r bob #{attempt}"))).outcome;
    let count = LockTable::ENDED_MAX as u64;
    for number in 0..=count {
        apply("cancel", number);
    }
    assert_eq!(apply("take", 1), Outcome::Answer(Err(Error::Cancelled)));
    assert_eq!(apply("take", count), Outcome::Answer(Err(Error::Cancelled)));
    let forgotten = apply("take", 0);
    assert_matches!(forgotten, Outcome::Answer(Ok(Reply::Acquired(_))));
}

/// The restored table equals the original, including its limits and inactivity timeouts.
#[test]
fn snapshot_restores_all_replicated_state() {
    let digest = |table: &LockTable| {
        let mut hasher = std::hash::DefaultHasher::new();
        table.hash(&mut hasher);
        hasher.finish()
    };
    let [plain, limited] = [Config::default(), Config::default().with_waiters_max(1)];
    let commands = ["@1 take r ann #1 ttl=60000", "@2 take r bob #1 wait=9000"];
    let watched = ["@1 take r ann #1 ttl=60000", "@2 take r bob #1 wait=9000 silent=1000"];
    for (config, commands) in
        [(&plain, commands), (&plain, watched), (&limited, commands), (&limited, watched)]
    {
        let mut table = config.table();
        for command in commands {
            table.apply_command(&parse(command));
        }
        let (mut snapshot, mut bytes) = (TableSnapshot::take(&table), Vec::new());
        while let Part::Bytes(more) = snapshot.read(16) {
            bytes.extend(more);
        }
        let mut restored = Config::default().table();
        assert_ne!(digest(&restored), digest(&table));
        TableSnapshot::restore(&mut restored, &bytes).expect("a valid snapshot");
        assert_eq!(digest(&restored), digest(&table));
        assert_eq!(restored.next_deadline(), table.next_deadline());
    }
}

fn table_after(commands: &[&str]) -> LockTable {
    let mut table = Config::default().table();
    for command in commands {
        table.apply_command(&parse(command));
    }
    table
}

#[test]
fn hash_covers_the_waiters_and_the_ended_attempts() {
    for pair in
        [["@0 take r bob #1 wait=5", "@0 take r cat #1 wait=5"], ["@0 cancel r bob #1", "@0 tick"]]
    {
        let [one, other] = pair.map(|last| table_after(&["@0 take r ann #1", last]));
        assert_ne!(cluster::Digest::of(&one), cluster::Digest::of(&other), "{pair:?}");
    }
}

#[test]
fn snapshot_that_violates_an_invariant_is_rejected() {
    let table = table_after(&["@0 take r ann #1", "@0 take r bob #1 wait=5"]);
    let Part::Bytes(bytes) = TableSnapshot::take(&table).read(usize::MAX) else { panic!() };
    for (time, token, text) in
        [("0", 0u64, "last issued"), ("5", 1, "still waits"), ("10", 1, "ended at l10ms")]
    {
        // A snapshot starts with the time and the last token.
        let start = postcard::to_vec(&(LogTime::ZERO.after(millis(time)), token)).unwrap();
        let restored = TableSnapshot::restore(&mut table.clone(), &[&start, &bytes[2..]].concat());
        assert!(restored.unwrap_err().0.contains(text), "{text}");
    }
}
