//! A minimal HTTP server for the health endpoints. Each connection has its own thread and serves a single request.
//!
//! The server reads only the method and the path. It does not use `httparse`, which rejects probes that released versions
//! answer, such as `GET /ready` without a version.

#![allow(clippy::disallowed_methods, reason = "a simulated kernel serves HTTP itself")]

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use platform::kernel::{Handle, Responder};
use platform::net::BACKLOG;
use platform::thread::JoinHandle;
use socket2::SockRef;

use crate::net::limits::files_max;
use crate::runtime::{lock, spawn_thread};

/// The timeout for reading a request, and separately for writing the response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of a request, in bytes.
const REQUEST_MAX: usize = 8192;
/// The maximum number of concurrent connections. Each uses a thread and a file descriptor.
const CONNECTIONS_MAX: usize = 32;

/// An HTTP server that runs until it is dropped.
#[derive(Debug)]
pub(super) struct HttpServer {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    /// Replaces the thread in a simulation.
    simulated: Option<Handle>,
}

impl HttpServer {
    /// Listens at `address`. `respond` takes the first line of a request, and returns the whole response.
    pub(super) fn start(address: SocketAddr, name: String, respond: Responder) -> io::Result<Self> {
        let stopped = Arc::new(AtomicBool::new(false));
        if let Some(port) = Handle::open(|kernel| kernel.serve_http(address, Arc::clone(&respond)))
        {
            return Ok(Self { address, stopped, thread: None, simulated: Some(port?) });
        }
        let listener = TcpListener::bind(address)?;
        // If this fails, the shorter default backlog stays.
        let _ = SockRef::from(&listener).listen(BACKLOG);
        let address = listener.local_addr()?;
        let own = Arc::clone(&stopped);
        let thread = spawn_thread(&name, Box::new(move || run(&listener, &own, &*respond)));
        Ok(Self { address, stopped, thread: Some(thread?), simulated: None })
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        if self.simulated.is_some() {
            return;
        }
        self.stopped.store(true, Ordering::Release);
        // A connection wakes the thread from `accept`.
        let mut own = self.address;
        match own.ip() {
            ip if !ip.is_unspecified() => {}
            IpAddr::V4(_) => own.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(_) => own.set_ip(Ipv6Addr::LOCALHOST.into()),
        }
        if TcpStream::connect_timeout(&own, TIMEOUT).is_ok()
            && let Some(thread) = self.thread.take()
        {
            // A panic of `respond` has been reported on its own thread.
            let _ = thread.join();
        }
    }
}

fn run(listener: &TcpListener, stopped: &AtomicBool, respond: &(dyn Fn(&str) -> String + Sync)) {
    let connections = Connections::default();
    // The node goes down if no file descriptor is left for its log.
    let max = (files_max() / 16).clamp(1, CONNECTIONS_MAX);
    thread::scope(|scope| {
        for number in (0..).take_while(|_| !stopped.load(Ordering::Acquire)) {
            let Ok((stream, _)) = listener.accept() else {
                // Usually the process has no free file descriptor.
                thread::sleep(TIMEOUT);
                continue;
            };
            let slot = Arc::new(connections.admit(number, stream, max));
            // After any failure, the client sees its connection close.
            let serve = move || drop(slot.serve(respond));
            let builder = thread::Builder::new().name("http".to_owned());
            // A lack of threads must not make a healthy node fail its probes.
            if builder.spawn_scoped(scope, serve.clone()).is_err() {
                serve();
            }
        }
    });
}

#[derive(Default)]
struct Connections {
    open: Mutex<Open>,
    closed: Condvar,
}

#[derive(Default)]
struct Open {
    count: usize,
    /// The connections whose request has not been read yet, in order of arrival.
    reading: BTreeMap<u64, Arc<TcpStream>>,
}

/// An entry in [`Connections`], which is released on drop.
struct Slot<'a> {
    connections: &'a Connections,
    number: u64,
    stream: Arc<TcpStream>,
}

impl Connections {
    /// Waits for a free slot. If there is none, the oldest client that has not sent its request loses its slot.
    fn admit(&self, number: u64, stream: TcpStream, max: usize) -> Slot<'_> {
        let mut open = lock(&self.open);
        if open.count >= max
            && let Some((_, oldest)) = open.reading.pop_first()
        {
            // On Linux, a request that has already arrived is still read and answered.
            let _ = oldest.shutdown(Shutdown::Read);
        }
        let waited = self.closed.wait_while(open, |open| open.count >= max);
        let mut open = waited.unwrap_or_else(PoisonError::into_inner);
        let stream = Arc::new(stream);
        open.count += 1;
        open.reading.insert(number, Arc::clone(&stream));
        Slot { connections: self, number, stream }
    }
}

impl Slot<'_> {
    fn serve(&self, respond: impl Fn(&str) -> String) -> io::Result<()> {
        let request = read_request(&self.stream)?;
        lock(&self.connections.open).reading.remove(&self.number);
        write_response(&self.stream, respond(&request).as_bytes())
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut open = lock(&self.connections.open);
        open.count -= 1;
        open.reading.remove(&self.number);
        self.connections.closed.notify_one();
    }
}

/// Reads the head of a request, and returns its first line.
fn read_request(mut stream: &TcpStream) -> io::Result<String> {
    let deadline = Instant::now() + TIMEOUT;
    let mut request = Vec::new();
    let is_whole = |request: &[u8]| {
        let mut lines = request.split_inclusive(|&byte| byte == b'\n');
        // Stop at binary data, so that a client that mistakes this port for a node's port fails immediately.
        lines.next().is_some_and(|first| !first.is_ascii())
            || lines.any(|line| matches!(line, b"\r\n" | b"\n"))
    };
    while !is_whole(&request) {
        if request.len() >= REQUEST_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        let mut room = [0; 1024];
        match stream.read(&mut room)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => request.extend_from_slice(&room[..count]),
        }
    }
    Ok(String::from_utf8_lossy(&request).lines().next().unwrap_or_default().to_owned())
}

fn write_response(mut stream: &TcpStream, mut response: &[u8]) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !response.is_empty() {
        stream.set_write_timeout(Some(time_left(deadline)?))?;
        response = &response[stream.write(response)?..];
    }
    Ok(())
}

fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}
