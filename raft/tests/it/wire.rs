//! Tests over TCP. Each node is a server in this process, with a loopback address and a write-ahead log.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster::net::{ClusterId, Server, StartError};
use cluster::{NodeId, Role, Timestamp};
use raft::{Change, Config, Handle, Raft, ReadLevel};

use crate::handles::{LONG, eventually};
use crate::journal::{History, Journal, What};
use crate::manual_cluster::n;

/// Three servers, each with its own directory.
struct Rack {
    directory: tempfile::TempDir,
    nodes: Vec<(NodeId, SocketAddr)>,
    servers: Vec<Option<Server<Raft<Journal>>>>,
}

pub(crate) fn cluster_id() -> ClusterId {
    ClusterId::new("lists").expect("a name")
}

/// Binds a free loopback port for node `id`. Returns the node's entry in the list of members, and the listener.
pub(crate) fn listen(id: u32) -> ((NodeId, SocketAddr), TcpListener) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    ((n(id), listener.local_addr().expect("local address")), listener)
}

impl Rack {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (nodes, listeners): (Vec<_>, Vec<_>) = (1..=3).map(listen).unzip();
        let mut rack = Self { directory, nodes, servers: vec![None, None, None] };
        for (place, listener) in listeners.into_iter().enumerate() {
            rack.boot(place, Some(listener));
        }
        rack
    }

    fn boot(&mut self, place: usize, listener: Option<TcpListener>) {
        let (id, _) = self.nodes[place];
        // A long election timeout avoids spurious elections on a busy machine. The small snapshot interval forces log
        // compaction, so that restarted nodes need snapshots.
        let config = Config::new(Journal::default())
            .with_voters((1..=3).map(n))
            .with_election_timeout(Duration::from_millis(300)..=Duration::from_millis(600))
            .with_snapshot_every(500)
            .with_keep_behind(50);
        let path = Path::new(self.directory.path()).join(id.to_string());
        let builder = Server::builder(cluster_id(), id, config)
            .nodes(self.nodes.iter().copied())
            .directory(path);
        let builder = match listener {
            Some(listener) => builder.listener(listener),
            None => builder,
        };
        self.servers[place] = Some(builder.start().expect("start"));
    }

    fn handle(&self) -> Handle<Journal> {
        let handle = Handle::connect(cluster_id(), self.nodes.iter().copied());
        handle.expect("start").with_timeout(LONG)
    }

    /// Waits until the node has applied every entry that was committed at the time of the call.
    #[track_caller]
    fn await_caught_up(&self, place: usize, handle: &Handle<Journal>) {
        let (id, _) = self.nodes[place];
        let commit = eventually("no leader", || {
            let asked = self.nodes.iter().map(|&(id, _)| handle.status(id).wait());
            asked.flatten().find(|status| status.role == Role::Leader).map(|it| it.commit)
        });
        eventually("the node did not catch up", || {
            handle.status(id).wait().ok().filter(|status| status.applied >= commit)
        });
    }

    /// Waits for a leader and returns its index.
    #[track_caller]
    fn leader(&self) -> usize {
        eventually("no leader", || {
            let leads = |it: &Option<Server<_>>| it.as_ref().is_some_and(|it| it.state().leads());
            self.servers.iter().position(leads)
        })
    }
}

/// Runs several clients while `disturb` runs. Asserts that no call fails, that every write is applied exactly once, and
/// that the history is linearizable.
#[track_caller]
fn check(disturb: impl FnOnce(&mut Rack, &Handle<Journal>)) {
    let mut rack = Rack::start();
    let start = Instant::now();
    let now = || Timestamp::ZERO + start.elapsed();
    let (over, next) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut history = History::default();
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..3)
            .map(|client| {
                let handle = rack.handle();
                let (over, next) = (&over, &next);
                scope.spawn(move || {
                    let mut done = Vec::new();
                    while !over.load(Ordering::Relaxed) {
                        let value = next.fetch_add(1, Ordering::Relaxed);
                        let asked = now();
                        let what = if value % 4 == client {
                            let values = handle.read(()).wait().expect("read in time");
                            What::Read { len: values.len() }
                        } else {
                            let place = handle.write(value).wait().expect("write in time");
                            What::Wrote { value, place }
                        };
                        done.push((asked, now(), what));
                    }
                    done
                })
            })
            .collect();
        let handle = rack.handle();
        disturb(&mut rack, &handle);
        over.store(true, Ordering::Relaxed);
        for client in clients {
            for (asked, answered, what) in client.join().expect("no call fails") {
                history.push(asked, answered, what);
            }
        }
    });
    let values = rack.handle().read(()).wait().expect("read in time");
    assert_eq!(values.len(), history.writes().count(), "each write took effect once");
    assert_eq!(history.judge(&values), Ok(()));
}

