//! Inboxes that deliver requests, messages and control commands to the nodes in this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Wake;
use std::time::{Duration, Instant};

use crossbeam_channel::{SendError, Sender};

use crate::contract::port::{Port, ReplyTo};
use crate::runtime::oneshot;
use crate::{
    ClockFault, Damage, DiskFault, Members, NoAnswer, Node, NodeId, NodeState, RequestId, Rng,
};

use super::answers::Answers;
use super::links::{Fate, Links};
use super::scheduler::Scheduler;
use super::streams::Subscription;
use super::{Refusal, Shared};

/// The destination of a node's outgoing messages. This is the only part of a host that differs between runtimes.
pub(crate) trait Transport<N: Node>: Send {
    /// Sends `body` to `to`, no later than the end of the batch. The message is lost if `to` is unknown or unreachable.
    fn send(&mut self, to: NodeId, body: N::Message);

    /// Transmits all buffered messages and responses. Called after a batch, and before the host does slow work.
    fn flush(&mut self);

    /// Sends responses to the polling thread. A server has no such thread, because each request has a reply handle.
    fn answer_polled(&mut self, _answers: Answers<N::Response>) {}

    /// Notes that the node has written a record.
    fn note_write(&mut self) {}

    /// Called after the node has written the records of its boot.
    fn note_boot(&mut self) {}

    /// Called after a batch, if the whole state of the node is durable. This may block.
    fn note_durable(&mut self, _node: &N) {}
}

/// A guard that is dropped after the node has handled the accompanying message.
pub(crate) type OnDelivered = Box<dyn Send>;

/// An item in a node's inbox.
pub(crate) enum Mail<N: Node> {
    /// A message from a peer. If `due` is set, delivery is delayed until then.
    Message {
        from: NodeId,
        body: N::Message,
        due: Option<Instant>,
        on_delivered: Option<OnDelivered>,
    },
    /// A client request. If `reply` is `None`, the response goes to the polling thread.
    Request {
        id: RequestId,
        body: N::Request,
        reply: Option<ReplyTo<N::Response>>,
    },
    /// Several requests from the polling thread, with consecutive ids.
    Requests {
        first: RequestId,
        bodies: Vec<N::Request>,
    },
    /// Several requests from a single client, with consecutive ids.
    Several {
        first: RequestId,
        requests: Vec<(N::Request, ReplyTo<N::Response>)>,
    },
    #[cfg(feature = "net")]
    News(News),
    /// The node's [waker](Node::set_waker) was woken.
    Wake,
    /// A command from the cluster's owner.
    Control(Control),
    Subscribe(Subscription<N::Event>),
}

/// A change around a node that runs in a server.
#[cfg(feature = "net")]
pub(crate) enum News {
    /// The process of this peer has exited.
    Ended(NodeId),
    /// A long frame from this peer is still arriving.
    Receiving(NodeId),
    /// This peer does not accept this node as a member.
    Refused { peer: NodeId, is_excluded: bool },
    /// A peer reports that this node previously ran on a different disk.
    DiskReplaced,
    /// The list of nodes has changed.
    Members(Members),
}

impl<N: Node> Mail<N> {
    /// Returns the number of inputs in this item.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Requests { bodies, .. } => bodies.len(),
            Self::Several { requests, .. } => requests.len(),
            Self::Request { .. } | Self::Message { .. } | Self::Wake => 1,
            Self::Control(_) | Self::Subscribe(_) => 1,
            #[cfg(feature = "net")]
            Self::News(_) => 1,
        }
    }
}

/// The name of the gauge that a host adds while its node has a [problem](crate::Node::problem).
pub(crate) const NEEDS_ATTENTION: &str = "needs attention";

