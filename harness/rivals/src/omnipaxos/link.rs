//! Reliable sessions over datagrams. Messages ("letters") between two nodes arrive in order and exactly once, or the
//! session ends and both nodes are notified.
//!
//! Each endpoint has a random id, and draws a new id whenever it abandons a session. An endpoint without a session
//! sends `Hello` with its id. The receiver records that id and replies `Welcome` with both ids. The pair of ids
//! identifies the session. Every packet of the session carries both ids, so a delayed packet from another session is
//! never accepted.
//!
//! ```text
//!   a1                          b1
//!    │── Hello a1 ─────────────▶│   the session (a1, b1) begins at b1
//!    │◀──────── Welcome b1→a1 ──│   and at a1
//!    │── Data a1→b1 #0 #1 ─────▶│
//!    │◀──────── Data b1→a1 #0 ──│   with the acknowledgement of #0 #1
//! ```
//!
//! Unacknowledged messages are retransmitted. If no acknowledgement arrives within the timeout, the endpoint discards
//! its queued messages and takes a new id, a2. Its next `Hello` ends the session at b1 too. The `Hello` of a restarted
//! endpoint has the same effect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster::{NodeId, Rng, Timestamp};

/// The retransmission interval.
const RESEND: Duration = Duration::from_millis(20);
/// The time without an acknowledgement after which a session is abandoned.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// The id of one endpoint of a session.
type End = u64;

/// A datagram.
#[derive(Clone, Debug)]
pub enum Packet<L> {
    /// Requests a session. The receiver replies with [`Packet::Welcome`].
    Hello {
        /// The sender's endpoint id.
        from: End,
    },
    /// Confirms a session.
    Welcome {
        /// The sender's endpoint id.
        from: End,
        /// The receiver's endpoint id.
        to: End,
    },
    /// Carries messages of a session. The receiver replies with an acknowledgement, which may also carry messages.
    Data {
        /// The sender's endpoint id.
        from: End,
        /// The receiver's endpoint id.
        to: End,
        /// The sequence number of the first message in `letters`.
        first: u64,
        /// The messages. Empty if the packet is only an acknowledgement.
        letters: Vec<Arc<L>>,
        /// The cumulative acknowledgement: the next sequence number that the sender expects to receive.
        next: u64,
    },
    /// Rejects a packet that was addressed to an unknown or obsolete endpoint id. The receiver does not reply.
    Stranger {
        /// The rejected endpoint id.
        to: End,
    },
}

/// An event that results from receiving a packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Arrival<L> {
    /// A message, delivered in order.
    Letter(L),
    /// A new session has replaced the previous session. Messages in either direction may have been lost. All later
    /// messages were sent in the new session.
    Reconnected,
}

/// All links of one node.
pub struct Links<L> {
    rng: Rng,
    links: BTreeMap<NodeId, Link<L>>,
    /// The replies to send in the next flush.
    replies: Vec<(NodeId, Packet<L>)>,
}

/// The local endpoint of the link to one peer, with or without an established session.
struct Link<L> {
    /// The id of this endpoint.
    local: End,
    /// The id of the remote endpoint, once known.
    remote: Option<End>,
    /// The remote ids that were superseded while this endpoint had its current id. Their sessions have ended.
    replaced: BTreeSet<End>,
    /// All remote ids seen so far. A `Hello` from any of them cannot start a new session.
    known: BTreeSet<End>,
    /// Whether a session has ended or messages were discarded since the last session began.
    broken: bool,
    out: Outgoing<L>,
    incoming: Incoming<L>,
    /// The time at which to retransmit the `Hello` or the unacknowledged messages.
    resend_at: Timestamp,
    /// The time of the last acknowledgement, or the time at which this endpoint began to wait for the peer.
    heard_at: Timestamp,
}

/// The sending half of a session.
///
/// Invariant: `sent <= queue.len()`, and no message is sent outside a session.
struct Outgoing<L> {
    /// The sequence number of the first message in `queue`. All earlier messages are acknowledged.
    base: u64,
    queue: VecDeque<Arc<L>>,
    sent: usize,
}

