//! Applies committed entries to the state machine, and deduplicates the commands in client sessions.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::log::Slices;
use crate::mutants::{Mutant, Planted};
use crate::replication::proposals::Proposals;
use crate::replication::skipped::Skipped;
use crate::request::Completed;
use crate::{
    DiskId, Entry, Error, LogIndex, Payload, Sequence, SessionId, StateMachine, Submission,
};

/// A node's copy of the replicated state, as of the index `applied`.
#[derive(Clone)]
pub(crate) struct Replica<S: StateMachine> {
    pub(crate) applied: LogIndex,
    /// Set while committed entries are left over from the last flush. Holds the size in bytes of the entries received
    /// from the leader since the node was last fully applied.
    pub(crate) backlog: Option<usize>,
    pub(crate) machine: S,
    /// The client sessions, which are also as of `applied`.
    pub(crate) sessions: Sessions<S::Output>,
    pub(crate) skipped: Skipped,
    /// Whether `machine` stands for a durable machine. Its driver then decides when to apply and when to compact.
    pub(crate) is_external: bool,
    /// Whether all commands after `applied` are [stamped](crate::log::stamp).
    pub(crate) is_stamped: bool,
}

impl<S: StateMachine> Replica<S> {
    pub(crate) fn new(machine: S) -> Self {
        Self {
            applied: LogIndex::ZERO,
            backlog: None,
            machine,
            sessions: Sessions::new(),
            skipped: Skipped::default(),
            is_external: false,
            is_stamped: false,
        }
    }

