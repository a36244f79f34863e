//! Adapters for our Raft: the bare protocol core, that core on the `threads` runtime, and `Client`. With the
//! in-memory log, a persisted record is durable immediately.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::store::journals_in;
use cluster::threads::{Options, Threads};
use cluster::{
    Boot, Cluster as _, Effect, Effects, Node as _, NodeId, Now, PersistCount, RequestId,
    Timestamp, WallTime,
};
use raft::{Completed, Config, Image, LogIndex, Message, Raft, Record, Request, StateMachine};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::common::{members, wait_for_leader};
use crate::drive::{Client, Measured, REPLICAS, Replica, Running};

/// A state machine that discards every command.
#[derive(Clone, Serialize, Deserialize)]
struct Nothing;

impl StateMachine for Nothing {
    type Command = Bytes;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Image<Self>;

    fn size_of(command: &Bytes) -> usize {
        command.len()
    }

    fn apply(&mut self, _: LogIndex, _: &Bytes) {}

    fn query(&self, (): &()) {}
}

type Out = Effects<Message<Bytes>, Record<Bytes>, (), ()>;

/// The number of entries retained after a compaction, and the number between compactions. It matches the other
/// libraries.
const KEPT: u64 = 32_768;

pub(crate) struct Ours {
    raft: Raft<Nothing>,
    out: Out,
    /// The number of records reported to the node as durable. Each flush reports the records of the previous batch.
    durable: PersistCount,
    now: Now,
    asked: u64,
}

/// Returns the id of the replica with index `index`.
fn id(index: usize) -> NodeId {
    NodeId::new(index as u32 + 1)
}

impl Replica for Ours {
    type Message = Message<Bytes>;
    const NAME: &'static str = "raft (ours)";

    fn new(index: usize) -> Self {
        // The timeouts are long enough that a busy host causes no election. The first replica times out first.
        let min = Duration::from_millis(if index == 0 { 200 } else { 2_000 });
        let config = Config::new(Nothing)
            .trusting_disks()
            .with_election_timeout(min..=min * 2)
            .with_heartbeat(Duration::from_millis(100))
            .with_snapshot_every(KEPT)
            .with_keep_behind(KEPT);
        let now = Now { monotonic: Timestamp::from_millis(1_000), wall: WallTime::from_nanos(0) };
        let members = members(REPLICAS);
        let boot = Boot { id: id(index), members, now, seed: index as u64, records: Vec::new() };
        let raft = Raft::boot_core(&config, boot).expect("an empty disk is valid");
        Self { raft, out: Effects::new(), durable: PersistCount::default(), now, asked: 0 }
    }

    fn leads(&self) -> bool {
        self.raft.leads_from().is_some_and(|first| self.raft.commit_index() >= first)
    }

    fn propose(&mut self, command: Bytes) {
        self.asked += 1;
        let request = RequestId::new(0, self.asked);
        self.raft.propose(self.now, Some(request), command).expect("the leader has capacity");
    }

    fn receive(&mut self, from: usize, message: Message<Bytes>) {
        self.raft.receive(self.now, id(from), message, &mut self.out);
    }

    fn tick(&mut self) {
        self.now.monotonic += Duration::from_millis(10);
        if self.raft.deadline().is_some_and(|at| at <= self.now.monotonic) {
            self.raft.tick(self.now, &mut self.out);
        }
    }

    fn flush(&mut self, send: &mut dyn FnMut(usize, Message<Bytes>)) -> usize {
        let persisted = self.out.persisted();
        if persisted > self.durable {
            self.durable = persisted;
            self.raft.durable(self.now, persisted, &mut self.out);
        }
        self.raft.flush_core(self.now, &mut self.out);
        for effect in self.out.drain() {
            match effect {
                Effect::Send { to, message, .. } => send(to.get() as usize - 1, message),
                Effect::Persist(_) | Effect::Forget { .. } => {}
                Effect::Respond { .. } | Effect::Emit(()) => unreachable!("not a core effect"),
            }
        }
        let mut done = 0;
        for settled in self.raft.drain_completed() {
            match settled {
                Completed::Applied { request, .. } => done += usize::from(request.is_some()),
                Completed::Failed { error, .. } => panic!("the run is invalid: {error}"),
                other => unreachable!("only commands were submitted: {other:?}"),
            }
        }
        self.raft.take_events();
        done
    }
}

