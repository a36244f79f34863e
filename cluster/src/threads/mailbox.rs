//! How requests, messages and orders reach the nodes of this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{SendError, Sender};

use crate::port::{Port, ReplyTo};
use crate::{
    ClockFault, Damage, DiskFault, Emitted, Members, NoAnswer, Node, NodeId, NodeState, RequestId,
    Rng,
};

use super::host::Transport;
use super::links::{Fate, Links};
use super::workers::Scheduler;
use super::{Refusal, Shared};

/// Is dropped once the node has handled the message that it came with.
pub(crate) type OnDelivered = Box<dyn Send>;

/// What a node's inbox holds.
pub(crate) enum Mail<N: Node> {
    /// From a peer; to be held back until `due`, if that is set.
    Message {
        from: NodeId,
        body: N::Message,
        due: Option<Instant>,
        on_delivered: Option<OnDelivered>,
    },
    /// From a client. Without a `reply`, the answer goes to the thread that polls.
    Request { id: RequestId, body: N::Request, reply: Option<ReplyTo<N::Response>> },
    /// Several from the thread that polls, with ids that follow each other.
    Requests { first: RequestId, bodies: Vec<N::Request> },
    /// Several from one client, with ids that follow each other.
    Several { first: RequestId, requests: Vec<(N::Request, ReplyTo<N::Response>)> },
    /// The process of this node has ended. Only where nodes are processes.
    #[cfg(feature = "net")]
    Ended { node: NodeId },
    /// A peer knew this node by a disk that it no longer has.
    #[cfg(feature = "net")]
    DiskReplaced,
    /// From the cluster's owner.
    Control(Control<N>),
}

impl<N: Node> Mail<N> {
    /// How many inputs it is.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Requests { bodies, .. } => bodies.len(),
            Self::Several { requests, .. } => requests.len(),
            Self::Request { .. } | Self::Message { .. } | Self::Control(_) => 1,
            #[cfg(feature = "net")]
            Self::Ended { .. } | Self::DiskReplaced => 1,
        }
    }
}

