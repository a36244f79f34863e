//! A node's copy of the state machine: applies committed entries, and each command of a session once.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::log::Slices;
use crate::mutants::{Mutant, Planted};
use crate::replication::proposals::Proposals;
use crate::request::Completed;
use crate::{
    DiskId, Entry, Error, LogIndex, Payload, Sequence, SessionId, StateMachine, Submission,
};

/// A node's copy of the state machine: what the log up to `applied` has made of it.
#[derive(Clone)]
pub(crate) struct Replica<S: StateMachine> {
    pub(crate) applied: LogIndex,
    /// Set while the last flush has left committed entries to the next one: the bytes of the entries that this node has
    /// taken from its leader since it had applied all.
    pub(crate) backlog: Option<usize>,
    pub(crate) machine: S,
    /// As of `applied`, like the machine.
    pub(crate) sessions: Sessions<S::Output>,
}

impl<S: StateMachine> Replica<S> {
    /// A machine to which no entry was applied.
    pub(crate) fn new(machine: S) -> Self {
        Self { applied: LogIndex::ZERO, backlog: None, machine, sessions: Sessions::new() }
    }

    /// Applies the next entries of the log, `batch`, up to `upto`, and adds what they completed. Commands after
    /// `own_from` are this leader's own. Returns how many bytes the commands have, and how many were repeated.
    pub(crate) fn apply(
        &mut self,
        (batch, upto, own_from): (Slices<'_, S::Command>, LogIndex, LogIndex),
        proposals: &mut Proposals,
        completed: &mut Vec<Completed<S>>,
        (id, planted): (NodeId, Planted),
    ) -> (u64, u64) {
        self.applied = upto;
        let backwards = planted.is(Mutant::AppliesBackwards);
        let (mut applied_bytes, mut repeats) = (0, 0);
        let mut measure = |proposals: &mut Proposals, index: LogIndex, command: &S::Command| {
            let bytes = S::size_of(command);
            applied_bytes += bytes as u64;
            if index > own_from {
                proposals.pending = proposals.pending.saturating_sub(bytes);
            }
        };
        let mut apply = |entry: &Entry<S::Command>| {
            let index = entry.index;
            if matches!(entry.payload, Payload::Noop | Payload::Withheld) {
                return;
            }
            let request = match proposals.requests.front() {
                Some(&(at, _)) if at == index => proposals.requests.pop_front(),
                Some(_) if backwards => {
                    let place = proposals.requests.binary_search_by_key(&index, |&(at, _)| at);
                    place.ok().and_then(|place| proposals.requests.remove(place))
                }
                Some(_) | None => None,
            };
            let request = request.map(|(_, request)| request);
            match &entry.payload {
                Payload::Noop | Payload::Withheld => {}
                Payload::Command(command) => {
                    measure(proposals, index, command);
                    let output = self.machine.apply(index, command);
                    completed.push(Completed::Applied { index, request, output });
                }
                Payload::Open { sessions_max } | Payload::OpenOn { sessions_max, .. } => {
                    let disk = match &entry.payload {
                        Payload::OpenOn { disk, .. } => *disk,
                        _ => DiskId::UNNAMED,
                    };
                    let own = u32::from(planted.is(Mutant::ExpiresByOwnLimit)) * id.get();
                    let id = SessionId::of(entry.position(), disk);
                    let session = self.sessions.open(id, index, sessions_max.saturating_add(own));
                    completed.push(Completed::Opened { session, request });
                }
                Payload::Close(session) => {
                    if request.is_some() || !planted.is(Mutant::ClosesWhereAsked) {
                        self.sessions.close(*session);
                    }
                    completed.push(Completed::Closed { request });
                }
                Payload::Submit(submission) => {
                    measure(proposals, index, &submission.command);
                    let known = match self.sessions.look(index, submission) {
                        Known::Applied(..) if planted.is(Mutant::AppliesRetries) => Known::New,
                        known => known,
                    };
                    completed.extend(match known {
                        Known::New => {
                            let output = self.machine.apply(index, &submission.command);
                            if planted.is(Mutant::RemembersOneAnswer) {
                                self.sessions.forget_outputs(submission.session);
                            }
                            self.sessions.remember(index, submission, &output);
                            Some(Completed::Applied { index, request, output })
                        }
                        Known::Applied(index, output) => {
                            repeats += 1;
                            Some(Completed::Repeated { index, request, output })
                        }
                        Known::Ended => {
                            let error = Error::SessionExpired;
                            request.map(|request| Completed::Failed { request, error })
                        }
                    });
                }
                Payload::Configuration(configuration) => {
                    let configuration = Arc::clone(configuration);
                    completed.push(Completed::Changed { index, request, configuration });
                }
            }
        };
        if backwards {
            let batch: Vec<_> = batch.flatten().collect();
            batch.into_iter().rev().for_each(apply);
        } else {
            batch.for_each(|entries| entries.iter().for_each(&mut apply));
        }
        (applied_bytes, repeats)
    }
}

/// The sessions that are open, as of one place in the log: commands in them take effect once, however often they are
/// sent (§8; thesis §6.3).
///
/// A client opens a *session*, and numbers its commands in it. Every node remembers the outputs of
/// each session's commands, as a part of the replicated state: a command that arrives again, at any
/// leader, after any crash, is answered with what it returned the first time, and is not applied. A
/// client says with each command from which number on it still waits for answers, so that older
/// outputs can go.
///
/// A client that leaves ends its session, by an entry of the log; sessions of clients that vanish end by disuse. All
/// nodes must end the same ones at the same point of the log, so no clock decides: when there are more than the entry
/// that opens one allows, the least recently used one goes, by the index of its last command. (The limit is the
/// proposing leader's, and in the entry, so that nodes with different settings agree all the same.) A command of a
/// session that has ended is refused and not applied, for it is unknown by then whether it was applied before.
///
/// Guarantee: a session remembers no output below what its client still waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sessions<O> {
    open: BTreeMap<SessionId, Session<O>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Session<O> {
    /// Where its last command stands, or the entry that opened it.
    used: LogIndex,
    unanswered: Sequence,
    outputs: BTreeMap<Sequence, (LogIndex, O)>,
}

/// Whether a command of a session is to be applied.
pub(crate) enum Known<O> {
    /// New: apply it, and [`remember`](Sessions::remember) its output.
    New,
    /// Applied already, at this index, with this output.
    Applied(LogIndex, O),
    /// Not to be applied: of a session that is not open, or given up by its client.
    Ended,
}

impl<O: Clone> Sessions<O> {
    pub(crate) fn new() -> Self {
        Self { open: BTreeMap::new() }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    /// How many outputs are remembered.
    pub(crate) fn outputs(&self) -> usize {
        self.open.values().map(|session| session.outputs.len()).sum()
    }

    /// The entry at `index` opens the session `id`, and ends those in longest disuse that are more than
    /// `max` then.
    pub(crate) fn open(&mut self, id: SessionId, index: LogIndex, max: u32) -> SessionId {
        while self.open.len() >= (max as usize).max(1) {
            let oldest = self.open.iter().min_by_key(|(id, session)| (session.used, **id));
            let Some(oldest) = oldest.map(|(&id, _)| id) else { break };
            self.open.remove(&oldest);
        }
        let (used, unanswered) = (index, Sequence::ZERO);
        let session = Session { used, unanswered, outputs: BTreeMap::new() };
        self.open.insert(id, session);
        id
    }

    /// The client of `session` has ended it.
    pub(crate) fn close(&mut self, session: SessionId) {
        self.open.remove(&session);
    }

    /// Looks up the command in the entry at `index`.
    pub(crate) fn look<C>(&mut self, index: LogIndex, submission: &Submission<C>) -> Known<O> {
        let Some(session) = self.open.get_mut(&submission.session) else { return Known::Ended };
        session.used = index;
        if submission.unanswered > session.unanswered {
            session.unanswered = submission.unanswered;
            session.outputs = session.outputs.split_off(&submission.unanswered);
        }
        match session.outputs.get(&submission.sequence) {
            Some((first, output)) => Known::Applied(*first, output.clone()),
            None if submission.sequence < session.unanswered => Known::Ended,
            None => Known::New,
        }
    }

    /// The command at `index` has returned `output`.
    pub(crate) fn remember<C>(&mut self, index: LogIndex, submission: &Submission<C>, output: &O) {
        if let Some(session) = self.open.get_mut(&submission.session) {
            session.outputs.insert(submission.sequence, (index, output.clone()));
        }
    }

    /// Forgets what the commands of `session` have returned, as a planted bug does.
    pub(crate) fn forget_outputs(&mut self, session: SessionId) {
        if let Some(session) = self.open.get_mut(&session) {
            session.outputs.clear();
        }
    }

    /// Whether the guarantee holds.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (id, session) in &self.open {
            if let Some((sequence, _)) = session.outputs.first_key_value()
                && *sequence < session.unanswered
            {
                return Err(format!("{id} remembers {sequence}, which its client has given up"));
            }
        }
        Ok(())
    }
}

impl<O: Debug> Sessions<O> {
    /// Writes all of it. Outputs need not be `Hash`.
    pub(crate) fn fingerprint(&self, into: &mut impl Hasher) {
        into.write_usize(self.open.len());
        for (id, session) in &self.open {
            (id, session.used, session.unanswered).hash(into);
            into.write(format!("{:?}", session.outputs).as_bytes());
        }
    }
}
