//! Futures and streams of the runtimes.

use std::net::{Ipv4Addr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use cluster::net::{Builder, ClusterId, Server};
use cluster::store::{Store, StoreError, fail_node};
use cluster::threads::{Options, Refusal, Threads};
use cluster::{Cluster, DiskFault, FailureCause, Fault, NodeState};

use crate::scribe::{Ask, Config, News, Scribe, members, n};

const LONG: Duration = Duration::from_secs(60);

struct Signal(mpsc::Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

/// Runs `future`, and fails if a wake-up is lost.
#[track_caller]
pub(crate) fn wait<F: Future + Send>(future: F) -> F::Output {
    wait_after(future, || {})
}

/// Like `wait`, but calls `trigger` after the first poll.
#[track_caller]
fn wait_after<F: Future + Send>(future: F, trigger: impl FnOnce()) -> F::Output {
    let (sender, woken) = mpsc::channel();
    let (waker, mut future) = (Waker::from(Arc::new(Signal(sender))), pin!(future));
    let mut poll = future.as_mut().poll(&mut Context::from_waker(&waker));
    trigger();
    loop {
        match poll {
            Poll::Ready(output) => return output,
            Poll::Pending => woken.recv_timeout(LONG).expect("a wake-up"),
        }
        poll = future.as_mut().poll(&mut Context::from_waker(&waker));
    }
}

/// Polls `future` once, and cancels it.
fn is_pending(future: impl Future) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

fn builder(config: Config) -> Builder<Scribe> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    Server::builder(ClusterId::new("awaiting").unwrap(), n(1), config)
        .nodes([(n(1), listener.local_addr().unwrap())])
        .listener(listener)
}

fn threads() -> Threads<Scribe> {
    Threads::start(Config::default(), members(2), Options::default()).unwrap()
}

#[test]
fn slow_consumer_learns_how_many_events_it_missed() {
    let server = builder(Config::default()).start().unwrap();
    let (mut slow, mut fast) = (server.events(), server.events());
    for value in 0..1030 {
        assert!(is_pending(fast.next()));
        let event = wait_after(fast.next(), || drop(server.ask(Ask::Append(value), LONG)));
        assert_eq!(event.unwrap().unwrap().event, News::Wrote(value));
    }
    assert!(wait_after(fast.next(), || drop(server)).is_none());
    assert_eq!(wait(slow.next()).unwrap().unwrap_err().missed, 6);
    let rest = std::iter::from_fn(|| wait(slow.next())).map(|event| event.unwrap().event);
    assert!(rest.eq((6..1030).map(News::Wrote)));
}

#[test]
fn events_of_a_cluster_continue_after_one_node_panics() {
    let mut cluster = threads();
    let mut events = cluster.events();
    assert_eq!(wait_after(cluster.failed(), || _ = cluster.submit(n(1), Ask::Panic)).node, n(1));
    let event = wait_after(events.next(), || _ = cluster.submit(n(2), Ask::Append(7)));
    assert_eq!(event.unwrap().unwrap().node, n(2));
}

#[test]
fn leadership_starts_with_the_current_state_and_reports_only_changes() {
    let (mut cluster, node) = (threads(), n(2));
    let (mut changes, mut slow) = (cluster.leadership(node), cluster.leadership(node));
    let (up, failed) = (cluster.state(node), cluster.failed());
    assert_eq!(wait(changes.next()), Some(up));
    for (fault, state) in [
        (Fault::Pause { node }, NodeState::Paused),
        (Fault::Crash { node }, NodeState::Down),
        (Fault::Restart { node }, up),
    ] {
        assert_eq!(wait_after(changes.next(), || cluster.inject(&fault).unwrap()), Some(state));
        assert_eq!(cluster.state(node), state);
        assert!(is_pending(changes.next()));
    }
    let mut stranger = cluster.leadership(n(9));
    wait(cluster.shutdown_async());
    for stream in [&mut changes, &mut slow, &mut stranger] {
        assert_eq!((wait(stream.next()), wait(stream.next())), (Some(NodeState::Down), None));
    }
    assert!(is_pending(failed), "a crash and a shutdown are not failures");
}

#[test]
fn panic_is_reported_to_earlier_and_later_futures() {
    let server = builder(Config::default()).start().unwrap();
    let mut failed = server.failed();
    let failure = wait_after(&mut failed, || drop(server.ask(Ask::Panic, LONG)));
    assert_eq!(failure.to_string(), "n1 has failed: it panicked: the scribe was told to");
    assert_eq!([&wait(failed), &wait(server.failed())], [&failure; 2]);
    assert_eq!(wait(server.leadership().next()), Some(NodeState::Down));
    assert!(wait(server.events().next()).is_none());
    let retired = server.retire_async(LONG, |_| {});
    let panic = catch_unwind(AssertUnwindSafe(|| wait(retired))).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"the scribe was told to"));
}

#[test]
fn boot_error_is_reported_after_a_retirement_has_released_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config { poison: Some(7), ..Config::default() };
    let start = || builder(config.clone()).directory(directory.path()).start().unwrap();
    wait(start().retire_async(LONG, |server| drop(server.ask(Ask::Append(7), LONG))));
    let failure = wait(start().failed());
    assert!(matches!(failure.cause, FailureCause::Storage(Refusal::Records(_))), "{failure}");
}

#[test]
fn restart_clears_a_disk_failure_only_for_later_futures() {
    let (mut cluster, node) = (threads(), n(2));
    let earlier = cluster.failed();
    let disk = DiskFault { full: true, ..DiskFault::default() };
    cluster.inject(&Fault::Disk { node, disk }).unwrap();
    let failure = wait_after(cluster.failed(), || _ = cluster.submit(node, Ask::Append(1)));
    assert!(matches!(failure.cause, FailureCause::Storage(Refusal::Failed(_))), "{failure}");
    cluster.restart(node).unwrap();
    assert!(is_pending(cluster.failed()));
    assert_eq!(wait(earlier), failure);
}

#[test]
fn fail_node_is_reported_as_a_storage_failure() {
    let open = |_| -> cluster::store::Opened<Box<dyn Store<u64>>, u64> { fail_node("gone".into()) };
    let cluster =
        Threads::<Scribe>::start_on(Config::default(), members(1), Options::default(), open);
    let error = StoreError::Failed { because: "gone".into() };
    assert_eq!(wait(cluster.unwrap().failed()).cause, FailureCause::Storage(error.into()));
}

#[test]
fn retirement_does_not_block_and_continues_if_its_future_is_dropped() {
    let server = builder(Config::default()).start().unwrap();
    let (mut events, (release, released)) = (server.events(), mpsc::channel());
    assert!(is_pending(server.retire_async(LONG, move |server| {
        server.ask(Ask::Append(released.recv_timeout(LONG).unwrap()), LONG).unwrap();
    })));
    release.send(7).unwrap();
    assert_eq!(wait(events.next()).unwrap().unwrap().event, News::Wrote(7));
    assert!(wait(events.next()).is_none());
}