/// A callback that receives a node's metrics by name, or `None` if the node is paused or down.
pub(crate) type TakeGauges = Box<dyn FnOnce(Option<Vec<(&'static str, u64)>>) + Send>;

/// The facts about a node at one instant. Separate queries could mix the states before and after an election.
#[cfg(feature = "net")]
#[cfg_attr(
    not(feature = "process"),
    expect(dead_code, reason = "only the health routes read all fields")
)]
pub(crate) struct NodeReport {
    pub(crate) state: NodeState,
    /// Empty unless the node is up.
    pub(crate) gauges: Vec<(&'static str, u64)>,
    pub(crate) problem: Option<String>,
    pub(crate) is_founding: bool,
}

#[cfg(feature = "process")]
impl NodeReport {
    pub(crate) fn gauge(&self, name: &str) -> Option<u64> {
        self.gauges.iter().find(|gauge| gauge.0 == name).map(|gauge| gauge.1)
    }
}

pub(crate) enum Control {
    State(oneshot::Sender<NodeState>),
    /// Passes the node's gauges to the callback.
    Gauges(TakeGauges),
    Refusal(oneshot::Sender<Option<Refusal>>),
    #[cfg(feature = "net")]
    Report(oneshot::Sender<NodeReport>),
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

impl Control {
    pub(crate) fn gauges(reply: oneshot::Sender<Option<Vec<(&'static str, u64)>>>) -> Self {
        Self::Gauges(Box::new(move |gauges| reply.send(gauges)))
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

    /// Sends `mail` to the node. Returns the mail as an error if the host has stopped permanently.
    pub(crate) fn send(&self, mail: Mail<N>) -> Result<(), SendError<Mail<N>>> {
        self.inbox.send(mail)?;
        if !self.is_quiet {
            self.scheduler.notify(self.place);
        }
        Ok(())
    }

    /// Like [`send`](Self::send), but wakes a worker even if this mailbox is quiet. Returns `false` if the host has
    /// stopped.
    #[cfg(feature = "net")]
    pub(crate) fn send_and_wake(&self, mail: Mail<N>) -> bool {
        self.inbox.send(mail).inspect(|()| self.scheduler.notify(self.place)).is_ok()
    }

    /// Explains why the node is unreachable, if its runtime has stopped.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.scheduler.are_over().then(|| "its runtime has stopped or was dropped".to_owned())
    }

    /// Sends a request with a new id from `ids`. `reply` receives the outcome.
    pub(crate) fn submit(&self, ids: &RequestIds, body: N::Request, reply: ReplyTo<N::Response>) {
        let mail = Mail::Request { id: ids.next(1), body, reply: Some(reply) };
        // The host has shut down.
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
        let first = ids.next(requests.len());
        // The host has shut down.
        if let Err(SendError(Mail::Several { requests, .. })) =
            self.send(Mail::Several { first, requests })
        {
            requests.into_iter().for_each(|(_, reply)| reply.complete(Err(NoAnswer::Unreachable)));
        }
    }

    /// Returns a mailbox that does not wake a worker.
    ///
    /// Use it on a thread that is already running the node, or that [runs the
    /// node](super::workers::WorkerPool::serve_now) after sending.
    #[cfg(feature = "net")]
    pub(crate) fn quiet(&self) -> Self {
        Self { is_quiet: true, ..self.clone() }
    }

    #[cfg(feature = "net")]
    pub(crate) fn has_mail(&self) -> bool {
        !self.inbox.is_empty()
    }
}

impl<N: Node> Wake for Mailbox<N> {
    fn wake(self: Arc<Self>) {
        let _ = self.send(Mail::Wake);
    }
}

impl<N: Node> Clone for Mailbox<N> {
    fn clone(&self) -> Self {
        let Self { place, inbox, scheduler, is_quiet } = self;
        let (inbox, scheduler) = (inbox.clone(), Arc::clone(scheduler));
        Self { place: *place, inbox, scheduler, is_quiet: *is_quiet }
    }
}

/// Allocates ids for requests that have a [`ReplyTo`]. It uses the upper half of the id space, to avoid the ids of
/// polled requests.
#[derive(Default)]
pub(crate) struct RequestIds(AtomicU64);

impl RequestIds {
    const FIRST: RequestId = RequestId::new((RequestId::CLIENT_MAX >> 1) + 1, 0);

    /// Reserves `count` consecutive ids and returns the first.
    fn next(&self, count: usize) -> RequestId {
        Self::FIRST.after(self.0.fetch_add(count as u64, Ordering::Relaxed))
    }
}

/// An in-process [`Port`]. Requests go directly into the nodes' inboxes, and the worker threads complete the replies.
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
        let refusal = self.shared.notices[index].refusal().map(|it| it.to_string());
        refusal.or_else(|| self.shared.mailboxes[index].obstacle())
    }
}

/// The in-process transport from a node to its peers. Messages go directly into the peers' inboxes, subject to link
/// faults.
pub(super) struct PeerMailboxes<N: Node> {
    pub(super) from: NodeId,
    pub(super) index: usize,
    pub(super) members: Members,
    pub(super) peers: Vec<Mailbox<N>>,
    pub(super) links: Arc<Links>,
    /// The channel to the polling thread.
    pub(super) polled: Sender<Answers<N::Response>>,
    pub(super) rng: Rng,
}

impl<N: Node> PeerMailboxes<N> {
    fn deliver(&self, to: usize, body: N::Message, delay: Duration) {
        let due = (!delay.is_zero()).then(|| platform::now() + delay);
        // Messages to a peer that has stopped are dropped.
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

    fn answer_polled(&mut self, answers: Answers<N::Response>) {
        let _ = self.polled.send(answers);
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestId, RequestIds};

    #[test]
    fn request_ids_for_callbacks_do_not_collide_with_ids_for_polled_requests() {
        let last = RequestId::new(7, RequestId::COUNT_MAX);
        assert!(last.following().take(2).eq([last, RequestId::new(8, 0)]));
        let polled_for = RequestId::new(RequestId::CLIENT_MAX / 2, RequestId::COUNT_MAX);
        assert_eq!(RequestIds::default().next(1), polled_for.after(1));
    }
}
