//! The server's threads and event loop.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::iter::repeat_n;
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use platform::net::{self, Event, Listener, Token, Waker};
use platform::sync::{Condvar, lock};
use platform::thread::JoinHandle;

use crate::batches::Batches;
use crate::buffer::PIECE;
use crate::connection::{Connection, Progress};
use crate::connections::Connections;
use crate::handover::Handover;
use crate::queue::{Asking, Lane, Queue};
use crate::reply::Protocol;
use crate::security::Login;
use crate::{Heartbeat, Limits, Reply, Security, Store};

/// The idle time after which TCP keepalive probes a client.
const QUIET_MAX: Duration = Duration::from_secs(60);
/// The time that a client has to read replies when its connection is closing or its backlog is full.
const GRACE: Duration = Duration::from_secs(2);
/// The delay before `accept` is retried after the process has run out of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
const LISTENER: Token = Token(usize::MAX - 1);

/// The connections that a thread has checked out. They are boxed because each request moves them several times.
type Batch<S> = Vec<(Token, Box<Connection<S>>)>;

/// A server that serves a [`Store`] to Redis clients on a small pool of threads.
///
/// Dropping the server closes all connections. A connection whose commands are being executed closes when the store has
/// finished. Dropping does not wait for that, so exiting the process cuts such connections off. Use
/// [`retire`](Server::retire) to wait.
pub struct Server {
    addr: SocketAddr,
    control: Arc<dyn Control>,
    threads: Vec<JoinHandle<()>>,
    heartbeats: Vec<Heartbeat>,
}

/// The type-erased interface through which a [`Server`] controls its threads.
trait Control: Send + Sync {
    fn connections(&self) -> usize;
    fn close(&self);
}

struct Shared<S: Store> {
    store: S,
    limits: Limits,
    security: Security,
    connections: Connections<Box<Connection<S>>>,
    /// The number of clients accepted so far.
    admitted: AtomicU64,
    /// The poller, locked by the thread that is polling the sockets.
    poller: Mutex<Poller>,
    handover: Handover,
    queue: Mutex<Queue<S>>,
    /// Wakes the lane threads.
    lane_asked: Condvar,
    /// Timers: the connections to serve again at a deadline, earliest first. Some may already be closed.
    alarms: Mutex<VecDeque<(Instant, Token)>>,
    /// Wakes the thread that is polling the sockets.
    waker: Waker,
    closed: AtomicBool,
}

/// The state that a thread needs to poll the sockets.
struct Poller {
    poll: net::Poller,
    events: Vec<Event>,
    /// The listener, or `None` once the server has stopped accepting clients.
    listener: Option<Listener>,
    /// Whether `accept` failed for lack of file descriptors and must be retried soon.
    accept_failed: bool,
}

impl Server {
    /// Starts serving `store` to the clients that connect to `listener`.
    ///
    /// # Errors
    /// Returns an error if a thread or a file descriptor cannot be created, or if the listener cannot be queried or
    /// configured. No threads are left running.
    pub fn start<S: Store>(store: S, listener: TcpListener, limits: Limits) -> io::Result<Self> {
        Self::start_with(store, listener, limits, Security::default())
    }

    /// Like [`start`](Self::start), but requires the password and the encryption that `security` specifies.
    ///
    /// # Errors
    /// The same as for [`start`](Self::start).
    pub fn start_with<S: Store>(
        store: S,
        listener: TcpListener,
        limits: Limits,
        security: Security,
    ) -> io::Result<Self> {
        Self::start_on(store, Listener::from_std(listener)?, limits, security)
    }

    /// Like [`start_with`](Self::start_with), but also works in a simulated process.
    #[doc(hidden)]
    pub fn start_on<S: Store>(
        store: S,
        mut listener: Listener,
        limits: Limits,
        security: Security,
    ) -> io::Result<Self> {
        let (addr, (poll, waker)) = (listener.address()?, net::Poller::new()?);
        poll.register_listener(&mut listener, LISTENER)?;
        let (listener, events) = (Some(listener), Vec::new());
        let poller = Mutex::new(Poller { poll, events, listener, accept_failed: false });
        let gathering = if S::GATHERS { limits.gathering_max } else { Duration::ZERO };
        let handover = Handover::new(gathering);
        let threads = limits.thread_count();
        let (connections, closed) = (Connections::new(), AtomicBool::new(false));
        let cores = std::thread::available_parallelism().map_or(threads, usize::from);
        let cores = platform::limit("cores", cores, 1..=4);
        let queue = Mutex::new(Queue::new(Batches::new(threads, cores, gathering)));
        let alarms = Mutex::default();
        let shared = Arc::new(Shared {
            store,
            limits,
            security,
            connections,
            admitted: AtomicU64::new(0),
            poller,
            handover,
            queue,
            lane_asked: Condvar::default(),
            alarms,
            waker,
            closed,
        });
        // Create the server before the threads, so that its `Drop` stops them if a later spawn fails.
        let control: Arc<dyn Control> = Arc::clone(&shared) as Arc<dyn Control>;
        let mut server = Self { addr, control, threads: Vec::new(), heartbeats: Vec::new() };
        for number in 0..threads {
            let shared = Arc::clone(&shared);
            server.spawn(format!("resp {number}"), move || shared.serve())?;
        }
        for (lane, name) in Lane::of_store::<S>() {
            let shared = Arc::clone(&shared);
            server.spawn(name.into(), move || shared.serve_lane(lane))?;
        }
        Ok(server)
    }

