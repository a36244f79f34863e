//! Tests a server's log messages about connections.

use std::io::Write;
use std::time::Duration;

use cluster::net::{Limits, PROTOCOL, Reason, RosterChange, Server};
use testkit::news::{listen, told};

use crate::net::{LONG, doors, orders, servers};
use crate::net_hostile::{CLIENT, REFUSAL, connect, frame, hello, next_frame, welcome};
use crate::scribe::{Config, Scribe, eventually, n};

/// The log target for connection events.
pub(crate) const NET: &str = "cluster::net";

/// A refused peer retries several times per second, which would flood the log if every refusal were a warning.
#[test]
fn repeated_refusal_is_logged_as_a_warning_only_once() {
    listen(NET);
    let (servers, _) = servers(1);
    let stranger = b"GET / HTTP/1.1\r\n\r\n".to_vec();
    let lost = hello("others", 1, CLIENT);
    let cases = [(&stranger, "WARN"), (&stranger, "DEBUG"), (&lost, "WARN"), (&lost, "DEBUG")];
    for (said, level) in cases {
        let mut stream = connect(&servers[0]);
        stream.write_all(said).expect("it is sent");
        next_frame(&mut stream).expect("a refusal");
        let own = stream.local_addr().expect("it is connected");
        let line = told(&[&format!(" peer={own} ")]).expect("it is logged");
        assert!(line.starts_with(level), "{line:?}, expected {level}");
    }
}

#[test]
fn only_the_first_of_equal_failures_to_reach_a_peer_is_prominent() {
    listen(NET);
    // No other test uses this id, so it identifies the lines.
    let ((mut listeners, nodes), peer) = (doors(2), n(4711));
    let rest = Duration::from_millis(1);
    let limits =
        Limits { rest_min: rest, rest_max: rest, greeting_timeout: LONG, ..Limits::default() };
    let builder = Server::<Scribe>::builder(orders(), n(1), Config::default()).limits(limits);
    let builder = builder.nodes([nodes[0], (peer, nodes[1].1)]).listener(listeners.remove(0));
    let _server = builder.start().unwrap();
    let accept = || {
        let (mut stream, _) = listeners[0].accept().unwrap();
        next_frame(&mut stream);
        stream
    };
    let (refusal, mut stream) = (frame(PROTOCOL, REFUSAL, &[Reason::Full as u8]), accept());
    for (reply, level, part) in [
        (welcome(), "INFO", "connection lost"),
        (Vec::new(), "DEBUG", "no handshake reply"),
        (refusal.clone(), "WARN", "reason=full"),
        (Vec::new(), "DEBUG", "not connected"),
        ([welcome(), refusal.clone()].concat(), "DEBUG", "refused again"),
        (welcome(), "INFO", "connection lost"),
        (refusal, "WARN", "reason=full"),
    ] {
        stream.write_all(&reply).unwrap();
        drop(stream);
        stream = accept();
        let line = told(&["node=n4711 "]).unwrap();
        assert!(line.starts_with(level) && line.contains(part), "{line}, expected {part}");
    }
    assert!(told(&["INFO message=connected node=n4711 "]).is_some());
}

#[test]
fn server_warns_of_a_move_and_of_a_missing_journal() {
    listen(NET);
    let ((listeners, nodes), id) = (doors(2), n(4712));
    let directory = tempfile::tempdir().unwrap();
    let start = || {
        let builder = Server::<Scribe>::builder(orders(), id, Config::default());
        let builder = builder.node(id, nodes[0].1).listener(listeners[0].try_clone().unwrap());
        builder.directory(directory.path()).start().unwrap()
    };
    let has_logged = |part| told(&["node=n4712 ", part]).is_some();
    for (host, has_moved) in [(0, false), (1, true)] {
        let change = RosterChange::Move(id, nodes[host].1.into());
        start().port().unwrap().change_roster(&change, LONG).unwrap();
        let logged = ["roster changed", "was moved", "no journal"].map(has_logged);
        assert_eq!(logged, [true, has_moved, false]);
    }
    std::fs::remove_dir_all(directory.path().join("journal")).unwrap();
    start();
    assert!(has_logged("no journal"));
}

#[test]
fn both_sides_warn_of_a_mistyped_address() {
    listen(NET);
    // No other test uses these ids, so they identify the lines.
    let ((listeners, nodes), ids) = (doors(2), [n(4801), n(4802)]);
    let (root, wrong) = (tempfile::tempdir().unwrap(), "127.0.0.1:1".parse().unwrap());
    let _servers = [(0, wrong), (1, nodes[1].1)].map(|(index, second)| {
        let builder = Server::<Scribe>::builder(orders(), ids[index], Config::default());
        let builder = builder.nodes([(ids[0], nodes[0].1), (ids[1], second)]);
        let listener = listeners[index].try_clone().unwrap();
        builder.listener(listener).directory(root.path().join(index.to_string())).start().unwrap()
    });
    for (warning, at) in [("is running, but unreachable", wrong), ("no peer connects", nodes[1].1)]
    {
        eventually(warning, || told(&["WARN", warning, &format!("node=n4802 at={at}")]).is_some());
    }
}
