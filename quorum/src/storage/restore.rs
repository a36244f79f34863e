//! Coming up from a disk.

use cluster::{NodeId, PersistCount};

use crate::mutants::Mutant;
use crate::node::Replica;
use crate::repair::rebuild::Rebuild;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId, Version};

impl Replica {
    /// Takes back what a record says.
    pub(crate) fn restore(&mut self, record: Record) -> Result<(), String> {
        self.log.add(&record);
        match record {
            Record::Again { incarnation } => {
                if self.incarnation != Incarnation::ZERO && incarnation != self.incarnation {
                    let last = self.incarnation;
                    return Err(format!("written again in {incarnation:?}, expected {last:?}"));
                }
                self.incarnation = incarnation;
            }
            Record::Booted { incarnation } => {
                let kept = self.config.planted.is(Mutant::IncarnationKept);
                if incarnation <= self.incarnation && !kept {
                    let last = self.incarnation;
                    return Err(format!("boot {incarnation:?}, expected one after {last:?}"));
                }
                self.incarnation = incarnation;
            }
            Record::Stored { key, entry } => {
                if !entry.version.is_credible() {
                    return Err(format!("version {:?}, expected one of a write", entry.version));
                }
                self.check_place(&key, self.id)?;
                self.cells.holds(&key, entry.version);
                self.storage.put(key, entry, PersistCount::default());
            }
            Record::Promised { key, ballot } => {
                self.check_promise(&key, ballot)?;
                self.cells.restore(key, ballot);
            }
            Record::Inherited { key, ballot } => {
                self.check_promise(&key, ballot)?;
                self.cells.inherit(key, ballot, PersistCount::default());
            }
            Record::Spilled { table } => {
                if self.storage.spilled().is_none() {
                    return Err(format!("expected table {table:x}, and the node is to have none"));
                }
            }
            Record::Collected { keys, collected } => {
                for key in &keys {
                    self.cells.forget_promise(key);
                    self.storage.remove(key, PersistCount::default());
                }
                self.tombstones.collected = collected;
            }
            Record::Hinted { to, key, entry } => {
                if !entry.version.is_credible() {
                    return Err(format!("version {:?}, expected one of a write", entry.version));
                }
                self.check_place(&key, to)?;
                // Too large (a limit was lowered), it is dropped, as it would be today.
                let fits = entry.size(&key) <= self.config.entry_bytes_max();
                if to != self.id && fits {
                    self.hints.keep(to, &key, &entry);
                } else {
                    self.counts.hints_dropped += 1;
                }
            }
            Record::Emptied => self.rebuild = Some(Rebuild::new(self.id, &self.members)),
            Record::Fetched { from, upto } => {
                if let Some(rebuild) = &mut self.rebuild {
                    rebuild.restore(from, upto);
                }
            }
            Record::Whole => self.rebuild = None,
            // A boot goes by the last one from the beginning.
            Record::Layouts(_) => {}
            Record::HintDone { to, key } => {
                let greatest = OpId { incarnation: Incarnation::new(u32::MAX), count: u64::MAX };
                let any = Version::new(u64::MAX, NodeId::new(u32::MAX), greatest);
                self.hints.done(to, &key, any);
            }
        }
        Ok(())
    }

    /// That `key` still belongs to `node`, as it did when that was written, unless the layout has changed: then the node drops
    /// what it has lost, and writes that down, or it would find it again when it is given the key back.
    ///
    /// # Errors
    /// When it does not: reads would miss acknowledged writes.
    fn check_place(&self, key: &Key, node: NodeId) -> Result<(), String> {
        if self.layouts.newest() > 1 || self.places(key, node) {
            return Ok(());
        }
        let replicas = self.placement.replicas(key);
        let (members, n) = (self.members.count(), replicas.len());
        let virtual_nodes = self.config.virtual_nodes();
        Err(format!(
            "{key:?} belonged to {node}, and now to {replicas:?}: most likely the store was written with other members \
             than these {members}, another N than {n} or other virtual nodes than {virtual_nodes}"
        ))
    }

    fn check_promise(&self, key: &Key, ballot: Version) -> Result<(), String> {
        if !ballot.is_credible() {
            return Err(format!("a promise of {ballot:?}, expected the ballot of a write"));
        }
        self.check_place(key, self.id)
    }
}