    fn spawn(&mut self, name: String, serve: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let heartbeat = Heartbeat::default();
        self.heartbeats.push(heartbeat.clone());
        self.threads.push(platform::thread::spawn(
            &name,
            Box::new(move || {
                heartbeat.install();
                serve();
            }),
        )?);
        Ok(())
    }

    /// Returns a health check that is `true` while any thread of the server has made no progress for `limit`, because
    /// the thread is stuck or has panicked. An idle thread is never stalled.
    ///
    /// `limit` must exceed the longest time that a call to the store can take without a [`Heartbeat::beat`].
    pub fn stall_check(&self, limit: Duration) -> impl Fn() -> bool + Send + Sync + use<> {
        let heartbeats = self.heartbeats.clone();
        move || heartbeats.iter().any(|heartbeat| heartbeat.is_stalled_for(limit))
    }

    /// Returns the address that the server listens on.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the number of connected clients.
    pub fn connections(&self) -> usize {
        self.control.connections()
    }

    /// Shuts the server down gracefully.
    ///
    /// The server stops accepting clients and reading requests, and closes idle connections immediately. Requests that
    /// were already read are executed, and the replies are written as far as the sockets accept them.
    ///
    /// Returns when all threads have exited, or after the timeout `patience`. After a timeout, the shutdown continues
    /// in the background.
    pub fn retire(self, patience: Duration) {
        self.control.close();
        let deadline = platform::now() + patience;
        let over = || self.threads.iter().all(JoinHandle::is_finished);
        while !over() && platform::now() < deadline {
            platform::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.control.close();
    }
}

impl<S: Store> Control for Shared<S> {
    fn connections(&self) -> usize {
        self.connections.len()
    }

    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.connections.close();
        // Make the polling thread release the poller. If the wake-up fails, the next client event has the same effect.
        self.waker.wake();
        // The lane threads check `closed` under this lock, so they cannot miss the notification.
        drop(self.queue());
        self.lane_asked.notify_all();
        self.poller().listener = None;
    }
}

impl<S: Store> Shared<S> {
    /// Runs the main loop of a worker thread.
    fn serve(&self) {
        let mut piece = vec![0; PIECE];
        let mut batch = Vec::new();
        let heartbeat = Heartbeat::current();
        let mut has_queued = false;
        while self.wait(&mut batch, has_queued) {
            // Serve connections with more input first. No other thread knows about them, and their requests may not
            // need the store, so they must not wait for the store's queue.
            loop {
                let asking = self.receive(&mut batch, &mut piece);
                heartbeat.beat();
                let has_read = !asking.is_empty();
                let mut queue = self.enqueue(asking);
                let taken = queue.take();
                has_queued = has_read && queue.len() > 0;
                drop(queue);
                match taken {
                    Some(all) => self.carry_out(all, &mut batch),
                    None if batch.is_empty() => break,
                    None => {}
                }
                // Poll in between, so that a client that never stops sending cannot starve new clients, and so that the
                // next batch includes the requests that have arrived since the last poll.
                if (!batch.is_empty() || self.queue().len() > 0)
                    && let Ok(mut poller) = self.poller.try_lock()
                {
                    self.poll(&mut poller, Some(Duration::ZERO), &mut batch);
                }
            }
            heartbeat.set_idle();
        }
    }

    /// Waits until a connection is ready or the queue is due to be served, and adds the ready connections to `batch`.
    /// `has_queued` tells whether this thread has just left requests in the queue. Returns `false` once the server is
    /// closed.
    fn wait(&self, batch: &mut Batch<S>, has_queued: bool) -> bool {
        let handover = &self.handover;
        let _role = if has_queued { handover.acquire_after_delay() } else { handover.acquire() };
        let mut poller = self.poller();
        if self.closed.load(Ordering::SeqCst) {
            return false;
        }
        // With more than two busy connections, one may be queued for gathering, and must be served if the others take
        // long. Use a timeout only then, because polling with a timeout is more expensive.
        let max = self.limits.gathering_max;
        let gathers = S::GATHERS && !max.is_zero() && self.connections.busy() > 2;
        let parts = self.alarms().front().map(|(until, _)| *until);
        let parts = parts.map(|until| until.saturating_duration_since(platform::now()));
        let rests = [poller.accept_failed.then_some(ACCEPT_RETRY), gathers.then_some(max), parts];
        let rest = rests.into_iter().flatten().min();
        self.poll(&mut poller, rest, batch);
        true
    }

