//! Native clients, which use a pattern's own request types and check the replies themselves.
//!
//! The suite's generic clients send only the operations that all implementations support, one at a time and with short
//! timeouts. A native client covers the rest of the API. It sends every kind of request, with varied parameters,
//! concurrently and sometimes in duplicate, and waits for the final result of each. Native clients run only in the
//! simulator, where they can inspect the nodes.

pub(crate) mod bully;
pub(crate) mod dlock;
mod download;
pub(crate) mod handover;
pub(crate) mod quorum;
pub(crate) mod raft;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Cluster, Completion, NoAnswer, Node, NodeId, RequestId, Rng, Timestamp, TooLong};

use crate::checkers::guarantee::{Guarantee, Violation};

/// The delay between two new requests. The client does not wait for the reply to the first.
const THINK: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(50);
/// The delay before retrying a request that a node could not serve.
const BACKOFF: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(40);
/// The time after which a request is not retried again.
const RETRY_PERIOD: Duration = Duration::from_secs(3);
/// The probability, in parts per million, that an idempotent request is sent twice at once.
const TWICE_PPM: u32 = 150_000;

/// A client that uses the request and response types of `N`.
pub trait NativeClient<N: Node>: Send {
    /// Returns the next request to send, if any.
    fn next(&mut self, sim: &Sim<N>, rng: &mut Rng) -> Option<Question<N::Request>>;

    /// Handles the end of a request.
    ///
    /// # Errors
    /// Returns the violation that the response reveals.
    fn heard(&mut self, sim: &Sim<N>, end: Ended<N::Response>) -> Result<(), Violation>;

    /// Returns `true` if `response` is inconclusive and the request may be retried.
    fn may_ask_again(&self, _response: &N::Response) -> bool {
        false
    }

    /// Notifies the client that a disk was damaged or wiped, or will be.
    fn note_lost_disk(&mut self) {}

    /// Notifies the client that all faults are healed, so that it sends its closing requests.
    fn finish(&mut self);

    /// Returns `true` if the client has no closing requests left.
    fn finished(&self) -> bool;
}

/// A native client's request, with its retry policy.
#[derive(Clone, Debug)]
pub struct Question<Q> {
    /// An id that is unique among the client's requests.
    pub number: u64,
    /// The request to send.
    pub request: Q,
    /// The target node, or `None` for a random node.
    pub node: Option<NodeId>,
    /// Whether the request is idempotent.
    pub repeats: bool,
    /// Whether the request is retried when a node redirects it.
    pub insists: bool,
    /// Whether the request is resent periodically while the reply is pending.
    pub nags: bool,
}

impl<Q> Question<Q> {
    /// Creates an idempotent request that is retried until it gets a reply.
    pub fn new(number: u64, request: Q) -> Self {
        Self { number, request, node: None, repeats: true, insists: true, nags: false }
    }

    /// Marks the request as not idempotent.
    #[must_use]
    pub fn once(self) -> Self {
        Self { repeats: false, ..self }
    }

    /// Converts the request to the type of a node that also serves other requests.
    fn widen<R: From<Q>>(self) -> Question<R> {
        let Self { number, request, node, repeats, insists, nags } = self;
        Question { number, request: request.into(), node, repeats, insists, nags }
    }
}

/// The result of a request.
#[derive(Clone, Debug)]
pub struct Ended<P> {
    /// The request's id.
    pub number: u64,
    /// The node that replied, or that received the last copy.
    pub node: NodeId,
    /// The time at which the first copy was sent.
    pub first_asked: Timestamp,
    /// The time at which the copy that got the reply was sent.
    pub asked: Timestamp,
    /// The number of copies that may have taken effect.
    pub copies: u32,
    /// The response, or `None` if the outcome is unknown.
    pub response: Option<P>,
}

impl<P> Ended<P> {
    /// Converts the response, if there is one.
    fn and_then<R>(self, convert: impl FnOnce(P) -> Option<R>) -> Ended<R> {
        let Self { number, node, first_asked, asked, copies, response } = self;
        Ended { number, node, first_asked, asked, copies, response: response.and_then(convert) }
    }
}

fn broken(guarantee: Guarantee, what: String) -> Result<(), Violation> {
    Err(Violation::new(guarantee, what))
}

/// A native client and its pending requests.
pub(crate) struct Native<N: Node> {
    client: Box<dyn NativeClient<N>>,
    rng: Rng,
    next: Timestamp,
    open: BTreeMap<u64, Open<N::Request>>,
    /// The copies in flight, each with its request id, target node and send time.
    sent: BTreeMap<RequestId, (u64, NodeId, Timestamp)>,
    /// The scheduled retries, each with its time and request id.
    retries: BTreeSet<(Timestamp, u64)>,
}

/// A pending request.
struct Open<Q> {
    question: Question<Q>,
    first_asked: Timestamp,
    copies: u32,
    /// The number of copies in flight.
    awaited: u32,
    /// The target of the next retry, if a node sent a redirect.
    redirected: Option<NodeId>,
    /// Whether a copy may have taken effect without the client knowing.
    loose: bool,
}

