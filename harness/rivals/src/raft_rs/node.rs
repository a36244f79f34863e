//! The node adapter, which maps the storage of a `RawNode` to records and its clock to deadlines.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::{
    Boot, CorruptRecords, Digest, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members, Node,
    NodeId, Now, PersistCount, Redirect, RequestId, Rng, Role, Standing, Timestamp,
};
use tikv_raft::eraftpb::{Entry, Message, MessageType};
use tikv_raft::storage::MemStorage;
use tikv_raft::{RawNode, Ready, StateRole};

use crate::registers::{self, Ask, Replica, RivalNode, Write};
use failures::operations::{Answer, Outcome, Refusal};

use super::stored::{Saved, Wire};
use crate::common::{check_ids, invalid_config, library_id, node_id};

/// The configuration of a cluster of [`RaftRs`] nodes.
#[derive(Clone, Debug)]
pub struct Config {
    /// The duration of one clock tick.
    tick: Duration,
    /// The heartbeat interval, in ticks.
    heartbeat_ticks: usize,
    /// The minimum election timeout, in ticks. The maximum is twice this value.
    election_ticks: usize,
    batch_append: bool,
}

impl Default for Config {
    /// Uses a heartbeat interval of 15 ms and an election timeout of 150 to 300 ms.
    fn default() -> Self {
        let tick = Duration::from_millis(5);
        Self { tick, heartbeat_ticks: 3, election_ticks: 30, batch_append: false }
    }
}

impl Config {
    /// Enables the library's `batch_append` option, which is disabled by default and in TiKV.
    ///
    /// In 0.7.0 this option is unsafe when messages are reordered. The leader adds entries to a queued empty append
    /// without checking the index of that append (`Raft::try_batching`, `util::is_continuous_ents`). The follower
    /// assumes that the entries follow that index, and acknowledges entries that it does not have.
    #[must_use]
    pub fn with_batch_append(mut self) -> Self {
        self.batch_append = true;
        self
    }

    /// Returns the library's configuration for node `id`. The membership is fixed.
    fn library_config(&self, id: u64) -> tikv_raft::Config {
        tikv_raft::Config {
            id,
            election_tick: self.election_ticks,
            heartbeat_tick: self.heartbeat_ticks,
            pre_vote: true,
            check_quorum: true,
            // The default of zero allows only one entry per message. TiKV uses 1 MiB.
            max_size_per_msg: 1 << 20,
            batch_append: self.batch_append,
            ..tikv_raft::Config::default()
        }
    }
}

