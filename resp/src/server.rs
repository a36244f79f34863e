//! The server: its threads and its sockets.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::iter::repeat_n;
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use socket2::{SockRef, TcpKeepalive};

use crate::connection::{Connection, PIECE, Progress};
use crate::connections::Connections;
use crate::queue::{Asking, Lane, Queue};
use crate::reply::Protocol;
use crate::{Reply, Store};

/// How much of everything there may be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How many connections; one more is told so and closed. The default is 1024.
    pub connections_max: usize,
    /// The longest request, in bytes. The default is 16 MiB.
    pub request_max: usize,
    /// The most words of a request. The default is 65 536.
    pub words_max: usize,
    /// How many threads serve all connections; fewer than 2 count as 2. One of them always accepts new clients
    /// and answers what needs no store. Each of the others can have the store at work at the same time, for all
    /// clients that have asked by then. One more answers `INFO`, and one the [slow](Store::SLOW) commands. The
    /// default is 4.
    pub threads: usize,
    /// How long a store that [gathers](Store::GATHERS) may be at work before clients that ask no longer wait for
    /// others to ask with them. The default is 10 ms.
    pub gathering_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 1024,
            request_max: 16 << 20,
            words_max: 1 << 16,
            threads: 4,
            gathering_max: Duration::from_millis(10),
        }
    }
}

impl Limits {
    pub(crate) fn thread_count(&self) -> usize {
        self.threads.max(THREADS_MIN)
    }
}

/// How long a client may be silent before TCP keepalive probes it.
const QUIET_MAX: Duration = Duration::from_secs(60);
/// How long a client has to read replies when its connection is ending or its backlog is full.
const GRACE: Duration = Duration::from_secs(2);
/// After how long to try again when the system has no more sockets.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How many events are polled at once.
const EVENTS: usize = 1024;
/// One thread that always accepts clients, and one for the store.
const THREADS_MIN: usize = 2;
const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);

/// Serves clients of a [`Store`], by few threads. Dropped, it ends all connections, those for which the
/// store is at work when it has done. Dropping does not wait for that, and a process that ends cuts them off.
/// [`retire`](Server::retire) waits.
pub struct Server {
    addr: SocketAddr,
    control: Arc<dyn Control>,
    threads: Vec<JoinHandle<()>>,
}

/// What a [`Server`] asks of its threads, whatever the type of its store.
trait Control: Send + Sync {
    fn connections(&self) -> usize;
    fn close(&self);
}

/// What all threads of a server share.
struct Shared<S: Store> {
    store: S,
    limits: Limits,
    connections: Connections<Connection<S>>,
    /// How many clients were accepted so far.
    admitted: AtomicU64,
    /// Locked by the thread that waits for sockets.
    poller: Mutex<Poller>,
    queue: Mutex<Queue<S>>,
    /// Wakes the threads of the lanes.
    lane_asked: Condvar,
    /// The connections to serve again at a deadline, the earliest first. Some have ended already.
    alarms: Mutex<VecDeque<(Instant, Token)>>,
    registry: Registry,
    /// Wakes the thread that waits for sockets.
    waker: Waker,
    closed: AtomicBool,
}

/// What a thread holds while it waits for all sockets.
struct Poller {
    poll: Poll,
    events: Events,
    /// None once no client is accepted any more.
    listener: Option<mio::net::TcpListener>,
    /// Whether the system had no more sockets, so that accepting is to be tried again soon.
    accept_failed: bool,
}

