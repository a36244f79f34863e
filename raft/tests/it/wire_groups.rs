//! Tests of many groups over TCP.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::many::Many;
use cluster::net::{Remote, Server};
use cluster::{NodeId, Port, Role};
use raft::{Change, Config, Group, GroupId, Handle, Raft, hand_over_groups};

use crate::handles::LONG;
use crate::journal::Journal;
use crate::wire::{cluster_id, listen};

const GROUPS: u32 = 8;

type Lists = Many<Raft<Journal>>;

fn boot(
    id: NodeId,
    nodes: &[(NodeId, SocketAddr)],
    path: &Path,
    listener: Option<TcpListener>,
    settings: fn(Config<Journal>) -> Config<Journal>,
) -> Server<Lists> {
    // A long timeout avoids spurious elections on a busy machine.
    let timeout = Duration::from_millis(300)..=Duration::from_millis(600);
    let config = Group::builder(Journal::default())
        .nodes(nodes.len())
        .config(|config| settings(config.with_election_timeout(timeout)))
        .groups(GroupId::first(GROUPS))
        .configuration();
    let builder = Server::builder(cluster_id(), id, config)
        .nodes(nodes.iter().copied())
        .directory(path.join(id.to_string()));
    let builder = match listener {
        Some(listener) => builder.listener(listener),
        None => builder,
    };
    builder.start().expect("start")
}

/// Returns a handle for each group.
fn connect(nodes: &[(NodeId, SocketAddr)]) -> Vec<Handle<Journal>> {
    let port = Remote::<Lists>::builder(cluster_id(), nodes.iter().copied()).connect();
    let port: Arc<dyn Port<Lists>> = port.expect("start");
    let handles = Handle::over_groups(&port, GroupId::first(GROUPS));
    handles.into_iter().map(|it| it.with_timeout(LONG)).collect()
}

/// Each server in turn is shut down gracefully and restarted from its directory.
#[test]
fn many_groups_survive_a_rolling_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let (nodes, listeners): (Vec<_>, Vec<_>) = (1..=3).map(listen).unzip();
    let boot = |(place, listener): (usize, _)| {
        boot(nodes[place].0, &nodes, directory.path(), listener, |it| it)
    };
    let mut servers: Vec<_> = listeners.into_iter().map(Some).enumerate().map(boot).collect();

    let handles = connect(&nodes);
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

#[test]
fn sole_initial_voter_does_not_found_its_groups_again_on_an_empty_disk() {
    let [directory, empty] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (nodes, listeners): (Vec<_>, Vec<_>) = (1..=3).map(listen).unzip();
    let boot = |place: usize, path: &Path, listener| {
        boot(nodes[place].0, &nodes, path, listener, |it| it.with_voters([NodeId::new(1)]))
    };
    let start = |(place, listener)| boot(place, directory.path(), Some(listener));
    let mut servers: Vec<_> = listeners.into_iter().enumerate().map(start).collect();
    for handle in connect(&nodes) {
        for &(id, _) in &nodes[1..] {
            handle.change(Change::AddVoter(id)).wait().expect("the node is added");
        }
        handle.write(7).wait().expect("write");
    }

    drop(servers.remove(0));
    let _replacement = boot(0, empty.path(), None);
    for (own, others) in connect(&nodes[..1]).into_iter().zip(connect(&nodes[1..])) {
        assert_ne!(own.status(nodes[0].0).wait().expect("node is up").role, Role::Leader);
        assert_eq!(others.read(()).wait(), Ok(vec![7]));
    }
}
