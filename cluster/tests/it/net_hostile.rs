//! Tests the TCP runtime against misbehaving clients and peers. The server must keep serving, stay within its memory
//! limits, and count and explain each refusal.

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use cluster::net::{Limits, PROTOCOL, Reason, Remote, Server};
use cluster::{NoAnswer, NodeId, Port, ReplyTo};
use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::net::{Basket, LONG, ask, doors, ended, first_of, orders, remote};
use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};

type Nodes = Vec<(NodeId, SocketAddr)>;

pub(crate) const HELLO: u8 = 1;
pub(crate) const WELCOME: u8 = 2;
pub(crate) const REFUSAL: u8 = 3;
const MESSAGE: u8 = 4;
pub(crate) const REQUEST: u8 = 5;
pub(crate) const RESPONSE: u8 = 6;
pub(crate) const FAREWELL: u8 = 7;

/// Encodes a frame according to the documented wire format, independently of the code under test.
pub(crate) fn frame(version: u8, kind: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0xC7, 0x5E, version, kind];
    frame.extend_from_slice(&u32::try_from(body.len()).expect("short").to_le_bytes());
    let seed = u64::from_le_bytes(frame[..8].try_into().expect("eight bytes"));
    frame.extend_from_slice(&xxh3_64_with_seed(body, seed).to_le_bytes());
    frame.extend_from_slice(body);
    frame
}

pub(crate) fn hello(cluster: &str, to: u8, caller: &[u8]) -> Vec<u8> {
    hello_to([cluster, "scribe"], to, caller)
}

/// Encodes a hello frame for a cluster name and a protocol name. Varints below 128 take a single byte.
fn hello_to(names: [&str; 2], to: u8, caller: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    for name in names {
        body.push(u8::try_from(name.len()).expect("short"));
        body.extend_from_slice(name.as_bytes());
    }
    body.push(to);
    body.extend_from_slice(caller);
    body.extend_from_slice(&TAKES);
    frame(PROTOCOL, HELLO, &body)
}

/// The advertised maximum frame body size, 2^21 bytes, encoded as a varint.
const TAKES: [u8; 4] = [0x80, 0x80, 0x80, 1];

/// Returns the welcome frame of a node in its first incarnation that advertises `TAKES`.
pub(crate) fn welcome() -> Vec<u8> {
    frame(PROTOCOL, WELCOME, &[&[1, NONCE][..], &TAKES].concat())
}

pub(crate) const CLIENT: &[u8] = &[1];

/// A stand-in for the random number that a node chooses at startup.
const NONCE: u8 = 42;

fn peer(id: u8, life: u8) -> Vec<u8> {
    vec![0, id, life, NONCE]
}

/// Starts node 1 of a three-node cluster whose other nodes never start. Returns the server and the node addresses.
pub(crate) fn start(limits: Limits) -> (Server<Scribe>, Nodes) {
    let (builder, nodes) = first_of(3);
    (builder.limits(limits).start().expect("it starts"), nodes)
}

pub(crate) fn connect(server: &Server<Scribe>) -> TcpStream {
    let stream = TcpStream::connect(server.addr()).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a deadline");
    stream.set_nodelay(true).expect("TCP_NODELAY is set");
    stream
}

/// Connects to `server`, sends `hello`, and asserts that the server replies with a welcome.
#[track_caller]
pub(crate) fn admitted(server: &Server<Scribe>, hello: &[u8]) -> TcpStream {
    let mut stream = connect(server);
    stream.write_all(hello).expect("it is sent");
    assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(WELCOME));
    stream
}

pub(crate) fn traffic(server: &Server<Scribe>, name: &str) -> u64 {
    server.traffic().into_iter().find(|it| it.0 == name).expect("the metric exists").1
}

