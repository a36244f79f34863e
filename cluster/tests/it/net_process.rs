//! Tests the health endpoints, metrics and signal handling of a server process.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster::net::Server;
use cluster::net::process::{HealthServer, Stop};
use cluster::{NodeState, Port, ReplyTo, Role};
use testkit::news;

use crate::net::{Basket, LONG, doors, orders, servers, servers_of};
use crate::net_news::NET;
use crate::scribe::{Ask, Config, Scribe, eventually, n};
use crate::threads_stores::Disk;

pub(crate) fn lookout_of(server: &Server<Scribe>) -> HealthServer {
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    HealthServer::start(anywhere, server, || "further 1\n".to_owned()).expect("it starts")
}

/// Sends `question` to the health server and returns the response, which may be empty.
fn asked(lookout: &HealthServer, question: &[u8]) -> String {
    let mut stream = TcpStream::connect(lookout.addr()).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a deadline");
    stream.write_all(question).expect("it is sent");
    let mut answer = Vec::new();
    // Ignore a connection reset, and keep the bytes received before the reset.
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8(answer).expect("text")
}

pub(crate) fn get(lookout: &HealthServer, path: &str) -> String {
    asked(lookout, format!("GET {path} HTTP/1.1\r\nHost: here\r\n\r\n").as_bytes())
}

#[track_caller]
fn await_status(health: &HealthServer, path: &str, status: u16) {
    let head = format!("HTTP/1.1 {status} ");
    eventually(format!("{path} returns {status}"), || get(health, path).starts_with(&head));
}

#[test]
fn health_endpoints_report_the_node_state() {
    let (mut servers, _) = servers(3);
    let lookout = lookout_of(&servers[0]);
    await_status(&lookout, "/ready", 200);
    assert!(get(&lookout, "/live?verbose").starts_with("HTTP/1.1 200 "));
    let metrics = get(&lookout, "/metrics");
    for line in [
        "cluster_up{node=\"n1\"} 1\n",
        "cluster_written{node=\"n1\"} 0\n",
        "cluster_net_refused_foreign{node=\"n1\"} 0\n",
        "# TYPE cluster_up gauge\n",
        "# HELP cluster_written ",
        "# TYPE cluster_net_refused_foreign counter\n",
        "cluster_leader{node=\"n1\"} 0\n",
        "cluster_ready{node=\"n1\"} 1\n",
        "# TYPE cluster_net_unsent counter\n",
        "further 1\n",
    ] {
        assert!(metrics.contains(line), "{line:?} in {metrics}");
    }
    servers.truncate(1);
    await_status(&lookout, "/ready", 503);
    assert!(get(&lookout, "/live").starts_with("HTTP/1.1 200 "));
    servers.clear();
    assert!(get(&lookout, "/live").starts_with("HTTP/1.1 503 "));
}

/// A rolling upgrade waits for each node to be ready. In this test, all nodes are up and connected.
#[test]
fn node_that_lacks_a_leader_or_its_data_is_not_ready() {
    let [replaced, lagging] = [cluster::DISK_REPLACED, cluster::CATCHING_UP].map(Some);
    let (equal, follower) = (Config::default(), Some(Role::Follower));
    let cases = [
        (Config { role: follower, leader: Some(n(1)), ..equal.clone() }, true),
        (Config { role: follower, ..equal.clone() }, false),
        (Config { role: follower, leader: Some(n(1)), flag: replaced, ..equal.clone() }, false),
        (Config { role: follower, leader: Some(n(1)), flag: lagging, ..equal.clone() }, false),
        (Config { flag: replaced, ..equal.clone() }, false),
        (equal, true),
    ];
    let (servers, _) = servers_of(cases.iter().map(|(config, _)| config.clone()));
    let is_up = |it: &Server<_>| matches!(it.state(), NodeState::Up(_)) && it.peers().count() == 5;
    eventually("all are connected", || servers.iter().all(is_up));
    for (server, (config, expected)) in servers.iter().zip(cases) {
        let answer = get(&lookout_of(server), "/ready");
        assert_eq!(answer.starts_with("HTTP/1.1 200 "), expected, "{config:?}: {answer}");
    }
}

#[test]
fn joining_node_is_not_ready_until_the_protocol_has_added_it() {
    let ((mut doors, nodes), root) = (doors(2), tempfile::tempdir().unwrap());
    let mut builder = |id: u32| {
        let builder = Server::<Scribe>::builder(orders(), n(id), Config::default());
        builder.listener(doors.remove(0)).directory(root.path().join(id.to_string()))
    };
    cluster::net::lineage::Lineage::random()
        .create_directory(root.path().join("1"), [7_u64])
        .unwrap();
    let _member = builder(1).nodes(nodes.clone()).start().unwrap();
    let joining = builder(2).join(nodes[0].1).start().unwrap();
    let health = lookout_of(&joining);
    await_status(&health, "/ready", 200);
    let (outcomes, outcome) = crossbeam_channel::bounded(0);
    joining.complete_join(move || outcome.recv().unwrap()).unwrap();
    outcomes.send_timeout(Err("no leader"), LONG).unwrap();
    assert!(get(&health, "/ready").starts_with("HTTP/1.1 503 "));
    outcomes.send_timeout(Ok(()), LONG).unwrap();
    await_status(&health, "/ready", 200);
    eventually("the join is recorded", || !root.path().join("2/joining").exists());
}

