//! A native `raft` client that pipelines commands within a session and sends every kind of request.

use std::collections::{BTreeMap, BTreeSet};

use ::raft::{
    Change, Configuration, Error, LogIndex, ReadLevel, Reply, Request, Sequence, Service,
    SessionId, Submission,
};
use cluster::{Cluster, Digest, Extended, Node, NodeId, Rng};

use super::{Ended, NativeClient, Question, broken};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementations::raft::registers::{Command, Query, RegisterMachine, Told};

type Sim<S> = cluster::sim::Sim<Service<S>>;
type Response<S> = <Service<S> as Node>::Response;

/// The register that only this client uses.
const KEY: u32 = 1_000;
/// The lowest value that this client writes. The suite's other clients write lower values.
const VALUE_MIN: u64 = 1 << 40;
/// The maximum number of pending requests.
const OPEN_MAX: usize = 8;

/// Writes with and without a session, reads at every level, and requests every kind of membership change.
#[derive(Default)]
pub(crate) struct LogClient {
    number: u64,
    asked: BTreeMap<u64, Asked>,
    session: Option<SessionId>,
    /// A session that the client has closed.
    ended: Option<SessionId>,
    /// The sequence number of the last command in the current session.
    sequence: u64,
    /// The log index of each acknowledged write, by value.
    written: BTreeMap<u64, LogIndex>,
    /// The values whose writes were rejected and must never take effect.
    unwritten: BTreeSet<u64>,
    /// Whether the client has requested a membership change.
    has_changed: bool,
    /// Whether a voter may lose its disk. With fewer voters, that could be the loss of a majority.
    may_lose_disks: bool,
    phase: Phase,
}

/// The next step of the client's closing sequence, which starts after healing.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    /// Faults are still being injected.
    #[default]
    Faults,
    /// Make all nodes voters again.
    Voters,
    /// Read and check the applied commands.
    Log,
    Done,
}

/// A pending request, with the information needed to check its reply.
enum Asked {
    Open,
    Close(SessionId),
    Write {
        value: u64,
        sequence: Option<u64>,
    },
    /// A write in a session that the client has closed.
    Late {
        value: u64,
    },
    /// A read, with the log index of the last write that it must observe.
    Read {
        least: LogIndex,
    },
    Log,
    Change(Change),
    Committed {
        from: LogIndex,
        max: usize,
    },
    Transfer {
        to: Option<NodeId>,
    },
    Other,
}

impl LogClient {
    /// Returns a command with a unique value.
    fn command(&self) -> (u64, Command) {
        let value = VALUE_MIN + self.number;
        (value, Command { key: KEY, value })
    }

    /// Returns a command in the current session, or a request to open a session if there is none.
    fn submit<S: RegisterMachine>(&mut self) -> Option<(Asked, Request<S>)> {
        let Some(session) = self.session else {
            let opens = self.asked.values().any(|asked| matches!(asked, Asked::Open));
            return (!opens).then_some((Asked::Open, Request::Open));
        };
        self.sequence += 1;
        let sequence = self.sequence;
        let under_way = self.asked.values().filter_map(|asked| match asked {
            Asked::Write { sequence, .. } => *sequence,
            _ => None,
        });
        let unanswered = Sequence::new(under_way.fold(sequence, u64::min));
        let (value, command) = self.command();
        let submission =
            Submission { session, sequence: Sequence::new(sequence), unanswered, command };
        let asked = Asked::Write { value, sequence: Some(sequence) };
        Some((asked, Request::Submit(submission)))
    }

    /// Returns a request to close the session, if no write is pending.
    fn close<S: RegisterMachine>(&mut self) -> Option<(Asked, Request<S>)> {
        let is_idle = !self.asked.values().any(|asked| matches!(asked, Asked::Write { .. }));
        let session = self.session.take_if(|_| is_idle)?;
        Some((Asked::Close(session), Request::Close(session)))
    }

    /// Returns a command in a closed session.
    fn submit_late<S: RegisterMachine>(&mut self) -> Option<(Asked, Request<S>)> {
        let session = self.ended.take()?;
        let sequence = Sequence::new(self.number);
        let (value, command) = self.command();
        let submission = Submission { session, sequence, unanswered: sequence, command };
        Some((Asked::Late { value }, Request::Submit(submission)))
    }

    fn read<S: RegisterMachine>(&self, rng: &mut Rng) -> (Asked, Request<S>) {
        let query = Query::Value(KEY);
        let least = self.written.values().max().copied().unwrap_or_default();
        let levels = [ReadLevel::Index, ReadLevel::Lease, ReadLevel::Follower];
        match rng.below(8) {
            0 => (Asked::Read { least: LogIndex::ZERO }, Request::ReadLocal(query)),
            1 => (Asked::Read { least: LogIndex::ZERO }, Request::ReadAt(ReadLevel::Local, query)),
            2 => (Asked::Read { least }, Request::Read(query)),
            place => {
                let level = levels[place as usize % levels.len()];
                (Asked::Read { least }, Request::ReadAt(level, query))
            }
        }
    }