    /// Polls with the timeout `rest`, accepts new clients, and adds the ready connections to `batch`.
    fn poll(&self, poller: &mut Poller, rest: Option<Duration>, batch: &mut Batch<S>) {
        let Poller { poll, events, .. } = poller;
        let polled = poll.poll(events, rest);
        Heartbeat::current().set_busy();
        if polled.is_err() {
            // The only possible error is an interruption by a signal.
            return;
        }
        let has_clients = events.iter().any(|event| event.token == LISTENER);
        // Wake a connection twice if the client has closed its side, so that the EOF is read after the data.
        let calls = |event: &Event| repeat_n(event.token, 1 + usize::from(event.is_read_closed));
        self.connections.wake(events.iter().flat_map(calls).chain(self.overdue()), batch);
        if has_clients || poller.accept_failed {
            poller.accept_failed = !self.accept(poller);
        }
    }

    /// Returns the connections whose deadline has passed. The token of a closed connection may have been reused. The
    /// new connection then gets a spurious wake-up, which is harmless.
    fn overdue(&self) -> Vec<Token> {
        let mut alarms = self.alarms();
        if alarms.is_empty() {
            return Vec::new();
        }
        let now = platform::now();
        let count = alarms.partition_point(|(until, _)| *until <= now);
        alarms.drain(..count).map(|(_, token)| token).collect()
    }

    /// Accepts all pending clients. Returns `false` if the process has run out of file descriptors.
    fn accept(&self, poller: &Poller) -> bool {
        let Some(listener) = &poller.listener else { return true };
        loop {
            match listener.accept() {
                // If `admit` fails, the client has disconnected.
                Ok((stream, _)) => drop(self.admit(&poller.poll, stream)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The process has reached its limit of open files.
                Err(_) => return false,
            }
        }
    }

    fn admit(&self, poll: &net::Poller, stream: net::Stream) -> io::Result<()> {
        // Without keepalive, a client on a crashed machine would count as connected forever.
        stream.keep_alive(QUIET_MAX)?;
        let mut stream = Some(stream);
        let inserted = self.connections.insert(self.limits.connections_max, |token| {
            let id = self.admitted.fetch_add(1, Ordering::Relaxed) + 1;
            let mut socket = stream.take().expect("called only once");
            poll.register(&mut socket, token)?;
            let login = Login::new(self.security.password.clone());
            let mut connection = Connection::new(self.security.stream(socket)?, id, login);
            if !connection.is_logged_in() {
                connection.expect_login_by(self.set_alarm(token, self.security.login_timeout));
            }
            Ok(Box::new(connection))
        });
        match (inserted, stream) {
            (None, Some(socket)) => {
                let mut full = Vec::new();
                Reply::err("max number of clients reached").write(Protocol::Two, &mut full);
                // A TLS client sees only that the connection closes, because there is no slot for its handshake.
                self.security.stream(socket)?.write_all(&full)
            }
            (inserted, _) => inserted.unwrap_or(Ok(())),
        }
    }

    /// Reads requests from the connections in `batch`, and answers those that do not need the store. Returns the
    /// connections that need the store. The connections left in `batch` have more to read.
    fn receive(&self, batch: &mut Batch<S>, piece: &mut [u8]) -> Vec<Asking<S>> {
        let mut asking = Vec::with_capacity(batch.len());
        for (token, mut connection) in std::mem::take(batch) {
            let received = match self.closed.load(Ordering::SeqCst) {
                true => connection.finish(),
                false => connection.receive(piece, &self.limits),
            };
            match received {
                Progress::Closed => self.connections.remove(token),
                received if connection.needs_store() => {
                    asking.push((token, connection, received));
                }
                received => self.answer((token, connection, received), None, batch),
            }
        }
        asking
    }

    fn enqueue(&self, asking: impl IntoIterator<Item = Asking<S>>) -> MutexGuard<'_, Queue<S>> {
        let mut queue = self.queue();
        for asking in asking {
            if queue.push(asking).is_some() {
                self.lane_asked.notify_all();
            }
        }
        queue
    }

