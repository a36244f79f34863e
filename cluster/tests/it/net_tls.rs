//! Tests mutual TLS: the certificates that are accepted, and the identities that they prove.

use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use cluster::net::{Builder, ClusterId, Limits, Reason, Remote, Server, StartError, Tls};
use cluster::{NoAnswer, NodeId, Port, ReplyTo, Sink};
use testkit::{Authority, news};

use crate::net::{LONG, Outcome, ask, doors, first_of, orders};
use crate::net_hostile::{CLIENT, admitted, connect, hello, start};
use crate::net_news::NET;
use crate::net_process::{get, lookout_of};
use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};

/// Loads the files that an authority has issued.
pub(crate) trait LoadTls {
    /// Presents the certificate `name`, and trusts its issuer.
    fn tls(&self, name: &str) -> Tls;
    /// Presents the certificate `name`, and trusts `authority`.
    fn tls_by(&self, authority: &Path, name: &str) -> Tls;
}

impl LoadTls for Authority {
    fn tls(&self, name: &str) -> Tls {
        self.tls_by(&self.path("ca.pem"), name)
    }

    fn tls_by(&self, authority: &Path, name: &str) -> Tls {
        let [pem, key] = ["pem", "key"].map(|kind| self.path(&format!("{name}.{kind}")));
        Tls::from_pem_files(authority, pem, key).expect("certificates")
    }
}

fn server(door: TcpListener, id: u32, nodes: &[(NodeId, SocketAddr)], tls: Tls) -> Server<Scribe> {
    let builder = Server::builder(orders(), n(id), Config::default()).nodes(nodes.iter().copied());
    builder.listener(door).tls(tls).start().expect("it starts")
}

/// Returns the Unix time of December 31 of `year`, when a certificate for that year expires.
fn end_of(year: i64) -> i64 {
    let days = |year: i64| 365 * year + year / 4 - year / 100 + year / 400;
    (days(year) - days(1969) - 1) * 86_400
}

fn single_server(tls: Tls) -> (Server<Scribe>, Vec<(NodeId, SocketAddr)>) {
    let (builder, nodes) = first_of(1);
    (builder.tls(tls).start().expect("it starts"), nodes)
}

fn remote(nodes: &[(NodeId, SocketAddr)], tls: Tls) -> Arc<Remote<Scribe>> {
    Remote::builder(orders(), nodes.iter().copied()).tls(tls).connect().expect("it starts")
}

/// Starts `count` servers with certificates for their node names, and a client with a certificate for an arbitrary
/// name.
pub(crate) fn servers(count: u32) -> (Authority, Vec<Server<Scribe>>, Arc<Remote<Scribe>>) {
    let authority = Authority::new();
    let (doors, nodes) = doors(count);
    let servers = doors.into_iter().zip(1..).map(|(door, id)| {
        let name = format!("n{id}");
        authority.sign(&name, &format!("{name}.orders"), 4000);
        server(door, id, &nodes, authority.tls(&name))
    });
    let servers = servers.collect();
    authority.sign("ann", "ann", 4000);
    let port = remote(&nodes, authority.tls("ann"));
    (authority, servers, port)
}

#[test]
fn nodes_and_clients_with_certificates_reach_each_other() {
    let (_authority, servers, port) = servers(2);
    eventually("both are connected", || servers.iter().all(|it| it.peers().count() == 1));
    assert_eq!(ask(&*port, 1, Ask::Flood { to: n(2), count: 5000 }), Ok(Answer::Done));
    let numbers = Ok(Answer::Heard((0..5000).collect()));
    eventually("all messages arrive", || ask(&*port, 2, Ask::Heard) == numbers);
}