    /// Chooses a random request. Used while faults are being injected.
    fn random_request<S: RegisterMachine>(
        &mut self,
        sim: &Sim<S>,
        rng: &mut Rng,
    ) -> Option<(Asked, Request<S>)> {
        Some(match rng.below(200) {
            0..90 => self.submit()?,
            90..120 => {
                let (value, command) = self.command();
                (Asked::Write { value, sequence: None }, Request::Write(command))
            }
            120..165 => self.read(rng),
            165..175 => {
                let (from, max) = (LogIndex::new(1 + rng.below(200)), 1 + rng.index(50));
                (Asked::Committed { from, max }, Request::Committed { from, max })
            }
            175..183 => (Asked::Other, Request::Status),
            183..188 if self.ended.is_some() => self.submit_late()?,
            183..188 => self.close()?,
            188..193 => {
                let to = rng.pick(sim.members()).copied().filter(|_| rng.chance(500_000));
                (Asked::Transfer { to }, Request::Transfer { to })
            }
            _ if !self.changes() && !self.may_lose_disks => {
                self.has_changed = true;
                change(random_change(sim, rng)?)
            }
            _ => return None,
        })
    }

    fn changes(&self) -> bool {
        self.asked.values().any(|asked| matches!(asked, Asked::Change(_)))
    }

    /// Checks the result of a read of the client's register.
    fn check_read(&self, value: Option<u64>, least: LogIndex) -> Result<(), Violation> {
        if let Some(value) = value.filter(|value| self.unwritten.contains(value)) {
            let what = format!("a read returned {value}, whose write was rejected");
            return broken(Guarantee::Linearizability, what);
        }
        let at = match value {
            None => Some(LogIndex::ZERO),
            // The write of this value may not be acknowledged yet.
            Some(value) => self.written.get(&value).copied(),
        };
        match at.filter(|at| *at < least) {
            Some(at) => {
                let what = format!(
                    "a read returned {value:?}, written at {at}, though {least} was acknowledged earlier"
                );
                broken(Guarantee::Linearizability, what)
            }
            None => Ok(()),
        }
    }

    /// Checks `log`, the digests of all applied commands in order.
    fn check_log(&self, log: &[u64]) -> Result<(), Violation> {
        let digest = |value: u64| Digest::of(&Command { key: KEY, value });
        let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
        for entry in log {
            *counts.entry(*entry).or_default() += 1;
        }
        for (&value, index) in &self.written {
            match counts.get(&digest(value)) {
                Some(1) => {}
                Some(times) => {
                    let what = format!("the command at {index} was applied {times} times");
                    return broken(Guarantee::ExactlyOnce, what);
                }
                None => {
                    let what =
                        format!("the command at {index} was acknowledged, but is not in the log");
                    return broken(Guarantee::Durability, what);
                }
            }
        }
        match self.unwritten.iter().find(|value| counts.contains_key(&digest(**value))) {
            Some(value) => {
                let what = format!("{value} was written, though a node had rejected the write");
                broken(Guarantee::Linearizability, what)
            }
            None => Ok(()),
        }
    }

    fn refused(&mut self, asked: &Asked, copies: u32, error: Error) {
        if let Asked::Write { sequence: Some(_), .. } = asked
            && error == Error::SessionExpired
        {
            self.session = None;
        }
        let had_no_effect = match error {
            Error::Deposed | Error::NotTransferred => false,
            Error::NotLeader { .. } | Error::Transferring { .. } => true,
            // A refusal concerns one copy of the request. Another copy may have had an effect.
            _ => copies <= 1,
        };
        if let Asked::Write { value, .. } | Asked::Late { value } = asked
            && had_no_effect
        {
            self.unwritten.insert(*value);
        }
    }
}

fn change<S: RegisterMachine>(change: Change) -> (Asked, Request<S>) {
    (Asked::Change(change.clone()), Request::Change(change))
}

/// Chooses a membership change, which may not fit the current configuration. Returns `None` if no node runs.
fn random_change<S: RegisterMachine>(sim: &Sim<S>, rng: &mut Rng) -> Option<Change> {
    let running = sim.members().iter().find_map(|&node| sim.node(node))?;
    let mut nodes = sim.members().to_vec();
    rng.shuffle(&mut nodes);
    let (node, other) = (*nodes.first()?, *nodes.last()?);
    // A removed witness can rejoin only as a witness, so clusters with witnesses keep their members.
    let kinds = if running.raft().configuration().witnesses().is_empty() { 14 } else { 5 };
    Some(match rng.below(kinds) {
        0..3 => Change::Demote(node),
        3 => Change::Promote(node),
        4 => Change::AddVoter(node),
        5 => Change::AddLearner(node),
        6 => Change::Remove(node),
        7 => Change::Replace { old: node, new: other },
        _ => Change::Voters(nodes[..=rng.index(nodes.len())].iter().copied().collect()),
    })
}

