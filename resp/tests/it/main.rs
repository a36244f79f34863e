//! Byte-level tests of the server over TCP.

mod backlog;
mod busy;
mod full;
mod password;
#[cfg(feature = "tls")]
mod tls;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use resp::{Command, Condition, Limits, Pipeline, Reply, Security, Server, Store};

/// A timeout that is long enough for any operation in these tests.
const LONG: Duration = Duration::from_secs(20);
const OK: &str = "+OK\r\n";

/// An in-memory store without expiry. The session records the size of each batch of commands.
#[derive(Default)]
struct Map {
    values: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Store for Map {
    type Session = Vec<usize>;

    const OWN: &'static [&'static str] = &["TEMPER"];
    const TURN_BYTES: usize = 256 << 10;

    fn carry_out(&self, pipeline: &mut Pipeline<Vec<usize>>) {
        pipeline.session.push(pipeline.waiting().count());
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        let found = |value: Option<&Vec<u8>>| value.cloned().map_or(Reply::Nil, Reply::Bytes);
        while let Some(command) = pipeline.take() {
            pipeline.reply(match command {
                Command::Get(key) if key == b"batches" => {
                    Reply::Bytes(format!("{:?}", pipeline.session).into_bytes())
                }
                Command::Get(key) if key == b"panic" => panic!("deliberate panic"),
                Command::Get(key) if key == b"silence" => continue,
                Command::Get(key) => found(values.get(&key)),
                Command::Set { key, condition: Condition::IfAbsent, .. }
                    if values.contains_key(&key) =>
                {
                    Reply::Nil
                }
                Command::Set { key, value, .. } => {
                    values.insert(key, value);
                    Reply::Ok
                }
                Command::Del(keys) => {
                    let there = keys.iter().filter(|key| values.remove(*key).is_some()).count();
                    Reply::Integer(there as i64)
                }
                Command::MGet(keys) => {
                    Reply::Array(keys.iter().map(|key| found(values.get(key))).collect())
                }
                Command::MSet(pairs) => {
                    values.extend(pairs);
                    Reply::Ok
                }
                Command::Own { name, args } => {
                    Reply::Bytes(format!("{name} {}", args.len()).into_bytes())
                }
                Command::Exists(_) | Command::Add { .. } => Reply::err("not here"),
            });
        }
    }

    fn info(&self) -> String {
        "# Map\r\nkind:map\r\n".to_owned()
    }
}

fn serve(store: impl Store, limits: Limits) -> Server {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    Server::start(store, listener, limits).expect("the server starts")
}

fn start(limits: Limits) -> Server {
    serve(Map::default(), limits)
}

fn start_with(security: Security) -> Server {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    Server::start_with(Map::default(), listener, Limits::default(), security).expect("it starts")
}

fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.addr()).expect("the server is listening");
    stream.set_read_timeout(Some(LONG)).expect("a timeout");
    stream
}

/// Sends `bytes` on a new connection, and returns all replies until the connection closes.
fn said(server: &Server, bytes: &[u8]) -> String {
    let mut stream = connect(server);
    stream.write_all(bytes).expect("the write succeeds");
    stream.shutdown(Shutdown::Write).expect("shutdown succeeds");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("a reply");
    String::from_utf8_lossy(&answer).into_owned()
}

#[track_caller]
fn check(bytes: &str, answer: &str) {
    assert_eq!(said(&start(Limits::default()), bytes.as_bytes()), answer);
}

/// The pipeline takes several reads, and the EOF arrives with the last read.
#[test]
fn all_requests_before_eof_are_answered() {
    const COUNT: usize = 30_000;
    check(&"SET a 1\r\n".repeat(COUNT), &"+OK\r\n".repeat(COUNT));
}

fn array(words: &[&str]) -> String {
    let strings = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), strings.collect::<String>())
}

