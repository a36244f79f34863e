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
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.detail)
    }
}
