//! The snapshots that a node is sending to followers and to backup clients.
//!
//! A durable machine reads each part on its own thread, so a request waits here. `backup::Exports` replies at once.

use std::collections::{BTreeMap, VecDeque};

use cluster::{EffectsOf, NodeId, Now, RequestId, Timestamp};

use super::bookmark::Bookmark;
use super::message::{Body, Part};
use super::runner::Runner;
use super::worker::{Job, header};
use super::{BACKUP_KIND, MachineError};
use crate::backup::export::{EXPORTS_MAX, IDLE_MAX, too_many};
use crate::backup::{Manifest, Reply};
use crate::service::ServiceReply;
use crate::{Raft, Service, StateMachine};

/// The number of closed snapshots whose ids are remembered.
const CLOSED_MAX: usize = 64;

pub(super) struct Exports {
    open: BTreeMap<u64, Export>,
    /// The ids of the latest closed snapshots. A delayed request with such an id must not replace a newer snapshot.
    closed: VecDeque<u64>,
    /// Whether the machine audits each snapshot.
    has_audits: bool,
}

struct Export {
    receiver: Receiver,
    stage: Stage,
    used_at: Timestamp,
    awaits_audit: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiver {
    Peer(NodeId),
    /// A backup client, with the request that is waiting for a reply.
    Client(Option<RequestId>),
}

enum Stage {
    /// The machine must commit before the snapshot can be opened.
    Wanted,
    /// The machine is reading a part.
    Reading,
    /// The latest part, which is kept for retransmission.
    Ready(Part),
    /// The last part, which waits for the audit so that a damaged state never arrives complete.
    Held(Part),
    Failed(String),
}

/// The result of a request for a part.
enum Fetched {
    Part(Part),
    /// The machine has started to read this part.
    Started,
    Pending,
    End,
    Failed(String),
    Gone,
}

type Out<S> = EffectsOf<Service<S>>;

// Requests.
impl Exports {
    /// Handles a follower's request for a part.
    pub(super) fn on_fetch<S: StateMachine>(
        &mut self,
        now: Now,
        (from, id, offset): (NodeId, u64, u64),
        core: &Raft<S>,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        let receiver = Receiver::Peer(from);
        let is_new = !self.open.contains_key(&id) && !self.closed.contains(&id);
        if offset == 0 && is_new && !core.lacks_commands() {
            self.close_if(runner, out, |_, export| export.receiver == receiver);
            self.open.insert(id, self.wanted(receiver, now));
        }
        let fetched = self.fetch(now, id, offset, runner);
        deliver(receiver, id, fetched, core, out);
    }

    /// Starts a backup. The machine has applied every write that preceded `request`.
    pub(super) fn begin_backup<S: StateMachine>(
        &mut self,
        now: Now,
        request: RequestId,
        id: u64,
        out: &mut Out<S>,
    ) {
        let backups = self.open.values().filter(|it| matches!(it.receiver, Receiver::Client(_)));
        if backups.count() >= EXPORTS_MAX {
            return respond(request, too_many(), out);
        }
        let receiver = Receiver::Client(Some(request));
        self.open.insert(id, self.wanted(receiver, now));
    }

    /// Handles a backup client's request for a part. If the part is not ready, the first such request waits for it.
    pub(super) fn on_read<S: StateMachine>(
        &mut self,
        now: Now,
        (request, id, offset): (RequestId, u64, u64),
        core: &Raft<S>,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        match (self.fetch(now, id, offset, runner), self.open.get_mut(&id)) {
            (Fetched::Started, Some(Export { receiver: Receiver::Client(waiting), .. })) => {
                *waiting = Some(request);
            }
            (fetched, _) => deliver(Receiver::Client(Some(request)), id, fetched, core, out),
        }
    }

    fn fetch<S: StateMachine>(
        &mut self,
        now: Now,
        id: u64,
        offset: u64,
        runner: &mut Runner<S>,
    ) -> Fetched {
        let Some(export) = self.open.get_mut(&id) else { return Fetched::Gone };
        export.used_at = now.monotonic;
        match &export.stage {
            Stage::Wanted | Stage::Reading | Stage::Held(_) => Fetched::Pending,
            Stage::Failed(why) => Fetched::Failed(why.clone()),
            Stage::Ready(part) if offset == part.offset => Fetched::Part(part.clone()),
            // A delayed copy of an earlier request.
            Stage::Ready(part) if offset < part.offset => Fetched::Pending,
            Stage::Ready(part) if offset != part.end() => Fetched::Gone,
            Stage::Ready(part) if part.checksum.is_some() => Fetched::End,
            Stage::Ready(_) => {
                export.stage = Stage::Reading;
                runner.submit(Job::Read(id));
                Fetched::Started
            }
        }
    }
}

// The life cycle of a snapshot.
impl Exports {
    pub(super) fn new(has_audits: bool) -> Self {
        Self { open: BTreeMap::new(), closed: VecDeque::new(), has_audits }
    }

    fn wanted(&self, receiver: Receiver, now: Now) -> Export {
        Export {
            receiver,
            stage: Stage::Wanted,
            used_at: now.monotonic,
            awaits_audit: self.has_audits,
        }
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.open.values().any(|export| matches!(export.stage, Stage::Wanted))
    }