/// The name and value of a gauge of a [`RaftRs`] node.
pub type Gauge = (&'static str, u64);

/// One node of a raft-rs cluster.
pub struct RaftRs {
    id: NodeId,
    members: Members,
    raw: RawNode<MemStorage>,
    tick: Duration,
    tick_at: Timestamp,
    timeouts: Timeouts,
    replica: Replica,
    applied: u64,
    /// The term in which this node accepted the requests in `proposals` and `reads`.
    leads: Option<u64>,
    /// The writes to propose together at the end of the current batch.
    writes: Vec<(RequestId, Write)>,
    /// The entries that this node has proposed but not yet applied, in index order.
    proposals: VecDeque<(u64, RequestId)>,
    reads: Reads,
    /// The `Ready`s that are not yet durable, as pairs of the required record count and the `Ready`'s number.
    unsynced: VecDeque<(PersistCount, u64)>,
    durable: PersistCount,
    /// The number of messages that the library rejected or that came from an unknown sender.
    dropped: u64,
}

/// Draws election timeouts from the boot seed.
///
/// The library draws a new timeout from an unseeded generator whenever the term or the role changes. The adapter
/// overwrites that timeout before the next tick reads it.
struct Timeouts {
    rng: Rng,
    range: (u64, u64),
    drawn_for: (u64, StateRole),
    ticks: usize,
}

impl Timeouts {
    fn pin(&mut self, raw: &mut RawNode<MemStorage>) {
        let state = (raw.raft.term, raw.raft.state);
        // Becoming a pre-candidate does not draw a new timeout.
        if state != self.drawn_for {
            if state.1 != StateRole::PreCandidate {
                self.ticks = self.rng.within(self.range.0..=self.range.1) as usize;
            }
            self.drawn_for = state;
        }
        raw.raft.set_randomized_election_timeout(self.ticks);
    }
}

/// The pending linearizable reads. Reads that arrive together share one round of heartbeats.
#[derive(Default)]
struct Reads {
    /// A prefix that makes read contexts unique across all nodes and incarnations. A reused context could be confirmed
    /// by replies to its earlier use.
    life: u64,
    begun: u64,
    /// The reads that are not yet assigned to a round.
    waiting: Vec<(RequestId, u32)>,
    /// The rounds in progress, oldest first.
    rounds: VecDeque<Round>,
}

struct Round {
    number: u64,
    /// The read index, once confirmed. The reads are answered after this index has been applied.
    index: Option<u64>,
    reads: Vec<(RequestId, u32)>,
}

impl Reads {
    fn context(&self, round: u64) -> Vec<u8> {
        [self.life.to_le_bytes(), round.to_le_bytes()].concat()
    }

    fn begin(&mut self) -> Vec<u8> {
        self.begun += 1;
        let reads = std::mem::take(&mut self.waiting);
        self.rounds.push_back(Round { number: self.begun, index: None, reads });
        self.context(self.begun)
    }

    fn confirm(&mut self, context: &[u8], index: u64) {
        for place in 0..self.rounds.len() {
            if self.context(self.rounds[place].number) == context {
                self.rounds[place].index = Some(index);
            }
        }
    }

    fn take_all(&mut self) -> impl Iterator<Item = RequestId> {
        let waiting = std::mem::take(&mut self.waiting);
        let rounds = std::mem::take(&mut self.rounds);
        rounds.into_iter().flat_map(|round| round.reads).chain(waiting).map(|(request, _)| request)
    }
}

/// Pairs each message with its receiver.
fn addressed(messages: Vec<Message>) -> impl Iterator<Item = (NodeId, Wire)> {
    messages.into_iter().filter_map(|message| Some((node_id(message.to)?, Wire(message))))
}

// Construction.
impl RaftRs {
    /// Rebuilds the storage from `records`.
    fn recover(
        members: &Members,
        id: NodeId,
        records: &[Saved],
    ) -> Result<MemStorage, CorruptRecords> {
        let voters: Vec<u64> = members.iter().map(library_id).collect();
        let storage = MemStorage::new_with_conf_state((voters, vec![]));
        let mut last = 0;
        for (position, Saved { hard, entries }) in records.iter().enumerate() {
            let corrupt = |problem: String| CorruptRecords { node: id, position, problem };
            if let Some(first) = entries.first() {
                let in_order =
                    entries.array_windows().all(|[first, next]| first.index + 1 == next.index);
                if first.index == 0 || first.index > last + 1 || !in_order {
                    return Err(corrupt(format!(
                        "entries from {} do not follow {last}",
                        first.index
                    )));
                }
                storage.wl().append(entries).map_err(|error| corrupt(error.to_string()))?;
                last = first.index + entries.len() as u64 - 1;
            }
            if let Some(hard) = hard {
                if hard.commit > last {
                    return Err(corrupt(format!(
                        "commit index {} exceeds last index {last}",
                        hard.commit
                    )));
                }
                storage.wl().set_hardstate(hard.clone());
            }
        }
        Ok(storage)
    }
}

// Requests.
impl RaftRs {
    fn ask(&mut self, id: RequestId, ask: Ask, out: &mut EffectsOf<Self>) {
        if ask == Ask::Committed {
            out.respond_now(id, Ok(Outcome::Log(self.replica.log().to_vec())));
            return;
        }
        // First fail any requests left over from an earlier term of leadership.
        self.fail_if_deposed(out);
        if self.raw.raft.state != StateRole::Leader {
            out.respond_now(id, Err(Refusal::NotLeader(node_id(self.raw.raft.leader_id))));
            return;
        }
        self.leads = Some(self.raw.raft.term);
        match ask {
            Ask::Read { key } => self.reads.waiting.push((id, key)),
            Ask::Write(write) => self.writes.push((id, write)),
            Ask::Committed => unreachable!("answered above"),
        }
    }

    /// Proposes all writes of this batch in one message. Otherwise the library would send one append per write.
    fn propose(&mut self, out: &mut EffectsOf<Self>) {
        if self.writes.is_empty() {
            return;
        }
        let writes = std::mem::take(&mut self.writes);
        let mut message = Message { from: library_id(self.id), ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        let entry =
            |write: Write| Entry { data: write.to_bytes().to_vec().into(), ..Entry::default() };
        message.set_entries(writes.iter().map(|(_, write)| entry(*write)).collect());
        let first = self.raw.raft.raft_log.last_index() + 1;
        let taken = self.raw.step(message).is_ok();
        for (index, (request, _)) in (first..).zip(writes) {
            if taken {
                self.proposals.push_back((index, request));
            } else {
                // The library returned `ProposalDropped`, so nothing was appended.
                out.respond_now(request, Err(Refusal::Unavailable));
            }
        }
    }

    /// Fails the pending requests if the leadership under which they were accepted has ended.
    fn fail_if_deposed(&mut self, out: &mut EffectsOf<Self>) {
        let raft = &self.raw.raft;
        let leads = (raft.state == StateRole::Leader).then_some(raft.term);
        if self.leads.is_none() || self.leads == leads {
            return;
        }
        self.leads = None;
        for (_, request) in self.proposals.drain(..) {
            out.respond_now(request, Err(Refusal::Unknown));
        }
        // Unproposed writes and unanswered reads have had no effect.
        let leader = node_id(self.raw.raft.leader_id);
        let writes = self.writes.drain(..).map(|(request, _)| request);
        for request in writes.chain(self.reads.take_all()) {
            out.respond_now(request, Err(Refusal::NotLeader(leader)));
        }
    }

    /// Starts one round for all waiting reads, once the leader has committed an entry of its term. The library silently
    /// drops earlier reads.
    fn begin_reads(&mut self) {
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader
            && !self.reads.waiting.is_empty()
            && raft.commit_to_current_term()
        {
            let context = self.reads.begin();
            self.raw.read_index(context);
        }
    }

    fn answer_reads(&mut self, out: &mut EffectsOf<Self>) {
        let applied = self.applied;
        let confirmed = |round: &mut Round| round.index.is_some_and(|index| index <= applied);
        while let Some(round) = self.reads.rounds.pop_front_if(confirmed) {
            for (request, key) in round.reads {
                out.respond_now(request, Ok(Outcome::Value(self.replica.read(key))));
            }
        }
    }
}

// The library's outputs.
impl RaftRs {
    fn handle_ready(&mut self, mut ready: Ready, out: &mut EffectsOf<Self>) {
        for state in ready.take_read_states() {
            self.reads.confirm(&state.request_ctx, state.index);
        }
        addressed(ready.take_messages()).for_each(|(to, message)| out.send_now(to, message));
        self.apply(ready.take_committed_entries(), out);
        let saved = Saved { hard: ready.hs().cloned(), entries: ready.take_entries() };
        let messages = ready.take_persisted_messages();
        let mut storage = self.raw.mut_store().wl();
        storage.append(&saved.entries).expect("appending to in-memory storage cannot fail");
        if let Some(hard) = &saved.hard {
            storage.set_hardstate(hard.clone());
        }
        drop(storage);
        let number = ready.number();
        if ready.must_sync() {
            out.persist(saved);
            addressed(messages).for_each(|(to, message)| out.send(to, message));
        } else {
            // At most the commit index has changed, for which "an asynchronous write of HardState is permissible".
            // Messages need not wait for that write.
            addressed(messages).for_each(|(to, message)| out.send(to, message));
            if saved.hard.is_some() {
                out.persist(saved);
            }
        }
        self.unsynced.push_back((out.persisted(), number));
        self.raw.advance_append_async(ready);
        // If this `Ready` stored nothing and all earlier records are durable, it is already durable.
        self.notice_durable();
    }

    /// Applies committed entries and responds to their clients. Committed entries are durable on a majority.
    fn apply(&mut self, entries: Vec<Entry>, out: &mut EffectsOf<Self>) {
        for entry in entries {
            let write = Write::from_bytes(&entry.data);
            self.replica.apply((entry.term, entry.index), write);
            self.applied = entry.index;
            // `proposals` contains only entries of the current term of leadership. See `fail_if_deposed`.
            if let Some((_, request)) = self.proposals.pop_front_if(|(at, _)| *at == entry.index) {
                let own = self.leads == Some(entry.term);
                let answer = if own { Ok(Outcome::Written) } else { Err(Refusal::Unknown) };
                out.respond_now(request, answer);
            }
        }
        self.raw.advance_apply_to(self.applied);
    }

    fn notice_durable(&mut self) {
        let durable = self.durable;
        let done = self.unsynced.iter().take_while(|(needs, _)| *needs <= durable).count();
        if let Some((_, number)) = self.unsynced.drain(..done).next_back() {
            self.raw.on_persist_ready(number);
        }
    }
}

impl Node for RaftRs {
    type Config = Config;
    type Request = Ask;
    type Response = Answer;
    type Message = Wire;
    type Record = Saved;
    type Event = ();

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        check_ids(members)?;
        config.library_config(1).validate().map_err(invalid_config)
    }

    fn boot(
        config: &Config,
        boot: Boot<Saved>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let storage = Self::recover(&members, id, &records)?;
        let mut rng = Rng::from_seed(seed);
        let life = rng.next();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let library = config.library_config(library_id(id));
        let raw = RawNode::new(&library, storage, &logger).map_err(|error| CorruptRecords {
            node: id,
            position: records.len(),
            problem: error.to_string(),
        })?;
        let range = (library.min_election_tick() as u64, library.max_election_tick() as u64 - 1);
        let first = rng.within(range.0..=range.1) as usize;
        let drawn_for = (raw.raft.term, raw.raft.state);
        let mut node = Self {
            id,
            members,
            raw,
            tick: config.tick,
            tick_at: now.monotonic + config.tick,
            timeouts: Timeouts { rng, range, drawn_for, ticks: first },
            replica: Replica::new(life),
            applied: 0,
            leads: None,
            writes: Vec::new(),
            proposals: VecDeque::new(),
            reads: Reads { life: Digest::of(&(life, id)), ..Reads::default() },
            unsynced: VecDeque::new(),
            durable: PersistCount(0),
            dropped: 0,
        };
        node.timeouts.pin(&mut node.raw);
        Ok(node)
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body } => self.ask(id, body, out),
            Input::Message { from, body: Wire(message) } => {
                let named = self.members.contains(from) && library_id(from) == message.from;
                // The library filters stale messages. A rejected message has no effect.
                if !named || self.raw.step(message).is_err() {
                    self.dropped += 1;
                }
            }
            // raft-rs starts elections only on ticks.
            Input::Ended { .. } => {}
            Input::Timer => {
                if now.monotonic >= self.tick_at {
                    // Ticks that were missed during a pause are skipped, as with any ticker.
                    self.tick_at = now.monotonic + self.tick;
                    self.raw.tick();
                }
            }
            Input::Durable(upto) => {
                self.durable = upto;
                self.notice_durable();
            }
        }
        self.timeouts.pin(&mut self.raw);
    }

    fn flush(&mut self, _now: Now, out: &mut EffectsOf<Self>) {
        self.fail_if_deposed(out);
        self.propose(out);
        self.begin_reads();
        while self.raw.has_ready() {
            let ready = self.raw.ready();
            self.handle_ready(ready, out);
        }
        self.answer_reads(out);
        self.timeouts.pin(&mut self.raw);
    }

    fn deadline(&self) -> Option<Timestamp> {
        Some(self.tick_at)
    }

    fn standing(&self, _now: Now) -> Standing {
        let raft = &self.raw.raft;
        let role = match raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate | StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        };
        Standing { role, epoch: Epoch::new(raft.term), leader: node_id(raft.leader_id) }
    }

    fn gauges(&self) -> Vec<Gauge> {
        let log = &self.raw.raft.raft_log;
        vec![
            ("term", self.raw.raft.term),
            ("log entries", log.last_index()),
            ("committed", log.committed),
            ("applied", self.applied),
            ("messages dropped", self.dropped),
        ]
    }

    fn redirect(response: &Answer) -> Option<Redirect> {
        registers::redirect(response)
    }
}

impl RivalNode for RaftRs {
    fn replica(&self) -> &Replica {
        &self.replica
    }
}