/// Every TLS handshake costs the server a signature. Authenticated clients must not wait for all pending handshakes.
#[test]
fn handshake_flood_does_not_block_connected_clients() {
    rlimit::increase_nofile_limit(40_000).expect("a limit");
    let (authority, servers, port) = servers(1);
    // Capture a real ClientHello by letting a client connect to a local listener.
    let (doors, nodes) = doors(1);
    let _caller = remote(&nodes, authority.tls("ann"));
    let (mut called, _) = doors[0].accept().expect("it is called");
    let mut greeting = vec![0; 5];
    called.read_exact(&mut greeting).expect("the header of a record");
    greeting.resize(5 + usize::from(u16::from_be_bytes([greeting[3], greeting[4]])), 0);
    called.read_exact(&mut greeting[5..]).expect("a record");
    eventually("clients are served meanwhile", || {
        let connect = |_| TcpStream::connect(servers[0].addr()).expect("it listens");
        let mut strangers: Vec<_> = (0..500).map(connect).collect();
        assert_eq!(ask(&*port, 1, Ask::Count), Ok(Answer::Count(0)));
        for stranger in &mut strangers {
            stranger.write_all(&greeting).expect("it is sent");
        }
        let last = strangers.last().expect("there are some");
        last.set_nonblocking(true).expect("a socket");
        let mut served = 0;
        while last.peek(&mut [0]).is_err() {
            assert_eq!(ask(&*port, 1, Ask::Count), Ok(Answer::Count(0)));
            served += 1;
        }
        served >= 5
    });
}

/// A sink that blocks the delivering thread until the test releases it.
struct Slow {
    go_on: Mutex<Receiver<()>>,
    outcomes: Sender<Outcome>,
}

impl Sink<Answer> for Slow {
    fn complete(self: Arc<Self>, _: u64, outcome: Outcome) {
        let _ = self.go_on.lock().expect("no thread panics").recv();
        let _ = self.outcomes.send(outcome);
    }
}

/// A client that has stopped reading, and whose pending responses exceed the socket buffers.
struct SlowClient {
    /// The client resumes reading when this is dropped.
    release: Sender<()>,
    outcomes: Receiver<Outcome>,
    /// Declared after `release`, because dropping the port joins the blocked thread.
    port: Arc<Remote<Scribe>>,
}

/// The number of large responses that a `SlowClient` waits for. A single `Done` follows them.
const RESPONSES: u64 = 20;
/// The number of values in each large response.
const NUMBERS: u64 = 500_000;
/// A timeout that does not expire during a test.
const HOUR: Duration = Duration::from_secs(3600);

fn is_complete(heard: &Outcome) -> bool {
    matches!(heard, Ok(Answer::Heard(it)) if it.len() as u64 == NUMBERS)
}

fn server_with_a_slow_client(authority: &Authority) -> (Server<Scribe>, SlowClient) {
    authority.sign("n1", "n1.orders", 4000);
    // The OS resets a connection whose receiver does not read for `patience`.
    let limits = Limits { patience: HOUR, ..Limits::default() };
    let (builder, nodes) = first_of(1);
    let server = builder.limits(limits).tls(authority.tls("n1")).start().expect("it starts");
    let port = remote(&nodes, authority.tls("n1"));
    assert_eq!(ask(&*port, 1, Ask::Flood { to: n(1), count: NUMBERS }), Ok(Answer::Done));
    eventually("all messages arrive", || is_complete(&ask(&*port, 1, Ask::Heard)));
    let ((release, go_on), (sender, outcomes)) = (channel(), channel());
    let slow = Arc::new(Slow { go_on: Mutex::new(go_on), outcomes: sender });
    let client = SlowClient { release, outcomes, port };
    for tag in 0..RESPONSES {
        client.port.submit(n(1), Ask::Heard, ReplyTo::new(slow.clone(), tag));
    }
    client.port.submit(n(1), Ask::Append(7), ReplyTo::new(slow, RESPONSES));
    eventually("all requests are handled", || server.ask(Ask::Count, LONG) == Ok(Answer::Count(1)));
    (server, client)
}

/// Asserts that a graceful shutdown does not wait out its timeout for a hung client that has no responses to read.
fn retire_with_an_idle_client() {
    let (server, _) = start(Limits::default());
    let _idle = admitted(&server, &hello("orders", 1, CLIENT));
    let retires = std::thread::spawn(move || server.retire(Duration::MAX, |_| {}));
    eventually("it has retired", || retires.is_finished());
    retires.join().expect("it does not panic");
}

