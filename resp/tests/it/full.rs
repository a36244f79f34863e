//! Tests of backpressure, with short requests that have large replies.

use std::io::Read;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use resp::{Command, Limits, Pipeline, REPLY_MAX, Reply, Server, Store, together};

use crate::{receive, said, send, serve, until};

/// The length of each value, in bytes.
const VALUE: usize = 64 << 10;
/// A generous upper bound on the bytes that the kernel buffers for a client that does not read.
const SOCKETS: usize = 48 << 20;
/// The number of values that each client requests, 256 MiB in total.
const COUNT: usize = 4096;

/// Returns a large value for every key, and tracks the peak number of values returned but not yet read by a client.
#[derive(Default)]
struct Long {
    told: AtomicUsize,
    read: AtomicUsize,
    most: AtomicUsize,
}

impl Long {
    fn tell(&self) -> Reply {
        let told = self.told.fetch_add(1, Ordering::SeqCst) + 1;
        let unread = told.saturating_sub(self.read.load(Ordering::SeqCst));
        self.most.fetch_max(unread, Ordering::SeqCst);
        Reply::Bytes(vec![b'x'; VALUE])
    }
}

/// Implements `Store` for `Long`. If `together` is set, the clients' commands are merged into batches. Otherwise the
/// clients are served one after another.
struct Behind {
    long: Arc<Long>,
    together: bool,
}

impl Store for Behind {
    type Session = ();

    fn carry_out(&self, pipeline: &mut Pipeline<()>) {
        while let Some(command) = pipeline.take() {
            pipeline.reply(match command {
                Command::Get(_) => self.long.tell(),
                _ => Reply::err("not here"),
            });
        }
    }

    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<()>]) {
        if self.together {
            return together(pipelines, 1 << 20, |run| self.carry_out(run));
        }
        for pipeline in pipelines {
            self.carry_out(pipeline);
        }
    }

    fn info(&self) -> String {
        String::new()
    }
}

/// Reads and checks the replies to the requests sent by [`ask`].
fn read_all(stream: &mut TcpStream, long: &Long) {
    let mut reply = vec![0; format!("${VALUE}\r\n").len() + VALUE + 2];
    for number in 0..COUNT {
        stream.read_exact(&mut reply).expect("a reply");
        assert!(reply.starts_with(b"$65536\r\nx") && reply.ends_with(b"x\r\n"), "{number}");
        long.read.fetch_add(1, Ordering::SeqCst);
    }
    receive(stream, "$2\r\n");
}

/// Sends a short pipeline whose replies are too large to buffer in memory.
fn ask(server: &Server) -> TcpStream {
    send(server, &("get a\r\n".repeat(COUNT) + "echo ab\r\n"))
}

/// Two clients read nothing at first. The server must stop executing their commands once the reply buffers are full,
/// and must still answer another client.
fn check(together: bool) {
    let long = Arc::new(Long::default());
    let store = Behind { long: Arc::clone(&long), together };
    let server = serve(store, Limits::default());
    let mut deaf = [ask(&server), ask(&server)];
    until("the store is called", || long.told.load(Ordering::SeqCst) > 0);
    assert!(said(&server, b"get a\r\n").ends_with("x\r\n"));
    long.read.fetch_add(1, Ordering::SeqCst);
    deaf.iter_mut().for_each(|stream| read_all(stream, &long));
    let most = long.most.load(Ordering::SeqCst) * VALUE;
    let each = REPLY_MAX + VALUE + SOCKETS;
    assert!(most <= 2 * each, "{most} bytes of unread replies, out of {}", 2 * COUNT * VALUE);
    assert_eq!(long.told.load(Ordering::SeqCst), 2 * COUNT + 1, "no command is executed twice");
}

#[test]
fn unread_replies_pause_a_pipeline() {
    check(false);
}

#[test]
fn unread_replies_pause_batched_pipelines() {
    check(true);
}

/// The server sees the end of the input before it has executed the earlier commands.
#[test]
fn all_large_replies_are_sent_before_the_connection_closes() {
    let store = Behind { long: Arc::default(), together: true };
    let server = serve(store, Limits::default());
    let count = 3 * REPLY_MAX / VALUE;
    for last in ["quit\r\nget a\r\n", "*1\r\n*1\r\n", "echo ab\r\n"] {
        let answer = said(&server, ("get a\r\n".repeat(count) + last).as_bytes());
        let (values, end) = answer.split_at(count * (format!("${VALUE}\r\n").len() + VALUE + 2));
        assert_eq!(values.matches("$65536\r\nx").count(), count);
        let wrong = "-ERR Protocol error: expected '$', got '*'\r\n";
        assert!(["+OK\r\n", wrong, "$2\r\nab\r\n"].contains(&end), "{end}");
    }
}
