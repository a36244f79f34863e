//! The effects that a node requests, and their execution. A runtime executes effects in order, but holds back gated
//! effects until earlier records are durable.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;

use crate::{EffectOf, Node, NodeId, RequestId};

/// The number of records that a node has persisted since booting, up to a given point in its effects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize)]
#[serde(transparent)]
pub struct PersistCount(pub u64);

/// An action that a node requests from its runtime.
#[derive(Clone, Debug)]
pub enum Effect<M, R, P, E> {
    /// Append this record to the disk, after all earlier records.
    Persist(R),
    /// Send a message, with best-effort delivery. Messages to non-members are dropped.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message to send.
        message: M,
        /// The condition for releasing the message.
        gate: Gate,
    },
    /// Respond to a client. Only the first response to a request that this incarnation of the node received is
    /// delivered. Other responses are dropped.
    Respond {
        /// The id of the request.
        request: RequestId,
        /// The response to send.
        response: P,
        /// The condition for releasing the response.
        gate: Gate,
    },
    /// Deliver an event to the embedding application, without waiting for the disk.
    Emit(E),
    /// Allow the disk to drop all records older than record `before`, including records from earlier boots. That record
    /// and its successors must be sufficient for recovery.
    ///
    /// A node may request this only after [`Input::Durable`](crate::Input::Durable) has reported that record as
    /// durable. The runtime may drop any prefix of the older records at any time, and a crash may restore dropped
    /// records, provided that the records passed to a boot have no gap. A node must therefore recover to the same state
    /// with or without the older records.
    Forget {
        /// The oldest record that is still needed, as returned by [`Effects::persist`]. At least 1.
        before: PersistCount,
    },
}

impl<M, R, P, E> Effect<M, R, P, E> {
    /// Returns the condition for releasing this effect.
    #[inline]
    fn gate(&self) -> Gate {
        match self {
            Self::Send { gate, .. } | Self::Respond { gate, .. } => *gate,
            Self::Persist(_) | Self::Forget { .. } | Self::Emit(_) => Gate::Open,
        }
    }

    pub(crate) fn is_for_disk(&self) -> bool {
        matches!(self, Self::Persist(_) | Self::Forget { .. })
    }
}

/// The condition under which an effect may leave the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Gate {
    /// Wait until all records that the node persisted before this effect, in this batch or earlier, are durable. This
    /// is the safe and usual choice.
    Durable,
    /// Do not wait. Use this only for effects that do not depend on unsynced records being durable. For example, a
    /// leader may send entries to followers while it is still writing them.
    Open,
}

/// The ordered list that a node appends its effects to.
#[derive(Clone, Debug)]
pub struct Effects<M, R, P, E> {
    list: Vec<Effect<M, R, P, E>>,
    persisted: PersistCount,
    patience: Option<Duration>,
}

impl<M, R, P, E> Effects<M, R, P, E> {
    /// Creates an empty list for a node that has just booted.
    pub fn new() -> Self {
        Self::after(PersistCount(0))
    }

    /// Creates an empty list for a node that has persisted `persisted` records since booting.
    pub(crate) fn after(persisted: PersistCount) -> Self {
        Self { list: Vec::new(), persisted, patience: None }
    }

    /// Sets the time budget of a flush, which bounds the time that other nodes and clients wait for its effects.
    pub fn set_patience(&mut self, patience: Duration) {
        self.patience = Some(patience);
    }

    /// Returns the time budget of a flush. A node defers work that exceeds the budget to the next flush.
    ///
    /// Returns `None` in simulation, where time does not advance during a flush. Enforcing this budget is the only
    /// purpose for which a node may read an `Instant`.
    pub fn patience(&self) -> Option<Duration> {
        self.patience
    }

    /// Appends `record` to the disk and returns the new persist count. Once the record is durable,
    /// [`Input::Durable`](crate::Input::Durable) reports this count or a greater count.
    ///
    /// A crash can keep a record and lose the next, even within a batch. Put changes that must be atomic in a single
    /// record.
    pub fn persist(&mut self, record: R) -> PersistCount {
        self.list.push(Effect::Persist(record));
        self.persisted.0 += 1;
        self.persisted
    }

    /// Sends `message` once all records persisted so far are durable.
    pub fn send(&mut self, to: NodeId, message: M) {
        self.list.push(Effect::Send { to, message, gate: Gate::Durable });
    }

    /// Sends `message` without waiting for the disk. See [`Gate::Open`]. The message may overtake earlier messages that
    /// are still waiting.
    pub fn send_now(&mut self, to: NodeId, message: M) {
        self.list.push(Effect::Send { to, message, gate: Gate::Open });
    }

    /// Responds to `request` once all records persisted so far are durable.
    pub fn respond(&mut self, request: RequestId, response: P) {
        self.list.push(Effect::Respond { request, response, gate: Gate::Durable });
    }

    /// Responds to `request` without waiting for the disk. See [`Gate::Open`]. The response must not expose state that
    /// is not yet durable, because a crash would undo that state.
    pub fn respond_now(&mut self, request: RequestId, response: P) {
        self.list.push(Effect::Respond { request, response, gate: Gate::Open });
    }

