//! Parses and checks histories that were recorded by other tools, such as Jepsen.
//!
//! There are three formats, which are detected from the start of the file:
//!
//! ```text
//! edn          {:process 3, :type :info, :f :write, :value 4}     maps, also in a vector or list
//! kv-map       {:process 3, :type :ok, :f :get, :key "7", :value "x 0 1 y"}
//! jepsen-log   3   :invoke  :cas   [1 2]                          one event a line
//! ```
//!
//! The first is Jepsen's `history.edn`. The last is Jepsen's `history.txt` or `jepsen.log`, in which lines that are not
//! events are skipped. The maps may also be JSON objects, with strings in place of keywords.
//!
//! Events are ordered as in the file. A file whose `:time` fields contradict that order is rejected. A read of nil
//! means that the register was unset. `:fail` means that the operation did not happen. An operation that ends in
//! `:info`, or never completes, may take effect at any time after its invocation, or never. After `:info`, the process
//! may invoke another operation. Nemesis events are ignored.
//!
//! Multiple objects are distinguished by a `:key`, or by values of the form `[KEY VALUE]`, as in `jepsen.independent`.
//! A compare-and-set may also be written `[KEY FROM TO]`.
//!
//! Logs that Jepsen wrote until 2015 (`INFO  jepsen.util - 3 :invoke …`) follow a different convention: a failed
//! compare-and-set that includes its two values means that the register held a different value.
//!
//! ```
//! use linearizability::{Limits, Verdict};
//! use linearizability::recorded::{ModelName, judge};
//!
//! let history = r#"
//!     {:process 0, :type :invoke, :f :append, :key "k", :value "a"}
//!     {:process 0, :type :ok,     :f :append, :key "k", :value "a"}
//!     {:process 1, :type :invoke, :f :get,    :key "k", :value nil}
//!     {:process 1, :type :ok,     :f :get,    :key "k", :value "a"}
//! "#;
//! let judgement = judge(history.as_bytes(), None, ModelName::Kv, Limits::default())?;
//! assert_eq!(judgement.verdict, Verdict::Holds);
//! # Ok::<_, linearizability::recorded::RecordedError>(())
//! ```

mod calls;
mod edn;
mod events;
mod formats;
mod initial;
mod json;
mod log;
mod operations;
mod text;

use std::fmt;
use std::time::{Duration, Instant};

use crate::{At, FencedLock, Kv, Limits, Model, Operation, PerKey, Verdict};

use operations::Keyed;

pub use initial::Initial;

/// The file format of a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// One event per line, as in Jepsen's `history.txt` or `jepsen.log`.
    JepsenLog,
    /// Maps with a `:key`. Every operation is completed, by `:info` if its outcome is unknown.
    KvMap,
    /// EDN maps, either in sequence or inside a vector or list, as in Jepsen's `history.edn`. Also covers the JSON
    /// equivalent.
    Edn,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 3] = [Self::JepsenLog, Self::KvMap, Self::Edn];

    /// Returns the name of the format.
    pub const fn name(self) -> &'static str {
        match self {
            Self::JepsenLog => "jepsen-log",
            Self::KvMap => "kv-map",
            Self::Edn => "edn",
        }
    }

    /// Returns the format with the given name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// The model that a history is checked against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelName {
    /// A register with read and write. If the history has keys, there is one register per key.
    Register,
    /// A register with read, write and compare-and-set.
    CasRegister,
    /// A map of initially empty strings, with get, put and append.
    Kv,
    /// A lock with acquire and release. If the history has keys, there is one lock per key. Any process may release the
    /// lock. If the completion of an acquire contains a number that the invocation did not, that number is a fencing
    /// token and must increase.
    Mutex,
}

impl ModelName {
    /// All models.
    pub const ALL: [Self; 4] = [Self::Register, Self::CasRegister, Self::Kv, Self::Mutex];

    /// Returns the name of the model.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::CasRegister => "cas-register",
            Self::Kv => "kv",
            Self::Mutex => "mutex",
        }
    }

    /// Returns the model with the given name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|model| model.name() == name)
    }
}