    /// Applies `batch`, the next entries up to `upto`, and appends the results to `completed`. Entries after `own_from`
    /// were proposed by this leader.
    ///
    /// Returns the total size of the commands in bytes, and the number of duplicate commands.
    pub(crate) fn apply(
        &mut self,
        (batch, upto, own_from): (Slices<'_, S::Command>, LogIndex, LogIndex),
        proposals: &mut Proposals,
        completed: &mut Vec<Completed<S>>,
        (id, planted): (NodeId, Planted),
        mut run: impl FnMut(&mut S, LogIndex, &S::Command) -> S::Output,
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
                    let output = run(&mut self.machine, index, command);
                    completed.push(Completed::Applied { index, request, output });
                }
                Payload::Open { sessions_max } | Payload::OpenOn { sessions_max, .. } => {
                    let own = u32::from(planted.is(Mutant::ExpiresByOwnLimit)) * id.get();
                    let id = opened_by(entry);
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
                    if !matches!(known, Known::New) {
                        self.skipped.push(index);
                    }
                    completed.extend(match known {
                        Known::New => {
                            let output = run(&mut self.machine, index, &submission.command);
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

/// Returns the id of the session that `entry` opens.
fn opened_by<C>(entry: &Entry<C>) -> SessionId {
    match entry.payload {
        Payload::OpenOn { disk, .. } => SessionId::of(entry.position(), disk),
        _ => SessionId::of(entry.position(), DiskId::UNNAMED),
    }
}

/// The open client sessions as of some log index. A command in a session takes effect once, even if it is resent (§8;
/// §6.3 of the thesis).
///
/// A client opens a *session* and numbers its commands within it. Every node stores the outputs of each session's
/// commands as part of the replicated state. A duplicate command is not applied, and gets the original output, even on
/// another leader or after a crash. Each command also carries the lowest sequence number that the client is still
/// waiting for, so that older outputs can be discarded.
///
/// A client closes its session with a log entry. The sessions of vanished clients are evicted. All nodes must evict the
/// same sessions at the same log index, so eviction does not use clocks. When a new session would exceed the limit, the
/// session whose last command has the lowest index is evicted. The proposing leader writes its limit into the opening
/// entry, so nodes agree even if their settings differ. A command in a closed or evicted session is rejected, because
/// it may already have been applied.
///
/// Invariant: a session stores no output below the lowest sequence number that its client is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sessions<O> {
    open: BTreeMap<SessionId, Session<O>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Session<O> {
    /// The index of the session's last command, or of the entry that opened the session.
    used: LogIndex,
    unanswered: Sequence,
    outputs: BTreeMap<Sequence, (LogIndex, O)>,
}

/// The result of checking a command against its session.
pub(crate) enum Known<O> {
    /// The command is new. Apply it and [`remember`](Sessions::remember) its output.
    New,
    /// The command was already applied at this index, with this output.
    Applied(LogIndex, O),
    /// The command must not be applied, because its session is not open or its client has abandoned it.
    Ended,
}

impl<O: Clone> Sessions<O> {
    pub(crate) fn new() -> Self {
        Self { open: BTreeMap::new() }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn outputs(&self) -> usize {
        self.open.values().map(|session| session.outputs.len()).sum()
    }

    /// Opens the session `id` for the entry at `index`. Evicts the least recently used sessions to stay within `max`.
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

    pub(crate) fn close(&mut self, session: SessionId) {
        self.open.remove(&session);
    }

    /// Checks whether the command at `index` is a duplicate. Also marks the session as used, and discards the outputs
    /// that the client has received.
    pub(crate) fn look<C>(&mut self, index: LogIndex, submission: &Submission<C>) -> Known<O> {
        if submission.is_sessionless() {
            return Known::New;
        }
        let Some(session) = self.open.get_mut(&submission.session) else { return Known::Ended };
        session.used = index;
        if submission.answered_below() > session.unanswered {
            session.unanswered = submission.answered_below();
            while let Some(oldest) =
                session.outputs.first_entry().filter(|it| *it.key() < session.unanswered)
            {
                oldest.remove();
            }
        }
        match session.outputs.get(&submission.sequence) {
            Some((first, output)) => Known::Applied(*first, output.clone()),
            None if submission.sequence < session.unanswered => Known::Ended,
            None => Known::New,
        }
    }

    pub(crate) fn remember<C>(&mut self, index: LogIndex, submission: &Submission<C>, output: &O) {
        if let Some(session) = self.open.get_mut(&submission.session) {
            session.outputs.insert(submission.sequence, (index, output.clone()));
        }
    }

    /// Discards the stored outputs of `session`. Only a planted bug uses this.
    pub(crate) fn forget_outputs(&mut self, session: SessionId) {
        if let Some(session) = self.open.get_mut(&session) {
            session.outputs.clear();
        }
    }

    /// Discards all stored outputs. Only a planted bug uses this.
    pub(crate) fn forget_all_outputs(&mut self) {
        self.open.values_mut().for_each(|session| session.outputs.clear());
    }

    /// Returns a copy that recognizes the same duplicates.
    pub(crate) fn without_outputs(&self) -> Sessions<()> {
        let open = self.open.iter().map(|(&id, &Session { used, unanswered, ref outputs })| {
            let outputs = outputs.iter().map(|(&sequence, &(index, _))| (sequence, (index, ())));
            (id, Session { used, unanswered, outputs: outputs.collect() })
        });
        Sessions { open: open.collect() }
    }

    /// Checks the invariant of this type.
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

impl Sessions<()> {
    /// Advances past `entry`, as [`Replica::apply`] will. Returns `true` if the entry's command must not be applied.
    pub(crate) fn skips<C>(&mut self, entry: &Entry<C>) -> bool {
        match &entry.payload {
            Payload::Open { sessions_max } | Payload::OpenOn { sessions_max, .. } => {
                self.open(opened_by(entry), entry.index, *sessions_max);
            }
            Payload::Close(session) => self.close(*session),
            Payload::Submit(submission) => match self.look(entry.index, submission) {
                Known::New => self.remember(entry.index, submission, &()),
                Known::Applied(..) | Known::Ended => return true,
            },
            Payload::Noop | Payload::Command(_) | Payload::Configuration(_) | Payload::Withheld => {
            }
        }
        false
    }
}

impl<O: Debug> Sessions<O> {
    /// Hashes all sessions. Outputs are hashed through `Debug`, so they need not implement `Hash`.
    pub(crate) fn fingerprint(&self, into: &mut impl Hasher) {
        into.write_usize(self.open.len());
        for (id, session) in &self.open {
            (id, session.used, session.unanswered).hash(into);
            into.write(format!("{:?}", session.outputs).as_bytes());
        }
    }
}
