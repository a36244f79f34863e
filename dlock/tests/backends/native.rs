//! Tests of the `dlock://` backend, with servers in this process.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use cluster::NodeId;
use cluster::net::{Builder, NetNode, Server, Tls, parse_nodes};
use dlock::client::ErrorKind::{Denied, Invalid, Unavailable, Unsupported};
use dlock::client::{Durability, suite};
use dlock::{Config, LockNode, Locks, ServiceNode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use testkit::{Authority, LONG, eventually};

use crate::support::{HOUR, connect, fails, ok, open, reports};
use crate::{mixed, processes, scheduler, server};

/// The ports and data directories of a cluster. The port of a stopped node stays open, as if its machine hung.
struct Site {
    hosts: Vec<(TcpListener, TempDir)>,
    nodes: String,
    url: String,
}

impl Site {
    fn new(count: usize) -> Self {
        let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let hosts: Vec<_> = (0..count).map(|_| (bind(), TempDir::new().unwrap())).collect();
        let addresses: Vec<_> =
            hosts.iter().map(|it| it.0.local_addr().unwrap().to_string()).collect();
        let nodes: Vec<_> = (1..).zip(&addresses).map(|(id, it)| format!("{id}={it}")).collect();
        Self {
            hosts,
            nodes: nodes.join(","),
            url: format!("dlock://{}/locks", addresses.join(",")),
        }
    }

    fn builder<N>(&self, id: u32) -> Builder<N>
    where
        N: NetNode<Config = Config, Record: Serialize + DeserializeOwned>,
    {
        let (listener, directory) = &self.hosts[id as usize - 1];
        let config = Config::default().with_snapshot_every(20).with_keep_behind(5);
        // The suite does not retry, so a slow machine must not cause an election.
        let config = config.with_election_timeout(Duration::from_secs(2)..=Duration::from_secs(3));
        Server::builder("locks".parse().unwrap(), NodeId::new(id), config)
            .nodes(parse_nodes(&self.nodes).unwrap())
            .listener(listener.try_clone().unwrap())
            .directory(directory.path())
    }

    fn start(&self, id: u32) -> Server<ServiceNode> {
        // A process that another test is spawning may briefly share the lock on the directory.
        eventually("the node does not start", || self.builder(id).start().ok())
    }

    fn start_all(&self) -> Vec<Server<ServiceNode>> {
        (1..=self.hosts.len() as u32).map(|id| self.start(id)).collect()
    }

    fn locks(&self) -> Locks {
        Locks::connect_to("locks", &self.nodes, "old").unwrap().with_timeout(LONG)
    }
}

fn kill_leader(servers: &mut Vec<Server<ServiceNode>>) {
    let leader = eventually("no node leads", || servers.iter().position(|it| it.state().leads()));
    servers.remove(leader).shutdown();
}

#[test]
fn passes_the_suite() {
    let site = Site::new(3);
    let mut servers = site.start_all();
    assert_eq!(connect(&site.url).durability(), Durability::Majority);
    suite::run(|| open(&site.url));
    reports("doctor", &site.url, 0, &["3 of 3 nodes", "not encrypted"]);
    processes::killed_waiter_leaves_the_queue(&site.url);
    processes::client_clocks_do_not_affect_leases(&site.url);
    server::notifications_survive_a_crash(&site.url, || kill_leader(&mut servers));
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let site = Site::new(3);
    let _servers = site.start_all();
    open(&site.url);
    mixed::clients_exclude_each_other(&program, &site.url);
}

#[test]
fn jobs_run_exactly_once() {
    let site = Site::new(3);
    let mut servers = site.start_all();
    scheduler::jobs_run_exactly_once(&site.url, || kill_leader(&mut servers));
}

#[test]
fn rolling_upgrade_keeps_locks_and_tokens() {
    let site = Site::new(3);
    let released = [1, 2, 3].map(|id| site.builder::<LockNode>(id).start().unwrap());
    let old = site.locks();
    let lease = old.try_acquire("a", Some(HOUR)).wait().unwrap();
    let _upgraded = released.map(|server| {
        // Each mix of releases takes a snapshot.
        for _ in 0..20 {
            old.try_acquire("b", Some(HOUR)).wait().unwrap();
        }
        fails(dlock::connect(&site.url), Unsupported, "upgrade every node");
        let id = server.id().get();
        server.retire(LONG, Server::hand_over);
        site.start(id)
    });

    let new = connect(&site.url);
    let waiter = new.lock("a");
    eventually("the error does not name the holder", || {
        let error = new.with_timeout(LONG / 100).try_lock("a").wait().unwrap_err();
        (error.kind() == Unavailable && error.to_string().contains("held by \"old")).then_some(())
    });
    old.release(&lease).wait().unwrap();
    let guard = ok(waiter);
    let token = guard.token();
    assert!(token > lease.token);

    let waiter = old.acquire("a", None, LONG);
    let error = old.try_acquire("a", None).wait().unwrap_err();
    assert!(error.to_string().contains("held by a dlock:// client"), "{error}");
    ok(guard.release());
    assert!(waiter.wait().unwrap().token > token);
}

#[test]
fn replacement_with_an_earlier_release_is_skipped_until_it_is_upgraded() {
    let site = Site::new(3);
    let mut servers = site.start_all();
    // The first client needs all members, so only a replacement can still run an earlier release.
    let _guard = ok(connect(&site.url).lock("a"));
    servers.pop();
    std::fs::remove_dir_all(site.hosts[2].1.path()).unwrap();
    let released =
        eventually("the node does not start", || site.builder::<LockNode>(3).start().ok());
    // Each client starts at a random node.
    for _ in 0..12 {
        assert!(ok(connect(&site.url).try_lock("a")).is_none());
    }
    drop(released);
    let upgraded = site.start(3);
    eventually("the node does not catch up", || {
        upgraded.gauges()?.contains(&("lock records", 1)).then_some(())
    });
}

#[test]
fn missing_leader_is_not_blamed_on_a_follower_with_an_earlier_release() {
    let site = Site::new(4);
    let _minority = (site.start(1), site.builder::<LockNode>(2).start().unwrap());
    fails(dlock::connect(&site.url), Unavailable, "it runs an earlier release");
}

#[test]
fn first_client_names_the_node_that_it_cannot_reach() {
    let site = Site::new(3);
    let mut servers = site.start_all();
    site.locks().try_acquire("a", Some(HOUR)).wait().unwrap();
    servers.pop();
    eventually("no node leads", || servers.iter().find(|it| it.state().leads()));
    fails(dlock::connect(&site.url), Unavailable, "must reach all of its nodes; n3 ");
}

#[test]
fn leader_with_an_earlier_release_is_reported() {
    let site = Site::new(3);
    let mut released = Vec::from([1, 2, 3].map(|id| site.builder::<LockNode>(id).start().unwrap()));
    site.locks().try_acquire("a", Some(HOUR)).wait().unwrap();
    let follower = released.iter().position(|it| !it.state().leads()).unwrap();
    let id = released.remove(follower).id().get();
    let _upgraded = site.start(id);
    fails(dlock::connect(&site.url), Unsupported, "upgrade every node");
}

#[test]
fn downgraded_node_refuses_the_log_and_leaves_it_intact() {
    let site = Site::new(1);
    let server = site.start(1);
    let _guard = ok(connect(&site.url).lock("a"));
    drop(server);
    eventually("the node does not refuse the log", || {
        let error = match site.builder::<LockNode>(1).start() {
            Ok(released) => format!("{:?}", released.refusal()?),
            Err(error) => format!("{error:?}"),
        };
        error.contains("expected a Record").then_some(())
    });
    let _server = site.start(1);
    assert!(ok(connect(&site.url).try_lock("a")).is_none());
}

#[test]
fn certificates_are_checked() {
    let (site, ours, other) = (Site::new(1), Authority::new(), Authority::new());
    ours.sign("n1", "n1.locks", 4000);
    let tls = Tls::from_pem_files(ours.path("ca.pem"), ours.path("n1.pem"), ours.path("n1.key"));
    let _server = site.builder::<ServiceNode>(1).tls(tls.unwrap()).start().unwrap();
    let url = |trusted: &Authority, issuer: &Authority| {
        issuer.sign("app", "app", 4000);
        let [root, app] =
            [trusted.path("ca.pem"), issuer.path("app")].map(|it| it.display().to_string());
        format!("{}?sslrootcert={root}&sslcert={app}.pem&sslkey={app}.key", site.url)
    };
    ok(ok(connect(&url(&ours, &ours)).lock("a")).release());
    fails(dlock::connect(&url(&other, &ours)), Denied, "certificate");
    fails(dlock::connect(&url(&ours, &other)), Denied, "refused");
    fails(dlock::connect(&url(&ours, &ours).replace("app.key", "none")), Invalid, "none");
}

#[test]
fn url_errors_name_the_mistake() {
    let site = Site::new(1);
    let _server = site.start(1);
    open(&format!("dlock://{}/locks/", site.nodes));
    for (right, wrong, kind, text) in [
        ("/locks", "", Denied, "cluster dev, this is locks"),
        ("//", "//2=", Denied, "n2, this is n1"),
        ("//", "", Invalid, "dlock://"),
        ("//", "//app:secret@", Invalid, "no user or password"),
        ("//", "//localhost,", Invalid, "HOST:PORT"),
        ("/locks", "/a/b", Invalid, "\"a/b\""),
        ("/locks", "/locks?sslcert=a", Invalid, "together"),
        ("/locks", "/locks?password=secret", Invalid, "`password`"),
    ] {
        fails(dlock::connect(&site.url.replace(right, wrong)), kind, text);
    }
}