/// An error that prevented a recorded history from being checked.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordedError {
    /// The file is not valid UTF-8.
    #[error("line {line}: found bytes that are not UTF-8, expected text")]
    NotText {
        /// The line of the invalid bytes.
        line: usize,
    },
    /// The file contains no client events.
    #[error("found no event of a client, expected at least one: nothing to judge")]
    Empty,
    /// The file contains a syntax error or an unexpected value.
    #[error("line {line}: found {found}, expected {expected}")]
    Malformed {
        /// The line of the error.
        line: usize,
        /// A description of the input found.
        found: String,
        /// A description of the input expected.
        expected: String,
    },
    /// A process invoked an operation while its previous operation was pending.
    #[error(
        "line {line}: found a call of process {process}, expected the completion of its call in \
         line {open} first"
    )]
    DoubleInvocation {
        /// The line of the second invocation.
        line: usize,
        /// The process.
        process: u64,
        /// The line of the pending invocation.
        open: usize,
    },
    /// A completion has no matching invocation.
    #[error("line {line}: found a completion of process {process}, expected an earlier invocation")]
    NotInvoked {
        /// The line of the completion.
        line: usize,
        /// The process.
        process: u64,
    },
    /// A completion has a different function or key than the process's pending invocation.
    #[error(
        "line {line}: found the completion of {found} by process {process}, expected the completion of \
         {invoked}, its call in line {open}"
    )]
    Mismatch {
        /// The line of the completion.
        line: usize,
        /// The process.
        process: u64,
        /// The completed operation.
        found: String,
        /// The line of the pending invocation.
        open: usize,
        /// The invoked operation.
        invoked: String,
    },
    /// An invocation has no completion, although the format requires one.
    #[error(
        "line {line}: found no answer to this call of process {process}, expected one (:info if \
         its outcome is unknown): the file may have been cut off"
    )]
    Unfinished {
        /// The line of the invocation.
        line: usize,
        /// The process.
        process: u64,
    },
}

impl RecordedError {
    /// Returns the 1-based line number of the error, if it concerns a specific line.
    pub fn line(&self) -> Option<usize> {
        match *self {
            Self::Empty => None,
            Self::NotText { line }
            | Self::Malformed { line, .. }
            | Self::DoubleInvocation { line, .. }
            | Self::NotInvoked { line, .. }
            | Self::Mismatch { line, .. }
            | Self::Unfinished { line, .. } => Some(line),
        }
    }
}

/// The result of checking a recorded history.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// The verdict. The times in its explanation are line numbers, or 1-based event numbers if any line holds several
    /// events.
    pub verdict: Verdict,
    /// The model that the history was checked against.
    pub model: ModelName,
    /// The format of the file.
    pub format: Format,
    /// The number of operations checked.
    pub operations: usize,
    /// The number of checked operations without a response.
    pub unanswered: usize,
    /// The number of operations omitted because they carry no information: failed operations, and reads with an unknown
    /// result.
    pub left_out: usize,
    /// The total time for parsing and checking.
    pub elapsed: Duration,
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(self.format.name(), f)
    }
}

impl Judgement {
    fn write(&self, format: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.verdict)?;
        write!(
            f,
            "{}, {}: judged {} operations ({} never answered), left out {}, in {:.1} ms",
            self.model.name(),
            format,
            self.operations,
            self.unanswered,
            self.left_out,
            self.elapsed.as_secs_f64() * 1e3,
        )
    }
}

/// The options for [`judge_with`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The format. By default it is detected from the beginning of the file.
    pub format: Option<Format>,
    /// The values of the registers before the first call. By default each was unset or held 0.
    pub initial: Option<Initial>,
    /// Whether a read of nil matches any value, as in Knossos. This can hide lost writes.
    pub ignore_nil_reads: bool,
}

/// The result of [`judge_with`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Analysis {
    /// The verdict and its statistics.
    pub judgement: Judgement,
    /// An initial value that explains the history; see [`judge_from`].
    pub explained_by: Option<Initial>,
    /// Whether the checked operations include a read of nil from a register.
    pub has_nil_reads: bool,
    /// Whether the history is written in JSON.
    pub is_json: bool,
}

impl fmt::Display for Analysis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.judgement.write(if self.is_json { "json" } else { self.judgement.format.name() }, f)
    }
}

