//! The reasons for which a run fails.

use std::fmt;

/// A violation of the claim about operators.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The rule that was broken. Shrinking keeps it the same.
    pub rule: &'static str,
    /// The evidence.
    pub detail: String,
}

impl Failure {
    pub(crate) fn new(rule: &'static str, detail: impl Into<String>) -> Self {
        Self { rule, detail: detail.into() }
    }

    /// Returns the first panic of a process, if there was one.
    pub(crate) fn of_panic(world: &machines::World) -> Option<Self> {
        world.first_panic().map(|message| Self::new("a process panicked", message))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.detail)
    }
}
