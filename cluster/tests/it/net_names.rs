//! Tests nodes that are addressed by host name, including names whose addresses change.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cluster::net::{Address, Limits, Remote, Server};
use cluster::{NoAnswer, NodeId, Port};
use testkit::Ports;

use crate::net::{LONG, ask, doors, ended, orders};
use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};

type Resolver = fn(&str) -> io::Result<Vec<SocketAddr>>;

fn address(text: &str) -> Address {
    text.parse().expect("an address")
}

fn server(id: u32, door: TcpListener, nodes: &[(NodeId, Address)], by: Resolver) -> Server<Scribe> {
    let builder = Server::builder(orders(), n(id), Config::default()).nodes(nodes.iter().cloned());
    builder.listener(door).resolver(by).start().expect("it starts")
}

fn remote(nodes: &[(NodeId, Address)], by: Resolver) -> Arc<Remote<Scribe>> {
    let builder = Remote::builder(orders(), nodes.iter().cloned());
    builder.resolver(by).connect().expect("it starts")
}

fn answers(port: &Remote<Scribe>, node: u32) -> bool {
    ask(port, node, Ask::Count) == Ok(Answer::Count(0))
}

/// Uses the system resolver.
#[test]
fn node_listens_and_is_reachable_by_host_name() {
    let ports = Ports::reserve(2).expect("free ports");
    let localhost = |port| address(&format!("localhost:{port}"));
    let nodes = [(n(1), localhost(ports.first())), (n(2), localhost(ports.first() + 1))];
    let start = |(id, _): &(NodeId, Address)| {
        let builder = Server::<Scribe>::builder(orders(), *id, Config::default());
        builder.nodes(nodes.iter().cloned()).start().expect("the addresses are free")
    };
    let servers: Vec<_> = nodes.iter().map(start).collect();
    let port = Remote::builder(orders(), nodes.iter().cloned()).connect().expect("it starts");
    eventually("they meet", || servers.iter().all(|it| it.peers().count() == 1));
    eventually("both answer", || answers(&port, 1) && answers(&port, 2));
}

/// The current address of the moving host. Initially the name does not resolve.
static HOST: Mutex<Option<SocketAddr>> = Mutex::new(None);

fn moving(_: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(HOST.lock().unwrap_or_else(PoisonError::into_inner).iter().copied().collect())
}

#[test]
fn changed_host_address_is_found_without_a_restart() {
    let (mut doors, places) = doors(3);
    let nodes = [(n(1), places[0].1.into()), (n(2), address("n2.example:7001"))];
    let first = server(1, doors.remove(0), &nodes, moving);
    let port = remote(&nodes, moving);
    let obstacle = "at n2.example:7001: no address has that name";
    eventually(obstacle, || port.obstacle(n(2)).is_some_and(|it| it == obstacle));
    for door in doors {
        let at = door.local_addr().expect("it is bound");
        *HOST.lock().expect("no thread panicked") = Some(at);
        let second = server(2, door, &nodes, moving);
        eventually("its peer finds it", || first.peers().eq([n(2)]));
        eventually("a client finds it", || answers(&port, 2));
        second.shutdown();
        let obstacle = format!("at n2.example:7001 ({at}): ");
        eventually(&obstacle, || port.obstacle(n(2)).is_some_and(|it| it.starts_with(&obstacle)));
    }
}

/// Resolves a name to two addresses. Nothing listens on the first address.
fn two(name: &str) -> io::Result<Vec<SocketAddr>> {
    let port: u16 = name.trim_start_matches("db:").parse().expect("a port");
    Ok(vec![(Ipv6Addr::LOCALHOST, port).into(), (Ipv4Addr::LOCALHOST, port).into()])
}

/// Like `two`, but alternates the order of the addresses.
fn two_in_turn(name: &str) -> io::Result<Vec<SocketAddr>> {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let mut both = two(name)?;
    both.rotate_left(CALLS.fetch_add(1, Ordering::Relaxed) % 2);
    Ok(both)
}

fn named((id, at): &(NodeId, SocketAddr)) -> (NodeId, Address) {
    (*id, address(&format!("db:{}", at.port())))
}

/// A peer's process counts as exited only if all of its addresses refuse connections.
#[test]
fn all_addresses_of_a_name_are_tried() {
    let (mut doors, places) = doors(2);
    let nodes: Vec<_> = places.iter().map(named).collect();
    let second = server(2, doors.remove(1), &nodes, two_in_turn);
    let first = server(1, doors.remove(0), &nodes, two_in_turn);
    eventually("they meet", || first.peers().count() + second.peers().count() == 2);
    assert_eq!(ended(&first), 0);
    second.shutdown();
    eventually("the exit is reported", || ended(&first) == 1);
}

/// The first request waits until an address accepts the connection, and fails quickly if every address refuses.
#[test]
fn node_is_reachable_if_any_of_its_addresses_works() {
    let ((mut doors, mut places), closed) = (doors(1), Ports::reserve(1).expect("a free port"));
    places.push((n(2), closed.address(0)));
    let nodes: Vec<_> = places.iter().map(named).collect();
    let _server = server(1, doors.remove(0), &nodes, two);
    let port = remote(&nodes, two);
    assert_eq!(ask(&*port, 1, Ask::Count), Ok(Answer::Count(0)));
    assert_eq!(ask(&*port, 2, Ask::Count), Err(NoAnswer::Unreachable));
}

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

fn stuck(_: &str) -> io::Result<Vec<SocketAddr>> {
    LOOKUPS.fetch_add(1, Ordering::Relaxed);
    // The lookup never returns.
    loop {
        std::thread::park();
    }
}

#[test]
fn slow_name_lookup_does_not_block_other_connections() {
    let (mut doors, places) = doors(1);
    let nodes = [(n(1), places[0].1.into()), (n(2), address("n2.example:7001"))];
    let server = server(1, doors.remove(0), &nodes, stuck);
    let limits = Limits { connect_timeout: Duration::from_millis(1), ..Limits::default() };
    let port = Remote::builder(orders(), nodes).resolver(stuck).limits(limits);
    let port = port.connect().expect("it starts");
    let begun = Instant::now();
    for _ in 0..10 {
        eventually("it is tried", || ask(&*port, 2, Ask::Count).is_err());
        eventually("the other answers", || answers(&port, 1));
    }
    let obstacle = port.obstacle(n(2)).expect("it is not reached");
    assert_eq!(obstacle, "at n2.example:7001: to look up the name takes too long");
    drop((port, server));
    assert!(begun.elapsed() < LONG, "shutdown waited for the lookup");
    assert!(LOOKUPS.load(Ordering::Relaxed) <= 2, "one lookup each by the node and the client");
}

#[test]
fn a_node_whose_own_name_has_no_address_does_not_start() {
    let builder = Server::<Scribe>::builder(orders(), n(1), Config::default());
    let builder = builder.node(n(1), address("n1.example:7001")).resolver(|_| Ok(Vec::new()));
    let refused = builder.start().expect_err("the name has no address").to_string();
    let remedy = "check the name, or listen on another address";
    assert_eq!(
        refused,
        format!("cannot listen on n1.example:7001: no address has that name: {remedy}")
    );
}
