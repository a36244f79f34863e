//! Tests connections that are refused immediately after the handshake.

use std::io::Write;
use std::time::{Duration, Instant};

use cluster::net::{PROTOCOL, Reason, Remote};

use crate::net::{doors, orders};
use crate::net_hostile::{HELLO, REFUSAL, frame, next_frame, welcome};
use crate::scribe::Scribe;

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