/// Each server in turn is shut down gracefully and restarted from its directory.
#[test]
fn a_rolling_restart_under_load_fails_no_call_and_loses_no_write() {
    check(|rack, handle| {
        for place in 0..3 {
            rack.await_caught_up(place, handle);
            let server = rack.servers[place].take().expect("running");
            server.retire(LONG, Server::hand_over);
            rack.boot(place, None);
            rack.await_caught_up(place, handle);
        }
    });
}

/// The leader is dropped four times without a graceful shutdown, and loses its unsynced records.
#[test]
fn leader_crashes_fail_no_call_and_lose_no_write() {
    check(|rack, handle| {
        for _ in 0..4 {
            let place = rack.leader();
            drop(rack.servers[place].take());
            rack.boot(place, None);
            rack.await_caught_up(place, handle);
        }
    });
}

#[test]
fn writes_survive_a_crash_of_all_servers() {
    let mut rack = Rack::start();
    for value in 0..20 {
        assert_eq!(rack.handle().write(value).wait(), Ok(value as usize));
    }
    rack.servers.iter_mut().for_each(|server| *server = None);
    for place in 0..3 {
        rack.boot(place, None);
    }
    let handle = rack.handle();
    assert_eq!(handle.read(()).wait(), Ok((0..20).collect()));
    for (id, _) in rack.nodes.clone() {
        let read = handle.read_from(id, ReadLevel::Follower, ());
        assert_eq!(read.wait(), Ok((0..20).collect()), "at {id}");
    }
}

/// A client in a server's process reaches that server without a connection, and can also reach the other servers.
#[test]
fn in_process_client_can_use_the_transport_of_any_server() {
    let rack = Rack::start();
    for server in rack.servers.iter().flatten() {
        let handle = Handle::over(server.port().expect("start")).with_timeout(LONG);
        handle.write(u64::from(server.id().get())).wait().expect("write");
        assert_eq!(handle.status(server.id()).wait().map(|it| it.node), Ok(server.id()));
    }
    let values = rack.handle().read(()).wait().expect("read");
    assert_eq!(values, [1, 2, 3]);
}

/// The cluster keeps serving while each node in turn restarts with a longer node list. The new node is then added.
#[test]
fn cluster_grows_beyond_its_initial_node_list() {
    check(|rack, handle| {
        let (node, listener) = listen(4);
        rack.nodes.push(node);
        rack.servers.push(None);
        for place in 0..3 {
            let server = rack.servers[place].take().expect("running");
            server.retire(LONG, Server::hand_over);
            rack.boot(place, None);
            rack.await_caught_up(place, handle);
        }
        rack.boot(3, Some(listener));
        let voters = rack.handle().change(Change::AddVoter(n(4))).wait().expect("node catches up");
        assert_eq!(voters.voters().len(), 4);
        rack.await_caught_up(3, &rack.handle());
    });
}

/// Otherwise a valid command could never be sent, and would block all later commands.
#[test]
fn server_rejects_an_entry_limit_that_exceeds_the_frame_limit() {
    let start = |config: Config<Journal>| {
        let own = [(n(1), SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))];
        Server::<Raft<Journal>>::builder(cluster_id(), n(1), config).nodes(own).start()
    };
    assert!(start(Config::new(Journal::default())).is_ok());
    let refusal = start(Config::new(Journal::default()).with_entry_bytes_max(16 << 20));
    let refusal = refusal.expect_err("a whole frame is limited to 16 MiB").to_string();
    assert!(refusal.contains("frame_max"), "{refusal}");
}

#[test]
fn handle_connects_from_an_address_string_and_rejects_invalid_arguments() {
    let rack = Rack::start();
    let nodes = rack.nodes.iter().map(|(id, address)| format!("{}={address}", id.get()));
    let nodes = nodes.collect::<Vec<_>>().join(",");
    let list = Handle::<Journal>::connect_to("lists", &nodes).expect("valid").with_timeout(LONG);
    list.write(7).wait().expect("the write succeeds");
    assert_eq!(list.read(()).wait(), Ok(vec![7]));
    for (cluster, nodes) in [("", &*nodes), ("lists", "1")] {
        let result = Handle::<Journal>::connect_to(cluster, nodes);
        assert!(matches!(result, Err(StartError::Invalid { .. })), "{cluster:?} {nodes:?}");
    }
}