/// Returns the kind and body of the next frame, or `None` if the connection has closed.
pub(crate) fn next_frame(stream: &mut TcpStream) -> Option<(u8, Vec<u8>)> {
    let mut header = [0; 16];
    match stream.read_exact(&mut header) {
        Ok(()) => {}
        Err(error) => {
            assert!(
                matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset),
                "{error}: the connection did not close in time"
            );
            return None;
        }
    }
    let len = u32::from_le_bytes(header[4..8].try_into().expect("four bytes"));
    let mut body = vec![0; len as usize];
    stream.read_exact(&mut body).expect("a whole frame");
    Some((header[3], body))
}

/// Sends `bytes`, and asserts that the server replies with a refusal for `reason`, counts the refusal and disconnects.
#[track_caller]
fn check(server: &Server<Scribe>, bytes: &[u8], reason: Reason, said: &str) {
    let before = server.refused(reason);
    let mut stream = connect(server);
    stream.write_all(bytes).expect("it is sent");
    let mut frame = next_frame(&mut stream).expect("a refusal");
    if frame.0 == WELCOME {
        frame = next_frame(&mut stream).expect("a refusal");
    }
    let (kind, body) = frame;
    let text = String::from_utf8_lossy(&body[1..]).into_owned();
    assert_eq!((kind, body[0]), (REFUSAL, reason as u8), "{text}");
    assert!(text.contains(said), "{text:?}, expected {said:?}");
    assert_eq!(next_frame(&mut stream), None, "the connection ends");
    assert_eq!(server.refused(reason), before + 1);
}

/// Asserts that the server still serves a well-behaved client and has released all buffered bytes.
#[track_caller]
fn serves_on(server: &Server<Scribe>, nodes: &[(NodeId, SocketAddr)]) {
    assert_matches!(ask(&*remote(nodes), 1, Ask::Count), Ok(Answer::Count(_)));
    eventually("all buffers are released", || traffic(server, "net-waiting-bytes") == 0);
}

/// A peer's exit is reported even if the only contact was an inbound connection from that peer.
#[test]
fn peer_exit_is_reported_even_if_its_only_connection_was_inbound() {
    let (server, _) = start(Limits::default());
    for life in 1..=3 {
        drop(admitted(&server, &hello("orders", 1, &peer(2, life))));
        eventually("the exit is reported", || ended(&server) == u64::from(life));
    }
}

#[test]
fn invalid_handshakes_are_refused_with_a_reason() {
    let (server, nodes) = start(Limits::default());
    let check = |bytes: &[u8], reason, said| check(&server, bytes, reason, said);
    check(b"GET / HTTP/1.1\r\nHost: orders\r\n\r\n", Reason::Foreign, "not in this protocol");
    check(&frame(9, HELLO, &[]), Reason::Version, "protocol 9, expected 4");
    check(&frame(PROTOCOL, 77, &[]), Reason::Garbled, "kind 77");
    check(&hello("others", 1, CLIENT), Reason::Cluster, "for cluster others, this is orders");
    check(&hello("No Name", 1, CLIENT), Reason::Garbled, "");
    let locks = hello_to(["orders", "dlock"], 1, CLIENT);
    check(&locks, Reason::Pattern, "for a node of \"dlock\", this is one of \"scribe\"");
    check(&hello("orders", 2, CLIENT), Reason::Address, "for n2, this is n1");
    check(&hello("orders", 1, &peer(9, 1)), Reason::Stranger, "n9 is no peer of n1");
    check(&hello("orders", 1, &peer(1, 1)), Reason::Stranger, "n1 is no peer of n1");
    check(&frame(PROTOCOL, REQUEST, &[]), Reason::Garbled, "who it is");
    check(&frame(PROTOCOL, HELLO, &[6, b'o']), Reason::Garbled, "");
    let greeting = hello("orders", 1, CLIENT);
    let takes_little = [&greeting[16..greeting.len() - TAKES.len()], &[100]].concat();
    let said = "100 bytes a frame, expected 1024 at least";
    check(&frame(PROTOCOL, HELLO, &takes_little), Reason::Garbled, said);
    let mut torn = greeting;
    torn[9] ^= 1;
    check(&torn, Reason::Garbled, "checksum");
    serves_on(&server, &nodes);
}

