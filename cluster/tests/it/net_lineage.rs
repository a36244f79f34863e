//! Tests that servers of different lineages refuse each other, and that an empty server can join any lineage.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use cluster::net::lineage::Lineage;
use cluster::net::{Builder, Reason, Remote, RosterChange, Server, StartError};
use cluster::{NoAnswer, NodeId, Port};
use tempfile::TempDir;

use crate::net::{LONG, ask, doors, orders, remote};
use crate::net_hostile::traffic;
use crate::scribe::{Ask, Config, Scribe, eventually, n};

struct Site {
    listeners: Vec<TcpListener>,
    nodes: Vec<(NodeId, SocketAddr)>,
    root: TempDir,
}

impl Site {
    fn new() -> Self {
        let (listeners, nodes) = doors(3);
        Self { listeners, nodes, root: TempDir::new().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn builder(&self, id: u32) -> Builder<Scribe> {
        let listener = self.listeners[id as usize - 1].try_clone().unwrap();
        Server::builder(orders(), n(id), Config::default())
            .nodes(self.nodes.clone())
            .listener(listener)
    }

    fn start(&self, id: u32, name: &str) -> Server<Scribe> {
        self.builder(id).directory(self.path(name)).start().unwrap()
    }

    /// Starts n1 without peers.
    fn start_alone(&self) -> Result<Server<Scribe>, StartError> {
        let builder = Server::builder(orders(), n(1), Config::default()).nodes([self.nodes[0]]);
        builder
            .listener(self.listeners[0].try_clone().unwrap())
            .directory(self.path("alone"))
            .start()
    }

    fn restore(&self, id: u32, name: &str, lineage: Lineage) -> Server<Scribe> {
        lineage.create_directory(self.path(name), [7_u64]).unwrap();
        self.start(id, name)
    }

    /// Starts n2 and n3 as a restored cluster.
    fn restored_majority(&self) -> [Server<Scribe>; 2] {
        let lineage = Lineage::random();
        let servers = [self.restore(2, "new2", lineage), self.restore(3, "new3", lineage)];
        eventually("they connect", || servers[0].peers().any(|peer| peer == n(3)));
        servers
    }
}

#[track_caller]
fn check_outvoted(server: &Server<Scribe>) {
    eventually("no verdict", || server.mismatch().is_some() || server.peers().count() > 0);
    assert_eq!(server.mismatch().map(|mismatch| mismatch.field), Some("lineage"));
    assert!(server.refusal().is_none(), "the directory was marked as an old copy");
}

#[test]
fn restored_cluster_refuses_an_old_node_with_the_same_name_id_and_address() {
    let site = Site::new();
    let old = [site.start(1, "old1"), site.start(2, "old2")];
    eventually("they connect", || old.iter().all(|it| it.peers().count() == 1));
    old[0].ask(Ask::Append(1), LONG).unwrap();
    old.into_iter().for_each(Server::shutdown);
    // The listener outlives its server, so it may still hold a hello of the old n2.
    while site.listeners[0].accept().is_ok() {}
    let new = site.restored_majority();
    check_outvoted(&site.start(1, "old1"));
    assert!(new.iter().all(|it| it.refusal().is_none()));
}

#[test]
fn separate_restores_refuse_each_other() {
    let site = Site::new();
    let _new = site.restored_majority();
    check_outvoted(&site.restore(1, "other", Lineage::random()));
}

/// A node without a directory and settings sends no declaration, like a node of an earlier release.
#[test]
fn restored_cluster_refuses_a_node_that_declares_nothing() {
    let site = Site::new();
    let _old = [2, 3].map(|id| site.builder(id).start().unwrap());
    check_outvoted(&site.restore(1, "new", Lineage::random()));
}

#[test]
fn node_that_has_written_data_alone_does_not_take_a_lineage() {
    let site = Site::new();
    let alone = site.start(1, "alone");
    (0..2).for_each(|value| drop(alone.ask(Ask::Append(value), LONG).unwrap()));
    let _new = site.restored_majority();
    check_outvoted(&alone);
}

#[test]
fn empty_node_takes_the_lineage_and_keeps_it_after_a_restart() {
    let site = Site::new();
    let _new = site.restored_majority();
    for value in 0..2 {
        let joined = site.start(1, "empty");
        eventually("it connects", || joined.peers().count() == 2);
        joined.ask(Ask::Append(value), LONG).unwrap();
        joined.shutdown();
    }
}

#[test]
fn joining_nodes_that_meet_each_other_first_wait_for_a_member() {
    let site = Site::new();
    let joining = [(2, "2"), (3, "3")].map(|(id, name)| {
        // `Builder::join` creates this file, but needs a running member.
        fs::create_dir(site.path(name)).unwrap();
        fs::write(site.path(name).join("joining"), "").unwrap();
        site.start(id, name)
    });
    eventually("they meet", || joining[0].refused(Reason::Stranger) > 0);
    let _member = site.restore(1, "1", Lineage::random());
    eventually("all connect", || joining.iter().all(|it| it.peers().count() == 2));
}

#[test]
fn second_restore_of_a_member_is_refused_as_an_old_copy() {
    let (site, lineage) = (Site::new(), Lineage::random());
    let (first, second) = (site.restore(1, "1", lineage), site.restore(2, "2", lineage));
    eventually("they connect", || first.peers().count() == 1);
    second.shutdown();
    let again = site.restore(2, "again", lineage);
    eventually("n2 stops", || again.refusal().is_some());
}

#[test]
fn empty_process_with_the_id_of_a_connected_member_is_refused() {
    let site = Site::new();
    let [member, _third] = site.restored_majority();
    // The second start has another incarnation than the member, so it does not pass for a copy.
    let alone = Server::<Scribe>::builder(orders(), n(3), Config::default());
    let (mut unserved, nodes) = doors(3);
    alone
        .nodes(nodes)
        .listener(unserved.remove(2))
        .directory(site.path("double"))
        .start()
        .unwrap()
        .shutdown();
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    let double =
        site.builder(3).listener(elsewhere).directory(site.path("double")).start().unwrap();
    eventually("they meet", || member.refused(Reason::Stranger) > 0 || double.peers().count() > 0);
    assert_eq!(double.peers().count(), 0);
}

#[test]
fn port_of_a_server_refuses_a_node_that_has_founded_its_own_cluster() {
    let site = Site::new();
    let _alone = site.start_alone().unwrap();
    let [member, _third] = site.restored_majority();
    let port = member.port().unwrap();
    eventually("n3 is reachable", || port.obstacle(n(3)).is_none());
    eventually("n1 replies", || port.is_refused(n(1)) || port.obstacle(n(1)).is_none());
    assert!(port.obstacle(n(1)).is_some_and(|it| it.contains("another cluster")));
}

#[test]
fn empty_member_without_peers_is_refused_until_its_directory_is_emptied() {
    let site = Site::new();
    let members = site.restored_majority();
    let error = site.start_alone().unwrap_err().to_string();
    assert!(error.contains("lists only itself") && error.contains("--join"), "{error}");
    drop(members);
    while site.listeners[0].accept().is_ok() {}
    assert_eq!(site.start_alone().unwrap_err().to_string(), error);
    fs::remove_dir_all(site.path("alone")).unwrap();
    site.start_alone().unwrap().ask(Ask::Append(1), LONG).unwrap();
}

#[test]
fn node_of_another_cluster_is_never_listed() {
    let site = Site::new();
    let member = site.start_alone().unwrap();
    let (id, address) = site.nodes[1];
    let other = || {
        let builder = Server::<Scribe>::builder(orders(), id, Config::default()).node(id, address);
        builder.listener(site.listeners[1].try_clone().unwrap()).directory(site.path("other"))
    };
    let running = other().start().unwrap();
    let client = Remote::<Scribe>::builder(orders(), [site.nodes[0]]).connect().unwrap();
    let added = client.change_roster(&RosterChange::Add(id, address.into()), LONG);
    let moved = client.change_roster(&RosterChange::Move(site.nodes[0].0, address.into()), LONG);
    drop(running);
    let joined = other().join(member.addr()).start();
    for error in [
        added.unwrap_err().to_string(),
        moved.unwrap_err().to_string(),
        joined.unwrap_err().to_string(),
    ] {
        assert!(error.contains("another cluster with the same name"), "{error}");
    }
    assert_eq!((member.nodes().len(), other().start().unwrap().nodes().len()), (1, 1));
}

#[test]
fn restore_requires_an_empty_directory() {
    let site = Site::new();
    fs::create_dir_all(site.path("disk/lost+found")).unwrap();
    let create = |lineage: Lineage| lineage.create_directory(site.path("disk"), [7_u64]);
    create(" 00000000000000AB\r\n".parse().unwrap()).unwrap();
    let error = create(Lineage::random()).unwrap_err().to_string();
    assert!(error.contains("expected an empty directory"), "{error}");
    assert_eq!(fs::read_to_string(site.path("disk/lineage")).unwrap(), "00000000000000ab\n");

    fs::write(site.path("disk/lineage"), "ab").unwrap();
    let error = site.builder(1).directory(site.path("disk")).start().unwrap_err().to_string();
    assert!(error.contains("16 hexadecimal digits"), "{error}");
}

#[test]
fn client_uses_only_the_cluster_with_the_most_nodes_that_it_reaches() {
    let site = Site::new();
    let (_alone, lineage) = (site.start_alone().unwrap(), Lineage::random());
    let _majority = [2, 3].map(|id| {
        let path = site.path(&id.to_string());
        lineage.create_directory(&path, [7_u64]).unwrap();
        let listener = site.listeners[id as usize - 1].try_clone().unwrap();
        let builder = Server::<Scribe>::builder(orders(), n(id), Config::default());
        builder.nodes(site.nodes[1..].to_vec()).listener(listener).directory(path).start().unwrap()
    });
    let is_barred = |client: &Remote<Scribe>, id| {
        ask(client, id, Ask::Count) == Err(NoAnswer::Unreachable)
            && client.obstacle(n(id)).is_some_and(|it| it.contains("different clusters"))
    };
    let seeds = |count| {
        let seeds = Vec::from_iter(site.nodes[..count].iter().map(|it| it.1.to_string()));
        Remote::<Scribe>::builder_for("orders", &seeds.join(",")).unwrap().connect()
    };
    // On a busy machine, a node may reply after a new client has stopped waiting for it.
    eventually("the first call avoids n1", || is_barred(&remote(&site.nodes), 1));
    eventually("a tie is refused", || {
        let client = remote(&site.nodes[..2]);
        is_barred(&client, 1) && is_barred(&client, 2)
    });
    eventually("a tie of seeds is refused", || {
        seeds(2).is_err_and(|it| it.to_string().contains("different clusters"))
    });
    eventually("seeds lead to the majority", || {
        seeds(3).is_ok_and(|it| it.members() == [n(2), n(3)])
    });
    let client = remote(&site.nodes);
    eventually("the majority serves", || {
        [2, 3].iter().all(|&id| ask(&*client, id, Ask::Count).is_ok())
    });
    assert!(is_barred(&client, 1));
}

#[test]
fn journal_that_an_earlier_release_has_replaced_is_accepted() {
    let site = Site::new();
    for server in [site.start(2, "other"), site.start_alone().unwrap()] {
        server.ask(Ask::Append(1), LONG).unwrap();
        server.shutdown();
    }
    fs::remove_dir_all(site.path("alone/journal")).unwrap();
    fs::rename(site.path("other/journal"), site.path("alone/journal")).unwrap();
    let refused = site.start_alone().unwrap();
    eventually("the journal is refused", || refused.refusal().is_some());
    refused.shutdown();
    let passport = fs::read_to_string(site.path("alone/passport")).unwrap();
    fs::write(site.path("alone/passport"), passport.replace("format 2\n", "")).unwrap();
    site.start_alone().unwrap().ask(Ask::Count, LONG).unwrap();
}

#[test]
fn messages_for_a_node_that_awaits_its_recovery_count_towards_its_memory() {
    let site = Site::new();
    let lineage = Lineage::random();
    site.restore(1, "one", lineage).shutdown();
    // The survivor n3 never starts, so n1 stays paused.
    std::fs::write(site.path("one").join("succession"), "1 1 2 1 3").unwrap();
    let (paused, peer) = (site.start(1, "one"), site.restore(2, "two", lineage));
    eventually("they connect", || peer.peers().any(|it| it == n(1)));
    let (port, waiting) = (remote(&site.nodes), || traffic(&paused, "net-waiting-bytes"));
    for round in 1..=100 {
        ask(&*port, 2, Ask::Flood { to: n(1), count: 100 }).unwrap();
        eventually("the messages are counted", || waiting() >= 1_000 * round);
    }
}
