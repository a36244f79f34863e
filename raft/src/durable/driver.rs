//! Decides what a node's durable machine does next, and passes the results to the Raft core.

mod downloads;
mod results;

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use cluster::{EffectsOf, NodeId, Now, RequestId, Rng, Timestamp};

use super::bookmark::Bookmark;
use super::comparison::Comparison;
use super::download::Download;
use super::exports::Exports;
use super::message::{Body, MachineMessage, SUPPORTS_STAMPS};
use super::runner::Runner;
use super::stamped::{Deadline, Readers, Stamp};
use super::stamping::Stamping;
use super::worker::{Done, Job, Worker};
use super::{Open, Opening};
use crate::log::size::fitting;
use crate::replication::apply::Sessions;
use crate::service::ServiceReply;
use crate::{Entry, Error, Install, Kind, LogIndex, Raft, Request, Service, StateMachine, backup};

/// All nodes compute a digest at the multiples of this index. It also limits the size of a batch.
const DIGEST_EVERY: u64 = 1024;
/// The time for which a follower collects stamped commands, because SQLite commits each batch.
const FOLLOWER_DELAY: Duration = Duration::from_millis(5);

type Out<S> = EffectsOf<Service<S>>;
/// The result of a query, with the index of the state that it reflects.
pub(crate) type Answered<S> = (RequestId, Result<(LogIndex, <S as StateMachine>::Answer), Error>);

/// Methods that return a `String` as their error do so only if the node must stop.
pub(crate) struct Driver<S: StateMachine> {
    /// Declared before the runner, which waits for its threads when it is dropped.
    lifetime: Lifetime,
    readers: Option<Arc<dyn Readers<S::Query, S::Answer>>>,
    runner: Runner<S>,
    stamping: Option<Stamping<S>>,
    /// Invariant: while this is `Idle`, the machine and the core have the same applied index.
    step: Step<S>,
    /// The sessions as of the last entry that was passed to the machine. They decide which commands it skips.
    sessions: Sessions<()>,
    /// The applied index of the machine's last commit.
    committed: LogIndex,
    /// The time of the next commit, if entries were applied since the last one.
    commit_at: Option<Timestamp>,
    /// The time at which a follower applies the commands that it has collected.
    apply_at: Option<Timestamp>,
    exports: Exports,
    /// Whether the snapshot that a leader last offered is that of a full replica.
    is_offered_state: bool,
    download: Option<Download>,
    /// The bookmark of a complete download that is not installed yet.
    downloaded: Option<Bookmark<S::Output>>,
    /// The number of snapshots that were installed since the machine last applied an entry.
    installs: u32,
    /// Whether one job has been running for too long.
    is_stalled: bool,
    comparison: Comparison,
    rng: Rng,
}

/// Interrupts the queries and audits when it is dropped.
#[derive(Default)]
struct Lifetime(Deadline);

impl Drop for Lifetime {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The job in progress that changes the machine's state. There is at most one.
enum Step<S: StateMachine> {
    Idle,
    /// Holds the size of the batch in memory.
    Applying(usize),
    Committing,
    /// Committing before the first stamped command.
    Switching,
    Installing(Bookmark<S::Output>),
}

// Startup.
impl<S: StateMachine> Driver<S> {
    /// Opens the machine, and advances `core` to the machine's last commit.
    pub(crate) fn boot(
        open: &Open<S>,
        core: &mut Raft<S>,
        now: Now,
        is_new: bool,
    ) -> Result<Self, String> {
        const ADVICE: &str = "Put back the files that belong together, or delete both the log and the machine's storage \
            and readmit the node as a lost machine";
        let mut machine = open(Opening { node: core.id, is_new }).map_err(|it| it.to_string())?;
        let applied =
            machine.applied().map_err(|it| format!("cannot read the applied index: {it}"))?;
        let committed = applied.as_ref().map_or(LogIndex::ZERO, |applied| applied.index);
        let compacted = core.snapshot_index();
        if committed < compacted && !core.lacks_commands() {
            return Err(format!(
                "the state machine is at {committed}, but the log is compacted up to {compacted}. {ADVICE}"
            ));
        }
        core.replica.is_external = true;
        if let Some(applied) = applied {
            let bookmark = Bookmark::decode(&applied.metadata)?;
            let index = bookmark.position.index;
            if index != committed {
                return Err(format!(
                    "the state machine reports {committed}, but has committed {index}"
                ));
            }
            if is_new || bookmark.disk != core.identity().disk {
                return Err(format!(
                    "the state machine has applied another log up to {index}. {ADVICE}"
                ));
            }
            bookmark.resume(core)?;
        }
        let stamping = machine.as_stamped().map(|machine| Stamping::new(machine.needs_stamp()));
        let (uses_stamps, readers) =
            (stamping.is_some(), machine.as_stamped().and_then(|machine| machine.readers()));
        let worker = Worker::new(machine, committed, core);
        Ok(Self {
            lifetime: Lifetime::default(),
            readers,
            stamping,
            runner: Runner::simulated(worker, now.monotonic, core.rng.fork(0)),
            step: Step::Idle,
            sessions: core.replica.sessions.without_outputs(),
            committed,
            commit_at: None,
            apply_at: None,
            exports: Exports::new(uses_stamps),
            is_offered_state: false,
            download: None,
            downloaded: None,
            installs: 0,
            is_stalled: false,
            comparison: Comparison::new(uses_stamps),
            rng: core.rng.fork(1),
        })
    }

