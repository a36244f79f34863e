//! Tests that servers and clients follow the changes of a roster.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use cluster::net::RosterChange::{Add, Forget, Move};
use cluster::net::{Address, Builder, Reason, Remote, RosterError, Server};
use cluster::{NoAnswer, NodeId, Port, Role, Settings};

use crate::net::{LONG, ask, doors, orders, remote, servers};
use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};

/// Six listening sockets, and a directory for each node.
struct Hosts {
    listeners: Vec<TcpListener>,
    nodes: Vec<(NodeId, SocketAddr)>,
    root: tempfile::TempDir,
}

impl Hosts {
    fn new() -> Self {
        let (listeners, nodes) = doors(6);
        Self { listeners, nodes, root: tempfile::tempdir().unwrap() }
    }

    fn address(&self, host: u32) -> Address {
        self.nodes[host as usize - 1].1.into()
    }

    fn builder(&self, id: u32, host: u32) -> Builder<Scribe> {
        Server::builder(orders(), n(id), Config::default())
            .listener(self.listeners[host as usize - 1].try_clone().unwrap())
            .directory(self.root.path().join(id.to_string()))
    }

    /// Starts a node with a list of the first `count` nodes.
    fn start(&self, id: u32, count: usize) -> Server<Scribe> {
        let builder = self.builder(id, id).nodes(self.nodes[..count].to_vec());
        builder.settings(Settings::new().with_founding("count", count)).start().unwrap()
    }

    fn joiner(&self, id: u32, host: u32) -> Builder<Scribe> {
        self.builder(id, host).node(n(id), self.address(host)).join(self.address(1))
    }
}

#[track_caller]
fn assert_reaches(from: &Server<Scribe>, to: &Server<Scribe>) {
    let before = to.ask(Ask::Heard, LONG).unwrap();
    eventually("a message arrives", || {
        from.ask(Ask::Flood { to: to.id(), count: 1 }, LONG).unwrap();
        to.ask(Ask::Heard, LONG).unwrap() != before
    });
}

#[test]
fn clients_follow_a_node_that_joins_moves_and_is_forgotten() {
    let hosts = Hosts::new();
    let first = hosts.start(1, 1);
    let ports = [remote(&hosts.nodes[..1]), first.port().unwrap()];
    let before = ports[0].members();
    let assert_served = |second: &Server<Scribe>| {
        assert_reaches(&first, second);
        assert_reaches(second, &first);
        eventually("the clients reach n2", || {
            ports.iter().all(|it| ask(&**it, 2, Ask::Count).is_ok())
        });
    };
    assert_served(&hosts.joiner(2, 2).start().unwrap());
    assert_eq!(before, [n(1)]);

    ports[0].change_roster(&Move(n(2), hosts.address(3)), LONG).unwrap();
    let second = hosts.builder(2, 3).join(hosts.address(1)).start().unwrap();
    assert_served(&second);

    for _ in 0..2 {
        ports[1].change_roster(&Forget(n(2)), LONG).unwrap();
    }
    eventually("the clients drop n2", || ports.iter().all(|it| it.members() == [n(1)]));
    drop(second);
    let _second = hosts.builder(2, 3).join(hosts.address(1)).start().unwrap();
    eventually("n2 is refused", || first.refused(Reason::Stranger) > 0);
    assert_eq!(first.nodes().len(), 1);
}

#[test]
fn first_call_of_a_client_with_an_outdated_address_reaches_the_node() {
    let hosts = Hosts::new();
    let (_first, _second) = (hosts.start(1, 1), hosts.joiner(2, 2).start().unwrap());
    for _ in 0..50 {
        let client = remote(&[hosts.nodes[0], (n(2), "127.0.0.1:1".parse().unwrap())]);
        assert_eq!(client.nodes(LONG)[1].1, hosts.address(2));
        ask(&*client, 2, Ask::Count).expect("the client waits for the new address");
    }
}

#[test]
fn client_keeps_the_address_of_a_seed_that_another_node_has_mistyped() {
    let hosts = Hosts::new();
    let _servers = [(1, 2), (2, 1)].map(|(id, peer)| {
        let builder = hosts.builder(id, id).node(n(id), hosts.address(id));
        builder.node(n(peer), hosts.address(6)).start().unwrap()
    });
    let expected = [1, 2].map(|id| (n(id), hosts.address(id)));
    let seeds = format!("{},{}", hosts.address(1), hosts.address(2));
    eventually("a new client lists both nodes correctly", || {
        let client = Remote::<Scribe>::builder_for("orders", &seeds).unwrap().connect().unwrap();
        client.nodes(LONG) == expected
    });
}