#[test]
fn unexpected_malformed_or_oversized_frames_are_refused_with_a_reason() {
    let (server, nodes) = start(Limits { frame_max: 5000, ..Limits::default() });
    let client = hello("orders", 1, CLIENT);
    let node = hello("orders", 1, &peer(2, 5));
    let check = |first: &[u8], then: &[u8], reason, said| {
        check(&server, &[first, then].concat(), reason, said);
    };
    check(&client, &client, Reason::Garbled, "sends no request");
    check(&client, &frame(PROTOCOL, MESSAGE, &[0]), Reason::Garbled, "sends no request");
    check(&client, &frame(PROTOCOL, REQUEST, &[200]), Reason::Garbled, "");
    check(&client, b"junk", Reason::Foreign, "not in this protocol");
    check(&node, &frame(PROTOCOL, REQUEST, &[1, 1]), Reason::Garbled, "sends no message");
    check(&node, &frame(PROTOCOL, MESSAGE, &[99]), Reason::Garbled, "");
    // The frame is refused based on the length in its header, before any of the body arrives.
    let long = &frame(PROTOCOL, MESSAGE, &[0; 6000])[..16];
    check(&node, long, Reason::TooLong, "6000 bytes, where 5000 is the limit");
    check(&[], &frame(PROTOCOL, HELLO, &[0; 2000])[..16], Reason::TooLong, "1024");
    serves_on(&server, &nodes);
}

#[test]
fn older_incarnation_is_refused_and_newer_replaces_the_connection() {
    let (server, nodes) = start(Limits::default());
    let mut first = admitted(&server, &hello("orders", 1, &peer(2, 5)));
    let earlier = hello("orders", 1, &peer(2, 4));
    check(&server, &earlier, Reason::Incarnation, "n2 in its life b4 was met in b5 before");
    let mut second = admitted(&server, &hello("orders", 1, &peer(2, 6)));
    let (kind, body) = next_frame(&mut first).expect("a refusal");
    assert_eq!((kind, body[0]), (REFUSAL, Reason::Replaced as u8));
    let note = frame(PROTOCOL, MESSAGE, &[2, 42]);
    second.write_all(&note).expect("it is sent");
    let heard = Ok(Answer::Heard(vec![42]));
    eventually("the message arrives", || ask(&*remote(&nodes), 1, Ask::Heard) == heard);
}

/// Connections that send nothing, or only part of a hello, are closed after the handshake timeout.
#[test]
fn incomplete_handshake_times_out() {
    let limits = Limits { greeting_timeout: Duration::from_millis(50), ..Limits::default() };
    let (server, nodes) = start(limits);
    let whole = hello("orders", 1, CLIENT);
    for length in [0, 1, 15, 16, whole.len() - 1] {
        check(&server, &whole[..length], Reason::Silent, "did not say");
    }
    serves_on(&server, &nodes);
}

/// At the limit of unidentified connections, the oldest is evicted, so that real clients can still connect.
#[test]
fn ten_thousand_silent_connections_do_not_block_clients() {
    let limits = Limits::default();
    // This process holds both ends of each connection.
    let files = rlimit::increase_nofile_limit(40_000).expect("a limit");
    let count = 10_000.min((files as usize).saturating_sub(2000) / 2);
    assert!(count >= 500, "{files} open files are too few to try anything");
    if count < 10_000 {
        println!("{count} connections only: {files} files may be open");
    }
    let (server, nodes) = start(Limits {
        strangers_max: count / 2,
        greeting_timeout: Duration::from_secs(600),
        ..limits
    });
    let silent: Vec<_> = (0..count).map(|_| connect(&server)).collect();
    eventually("the oldest made room", || server.refused(Reason::Full) >= (count / 2) as u64);
    serves_on(&server, &nodes);
    let mut last = silent.last().expect("there are some");
    last.write_all(&hello("orders", 1, CLIENT)).expect("it is sent");
    let mut byte = [0];
    assert!(last.read_exact(&mut byte).is_ok(), "it is still welcome");
    drop(silent);
    serves_on(&server, &nodes);
}

