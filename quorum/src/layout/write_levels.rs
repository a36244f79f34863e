//! Detects a restart with a read quorum that could miss earlier writes.
//!
//! A value may be on only as many replicas as W required when it was written. A node therefore logs each W that it has
//! served under, and refuses to start with an R that does not intersect all of them.
//!
//! - A convergent configuration is neither logged nor refused, because its requests promise no intersection.
//! - A changed W is logged when the first message from a peer arrives. The peers refuse a node with a mistyped W, so
//!   that node can return to its previous settings.
//! - The levels are not sent to other nodes. A new replica fetches the earlier writes before it serves reads.

use std::hash::{Hash, Hasher};

use crate::config::{Config, Guarantee};
use crate::level::Level;

/// The default write levels that a node has served under.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WriteLevels(pub(crate) Vec<Level>);

impl WriteLevels {
    /// Adds the write level of `config`, unless `config` is convergent. Returns `true` if the level is new.
    pub(crate) fn insert(&mut self, config: &Config) -> bool {
        let level = config.write_level();
        let is_new = !self.0.contains(&level) && config.guarantee() > Guarantee::Convergent;
        if is_new {
            self.0.push(level);
        }
        is_new
    }

    /// Checks that the guarantee of `config` also holds for the data that was written at these levels.
    pub(crate) fn check(&self, config: &Config) -> Result<(), String> {
        let (spread, read) = (config.spread(), config.read_level());
        match self.0.iter().find(|&&write| !spread.meet_everywhere(read, write)) {
            Some(write) if config.guarantee() > Guarantee::Convergent => Err(format!(
                "read-quorum is {read}, which can miss data that was written with write-quorum {write} of {} replicas: \
                 start with the previous quorums or a higher read-quorum; to change them, restore a backup into a new store",
                config.replication()
            )),
            _ => Ok(()),
        }
    }
}

/// An empty list adds nothing to the hash, so the hash of a message covers only the data that is sent.
impl Hash for WriteLevels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Level::hash_slice(&self.0, state);
    }
}
