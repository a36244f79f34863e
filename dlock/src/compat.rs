//! Names from earlier releases.

use std::time::Duration;

use crate::Locks;

impl Locks {
    /// The name of [`with_timeout`](Locks::with_timeout) in earlier releases.
    #[deprecated(note = "renamed to `with_timeout`")]
    #[must_use]
    pub fn patience(self, span: Duration) -> Self {
        self.with_timeout(span)
    }
}
