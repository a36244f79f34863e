//! Tests of how `Locks` treats each reply, against a node that follows a script.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster::call::Caller;
use cluster::{NodeId, Port, ReplyTo};
use dlock::Error::{NotHolder, Overloaded, Unknown};
use dlock::{
    Arrival, Error, FencingToken, Grant, Lease, LockError, LockNode, Locks, Reply, Request,
    Response,
};
use testkit::{LONG, eventually};

const HOUR: Duration = Duration::from_secs(3_600);
const RELEASED: Response = Ok(Reply::Released { remaining_holds: 0 });

struct Script {
    responses: Mutex<VecDeque<Response>>,
    requests: Mutex<Vec<Request>>,
}

impl Port<LockNode> for Script {
    fn members(&self) -> &[NodeId] {
        const { &[NodeId::new(1)] }
    }

    fn submit(&self, _: NodeId, request: Request, reply: ReplyTo<Response>) {
        self.requests.lock().unwrap().push(request);
        let response = self.responses.lock().unwrap().pop_front();
        reply.complete(Ok(response.unwrap_or(Err(NotHolder))));
    }
}

fn grant(valid_for: Duration) -> Response {
    let (token, arrival) = (FencingToken::new(7), Arrival::new(1));
    Ok(Reply::Acquired(Grant { token, arrival, ttl: valid_for, holds: 1, valid_for }))
}

/// Runs `test` with a lease of one hour, and checks that it sends one request for each of `responses`.
fn check(responses: &[Response], test: impl FnOnce(&Locks, Lease)) -> Vec<Request> {
    let all = Mutex::new([&[grant(HOUR)], responses].concat().into());
    let script = Arc::new(Script { responses: all, requests: Mutex::default() });
    let locks =
        Locks::new(Caller::over(script.clone()), "ann").with_timeout(LONG).silence_max(LONG);
    test(&locks, locks.try_acquire("r", None).wait().unwrap());
    locks.settle().wait();
    let requests = script.requests.lock().unwrap().split_off(1);
    assert_eq!(requests.len(), responses.len(), "{requests:?}");
    requests
}

#[test]
fn release_of_a_lock_that_is_gone_succeeds_only_if_an_earlier_request_may_have_freed_it() {
    for release in [Locks::release, Locks::release_all] {
        for (first, result) in [(Unknown, Ok(())), (Overloaded, Err(NotHolder.into()))] {
            check(&[Err(first), Err(NotHolder)], |locks, lease| {
                assert_eq!(release(locks, &lease).wait(), result);
            });
        }
    }
    check(
        &[Ok(Reply::Released { remaining_holds: 1 }), Err(Unknown), Err(NotHolder)],
        |locks, lease| {
            locks.release_all(&lease).wait().unwrap();
        },
    );
}

#[test]
fn lease_is_shortened_by_the_clock_drift() {
    check(&[grant(4 * HOUR)], |locks, _| {
        let before = Instant::now();
        let lease = locks.clone().drift_ppm(250_000).try_acquire("r", None).wait().unwrap();
        assert!((before..=Instant::now()).contains(&(lease.valid_until - 3 * HOUR)));
        assert!(lease.is_valid(before) && !lease.is_valid(lease.valid_until));
    });
}

#[test]
fn acquire_cancels_a_grant_that_arrives_expired_and_tries_again() {
    let requests =
        check(&[grant(Duration::ZERO), Ok(Reply::Cancelled), grant(HOUR)], |locks, _| {
            locks.acquire("r", None, HOUR).wait().unwrap();
        });
    assert!(matches!(requests[1], Request::Cancel { .. }), "{requests:?}");
}

#[test]
fn guard_renews_once_a_third_of_the_ttl_has_passed() {
    check(&[RELEASED], |locks, lease| locks.keep(lease, HOUR * 14 / 10).release().wait().unwrap());
    let renewed = Ok(Reply::Renewed { renewals: 1, valid_for: 2 * HOUR });
    check(&[Ok(Reply::Cancelled), renewed, RELEASED], |locks, lease| {
        let guard = locks.keep(lease, HOUR * 16 / 10);
        eventually("it is not renewed", || guard.lease().ok().filter(|it| it.renewals == 1));
        assert!(format!("{guard:?}").contains("renewals: 1"));
        let lost = [guard.lost(), guard.lost()];
        drop(guard);
        assert!(lost.into_iter().all(|mut lost| lost.wait_for(LONG).is_some()));
    });
}

#[test]
fn errors_tell_whether_the_request_may_have_had_an_effect() {
    for (error, is_without_effect, text) in [
        (LockError::Mismatch, false, "is unknown"),
        (Unknown.into(), false, "is unknown"),
        (Error::NotLeader { leader: None }.into(), true, "the leader is unknown"),
        (Error::NotLeader { leader: Some(NodeId::new(2)) }.into(), true, "try n2"),
    ] {
        assert_eq!(error.is_without_effect(), is_without_effect, "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }
}

#[test]
fn guard_reports_a_loss_when_its_timer_stops() {
    let cluster = crate::threads::start();
    let timer = Arc::new(cluster::call::TimerThread::start());
    let locks = Locks::new(Caller::with_timer(cluster.port(), Arc::clone(&timer)), "ann");
    let guard = locks.keep(locks.acquire("r", Some(HOUR), LONG).wait().unwrap(), HOUR);
    let mut lost = guard.lost();
    cluster.shutdown();
    let stopping = std::thread::spawn(move || timer.stop());
    assert!(lost.wait_for(LONG).expect("a loss").is_certain);
    stopping.join().unwrap();
}