#[test]
fn forgotten_node_takes_no_write_until_it_is_added_again() {
    let hosts = Hosts::new();
    let (first, second) = (hosts.start(1, 1), hosts.joiner(2, 2).start().unwrap());
    assert_reaches(&second, &first);
    let change = |change| first.port().unwrap().change_roster(&change, LONG).unwrap();
    change(Forget(n(2)));
    eventually("n2 rejects writes", || second.ask(Ask::Append(1), LONG).is_err());
    assert!(second.ask(Ask::Count, LONG).is_ok());
    for _ in 0..20 {
        let outcome = ask(&*remote(&hosts.nodes[1..2]), 2, Ask::Ignore);
        assert_eq!(outcome, Err(NoAnswer::Unreachable), "a new client must send nothing to n2");
    }
    change(Add(n(2), hosts.address(2)));
    eventually("n2 takes writes", || second.ask(Ask::Append(1), LONG).is_ok());
}

#[test]
fn node_that_was_down_learns_of_a_new_node_from_that_node() {
    let hosts = Hosts::new();
    let others = [hosts.start(1, 3), hosts.start(2, 3)];
    drop(hosts.joiner(4, 4).start().unwrap());
    drop(others);
    let (third, fourth) = (hosts.start(3, 3), hosts.joiner(4, 4).start().unwrap());
    assert_reaches(&fourth, &third);
    assert_reaches(&third, &fourth);
}

#[test]
fn node_with_a_longer_list_is_admitted_once_it_is_added() {
    let hosts = Hosts::new();
    let (first, second) = (hosts.start(1, 1), hosts.start(2, 2));
    eventually("n2 is refused", || second.refused(Reason::Stranger) > 0);
    remote(&hosts.nodes[..2]).change_roster(&Add(n(2), hosts.address(2)), LONG).unwrap();
    assert_reaches(&second, &first);
}

#[test]
fn stored_change_overrides_the_address_of_a_peer() {
    let hosts = Hosts::new();
    let start = |second| {
        hosts.builder(1, 1).node(n(1), hosts.address(1)).node(n(2), hosts.address(second)).start()
    };
    start(2).unwrap().port().unwrap().change_roster(&Move(n(2), hosts.address(3)), LONG).unwrap();
    for given in [2, 4, 4, 2] {
        assert_eq!(start(given).unwrap().nodes()[1].1, hosts.address(3));
    }
    start(2).unwrap().port().unwrap().change_roster(&Forget(n(2)), LONG).unwrap();
    assert_eq!(start(5).unwrap().nodes().len(), 1);
    for (text, problem) in [("", "truncated"), ("joined\r\nnode 2", "line 2 is malformed")] {
        fs::write(hosts.root.path().join("1/roster"), text).unwrap();
        let error = start(2).unwrap_err().to_string();
        assert!(error.contains("roster") && error.contains(problem), "{error}");
    }
}

#[test]
fn node_moves_when_its_own_address_is_edited() {
    let hosts = Hosts::new();
    let [first, second] = [1, 2].map(|id| hosts.start(id, 2));
    assert_reaches(&first, &second);
    // Only a stored change has a version that the edit can supersede.
    first.port().unwrap().change_roster(&Move(n(2), hosts.address(2)), LONG).unwrap();
    eventually("n2 stores the change", || hosts.root.path().join("2/roster").exists());
    drop(second);
    let nodes = [(n(1), hosts.address(1)), (n(2), hosts.address(4))];
    let second = hosts.builder(2, 4).nodes(nodes.clone()).start().unwrap();
    eventually("n1 lists the new address", || first.nodes() == nodes);
    assert_reaches(&first, &second);
}

#[test]
fn moved_node_refuses_the_machine_at_a_former_address_of_its_peer() {
    let hosts = Hosts::new();
    let [first, second] = [1, 2].map(|id| hosts.start(id, 2));
    assert_reaches(&first, &second);
    drop(second);
    let closed = "127.0.0.1:1".parse().unwrap();
    first.port().unwrap().change_roster(&Move(n(2), closed), LONG).unwrap();
    drop(first);
    let _replaced = hosts.start(2, 2);
    let nodes = [(n(1), hosts.address(4)), (n(2), hosts.address(2))];
    let first = hosts.builder(1, 4).nodes(nodes).start().unwrap();
    eventually("the replaced machine is refused", || first.refused(Reason::Incarnation) > 0);
}

#[test]
fn node_with_seeds_drops_an_id_that_only_its_earlier_list_had() {
    let hosts = Hosts::new();
    let first = hosts.start(1, 1);
    drop(hosts.joiner(2, 2).start().unwrap());
    let stray = (n(9), "127.0.0.1:1".parse::<Address>().unwrap());
    let restart = |nodes: &[(NodeId, Address)]| {
        let server = hosts.joiner(2, 2).nodes(nodes.to_vec()).start().unwrap();
        server.port().unwrap().members().to_vec()
    };
    assert_eq!(restart(std::slice::from_ref(&stray)), [n(1), n(2), n(9)]);
    assert_eq!(restart(&[]), [n(1), n(2)]);
    restart(&[stray]);
    drop(first);
    assert_eq!(restart(&[]), [n(1), n(2), n(9)], "without a reply, the node may be a founder");
}

