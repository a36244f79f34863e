//! Tests the settings of servers and clients at and beyond their limits.

use std::io::Write;
use std::time::Duration;

use cluster::NoAnswer;
use cluster::net::{ClusterId, Limits, Reason, Remote, Server, StartError, parse_nodes};

use crate::net::{LONG, ask, doors, first_of, orders, remote, submit};
use crate::net_hostile::{CLIENT, WELCOME, admitted, connect, hello, next_frame, traffic, welcome};
use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};

fn invalid_field<T>(started: Result<T, StartError>) -> Option<&'static str> {
    started.err().map(|error| match error {
        StartError::Invalid(invalid) => invalid.field,
        error => panic!("{error}"),
    })
}

#[test]
fn limits_are_valid_up_to_their_bounds() {
    let (_listeners, nodes) = doors(1);
    let check = |field, valid, invalid, set: fn(&mut Limits, u64)| {
        let found = [valid, invalid].map(|value| {
            let mut limits = Limits { memory_max: usize::MAX, ..Limits::default() };
            set(&mut limits, value);
            let builder = Remote::<Scribe>::builder(orders(), nodes.clone());
            invalid_field(builder.limits(limits).connect())
        });
        assert_eq!(found, [None, Some(field)]);
    };
    check("link_max", 1, 0, |it, value| it.link_max = value as usize);
    check("frame_max", 1024, 1023, |it, value| it.frame_max = value as usize);
    #[cfg(target_pointer_width = "64")]
    check("frame_max", u32::MAX.into(), 1 << 32, |it, value| it.frame_max = value as usize);
    check("rest_min", 1000, 999, |it, value| it.rest_min = Duration::from_micros(value));
    check("rest_max", 86_400, 86_401, |it, value| it.rest_max = Duration::from_secs(value));
}

#[test]
fn server_needs_a_valid_node_whose_largest_message_fits_a_frame() {
    for (message_max, invalid, field) in [
        (16 << 20, false, None),
        ((16 << 20) + 1, false, Some("frame_max")),
        (0, true, Some("invalid")),
    ] {
        let (mut listeners, nodes) = doors(1);
        let config = Config { message_max, invalid, ..Config::default() };
        let builder = Server::<Scribe>::builder(orders(), n(1), config).nodes(nodes);
        assert_eq!(invalid_field(builder.listener(listeners.remove(0)).start()), field);
    }
}

#[test]
fn cluster_name_must_be_a_dns_label() {
    for name in ["a", "a-0", &"a".repeat(63)] {
        let id: ClusterId = name.parse().unwrap();
        assert_eq!([id.as_str(), &format!("{id:?}")], [name; 2]);
    }
    for name in ["", "-a", "a-", "A", "a.b", &"a".repeat(64)] {
        assert_eq!(ClusterId::new(name).unwrap_err().field, "cluster");
    }
}

#[test]
fn node_list_accepts_any_separator_and_names_an_invalid_entry() {
    for text in ["1=a:1,2=b:2", "\u{feff}'n1 = a:1; N2=b:2,'\r\n", "\"1=a:1\n2=b:2\""] {
        assert_eq!(format!("{:?}", parse_nodes(text)), "Ok([(n1, a:1), (n2, b:2)])");
    }
    assert_eq!(parse_nodes("1=a:1,b:2").unwrap_err().value, "\"b:2\"");
}

#[test]
fn client_limits_its_pending_requests_before_and_after_the_handshake() {
    let (listeners, nodes) = doors(1);
    let limits = Limits { requests_max: 2, greeting_timeout: LONG, ..Limits::default() };
    let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits).connect().unwrap();
    let outcome = || submit(&*port, Ask::Count).try_recv().ok().map(|it| it.1);
    assert_eq!([outcome(), outcome(), outcome()], [None, None, Some(Err(NoAnswer::Unreachable))]);
    let (mut stream, _) = listeners[0].accept().unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.write_all(&welcome()).unwrap();
    assert!((0..3).all(|_| next_frame(&mut stream).is_some()), "a hello and two requests");
    assert_eq!(outcome(), Some(Err(NoAnswer::Unreachable)));
}

#[test]
fn only_the_oldest_handshake_beyond_the_limit_is_evicted() {
    let limits = Limits { strangers_max: 2, greeting_timeout: 9 * LONG, ..Limits::default() };
    let server = first_of(1).0.limits(limits).start().unwrap();
    let greeting = hello("orders", 1, CLIENT);
    let _client = admitted(&server, &greeting);
    for round in 1..=3 {
        let [mut oldest, others @ ..] = [(); 3].map(|()| connect(&server));
        assert_eq!(next_frame(&mut oldest), None);
        for mut stream in others {
            stream.write_all(&greeting).unwrap();
            assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(WELCOME));
        }
        assert_eq!(server.refused(Reason::Full), round);
    }
}

#[test]
fn refused_connection_is_closed_after_the_timeout() {
    let limits = Limits { greeting_timeout: Duration::from_millis(10), ..Limits::default() };
    let server = first_of(1).0.limits(limits).start().unwrap();
    let (mut stream, greeting) = (connect(&server), hello("orders", 1, CLIENT));
    while next_frame(&mut stream).is_some() {}
    eventually("the server stops reading", || stream.write_all(&greeting).is_err());
    assert_eq!(server.refused(Reason::Silent), 1);
}

#[test]
fn pending_requests_use_just_under_a_fifth_of_the_memory() {
    let limits = Limits { memory_max: 9000, frame_max: 1024, ..Limits::default() };
    let (builder, nodes) = first_of(1);
    let server = builder.limits(limits).start().unwrap();
    let port = remote(&nodes);
    assert!((0..200).any(|_| {
        submit(&*port, Ask::Ignore);
        ask(&*port, 1, Ask::Count).is_err()
    }));
    eventually("only requests remain", || {
        (1500..1800).contains(&traffic(&server, "net-waiting-bytes"))
    });
}

#[test]
fn node_that_reads_nothing_leaves_a_client_memory_for_other_nodes() {
    const LENGTH: usize = 1 << 20;
    let (mut listeners, nodes) = doors(2);
    let builder = Server::<Scribe>::builder(orders(), n(2), Config::default());
    let _healthy = builder.nodes(nodes.clone()).listener(listeners.remove(1)).start().unwrap();
    let (frame_max, memory_max) = (2 * LENGTH, 16 * LENGTH);
    let limits = Limits { frame_max, memory_max, greeting_timeout: LONG, ..Limits::default() };
    let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits).connect().unwrap();
    let _first = submit(&*port, Ask::Count);
    let mut accepted = listeners[0].incoming().map(Result::unwrap);
    let is_client = |stream: &mut _| next_frame(stream).is_some_and(|it| it.1[15] != 0);
    let mut deaf = accepted.find_map(|mut it| is_client(&mut it).then_some(it)).unwrap();
    deaf.write_all(&welcome()).unwrap();
    assert!(next_frame(&mut deaf).is_some(), "the first request");
    let large = || Ask::Weigh(vec![0; LENGTH]);
    assert!((0..200).any(|_| submit(&*port, large()).try_recv().is_ok()), "the buffer fills");
    assert_eq!(ask(&*port, 2, large()), Ok(Answer::Count(LENGTH as u64)));
}
