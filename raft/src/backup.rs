//! Online backups, and restoring a cluster from a backup.

/// A planted bug in backups or restores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum Bug {}
