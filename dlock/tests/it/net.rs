//! Tests of the service over TCP with TLS.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::NodeId;
use cluster::call::Caller;
use cluster::net::{ClusterId, Remote, Server, Tls};
use dlock::{Config, LockError, LockNode, Locks};
use testkit::Authority;

use crate::support::ms;

const LONG: Duration = Duration::from_secs(20);

fn tls(authority: &Authority, name: &str) -> Tls {
    let [pem, key] = ["pem", "key"].map(|kind| authority.path(&format!("{name}.{kind}")));
    Tls::from_pem_files(authority.path("ca.pem"), pem, key).expect("certificates")
}

fn cluster() -> ClusterId {
    ClusterId::new("locks").expect("a name")
}

fn start(authority: &Authority) -> (Vec<Server<LockNode>>, Vec<(NodeId, SocketAddr)>) {
    let doors = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port"));
    let addresses = doors.each_ref().map(|door| door.local_addr().expect("it is bound"));
    let nodes: Vec<_> = (1..).map(NodeId::new).zip(addresses).collect();
    let servers = doors.into_iter().zip(&nodes).map(|(door, &(id, _))| {
        let name = format!("n{}", id.get());
        authority.sign(&name, &format!("{name}.locks"), 4000);
        let builder = Server::builder(cluster(), id, Config::default());
        let builder = builder.nodes(nodes.iter().copied()).listener(door);
        builder.tls(tls(authority, &name)).start().expect("it starts")
    });
    (servers.collect(), nodes)
}

fn connect(authority: &Authority, nodes: Vec<(NodeId, SocketAddr)>) -> Arc<Remote<LockNode>> {
    authority.sign("ann", "ann", 4000);
    let remote = Remote::builder(cluster(), nodes).tls(tls(authority, "ann"));
    remote.connect().expect("it starts")
}

/// The leader stops while a client is waiting, and the next leader grants the lock. After all nodes have stopped, a
/// call with a short timeout fails.
#[test]
fn async_acquire_survives_a_leader_failure() {
    let authority = Authority::new();
    let (mut servers, nodes) = start(&authority);
    let caller = Caller::over(connect(&authority, nodes));
    let locks = |owner: &str| Locks::new(caller.clone(), owner);
    let (ann, bob) = (locks("ann").with_timeout(LONG), locks("bob").with_timeout(LONG));
    pollster::block_on(async {
        let lease = ann.try_acquire("r", Some(LONG)).await.expect("free");
        let waiting = bob.acquire("r", None, LONG);
        let deadline = Instant::now() + LONG;
        while ann.info("r").await.expect("an answer").expect("locked").waiters == 0 {
            assert!(Instant::now() < deadline, "bob is not queued");
        }
        let leader = servers.iter().position(|server| server.state().leads()).expect("a leader");
        drop(servers.remove(leader));
        ann.release(&lease).await.expect("held");
        let second = waiting.await.expect("granted");
        assert!(second.token > lease.token);
        drop(servers);
        let begun = Instant::now();
        let hasty = ann.with_timeout(ms(50));
        let refused = hasty.is_locked("r").await.expect_err("all nodes are down");
        let honest = matches!(refused, LockError::Unavailable { .. } | LockError::Unknown { .. });
        assert!(honest && begun.elapsed() < LONG, "{refused}");
    });
}

/// The transfer avoids an election timeout. A client that is waiting at the leader must not delay the shutdown.
#[cfg(feature = "net")]
#[test]
fn leader_transfers_leadership_on_graceful_shutdown() {
    let authority = Authority::new();
    let (mut servers, nodes) = start(&authority);
    let caller = Caller::over(connect(&authority, nodes));
    let [ann, bob] = ["ann", "bob"].map(|name| Locks::new(caller.clone(), name).with_timeout(LONG));
    let lease = ann.try_acquire("r", Some(10 * LONG)).wait().expect("free");
    let waiting = bob.acquire("r", None, 10 * LONG);
    while ann.info("r").wait().expect("an answer").expect("locked").waiters == 0 {}
    let leader = servers.iter().position(|server| server.state().leads()).expect("a leader");
    let begun = Instant::now();
    servers.remove(leader).retire(LONG, |leader| {
        leader.hand_over();
        assert!(!leader.state().leads());
    });
    assert!(begun.elapsed() < LONG / 2, "{:?}", begun.elapsed());
    ann.release(&lease).wait().expect("held");
    assert!(waiting.wait().expect("its turn").token > lease.token);
}

/// An acquire with a zero wait still gets a free lock if the first node that it tries is unresponsive.
#[test]
fn acquire_with_zero_wait_tolerates_an_unresponsive_node() {
    let authority = Authority::new();
    let (mut servers, mut nodes) = start(&authority);
    let bob =
        Locks::new(Caller::over(connect(&authority, nodes.clone())), "bob").with_timeout(LONG);
    bob.is_locked("r").wait().expect("the cluster is up");
    // Stop the node first, so that no other node redirects ann to it.
    drop(servers.remove(0));
    bob.is_locked("r").wait().expect("another node leads");
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    nodes[0].1 = silent.local_addr().expect("it is bound");
    let caller = Caller::over(connect(&authority, nodes));
    let ann = Locks::new(caller, "ann").with_timeout(LONG).silence_max(ms(500));
    ann.acquire("r", Some(LONG), ms(0)).wait().expect("free");
}
