//! Tests of `Candidate` on threads.

use std::assert_matches;
use std::future::pending;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bully::{Candidate, CandidateError, Config, Elector, VALUE_MAX};
use cluster::call::Call;
use cluster::threads::{Options, Threads};
use cluster::{Cluster, Fault, Members};

use crate::support::{millis, n, ns};

const LONG: Duration = Duration::from_secs(60);

/// Starts three nodes. With a timeout of `LONG`, no lease expires during a test.
fn start(timeout: Duration) -> (Threads<Elector>, [Candidate; 3]) {
    let config = Config::default().with_timeout(timeout);
    let cluster = Threads::start(config, Members::first(3).unwrap(), Options::default()).unwrap();
    let candidates = [1, 2, 3].map(|id| Candidate::new(cluster.caller(), n(id)));
    (cluster, candidates)
}

#[track_caller]
fn wait<T>(mut call: Call<T>) -> T {
    call.wait_for(LONG).expect("the call completes")
}

#[test]
fn election_interface_works_with_candidates_on_different_nodes_or_the_same_node() {
    let (_cluster, [low, _, high]) = start(LONG / 4);
    crate::election::check_interface(high.clone(), low);
    crate::election::check_interface(high.clone(), high);
}

#[test]
fn guard_renews_its_lease() {
    let (_cluster, [candidate, ..]) = start(millis(4_000));
    let guard = wait(candidate.campaign()).unwrap();
    let first_lease = guard.check().unwrap() - Instant::now();
    assert_eq!(guard.lost().wait_for(first_lease), None);
    assert!(guard.check().is_ok());
}

#[test]
fn guard_is_lost_before_a_successor_leads() {
    let partition = Fault::Partition { groups: vec![ns(1..=2), ns([3])] };
    for fault in [partition, Fault::Pause { node: n(3) }, Fault::Crash { node: n(3) }] {
        let (mut cluster, [_, low, high]) = start(millis(500));
        let guard = wait(high.campaign()).unwrap();
        let lost = [guard.lost(), guard.lost()];
        cluster.inject(&fault).unwrap();
        assert!(wait(low.campaign()).unwrap().token() > guard.token());
        assert!(cluster::election::Guard::is_lost(&guard));
        let reason = guard.check().unwrap_err();
        assert_eq!(lost.map(wait), [reason.clone(), reason]);
    }
}

#[test]
fn run_cancels_its_work_before_a_higher_candidate_leads_and_restarts_it_afterwards() {
    let (_cluster, [low, _, high]) = start(millis(4_000));
    let (sender, started) = mpsc::channel();
    let _worker = Call::run(low.run(move |leadership| {
        let resource = Arc::new(());
        let _ = sender.send((leadership.token(), Arc::downgrade(&resource)));
        async move {
            let _resource = resource;
            pending::<()>().await;
        }
    }));
    let (_, resource) = started.recv_timeout(LONG).unwrap();
    let guard = wait(high.campaign()).unwrap();
    assert_eq!(resource.strong_count(), 0);
    let token = guard.token();
    drop(guard);
    assert!(started.recv_timeout(LONG).unwrap().0 > token);
}

#[test]
fn dropped_campaign_does_not_block_other_candidates() {
    let (_cluster, [low, _, high]) = start(LONG * 10);
    let guard = wait(high.campaign()).unwrap();
    drop(high.campaign());
    wait(guard.resign()).unwrap();
    assert!(wait(low.campaign()).is_ok());
}

#[test]
fn invalid_value_and_unknown_node_are_errors() {
    let (cluster, [candidate, ..]) = start(LONG);
    let (longest, too_long) = ("x".repeat(VALUE_MAX), "x".repeat(VALUE_MAX + 1));
    let refused = wait(candidate.clone().with_value(&too_long).campaign());
    assert_eq!(refused.unwrap_err(), CandidateError::ValueTooLong);
    let guard = wait(candidate.clone().with_value(&longest).campaign()).unwrap();
    assert_eq!(wait(guard.publish(too_long)), Err(CandidateError::ValueTooLong));
    assert_eq!(wait(candidate.leader()).unwrap().unwrap().value, longest);
    let stranger = Candidate::new(cluster.caller(), n(4)).with_timeout(millis(50));
    let error = wait(stranger.campaign()).unwrap_err().to_string();
    assert!(error.contains("n4: no such node"), "{error}");
}

#[test]
fn shutdown_of_the_cluster_ends_all_calls() {
    let (cluster, [low, _, high]) = start(millis(1_000));
    let guard = wait(high.campaign()).unwrap();
    let low = low.with_timeout(millis(500));
    let mut watch = low.observe();
    let watching = Call::run(async move { while watch.changed().await.is_ok() {} });
    let running = Call::run(low.run(|_| pending::<()>()));
    cluster.shutdown();
    wait(guard.lost());
    wait(watching);
    assert_matches!(wait(running), Err(CandidateError::NoAnswer(_)));
}

#[cfg(feature = "stream")]
#[test]
fn leader_watch_yields_leader_changes_as_a_stream() {
    use futures_core::Stream;

    let (_cluster, [candidate, ..]) = start(LONG);
    let mut watch = Box::pin(candidate.observe());
    let mut next = move |context: &mut std::task::Context<'_>| watch.as_mut().poll_next(context);
    assert_eq!(pollster::block_on(std::future::poll_fn(&mut next)), Some(Ok(None)));
    let change = Call::run(std::future::poll_fn(next));
    let guard = wait(candidate.campaign()).unwrap();
    assert_eq!(wait(change).unwrap().unwrap().unwrap().token, guard.token().get());
}

#[test]
fn dropped_guard_reports_its_loss() {
    let (_cluster, [.., candidate]) = start(LONG * 10);
    let guard = wait(candidate.campaign()).unwrap();
    let lost = [guard.lost(), guard.lost()];
    drop(guard);
    assert_eq!(lost.map(wait), [CandidateError::SteppedDown, CandidateError::SteppedDown]);
}
