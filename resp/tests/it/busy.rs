//! Clients that ask while the store is at work.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use resp::{Command, Limits, Pipeline, Reply, Server, Store, together};

use crate::{LONG, await_connections, connect, said, said_in, send, until};

/// A store that blocks on the key `hold`, and on `KEYS`, until the test lets it go on.
#[derive(Default)]
struct Gate {
    /// How many calls have blocked, and how many of the first of them may go on.
    held: AtomicUsize,
    let_go: AtomicUsize,
    runs: Mutex<Vec<usize>>,
}

impl Gate {
    fn await_held(&self, times: usize) {
        until("the store is at work", || self.held.load(Ordering::SeqCst) == times);
    }

    fn hold(&self) {
        let place = self.held.fetch_add(1, Ordering::SeqCst);
        until("it is let go", || place < self.let_go.load(Ordering::SeqCst));
    }

    /// Lets all calls go on.
    fn open(&self) {
        self.let_go.store(usize::MAX, Ordering::SeqCst);
    }
}

/// The gate as a store, for the server.
struct Behind<const GATHERS: bool>(Arc<Gate>);

impl<const GATHERS: bool> Store for Behind<GATHERS> {
    type Session = ();

    const OWN: &'static [&'static str] = &["KEYS"];
    const SLOW: &'static [&'static str] = &["KEYS"];
    const GATHERS: bool = GATHERS;

    fn carry_out(&self, pipeline: &mut Pipeline<()>) {
        self.0.runs.lock().unwrap_or_else(PoisonError::into_inner).push(pipeline.waiting().count());
        let hold = Command::Get(b"hold".to_vec());
        if pipeline.waiting().any(|it| *it == hold || matches!(it, Command::Own { .. })) {
            self.0.hold();
        }
        while pipeline.take().is_some() {
            pipeline.reply(Reply::Ok);
        }
    }

    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<()>]) {
        together(pipelines, 1 << 20, |run| self.carry_out(run));
    }

    fn info(&self) -> String {
        self.0.hold();
        String::new()
    }
}

fn gated<const GATHERS: bool>(threads: usize, gathering_max: Duration) -> (Server, Arc<Gate>) {
    let gate = Arc::new(Gate::default());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let limits = Limits { threads, gathering_max, ..Limits::default() };
    let server =
        Server::start(Behind::<GATHERS>(Arc::clone(&gate)), listener, limits).expect("it starts");
    (server, gate)
}

#[test]
fn what_clients_ask_while_the_store_is_at_work_is_carried_out_together() {
    let (server, gate) = gated::<false>(1, LONG);
    let first = send(&server, "get hold\r\n");
    gate.await_held(1);
    let others: Vec<_> = (0..50).map(|_| send(&server, "get a\r\n")).collect();
    gate.open();
    for mut stream in others.into_iter().chain([first]) {
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).expect("it is answered");
        assert_eq!(&answer, b"+OK\r\n");
    }
    let runs = gate.runs.lock().unwrap_or_else(PoisonError::into_inner);
    assert_eq!(runs.iter().sum::<usize>(), 51);
    assert!(runs.len() < 26, "hardly any together: {runs:?}");
}

/// Two clients are served, each alone. Of two that come later, the first waits for the second, but not for those.
#[test]
fn a_store_that_gathers_is_asked_by_as_many_as_it_is_at_work_for() {
    let (server, gate) = gated::<true>(4, LONG);
    let runs = || gate.runs.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let mut streams = Vec::new();
    for count in 1..=2 {
        streams.push(send(&server, "get hold\r\n"));
        until("the store is at work", || runs().len() == count);
    }
    let mut third = send(&server, "get a\r\n");
    // The thread that answers this has seen what came before it.
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    let mut fourth = send(&server, "get a\r\n");
    for stream in [&mut third, &mut fourth] {
        stream.read_exact(&mut [0; 5]).expect("it is answered");
    }
    assert_eq!(runs(), [1, 1, 2]);
    let mut last = send(&server, "get a\r\n");
    gate.open();
    for stream in streams.iter_mut().chain([&mut last]) {
        stream.read_exact(&mut [0; 5]).expect("no other client is left to wait for");
    }
}