/// Peers can still connect when the client limit has been reached.
#[test]
fn client_limit_does_not_apply_to_peers() {
    let (server, _) = start(Limits { clients_max: 2, ..Limits::default() });
    let greet = |hello: &[u8]| admitted(&server, hello);
    let client = hello("orders", 1, CLIENT);
    let _first = greet(&client);
    let second = greet(&client);
    check(&server, &client, Reason::Full, "2 clients are connected");
    let _peer = greet(&hello("orders", 1, &peer(2, 1)));
    drop(second);
    eventually("one has made room", || {
        let mut stream = connect(&server);
        stream.write_all(&client).expect("it is sent");
        next_frame(&mut stream).is_some_and(|it| it.0 == WELCOME)
    });
}

/// Starts a server whose responses to [`HEARD`] are about 100 kB each, and whose buffers hold about five of them.
fn talkative() -> (Server<Scribe>, Nodes, Arc<Remote<Scribe>>) {
    // The OS must not reset a client that does not read before the server disconnects it.
    let patience = Duration::from_secs(600);
    let limits = Limits { memory_max: 1 << 20, frame_max: 1 << 17, patience, ..Limits::default() };
    let (server, nodes) = start(limits);
    let port = remote(&nodes);
    assert_eq!(ask(&*port, 1, Ask::Flood { to: n(1), count: 40_000 }), Ok(Answer::Done));
    eventually("n1 receives its own messages", || match ask(&*port, 1, Ask::Heard) {
        Ok(Answer::Heard(numbers)) => numbers.len() == 40_000,
        _ => false,
    });
    (server, nodes, port)
}

/// A client that sends requests but never reads the responses is disconnected, and its buffers are released.
#[test]
fn client_that_never_reads_is_disconnected() {
    let (server, nodes, _) = talkative();
    let before = server.refused(Reason::Overloaded);
    let mut stream = connect(&server);
    stream.write_all(&hello("orders", 1, CLIENT)).expect("it is sent");
    let heard = frame(PROTOCOL, REQUEST, &[1, HEARD]);
    eventually("it is cut off", || {
        // Writes may fail once the server has disconnected.
        let _ = stream.write_all(&heard);
        server.refused(Reason::Overloaded) > before
    });
    serves_on(&server, &nodes);
}

/// When another client needs buffer space, the server disconnects the client that does not read.
#[test]
fn client_that_never_reads_does_not_disconnect_other_clients() {
    let (server, _, port) = talkative();
    let before = server.refused(Reason::Overloaded);
    let mut deaf = connect(&server);
    deaf.write_all(&hello("orders", 1, CLIENT)).expect("it is sent");
    let heard = frame(PROTOCOL, REQUEST, &[1, HEARD]);
    eventually("it is cut off", || {
        let _ = deaf.write_all(&heard);
        assert_matches!(ask(&*port, 1, Ask::Heard), Ok(Answer::Heard(_)));
        server.refused(Reason::Overloaded) > before
    });
}

