//! The two loops that drive the libraries: all replicas on one thread, and one thread per replica.

use std::collections::VecDeque;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, TryRecvError, unbounded};

use crate::common::cpu_time;

/// The number of replicas.
pub(crate) const REPLICAS: usize = 3;
/// The size of a command in bytes.
pub(crate) const COMMAND: usize = 256;
/// The interval at which a loop ticks its replicas.
const TICK: Duration = Duration::from_millis(10);

/// An adapter that drives a replica through its library's own API.
pub(crate) trait Replica: Send + 'static {
    type Message: Send + 'static;
    const NAME: &'static str;

    /// Creates the replica with index `index`, which is less than [`REPLICAS`].
    fn new(index: usize) -> Self;
    /// Returns `true` if this replica is the leader and accepts commands.
    fn leads(&self) -> bool;
    /// Appends `command` to the log. Only called on the leader.
    fn propose(&mut self, command: Bytes);
    fn receive(&mut self, from: usize, message: Self::Message);
    /// Advances the replica's clock by [`TICK`].
    fn tick(&mut self);
    /// Ends a batch and passes each outgoing message to `send`, with the index of its receiver.
    ///
    /// Returns the number of commands proposed at this replica that have been applied since the last call.
    fn flush(&mut self, send: &mut dyn FnMut(usize, Self::Message)) -> usize;
}

/// The results of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    /// Acknowledged commands per second.
    pub(crate) rate: f64,
    /// The median latency from proposal to acknowledgement. The 99th and 99.9th percentiles follow.
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) p999: Duration,
    /// The CPU time per command for the whole process, including the client.
    pub(crate) cpu: Duration,
}

impl Measured {
    /// Computes the results from pairs of a latency and a command count, the wall time and the CPU time.
    pub(crate) fn of(
        latencies: &mut [(Duration, usize)],
        elapsed: Duration,
        cpu: Duration,
    ) -> Self {
        latencies.sort_unstable();
        let done: usize = latencies.iter().map(|&(_, count)| count).sum();
        let quantile = |per_mille: usize| {
            let mut left = (done * per_mille).div_ceil(1_000);
            let reached = latencies.iter().find(|&&(_, count)| {
                left = left.saturating_sub(count);
                left == 0
            });
            reached.map_or(Duration::ZERO, |&(latency, _)| latency)
        };
        Self {
            rate: done as f64 / elapsed.as_secs_f64(),
            p50: quantile(500),
            p99: quantile(990),
            p999: quantile(999),
            cpu: cpu.div_f64(done.max(1) as f64),
        }
    }
}

/// A client that keeps a fixed number of commands outstanding and measures their latency. Replies arrive in order.
pub(crate) struct Client {
    outstanding: usize,
    /// The proposal time and size of each outstanding batch of commands.
    asked: VecDeque<(Instant, usize)>,
    open: usize,
    /// Pairs of a latency and the number of commands with that latency.
    latencies: Vec<(Duration, usize)>,
    pattern: u8,
    /// The start of the run. The first tenth of the run is a warm-up and is not measured.
    begun: Instant,
    warm_at: Option<(Instant, Duration)>,
    span: Duration,
}

impl Client {
    /// Creates a client and starts the run's clock.
    pub(crate) fn new(outstanding: usize, span: Duration) -> Self {
        Self {
            outstanding,
            asked: VecDeque::new(),
            open: 0,
            latencies: Vec::new(),
            pattern: 0,
            begun: Instant::now(),
            warm_at: None,
            span,
        }
    }

    /// Returns the number of commands to propose, and records them as outstanding.
    pub(crate) fn top_up(&mut self, now: Instant) -> usize {
        let count = self.outstanding - self.open;
        if count > 0 {
            self.asked.push_back((now, count));
            self.open += count;
        }
        count
    }

    /// Returns `true` if any command is outstanding.
    pub(crate) fn is_waiting(&self) -> bool {
        self.open > 0
    }

    pub(crate) fn command(&mut self) -> Bytes {
        self.pattern = self.pattern.wrapping_add(1);
        Bytes::from(vec![self.pattern; COMMAND])
    }

    pub(crate) fn answered(&mut self, now: Instant, mut count: usize) {
        self.open -= count;
        while count > 0 {
            let (asked, left) = self.asked.front_mut().expect("every reply matches a proposal");
            let part = count.min(*left);
            self.latencies.push((now - *asked, part));
            *left -= part;
            count -= part;
            if *left == 0 {
                self.asked.pop_front();
            }
        }
    }