/// The server must not close a connection that still has buffered data, either in the socket or in the TLS layer.
#[test]
fn slow_client_receives_all_responses_during_graceful_shutdown() {
    let authority = Authority::new();
    let (server, client) = server_with_a_slow_client(&authority);
    let address = server.addr();
    let retires = std::thread::spawn(move || server.retire(HOUR, |_| {}));
    eventually("the listener closes", || TcpStream::connect(address).is_err());
    // The client stays blocked for longer than a server waits for an idle client.
    retire_with_an_idle_client();
    drop(client.release);
    let next = || client.outcomes.recv_timeout(LONG).expect("an outcome");
    for _ in 0..RESPONSES {
        assert!(is_complete(&next()), "an answer is lost");
    }
    assert_eq!(next(), Ok(Answer::Done));
    retires.join().expect("it does not panic");
}

#[test]
fn graceful_shutdown_abandons_a_slow_client_after_its_timeout() {
    let authority = Authority::new();
    let (server, _client) = server_with_a_slow_client(&authority);
    let retires = std::thread::spawn(move || server.retire(Duration::from_millis(1), |_| {}));
    eventually("it has retired", || retires.is_finished());
    retires.join().expect("it does not panic");
}

/// Connects `client` to a node 1 that has a certificate for `host`. Asserts that the request fails, and that the
/// refusal is counted by the server if `at_server` is set, and by the client otherwise.
#[track_caller]
fn check_refused(authority: &Authority, host: &str, client: Tls, at_server: bool) {
    let name = format!("server-{host}");
    authority.sign(&name, host, 4000);
    let (server, nodes) = single_server(authority.tls(&name));
    let port = remote(&nodes, client);
    assert_eq!(ask(&*port, 1, Ask::Count), Err(NoAnswer::Unreachable));
    eventually("it is counted", || {
        let count = |at_server| match at_server {
            true => server.refused(Reason::Certificate),
            false => port.refused(Reason::Certificate),
        };
        count(at_server) > 0
    });
    // The server still serves valid clients.
    authority.sign("good", "good", 4000);
    if host == "n1.orders" {
        let port = remote(&nodes, authority.tls("good"));
        assert_eq!(ask(&*port, 1, Ask::Count), Ok(Answer::Count(0)));
    }
}

#[test]
fn an_expired_certificate_is_refused() {
    let authority = Authority::new();
    authority.sign("late", "late", 2020);
    check_refused(&authority, "n1.orders", authority.tls("late"), true);
}

#[test]
fn a_certificate_of_another_authority_is_refused() {
    let (authority, other) = (Authority::new(), Authority::new());
    other.sign("eve", "eve", 4000);
    let eve = other.tls_by(&authority.path("ca.pem"), "eve");
    check_refused(&authority, "n1.orders", eve, true);
}

/// A client also verifies that the server is the node that the client meant to reach.
#[test]
fn server_certificate_must_match_the_node_name() {
    let authority = Authority::new();
    authority.sign("ann", "ann", 4000);
    for host in ["n2.orders", "n1.others", "ann"] {
        check_refused(&authority, host, authority.tls("ann"), false);
    }
}

/// A client certificate does not authenticate a node.
#[test]
fn connecting_peer_must_present_its_node_certificate() {
    let authority = Authority::new();
    for (name, host) in [("n1", "n1.orders"), ("ann", "ann")] {
        authority.sign(name, host, 4000);
    }
    let (doors, nodes) = doors(2);
    let mut doors = doors.into_iter();
    let first = server(doors.next().expect("two"), 1, &nodes, authority.tls("n1"));
    let second = server(doors.next().expect("two"), 2, &nodes, authority.tls("ann"));
    eventually("the impostor is refused", || first.refused(Reason::Certificate) > 0);
    eventually("the impostor has no peers", || second.peers().count() == 0);
    assert_eq!(first.peers().count(), 0);
}