/// Without an explicit refusal, the client would wait indefinitely for its welcome.
#[test]
fn new_client_is_refused_when_buffers_are_full() {
    let (server, _, port) = talkative();
    let here = server.port().expect("it starts");
    let waiting = || traffic(&server, "net-waiting-bytes") as usize;
    let greet = || admitted(&server, &hello("orders", 1, CLIENT));
    let (mut deaf, mut slow) = (greet(), greet());
    while waiting() < 400_000 {
        deaf.write_all(&frame(PROTOCOL, REQUEST, &[1, HEARD])).expect("it is sent");
        assert_eq!(ask(&*port, 1, Ask::Append(0)), Ok(Answer::Done), "after that");
        // This round trip ensures that the previous response has been counted as written.
        assert!(ask(&*here, 1, Ask::Count).is_ok());
    }
    // Clients may use half of the memory limit. A partial frame fills the rest of that half.
    let half = 1 << 19;
    let long = frame(PROTOCOL, REQUEST, &[0; 1 << 17]);
    slow.write_all(&long[..half - waiting()]).expect("it is sent");
    eventually("there is no room", || waiting() == half);
    check(&server, &hello("orders", 1, CLIENT), Reason::Overloaded, "too much waits here");
}

/// Clients that stall in the middle of a large frame are disconnected when another connection needs the memory.
#[test]
fn unfinished_frames_do_not_block_other_clients() {
    let limits = Limits { memory_max: 1 << 20, frame_max: 1 << 17, ..Limits::default() };
    let (server, nodes) = start(limits);
    let begin = |part: &[u8]| {
        let mut stream = admitted(&server, &hello("orders", 1, CLIENT));
        stream.write_all(part).expect("it is sent");
        stream
    };
    let cut_off = |count| {
        eventually("they are cut off", || server.refused(Reason::Overloaded) == count);
    };
    let long = frame(PROTOCOL, REQUEST, &[0; 1 << 17]);
    // The memory limit allows three such partial frames.
    let _greedy: Vec<_> = (0..6).map(|_| begin(&long[..1 << 16])).collect();
    cut_off(3);
    assert_eq!(ask(&*remote(&nodes), 1, Ask::Count), Ok(Answer::Count(0)));
    let count = frame(PROTOCOL, REQUEST, &[1, 1]);
    let mut modest = begin(&count[..17]);
    cut_off(4);
    modest.write_all(&count[17..]).expect("it is sent");
    assert_eq!(next_frame(&mut modest).expect("an answer").0, RESPONSE);
}

/// A peer accepts the connection but never reads. Its send buffer stays bounded, further messages are dropped and
/// counted, and the node and the other peer are unaffected.
#[test]
fn peer_that_never_reads_does_not_block_the_node() {
    let (doors, nodes) = doors(3);
    let mut doors = doors.into_iter();
    let [first, deaf, third] = [(); 3].map(|()| doors.next().expect("three"));
    let link_max = 1 << 18;
    let start = |id, door| {
        let builder = Server::<Scribe>::builder(orders(), n(id), Config::default());
        let builder = builder.nodes(nodes.iter().copied()).listener(door);
        builder.limits(Limits { link_max, ..Limits::default() }).start().expect("it starts")
    };
    let (first, third) = (start(1, first), start(3, third));
    let _deaf = loop {
        let (mut stream, _) = deaf.accept().expect("it is called");
        let (kind, body) = next_frame(&mut stream).expect("a greeting");
        let (to_it, caller) = body.split_at(15);
        assert_eq!((kind, to_it), (HELLO, &b"\x06orders\x06scribe\x02"[..]));
        stream.write_all(&welcome()).expect("it is sent");
        // Ignore connections from the third node.
        if caller[..2] == [0, 1] {
            break stream;
        }
    };
    eventually("all are connected", || first.peers().eq([n(2), n(3)]));
    let port = remote(&nodes);
    while traffic(&first, "net-unsent") == 0 {
        assert_eq!(ask(&*port, 1, Ask::Flood { to: n(2), count: 100_000 }), Ok(Answer::Done));
    }
    assert!(
        traffic(&first, "net-waiting-bytes") < 2 * link_max as u64,
        "the send buffer is bounded"
    );
    assert_eq!(ask(&*port, 1, Ask::Flood { to: n(3), count: 1000 }), Ok(Answer::Done));
    let numbers = Ok(Answer::Heard((0..1000).collect()));
    eventually("n3 receives all messages", || ask(&*port, 3, Ask::Heard) == numbers);
    drop(third);
}