impl Server {
    /// Serves the clients that connect to `listener`.
    ///
    /// # Errors
    /// When the system has no more threads or files, or says nothing of the listener. Nothing is left
    /// running.
    pub fn start<S: Store>(store: S, listener: TcpListener, limits: Limits) -> io::Result<Self> {
        let addr = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let mut listener = mio::net::TcpListener::from_std(listener);
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Waker::new(&registry, WAKER)?;
        let (listener, events) = (Some(listener), Events::with_capacity(EVENTS));
        let poller = Mutex::new(Poller { poll, events, listener, accept_failed: false });
        let threads = limits.thread_count();
        let (connections, closed) = (Connections::new(), AtomicBool::new(false));
        let queue = Mutex::new(Queue::new());
        let alarms = Mutex::default();
        let shared = Arc::new(Shared {
            store,
            limits,
            connections,
            admitted: AtomicU64::new(0),
            poller,
            queue,
            lane_asked: Condvar::new(),
            alarms,
            registry,
            waker,
            closed,
        });
        // Made before its threads, so that its `Drop` ends them if not all of them can be started.
        let control: Arc<dyn Control> = Arc::clone(&shared) as Arc<dyn Control>;
        let mut server = Self { addr, control, threads: Vec::with_capacity(threads) };
        for number in 0..threads {
            let shared = Arc::clone(&shared);
            let name = format!("resp {number}");
            let thread = std::thread::Builder::new().name(name).spawn(move || shared.serve())?;
            server.threads.push(thread);
        }
        for (lane, name) in Lane::of_store::<S>() {
            let (shared, thread) = (Arc::clone(&shared), std::thread::Builder::new());
            server.threads.push(thread.name(name.into()).spawn(move || shared.serve_lane(lane))?);
        }
        Ok(server)
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// How many clients are connected.
    pub fn connections(&self) -> usize {
        self.control.connections()
    }

    /// Shuts it down in order: accepts no clients and reads nothing any more, and ends at once the connections that
    /// wait for no answer. What was read before is carried out and answered, as far as the clients' sockets take it.
    /// Returns when that is done and its threads have ended, or after `patience`: then the rest goes on by itself.
    pub fn retire(self, patience: Duration) {
        self.control.close();
        let deadline = Instant::now() + patience;
        let over = || self.threads.iter().all(JoinHandle::is_finished);
        while !over() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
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
        // This makes the waiting thread release the poller. If the system cannot wake it, the next client does.
        let _ = self.waker.wake();
        // The threads of the lanes check `closed` under this lock, so they cannot miss the notification.
        drop(self.queue());
        self.lane_asked.notify_all();
        self.poller().listener = None;
    }
}

impl<S: Store> Shared<S> {
    /// The loop of each thread.
    fn serve(&self) {
        let mut piece = vec![0; PIECE];
        let mut batch = Vec::new();
        while self.wait(&mut batch) {
            // Connections with more to read come first: no other thread knows of them, and their requests may need no
            // store, however long the queue for it is.
            loop {
                let asking = self.receive(&mut batch, &mut piece);
                let taken = self.enqueue(asking).take(&self.limits);
                match taken {
                    Some(all) => self.carry_out(all, &mut batch),
                    None if batch.is_empty() => break,
                    None => {}
                }
                // A client that sends without end must not keep all threads from new clients.
                if !batch.is_empty()
                    && let Ok(mut poller) = self.poller.try_lock()
                {
                    self.poll(&mut poller, Some(Duration::ZERO), &mut batch);
                }
            }
        }
    }

    /// Waits until a connection is ready, and adds those that are to `batch`; or until it is time to serve the queue.
    /// Returns false once the server is closed.
    fn wait(&self, batch: &mut Vec<(Token, Connection<S>)>) -> bool {
        let mut poller = self.poller();
        if self.closed.load(Ordering::SeqCst) {
            return false;
        }
        // While two clients are served, a third may be in the queue, to be served if they take long. (A poll with a
        // timeout costs more than one without.)
        let max = self.limits.gathering_max;
        let gathers = S::GATHERS && !max.is_zero() && self.connections.busy() > 2;
        let parts = self.alarms().front().map(|(until, _)| *until);
        let parts = parts.map(|until| until.saturating_duration_since(Instant::now()));
        let rests = [poller.accept_failed.then_some(ACCEPT_RETRY), gathers.then_some(max), parts];
        let rest = rests.into_iter().flatten().min();
        self.poll(&mut poller, rest, batch);
        true
    }

    /// Waits for at most `rest`, accepts new clients, and adds the connections that are ready to `batch`.
    fn poll(
        &self,
        poller: &mut Poller,
        rest: Option<Duration>,
        batch: &mut Vec<(Token, Connection<S>)>,
    ) {
        let Poller { poll, events, .. } = poller;
        if poll.poll(events, rest).is_err() {
            // A signal interrupted it; there is no other error.
            return;
        }
        let has_clients = events.iter().any(|event| event.token() == LISTENER);
        // Twice if the client has also closed its side: the end is to be read too.
        let calls =
            |event: &Event| repeat_n(event.token(), 1 + usize::from(event.is_read_closed()));
        self.connections.wake(events.iter().flat_map(calls).chain(self.overdue()), batch);
        if has_clients || poller.accept_failed {
            poller.accept_failed = !self.accept(poller);
        }
    }

    /// The connections whose deadline has passed. If one ended before, its token may belong to another connection
    /// by now. That one is then served without need, which does no harm.
    fn overdue(&self) -> Vec<Token> {
        let mut alarms = self.alarms();
        if alarms.is_empty() {
            return Vec::new();
        }
        let now = Instant::now();
        let count = alarms.partition_point(|(until, _)| *until <= now);
        alarms.drain(..count).map(|(_, token)| token).collect()
    }

    /// Accepts all clients that wait. Returns false if the system has no more sockets.
    fn accept(&self, poller: &Poller) -> bool {
        let Some(listener) = &poller.listener else { return true };
        loop {
            match listener.accept() {
                // If `admit` fails, the client has gone.
                Ok((stream, _)) => drop(self.admit(stream)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The process has as many open files as it may.
                Err(_) => return false,
            }
        }
    }

    fn admit(&self, stream: mio::net::TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // Without it, a client on a crashed machine would count as connected for ever.
        SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(QUIET_MAX))?;
        let mut stream = Some(stream);
        let inserted = self.connections.insert(self.limits.connections_max, |token| {
            let id = self.admitted.fetch_add(1, Ordering::Relaxed) + 1;
            let mut connection = Connection::new(stream.take().expect("it is inserted once"), id);
            let interest = Interest::READABLE | Interest::WRITABLE;
            self.registry.register(connection.stream(), token, interest)?;
            Ok(connection)
        });
        match (inserted, stream) {
            (None, Some(mut stream)) => {
                let mut full = Vec::new();
                Reply::err("max number of clients reached").write(Protocol::Two, &mut full);
                stream.write_all(&full)
            }
            (inserted, _) => inserted.unwrap_or(Ok(())),
        }
    }

