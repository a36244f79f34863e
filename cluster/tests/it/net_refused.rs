//! Tests connections that are refused during or immediately after the handshake.

use std::io::Write;
use std::time::{Duration, Instant};

use cluster::Port;
use cluster::net::{Limits, PROTOCOL, Reason, Remote};

use crate::net::{LONG, doors, orders, submit};
use crate::net_hostile::{HELLO, REFUSAL, RESPONSE, frame, next_frame, welcome};
use crate::scribe::{Ask, Scribe, eventually, n};

/// A node of an older release accepts a newer node, and then refuses a message that it does not know. This repeats on
/// every connection, so reconnecting without backoff would flood both logs.
#[test]
fn refusal_after_the_handshake_increases_the_backoff() {
    let (doors, nodes) = doors(1);
    let port = Remote::<Scribe>::builder(orders(), nodes).connect().expect("it starts");
    let refuse = || {
        let (mut stream, _) = doors[0].accept().expect("it is called");
        assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(HELLO));
        let refusal = frame(PROTOCOL, REFUSAL, &[Reason::Garbled as u8, b'?']);
        stream.write_all(&[welcome(), refusal].concat()).expect("it is sent");
        // The connecting side closes the connection.
        assert_eq!(next_frame(&mut stream), None);
    };
    refuse();
    let first = Instant::now();
    (0..5).for_each(|_| refuse());
    // The backoff starts at 20 ms and doubles each time, and jitter shortens it by at most half. A slow machine only
    // increases the total.
    assert!(first.elapsed() >= Duration::from_millis(300), "{:?}", first.elapsed());
    assert!(port.refused(Reason::Garbled) >= 5);
}

#[test]
fn client_gives_up_only_on_refusals_that_need_a_reconfiguration() {
    let lasting = ["foreign", "version", "cluster", "address", "certificate", "pattern"];
    for reason in Reason::ALL {
        let (listeners, nodes) = doors(1);
        let limits = Limits { rest_min: LONG, rest_max: LONG, ..Limits::default() };
        let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits).connect().unwrap();
        let (mut stream, _) = listeners[0].accept().unwrap();
        let refusal = frame(PROTOCOL, REFUSAL, &[reason as u8, b'?']);
        stream.write_all(&[welcome(), refusal].concat()).unwrap();
        eventually(reason, || port.obstacle(n(1)).is_some_and(|it| it.ends_with("refused: ?")));
        assert_eq!(port.is_refused(n(1)), lasting.contains(&reason.name()), "{reason}");
        assert!(Reason::ALL.iter().all(|&it| port.refused(it) == u64::from(it == reason)));
    }
}

#[test]
fn client_explains_a_failed_handshake() {
    for (reply, greeting_timeout, expected) in [
        (frame(PROTOCOL, RESPONSE, &[1, 0, 0]), LONG, "a frame before the welcome"),
        (frame(PROTOCOL, HELLO, &[]), LONG, "an unexpected handshake frame"),
        (welcome().repeat(2), LONG, "an unexpected handshake frame"),
        (Vec::new(), Duration::from_millis(5), "no handshake reply"),
    ] {
        let (listeners, nodes) = doors(1);
        listeners[0].set_nonblocking(true).unwrap();
        let limits = Limits { greeting_timeout, rest_min: LONG, ..Limits::default() };
        let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits).connect().unwrap();
        let (outcomes, mut streams) = (submit(&*port, Ask::Count), Vec::new());
        eventually(expected, || {
            if let Ok((mut stream, _)) = listeners[0].accept() {
                stream.write_all(&reply).unwrap();
                streams.push(stream);
            }
            outcomes.try_recv().is_ok()
        });
        let obstacle = port.obstacle(n(1)).unwrap();
        assert!(obstacle.contains(expected), "{obstacle}");
    }
}

#[test]
fn discovery_retries_only_a_seed_that_may_accept_the_client_later() {
    for (last, expected) in [(Reason::Garbled, "earlier release"), (Reason::Pattern, "refused")] {
        let (listeners, nodes) = doors(1);
        let builder = Remote::<Scribe>::builder_for("orders", &nodes[0].1.to_string()).unwrap();
        let seed = listeners[0].try_clone().unwrap();
        std::thread::spawn(move || {
            for reason in [Reason::Full, last] {
                let (mut stream, _) = seed.accept().unwrap();
                next_frame(&mut stream);
                stream.write_all(&frame(PROTOCOL, REFUSAL, &[reason as u8])).unwrap();
            }
        });
        let error = builder.discovery_timeout(LONG).connect().unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("timed out"), "{error}");
    }
}