/// Checks a recorded history for linearizability. If `format` is `None`, it is detected from the start of `bytes`.
/// Registers have the default initial values of [`judge_from`].
///
/// # Errors
/// Returns an error with a line number if `bytes` is not a valid history for the model.
pub fn judge(
    bytes: &[u8],
    format: Option<Format>,
    model: ModelName,
    limits: Limits,
) -> Result<Judgement, RecordedError> {
    judge_from(bytes, format, model, None, limits).map(|(judgement, _)| judgement)
}

/// Like [`judge`], but every register holds `initial` before the first operation. If `initial` is `None`, each register
/// may start unset or at 0.
///
/// Also returns an initial value that explains the history. If the verdict is negative, that value differs from the
/// assumed value, so the verdict depends on the registers' actual initial contents. The value is `None` if no initial
/// value explains the history, or if the model has no registers.
///
/// # Errors
/// The same as for [`judge`].
pub fn judge_from(
    bytes: &[u8],
    format: Option<Format>,
    model: ModelName,
    initial: Option<Initial>,
    limits: Limits,
) -> Result<(Judgement, Option<Initial>), RecordedError> {
    let options = Options { format, initial, ignore_nil_reads: false };
    judge_with(bytes, model, options, limits).map(|it| (it.judgement, it.explained_by))
}

/// Checks a recorded history with the given options.
///
/// # Errors
/// The same as for [`judge`].
pub fn judge_with(
    bytes: &[u8],
    model: ModelName,
    options: Options,
    limits: Limits,
) -> Result<Analysis, RecordedError> {
    let Options { format, initial, ignore_nil_reads } = options;
    let start = Instant::now();
    let text = text::decode(bytes)?;
    let format = match format {
        Some(format) => format,
        None => formats::detect(&text)?,
    };
    let (events, conventions) = formats::read(&text, format)?;
    if events.is_empty() {
        return Err(RecordedError::Empty);
    }
    let calls = calls::pair(events, conventions)?;
    let (mut explained_by, mut has_nil_reads) = (None, false);
    let (verdict, operations, unanswered) = match model {
        ModelName::Register | ModelName::CasRegister => {
            let operations = operations::of_register(&calls, conventions, model, ignore_nil_reads)?;
            has_nil_reads = initial::reads_nil(&operations);
            let verdict;
            (verdict, explained_by) = initial::judge(&operations, initial, limits);
            counted(verdict, &operations)
        }
        ModelName::Kv => {
            let operations = operations::of_kv(&calls, conventions)?;
            counted(crate::check(&Kv, &operations, limits), &operations)
        }
        ModelName::Mutex => {
            let operations = operations::of_mutex(&calls)?;
            counted(decide_each(FencedLock::default(), &operations, limits), &operations)
        }
    };
    let left_out = calls.len() - operations;
    let elapsed = start.elapsed();
    let judgement = Judgement { verdict, model, format, operations, unanswered, left_out, elapsed };
    Ok(Analysis { judgement, explained_by, has_nil_reads, is_json: json::is_json(&text) })
}

/// Checks `operations` against one instance of `each` per key. A history without keys is checked as a single object, so
/// that the explanation names no key.
fn decide_each<M: Model<Key = ()>>(each: M, operations: &[Keyed<M::Op>], limits: Limits) -> Verdict
where
    M::Op: Clone,
{
    if operations.iter().any(|operation| operation.op.key.0.is_some()) {
        return crate::check(&PerKey::new(each), operations, limits);
    }
    let bare = |Operation { process, op: At { op, .. }, call, ret }: &Keyed<M::Op>| Operation {
        process: *process,
        op: op.clone(),
        call: *call,
        ret: *ret,
    };
    crate::check(&each, &operations.iter().map(bare).collect::<Vec<_>>(), limits)
}

/// Returns `verdict` with the number of operations and the number of operations without a response.
fn counted<Op>(verdict: Verdict, operations: &[Operation<Op>]) -> (Verdict, usize, usize) {
    let unanswered = operations.iter().filter(|operation| operation.ret.is_none()).count();
    (verdict, operations.len(), unanswered)
}