    /// Returns the results once the time is up and at least one command has been measured. The second condition matters
    /// because a disk can stall for the entire run.
    pub(crate) fn over(&mut self, now: Instant) -> Option<Measured> {
        if self.warm_at.is_none() && now - self.begun >= self.span / 10 {
            self.warm_at = Some((now, cpu_time()));
            self.latencies.clear();
        }
        let (warm_at, cpu) = self.warm_at?;
        (now - self.begun >= self.span && !self.latencies.is_empty())
            .then(|| Measured::of(&mut self.latencies, now - warm_at, cpu_time() - cpu))
    }
}

/// All replicas of a library, running on the current thread.
struct SingleThreaded<R: Replica> {
    replicas: Vec<R>,
    inboxes: Vec<Vec<(usize, R::Message)>>,
    /// For each replica, whether a tick or a proposal has given it work that is not in its inbox.
    has_work: [bool; REPLICAS],
}

impl<R: Replica> SingleThreaded<R> {
    fn new() -> Self {
        let replicas = (0..REPLICAS).map(R::new).collect();
        let inboxes = (0..REPLICAS).map(|_| Vec::new()).collect();
        Self { replicas, inboxes, has_work: [true; REPLICAS] }
    }

    fn leader(&self) -> Option<usize> {
        self.replicas.iter().position(R::leads)
    }

    fn tick(&mut self) {
        self.replicas.iter_mut().for_each(R::tick);
        self.has_work = [true; REPLICAS];
    }

    fn propose(&mut self, leader: usize, command: Bytes) {
        self.replicas[leader].propose(command);
        self.has_work[leader] = true;
    }

    /// Runs one batch on each replica that has pending work. Calls `done` with the number of commands applied at the
    /// replica that proposed them.
    fn round(&mut self, mut done: impl FnMut(usize)) {
        for index in 0..REPLICAS {
            if !std::mem::take(&mut self.has_work[index]) && self.inboxes[index].is_empty() {
                continue;
            }
            let replica = &mut self.replicas[index];
            self.inboxes[index]
                .drain(..)
                .for_each(|(from, message)| replica.receive(from, message));
            // Construct the element in place: messages are large, and every extra copy slows down all libraries.
            let mut send = |to: usize, message| {
                self.inboxes[to].extend(std::iter::once_with(|| (index, message)));
            };
            let applied = replica.flush(&mut send);
            if applied > 0 {
                done(applied);
            }
        }
    }
}

pub(crate) fn on_one_thread<R: Replica>(outstanding: usize, span: Duration) -> Measured {
    let mut cluster = SingleThreaded::<R>::new();
    let mut client = None;
    let mut ticked = Instant::now();
    loop {
        let now = Instant::now();
        let leader = cluster.leader();
        // Until a leader is elected, tick on every iteration instead of waiting for real time.
        if leader.is_none() || now - ticked >= TICK {
            ticked = now;
            cluster.tick();
        }
        if let Some(leader) = leader {
            let client = client.get_or_insert_with(|| Client::new(outstanding, span));
            if let Some(measured) = client.over(now) {
                return measured;
            }
            for _ in 0..client.top_up(now) {
                cluster.propose(leader, client.command());
            }
        }
        cluster.round(|done| {
            if let Some(client) = &mut client {
                client.answered(Instant::now(), done);
            }
        });
    }
}

/// For each number in `counts`, replicates that many commands on this thread, `outstanding` at a time, and then calls
/// `check` while the replicas are still alive.
pub(crate) fn replicated<R: Replica>(
    outstanding: usize,
    counts: &[usize],
    check: &mut dyn FnMut(),
) {
    let mut cluster = SingleThreaded::<R>::new();
    let leader = loop {
        match cluster.leader() {
            Some(leader) => break leader,
            None => cluster.tick(),
        }
        cluster.round(drop);
    };
    for &count in counts {
        let (mut asked, mut done) = (0, 0);
        while done < count {
            while asked < count && asked - done < outstanding {
                cluster.propose(leader, Bytes::from(vec![asked as u8; COMMAND]));
                asked += 1;
            }
            cluster.round(|more| done += more);
        }
        check();
    }
}

/// An input to a replica's thread.
enum Input<M> {
    Message(usize, M),
    /// A batch of commands from the client.
    Commands(Vec<Bytes>),
    Stop,
}

/// A notification from a replica to the client.
enum Notice {
    /// The replica with this index has become the leader.
    Leads(usize),
    Answered(usize),
}

/// A system that can be measured repeatedly.
pub(crate) trait Running {
    /// Replicates commands for `span`, `outstanding` at a time. No command is in flight when this returns.
    fn run(&mut self, outstanding: usize, span: Duration) -> Measured;
}

/// A system that is started before each run and stopped afterwards.
pub(crate) struct PerRun(pub(crate) fn(outstanding: usize, span: Duration) -> Measured);

impl Running for PerRun {
    fn run(&mut self, outstanding: usize, span: Duration) -> Measured {
        self.0(outstanding, span)
    }
}

