//! The error type of commands.

use std::io;

use crate::runtime::net::process::NodeDown;
use crate::runtime::net::{DataDirError, StartError, TlsError};
use crate::runtime::store::remedy_for;
use crate::{InvalidConfig, NodeId};

/// The error returned when a command fails.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// The node that owns the data directory could not be determined.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The certificates cannot be used.
    #[error("certificates: {0}")]
    Tls(#[from] TlsError),
    /// The server or client could not be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node went down unexpectedly.
    #[error(transparent)]
    Fallen(#[from] NodeDown),
    /// A node's process exited before the cluster was up. The node has logged the reason.
    #[error("{node} did not start: it says why above")]
    Unstarted {
        /// The node that exited.
        node: NodeId,
    },
    /// An operating system call failed.
    #[error("cannot {attempt}: {source}{}", remedy_for(source))]
    System {
        /// The operation that failed.
        attempt: String,
        /// The underlying error.
        source: io::Error,
    },
}

impl Failure {
    pub(super) fn system(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { attempt: attempt.into(), source }
    }
}