#[test]
fn commands_are_answered_in_order() {
    let asked = [
        array(&["SET", "a", "1"]),
        array(&["PING"]),
        array(&["GET", "a"]),
        array(&["SET", "a", "2", "NX"]),
        array(&["MGET", "a", "b"]),
        array(&["DEL", "a", "b"]),
        array(&["GET", "a"]),
        "*0\r\n\r\n".to_owned(),
        array(&["ECHO", "bye"]),
    ];
    check(
        &asked.concat(),
        "+OK\r\n+PONG\r\n$1\r\n1\r\n$-1\r\n*2\r\n$1\r\n1\r\n$-1\r\n:1\r\n$-1\r\n$3\r\nbye\r\n",
    );
}

#[test]
fn inline_commands_are_supported() {
    check("set a 1\r\nget a\nquit\r\nget a\r\n", "+OK\r\n$1\r\n1\r\n+OK\r\n");
    check("set a \"b c\"\r\nget 'a'\r\n", "+OK\r\n$3\r\nb c\r\n");
}

#[test]
fn a_store_can_add_its_own_commands() {
    check(
        "temper a b\r\nTemper\r\ntempest\r\n",
        "$8\r\nTEMPER 2\r\n$8\r\nTEMPER 0\r\n-ERR unknown command 'tempest', with args beginning with: \r\n",
    );
}

#[test]
fn command_errors_do_not_close_the_connection() {
    check(
        "frob\r\nget\r\nping\r\n",
        "-ERR unknown command 'frob', with args beginning with: \r\n-ERR wrong number of arguments for 'get' command\r\n+PONG\r\n",
    );
}

/// A web page can make a browser send any body to any address, but the HTTP headers come first.
#[test]
fn commands_in_the_body_of_an_http_request_are_not_executed() {
    let server = start(Limits::default());
    let said_to = |request: &str| said(&server, request.as_bytes());
    let refused = "-ERR Protocol error: expected a command, got HTTP\r\n";
    assert_eq!(said_to("POST / HTTP/1.1\r\nHost: a\r\n\r\nSET k v\r\n"), refused);
    let put = said_to("PUT / HTTP/1.1\r\nHost: a\r\n\r\nSET k v\r\n");
    assert!(put.ends_with(refused), "{put}");
    assert_eq!(said_to("GET k\r\n"), "$-1\r\n");
}

/// A client that turned replies off would match each reply to a later request.
#[test]
fn a_client_that_turns_replies_off_is_disconnected() {
    check("client setname a\r\nclient reply on\r\n", "+OK\r\n+OK\r\n");
    check("client reply skip\r\nset a 1\r\nget b\r\n", "+OK\r\n");
    check("client tracking on\r\n", "-ERR unknown subcommand 'tracking'. Try CLIENT HELP.\r\n");
}

/// Modern clients start with `HELLO 3`, and some cannot fall back to RESP2.
#[test]
fn hello_3_returns_a_map_and_switches_to_resp3() {
    let server = start(Limits::default());
    let greeted = said(&server, b"get a\r\nhello 3 auth default x setname me\r\nget a\r\nclient getname\r\nhello 2\r\nget a\r\n");
    let (before, after) =
        greeted.split_once("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n").expect("a map");
    assert_eq!(before, "$-1\r\n");
    assert!(after.contains("$5\r\nproto\r\n:3\r\n$2\r\nid\r\n:1\r\n"), "{after}");
    assert!(after.contains("*0\r\n_\r\n$2\r\nme\r\n*14\r\n"), "{after}");
    assert!(after.ends_with("*0\r\n$-1\r\n"), "{after}");
    check("hello 4\r\nget a\r\n", "-NOPROTO unsupported protocol version\r\n$-1\r\n");
    check(
        "hello 3 auth joe x\r\nget a\r\n",
        "-WRONGPASS invalid username-password pair or user is disabled.\r\n$-1\r\n",
    );
}