    /// Reads the requests of `batch`, and answers those that need no store. Returns the connections that need it; those
    /// left in `batch` have more to read.
    fn receive(&self, batch: &mut Vec<(Token, Connection<S>)>, piece: &mut [u8]) -> Vec<Asking<S>> {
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

    /// Adds `asking` to the queue for the store.
    fn enqueue(&self, asking: impl IntoIterator<Item = Asking<S>>) -> MutexGuard<'_, Queue<S>> {
        let mut queue = self.queue();
        for asking in asking {
            if queue.push(asking).is_some() {
                self.lane_asked.notify_all();
            }
        }
        queue
    }

    /// Has the store carry out the commands of `asking`, and answers. Connections with more to read are added to
    /// `batch`.
    fn carry_out(&self, asking: Vec<Asking<S>>, batch: &mut Vec<(Token, Connection<S>)>) {
        let served = asking.len();
        let (asking_info, mut asking): (Vec<_>, Vec<_>) =
            asking.into_iter().partition(|(_, connection, _)| connection.asks_info());
        self.ask_store(&mut asking);
        // Before the answers: these clients may ask again at once, and should not count as served then.
        self.queue().served -= served;
        asking.into_iter().for_each(|asking| self.answer(asking, None, batch));
        if !asking_info.is_empty() {
            self.answer_info(asking_info, batch);
        }
        // This thread serves next what has queued meanwhile.
        self.queue().at_work -= 1;
    }

    /// Hands the commands of `asking` to the store. If that panics, these connections end.
    fn ask_store(&self, asking: &mut Vec<Asking<S>>) {
        let mut pipelines: Vec<_> =
            asking.iter_mut().filter_map(|(_, connection, _)| connection.pipeline()).collect();
        if !pipelines.is_empty() && caught(|| self.store.carry_out_all(&mut pipelines)).is_none() {
            asking.drain(..).for_each(|(token, ..)| self.connections.remove(token));
        }
    }

    /// The loop of the thread of `lane`. It hands connections with more to read back to the other threads.
    fn serve_lane(&self, lane: Lane) {
        let mut batch = Vec::new();
        while let Some(mut asking) = self.await_lane(lane) {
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
                // If no thread can be woken, the queue waits for the next client.
                let _ = self.waker.wake();
            }
        }
    }

    /// Waits for connections in `lane`. None once the server is closed.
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
            queue = self.lane_asked.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Asks the store for `INFO`, once for all of `asking_info`, and answers.
    fn answer_info(&self, asking_info: Vec<Asking<S>>, batch: &mut Vec<(Token, Connection<S>)>) {
        let info = caught(|| self.store.info());
        for asking in asking_info {
            match &info {
                Some(info) => self.answer(asking, Some(info), batch),
                None => self.connections.remove(asking.0),
            }
        }
    }

    /// Writes the answers of a connection, after the store has served it if it had to.
    fn answer(
        &self,
        (token, mut connection, received): Asking<S>,
        info: Option<&str>,
        batch: &mut Vec<(Token, Connection<S>)>,
    ) {
        let answered = connection.answer(info);
        if connection.has_stalled() {
            connection.stall_until(self.set_alarm(token));
        }
        let left = match (answered, received) {
            (Progress::Closed, _) => {
                self.connections.remove(token);
                None
            }
            (Progress::Linger, _) | (_, Progress::Linger) => {
                connection.linger(self.set_alarm(token));
                Some(connection)
            }
            (Progress::Ready, _) | (_, Progress::Ready) => Some(connection),
            (Progress::Idle, Progress::Idle | Progress::Closed) => {
                self.connections.put_back(token, connection)
            }
        };
        batch.extend(left.map(|connection| (token, connection)));
    }

    /// Gives a client time to read its replies. Returns the deadline, at which its connection is served again.
    fn set_alarm(&self, token: Token) -> Instant {
        let mut alarms = self.alarms();
        let until = Instant::now() + GRACE;
        alarms.push_back((until, token));
        if alarms.len() == 1 {
            // The poller may wait for longer than that. If it cannot be woken, the client has more time.
            let _ = self.waker.wake();
        }
        until
    }

    fn alarms(&self) -> MutexGuard<'_, VecDeque<(Instant, Token)>> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn queue(&self) -> MutexGuard<'_, Queue<S>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poller(&self) -> MutexGuard<'_, Poller> {
        self.poller.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns what `call` returns, or none if it panics. Only for calls of the store: it must cope with its own state, and
/// the connections that it served end.
fn caught<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}
