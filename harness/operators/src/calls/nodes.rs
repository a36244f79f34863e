//! A port whose nodes react to each attempt at random, and record it.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use cluster::call::RetryDecision;
use cluster::{
    Access, Boot, CorruptRecords, EffectsOf, InputOf, InvalidConfig, Members, NoAnswer, Node,
    NodeId, Now, Port, Redirect, ReplyTo, Rng, Standing, Timestamp, TooLong,
};
use platform::sync::lock;

/// The time after which an idempotent call tries another node. Each node responds much sooner or much later.
pub(super) const SILENCE: Duration = Duration::from_millis(250);
/// The reason that the port gives for each unreachable node.
pub(super) const OBSTACLE: &str = "the cable is cut";

/// The types of the protocol. No such node exists.
pub(super) enum Scripted {}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Request {
    pub(super) is_read: bool,
}

/// A response for each [`RetryDecision`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// The attempt with this index has taken effect.
    Served(usize),
    NotLeader(Option<NodeId>),
    Busy,
    Invalid,
    Outdated,
    Doubtful,
}

pub(super) fn decide(response: &Response) -> RetryDecision {
    match response {
        Response::Served(_) | Response::NotLeader(_) => {
            RetryDecision::by_redirection::<Scripted>(response)
        }
        Response::Busy => RetryDecision::Fallback(()),
        Response::Invalid => RetryDecision::Refused(()),
        Response::Outdated => RetryDecision::Again,
        Response::Doubtful => RetryDecision::Unknown,
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) node: NodeId,
    pub(super) sent: Instant,
    /// `None` if the node never responds.
    pub(super) outcome: Option<Result<Response, NoAnswer>>,
    /// Whether the outcome takes longer than [`SILENCE`].
    pub(super) is_slow: bool,
    /// The time at which the outcome reached the call, if it did so before the call ended.
    pub(super) delivered: Option<Instant>,
}

/// The reaction of a node to an attempt.
#[derive(Clone, Copy)]
enum Kind {
    Serves,
    ServesLate,
    Hangs,
    Redirects,
    Ends(Result<Response, NoAnswer>),
}

impl Kind {
    const ALL: &[Self] = &[
        Self::Serves,
        Self::ServesLate,
        Self::Hangs,
        Self::Redirects,
        Self::Ends(Ok(Response::NotLeader(None))),
        Self::Ends(Ok(Response::Busy)),
        Self::Ends(Ok(Response::Invalid)),
        Self::Ends(Ok(Response::Outdated)),
        Self::Ends(Ok(Response::Doubtful)),
        Self::Ends(Err(NoAnswer::Lost)),
        Self::Ends(Err(NoAnswer::Unreachable)),
        Self::Ends(Err(NoAnswer::TooLong(TooLong::Request { bytes: 2, limit: 1 }))),
        Self::Ends(Err(NoAnswer::TooLong(TooLong::Answer { bytes: 2, limit: 1 }))),
    ];
}

pub(super) struct Nodes {
    members: Vec<NodeId>,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    rng: Rng,
    /// The kinds of outcomes that the current call may meet. With few of them, it repeats each one often.
    kinds: Vec<Kind>,
    /// The nodes that refuse this client.
    refusing: Vec<NodeId>,
    pub(super) attempts: Vec<Attempt>,
    /// The attempts without an outcome yet, each with its index and the time at which it is due.
    pending: Vec<(usize, Option<Instant>, ReplyTo<Response>)>,
}

impl Nodes {
    pub(super) fn new(mut rng: Rng) -> Self {
        let members = [2, 3, 5, 8, 13].map(NodeId::new)[..[1, 2, 3, 3, 5][rng.index(5)]].to_vec();
        let (kinds, refusing, attempts, pending) = Default::default();
        Self { members, state: Mutex::new(State { rng, kinds, refusing, attempts, pending }) }
    }

    /// Draws the behavior of the nodes for the next call.
    pub(super) fn reset(&self) {
        drop(self.take_pending());
        let State { rng, kinds, refusing, .. } = &mut *lock(&self.state);
        *kinds = (0..=rng.below(6)).map(|_| Kind::ALL[rng.index(Kind::ALL.len())]).collect();
        let count = if rng.below(8) == 0 { rng.index(self.members.len()) + 1 } else { 0 };
        *refusing = self.members[..count].to_vec();
    }