    /// Moves the machine to its own thread.
    pub(crate) fn spawn(self, node: NodeId, waker: Waker) -> Result<Self, String> {
        let runner = self.runner.into_thread(node, waker);
        let runner =
            runner.map_err(|it| format!("cannot start the state machine's thread: {it}"))?;
        Ok(Self { runner, ..self })
    }
}

// Inputs.
impl<S: StateMachine> Driver<S> {
    /// Turns a leader's snapshot into a heartbeat, because the log must not install it before the machine has the state.
    pub(crate) fn on_install(&mut self, install: &mut Install) {
        self.is_offered_state = install.kind == Kind::Full;
        if self.is_offered_state {
            (install.offset, install.chunk) = (0, Vec::new().into());
        }
    }

    pub(crate) fn on_message(
        &mut self,
        now: Now,
        from: NodeId,
        MachineMessage(body): MachineMessage,
        core: &mut Raft<S>,
        out: &mut Out<S>,
    ) {
        match body {
            Body::Fetch { id, offset } => {
                self.exports.on_fetch(now, (from, id, offset), core, &mut self.runner, out);
            }
            // The snapshot was committed no later than the sender's term. If this node is elected in that term or later,
            // its log therefore contains the snapshot's position, and the installation does not truncate the log.
            Body::Part { id, term, part } => {
                if term <= core.term
                    && self.download(id).is_some_and(|it| it.accept(now.monotonic, &part))
                {
                    self.runner.submit(Job::Receive(id, part));
                }
            }
            Body::Gone { id } => self.restart_download(now, id, core),
            Body::Digest { disk, index, digest } => {
                let supports_stamps = index.get() & SUPPORTS_STAMPS != 0;
                let index = LogIndex::new(index.get() & !SUPPORTS_STAMPS);
                if let Some(stamping) = &mut self.stamping {
                    stamping.note(from, supports_stamps);
                }
                // A command that is slow on every node causes no transfer, because busy machines send no digests.
                let is_behind = self.is_stalled && index >= core.replica.applied;
                if core.is_leader() && (is_behind || self.comparison.audits.is_outvoted()) {
                    // If the peer cannot become the leader, another peer's digest follows.
                    let _ = core.transfer(now, None, Some(from));
                }
                if core.configuration().contains(from)
                    && self.comparison.on_digest(from, supports_stamps, (disk, index, digest))
                {
                    self.report_problem(core);
                }
            }
            Body::Audit { disk, index, hash } => {
                if core.configuration().contains(from)
                    && self.comparison.on_audit(from, (disk, index, hash), core)
                {
                    self.on_verdict(core, out);
                }
            }
        }
    }

    /// Adds the leader's time to a write, if the machine uses it.
    pub(crate) fn stamp(
        &mut self,
        now: Now,
        request: Request<S>,
        core: &Raft<S>,
    ) -> Result<Request<S>, Error> {
        match self.stamping.as_ref().filter(|_| core.is_leader()) {
            Some(stamping) => stamping.stamp(now, request, core, &mut self.rng),
            None => Ok(request),
        }
    }

    /// Runs a query whose read index `core` has applied.
    pub(crate) fn query(
        &mut self,
        request: RequestId,
        query: S::Query,
        is_indexed: bool,
        timeout: Option<Duration>,
        core: &Raft<S>,
    ) {
        let (deadline, mut index) = (self.lifetime.0.after(timeout), core.replica.applied);
        let is_visible = core.replica.is_stamped && !matches!(self.step, Step::Switching);
        let Some(readers) = self.readers.clone().filter(|_| is_visible) else {
            return self.runner.submit(Job::Query(request, query, deadline));
        };
        self.runner.submit_task(Box::new(move || {
            Done::of_query(request, &deadline, || {
                let answer = readers.query(&query, is_indexed.then_some(&mut index), &deadline)?;
                Ok((index, answer))
            })
        }));
    }

    /// Handles a backup request. `Begin` must have passed a read barrier.
    pub(crate) fn on_backup(
        &mut self,
        now: Now,
        id: RequestId,
        request: backup::Request,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        match request {
            backup::Request::Begin => {
                let export = self.new_id(now);
                self.exports.begin_backup(now, id, export, out);
            }
            backup::Request::Read { export, offset } => {
                self.exports.on_read(now, (id, export, offset), core, &mut self.runner, out);
            }
            backup::Request::Close { export } => {
                self.exports.close(export, &mut self.runner, out);
                out.respond_now(id, ServiceReply::Backup(backup::Reply::Closed).wrap());
            }
        }
    }