/// The variant index of [`Ask::Heard`].
const HEARD: u8 = 9;

/// Requests beyond `requests_max` are rejected without being executed.
#[test]
fn requests_beyond_the_limit_are_rejected() {
    let (server, nodes) = start(Limits { requests_max: 3, ..Limits::default() });
    let port = remote(&nodes);
    let (basket, outcomes) = Basket::new();
    for tag in 0..5 {
        port.submit(n(1), Ask::Ignore, ReplyTo::new(basket.clone(), tag));
    }
    let next = || outcomes.recv_timeout(LONG).expect("an outcome");
    let mut turned_away = [next(), next()];
    turned_away.sort_by_key(|it| it.0);
    assert_eq!(turned_away, [(3, Err(NoAnswer::Unreachable)), (4, Err(NoAnswer::Unreachable))]);
    drop(server);
    assert!((0..3).all(|_| next().1 == Err(NoAnswer::Lost)));
}

/// Client requests may depend on peer messages, so clients must never use up the memory that peers need.
#[test]
fn pending_requests_leave_memory_for_peer_messages() {
    let limits = Limits { memory_max: 1 << 14, frame_max: 1 << 10, ..Limits::default() };
    let (server, nodes) = start(limits);
    let mut second = admitted(&server, &hello("orders", 1, &peer(2, 1)));
    let port = remote(&nodes);
    let (basket, outcomes) = Basket::new();
    let mut outcome = None;
    eventually("there is no room for more", || {
        port.submit(n(1), Ask::Ignore, ReplyTo::new(basket.clone(), 1));
        // Once this request completes, a rejection of the previous request has arrived too.
        let _ = ask(&*port, 1, Ask::Count);
        outcome = outcomes.try_recv().ok();
        outcome.is_some()
    });
    // Send almost half of the memory limit, all of which is buffered if the node is slow.
    let note = frame(PROTOCOL, MESSAGE, &[&[2][..], &[0xFF; 9], &[1]].concat());
    let count = (1 << 13) / note.len() - 1;
    second.write_all(&note.repeat(count)).expect("it is sent");
    let heard = ("heard", count as u64);
    eventually("all messages arrive", || server.gauges().is_some_and(|it| it.contains(&heard)));
    assert_eq!(outcome, Some((1, Err(NoAnswer::Unreachable))), "rejected without a disconnect");
}

/// Restricts a request body to harmless commands. For example, a valid request can make `Scribe` panic.
fn harmless(body: &mut [u8]) {
    if let [tag, ask, ..] = body {
        *tag %= 128;
        *ask %= 4;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Arbitrary bytes, framed or not, and before or after the handshake, affect only the connection that sent them.
    #[test]
    fn server_survives_arbitrary_bytes(
        greeting in prop::sample::select(vec![vec![], hello("orders", 1, CLIENT), hello("orders", 1, &peer(3, 1))]),
        kind in 0u8..8,
        bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6),
        tail in prop::collection::vec(any::<u8>(), 0..64),
    ) {
        use std::sync::LazyLock;
        static SERVER: LazyLock<(Server<Scribe>, Nodes)> =
            LazyLock::new(|| start(Limits::default()));
        let (server, nodes) = &*SERVER;
        let mut stream = connect(server);
        let mut bytes = greeting;
        let mut bodies = bodies;
        if kind == REQUEST {
            bodies.iter_mut().for_each(|body| harmless(body));
        }
        bodies.iter().for_each(|body| bytes.extend(frame(PROTOCOL, kind, body)));
        bytes.extend(tail);
        // The server may close the connection before all bytes are sent.
        let _ = stream.write_all(&bytes);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        while next_frame(&mut stream).is_some() {}
        prop_assert!(!matches!(ask(&*remote(nodes), 1, Ask::Count), Err(NoAnswer::Unreachable)));
    }
}
