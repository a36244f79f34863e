//! The defects that a check finds, and their explanations.

use std::fmt;

/// The environment variable that selects a single seed.
pub(crate) const SEED_VARIABLE: &str = "RAFT_TEST_SEED";
/// The number of steps that a report shows.
const STEPS_SHOWN_MAX: usize = 20;

/// The class of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// Two machines disagree after the same commands.
    Nondeterminism,
    /// A command on one clone of the machine affects another clone.
    SharedState,
    /// A query changes later results.
    ImpureQuery,
    /// A snapshot cannot be restored, or restores a different state.
    Snapshot,
    /// A command or an output does not survive encoding and decoding.
    Encoding,
    /// The machine panicked.
    Panic,
    /// A durable machine returned an error, or the simulated cluster stopped serving requests.
    Error,
    /// The results of a durable machine depend on the boundaries of batches or commits.
    Batching,
    /// A reopened durable machine is not exactly at its last commit.
    Durability,
    /// A single machine cannot explain the results that the clients of the simulated cluster received.
    Linearizability,
    /// The check could not run, or exercised too little to prove anything.
    Inconclusive,
}

impl FailureKind {
    /// Returns a headline, and the usual causes or remedies.
    fn explain(self) -> (&'static str, Option<&'static str>) {
        let (headline, hint) = match self {
            Self::Nondeterminism => (
                "the machine is not deterministic",
                "Look for a clock, randomness, global state, or iteration over a HashMap or HashSet.",
            ),
            Self::SharedState => (
                "clones of the machine share state",
                "Every replica starts as a clone. Look for mutable state behind an Arc, or in a file.",
            ),
            Self::ImpureQuery => (
                "a query changes the state",
                "Only one replica runs each query, so a query must not affect later results.",
            ),
            Self::Snapshot => (
                "the machine's snapshots are broken",
                "A snapshot must capture every field when it is taken, and must replace the whole state.",
            ),
            Self::Encoding => (
                "a value does not survive encoding",
                "Look for the serde attributes skip, skip_serializing_if, flatten, untagged and tag.",
            ),
            Self::Panic => (
                "the machine panics",
                "A panic in a command stops every node. Report invalid input through the result.",
            ),
            Self::Error => (
                "the machine fails",
                "Return an error only if the storage fails. Report invalid input through the result.",
            ),
            Self::Batching => (
                "the results depend on batches or commits",
                "Each command and query must see all earlier commands, whether they are committed or not.",
            ),
            Self::Durability => (
                "the reopened machine is not at its last commit",
                "`commit` must store the state together with its argument. `apply` and `drop` must not commit.",
            ),
            Self::Linearizability => (
                "the cluster's results are not linearizable",
                "Look for rare nondeterminism, or for state that only some snapshots lose.",
            ),
            Self::Inconclusive => return ("the check is inconclusive", None),
        };
        (headline, Some(hint))
    }
}

/// A defect, before it is attributed to a seed and a sequence of steps.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) kind: FailureKind,
    pub(crate) detail: String,
}

pub(crate) type Result<T, E = Finding> = std::result::Result<T, E>;

impl Finding {
    pub(crate) fn new(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }

    /// Returns a function that converts the error of `action`.
    pub(crate) fn from_error<E: fmt::Display>(
        kind: FailureKind,
        action: &str,
    ) -> impl FnOnce(E) -> Self {
        move |error| Self::new(kind, format!("{action} failed: {error}"))
    }

    pub(crate) fn after(self, seed: u64, steps: &[impl ToString]) -> Failure {
        let steps = steps.iter().map(ToString::to_string).collect();
        Failure { finding: self, seed: Some(seed), steps }
    }
}

/// A failed check. Its `Display` output explains the defect and how to replay it.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Failure {
    finding: Finding,
    seed: Option<u64>,
    steps: Vec<String>,
}

impl Failure {
    pub(crate) fn inconclusive(detail: impl Into<String>) -> Self {
        let finding = Finding::new(FailureKind::Inconclusive, detail);
        Self { finding, seed: None, steps: Vec::new() }
    }

    /// Returns the class of the defect.
    pub fn kind(&self) -> FailureKind {
        self.finding.kind
    }

    /// Returns the seed that replays the failure, or `None` if the failure concerns the whole check.
    pub fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Returns descriptions of the commands and queries that lead to the failure, after shrinking.
    pub fn steps(&self) -> &[String] {
        &self.steps
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (headline, hint) = self.kind().explain();
        writeln!(f, "{headline}\n")?;
        let (omitted, shown) =
            self.steps.split_at(self.steps.len().saturating_sub(STEPS_SHOWN_MAX));
        if !omitted.is_empty() {
            writeln!(f, "    (earlier steps: {})", omitted.len())?;
        }
        if !shown.is_empty() {
            writeln!(f, "    {}\n", shown.join("\n    "))?;
        }
        f.write_str(&self.finding.detail)?;
        if let Some(hint) = hint {
            write!(f, "\n\n{hint}")?;
        }
        if let Some(seed) = self.seed {
            write!(f, "\nTo replay, run this test with {SEED_VARIABLE}={seed}")?;
        }
        Ok(())
    }
}
