//! Native clients: they speak their pattern's own language, and judge what they are answered.
//!
//! The suite's other clients ask what every implementation can be asked, one thing at a time, and soon give up. A
//! native client asks the rest: every request that there is, with settings of its own, several at a time, some of them
//! twice. It waits for the last word on each. Native clients live in the simulated world, where they may look into the
//! nodes.

pub(crate) mod bully;
pub(crate) mod dlock;
pub(crate) mod handover;
pub(crate) mod quorum;
pub(crate) mod raft;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Cluster, Completion, NoAnswer, Node, NodeId, RequestId, Rng, Timestamp, TooLong};

use crate::checkers::guarantee::Violation;

/// How long it thinks between two questions: it does not wait for the answer of the first.
const THINK: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(50);
/// How long before it asks again where a node could not answer.
const BACKOFF: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(40);
/// How long it asks again for one answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often a question goes to two nodes at once, of those that may.
const TWICE_PPM: u32 = 150_000;

/// A client that speaks the language of `N`.
pub trait NativeClient<N: Node>: Send {
    /// What it asks next, if anything.
    fn next(&mut self, sim: &Sim<N>, rng: &mut Rng) -> Option<Question<N::Request>>;

    /// A question has come to an end.
    ///
    /// # Errors
    /// What the answer shows broken.
    fn heard(&mut self, sim: &Sim<N>, end: Ended<N::Response>) -> Result<(), Violation>;

    /// Whether `response` says only that the question may be asked again.
    fn may_ask_again(&self, _response: &N::Response) -> bool {
        false
    }

    /// A disk was damaged, or emptied.
    fn note_lost_disk(&mut self) {}

    /// Faults are over: from now on it asks what is left to be asked.
    fn finish(&mut self);

    /// Whether nothing is left to be asked.
    fn finished(&self) -> bool;
}

/// What a native client asks.
#[derive(Clone, Debug)]
pub struct Question<Q> {
    /// Its number, which no other question of the client has.
    pub number: u64,
    /// What is asked.
    pub request: Q,
    /// Of which node; of any if none.
    pub node: Option<NodeId>,
    /// Whether to ask twice is to ask once.
    pub repeats: bool,
    /// Whether it is asked elsewhere if a node says that it does not serve.
    pub insists: bool,
    /// Whether it is asked again and again while the answer is awaited.
    pub nags: bool,
}

impl<Q> Question<Q> {
    /// A question that may be asked twice, and is until it is answered.
    pub fn new(number: u64, request: Q) -> Self {
        Self { number, request, node: None, repeats: true, insists: true, nags: false }
    }

    /// The same, of which another copy would have another effect.
    #[must_use]
    pub fn once(self) -> Self {
        Self { repeats: false, ..self }
    }
}

/// How a question ended.
#[derive(Clone, Debug)]
pub struct Ended<P> {
    /// Which question.
    pub number: u64,
    /// Which node answered, or was asked last.
    pub node: NodeId,
    /// When it was asked first.
    pub first_asked: Timestamp,
    /// When it was asked with the copy that was answered.
    pub asked: Timestamp,
    /// How many copies may have had an effect.
    pub copies: u32,
    /// The answer; none if it is unknown what was done.
    pub response: Option<P>,
}

/// A native client, and its questions that are under way.
pub(crate) struct Native<N: Node> {
    client: Box<dyn NativeClient<N>>,
    rng: Rng,
    next: Timestamp,
    open: BTreeMap<u64, Open<N::Request>>,
    /// The copies that are not answered: of which question, at which node, since when.
    sent: BTreeMap<RequestId, (u64, NodeId, Timestamp)>,
    /// When to ask which question again.
    again: BTreeSet<(Timestamp, u64)>,
}

/// A question under way.
struct Open<Q> {
    question: Question<Q>,
    first_asked: Timestamp,
    copies: u32,
    /// How many copies may yet be answered.
    awaited: u32,
    /// Where to ask next, if a node has said so.
    redirected: Option<NodeId>,
    /// Whether some copy may have an effect that it was not told of.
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
            again: BTreeSet::new(),
        }
    }

    /// When it wants to act.
    pub(crate) fn wake(&self) -> Timestamp {
        self.again.first().map_or(self.next, |(at, _)| self.next.min(*at))
    }

    pub(crate) fn awaits(&self, request: RequestId) -> bool {
        self.sent.contains_key(&request)
    }

    pub(crate) fn finished(&self) -> bool {
        self.client.finished()
    }

    /// The time has come. `asked` is told of each request.
    pub(crate) fn act(&mut self, sim: &mut Sim<N>, mut asked: impl FnMut(&N::Request)) {
        let now = sim.now();
        while let Some(&(at, number)) = self.again.first().filter(|(at, _)| *at <= now) {
            self.again.remove(&(at, number));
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

    /// Sends one more copy of a question, if it is still open.
    fn ask(&mut self, sim: &mut Sim<N>, number: u64) {
        let Some(open) = self.open.get_mut(&number) else { return };
        let now = sim.now();
        let any = *self.rng.pick(sim.members()).expect("a cluster has members");
        let node = open.redirected.take().or(open.question.node).unwrap_or(any);
        open.copies += 1;
        open.awaited += 1;
        if open.question.nags {
            self.again.insert((now + PATIENCE / 10, number));
        }
        let request = sim.submit(node, open.question.request.clone());
        self.sent.insert(request, (number, node, now));
    }

    /// A node has answered, or the world has for it.
    pub(crate) fn answered(
        &mut self,
        sim: &Sim<N>,
        completion: Completion<N::Response>,
    ) -> Result<(), Violation> {
        let Some((number, node, asked)) = self.sent.remove(&completion.request) else {
            return Ok(());
        };
        // What another copy has brought already is no news.
        let Some(open) = self.open.get_mut(&number) else { return Ok(()) };
        open.awaited -= 1;
        let Question { repeats, insists, .. } = open.question;
        let is_late = sim.now().since(open.first_asked) > PATIENCE;
        let mut response = None;
        let goes_on = match completion.outcome {
            Ok(answer) => {
                let redirect = N::redirect(&answer);
                let in_doubt = redirect.is_none() && repeats && self.client.may_ask_again(&answer);
                open.loose |= in_doubt;
                open.redirected = redirect.and_then(|redirect| redirect.to);
                open.copies -= u32::from(redirect.is_some());
                // Another copy may have had an effect, though this one has none.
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
        if goes_on && (open.awaited > 0 || !is_late) {
            if open.awaited == 0 {
                self.again.insert((sim.now() + self.rng.span(BACKOFF), number));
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

    /// Faults are over: what is under way is given up, and the client asks what is left to be asked.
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