/// All replicas of a library, each on its own thread.
pub(crate) struct MultiThreaded<R: Replica> {
    replicas: Vec<Sender<Input<R::Message>>>,
    threads: Vec<JoinHandle<()>>,
    notices: Receiver<Notice>,
    leader: usize,
}

/// A timeout that no healthy run reaches.
const TIMEOUT: Duration = Duration::from_secs(30);

impl<R: Replica> MultiThreaded<R> {
    /// Starts the replicas and waits until a leader is elected.
    pub(crate) fn start() -> Self {
        let (replicas, inboxes): (Vec<_>, Vec<_>) = (0..REPLICAS).map(|_| unbounded()).unzip();
        let (notify, notices) = unbounded();
        let thread = |(index, inbox)| {
            let (peers, notify) = (replicas.clone(), notify.clone());
            thread::spawn(move || serve::<R>(index, &inbox, &peers, &notify))
        };
        let threads = inboxes.into_iter().enumerate().map(thread).collect();
        let leader = match notices.recv_timeout(TIMEOUT) {
            Ok(Notice::Leads(leader)) => leader,
            Ok(Notice::Answered(_)) => unreachable!("no command was proposed"),
            Err(_) => panic!("no leader within {TIMEOUT:?}"),
        };
        Self { replicas, threads, notices, leader }
    }

    /// Waits for replies and records them in `client`.
    fn listen(&self, client: &mut Client) {
        let first = next(&self.notices, Instant::now() + TIMEOUT).expect("commands are answered");
        for notice in std::iter::once(first).chain(self.notices.try_iter()) {
            match notice {
                Notice::Answered(count) => client.answered(Instant::now(), count),
                Notice::Leads(other) => panic!("{other} became leader: the run is invalid"),
            }
        }
    }
}

impl<R: Replica> Running for MultiThreaded<R> {
    /// Runs the client on the current thread.
    fn run(&mut self, outstanding: usize, span: Duration) -> Measured {
        let mut client = Client::new(outstanding, span);
        loop {
            let now = Instant::now();
            if let Some(measured) = client.over(now) {
                while client.is_waiting() {
                    self.listen(&mut client);
                }
                return measured;
            }
            let commands: Vec<_> = (0..client.top_up(now)).map(|_| client.command()).collect();
            if !commands.is_empty() {
                let sent = self.replicas[self.leader].send(Input::Commands(commands));
                assert!(sent.is_ok(), "the leader has stopped");
            }
            self.listen(&mut client);
        }
    }
}

impl<R: Replica> Drop for MultiThreaded<R> {
    fn drop(&mut self) {
        for replica in &self.replicas {
            // The send fails if the replica has panicked, in which case it has already stopped.
            let _ = replica.send(Input::Stop);
        }
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(ended.is_ok() || thread::panicking(), "no replica panics");
        }
    }
}

/// The number of times that a thread polls its channel before it blocks, the same for all libraries.
///
/// Our runtime uses its own default, which is half of this. That value did not make the other libraries
/// faster on disk.
const SPINS: usize = 64;

/// Returns the next item from `inbox`, or `None` if no item arrives by `until`.
fn next<T>(inbox: &Receiver<T>, until: Instant) -> Option<T> {
    for _ in 0..SPINS {
        match inbox.try_recv() {
            Ok(input) => return Some(input),
            Err(TryRecvError::Empty) => thread::yield_now(),
            Err(TryRecvError::Disconnected) => return None,
        }
    }
    inbox.recv_deadline(until).ok()
}

fn serve<R: Replica>(
    index: usize,
    inbox: &Receiver<Input<R::Message>>,
    peers: &[Sender<Input<R::Message>>],
    client: &Sender<Notice>,
) {
    let mut replica = R::new(index);
    let mut tick_at = Instant::now() + TICK;
    let mut led = false;
    loop {
        let first = next(inbox, tick_at);
        for input in first.into_iter().chain(std::iter::from_fn(|| inbox.try_recv().ok())) {
            match input {
                Input::Message(from, message) => replica.receive(from, message),
                Input::Commands(commands) => {
                    commands.into_iter().for_each(|command| replica.propose(command));
                }
                Input::Stop => return,
            }
        }
        let now = Instant::now();
        if now >= tick_at {
            tick_at = now + TICK;
            replica.tick();
        }
        // Messages to a stopped peer are dropped.
        let mut send = |to: usize, message| {
            let _ = peers[to].send(Input::Message(index, message));
        };
        let done = replica.flush(&mut send);
        let was_leader = std::mem::replace(&mut led, replica.leads());
        if led && !was_leader {
            let _ = client.send(Notice::Leads(index));
        }
        if done > 0 {
            let _ = client.send(Notice::Answered(done));
        }
    }
}