/// Replaying a long log is slow, and a restart caused by a failed liveness probe would start the replay again. Probes
/// must also be answered quickly, because their default timeout is one second.
#[test]
fn booting_node_passes_the_liveness_probe_but_not_the_readiness_probe() {
    let (mut doors, nodes) = doors(1);
    let directory = tempfile::tempdir().expect("a directory");
    let (read, reads) = crossbeam_channel::bounded::<()>(0);
    let builder = Server::<Scribe>::builder(orders(), n(1), Config::default());
    let builder = builder.nodes(nodes).listener(doors.remove(0));
    let builder = builder.directory_on(directory.path(), move || {
        // Blocks until the sender is dropped.
        let _ = reads.recv();
        Ok((Disk::default(), Vec::new()))
    });
    let server = builder.start().expect("it starts");
    let lookout = lookout_of(&server);
    // If the test fails, drop the sender before the server, which would otherwise wait forever.
    let read = read;
    assert!(get(&lookout, "/live").starts_with("HTTP/1.1 200 "));
    assert!(get(&lookout, "/ready").starts_with("HTTP/1.1 503 "));
    for path in ["/live", "/ready", "/metrics"] {
        eventually(format!("{path} is answered soon"), || {
            let asked = Instant::now();
            get(&lookout, path);
            asked.elapsed() < Duration::from_millis(500)
        });
    }
    drop(read);
    await_status(&lookout, "/ready", 200);
    assert!(get(&lookout, "/live").starts_with("HTTP/1.1 200 "));
}

/// HAProxy sends `OPTIONS /` by default. Uptime monitors and `wget --spider` send `HEAD`.
#[test]
fn probes_support_head_and_options_requests() {
    let (mut servers, _) = servers(3);
    let lookout = lookout_of(&servers[0]);
    let told = |question: &str| {
        let answer = asked(&lookout, format!("{question} HTTP/1.0\r\n\r\n").as_bytes());
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        assert!(head.contains("\r\nAllow: GET, HEAD, OPTIONS\r\n"), "{head}");
        let mut lines = head.lines().filter_map(|line| line.strip_prefix("Content-Length: "));
        let length: usize = lines.next().and_then(|it| it.parse().ok()).expect("a length");
        let status = head.split(' ').nth(1).expect("a status").to_owned();
        (status, length, body.to_owned())
    };
    let check = |status: &str, body: &str| {
        let is = |length, body: &str| (status.to_owned(), length, body.to_owned());
        assert_eq!(told("GET /ready"), is(body.len(), body));
        assert_eq!(told("HEAD /ready"), is(body.len(), ""));
        for question in ["OPTIONS /ready", "OPTIONS /", "OPTIONS *"] {
            assert_eq!(told(question), is(0, ""), "{question}");
        }
    };
    eventually("it reaches a majority", || told("GET /ready").0 == "200");
    check("200", "yes\n");
    assert_eq!(told("OPTIONS /nothing").0, "404");
    assert_eq!(told("POST /ready").0, "405");
    servers.truncate(1);
    eventually("it reaches no other", || told("GET /ready").0 == "503");
    check("503", "no\n");
}

/// Invalid requests get an error or no response, and the health server keeps working.
#[test]
fn health_server_survives_invalid_requests() {
    let (servers, _) = servers(1);
    let lookout = lookout_of(&servers[0]);
    assert!(get(&lookout, "/").starts_with("HTTP/1.1 404 "));
    assert!(asked(&lookout, b"POST /live HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 405 "));
    assert!(asked(&lookout, b"\r\n\r\n").starts_with("HTTP/1.1 405 "));
    assert!(asked(&lookout, &[0xC7, 0x5E]).starts_with("HTTP/1.1 405 "), "no HTTP at all");
    assert_eq!(asked(&lookout, b"GET /live"), "", "an incomplete request times out");
    assert_eq!(asked(&lookout, &[b'x'; 9000]), "", "the request size is limited");
    assert!(get(&lookout, "/live").starts_with("HTTP/1.1 200 "));
}

#[test]
fn a_follower_that_cannot_reach_its_leader_is_not_ready() {
    let config = Config { role: Some(Role::Follower), leader: Some(n(2)), ..Config::default() };
    let (mut servers, _) = servers_of([config.clone(), config].into_iter());
    let health = lookout_of(&servers[0]);
    await_status(&health, "/ready", 200);
    servers.truncate(1);
    await_status(&health, "/ready", 503);
}

#[test]
fn a_node_that_is_stopping_is_live_but_not_ready() {
    let (servers, _) = servers(1);
    let health = lookout_of(&servers[0]);
    await_status(&health, "/ready", 200);
    health.set_stopping();
    assert!(get(&health, "/ready").starts_with("HTTP/1.1 503 "));
    assert!(get(&health, "/live").starts_with("HTTP/1.1 200 "));
}