#[test]
fn concurrent_changes_converge() {
    let (hosts, (servers, _)) = (Hosts::new(), servers(3));
    servers[0].port().unwrap().change_roster(&Add(n(7), hosts.address(6)), LONG).unwrap();
    eventually("n7 is listed", || servers.iter().all(|it| it.nodes().len() == 4));
    std::thread::scope(|scope| {
        for (server, id) in servers.iter().zip(4..) {
            let changes = [Add(n(id), hosts.address(id)), Forget(n(id))];
            let changes = changes
                .into_iter()
                .filter(move |_| id < 6)
                .chain([Move(n(7), hosts.address(id - 3))]);
            let port = server.port().unwrap();
            scope.spawn(move || changes.for_each(|it| port.change_roster(&it, LONG).unwrap()));
        }
    });
    eventually("the rosters are equal", || {
        servers.iter().all(|it| it.nodes().len() == 4 && it.nodes() == servers[0].nodes())
    });
}

#[test]
fn invalid_changes_are_rejected_without_effect() {
    let hosts = Hosts::new();
    let server = hosts.start(1, 1);
    let alias = format!("localhost:{}", hosts.nodes[0].1.port()).parse().unwrap();
    for (change, why) in [
        (Add(n(1), hosts.address(2)), "n1 is already at"),
        (Add(n(2), hosts.address(1)), "is the address of n1"),
        (Add(n(2), alias), "is the address of n1"),
        (Add(n(2), "127.0.0.1:0".parse().unwrap()), "cannot connect to"),
        (Move(n(2), hosts.address(2)), "n2 is not a node"),
        (Forget(n(2)), "n2 is not a node"),
        (Forget(n(1)), "the last node"),
    ] {
        let result = server.port().unwrap().change_roster(&change, LONG);
        assert!(
            matches!(&result, Err(RosterError::Rejected(it)) if it.contains(why)),
            "{result:?}"
        );
    }
    let twin = hosts.joiner(1, 2).directory(hosts.root.path().join("twin")).start();
    assert!(twin.unwrap_err().to_string().contains("n1 is already at"));
    let unlisted = hosts.builder(2, 2).join(hosts.address(1)).start();
    assert!(unlisted.unwrap_err().to_string().contains("an address to advertise"));
    assert_eq!(server.nodes(), [(n(1), hosts.address(1))]);
}

#[test]
fn node_is_not_added_by_a_minority_or_without_a_leader() {
    let hosts = Hosts::new();
    let follower = Config { role: Some(Role::Follower), ..Config::default() };
    let (mut listeners, nodes) = doors(1);
    let unfounded = Server::builder(orders(), n(1), follower)
        .nodes(nodes)
        .listener(listeners.remove(0))
        .settings(Settings::new().with_founding("count", 1));
    for server in [hosts.start(1, 3), unfounded.start().unwrap()] {
        let (before, change) = (server.nodes(), Add(n(4), hosts.address(4)));
        server.port().unwrap().change_roster(&change, Duration::from_millis(400)).unwrap_err();
        assert_eq!(server.nodes(), before);
    }
}

#[test]
fn change_is_not_acknowledged_until_a_majority_has_stored_it() {
    testkit::news::listen(crate::net_news::NET);
    let hosts = Hosts::new();
    let servers = [hosts.start(1, 2), hosts.start(2, 2)];
    let (port, change) = (remote(&hosts.nodes[..2]), Add(n(3), hosts.address(3)));
    // A directory in place of the temporary file makes every write fail.
    let obstacle = hosts.root.path().join("2/roster.new");
    fs::create_dir(&obstacle).unwrap();
    eventually("n1 stores the change", || {
        let error = port.change_roster(&change, Duration::from_millis(400)).unwrap_err();
        matches!(error, RosterError::Unknown(_)) && servers[0].nodes().len() == 3
    });
    let path = obstacle.display().to_string();
    eventually("n2 warns", || testkit::news::told(&["WARN", "cannot save", &path]).is_some());
    fs::remove_dir(obstacle).unwrap();
    eventually("n2 stores the change", || servers[1].nodes().len() == 3);
}

#[test]
fn client_discovers_all_nodes_from_one_address() {
    let (servers, nodes) = servers(3);
    let connect = |cluster, list: &str| {
        Remote::<Scribe>::builder_for(cluster, list).unwrap().discovery_timeout(LONG).connect()
    };
    for list in [format!("2={}", nodes[1].1), format!(" {}\r\n", nodes[1].1)] {
        let port = connect("orders", &list).unwrap();
        assert_eq!(port.nodes(LONG), servers[0].nodes());
        assert_eq!(ask(&*port, 3, Ask::Count), Ok(Answer::Count(0)));
    }
    let error = connect("others", &nodes[0].1.to_string()).unwrap_err().to_string();
    assert!(error.contains("this is orders"), "{error}");
}
