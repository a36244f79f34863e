//! The operations of the built-in backends that only the `dlock` program uses.

use std::fmt::Display;

use super::contract::{Backend, Call};

/// A built-in backend.
pub trait Engine: Backend {
    /// Returns `false` if no client has used the engine, and the options forbade its setup. The backend then supports
    /// only [`diagnose`](Self::diagnose) and [`check_permissions`](Backend::check_permissions).
    fn is_set_up(&self) -> bool {
        true
    }

    /// Cancels the requests that would keep running on the engine after this process has exited.
    fn cancel_requests(&self) -> Call<()> {
        Call::ready(Ok(()))
    }

    /// Examines the engine's configuration without changing it.
    fn diagnose(&self) -> Call<Vec<Finding>>;
}

/// One line in the report of `dlock doctor`.
#[derive(Clone)]
pub struct Finding {
    /// The examined property, such as `durability`.
    pub topic: &'static str,
    /// The effect on locks.
    pub severity: Severity,
    /// The fact, followed by a remedy unless the fact is good.
    pub text: String,
}

/// The effect of a [`Finding`] on locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// No change is needed.
    Good,
    /// Locks work, but a guarantee is weaker than it could be.
    Warning,
    /// Clients cannot take locks.
    Error,
}

impl Finding {
    /// Reports a fact that needs no remedy.
    pub fn good(topic: &'static str, fact: impl Display) -> Self {
        Self { topic, severity: Severity::Good, text: fact.to_string() }
    }

    /// Reports a weakened guarantee.
    pub fn warning(topic: &'static str, fact: impl Display, remedy: impl Display) -> Self {
        Self { topic, severity: Severity::Warning, text: format!("{fact}; {remedy}") }
    }

    /// `error` must name its remedy.
    pub fn error(topic: &'static str, error: impl Display) -> Self {
        Self { topic, severity: Severity::Error, text: error.to_string() }
    }

    /// `is_verified` is `None` for a connection without TLS.
    pub fn of_tls(is_verified: Option<bool>, remedy: &str) -> Self {
        match is_verified {
            Some(true) => Self::good("TLS", "the client verifies the server's certificate"),
            Some(false) => {
                Self::warning("TLS", "the client does not verify the server's identity", remedy)
            }
            None => Self::warning("TLS", "the connection is not encrypted", remedy),
        }
    }
}