/// The receiving half of a session.
struct Incoming<L> {
    next: u64,
    /// The messages that arrived out of order, by sequence number.
    early: BTreeMap<u64, Arc<L>>,
    owes_ack: bool,
}

impl<L> Outgoing<L> {
    fn new() -> Self {
        Self { base: 0, queue: VecDeque::new(), sent: 0 }
    }

    /// Processes a cumulative acknowledgement. Returns `true` if any message was newly acknowledged.
    fn acknowledged(&mut self, next: u64) -> bool {
        let count = next.checked_sub(self.base).and_then(|count| usize::try_from(count).ok());
        let Some(count) = count.filter(|&count| 0 < count && count <= self.sent) else {
            return false;
        };
        self.queue.drain(..count);
        self.sent -= count;
        self.base = next;
        true
    }
}

impl<L> Incoming<L> {
    fn new() -> Self {
        Self { next: 0, early: BTreeMap::new(), owes_ack: false }
    }
}

impl<L: Clone> Incoming<L> {
    fn take(&mut self, first: u64, letters: Vec<Arc<L>>, arrivals: &mut Vec<Arrival<L>>) {
        self.owes_ack |= !letters.is_empty();
        for (number, letter) in (first..).zip(letters) {
            if number >= self.next {
                self.early.entry(number).or_insert(letter);
            }
        }
        while let Some(letter) = self.early.remove(&self.next) {
            self.next += 1;
            arrivals.push(Arrival::Letter(Arc::unwrap_or_clone(letter)));
        }
    }
}

impl<L> Link<L> {
    fn new(now: Timestamp, rng: &mut Rng) -> Self {
        Self {
            local: rng.next(),
            remote: None,
            replaced: BTreeSet::new(),
            known: BTreeSet::new(),
            broken: false,
            out: Outgoing::new(),
            incoming: Incoming::new(),
            resend_at: now,
            heard_at: now,
        }
    }

    /// Ends the session and discards the messages in flight.
    fn end(&mut self) {
        self.broken |= self.remote.is_some() || !self.out.queue.is_empty();
        self.out = Outgoing::new();
        self.incoming = Incoming::new();
    }

    /// Abandons the session and draws a new endpoint id.
    fn abandon(&mut self, now: Timestamp, rng: &mut Rng) {
        self.end();
        self.local = rng.next();
        self.remote = None;
        self.replaced.clear();
        self.resend_at = now;
        self.heard_at = now;
    }

    /// Records `remote` as the remote endpoint, and ends any session with a different remote endpoint.
    fn establish(&mut self, now: Timestamp, remote: End, arrivals: &mut Vec<Arrival<L>>) {
        if self.remote == Some(remote) {
            return;
        }
        if let Some(other) = self.remote {
            self.end();
            self.replaced.insert(other);
        }
        self.remote = Some(remote);
        self.known.insert(remote);
        self.heard_at = now;
        if std::mem::take(&mut self.broken) {
            arrivals.push(Arrival::Reconnected);
        }
    }

    /// Returns `true` if a packet with these endpoint ids belongs to the current session or starts a new session.
    fn accepts(&self, from: End, to: End) -> bool {
        to == self.local && !self.replaced.contains(&from)
    }

    /// Returns `true` if this endpoint is waiting for a `Welcome` or an acknowledgement.
    fn waits(&self) -> bool {
        self.remote.is_none() || self.out.sent > 0
    }

    /// Returns the packet that is due at `now`, if any.
    fn packet(&mut self, now: Timestamp) -> Option<Packet<L>> {
        let from = self.local;
        let Some(to) = self.remote else {
            return (now >= self.resend_at).then(|| {
                self.resend_at = now + RESEND;
                Packet::Hello { from }
            });
        };
        let out = &mut self.out;
        let again = out.sent > 0 && now >= self.resend_at;
        if !again && out.sent == out.queue.len() && !self.incoming.owes_ack {
            return None;
        }
        if out.sent == 0 {
            // No acknowledgement was expected while the link was idle, so restart the timeout.
            self.heard_at = now;
        }
        let skip = if again { 0 } else { out.sent };
        if skip == 0 {
            self.resend_at = now + RESEND;
        }
        out.sent = out.queue.len();
        self.incoming.owes_ack = false;
        let letters = out.queue.range(skip..).cloned().collect();
        let first = out.base + skip as u64;
        Some(Packet::Data { from, to, first, letters, next: self.incoming.next })
    }
}