/// Measures the library as its front page uses it. Each command is a call with a deadline, in a session.
pub(crate) fn through_client(outstanding: usize, span: Duration) -> Measured {
    let started = raft::Client::builder("bench", config()).start(REPLICAS);
    let (raft, _nodes) = started.expect("the defaults are valid");
    raft.write(Bytes::new()).wait().expect("a leader is elected");
    let (mut client, mut calls) = (Client::new(outstanding, span), VecDeque::new());
    let mut now = Instant::now();
    loop {
        if let Some(measured) = client.over(now) {
            return measured;
        }
        calls.extend((0..client.top_up(now)).map(|_| raft.write(client.command())));
        calls.pop_front().expect("a call is outstanding").wait().expect("the leader is stable");
        now = Instant::now();
        client.answered(now, 1);
    }
}

/// Measures the `threads` runtime with batches of requests, without sessions or retries.
pub(crate) fn on_runtime(outstanding: usize, span: Duration) -> Measured {
    let cluster = Threads::start(config(), members(REPLICAS), Options::default());
    let mut cluster = cluster.expect("the defaults are valid");
    let measured = serve(&mut cluster, outstanding, span);
    cluster.shutdown();
    measured
}

/// The `threads` runtime with an on-disk WAL for each node.
pub(crate) struct OnJournals {
    cluster: Threads<Raft<Nothing>>,
    /// The directory of the WALs. Declared last so that it is removed after the cluster stops.
    _directory: TempDir,
}

impl OnJournals {
    /// Starts the cluster and warms it up, so that the measured writes overwrite old segments, just as the reference
    /// implementation overwrites its file.
    pub(crate) fn start() -> Self {
        let directory = TempDir::new().expect("there is room for a directory");
        let open = journals_in(directory.path());
        let config = config().with_snapshot_every(KEPT).with_keep_behind(KEPT);
        let cluster = Threads::start_on(config, members(REPLICAS), Options::default(), open);
        let mut cluster = cluster.expect("the settings are valid");
        serve(&mut cluster, 1024, WARM_UP);
        Self { cluster, _directory: directory }
    }
}

impl Running for OnJournals {
    fn run(&mut self, outstanding: usize, span: Duration) -> Measured {
        serve(&mut self.cluster, outstanding, span)
    }
}

/// The warm-up time for the WALs.
const WARM_UP: Duration = Duration::from_millis(1_200);

/// Returns the default configuration, with an election timeout long enough that a busy host causes no election.
fn config() -> Config<Nothing> {
    Config::new(Nothing).with_election_timeout(ELECTION_TIMEOUT..=ELECTION_TIMEOUT * 2)
}

const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

fn serve(cluster: &mut Threads<Raft<Nothing>>, outstanding: usize, span: Duration) -> Measured {
    let leader = wait_for_leader(cluster);
    let mut client = Client::new(outstanding, span);
    loop {
        let now = Instant::now();
        if let Some(measured) = client.over(now) {
            // Drain the outstanding commands so that they do not affect the next run.
            while client.is_waiting() {
                let done = usize::from(cluster.poll(Timestamp::MAX).is_some());
                client.answered(now, done);
            }
            return measured;
        }
        let commands = 0..client.top_up(now);
        cluster.submit_all(leader, commands.map(|_| Request::Write(client.command())));
        let mut until = Timestamp::MAX;
        let mut done = 0;
        while let Some(completion) = cluster.poll(until) {
            let answer = completion.outcome.expect("no node crashes");
            answer.expect("the leader is stable");
            done += 1;
            // Collect the completions that are already available, without blocking.
            until = Timestamp::ZERO;
        }
        client.answered(Instant::now(), done);
    }
}