/// The disk hangs before the first probe, which must not mistake that for a slow boot.
#[test]
fn probes_fail_while_the_disk_hangs() {
    let (mut doors, nodes) = doors(1);
    let (directory, disk) = (tempfile::tempdir().expect("a directory"), Disk::default());
    let own = disk.clone();
    let builder = Server::<Scribe>::builder(orders(), n(1), Config::default());
    let builder = builder.nodes(nodes).listener(doors.remove(0));
    let builder = builder.directory_on(directory.path(), move || Ok((own.clone(), Vec::new())));
    let server = builder.start().expect("it starts");
    let health = lookout_of(&server);
    assert!(server.ask(Ask::Count, LONG).is_ok());
    disk.hold(true);
    let port = server.port().expect("a port");
    port.submit(n(1), Ask::Append(1), ReplyTo::new(Basket::new().0, 0));
    eventually("the sync hangs", || disk.is_held_up());
    let [live, ready, metrics] = ["/live", "/ready", "/metrics"].map(|path| get(&health, path));
    disk.hold(false);
    assert!(
        live.starts_with("HTTP/1.1 503 ") && ready.starts_with("HTTP/1.1 503 "),
        "{live}{ready}"
    );
    assert!(metrics.contains("cluster_up{node=\"n1\"} 0\n"), "{metrics}");
    await_status(&health, "/ready", 200);
}

/// The node's worker thread still responds, but no peer or client is served.
#[test]
fn probes_fail_while_the_connection_thread_hangs() {
    struct Unblock;
    impl Drop for Unblock {
        fn drop(&mut self) {
            news::block(None);
        }
    }
    news::listen(NET);
    let (servers, _) = servers(1);
    let health = lookout_of(&servers[0]);
    let mut stranger = TcpStream::connect(servers[0].addr()).expect("it listens");
    news::block(Some(format!(" peer={} ", stranger.local_addr().expect("it is connected"))));
    let unblock = Unblock;
    stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("it is sent");
    for path in ["/live", "/ready"] {
        await_status(&health, path, 503);
    }
    drop(unblock);
    await_status(&health, "/ready", 200);
}

#[test]
fn probes_fail_while_an_added_check_reports_a_stall() {
    let (servers, _) = servers(1);
    let health = lookout_of(&servers[0]);
    let is_stalled = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_stalled);
    health.add_stall_check(move || flag.load(Ordering::SeqCst));
    for (stalls, status) in [(false, 200), (true, 503), (false, 200)] {
        is_stalled.store(stalls, Ordering::SeqCst);
        for path in ["/live", "/ready"] {
            await_status(&health, path, status);
        }
    }
}

#[test]
fn idle_clients_and_a_hung_scrape_do_not_block_probes() {
    let (servers, _) = servers(1);
    let (entered, has_entered) = crossbeam_channel::unbounded();
    let (release, released) = crossbeam_channel::bounded::<()>(0);
    let further = move || {
        let _ = entered.send(());
        let _ = released.recv();
        String::new()
    };
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let health = HealthServer::start(anywhere, &servers[0], further).expect("it starts");
    // If the test fails, this is dropped before the server, which waits for the scrape.
    let _release = release;
    let connect = || TcpStream::connect(health.addr()).expect("it listens");
    let mut scrape = connect();
    scrape.write_all(b"GET /metrics HTTP/1.0\n\n").expect("it is sent");
    has_entered.recv_timeout(LONG).expect("the scrape begins");
    let _idle: Vec<_> = (0..100).map(|_| connect()).collect();
    assert!(get(&health, "/live").starts_with("HTTP/1.1 200 "));
}

#[test]
fn sigterm_triggers_the_stop_signal() {
    let stop = Stop::listen().expect("it listens");
    signal_hook::low_level::raise(signal_hook::consts::SIGTERM).expect("it is sent");
    let waiting = std::thread::spawn(|| stop.wait());
    eventually("the signal is received", || waiting.is_finished());
    waiting.join().expect("no panic");
}

#[test]
fn requests_are_counted_by_outcome() {
    let limits = cluster::net::Limits { requests_max: 1, ..Default::default() };
    let (builder, nodes) = crate::net::first_of(1);
    let server = builder.limits(limits).start().unwrap();
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _health = metrics::with_local_recorder(&recorder, || lookout_of(&server));
    let check = |line: &str| {
        let page = recorder.handle().render();
        assert!(page.contains(line), "{line:?} in {page}");
    };
    let port = crate::net::remote(&nodes);
    crate::net::submit(&*port, Ask::Ignore);
    crate::net::ask(&*port, 1, Ask::Count).unwrap_err();
    for request in [Ask::Count, Ask::Count, Ask::Lead] {
        server.ask(request, LONG).unwrap();
    }
    check("cluster_requests_in_flight{node=\"n1\"} 1\n");
    drop((port, server));
    check("cluster_requests_in_flight{node=\"n1\"} 0\n");
    check("cluster_request_seconds_count{node=\"n1\"} 2\n");
    for (name, count) in [("answered", 2), ("redirected", 1), ("unavailable", 1), ("unknown", 1)] {
        check(&format!("outcome=\"{name}\"}} {count}\n"));
    }
}
