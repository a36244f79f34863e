//! A manually driven node, for tests that control every input, sync and crash.
//!
//! [`Sim`](crate::sim::Sim) runs whole clusters on random schedules. To test a specific order of events, drive each
//! [`Machine`] directly and deliver or drop its outputs as needed.

use std::sync::Arc;

use crate::contract::effects::{NodeIo, Waiting};
use crate::{
    Boot, CorruptRecords, EffectOf, EffectsOf, Input, InputOf, Members, Node, NodeId, Now,
    PersistCount,
};

/// A node with an in-memory disk and a queue of gated effects. Record counts include dropped records.
///
/// Invariant: `dropped <= needed_from <= durable <= written()`.
pub struct Machine<N: Node> {
    node: Option<N>,
    effects: EffectsOf<N>,
    /// All written records except the first `dropped`.
    records: Arc<Vec<N::Record>>,
    dropped: usize,
    /// The number of old records that the node no longer needs.
    needed_from: usize,
    durable: usize,
    at_boot: usize,
    waiting: Waiting<N>,
}

// Not derived, because the derive would add unnecessary bounds such as `N: Default`.
impl<N: Node> Default for Machine<N> {
    fn default() -> Self {
        Self::with_disk(Vec::new())
    }
}

impl<N: Node + Clone> Clone for Machine<N> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
            effects: self.effects.clone(),
            records: Arc::clone(&self.records),
            waiting: self.waiting.clone(),
            ..*self
        }
    }
}

impl<N: Node> Machine<N> {
    /// Creates a machine that is down and has `records` on its disk.
    pub fn with_disk(records: Vec<N::Record>) -> Self {
        let durable = records.len();
        Self {
            node: None,
            effects: EffectsOf::<N>::new(),
            records: Arc::new(records),
            dropped: 0,
            needed_from: 0,
            durable,
            at_boot: durable,
            waiting: Waiting::<N>::new(),
        }
    }

    /// Returns the node, or `None` if it is down.
    pub fn node(&self) -> Option<&N> {
        self.node.as_ref()
    }

    /// Returns a mutable reference to the node, or `None` if it is down.
    pub fn node_mut(&mut self) -> Option<&mut N> {
        self.node.as_mut()
    }

    /// Returns the records on the disk, durable or not.
    pub fn records(&self) -> &[N::Record] {
        &self.records
    }

    /// Returns the number of records written, durable or not.
    pub fn written(&self) -> usize {
        self.dropped + self.records.len()
    }

    /// Returns the number of durable records.
    pub fn durable(&self) -> usize {
        self.durable
    }

    /// Returns the number of old records that the disk has dropped.
    pub fn dropped(&self) -> usize {
        self.dropped
    }

    /// Returns the number of old records that the node no longer needs, whether or not the disk has dropped them.
    pub fn needed_from(&self) -> usize {
        self.needed_from
    }

    /// Returns the number of records written since the node booted.
    pub fn persisted(&self) -> PersistCount {
        PersistCount((self.written() - self.at_boot) as u64)
    }

    /// Returns the gated effects, each with the number of records that must be durable before its release.
    pub(crate) fn waiting(&self) -> &Waiting<N> {
        &self.waiting
    }

    /// Boots the node from its disk. Call [`flush`](Self::flush) afterwards.
    ///
    /// # Errors
    /// Returns an error if the node rejects its records. The node then stays down.
    pub fn boot(
        &mut self,
        config: &N::Config,
        (id, members): (NodeId, &Members),
        now: Now,
        seed: u64,
    ) -> Result<(), CorruptRecords> {
        self.crash(usize::MAX);
        let (members, records) = (members.clone(), self.records.to_vec());
        let boot = Boot { id, members, now, seed, records };
        self.node = Some(N::boot(config, boot, &mut self.effects)?);
        Ok(())
    }

    /// Passes `input` to the node. Does nothing if the node is down.
    pub fn handle(&mut self, now: Now, input: InputOf<N>) {
        if let Some(node) = &mut self.node {
            node.handle(now, input, &mut self.effects);
        }
    }

    /// Ends a batch, and appends the released messages, responses and events to `out`.
    pub fn flush(&mut self, now: Now, out: &mut Vec<EffectOf<N>>) {
        let Some(node) = &mut self.node else { return };
        node.flush(now, &mut self.effects);
        let mut effects = std::mem::take(&mut self.effects);
        MachineIo { machine: self, out }.carry_out(effects.drain());
        self.effects = effects;
    }

    /// Makes the first `upto` records durable and notifies the node. Call [`flush`](Self::flush) afterwards.
    pub fn sync(&mut self, now: Now, upto: usize) {
        self.durable = self.durable.max(upto.min(self.written()));
        let count = PersistCount(self.durable.saturating_sub(self.at_boot) as u64);
        self.handle(now, Input::Durable(count));
    }

    /// Drops up to `count` of the records that the node no longer needs, oldest first.
    pub fn drop_records(&mut self, count: usize) {
        let count = count.min(self.needed_from - self.dropped);
        if count > 0 {
            Arc::make_mut(&mut self.records).drain(..count);
            self.dropped += count;
        }
    }

    /// Crashes the node. The first `lucky` unsynced records survive, and the other unsynced records are lost.
    pub fn crash(&mut self, lucky: usize) {
        self.node = None;
        self.effects = EffectsOf::<N>::new();
        self.waiting.clear();
        let kept = self.durable.saturating_add(lucky).min(self.written());
        if kept < self.written() {
            Arc::make_mut(&mut self.records).truncate(kept - self.dropped);
        }
        (self.durable, self.at_boot) = (kept, kept);
    }
}

/// Executes effects on the disk of `machine`, and collects the released effects in `out`.
struct MachineIo<'a, N: Node> {
    machine: &'a mut Machine<N>,
    out: &'a mut Vec<EffectOf<N>>,
}

impl<N: Node> NodeIo<N> for MachineIo<'_, N> {
    fn waiting(&mut self) -> &mut Waiting<N> {
        &mut self.machine.waiting
    }

    fn written(&self) -> usize {
        self.machine.written()
    }

    fn durable(&self) -> usize {
        self.machine.durable
    }

    fn persist(&mut self, record: N::Record) -> bool {
        Arc::make_mut(&mut self.machine.records).push(record);
        true
    }

    /// Only durable records are forgotten, even if the node requests more.
    fn forget(&mut self, before: PersistCount) -> bool {
        let older = usize::try_from(before.0).unwrap_or(usize::MAX).saturating_sub(1);
        let upto = self.machine.at_boot.saturating_add(older).min(self.machine.durable);
        if before.0 > 0 {
            self.machine.needed_from = self.machine.needed_from.max(upto);
        }
        true
    }

    fn release(&mut self, effect: EffectOf<N>) -> bool {
        self.out.push(effect);
        true
    }
}