/// Events that come while the store works for a client, the end of its connection among them, are not lost.
#[test]
fn a_client_that_asks_again_and_ends_while_it_is_served_is_answered_and_ended() {
    let (server, gate) = gated::<false>(2, LONG);
    let mut stream = send(&server, "get hold\r\n");
    gate.await_held(1);
    stream.write_all(b"get a\r\n").expect("it is sent");
    stream.shutdown(Shutdown::Write).expect("no more is sent");
    // The thread that answers this has seen what came before it.
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    gate.open();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).expect("it ends");
    assert_eq!(answers, "+OK\r\n+OK\r\n");
}

/// Idle connections end at once, busy ones once they are answered, before `retire` returns.
#[test]
fn a_server_that_retires_answers_what_was_asked() {
    let (server, gate) = gated::<true>(2, LONG);
    let mut idle = connect(&server);
    said_in(&mut idle, "echo here\r\n");
    let mut held = send(&server, "get hold\r\n");
    gate.await_held(1);
    let mut queued = send(&server, "get a\r\n");
    // The thread that answers this has seen what came before it.
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    let addr = server.addr();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_eq!(idle.read(&mut [0]).ok(), Some(0));
            until("no client is accepted", || TcpStream::connect(addr).is_err());
            gate.open();
        });
        server.retire(LONG);
        for stream in [&mut held, &mut queued] {
            stream.set_nonblocking(true).expect("it is a socket");
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).expect("it was answered");
            assert_eq!((&answer, stream.read(&mut [0]).ok()), (b"+OK\r\n", Some(0)));
        }
    });
    assert_eq!(Arc::strong_count(&gate), 1, "the store is gone, and the threads");
}

#[test]
fn a_server_that_retires_does_not_wait_for_ever() {
    let (server, gate) = gated::<false>(2, LONG);
    let mut held = send(&server, "get hold\r\n");
    gate.await_held(1);
    server.retire(Duration::from_millis(1));
    assert_eq!(gate.let_go.load(Ordering::SeqCst), 0);
    gate.open();
    held.read_exact(&mut [0; 5]).expect("it is answered all the same");
}

#[test]
fn a_client_that_asks_again_while_it_is_served_does_not_wait_for_later_ones() {
    let (server, gate) = gated::<false>(2, LONG);
    let mut first = send(&server, "get hold\r\n");
    gate.await_held(1);
    first.write_all(b"ping\r\n").expect("it is sent");
    let mut second = send(&server, "get hold\r\n");
    // The thread that answers this has seen what came before it.
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    gate.let_go.store(1, Ordering::SeqCst);
    let mut answers = [0; 12];
    first.read_exact(&mut answers).expect("it is answered");
    assert_eq!(&answers, b"+OK\r\n+PONG\r\n");
    gate.open();
    second.read_exact(&mut [0; 5]).expect("it is answered too");
}

/// Say two clients write while there is no leader: a third can still read.
#[test]
fn gathering_ends_after_a_while_though_the_store_hangs() {
    let (server, gate) = gated::<true>(4, Duration::from_millis(1));
    let held: Vec<_> = (1..=2)
        .map(|count| {
            let stream = send(&server, "get hold\r\n");
            let runs = || gate.runs.lock().unwrap_or_else(PoisonError::into_inner).len();
            until("the store is at work", || runs() == count);
            stream
        })
        .collect();
    send(&server, "get a\r\n").read_exact(&mut [0; 5]).expect("it is answered alone");
    gate.open();
    for mut stream in held {
        stream.read_exact(&mut [0; 5]).expect("it is answered");
    }
}