/// No certificate can be valid for the nodes of such a cluster, so every connection would fail.
#[test]
fn numeric_cluster_name_is_rejected_with_tls() {
    let authority = Authority::new();
    authority.sign("ann", "ann", 4000);
    for name in ["2024", "0x1f"] {
        let cluster = || ClusterId::new(name).expect("a name");
        let (mut doors, nodes) = doors(1);
        let server = Server::<Scribe>::builder(cluster(), n(1), Config::default());
        let server = server.nodes(nodes.iter().copied()).listener(doors.remove(0));
        let server = server.tls(authority.tls("ann")).start().map(drop);
        let remote = Remote::<Scribe>::builder(cluster(), nodes).tls(authority.tls("ann"));
        let expected =
            format!("cluster is {name}, expected a non-numeric name, which TLS requires");
        for refused in [server, remote.connect().map(drop)] {
            assert_eq!(refused.expect_err("the name is invalid").to_string(), expected);
        }
    }
}

/// A TLS server refuses a plaintext connection as a foreign protocol.
#[test]
fn plaintext_connection_is_refused() {
    let authority = Authority::new();
    authority.sign("n1", "n1.orders", 4000);
    let (server, _) = single_server(authority.tls("n1"));
    let mut stream = connect(&server);
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("it is sent");
    // Ignore any TLS alert, and wait for the connection to close.
    let _ = stream.read_to_end(&mut Vec::new());
    assert_eq!(server.refused(Reason::Foreign), 1);
}

/// The expired certificates of a running server and a running client are replaced on disk.
#[test]
fn new_certificates_need_no_restart() {
    let authority = Authority::new();
    authority.sign("n1", "n1.orders", 2020);
    authority.sign("ann", "ann", 2020);
    let (server, nodes) = single_server(authority.tls("n1"));
    let port = remote(&nodes, authority.tls("ann"));
    eventually("it is refused", || port.refused(Reason::Certificate) > 0);
    authority.sign("n1", "n1.orders", 4000);
    eventually("the client is refused", || server.refused(Reason::Certificate) > 0);
    authority.sign("ann", "ann", 4001);
    eventually("it is served", || ask(&*port, 1, Ask::Count) == Ok(Answer::Count(0)));
}

/// The metrics describe the certificate in use, regardless of the current file contents.
#[test]
fn renewed_certificate_is_loaded_as_soon_as_its_files_are_usable() {
    news::listen(NET);
    let authority = Authority::new();
    authority.sign("n1", "n1.orders", 2020);
    authority.sign("ann", "ann", 4000);
    let (server, nodes) = single_server(authority.tls("n1"));
    let health = lookout_of(&server);
    let check = |year, failed: u8| {
        let (metrics, expiry) = (get(&health, "/metrics"), end_of(year));
        for line in [
            format!("cluster_certificate_expiry_timestamp_seconds{{node=\"n1\"}} {expiry}\n"),
            format!("cluster_certificate_reload_failed{{node=\"n1\"}} {failed}\n"),
        ] {
            assert!(metrics.contains(&line), "{line:?} in {metrics}");
        }
    };
    check(2020, 0);
    let has_logged =
        |part, file| news::told(&[part, &authority.path(file).display().to_string()]).is_some();
    assert!(!has_logged("reloaded", "n1.pem"));
    // The key becomes usable without a change in length or modification time, as it would after `chmod`.
    authority.sign("n1", "n1.orders", 4000);
    let path = authority.path("n1.key");
    let key = fs::read(&path).expect("a key");
    let write = |bytes: &[u8]| {
        let mut file = fs::File::create(&path).expect("a file");
        file.write_all(bytes)
            .and_then(|()| file.set_modified(SystemTime::UNIX_EPOCH))
            .expect("a disk");
    };
    write(&vec![b' '; key.len()]);
    let port = remote(&nodes, authority.tls("ann"));
    eventually("it shows the expired certificate", || port.refused(Reason::Certificate) > 0);
    check(2020, 1);
    write(&key);
    eventually("it is served", || ask(&*port, 1, Ask::Count) == Ok(Answer::Count(0)));
    check(4000, 0);
    assert!(has_logged("reload failed", "n1.key") && has_logged("reloaded", "n1.pem"));
}

