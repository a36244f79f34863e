//! Tests the methods of a server, and of the ports that reach it.

use std::io::Write;

use cluster::call::Caller;
use cluster::net::Server;
use cluster::{ClockFault, Fault, NodeState, Port, Role};

use crate::net::{LONG, ask, doors, orders, remote, servers, servers_of, submit};
use crate::net_hostile::{next_frame, traffic, welcome};
use crate::scribe::{Answer, Ask, Config, News, Scribe, eventually, n};
use crate::support::{unavailable, unknown};

#[test]
fn server_reports_its_problem_and_hands_over_only_as_a_leader() {
    for (role, flag, requests) in [(Role::Leader, None, 1), (Role::Follower, Some("stuck"), 0)] {
        let config = Config { role: Some(role), flag, ..Config::default() };
        let server = servers_of([config].into_iter()).0.remove(0);
        eventually("it is up", || server.state().standing().is_some());
        server.hand_over();
        assert_eq!(server.ask(Ask::Count, LONG), Ok(Answer::Count(requests)));
        assert_eq!((server.problem().as_deref(), server.cluster()), (flag, &orders()));
        let gauges = server.gauges().expect("it is up");
        assert_eq!(gauges.contains(&("needs attention", 1)), flag.is_some(), "{gauges:?}");
        assert!(format!("{server:?}").contains(&server.addr().to_string()));
    }
}

#[test]
fn server_accepts_faults_only_for_its_own_node() {
    let server = servers(1).0.remove(0);
    for node in [n(2), n(1)] {
        let clock = Fault::Clock { node, clock: ClockFault::default() };
        for fault in [clock, Fault::CrashAfter { node, effects: 0 }, Fault::Restart { node }] {
            assert_eq!(server.inject(&fault).is_ok(), node == n(1), "{fault:?}");
        }
        assert!(server.inject(&Fault::Pause { node }).is_err());
    }
    let events = server.subscribe();
    assert_eq!(server.ask(Ask::Append(7), LONG), Ok(Answer::Done));
    assert_eq!(events.recv_timeout(LONG).unwrap().event, News::Wrote(7));
}

#[test]
fn shutdown_resumes_the_panic_of_the_node() {
    let server = servers(1).0.remove(0);
    assert!(!server.is_over());
    unknown(server.ask(Ask::Panic, LONG));
    eventually("the thread exits", || server.is_over());
    assert_eq!((server.state(), server.gauges()), (NodeState::Down, None));
    assert!(std::thread::spawn(|| server.shutdown()).join().is_err());
}

#[test]
fn port_of_a_server_sends_each_batch_to_its_node() {
    let (servers, _) = servers(2);
    let port = servers[1].port().unwrap();
    assert_eq!((port.nearest(), port.obstacle(n(2))), (n(2), None));
    assert!(format!("{port:?}").contains("[n1, n2]"));
    let caller = Caller::over(port);
    for server in &servers {
        let outcomes = caller.call_all(server.id(), vec![Ask::Append(1), Ask::Count], LONG);
        assert_eq!(outcomes.wait(), [Ok(Answer::Done), Ok(Answer::Count(1))]);
    }
}

#[test]
fn port_explains_that_its_server_has_stopped() {
    let server = servers(1).0.remove(0);
    let port = server.port().unwrap();
    server.retire(LONG, |_| {});
    assert!(port.obstacle(n(1)).unwrap().contains("has stopped"));
    unavailable(Caller::over(port).call_all(n(1), vec![Ask::Count], LONG).wait().remove(0));
}

#[test]
fn concurrent_requests_for_gauges_are_all_answered() {
    let (_servers, nodes) = servers(1);
    let port = remote(&nodes);
    assert_eq!(ask(&*port, 1, Ask::Append(7)), Ok(Answer::Done));
    let check = |_| assert!(port.gauges(n(1), LONG).unwrap().contains(&("written".into(), 1)));
    std::thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(|| (0..10).for_each(check))));
    assert_eq!(port.gauges(n(9), LONG), None);
}

#[test]
fn messages_to_a_disconnected_peer_are_counted() {
    let (mut listeners, nodes) = doors(2);
    let builder = Server::<Scribe>::builder(orders(), n(1), Config::default()).nodes(nodes);
    let server = builder.listener(listeners.remove(0)).start().unwrap();
    server.ask(Ask::Flood { to: n(2), count: 3 }, LONG).unwrap();
    let counts = ["net-unsent", "net-unheard", "net-peers"].map(|name| traffic(&server, name));
    assert_eq!(counts, [3, 0, 0]);
}

#[test]
fn second_welcome_fails_the_pending_requests() {
    let (listeners, nodes) = doors(1);
    let port = remote(&nodes);
    let pending = submit(&*port, Ask::Count);
    let (mut stream, _) = listeners[0].accept().unwrap();
    stream.write_all(&welcome()).unwrap();
    let (_hello, _request) = (next_frame(&mut stream), next_frame(&mut stream));
    stream.write_all(&welcome()).unwrap();
    assert_eq!(pending.recv_timeout(LONG).unwrap().1, Err(cluster::NoAnswer::Lost));
    eventually("a refusal", || port.refused(cluster::net::Reason::Garbled) == 1);
}