impl<L: Clone> Links<L> {
    /// Creates links to `peers`. No session is established yet.
    pub fn new(now: Timestamp, peers: impl Iterator<Item = NodeId>, mut rng: Rng) -> Self {
        let links = peers.map(|peer| (peer, Link::new(now, &mut rng))).collect();
        Self { rng, links, replies: Vec::new() }
    }

    /// Queues `letter` for `peer` until the next flush. A message to an unknown peer is dropped.
    pub fn post(&mut self, peer: NodeId, letter: L) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.out.queue.push_back(Arc::new(letter));
        }
    }

    /// Handles a packet and returns the resulting events. A packet from an unknown peer is ignored.
    pub fn receive(&mut self, now: Timestamp, peer: NodeId, packet: Packet<L>) -> Vec<Arrival<L>> {
        let mut arrivals = Vec::new();
        let Some(link) = self.links.get_mut(&peer) else { return arrivals };
        match packet {
            Packet::Hello { from } => {
                if link.remote == Some(from) || !link.known.contains(&from) {
                    link.establish(now, from, &mut arrivals);
                    self.replies.push((peer, Packet::Welcome { from: link.local, to: from }));
                }
            }
            Packet::Welcome { from, to } => {
                if link.accepts(from, to) {
                    link.establish(now, from, &mut arrivals);
                }
            }
            Packet::Data { from, to, first, letters, next } => {
                if link.accepts(from, to) {
                    link.establish(now, from, &mut arrivals);
                    link.incoming.take(first, letters, &mut arrivals);
                    if link.out.acknowledged(next) {
                        link.heard_at = now;
                        link.resend_at = now + RESEND;
                    }
                } else if to != link.local {
                    self.replies.push((peer, Packet::Stranger { to }));
                }
            }
            Packet::Stranger { to } => {
                if link.remote == Some(to) {
                    link.abandon(now, &mut self.rng);
                }
            }
        }
        arrivals
    }

    /// Sends all packets that are due at `now`.
    pub fn flush(&mut self, now: Timestamp, mut send: impl FnMut(NodeId, Packet<L>)) {
        for (peer, reply) in self.replies.drain(..) {
            send(peer, reply);
        }
        for (&peer, link) in &mut self.links {
            if link.waits() && now >= link.heard_at + SESSION_TIMEOUT && now >= link.resend_at {
                link.abandon(now, &mut self.rng);
            }
            if let Some(packet) = link.packet(now) {
                send(peer, packet);
            }
        }
    }

    /// Returns the time of the next required flush, assuming that no packet arrives earlier.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.links.values().filter(|link| link.waits()).map(|link| link.resend_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);

    /// Two endpoints and the packets in flight between them.
    struct Wire {
        now: Timestamp,
        ends: [Links<u32>; 2],
        /// The packets in flight, each with its arrival time and the index of its receiver.
        in_flight: Vec<(Timestamp, usize, Packet<u32>)>,
        heard: [Vec<Arrival<u32>>; 2],
        rng: Rng,
        loss_ppm: u32,
    }

    impl Wire {
        fn new(seed: u64, loss_ppm: u32) -> Self {
            let mut rng = Rng::from_seed(seed);
            let now = Timestamp::from_millis(1);
            let ends = [
                Links::new(now, std::iter::once(TWO), rng.fork(1)),
                Links::new(now, std::iter::once(ONE), rng.fork(2)),
            ];
            Self { now, ends, in_flight: vec![], heard: [vec![], vec![]], rng, loss_ppm }
        }

        /// Advances time by one millisecond.
        fn step(&mut self) {
            self.now += Duration::from_millis(1);
            let now = self.now;
            for (_, to, packet) in self.in_flight.extract_if(.., |(at, ..)| *at <= now) {
                let from = [ONE, TWO][1 - to];
                let arrivals = self.ends[to].receive(now, from, packet);
                self.heard[to].extend(arrivals);
            }
            for from in [0, 1] {
                let (rng, in_flight) = (&mut self.rng, &mut self.in_flight);
                let loss_ppm = self.loss_ppm;
                self.ends[from].flush(now, |_, packet| {
                    for _ in 0..=rng.below(2) {
                        if !rng.chance(loss_ppm) {
                            let delay = Duration::from_millis(rng.within(0..=30));
                            in_flight.push((now + delay, 1 - from, packet.clone()));
                        }
                    }
                });
            }
        }

        fn advance(&mut self, millis: u32) {
            (0..millis).for_each(|_| self.step());
        }

        /// Sends a message in each direction, and advances time by one millisecond.
        fn exchange(&mut self, to_two: u32, to_one: u32) {
            self.ends[0].post(TWO, to_two);
            self.ends[1].post(ONE, to_one);
            self.step();
        }

        fn letters(&self, end: usize) -> Vec<u32> {
            let letter = |arrival: &Arrival<u32>| match arrival {
                Arrival::Letter(letter) => Some(*letter),
                Arrival::Reconnected => None,
            };
            self.heard[end].iter().filter_map(letter).collect()
        }
    }

    #[test]
    fn messages_arrive_once_and_in_order_over_a_lossy_link() {
        for seed in 0..50 {
            let mut wire = Wire::new(seed, 200_000);
            for number in 0..200 {
                wire.exchange(number, number + 1_000);
            }
            wire.advance(2_000);
            assert_eq!(wire.letters(1), Vec::from_iter(0..200), "seed {seed}");
            assert_eq!(wire.letters(0), Vec::from_iter(1_000..1_200), "seed {seed}");
            assert!(!wire.heard[0].contains(&Arrival::Reconnected), "seed {seed}");
        }
    }

    #[test]
    fn endpoint_restart_ends_the_session_and_notifies_the_peer() {
        for seed in 0..50 {
            let mut wire = Wire::new(seed, 100_000);
            for number in 0..100 {
                wire.exchange(number, number);
            }
            // Restart the second endpoint while packets of its previous incarnation are in flight.
            let rng = wire.rng.fork(3);
            wire.ends[1] = Links::new(wire.now, std::iter::once(ONE), rng);
            wire.heard = [vec![], vec![]];
            wire.advance(200);
            assert!(wire.heard[0].contains(&Arrival::Reconnected), "seed {seed}");
            let before = wire.letters(1).len();
            wire.ends[0].post(TWO, 777);
            wire.advance(500);
            let after = wire.letters(1);
            assert_eq!(after[before..], [777], "seed {seed}: {after:?}");
            // No message that was sent to the previous incarnation is delivered again.
            assert!(after.is_sorted(), "seed {seed}: {after:?}");
        }
    }

    /// After any sequence of restarts, and despite stale packets in flight, the endpoints establish a stable session.
    #[test]
    fn endpoints_reconnect_after_repeated_restarts() {
        for seed in 0..50 {
            let mut wire = Wire::new(seed, 300_000);
            for turn in 0..20 {
                let (place, peer) = [(0, TWO), (1, ONE)][wire.rng.index(2)];
                let rng = wire.rng.fork(turn);
                wire.ends[place] = Links::new(wire.now, std::iter::once(peer), rng);
                for _ in 0..wire.rng.below(60) {
                    wire.exchange(0, 0);
                }
            }
            wire.advance(500);
            wire.heard = [vec![], vec![]];
            for number in 0..100 {
                wire.exchange(number, number);
            }
            wire.advance(2_000);
            let all = Vec::from_iter((0..100).map(Arrival::Letter));
            assert_eq!(wire.heard, [all.clone(), all], "seed {seed}");
        }
    }

    #[test]
    fn unacknowledged_session_times_out_and_drops_its_messages() {
        let mut wire = Wire::new(7, 0);
        wire.advance(100);
        wire.loss_ppm = 1_000_000;
        for number in 0..3_000 {
            wire.ends[0].post(TWO, number);
            wire.step();
        }
        wire.loss_ppm = 0;
        wire.advance(200);
        assert!(wire.heard[0].contains(&Arrival::Reconnected));
        assert!(wire.heard[1].contains(&Arrival::Reconnected));
        let letters = wire.letters(1);
        assert!(letters.len() < 2_000 && letters.is_sorted(), "{} letters", letters.len());
    }
}