#[test]
fn valid_certificate_is_not_replaced_by_one_that_clients_refuse() {
    news::listen(NET);
    let (authority, other) = (Authority::new(), Authority::new());
    authority.sign("n1", "n1.orders", 4000);
    authority.sign("ann", "ann", 4000);
    let (server, nodes) = single_server(authority.tls("n1"));
    let (health, path) = (lookout_of(&server), authority.path("n1.pem").display().to_string());
    for (issuer, host, year, flaw) in [
        (&authority, "n1.orders", 2020, Some("it has expired")),
        (&authority, "n2.orders", 4000, Some("it lacks the DNS name n1.orders")),
        (&other, "n1.orders", 4000, Some("the authority does not accept it")),
        (&authority, "n1.orders", 4001, None),
    ] {
        issuer.sign("new", host, year);
        for kind in ["pem", "key"] {
            let [from, to] = ["new", "n1"].map(|name| format!("{name}.{kind}"));
            fs::copy(issuer.path(&from), authority.path(&to)).unwrap();
        }
        let port = remote(&nodes, authority.tls("ann"));
        assert_eq!(ask(&*port, 1, Ask::Count), Ok(Answer::Count(0)), "{flaw:?}");
        let failed = format!("reload_failed{{node=\"n1\"}} {}\n", u8::from(flaw.is_some()));
        assert!(get(&health, "/metrics").contains(&failed), "{flaw:?}");
        assert!(news::told(&[&path, flaw.unwrap_or("reloaded")]).is_some(), "{flaw:?}");
    }
}

#[test]
fn client_with_tls_reports_a_server_without_it() {
    let authority = Authority::new();
    authority.sign("ann", "ann", 4000);
    let (builder, nodes) = first_of(1);
    let (_server, port) = (builder.start().unwrap(), remote(&nodes, authority.tls("ann")));
    assert_eq!(ask(&*port, 1, Ask::Count), Err(NoAnswer::Unreachable));
    let obstacle = port.obstacle(n(1)).unwrap();
    assert!(obstacle.contains("the other side does not use TLS"), "{obstacle}");
}

#[test]
fn expiry_metric_reports_an_intermediate_certificate_that_expires_first() {
    let authority = Authority::new();
    authority.sign_through_intermediate("n1", "n1.orders", 3000);
    let (server, _) = single_server(authority.tls("n1"));
    let metrics = get(&lookout_of(&server), "/metrics");
    let expiry = end_of(3000);
    assert!(metrics.contains(&format!("timestamp_seconds{{node=\"n1\"}} {expiry}\n")), "{metrics}");
}

#[test]
fn pem_files_with_a_byte_order_mark_and_crlf_are_accepted() {
    let authority = Authority::new();
    authority.sign("n1", "n1.orders", 4000);
    for path in ["ca.pem", "n1.pem", "n1.key"].map(|file| authority.path(file)) {
        let text = fs::read_to_string(&path).expect("text");
        fs::write(path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).expect("it is written");
    }
    let (_server, nodes) = single_server(authority.tls("n1"));
    assert_eq!(ask(&*remote(&nodes, authority.tls("n1")), 1, Ask::Count), Ok(Answer::Count(0)));
}

/// Otherwise all connections would fail without warning on the expiry date.
#[test]
fn certificate_that_expires_soon_logs_a_warning() {
    news::listen(NET);
    let authority = Authority::new();
    for (name, days, is_news) in [("soon", 13, true), ("later", 15, false)] {
        authority.sign_until(name, name, SystemTime::now() + Duration::from_secs(days * 86_400));
        authority.tls(name);
        let path = authority.path(&format!("{name}.pem"));
        let told = news::told(&[&path.display().to_string()]);
        assert_eq!(told.is_some(), is_news, "{told:?}");
        assert!(told.is_none_or(|it| it.ends_with("days=12") || it.ends_with("days=13")));
    }
}