    /// Emits `event` to the embedding application, without waiting for the disk.
    pub fn emit(&mut self, event: E) {
        self.list.push(Effect::Emit(event));
    }

    /// Declares that the records older than record `before` are obsolete. See [`Effect::Forget`].
    pub fn forget(&mut self, before: PersistCount) {
        self.list.push(Effect::Forget { before });
    }

    /// Creates an empty list that continues from `persisted`, for an inner node with other message or record types.
    pub fn starting_at(persisted: PersistCount) -> Self {
        Self { persisted, ..Self::new() }
    }

    /// Copies the persist count and the time budget from `other`. Use this for a component of a node that collects its
    /// own effects, which are then [appended](Self::append) to `other`.
    pub fn resume<Q, F>(&mut self, other: &Effects<M, R, Q, F>) {
        (self.persisted, self.patience) = (other.persisted, other.patience);
    }

    /// Moves the disk operations and messages of `part`, which must have [resumed](Self::resume) this list, to the end
    /// of this list. The responses and events of `part` are dropped, because their types differ from this node's.
    pub fn append<Q, F>(&mut self, part: &mut Effects<M, R, Q, F>) {
        self.persisted = part.persisted;
        self.list.extend(part.list.drain(..).filter_map(|effect| match effect {
            Effect::Persist(record) => Some(Effect::Persist(record)),
            Effect::Send { to, message, gate } => Some(Effect::Send { to, message, gate }),
            Effect::Forget { before } => Some(Effect::Forget { before }),
            Effect::Respond { .. } | Effect::Emit(_) => None,
        }));
    }

    /// Like [`append`](Self::append), but converts and keeps all effects. Use this for a node that wraps another node.
    pub fn forward<N: Into<M>, Q: Into<P>>(&mut self, part: &mut Effects<N, R, Q, E>) {
        self.persisted = part.persisted;
        self.list.extend(part.list.drain(..).map(|effect| match effect {
            Effect::Persist(record) => Effect::Persist(record),
            Effect::Send { to, message, gate } => {
                Effect::Send { to, message: message.into(), gate }
            }
            Effect::Respond { request, response, gate } => {
                Effect::Respond { request, response: response.into(), gate }
            }
            Effect::Emit(event) => Effect::Emit(event),
            Effect::Forget { before } => Effect::Forget { before },
        }));
    }

    /// Returns the number of records persisted since boot.
    pub fn persisted(&self) -> PersistCount {
        self.persisted
    }

    /// Removes and returns all effects, in order.
    pub fn drain(&mut self) -> std::vec::Drain<'_, Effect<M, R, P, E>> {
        self.list.drain(..)
    }

    /// Moves all effects into the empty vector `emptied`, and reuses that vector's allocation for later effects.
    pub(crate) fn swap(&mut self, emptied: &mut Vec<Effect<M, R, P, E>>) {
        debug_assert!(emptied.is_empty());
        std::mem::swap(&mut self.list, emptied);
    }

    /// Returns the effects collected so far, in order.
    pub fn as_slice(&self) -> &[Effect<M, R, P, E>] {
        &self.list
    }
}

impl<M, R, P, E> Default for Effects<M, R, P, E> {
    fn default() -> Self {
        Self::new()
    }
}

/// The gated effects, each with the number of records that must be durable first. Sorted by that number.
pub(crate) type Waiting<N> = VecDeque<(usize, EffectOf<N>)>;

/// A runtime's interface to the disk, peers and clients of a node.
///
/// Methods that execute effects return `true` if the process is still alive, because a fault can kill it after any
/// effect.
pub(crate) trait NodeIo<N: Node> {
    fn waiting(&mut self) -> &mut Waiting<N>;

    fn written(&self) -> usize;

    /// Returns the number of records that the node may treat as durable.
    fn durable(&self) -> usize;

    fn persist(&mut self, record: N::Record) -> bool;

    /// Drops the records older than record `before`, counted since the last boot.
    fn forget(&mut self, before: PersistCount) -> bool;

    /// Sends a message or a response, or emits an event.
    fn release(&mut self, effect: EffectOf<N>) -> bool;

    /// Executes the gated effects whose records have become durable, then `effects`. If the process dies, the remaining
    /// effects are lost.
    #[inline]
    fn carry_out(&mut self, mut effects: impl Iterator<Item = EffectOf<N>>) -> bool {
        while let Some(effect) = self.next_released() {
            if !self.release(effect) {
                return false;
            }
        }
        effects.all(|effect| self.carry_out_one(effect))
    }

    /// Removes and returns the next gated effect whose records are durable.
    #[inline]
    fn next_released(&mut self) -> Option<EffectOf<N>> {
        let &(needed, _) = self.waiting().front()?;
        (needed <= self.durable()).then(|| self.waiting().pop_front().expect("peeked").1)
    }

    #[inline]
    fn carry_out_one(&mut self, effect: EffectOf<N>) -> bool {
        let written = self.written();
        if effect.gate() == Gate::Durable && self.durable() < written {
            self.waiting().push_back((written, effect));
            return true;
        }
        match effect {
            Effect::Persist(record) => self.persist(record),
            Effect::Forget { before } => self.forget(before),
            effect => self.release(effect),
        }
    }
}
