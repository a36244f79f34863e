//! The queue of future events, ordered by time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;

use serde::Serialize;

use crate::{Completion, Node, NodeId, RequestId, Timestamp};

/// The sequence number of a message, unique within a run. Both deliveries of a duplicated message have the same number.
///
/// Prints as `m17`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct MessageNumber(pub u64);

impl MessageNumber {
    /// The placeholder for inputs that are not messages.
    pub(super) const NONE: Self = Self(0);
}

impl fmt::Debug for MessageNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
    }
}

pub(super) enum Event<N: Node> {
    /// A message reaches a host.
    Message { host: usize, number: MessageNumber, from: NodeId, body: N::Message },
    /// A client's request reaches a host.
    Request { host: usize, id: RequestId, body: N::Request },
    /// A host is notified that the process of `node` has exited.
    Ended { host: usize, node: NodeId },
    /// A host's disk has made its first `upto` records durable.
    Synced { host: usize, boot: u32, upto: usize },
    /// The timer that a host set for `at` fires.
    Alarm { host: usize, boot: u32, at: Timestamp },
    /// A completion reaches the client.
    Answer(Completion<N::Response>),
}

impl<N: Node> Event<N> {
    /// Returns the index of the target host, or `None` if the target is a client.
    pub(super) fn host(&self) -> Option<usize> {
        match self {
            Self::Message { host, .. }
            | Self::Request { host, .. }
            | Self::Ended { host, .. }
            | Self::Synced { host, .. }
            | Self::Alarm { host, .. } => Some(*host),
            Self::Answer(_) => None,
        }
    }

    /// Returns the message number, or `MessageNumber::NONE` if the event is not a message.
    pub(super) fn message_number(&self) -> MessageNumber {
        match self {
            Self::Message { number, .. } => *number,
            Self::Request { .. }
            | Self::Ended { .. }
            | Self::Synced { .. }
            | Self::Alarm { .. }
            | Self::Answer(_) => MessageNumber::NONE,
        }
    }

    /// Returns `true` if the event belongs to an incarnation of the host before boot number `boots`.
    #[inline]
    pub(super) fn is_stale(&self, boots: u32) -> bool {
        match self {
            Self::Synced { boot, .. } | Self::Alarm { boot, .. } => *boot != boots,
            Self::Message { .. } | Self::Request { .. } | Self::Ended { .. } | Self::Answer(_) => {
                false
            }
        }
    }
}

/// The event queue. Events with the same time are returned in insertion order.
///
/// The heap holds only small keys. The events are large, so they stay in `slots` and are not moved.
pub(super) struct Queue<N: Node> {
    heap: BinaryHeap<Reverse<Key>>,
    slots: Vec<Option<Event<N>>>,
    free: Vec<u32>,
    count: u64,
}

/// An event's due time, insertion counter and slot index, packed from the most to the least significant bits.
///
/// Packing them into a single integer makes key comparisons branch-free.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key(u128);

impl Key {
    const SLOT_BITS: u32 = 24;
    const COUNT_BITS: u32 = 40;

    fn new(at: Timestamp, count: u64, slot: u32) -> Self {
        let (at, count) = (u128::from(at.as_nanos()), u128::from(count));
        Self(at << 64 | count << Self::SLOT_BITS | u128::from(slot))
    }

    fn at(self) -> Timestamp {
        Timestamp::from_nanos((self.0 >> 64) as u64)
    }

    fn slot(self) -> usize {
        self.0 as usize & ((1 << Self::SLOT_BITS) - 1)
    }
}