impl<N: Node> Native<N> {
    pub(crate) fn new(client: Box<dyn NativeClient<N>>, seed: u64) -> Self {
        Self {
            client,
            rng: Rng::from_seed(seed),
            next: Timestamp::ZERO,
            open: BTreeMap::new(),
            sent: BTreeMap::new(),
            retries: BTreeSet::new(),
        }
    }

    /// Returns the time at which to call `act` next.
    pub(crate) fn wake(&self) -> Timestamp {
        self.retries.first().map_or(self.next, |(at, _)| self.next.min(*at))
    }

    pub(crate) fn awaits(&self, request: RequestId) -> bool {
        self.sent.contains_key(&request)
    }

    pub(crate) fn finished(&self) -> bool {
        self.client.finished()
    }

    /// Sends the retries that are due, and a new request if one is due. Calls `asked` with each new request.
    pub(crate) fn act(&mut self, sim: &mut Sim<N>, mut asked: impl FnMut(&N::Request)) {
        let now = sim.now();
        while let Some(&(at, number)) = self.retries.first().filter(|(at, _)| *at <= now) {
            self.retries.remove(&(at, number));
            self.ask(sim, number);
        }
        if now < self.next {
            return;
        }
        self.next = now + self.rng.span(THINK);
        let Some(question) = self.client.next(sim, &mut self.rng) else { return };
        asked(&question.request);
        let (number, repeats) = (question.number, question.repeats);
        let (copies, awaited, redirected, loose) = (0, 0, None, false);
        let open = Open { question, first_asked: now, copies, awaited, redirected, loose };
        self.open.insert(number, open);
        self.ask(sim, number);
        if repeats && self.rng.chance(TWICE_PPM) {
            self.ask(sim, number);
        }
    }

    /// Sends another copy of a request, if the request is still pending.
    fn ask(&mut self, sim: &mut Sim<N>, number: u64) {
        let Some(open) = self.open.get_mut(&number) else { return };
        let now = sim.now();
        let any = *self.rng.pick(sim.members()).expect("a cluster has members");
        let node = open.redirected.take().or(open.question.node).unwrap_or(any);
        open.copies += 1;
        open.awaited += 1;
        if open.question.nags {
            self.retries.insert((now + RETRY_PERIOD / 10, number));
        }
        let request = sim.submit(node, open.question.request.clone());
        self.sent.insert(request, (number, node, now));
    }

    /// Handles a node's reply, or a failure reported by the simulator.
    pub(crate) fn answered(
        &mut self,
        sim: &Sim<N>,
        completion: Completion<N::Response>,
    ) -> Result<(), Violation> {
        let Some((number, node, asked)) = self.sent.remove(&completion.request) else {
            return Ok(());
        };
        // Ignore the reply if another copy has already completed the request.
        let Some(open) = self.open.get_mut(&number) else { return Ok(()) };
        open.awaited -= 1;
        let Question { repeats, insists, .. } = open.question;
        let is_late = sim.now().since(open.first_asked) > RETRY_PERIOD;
        let mut response = None;
        let should_retry = match completion.outcome {
            Ok(answer) => {
                let redirect = N::redirect(&answer);
                let in_doubt = redirect.is_none() && repeats && self.client.may_ask_again(&answer);
                open.loose |= in_doubt;
                open.redirected = redirect.and_then(|redirect| redirect.to);
                open.copies -= u32::from(redirect.is_some());
                // A redirect is not conclusive if another copy may have taken effect.
                response = (!in_doubt && (redirect.is_none() || !open.loose)).then_some(answer);
                redirect.is_some() && insists || in_doubt
            }
            Err(NoAnswer::Unreachable | NoAnswer::TooLong(TooLong::Request { .. })) => {
                open.copies -= 1;
                true
            }
            Err(NoAnswer::Lost | NoAnswer::TooLong(TooLong::Answer { .. })) => {
                open.loose = true;
                repeats
            }
        };
        if should_retry && (open.awaited > 0 || !is_late) {
            if open.awaited == 0 {
                self.retries.insert((sim.now() + self.rng.span(BACKOFF), number));
            }
            return Ok(());
        }
        self.end(sim, number, node, asked, response)
    }

    fn end(
        &mut self,
        sim: &Sim<N>,
        number: u64,
        node: NodeId,
        asked: Timestamp,
        response: Option<N::Response>,
    ) -> Result<(), Violation> {
        let Some(Open { first_asked, copies, .. }) = self.open.remove(&number) else {
            return Ok(());
        };
        self.client.heard(sim, Ended { number, node, first_asked, asked, copies, response })
    }

    pub(crate) fn note_lost_disk(&mut self) {
        self.client.note_lost_disk();
    }

    /// Ends all pending requests with an unknown outcome and starts the client's closing requests. Called after
    /// healing.
    pub(crate) fn finish(&mut self, sim: &Sim<N>) -> Result<(), Violation> {
        let now = sim.now();
        let open: Vec<u64> = self.open.keys().copied().collect();
        let mut result = Ok(());
        for number in open {
            result = result.and(self.end(sim, number, sim.members()[0], now, None));
        }
        self.client.finish();
        self.next = now;
        result
    }
}