    /// Makes all nodes serve further attempts at once, or never respond.
    pub(super) fn force(&self, responds: bool) {
        let state = &mut *lock(&self.state);
        (state.kinds, state.refusing) =
            (vec![if responds { Kind::Serves } else { Kind::Hangs }], Vec::new());
    }

    fn take_pending(&self) -> Vec<(usize, Option<Instant>, ReplyTo<Response>)> {
        std::mem::take(&mut lock(&self.state).pending)
    }

    /// Delivers one outcome that is due.
    pub(super) fn deliver_next(&self) {
        let (now, mut state) = (platform::now(), lock(&self.state));
        let is_due = |it: &(_, Option<Instant>, _)| it.1.is_some_and(|due| due <= now);
        let Some(place) = state.pending.iter().position(is_due) else { return };
        let (index, _, reply) = state.pending.remove(place);
        state.attempts[index].delivered = Some(now);
        let outcome = state.attempts[index].outcome;
        drop(state);
        reply.complete(outcome.expect("only an outcome is due"));
    }

    /// Rejects all pending attempts, which would make a running call retry.
    pub(super) fn deliver_all(&self) {
        self.take_pending().into_iter().for_each(|it| it.2.complete(Ok(Response::NotLeader(None))));
    }
}

impl Port<Scripted> for Nodes {
    fn members(&self) -> &[NodeId] {
        &self.members
    }

    fn submit(&self, node: NodeId, _: Request, reply: ReplyTo<Response>) {
        let (sent, mut guard) = (platform::now(), lock(&self.state));
        let State { rng, kinds, refusing, attempts, pending } = &mut *guard;
        let (index, kind) = (attempts.len(), kinds[rng.index(kinds.len())]);
        let kind =
            if refusing.contains(&node) { Kind::Ends(Err(NoAnswer::Unreachable)) } else { kind };
        let outcome = match kind {
            Kind::Serves | Kind::ServesLate => Some(Ok(Response::Served(index))),
            Kind::Hangs => None,
            Kind::Redirects => Some(Ok(Response::NotLeader(rng.pick(&self.members).copied()))),
            Kind::Ends(outcome) => Some(outcome),
        };
        let is_slow = matches!(kind, Kind::ServesLate | Kind::Hangs);
        let delay = rng.span(if is_slow {
            2 * SILENCE..=6 * SILENCE
        } else {
            Duration::ZERO..=SILENCE / 25
        });
        attempts.push(Attempt { node, sent, outcome, is_slow, delivered: None });
        // A real port reports an unreachable node before it returns.
        if outcome == Some(Err(NoAnswer::Unreachable)) {
            attempts[index].delivered = Some(sent);
            drop(guard);
            return reply.complete(Err(NoAnswer::Unreachable));
        }
        pending.push((index, outcome.map(|_| sent + delay), reply));
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        self.is_refused(node).then(|| OBSTACLE.to_owned())
    }

    fn is_refused(&self, node: NodeId) -> bool {
        lock(&self.state).refusing.contains(&node)
    }
}

impl Node for Scripted {
    type Config = ();
    type Request = Request;
    type Response = Response;
    type Message = ();
    type Record = ();
    type Event = ();

    fn validate((): &(), _: &Members) -> Result<(), InvalidConfig> {
        Ok(())
    }

    fn boot((): &(), _: Boot<()>, _: &mut EffectsOf<Self>) -> Result<Self, CorruptRecords> {
        unreachable!("the port responds in place of the nodes")
    }

    fn handle(&mut self, _: Now, _: InputOf<Self>, _: &mut EffectsOf<Self>) {
        match *self {}
    }

    fn deadline(&self) -> Option<Timestamp> {
        match *self {}
    }

    fn standing(&self, _: Now) -> Standing {
        match *self {}
    }

    fn access(request: &Request) -> Access {
        if request.is_read { Access::Read } else { Access::Write }
    }

    fn redirect(response: &Response) -> Option<Redirect> {
        if let Response::NotLeader(to) = *response { Some(Redirect { to }) } else { None }
    }
}
