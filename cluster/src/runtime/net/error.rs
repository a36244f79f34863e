//! The error of a server or client that cannot start.

use std::io;

use super::identity::data_dir::DataDirError;
use crate::InvalidConfig;
use crate::runtime::store::remedy_for;

/// The error returned when a server or client fails to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// The data directory cannot be used by this node.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// An operating system call failed.
    #[error("{attempt}: {source}{}", remedy_for(source))]
    System {
        /// The operation that failed.
        attempt: String,
        /// The underlying error.
        source: io::Error,
    },
}

impl StartError {
    pub(crate) fn system(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { attempt: attempt.into(), source }
    }
}