/// Takes what a node counts, by name; none if it is paused or down.
pub(crate) type TakeGauges = Box<dyn FnOnce(Option<Vec<(&'static str, u64)>>) + Send>;

/// Orders to a host.
pub(crate) enum Control<N: Node> {
    Subscribe(Sender<Emitted<N::Event>>),
    State(Sender<NodeState>),
    /// Calls this with the node's gauges.
    Gauges(TakeGauges),
    Refusal(Sender<Option<Refusal>>),
    #[cfg(feature = "net")]
    Problem(Sender<Option<String>>),
    /// Stops the node, because its disk must not be used.
    #[cfg(feature = "net")]
    Refuse(Refusal),
    Crash {
        power_loss: bool,
    },
    CrashAfter(u32),
    Restart,
    Pause,
    Resume,
    Clock(ClockFault),
    Disk(DiskFault),
    Rot {
        at_ppm: u32,
        damage: Damage,
    },
    Wipe,
    Stop,
}

impl<N: Node> Control<N> {
    /// [`Control::Gauges`], for a thread that waits for the answer.
    pub(crate) fn gauges(reply: Sender<Option<Vec<(&'static str, u64)>>>) -> Self {
        Self::Gauges(Box::new(move |gauges| drop(reply.send(gauges))))
    }
}

/// The sending end of a node's inbox.
pub(crate) struct Mailbox<N: Node> {
    place: usize,
    inbox: Sender<Mail<N>>,
    scheduler: Arc<Scheduler>,
    is_quiet: bool,
}

impl<N: Node> Mailbox<N> {
    pub(crate) fn new(place: usize, inbox: Sender<Mail<N>>, scheduler: Arc<Scheduler>) -> Self {
        Self { place, inbox, scheduler, is_quiet: false }
    }

    /// The mail comes back if the node has stopped for good.
    pub(crate) fn send(&self, mail: Mail<N>) -> Result<(), SendError<Mail<N>>> {
        self.inbox.send(mail)?;
        if !self.is_quiet {
            self.scheduler.notify(self.place);
        }
        Ok(())
    }

    /// Sends a request, under a new id of `ids`. `reply` gets the outcome.
    pub(crate) fn submit(&self, ids: &RequestIds, body: N::Request, reply: ReplyTo<N::Response>) {
        let mail = Mail::Request { id: ids.next(), body, reply: Some(reply) };
        // The node has shut down, and reads no mail.
        if let Err(SendError(Mail::Request { reply: Some(reply), .. })) = self.send(mail) {
            reply.complete(Err(NoAnswer::Unreachable));
        }
    }

    /// Sends several requests at once.
    pub(crate) fn submit_all(
        &self,
        ids: &RequestIds,
        requests: Vec<(N::Request, ReplyTo<N::Response>)>,
    ) {
        let first = ids.next_of(requests.len());
        // The node has shut down, and reads no mail.
        if let Err(SendError(Mail::Several { requests, .. })) =
            self.send(Mail::Several { first, requests })
        {
            requests.into_iter().for_each(|(_, reply)| reply.complete(Err(NoAnswer::Unreachable)));
        }
    }

    /// One that wakes no thread: for the thread that runs the node, and finds the mail then, and for one that
    /// [runs the node](super::workers::WorkerPool::serve_now) once it has sent.
    #[cfg(feature = "net")]
    pub(crate) fn quiet(&self) -> Self {
        Self { is_quiet: true, ..self.clone() }
    }

    /// Whether mail waits there.
    #[cfg(feature = "net")]
    pub(crate) fn has_mail(&self) -> bool {
        !self.inbox.is_empty()
    }
}

impl<N: Node> Clone for Mailbox<N> {
    fn clone(&self) -> Self {
        let Self { place, inbox, scheduler, is_quiet } = self;
        let (inbox, scheduler) = (inbox.clone(), Arc::clone(scheduler));
        Self { place: *place, inbox, scheduler, is_quiet: *is_quiet }
    }
}

/// Gives out the ids of requests that have a [`ReplyTo`]. They are of the upper half of all ids, so they differ from those
/// of requests that are polled for.
#[derive(Default)]
pub(crate) struct RequestIds(AtomicU64);

impl RequestIds {
    const FIRST: RequestId = RequestId::new((RequestId::CLIENT_MAX >> 1) + 1, 0);

    fn next(&self) -> RequestId {
        self.next_of(1)
    }

    /// The first of so many ids that follow each other.
    fn next_of(&self, count: usize) -> RequestId {
        Self::FIRST.after(self.0.fetch_add(count as u64, Ordering::Relaxed))
    }
}

/// A [`Port`] to the nodes: requests go straight into their inboxes, and the threads that run them complete the replies.
pub(super) struct ClusterPort<N: Node> {
    pub(super) shared: Arc<Shared<N>>,
}

impl<N: Node> Port<N> for ClusterPort<N> {
    fn members(&self) -> &[NodeId] {
        self.shared.members.as_slice()
    }

    fn submit(&self, node: NodeId, body: N::Request, reply: ReplyTo<N::Response>) {
        let Some(index) = self.shared.members.index_of(node) else {
            return reply.complete(Err(NoAnswer::Unreachable));
        };
        self.shared.mailboxes[index].submit(&self.shared.request_ids, body, reply);
    }

    fn submit_all(&self, node: NodeId, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        match self.shared.members.index_of(node) {
            Some(index) => {
                self.shared.mailboxes[index].submit_all(&self.shared.request_ids, requests);
            }
            None => requests
                .into_iter()
                .for_each(|(_, reply)| reply.complete(Err(NoAnswer::Unreachable))),
        }
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        let index = self.shared.members.index_of(node)?;
        Some(self.shared.notices[index].read()?.to_string())
    }
}

/// A node's way to its peers: messages go into their inboxes, unless a link fault holds them back.
pub(super) struct PeerMailboxes<N: Node> {
    pub(super) from: NodeId,
    pub(super) index: usize,
    pub(super) members: Members,
    pub(super) peers: Vec<Mailbox<N>>,
    pub(super) links: Arc<Links>,
    pub(super) rng: Rng,
}

impl<N: Node> PeerMailboxes<N> {
    fn deliver(&self, to: usize, body: N::Message, delay: Duration) {
        let due = (!delay.is_zero()).then(|| Instant::now() + delay);
        // A peer that is gone gets no mail: that is what being gone means.
        let mail = Mail::Message { from: self.from, body, due, on_delivered: None };
        let _ = self.peers[to].send(mail);
    }
}

impl<N: Node> Transport<N> for PeerMailboxes<N> {
    fn send(&mut self, to: NodeId, body: N::Message) {
        let Some(to) = self.members.index_of(to) else { return };
        match self.links.fate(self.index, to, &mut self.rng) {
            Fate::Lost => {}
            Fate::Once(delay) => self.deliver(to, body, delay),
            Fate::Twice(first, again) => {
                self.deliver(to, body.clone(), first);
                self.deliver(to, body, again);
            }
        }
    }

    fn flush(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::{RequestId, RequestIds};

    #[test]
    fn ids_are_unlike_each_other_and_all_others() {
        let last = RequestId::new(7, RequestId::COUNT_MAX);
        assert!(last.following().take(2).eq([last, RequestId::new(8, 0)]));
        let polled_for = RequestId::new(RequestId::CLIENT_MAX / 2, RequestId::COUNT_MAX);
        assert_eq!(RequestIds::default().next(), polled_for.after(1));
    }
}
