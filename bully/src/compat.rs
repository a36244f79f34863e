//! Names from earlier releases.

use cluster::Epoch;

use crate::Bully;

impl Bully {
    /// The name of [`elected_epoch`](Bully::elected_epoch) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `elected_epoch`")]
    pub fn reigns(&self) -> Option<Epoch> {
        self.elected_epoch()
    }
}
