//! Decides what a node's durable machine does next, and passes the results to the Raft core.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use cluster::{EffectsOf, NodeId, Now, RequestId, Rng, Timestamp};

use super::bookmark::Bookmark;
use super::comparison::Comparison;
use super::download::Download;
use super::engine::{Deadline, Readers, Stamp};
use super::exports::Exports;
use super::failure::{MachineError, guarded};
use super::message::{Body, MachineMessage, SUPPORTS_STAMPS};
use super::runner::Runner;
use super::stamping::Stamping;
use super::worker::{Done, Job, Worker};
use super::{Open, Opening};
use crate::log::size::fitting;
use crate::mutants::Bug;
use crate::observe::on_machine_problem;
use crate::replication::apply::Sessions;
use crate::service::ServiceReply;
use crate::{Entry, Error, Install, Kind, LogIndex, Raft, Request, Service, StateMachine, backup};

/// All nodes compute a digest at the multiples of this index. It also limits the size of a batch.
const DIGEST_EVERY: u64 = 1024;
/// The time after which a job counts as stalled, as a multiple of the timeout for the log's disk.
const STALL_FACTOR: u32 = 4;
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
        if committed < compacted && !core.is_witness() {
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
        let stamping = machine.engine().map(|engine| Stamping::new(engine.needs_stamp()));
        let (has_engine, readers) =
            (stamping.is_some(), machine.engine().and_then(|engine| engine.readers()));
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
            exports: Exports::new(has_engine),
            is_offered_state: false,
            download: None,
            downloaded: None,
            installs: 0,
            is_stalled: false,
            comparison: Comparison::new(has_engine),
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
                    self.report_problem(core);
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

// Results of the machine.
impl<S: StateMachine> Driver<S> {
    /// Handles the results that are ready, and returns the answers among them.
    pub(crate) fn collect(
        &mut self,
        now: Now,
        core: &mut Raft<S>,
        out: &mut Out<S>,
    ) -> Result<Vec<Answered<S>>, String> {
        let (mut answers, was_stalled) = (Vec::new(), std::mem::take(&mut self.is_stalled));
        while let Some(done) = self.runner.poll(now.monotonic) {
            match done {
                Done::Applied { upto, outputs } => {
                    let mut outputs = outputs.into_iter();
                    core.apply_upto(upto, |_, _, _| {
                        outputs.next().expect("one output per command")
                    });
                    self.finish_step(now, core)?;
                }
                Done::Committed | Done::Installed => self.finish_step(now, core)?,
                Done::Answered(request, answer) => {
                    let answer = answer.map_err(|error| {
                        on_machine_problem(core.id, &format!("a query failed: {error}"));
                        self.runner.submit(Job::Check);
                        Error::QueryPanicked
                    });
                    answers.push((request, answer));
                }
                // The call has timed out, unless the clocks differ. In that case, the client retries.
                Done::Expired(request) => {
                    answers.push((request, Err(Error::NotLeader { leader: core.leader })));
                }
                Done::Digest(index, digest) => {
                    if self.comparison.on_own_digest(index, digest, core, out) {
                        self.report_problem(core);
                    }
                }
                Done::AuditPrepared(export, index, audit) => {
                    let deadline = self.lifetime.0.clone();
                    let task = move || Done::Audited(export, index, guarded(|| audit?(&deadline)));
                    self.runner.submit_task(Box::new(task));
                }
                Done::Audited(export, index, hash) => {
                    self.on_audited(now, export, (index, hash), core, out);
                }
                Done::Read(id, part) => self.exports.on_part(id, part, core, out),
                Done::Received(id) => self.download(id).into_iter().for_each(Download::stored),
                Done::Downloaded(id, None) => self.restart_download(now, id, core),
                Done::Downloaded(id, Some(bookmark)) => {
                    if self.download(id).is_some() {
                        self.downloaded = Some(Bookmark::decode(&bookmark)?);
                    }
                }
                Done::Nothing => {}
                Done::Failed(why) => return Err(why),
            }
        }
        let busy_for = self.runner.busy_for(now.monotonic);
        self.is_stalled =
            core.config.disk_patience().is_some_and(|it| busy_for > it * STALL_FACTOR);
        if self.is_stalled && !was_stalled {
            self.report_problem(core);
        }
        Ok(answers)
    }

    fn on_audited(
        &mut self,
        now: Now,
        export: Option<u64>,
        (index, mut hash): (LogIndex, Result<Option<u64>, MachineError>),
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        if let Err(error) = &hash {
            on_machine_problem(core.id, &format!("an audit failed: {error}"));
            self.runner.submit(Job::Check);
        }
        if let Some(export) = export {
            if self.comparison.audits.is_outvoted() {
                hash = Err("this node's state differs from that of the majority".into());
            }
            self.exports.on_audit(export, hash.map(drop), core, out);
        } else if self.comparison.on_own_audit(
            now.monotonic,
            (index, hash.ok().flatten()),
            core,
            out,
        ) {
            self.report_problem(core);
        }
    }

    fn finish_step(&mut self, now: Now, core: &mut Raft<S>) -> Result<(), String> {
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Idle => {}
            Step::Applying(bytes) => {
                self.installs = 0;
                core.replica.backlog = core.replica.backlog.map(|it| it.saturating_sub(bytes));
                self.commit_at.get_or_insert(now.monotonic + *core.config.election_timeout.end());
                if core.config.planted.has(Bug::CompactsBeforeCommit) && is_compaction_due(core) {
                    core.begin_snapshot();
                }
            }
            Step::Committing | Step::Switching => {
                (self.committed, self.commit_at) = (core.replica.applied, None);
                if is_compaction_due(core) {
                    core.begin_snapshot();
                }
            }
            Step::Installing(bookmark) => {
                bookmark.resume(core)?;
                (self.committed, self.commit_at) = (core.replica.applied, None);
                self.sessions = core.replica.sessions.without_outputs();
                self.comparison.reset();
                self.installs += 1;
                self.report_problem(core);
            }
        }
        Ok(())
    }

    fn report_problem(&self, core: &Raft<S>) {
        self.problem().inspect(|problem| on_machine_problem(core.id, problem));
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
        if core.is_witness() {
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

// Downloads.
impl<S: StateMachine> Driver<S> {
    fn download(&mut self, id: u64) -> Option<&mut Download> {
        self.download.as_mut().filter(|download| download.id == id)
    }

    /// Starts, continues or cancels the download, depending on whether the core waits for a snapshot.
    fn continue_download(&mut self, now: Now, core: &Raft<S>, out: &mut Out<S>) {
        let is_needed = self.is_offered_state && core.snapshots.incoming.is_some();
        if !is_needed || core.is_leader() || matches!(self.step, Step::Installing(_)) {
            if self.download.take().is_some() {
                self.downloaded = None;
                self.runner.submit(Job::Discard);
            }
            return;
        }
        if let Some(leader) = core.leader
            && self.download.as_ref().is_none_or(|it| it.source != leader && it.is_stalled())
        {
            self.download = Some(Download::new(leader, self.new_id(now), now.monotonic));
        }
        if let Some(download) = &mut self.download
            && let Some(fetch) = download.fetch(now.monotonic, core.config.heartbeat)
        {
            // The gate makes this node's disk id durable before the machine can refer to it.
            out.send(download.source, fetch.wrap());
        }
    }

    /// Replaces the failed download `id` with a new one, which starts after a pause.
    fn restart_download(&mut self, now: Now, id: u64, core: &Raft<S>) {
        let Some(source) = self.download(id).map(|download| download.source) else { return };
        let at = now.monotonic + core.config.election_timeout_min();
        self.download = Some(Download::new(core.leader.unwrap_or(source), self.new_id(now), at));
        self.downloaded = None;
    }

    fn install(
        &mut self,
        mut bookmark: Bookmark<S::Output>,
        core: &Raft<S>,
        out: &mut EffectsOf<Service<S>>,
    ) -> Result<(), String> {
        self.download = None;
        if bookmark.position.index <= core.replica.applied {
            self.runner.submit(Job::Discard);
        } else {
            bookmark.disk = core.identity().disk;
            self.exports.close_opened(&mut self.runner, out);
            self.runner.submit(Job::Install(bookmark.encode()?));
            self.step = Step::Installing(bookmark);
        }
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
