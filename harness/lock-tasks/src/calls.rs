//! The records of grants and forced releases.

use std::fmt;
use std::time::Duration;

use dlock::client::Mode;
use serde::{Deserialize, Serialize};

/// The parameters of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) names: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) ttl: Duration,
    pub(crate) min_hold: Duration,
    pub(crate) lock_delay: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Hold {
    /// The name of the process, a dot, and the number of the task.
    pub(crate) owner: String,
    pub(crate) terms: Terms,
    pub(crate) token: u64,
    pub(crate) asked: Duration,
    pub(crate) granted: Duration,
    /// The latest validity that the guard has reported.
    pub(crate) valid_until: Duration,
    /// The time at which the task gave up the lock, unless the lease had ended.
    pub(crate) released: Option<Duration>,
    pub(crate) is_lost: bool,
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with token {} from {:.3?}", self.owner, self.token, self.granted)
    }
}

/// A call of `force_release`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Force {
    pub(crate) name: String,
    pub(crate) started: Duration,
    /// `Duration::MAX` until the call returns.
    pub(crate) returned: Duration,
    /// The tokens of the evicted holders, or `None` if the outcome is unknown.
    pub(crate) victims: Option<Vec<u64>>,
}
