//! Tests of many groups over TCP.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::many::Many;
use cluster::net::{ClusterId, Remote, Server};
use cluster::{NodeId, Port, Role};
use raft::{Group, GroupId, Handle, Raft, hand_over_groups};

use crate::durable::List;
use crate::manual_cluster::n;

/// A timeout that no correct run reaches.
const LONG: Duration = Duration::from_secs(30);
const GROUPS: u32 = 8;

type Lists = Many<Raft<List>>;

fn cluster_id() -> ClusterId {
    ClusterId::new("lists").expect("a name")
}

fn boot(
    id: NodeId,
    nodes: &[(NodeId, SocketAddr)],
    path: &Path,
    door: Option<TcpListener>,
) -> Server<Lists> {
    // A long timeout avoids spurious elections on a busy machine.
    let timeout = Duration::from_millis(300)..=Duration::from_millis(600);
    let config = Group::builder(List::default())
        .nodes(nodes.len())
        .config(|config| config.with_election_timeout(timeout))
        .groups(GroupId::first(GROUPS))
        .configuration();
    let builder = Server::builder(cluster_id(), id, config)
        .nodes(nodes.iter().copied())
        .directory(path.join(id.to_string()));
    let builder = match door {
        Some(door) => builder.listener(door),
        None => builder,
    };
    builder.start().expect("start")
}

/// Each server in turn is shut down gracefully and restarted from its directory.
#[test]
fn many_groups_survive_a_rolling_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let doors: Vec<_> =
        (0..3).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port")).collect();
    let addresses = doors.iter().map(|door| door.local_addr().expect("local address"));
    let nodes: Vec<_> = (1..).map(n).zip(addresses).collect();
    let boot = |(place, door): (usize, _)| boot(nodes[place].0, &nodes, directory.path(), door);
    let mut servers: Vec<_> = doors.into_iter().map(Some).enumerate().map(boot).collect();

    let port = Remote::<Lists>::builder(cluster_id(), nodes.iter().copied()).connect();
    let port: Arc<dyn Port<Lists>> = port.expect("start");
    let handles = Handle::over_groups(&port, GroupId::first(GROUPS));
    let handles: Vec<_> = handles.into_iter().map(|it| it.with_timeout(LONG)).collect();
    let write = |round: usize| {
        let writes: Vec<_> = (0..).zip(&handles).map(|(value, it)| it.write(value)).collect();
        for call in writes {
            assert_eq!(call.wait(), Ok(round), "each group has a list of its own");
        }
    };
    for place in 0..3 {
        write(place);
        let server = servers.remove(place);
        let here = server.id();
        server.retire(LONG, |server| {
            hand_over_groups(server, GroupId::first(GROUPS));
            for handle in &handles {
                let status = handle.status(here).wait().expect("node is up");
                assert_ne!(status.role, Role::Leader, "the server still leads a group");
            }
        });
        servers.insert(place, boot((place, None)));
    }
    write(3);
    for (value, handle) in (0..).zip(&handles) {
        assert_eq!(handle.read(()).wait(), Ok(vec![value; 4]));
    }
}