/// Returns `true` if `configuration` is a result of `change`.
fn has_effect(change: &Change, configuration: &Configuration) -> bool {
    let (voters, learners) = (configuration.voters(), configuration.learners());
    let is_applied = match change {
        Change::AddVoter(node) | Change::Promote(node) | Change::Renew(node) => {
            voters.contains(node)
        }
        Change::AddWitness(node) => configuration.witnesses().contains(node),
        Change::AddLearner(node) | Change::Demote(node) => learners.contains(node),
        Change::Remove(node) => !configuration.contains(*node),
        Change::Replace { old, new } => voters.contains(new) && !configuration.contains(*old),
        Change::Voters(wanted) => voters == wanted,
    };
    is_applied && !configuration.is_joint() && voters.is_disjoint(learners)
}

impl<S: RegisterMachine> NativeClient<Service<S>> for LogClient {
    fn next(
        &mut self,
        sim: &Sim<S>,
        rng: &mut Rng,
    ) -> Option<Question<<Service<S> as Node>::Request>> {
        if self.asked.len() >= OPEN_MAX || self.phase != Phase::Faults && !self.asked.is_empty() {
            return None;
        }
        self.number += 1;
        let (asked, request) = match self.phase {
            Phase::Faults => self.random_request(sim, rng)?,
            Phase::Voters => change(Change::Voters(sim.members().iter().copied().collect())),
            Phase::Log => (Asked::Log, Request::Read(Query::Log)),
            Phase::Done => return None,
        };
        let mut question = Question::new(self.number, request);
        if let Asked::Write { sequence: None, .. } = asked {
            question = Question { insists: rng.chance(500_000), ..question.once() };
        }
        self.asked.insert(self.number, asked);
        Some(question.widen())
    }

    fn heard(&mut self, _sim: &Sim<S>, end: Ended<Response<S>>) -> Result<(), Violation> {
        let Some(asked) = self.asked.remove(&end.number) else { return Ok(()) };
        let reply = match end.response.and_then(|it| it.into_released().ok()) {
            None => return Ok(()),
            Some(Err(error)) => {
                self.refused(&asked, end.copies, error);
                return Ok(());
            }
            Some(Ok(reply)) => reply,
        };
        match (asked, reply) {
            (Asked::Open, Reply::Opened(session)) => {
                (self.session, self.sequence) = (Some(session), 0);
                Ok(())
            }
            (Asked::Close(session), Reply::Closed) => {
                self.ended = Some(session);
                Ok(())
            }
            (Asked::Write { value, .. }, Reply::Written { index, .. }) => {
                self.written.insert(value, index);
                Ok(())
            }
            (Asked::Read { least }, Reply::Answer(Told::Value(value))) => {
                self.check_read(value, least)
            }
            (Asked::Log, Reply::Answer(Told::Log(log))) => {
                self.phase = Phase::Done;
                self.check_log(&log)
            }
            (Asked::Change(change), Reply::Changed { configuration, .. }) => {
                if self.phase == Phase::Voters {
                    self.phase = Phase::Log;
                }
                if has_effect(&change, &configuration) {
                    return Ok(());
                }
                let what = format!("the result of {change:?} is {configuration}");
                broken(Guarantee::StateMachineSafety, what)
            }
            (Asked::Committed { from, max }, Reply::Committed(entries)) => {
                for entry in &entries {
                    let written = self.written.iter().find(|(_, index)| **index == entry.index);
                    if let (Some((value, index)), Some(found)) = (written, entry.payload.command())
                        && found.value != *value
                    {
                        let what = format!("{value} was written at {index}, which holds {found:?}");
                        return broken(Guarantee::StateMachineSafety, what);
                    }
                }
                let indexes: Vec<u64> = entries.iter().map(|entry| entry.index.get()).collect();
                let is_whole = indexes.array_windows().all(|[first, next]| first + 1 == *next);
                let fits =
                    indexes.len() <= max && indexes.first().is_none_or(|it| *it >= from.get());
                if is_whole && fits {
                    return Ok(());
                }
                let what = format!("requested {max} entries from {from}, but received {indexes:?}");
                broken(Guarantee::StateMachineSafety, what)
            }
            (Asked::Transfer { to: Some(wanted) }, Reply::Transferred { to }) if wanted != to => {
                let what = format!("a transfer to {wanted} made {to} the leader");
                broken(Guarantee::StateMachineSafety, what)
            }
            (Asked::Late { value }, Reply::Written { index, .. }) => {
                let what = format!("{value} was written at {index} in a session that had ended");
                broken(Guarantee::ExactlyOnce, what)
            }
            _ => Ok(()),
        }
    }

    fn may_ask_again(&self, response: &Response<S>) -> bool {
        matches!(
            response,
            Extended::Released(Err(Error::Deposed | Error::ChangeInProgress | Error::NotCaughtUp))
        )
    }

    fn note_lost_disk(&mut self) {
        self.may_lose_disks = true;
    }

    fn finish(&mut self) {
        self.phase = if self.has_changed { Phase::Voters } else { Phase::Log };
    }

    fn finished(&self) -> bool {
        self.phase == Phase::Done
    }
}