/// A pipelining client sends the whole transaction before it learns that transactions are not supported.
#[test]
fn commands_that_depend_on_a_rejected_command_are_rejected() {
    let server = start(Limits::default());
    let unknown = "-ERR unknown command 'multi', with args beginning with: \r\n";
    let refused = "-ERR MULTI was refused: commands are rejected until DISCARD\r\n";
    let over = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    let said = |lines: &str| said(&server, lines.as_bytes());
    assert_eq!(
        said("multi\r\nset a 1\r\nexec\r\nget a\r\n"),
        [unknown, refused, over, "$-1\r\n"].concat()
    );
    assert_eq!(
        said("multi\r\nset a 1\r\ndiscard\r\nget a\r\n"),
        [unknown, refused, "+OK\r\n$-1\r\n"].concat()
    );
    let lost =
        "-ERR DB index is out of range, expected 0: commands are rejected until SELECT 0\r\n";
    let answers = said("select 1\r\nset a 1\r\nselect 0\r\nget a\r\n");
    assert_eq!(answers, ["-ERR DB index is out of range\r\n", lost, "+OK\r\n$-1\r\n"].concat());
    assert_eq!(said("exec\r\n"), "-ERR EXEC without MULTI\r\n");
}

#[test]
fn reset_clears_connection_state_after_earlier_requests_finish() {
    check(
        "set a 1\r\nhello 3 setname me\r\nselect 1\r\nreset\r\nget batches\r\nclient getname\r\n",
        &format!(
            "+OK\r\n{}-ERR DB index is out of range\r\n+RESET\r\n$3\r\n[1]\r\n$-1\r\n",
            greeting(3)
        ),
    );
}

/// Returns the expected reply to the first client's `HELLO`, in RESP `version`.
fn greeting(version: u8) -> String {
    let head = if version == 3 { "%7" } else { "*14" };
    let pairs = [
        ("server", "redis"),
        ("version", resp::VERSION),
        ("mode", "standalone"),
        ("role", "master"),
    ];
    let string = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    let pairs = pairs.map(|(name, value)| string(name) + &string(value));
    let [server, release, mode, role] = pairs;
    let own = format!("{}:{version}\r\n{}:1\r\n", string("proto"), string("id"));
    format!("{head}\r\n{server}{release}{own}{mode}{role}{}*0\r\n", string("modules"))
}

#[test]
fn a_protocol_error_closes_the_connection_after_earlier_replies() {
    check("ping\r\n*1\r\n*1\r\n", "+PONG\r\n-ERR Protocol error: expected '$', got '*'\r\n");
}

/// Most of the client's input is still unread when the server detects the error.
#[test]
fn a_client_can_read_the_protocol_error_despite_unread_input() {
    let server = start(Limits::default());
    let mut stream = send(&server, "*2\r\n$3\r\nGET\r\n$99999999\r\n");
    stream.write_all(&vec![b'x'; 4 << 20]).expect("the server keeps reading");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the connection closes cleanly");
    assert_eq!(answer, "-ERR Protocol error: invalid bulk length, expected 0 to 16777216\r\n");
}

/// Covers both a silent client and a client that keeps sending.
#[test]
fn client_that_keeps_its_connection_open_after_a_protocol_error_is_disconnected() {
    let (quiet, busy) = (start(Limits::default()), start(Limits::default()));
    let mut silent = send(&quiet, "*1\r\n*1\r\n");
    silent.read_to_end(&mut Vec::new()).expect("an error reply");
    let mut endless = send(&busy, "*1\r\n*1\r\n");
    until("the client is disconnected", || endless.write_all(&[b'x'; 1 << 16]).is_err());
    await_connections(&busy, 0);
    await_connections(&quiet, 0);
}

#[test]
fn a_pipeline_is_passed_to_the_store_in_batches() {
    let server = start(Limits::default());
    let mut stream = send(&server, &array(&["SET", "a", "1"]).repeat(50));
    receive(&stream, &OK.repeat(50));
    let batches = said_in(&mut stream, "get batches\r\n");
    let handed = batches.split([',', '[', ']']).filter_map(|it| it.trim().parse().ok());
    let handed: Vec<usize> = handed.collect();
    assert_eq!(handed.iter().sum::<usize>(), 51, "{batches}");
    assert!(handed.len() < 51, "no batching: {batches}");
}