    /// Opens the snapshots that are wanted. The machine must have committed the applied index of `core`.
    pub(super) fn open<S: StateMachine>(
        &mut self,
        now: Now,
        core: &Raft<S>,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) -> Result<(), String> {
        for (&id, export) in
            self.open.iter_mut().filter(|(_, it)| matches!(it.stage, Stage::Wanted))
        {
            let bookmark = Bookmark::of(core);
            let header = match export.take_receiver() {
                Receiver::Client(Some(request)) => {
                    let manifest = Manifest::new(BACKUP_KIND, bookmark.position, now);
                    respond(request, Reply::Begun { export: id, manifest }, out);
                    Vec::new()
                }
                Receiver::Client(None) | Receiver::Peer(_) => header(&bookmark.encode()?),
            };
            export.stage = Stage::Reading;
            runner.submit(Job::Export { id, header });
            if export.awaits_audit {
                runner.submit(Job::Audit(Some(id)));
            }
        }
        Ok(())
    }

    /// Sends a part that the machine has read.
    pub(super) fn on_part<S: StateMachine>(
        &mut self,
        id: u64,
        part: Result<Part, MachineError>,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        let Some(export) = self.open.get_mut(&id) else { return };
        let fetched;
        (export.stage, fetched) = match part {
            _ if matches!(export.stage, Stage::Failed(_)) => return,
            Ok(part) if part.checksum.is_some() && export.awaits_audit => {
                (Stage::Held(part), Fetched::Pending)
            }
            Ok(part) => (Stage::Ready(part.clone()), Fetched::Part(part)),
            Err(error) => {
                let why = format!("cannot read a snapshot: {error}");
                crate::observe::on_machine_problem(core.id, &why);
                (Stage::Failed(why.clone()), Fetched::Failed(why))
            }
        };
        deliver(export.take_receiver(), id, fetched, core, out);
    }

    /// Releases the last part of a snapshot, or fails the snapshot.
    pub(super) fn on_audit<S: StateMachine>(
        &mut self,
        id: u64,
        result: Result<(), MachineError>,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        let Some(export) = self.open.get_mut(&id) else { return };
        export.awaits_audit = false;
        let part = match (result, &export.stage) {
            (Err(error), _) => Err(error),
            (Ok(()), Stage::Held(part)) => Ok(part.clone()),
            (Ok(()), _) => return,
        };
        self.on_part(id, part, core, out);
    }

    pub(super) fn close<S: StateMachine>(
        &mut self,
        id: u64,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        self.close_if(runner, out, |other, _| other == id);
    }

    pub(super) fn expire<S: StateMachine>(
        &mut self,
        now: Now,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        self.close_if(runner, out, |_, export| now.monotonic.since(export.used_at) > IDLE_MAX);
    }

    /// Closes the snapshots that the machine has opened, because its state is wrong or about to be replaced.
    pub(super) fn close_opened<S: StateMachine>(
        &mut self,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        self.close_if(runner, out, |_, export| !matches!(export.stage, Stage::Wanted));
    }

    fn close_if<S: StateMachine>(
        &mut self,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
        closes: impl Fn(u64, &Export) -> bool,
    ) {
        self.open.retain(|&id, export| {
            if !closes(id, export) {
                return true;
            }
            if let Receiver::Client(Some(request)) = export.receiver {
                respond(request, Reply::Gone, out);
            }
            runner.submit(Job::Close(id));
            self.closed.push_front(id);
            self.closed.truncate(platform::limit("closed exports", CLOSED_MAX, 1..=4));
            false
        });
    }
}

impl Export {
    /// Returns the receiver. A client's waiting request counts as answered afterwards.
    fn take_receiver(&mut self) -> Receiver {
        match &mut self.receiver {
            Receiver::Peer(peer) => Receiver::Peer(*peer),
            Receiver::Client(waiting) => Receiver::Client(waiting.take()),
        }
    }
}

fn deliver<S: StateMachine>(
    to: Receiver,
    id: u64,
    fetched: Fetched,
    core: &Raft<S>,
    out: &mut Out<S>,
) {
    match to {
        Receiver::Peer(peer) => match fetched {
            Fetched::Part(part) => {
                out.send_now(peer, Body::Part { id, term: core.term, part }.wrap());
            }
            Fetched::Failed(_) | Fetched::Gone => out.send_now(peer, Body::Gone { id }.wrap()),
            Fetched::Started | Fetched::Pending | Fetched::End => {}
        },
        Receiver::Client(Some(request)) => {
            let reply = match fetched {
                Fetched::Part(part) if !part.chunk.is_empty() => Reply::Data(part.chunk),
                Fetched::Part(_) | Fetched::End => Reply::End,
                Fetched::Started | Fetched::Pending => Reply::Later,
                Fetched::Failed(why) => Reply::Refused(why),
                Fetched::Gone => Reply::Gone,
            };
            respond(request, reply, out);
        }
        Receiver::Client(None) => {}
    }
}

fn respond<S: StateMachine>(request: RequestId, reply: Reply, out: &mut Out<S>) {
    out.respond_now(request, ServiceReply::Backup(reply).wrap());
}
