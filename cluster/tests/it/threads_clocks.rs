//! Tests the clock readings that nodes receive in the threaded runtime.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use cluster::threads::{Options, Threads};
use cluster::{
    Boot, Cluster, CorruptRecords, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members, Node,
    Now, Role, Standing, Timestamp,
};

use crate::scribe::{members, n};
use crate::threads_calls::LONG;

/// Synchronises a [`Watch`] with the test: once when the node blocks, and once to release it.
static HELD: Barrier = Barrier::new(2);

/// A node that responds with the `now` that it was given.
struct Watch;

#[derive(Clone, Copy, Debug, Hash)]
enum Ask {
    Time,
    /// Like `Time`, but blocks the node's thread until the test releases it.
    TimeAndHold,
}

impl Node for Watch {
    type Config = ();
    type Request = Ask;
    type Response = Timestamp;
    type Message = ();
    type Record = ();
    type Event = ();

    fn validate((): &(), _: &Members) -> Result<(), InvalidConfig> {
        Ok(())
    }

    fn boot((): &(), _: Boot<()>, _: &mut EffectsOf<Self>) -> Result<Self, CorruptRecords> {
        Ok(Self)
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        let Input::Request { id, body } = input else { return };
        if matches!(body, Ask::TimeAndHold) {
            HELD.wait();
            HELD.wait();
        }
        out.respond_now(id, now.monotonic);
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn standing(&self, _: Now) -> Standing {
        Standing { role: Role::Follower, leader: None, epoch: Epoch::ZERO }
    }
}

/// Leases are measured from the arrival of a request. If that time could precede the sending, two clients could hold
/// the same lock.
#[test]
fn input_is_never_timestamped_before_it_was_sent() {
    let mut cluster = Threads::<Watch>::start((), members(1), Options::default()).expect("valid");
    cluster.submit(n(1), Ask::TimeAndHold);
    HELD.wait();
    let (held, pause) = (Instant::now(), Duration::from_millis(5));
    while held.elapsed() < pause {
        std::hint::spin_loop();
    }
    cluster.submit(n(1), Ask::Time);
    HELD.wait();
    let mut time = || {
        let end = cluster.poll(cluster.now() + LONG).expect("an answer");
        end.outcome.expect("it runs")
    };
    let (first, second) = (time(), time());
    assert!(second.since(first) >= pause, "{first:?}, {second:?}");
}
