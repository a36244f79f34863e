//! A stub for the `processes` module in builds without the `processes` feature.

use cluster::Node;

use crate::implementation::Implementation;
use crate::system::Pattern;

/// A pattern whose nodes could run as processes.
pub trait OwnPattern: Pattern<Node: Node<Config: Sync>> {}

impl<P: Pattern<Node: Node<Config: Sync>>> OwnPattern for P {}

/// A function that runs a node in the current process.
pub type Serve = dyn Fn() + Send + Sync;

/// Describes the network that connects the node processes.
pub fn kind() -> &'static str {
    "unavailable in this build"
}

impl Implementation {
    /// Returns `self` unchanged, because this build cannot start processes.
    pub(crate) fn among_processes_each<P: OwnPattern>(
        self,
        _config: impl Fn(usize) -> <P::Node as Node>::Config + Send + Sync + 'static,
    ) -> Self {
        self
    }
}
