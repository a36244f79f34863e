//! The distinction between full replicas and witnesses.

use serde::{Deserialize, Serialize};

/// The kind of a member, which determines how much of the log it stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// A full replica, which stores the whole log and runs the state machine.
    #[default]
    Full,
    /// A witness, which stores only the index and term of each entry, plus no-ops and configurations.
    Witness,
}
