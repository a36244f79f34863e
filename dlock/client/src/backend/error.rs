//! The error type of clients and backends.

use std::fmt::Display;
use std::sync::Arc;

/// An error from a [`Client`](crate::Client) or its backend. The message never contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: Arc<str>,
    /// Whether a healthy engine has asked for a retry, so that a new connection would not help.
    pub(super) keeps_connection: bool,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A URL, name, value or duration is invalid.
    Invalid,
    /// This build or this engine lacks the requested capability.
    Unsupported,
    /// The engine did not reply, or cannot serve requests at the moment. The request may have taken effect.
    Unavailable,
    /// The engine refused the credentials or a permission, or its certificate is not trusted.
    Denied,
    /// The engine failed in a way that a retry does not fix, for example because its data is corrupt.
    Engine,
    /// The lock did not become free in time.
    Busy,
    /// The lock is no longer held.
    Lost,
}

impl Error {
    /// Creates an error from its category and message.
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string().into(), keeps_connection: false }
    }

    /// Returns the category of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    #[doc(hidden)]
    pub fn invalid(message: impl Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn lost(reason: impl Display) -> Self {
        Self::new(ErrorKind::Lost, format_args!("the lock is no longer held: {reason}"))
    }

    /// Creates the error for a background thread that could not start.
    pub(super) fn no_thread(cause: impl Display) -> Self {
        Self::new(ErrorKind::Unavailable, format_args!("cannot start a background thread: {cause}"))
    }

    /// Creates a transient error after which the connection stays in use.
    pub(super) fn try_again(message: impl Display) -> Self {
        Self { keeps_connection: true, ..Self::new(ErrorKind::Unavailable, message) }
    }

    /// Appends `remedy` to the message of a refusal.
    pub(super) fn if_denied(self, remedy: &str) -> Self {
        match self.kind {
            ErrorKind::Denied => Self::new(self.kind, format_args!("{self}; {remedy}")),
            _ => self,
        }
    }

    pub(crate) fn timeout() -> Self {
        Self::new(ErrorKind::Unavailable, "the backend did not reply in time")
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.kind == ErrorKind::Unavailable
    }
}

/// Returns the messages of `error` and its causes, without repetitions.
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