/// One thread always accepts clients, here more than the listener's backlog holds, and answers what needs no store.
#[test]
fn while_the_store_hangs_requests_that_need_none_are_answered() {
    let (server, gate) = gated::<false>(2, LONG);
    let held = send(&server, "get hold\r\n");
    gate.await_held(1);
    let waiting: Vec<_> = (0..300).map(|_| send(&server, "get a\r\n")).collect();
    await_connections(&server, 301);
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    gate.open();
    for mut stream in waiting.into_iter().chain([held]) {
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).expect("it is answered");
        assert_eq!(&answer, b"+OK\r\n");
    }
}

/// Client libraries ask for `INFO` when they connect, and a store may have to ask other machines for it.
#[test]
fn a_slow_info_is_asked_once_for_many_clients_and_holds_up_no_other() {
    let (server, gate) = gated::<true>(4, LONG);
    let first = send(&server, &"info\r\n".repeat(100));
    gate.await_held(1);
    let others = (0..50).map(|_| {
        let mut stream = send(&server, "get a\r\ninfo\r\nget b\r\n");
        stream.read_exact(&mut [0; 5]).expect("what comes before it is answered");
        stream
    });
    let others: Vec<_> = others.collect();
    gate.open();
    let answers = others.into_iter().map(|stream| (stream, "$0\r\n\r\n+OK\r\n".to_owned()));
    for (mut stream, expected) in answers.chain([(first, "$0\r\n\r\n".repeat(100))]) {
        let mut answer = vec![0; expected.len()];
        stream.read_exact(&mut answer).expect("it is answered");
        assert_eq!(String::from_utf8_lossy(&answer), expected);
    }
    let times = gate.held.load(Ordering::SeqCst);
    assert!(times < 26, "it was asked {times} times");
}

/// Load balancers take a node that does not answer it for dead.
#[test]
fn info_is_answered_while_all_threads_are_busy() {
    let (server, gate) = gated::<true>(2, LONG);
    let mut held = send(&server, "get hold\r\n");
    gate.await_held(1);
    let mut queued = send(&server, "get a\r\n");
    let mut asks_info = send(&server, "info\r\nget b\r\n");
    gate.await_held(2);
    gate.open();
    asks_info.read_exact(&mut [0; 11]).expect("it is answered, and what comes after it");
    for stream in [&mut held, &mut queued] {
        stream.read_exact(&mut [0; 5]).expect("it is answered");
    }
}

/// Here a single thread serves all other clients, and more clients than that ask for all keys.
#[test]
fn slow_commands_hold_up_no_other_client() {
    let (server, gate) = gated::<true>(2, LONG);
    let slow: Vec<_> =
        (0..3).map(|_| send(&server, "get a\r\nkeys *\r\ninfo\r\nget b\r\n")).collect();
    gate.await_held(1);
    let mut other = send(&server, "get a\r\n");
    other.set_read_timeout(Some(LONG / 2)).expect("a timeout");
    other.read_exact(&mut [0; 5]).expect("it is answered meanwhile");
    gate.open();
    for mut stream in slow {
        let mut answers = [0; 21];
        stream.read_exact(&mut answers).expect("it is answered, and what comes after it");
        assert_eq!(&answers, b"+OK\r\n+OK\r\n$0\r\n\r\n+OK\r\n");
    }
}

/// The first client sends more than is read at once, and is served in one batch with the second.
#[test]
fn a_client_with_more_to_ask_does_not_wait_for_the_info_of_another() {
    const COUNT: usize = 20_000;
    let (server, gate) = gated::<false>(3, LONG);
    let _held: Vec<_> = (1..=2)
        .map(|count| {
            let stream = send(&server, "get hold\r\n");
            gate.await_held(count);
            stream
        })
        .collect();
    let _asks_info = send(&server, "info\r\n");
    let mut busy = send(&server, &"get a\r\n".repeat(COUNT));
    // The thread that answers this has seen what came before it.
    assert_eq!(said(&server, b"ping\r\n"), "+PONG\r\n");
    gate.let_go.store(2, Ordering::SeqCst);
    gate.await_held(3);
    busy.set_read_timeout(Some(LONG / 2)).expect("a timeout");
    busy.read_exact(&mut vec![0; 5 * COUNT]).expect("all is answered");
    gate.open();
}
