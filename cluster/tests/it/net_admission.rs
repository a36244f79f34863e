//! Tests that servers compare their settings and disk identities when they connect.

use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use cluster::net::{Builder, PROTOCOL, Reason, Server, StartError};
use cluster::{NodeId, Settings};

use crate::net::{LONG, doors, orders};
use crate::net_hostile::{HELLO, REFUSAL, frame};
use crate::scribe::{Ask, Config, Scribe, eventually, n};

/// Listening sockets that outlive their servers.
struct Hosts(Vec<TcpListener>, Vec<(NodeId, SocketAddr)>);

impl Hosts {
    fn new(count: u32) -> Self {
        let (listeners, nodes) = doors(count);
        Self(listeners, nodes)
    }

    fn builder(&self, id: u32) -> Builder<Scribe> {
        let listener = self.0[id as usize - 1].try_clone().expect("a socket");
        Server::builder(orders(), n(id), Config::default()).nodes(self.1.clone()).listener(listener)
    }

    fn start_in(&self, id: u32, directory: &Path) -> Server<Scribe> {
        self.builder(id).directory(directory).start().expect("it starts")
    }
}

/// Returns the line of an identity file that holds the latest mark of n2.
fn mark_of_second(directory: &Path) -> Option<String> {
    let text = fs::read_to_string(directory.join("identity")).expect("an identity");
    text.lines().rfind(|line| line.starts_with("peer 2 ")).map(str::to_owned)
}

#[test]
fn only_the_node_that_differs_from_the_majority_reports_a_mismatch() {
    let hosts = Hosts::new(3);
    // The values differ only beyond the prefix that the handshake carries verbatim.
    let start = |id, end: &str| {
        let settings = Settings::new().with("same", 1).with("long", "ä".repeat(500) + end);
        hosts.builder(id).settings(settings).start().expect("it starts")
    };
    let servers = [start(1, "a"), start(2, "a"), start(3, "b")];
    eventually("n3 reports the mismatch", || servers[2].mismatch().is_some());
    eventually("the others connect", || servers[0].peers().eq([n(2)]));
    assert_eq!(servers[2].mismatch().map(|mismatch| mismatch.field), Some("long"));
    assert_eq!((servers[0].mismatch(), servers[2].peers().count()), (None, 0));
    assert!(servers[2].refused(Reason::Cluster) > 0);
    let failure = crate::awaiting::wait(servers[2].failed());
    assert_matches!(failure.cause, cluster::FailureCause::Mismatch(_));
}

#[test]
fn bootstrap_setting_is_compared_only_between_empty_disks() {
    let (hosts, root) = (Hosts::new(2), tempfile::tempdir().expect("a directory"));
    let start = |id: u32| {
        let builder = hosts.builder(id).directory(root.path().join(id.to_string()));
        builder.settings(Settings::new().with_founding("voters", id)).start().expect("it starts")
    };
    let (first, second) = (start(1), start(2));
    eventually("they refuse each other", || first.refused(Reason::Cluster) > 0);
    second.ask(Ask::Append(1), LONG).expect("it writes");
    assert_eq!(first.peers().count(), 0);
    second.shutdown();
    let second = start(2);
    eventually("they connect", || second.peers().count() == 1);
}

#[test]
fn server_refuses_to_start_if_its_settings_exceed_the_handshake_size_limit() {
    let settings = (0..20).fold(Settings::new(), |it, _| it.with("name", "x".repeat(90)));
    let started = Hosts::new(1).builder(1).settings(settings).start();
    assert!(
        matches!(&started, Err(StartError::Invalid(it)) if it.field == "settings"),
        "{started:?}"
    );
}

#[test]
fn node_restored_from_an_outdated_disk_snapshot_is_refused_by_its_peer() {
    let hosts = Hosts::new(2);
    let [one, two] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (_first, second) = (hosts.start_in(1, one.path()), hosts.start_in(2, two.path()));
    second.ask(Ask::Append(1), LONG).expect("it writes");
    eventually("n1 stores a tick", || {
        mark_of_second(one.path()).is_some_and(|it| !it.ends_with(" 0"))
    });
    let snapshot = fs::read(two.path().join("identity")).expect("an identity");
    for _ in 0..2 {
        let before = mark_of_second(one.path());
        second.ask(Ask::Append(2), LONG).expect("it writes");
        eventually("n1 stores a later tick", || mark_of_second(one.path()) != before);
    }
    second.shutdown();
    fs::write(two.path().join("identity"), snapshot).expect("it is restored");

    let second = hosts.start_in(2, two.path());
    eventually("n2 stops", || second.refusal().is_some());
    assert!(crate::awaiting::wait(second.failed()).to_string().contains("old copy"));
    let refusal = second.refusal().expect("it stays down").to_string();
    assert!(
        refusal.contains("old copy") && refusal.contains("n1 has seen a later state"),
        "{refusal}"
    );
    second.shutdown();
    let again = hosts.builder(2).directory(two.path()).start();
    assert_matches!(again, Err(StartError::Directory(_)));
    cluster::net::accept_old_copy(two.path()).expect("the operator insists");
    hosts.start_in(2, two.path());
}

#[test]
fn handshake_is_retried_without_settings_if_an_earlier_release_refuses_it() {
    let hosts = Hosts::new(2);
    let _server = hosts
        .builder(1)
        .settings(Settings::new().with("colour", "blue"))
        .start()
        .expect("it starts");
    let declares = [(); 3].map(|()| {
        let (mut stream, _) = hosts.0[1].accept().expect("n1 connects");
        let mut header = [0; 16];
        stream.read_exact(&mut header).expect("a frame");
        assert_eq!(header[2..4], [PROTOCOL, HELLO]);
        let mut body = vec![0; usize::from(header[4])];
        stream.read_exact(&mut body).expect("its body");
        stream.write_all(&frame(PROTOCOL, REFUSAL, &[Reason::Garbled as u8])).expect("it is sent");
        body.windows(4).any(|bytes| bytes == b"blue")
    });
    assert_eq!(declares, [true, false, true]);
}