/// An unencrypted, unauthenticated server must not listen on a public address by accident.
#[test]
fn a_plain_server_listens_on_loopback_only() {
    let start = |change: fn(Builder<Scribe>) -> Builder<Scribe>| {
        let everywhere = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a free port");
        let address = everywhere.local_addr().expect("it is bound");
        let builder = Server::builder(orders(), n(1), Config::default()).node(n(1), address);
        change(builder.listener(everywhere)).start()
    };
    let refused = start(|builder| builder);
    assert_matches!(refused, Err(StartError::Invalid(invalid)) if invalid.field == "listen");
    start(Builder::insecurely).expect("explicitly allowed").shutdown();
}

#[test]
fn unusable_certificate_is_reported_with_its_path_and_cause() {
    let authority = Authority::new();
    ["ann", "bob"].into_iter().for_each(|name| authority.sign(name, name, 4000));
    let [ca, own] = ["ca.pem", "ann.pem"].map(|name| authority.path(name));
    let load = |key| Tls::from_pem_files(&ca, &own, authority.path(key));
    assert!(load("bob.key").unwrap_err().problem.contains("does not match the key"));
    let mut padded = fs::read(&own).unwrap();
    padded.resize(1 << 20, b' ');
    fs::write(&own, &padded).unwrap();
    assert!(format!("{:?}", load("ann.key").unwrap()).contains("ann.pem"));
    padded.push(b' ');
    for (bytes, cause) in [
        (&padded[..], "larger than 1 MiB"),
        (b"", "no certificate found"),
        (b"-----BEGIN CERTIFICATE--\n", "BEGIN line is malformed"),
    ] {
        fs::write(&own, bytes).unwrap();
        let error = load("ann.key").unwrap_err();
        assert!(error.path == own && error.problem.contains(cause), "{error}");
    }
}

#[test]
fn mistakes_in_openssl_commands_are_named_with_their_remedy() {
    news::listen(NET);
    let directory = tempfile::tempdir().unwrap();
    let script = "new='openssl req -noenc -subj /CN=n1.orders -newkey'
        signed='-x509 -CA ca.pem -CAkey ca.key -addext subjectAltName=DNS:n1.orders'
        leaf=\"$signed -addext basicConstraints=CA:FALSE\"
        openssl req -x509 -noenc -subj /CN=ca -newkey ed25519 -keyout ca.key -out ca.pem
        $new ed25519 $leaf -keyout right.key -out right.pem
        $new ec -pkeyopt ec_paramgen_curve:P-521 $leaf -keyout curve.key -out curve.pem
        $new ed25519 $leaf -addext extendedKeyUsage=serverAuth -keyout usage.key -out usage.pem
        $new ed25519 $leaf -addext extendedKeyUsage=clientAuth -keyout client.key -out client.pem
        $new ed25519 $signed -addext basicConstraints=CA:TRUE -keyout issuer.key -out issuer.pem";
    let made = Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let path = |file: String| directory.path().join(file);
    let load = |name: &str| {
        let [certificate, key] = ["pem", "key"].map(|suffix| path(format!("{name}.{suffix}")));
        Tls::from_pem_files(path("ca.pem".to_owned()), certificate, key)
    };
    let error = load("curve").unwrap_err();
    assert!(error.path.ends_with("curve.key") && error.problem.contains("P-256"), "{error}");
    let (_server, nodes) = single_server(load("right").unwrap());
    for (name, remedy) in [("usage", "serverAuth,clientAuth"), ("issuer", "CA:FALSE")] {
        let port = remote(&nodes, load(name).unwrap());
        assert!(ask(&*port, 1, Ask::Count).is_err());
        let obstacle = port.obstacle(n(1)).unwrap();
        assert!(obstacle.contains(remedy), "{obstacle}");
        let _node = single_server(load(name).unwrap());
        assert!(news::told(&[&format!("{name}.pem"), remedy]).is_some(), "{name}");
    }
    let _node = single_server(load("client").unwrap());
    assert!(news::told(&["client.pem", "serverAuth,clientAuth"]).is_some());
}