    /// Returns an id for a snapshot. The wall clock distinguishes boots that have the same seed.
    fn new_id(&mut self, now: Now) -> u64 {
        cluster::Digest::of(&(self.rng.next(), now.wall))
    }
}

// Jobs for the machine.
impl<S: StateMachine> Driver<S> {
    /// Submits the jobs that are due. The node flushes at least once per election timeout, and at [`Self::deadline`].
    pub(crate) fn advance(
        &mut self,
        now: Now,
        core: &mut Raft<S>,
        out: &mut Out<S>,
    ) -> Result<(), String> {
        if core.lacks_commands() {
            return Ok(());
        }
        self.runner
            .dispatch(now.monotonic)
            .map_err(|it| format!("cannot start a thread for queries: {it}"))?;
        let lags = core.replica.applied < core.commit;
        core.replica.backlog = lags.then(|| core.replica.backlog.unwrap_or(0));
        self.exports.expire(now, &mut self.runner, out);
        self.continue_download(now, core, out);
        if !matches!(self.step, Step::Idle) {
            return Ok(());
        }
        if !self.is_stalled {
            self.comparison.tick(now.monotonic, core, &mut self.runner, out);
        }
        let is_commit_due =
            |at| at <= now.monotonic || self.exports.is_wanted() || is_compaction_due(core);
        if let Some(bookmark) = self.downloaded.take() {
            self.install(bookmark, core, out)?;
        } else if self.commit_at.is_some_and(is_commit_due) {
            self.runner.submit(Job::Commit(Bookmark::of(core).encode()?));
            self.step = Step::Committing;
        } else {
            self.exports.open(now, core, &mut self.runner, out)?;
            self.apply(now, core)?;
        }
        Ok(())
    }

    /// Submits the next batch. It contains only entries that are durable here, so the machine never overtakes the log.
    fn apply(&mut self, now: Now, core: &mut Raft<S>) -> Result<(), String> {
        let applied = core.replica.applied;
        let every = platform::limit("digest interval", DIGEST_EVERY as usize, 1..=32) as u64;
        let digest_at = LogIndex::new((applied.get() + 1).next_multiple_of(every));
        let ready = core.commit.min(core.log.durable()).min(digest_at);
        if ready <= applied {
            self.apply_at = None;
            return Ok(());
        }
        if core.replica.is_stamped
            && !core.is_leader()
            && core.reads.known.is_empty()
            && now.monotonic < *self.apply_at.get_or_insert(now.monotonic + FOLLOWER_DELAY)
        {
            return Ok(());
        }
        if let Some(stamp) = core.log.get(applied.next()).and_then(Stamp::of) {
            if !std::mem::replace(&mut core.replica.is_stamped, true) {
                self.runner.submit(Job::Commit(Bookmark::of(core).encode()?));
                self.step = Step::Switching;
                return Ok(());
            }
            if self.comparison.audits.is_new_period(stamp) {
                self.comparison.enter_period(now.monotonic, stamp, &mut self.runner);
            }
        }
        // The first stamped command begins a period too.
        let is_in_period = |entry: &&Entry<_>| {
            Stamp::of(entry).is_none_or(|it| !self.comparison.audits.is_new_period(it))
        };
        let count =
            core.log.slice(applied.next(), ready.since(applied)).take_while(is_in_period).count();
        let all = core.log.share(applied.next(), count);
        let (count, bytes, _) = fitting::<S>(&all, core.config.append_bytes_max);
        let (entries, upto) = (core.log.share(applied.next(), count), applied.plus(count));
        let skipped =
            entries.iter().filter(|it| self.sessions.skips(it)).map(|it| it.index).collect();
        self.runner.submit(Job::Apply { entries, upto, skipped });
        self.apply_at.take_if(|_| upto == core.commit.min(core.log.durable()));
        if upto == digest_at {
            self.runner.submit(Job::Digest);
        }
        self.step = Step::Applying(bytes + count * size_of::<Entry<S::Command>>());
        Ok(())
    }
}

// Accessors.
impl<S: StateMachine> Driver<S> {
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        let apply_at = self.apply_at.filter(|_| matches!(self.step, Step::Idle));
        self.runner.deadline().into_iter().chain(apply_at).min()
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let stalled = "the state machine has been busy with one call for several seconds";
        let overtaken = "the leader compacts its log faster than this node downloads snapshots; raise `kept_bytes_max` \
            and `lag_max`, or reduce the write load";
        let other = self.is_stalled.then_some(stalled).or((self.installs > 2).then_some(overtaken));
        self.comparison.problem().or(other.map(str::to_owned))
    }

    pub(crate) fn gauges(&self, core: &Raft<S>) -> [(&'static str, u64); 5] {
        [
            ("machine committed", self.committed.get()),
            ("machine bytes downloaded", self.download.as_ref().map_or(0, |it| it.offset)),
            ("diverged peers", self.comparison.diverged_peers() as u64),
            (cluster::DIVERGED, self.comparison.audits.is_outvoted().into()),
            ("stamped", core.replica.is_stamped.into()),
        ]
    }
}

fn is_compaction_due<S: StateMachine>(core: &Raft<S>) -> bool {
    let entries = core.replica.applied.since(core.snapshot_index()) as u64;
    core.snapshots.writing.is_none()
        && (entries >= core.config.snapshot_every
            || core.snapshots.grown >= core.config.snapshot_bytes)
}
