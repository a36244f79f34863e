//! Restores a node's state from its log at boot.

use std::time::Duration;

use cluster::{Boot, CorruptRecords, NodeId, Rng};

use crate::config::Config;
use crate::dispatch::Router;
use crate::env::{Common, Env, Out};
use crate::mutants::Mutant;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId, Version};

/// The maximum number of keys whose previous entry is looked up in on-disk storage at boot, before the node serves
/// requests.
const SETTLED_AT_BOOT: usize = 2048;

impl Router {
    /// Boots a node from its log.
    pub(crate) fn boot(
        config: &Config,
        boot: Boot<Record>,
        out: &mut Out,
    ) -> Result<(Common, Self), CorruptRecords> {
        let corrupt =
            |position, problem: String| CorruptRecords { node: boot.id, position, problem };
        let unfit = |position, problem: String| CorruptRecords::unfit(boot.id, position, &problem);
        let mut common = Common::new(config, &boot).map_err(|problem| unfit(0, problem))?;
        let Boot { now, seed, records, .. } = boot;
        // Add jitter, so that nodes that boot together do not probe in lockstep.
        let jitter = Rng::from_seed(seed).span(Duration::ZERO..=config.probe_interval());
        let mut node = Self::new(&common, now.monotonic + jitter);
        let env = &mut Env { common: &mut common, now, out };
        let count = records.len();
        let opened = config.tables().map(|tables| node.replica.open_table(env, tables, &records));
        let is_table_lost = opened.unwrap_or(Ok(false)).map_err(|problem| corrupt(0, problem))?;
        let trusts_disks = config.trusts_disks || config.planted.is(Mutant::EmptyCounts);
        if count == 0 && env.members.count() > 1 && !trusts_disks {
            // This must be the first record. A node that finds other records without it assumes that its disk has all
            // its data.
            node.rebuilder.start(env);
        }
        // A compacted log may start with any record that precedes the rewritten records.
        let is_shortened = records.iter().any(|record| matches!(record, Record::Again { .. }));
        match records.first() {
            None | Some(Record::Booted { .. } | Record::Emptied) => {}
            Some(_) if is_shortened => {}
            Some(first) => return Err(corrupt(0, format!("{first:?} before any boot"))),
        }
        for (position, record) in records.into_iter().enumerate() {
            if let Record::Spilled { table } = record
                && node.replica.storage().spilled().is_none()
            {
                let problem = format!(
                    "expected table {table:x}, but on-disk storage is not enabled; correct the options, so that they \
                     include `--disk-storage` or `Config::with_tables`"
                );
                return Err(unfit(position, problem));
            }
            node.restore(env, record).map_err(|problem| corrupt(position, problem))?;
        }
        node.rebuilder.rebuild_table(env, &node.replica, is_table_lost);
        let settled = platform::limit("rows settled at boot", SETTLED_AT_BOOT, 0..=8);
        node.replica.storage_mut().settle_rows(settled);
        // Apply the limits only after replay, so that the result does not depend on whether the log was compacted.
        let hints = node.coordinator.hints_mut();
        env.counts.hints_dropped += hints.limit(config.hints_max(), config.hint_bytes_max());
        let incarnation = match env.incarnation {
            Incarnation::ZERO => Some(Incarnation::drawn(seed)),
            same if config.planted.is(Mutant::IncarnationKept) => Some(same),
            before => before.next(),
        };
        env.enter(incarnation.ok_or_else(|| corrupt(count, "no incarnation is left".into()))?);
        if env.is_whole() && !env.is_recorded {
            env.record_layouts();
        }
        if env.layouts.newest() > 1 {
            node.forget_moved(env);
            node.layout.broadcast_layouts(env);
        }
        node.rebuilder.ask_sources(env);
        Ok((common, node))
    }

    /// Validates one log record, and passes it to the part that wrote it.
    fn restore(&mut self, env: &mut Common, record: Record) -> Result<(), String> {
        env.log.add(&record);
        let last = env.incarnation;
        match &record {
            Record::Again { incarnation } if last != Incarnation::ZERO && *incarnation != last => {
                return Err(format!("log compaction in boot {incarnation:?}, expected {last:?}"));
            }
            Record::Booted { .. } if env.config.planted.is(Mutant::IncarnationKept) => {}
            Record::Booted { incarnation } if *incarnation <= last => {
                return Err(format!("boot {incarnation:?}, expected a boot after {last:?}"));
            }
            Record::Stored { entry, .. } | Record::Hinted { entry, .. }
                if !entry.version.is_credible() =>
            {
                return Err(format!("version {:?} is not valid for a write", entry.version));
            }
            Record::Promised { ballot, .. } | Record::Inherited { ballot, .. }
                if !ballot.is_credible() =>
            {
                return Err(format!("promised ballot {ballot:?} is not valid for a write"));
            }
            Record::Stored { key, .. }
            | Record::Promised { key, .. }
            | Record::Inherited { key, .. } => env.check_place(key, env.id)?,
            Record::Hinted { to, key, .. } => env.check_place(key, *to)?,
            _ => {}
        }
        match record {
            Record::Again { incarnation } | Record::Booted { incarnation } => {
                env.incarnation = incarnation;
            }
            Record::Stored { .. }
            | Record::Promised { .. }
            | Record::Inherited { .. }
            | Record::Collected { .. } => self.replica.restore(record),
            Record::Emptied | Record::Fetched { .. } | Record::Whole => {
                self.rebuilder.replay(env, record);
            }
            // If the size limit has been lowered, drop an oversized hint, just as a new hint would be dropped.
            Record::Hinted { to, key, entry } => {
                if to != env.id && entry.size(&key) <= env.config.entry_bytes_max() {
                    self.coordinator.hints_mut().keep(to, &key, &entry);
                } else {
                    env.counts.hints_dropped += 1;
                }
            }
            Record::HintDone { to, key } => {
                let greatest = OpId { incarnation: Incarnation::new(u32::MAX), count: u64::MAX };
                let any = Version::new(u64::MAX, NodeId::new(u32::MAX), greatest);
                self.coordinator.hints_mut().done(to, &key, any);
            }
            // The table is opened, and the last layout record is applied, before the replay starts.
            Record::Spilled { .. } | Record::Layouts(_) => {}
        }
        Ok(())
    }
}

impl Common {
    /// Checks that `node` is still a replica of `key`, as it was when the record was written.
    ///
    /// The check is skipped once the layout has changed. In that case the node drops the keys that have moved away and
    /// logs their removal, so that stale entries do not reappear if the keys move back.
    ///
    /// # Errors
    /// Fails if `node` is not a replica of `key`, because reads would then miss acknowledged writes.
    fn check_place(&self, key: &Key, node: NodeId) -> Result<(), String> {
        if self.layouts.newest() > 1 || self.places(key, node) {
            return Ok(());
        }
        let replicas = self.placement.replicas(key);
        let (members, n) = (self.members.count(), replicas.len());
        let virtual_nodes = self.config.virtual_nodes();
        Err(format!(
            "{key:?} was stored on {node} but now belongs to {replicas:?}: the data was probably written with settings \
             other than the current {members} members, N = {n} and {virtual_nodes} virtual nodes"
        ))
    }
}