/// Sends `line` and returns the reply, which must be a bulk string.
fn said_in(stream: &mut TcpStream, line: &str) -> String {
    stream.write_all(line.as_bytes()).expect("the write succeeds");
    let mut answer = Vec::new();
    let mut byte = [0];
    while !(answer.starts_with(b"$") && answer.iter().filter(|&&it| it == b'\n').count() == 2) {
        stream.read_exact(&mut byte).expect("a reply");
        answer.push(byte[0]);
    }
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn a_missing_reply_is_reported_as_an_error() {
    check(
        "get silence\r\nping\r\n",
        "-ERR no reply; the command may have taken effect\r\n+PONG\r\n",
    );
}

#[test]
fn clients_beyond_the_limit_are_rejected_until_a_slot_is_free() {
    let server = start(Limits { connections_max: 1, ..Limits::default() });
    let mut first = connect(&server);
    said_in(&mut first, "echo here\r\n");
    assert_eq!(said(&server, b""), "-ERR max number of clients reached\r\n");
    drop(first);
    await_connections(&server, 0);
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
}

#[test]
fn a_panic_in_the_store_closes_only_the_affected_connection() {
    let server = start(Limits { connections_max: 1, ..Limits::default() });
    assert_eq!(said(&server, b"get panic\r\n"), "");
    await_connections(&server, 0);
    assert_eq!(said(&server, b"info\r\n"), "$17\r\n# Map\r\nkind:map\r\n\r\n");
}

#[test]
fn info_returns_the_requested_sections() {
    check(
        "info map\r\ninfo sea\r\nrole\r\n",
        "$17\r\n# Map\r\nkind:map\r\n\r\n$0\r\n\r\n*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n",
    );
}

#[test]
fn commands_after_info_are_executed() {
    check("info\r\nget a\r\n", "$17\r\n# Map\r\nkind:map\r\n\r\n$-1\r\n");
}

#[test]
fn dropping_the_server_closes_its_connections() {
    let server = start(Limits::default());
    let mut stream = connect(&server);
    said_in(&mut stream, "echo here\r\n");
    drop(server);
    assert_eq!(stream.read(&mut [0]).ok(), Some(0));
}

/// One client requests more data than the socket buffers hold, and does not read the replies.
#[test]
fn a_client_that_does_not_read_does_not_block_others() {
    let server = start(Limits { threads: 1, ..Limits::default() });
    let (long, count) = ("x".repeat(1 << 20), 64);
    let mut deaf = send(&server, &array(&["SET", "long", &long]));
    deaf.read_exact(&mut [0; 5]).expect("a reply");
    deaf.write_all(array(&["GET", "long"]).repeat(count).as_bytes()).expect("the write succeeds");
    deaf.write_all(b"ping\r\n").expect("the write succeeds");
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    let mut rest = vec![0; count * ("$1048576\r\n".len() + long.len() + 2) + "+PONG\r\n".len()];
    deaf.read_exact(&mut rest).expect("all replies arrive once the client reads");
    assert!(rest.ends_with(b"x\r\n+PONG\r\n"));
}

/// A connection does not need a thread of its own.
#[test]
fn many_connections_are_served_by_few_threads() {
    let server = start(Limits { connections_max: 400, ..Limits::default() });
    let mut streams: Vec<_> = (0..400).map(|_| connect(&server)).collect();
    for stream in &mut streams {
        assert_eq!(said_in(stream, "echo here\r\n"), "$4\r\nhere\r\n");
    }
    assert_eq!(server.connections(), 400);
    drop(streams);
    await_connections(&server, 0);
}

#[track_caller]
fn await_connections(server: &Server, count: usize) {
    until("the number of connections is as expected", || server.connections() == count);
}

#[track_caller]
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    while !holds() {
        assert!(Instant::now() < deadline, "waited {LONG:?} until {what}");
        std::thread::yield_now();
    }
}

fn send(server: &Server, line: &str) -> TcpStream {
    let mut stream = connect(server);
    stream.write_all(line.as_bytes()).expect("the write succeeds");
    stream
}

/// Asserts that the next bytes from `stream` are `expected`.
#[track_caller]
fn receive(mut stream: &TcpStream, expected: &str) {
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).expect("a reply");
    assert_eq!(String::from_utf8_lossy(&replies), expected);
}