    /// Executes the commands of `asking` on the store and writes the replies. Connections with more to read are added
    /// to `batch`.
    fn carry_out(&self, asking: Vec<Asking<S>>, batch: &mut Batch<S>) {
        let served = asking.len();
        let (asking_info, mut asking): (Vec<_>, Vec<_>) =
            asking.into_iter().partition(|(_, connection, _)| connection.asks_info());
        self.handover.begin_store_call();
        let begun = platform::now();
        self.ask_store(&mut asking);
        self.handover.record_store_call(served, platform::since(begun));
        // Record this before replying. These clients may send again immediately, and must not count as being served then.
        self.queue().batches.record_executed(served);
        asking.into_iter().for_each(|asking| self.answer(asking, None, batch));
        if !asking_info.is_empty() {
            self.answer_info(asking_info, batch);
        }
        // This thread goes on to serve the connections that were queued in the meantime.
        self.queue().batches.record_answered(served);
    }

    /// Passes the commands of `asking` to the store. If the store panics, these connections are closed.
    fn ask_store(&self, asking: &mut Vec<Asking<S>>) {
        let mut pipelines: Vec<_> =
            asking.iter_mut().filter_map(|(_, connection, _)| connection.pipeline()).collect();
        if !pipelines.is_empty() && caught(|| self.store.carry_out_all(&mut pipelines)).is_none() {
            asking.drain(..).for_each(|(token, ..)| self.connections.remove(token));
        }
    }

    /// Runs the main loop of the thread for `lane`. Connections with more to read are handed back to the worker
    /// threads.
    fn serve_lane(&self, lane: Lane) {
        let mut batch = Vec::new();
        let heartbeat = Heartbeat::current();
        while let Some(mut asking) = self.await_lane(lane) {
            heartbeat.set_busy();
            match lane {
                Lane::Info => self.answer_info(asking, &mut batch),
                Lane::Slow => {
                    self.ask_store(&mut asking);
                    asking.into_iter().for_each(|asking| self.answer(asking, None, &mut batch));
                }
            }
            if !batch.is_empty() {
                let ready = |(token, connection)| (token, connection, Progress::Ready);
                drop(self.enqueue(batch.drain(..).map(ready)));
                // If the wake-up fails, the queue is served at the next client event.
                self.waker.wake();
            }
            heartbeat.set_idle();
        }
    }

    /// Waits for connections in `lane`. Returns `None` once the server is closed.
    fn await_lane(&self, lane: Lane) -> Option<Vec<Asking<S>>> {
        let mut queue = self.queue();
        loop {
            if let Some(asking) = queue.take_lane(lane) {
                return Some(asking);
            }
            if self.closed.load(Ordering::SeqCst) {
                queue.close(lane);
                return None;
            }
            queue = self.lane_asked.wait(&self.queue, queue, Duration::MAX);
        }
    }

    /// Fetches the store's `INFO` text once, and replies to all connections in `asking_info`.
    fn answer_info(&self, asking_info: Vec<Asking<S>>, batch: &mut Batch<S>) {
        let info = caught(|| self.store.info());
        for asking in asking_info {
            match &info {
                Some(info) => self.answer(asking, Some(info), batch),
                None => self.connections.remove(asking.0),
            }
        }
    }

    /// Writes a connection's replies, and then closes the connection, puts it back or adds it to `batch`.
    fn answer(
        &self,
        (token, mut connection, received): Asking<S>,
        info: Option<&str>,
        batch: &mut Batch<S>,
    ) {
        let answered = connection.answer(info);
        if connection.has_stalled() {
            connection.stall_until(self.set_alarm(token, GRACE));
        }
        let left = match (answered, received) {
            (Progress::Closed, _) => {
                self.connections.remove(token);
                None
            }
            (Progress::Linger, _) | (_, Progress::Linger) => {
                connection.linger(self.set_alarm(token, GRACE));
                Some(connection)
            }
            (Progress::Ready, _) | (_, Progress::Ready) => Some(connection),
            (Progress::Idle, Progress::Idle | Progress::Closed) => {
                self.connections.put_back(token, connection)
            }
        };
        batch.extend(left.map(|connection| (token, connection)));
    }

    /// Schedules a connection to be served again after `delay`, and returns that time.
    fn set_alarm(&self, token: Token, delay: Duration) -> Instant {
        let mut alarms = self.alarms();
        let until = platform::now() + delay;
        let position = alarms.partition_point(|(other, _)| *other <= until);
        alarms.insert(position, (until, token));
        if position == 0 {
            // The current poll may outlast the deadline. If the wake-up fails, the client just gets more time.
            self.waker.wake();
        }
        until
    }

    fn alarms(&self) -> MutexGuard<'_, VecDeque<(Instant, Token)>> {
        lock(&self.alarms)
    }

    fn queue(&self) -> MutexGuard<'_, Queue<S>> {
        lock(&self.queue)
    }

    fn poller(&self) -> MutexGuard<'_, Poller> {
        lock(&self.poller)
    }
}

/// Returns the result of `call`, or `None` if it panics. Use this only for calls to the store. After a panic, the store
/// is responsible for its own state, and the connections that it was serving are closed.
fn caught<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}