impl<N: Node> Queue<N> {
    pub(super) fn new() -> Self {
        Self { heap: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), count: 0 }
    }

    #[inline]
    pub(super) fn push(&mut self, at: Timestamp, event: Event<N>) {
        if self.count >> Key::COUNT_BITS != 0 {
            self.renumber();
        }
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => self.grow(event),
        };
        self.heap.push(Reverse(Key::new(at, self.count, slot)));
        self.count += 1;
    }

    #[cold]
    fn grow(&mut self, event: Event<N>) -> u32 {
        assert!(self.slots.len() >> Key::SLOT_BITS == 0, "more than 16 million events are queued");
        self.slots.push(Some(event));
        (self.slots.len() - 1) as u32
    }

    /// Renumbers the queued events from zero. The counter overflows after about 10^12 events, which takes days.
    #[cold]
    fn renumber(&mut self) {
        let mut keys: Vec<Key> = self.heap.drain().map(|Reverse(key)| key).collect();
        keys.sort_unstable();
        self.count = 0;
        for key in keys {
            self.heap.push(Reverse(Key::new(key.at(), self.count, key.slot() as u32)));
            self.count += 1;
        }
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Event<N>> {
        let Reverse(key) = self.heap.pop()?;
        self.free.push(key.slot() as u32);
        self.slots[key.slot()].take()
    }

    /// Removes the next event if it is a message, and returns its number, sender and body.
    ///
    /// This is the fast path: most events are messages, and this method copies less than [`pop`](Self::pop).
    #[inline(always)]
    pub(super) fn pop_message(&mut self) -> Option<(MessageNumber, NodeId, N::Message)> {
        let slot = self.heap.peek()?.0.slot();
        let Some(Event::Message { .. }) = self.slots[slot] else { return None };
        self.heap.pop();
        self.free.push(slot as u32);
        match self.slots[slot].take() {
            Some(Event::Message { number, from, body, .. }) => Some((number, from, body)),
            _ => None,
        }
    }

    #[inline]
    pub(super) fn next_at(&self) -> Option<Timestamp> {
        self.heap.peek().map(|Reverse(key)| key.at())
    }

    /// Returns the next event, if it is due by `until`.
    pub(super) fn peek(&self, until: Timestamp) -> Option<&Event<N>> {
        let Reverse(key) = self.heap.peek().filter(|Reverse(key)| key.at() <= until)?;
        self.slots[key.slot()].as_ref()
    }

    /// Returns all queued events with their due times, in arbitrary order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Timestamp, &Event<N>)> {
        let event = |key: &Key| self.slots[key.slot()].as_ref().map(|it| (key.at(), it));
        self.heap.iter().filter_map(move |Reverse(key)| event(key))
    }

    /// Returns the target host of the next event, or `None` if that event is for a client or is not due at `at`.
    #[inline]
    pub(super) fn next_host(&self, at: Timestamp) -> Option<usize> {
        let Reverse(key) = self.heap.peek().filter(|Reverse(key)| key.at() == at)?;
        self.slots[key.slot()].as_ref()?.host()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Boot, CorruptRecords, EffectsOf, InputOf, InvalidConfig, Members, Now, Standing};

    struct Nothing;

    impl Node for Nothing {
        type Config = ();
        type Request = ();
        type Response = ();
        type Message = ();
        type Record = ();
        type Event = ();

        fn validate(_: &(), _: &Members) -> Result<(), InvalidConfig> {
            Ok(())
        }

        fn boot(_: &(), _: Boot<()>, _: &mut EffectsOf<Self>) -> Result<Self, CorruptRecords> {
            Ok(Self)
        }

        fn handle(&mut self, _: Now, _: InputOf<Self>, _: &mut EffectsOf<Self>) {}

        fn deadline(&self) -> Option<Timestamp> {
            None
        }

        fn standing(&self, _: Now) -> Standing {
            unreachable!("not called in this test")
        }
    }

    /// Events with the same time stay in insertion order when the counter wraps around.
    #[test]
    fn simultaneous_events_keep_insertion_order_when_the_counter_wraps() {
        let mut queue = Queue::<Nothing>::new();
        queue.count = (1 << Key::COUNT_BITS) - 3;
        for host in 0..6 {
            let event = Event::Alarm { host, boot: 0, at: Timestamp::ZERO };
            queue.push(Timestamp::from_millis(7 - host as u64 / 3), event);
        }
        assert_eq!(queue.count, 6);
        let hosts: Vec<_> = std::iter::from_fn(|| queue.pop()).filter_map(|it| it.host()).collect();
        assert_eq!(hosts, [3, 4, 5, 0, 1, 2]);
        assert!(queue.next_at().is_none());
    }
}
