//! Histories that others recorded, and what the judge makes of them.
//!
//! Three formats, told apart by how a file begins:
//!
//! ```text
//! edn          {:process 3, :type :info, :f :write, :value 4}     maps, also in a vector or list
//! kv-map       {:process 3, :type :ok, :f :get, :key "7", :value "x 0 1 y"}
//! jepsen-log   3   :invoke  :cas   [1 2]                          one event a line
//! ```
//!
//! The first is Jepsen's `history.edn`. The last is its `history.txt`, or its `jepsen.log`: lines of the log that are
//! no events are skipped. The maps may also be JSON objects, with strings in place of keywords.
//!
//! The order of events is the order in the file; a file whose `:time` fields contradict it is refused.
//! A read of nil found its register unset. `:fail` says that the
//! operation did not happen. An operation that ends in `:info`, or not at all, may take effect at
//! any time from its call on, or never; after `:info` its process may call again.
//! What the nemesis does is passed over.
//!
//! Several objects are told apart by a `:key`, or by values `[KEY VALUE]`, as `jepsen.independent` has them.
//! A compare-and-set may also be written `[KEY FROM TO]`.
//!
//! Logs that Jepsen wrote until 2015 (`INFO  jepsen.util - 3 :invoke …`) have a convention of their own:
//! a compare-and-set that failed with its two values found another one there.
//!
//! ```
//! use harness::linear::{Limits, Verdict};
//! use harness::recorded::{ModelName, judge};
//!
//! let history = r#"
//!     {:process 0, :type :invoke, :f :append, :key "k", :value "a"}
//!     {:process 0, :type :ok,     :f :append, :key "k", :value "a"}
//!     {:process 1, :type :invoke, :f :get,    :key "k", :value nil}
//!     {:process 1, :type :ok,     :f :get,    :key "k", :value "a"}
//! "#;
//! let judgement = judge(history.as_bytes(), None, ModelName::Kv, Limits::default())?;
//! assert_eq!(judgement.verdict, Verdict::Holds);
//! # Ok::<_, harness::recorded::RecordedError>(())
//! ```

mod calls;
mod edn;
mod events;
mod initial;
mod json;
mod log;
mod operations;
mod text;

use std::fmt;
use std::time::{Duration, Instant};

use crate::checkers::linear::{
    self, At, FencedLock, Kv, Limits, Model, Operation, PerKey, Verdict,
};

use operations::Keyed;

pub use initial::Initial;

/// How a history is written down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// One event a line: Jepsen's `history.txt` or `jepsen.log`.
    JepsenLog,
    /// Maps with a `:key`. Every operation is completed, by `:info` if its outcome is unknown.
    KvMap,
    /// EDN maps, in one vector or list or one after the other: Jepsen's `history.edn`. Also the same in JSON.
    Edn,
}

impl Format {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::JepsenLog, Self::KvMap, Self::Edn];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::JepsenLog => "jepsen-log",
            Self::KvMap => "kv-map",
            Self::Edn => "edn",
        }
    }

    /// The format of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// What object a history is of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelName {
    /// A register, with read and write; for each key, if there are some.
    Register,
    /// The same, with compare-and-set too.
    CasRegister,
    /// A string for each key, at first empty, with get, put and append.
    Kv,
    /// A lock, with acquire and release; for each key, if there are some. It does not matter who gives
    /// it back. Where an answer to acquire holds a number that was not asked, that is a fencing token, and
    /// must grow.
    Mutex,
}

impl ModelName {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Register, Self::CasRegister, Self::Kv, Self::Mutex];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::CasRegister => "cas-register",
            Self::Kv => "kv",
            Self::Mutex => "mutex",
        }
    }

    /// The model of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|model| model.name() == name)
    }
}

/// Why a recorded history could not be judged. There is no verdict then.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordedError {
    /// It is not text.
    #[error("line {line}: found bytes that are not UTF-8, expected text")]
    NotText {
        /// Where.
        line: usize,
    },
    /// No client does anything in it.
    #[error("found no event of a client, expected at least one: nothing to judge")]
    Empty,
    /// Something in it is not what it should be there.
    #[error("line {line}: found {found}, expected {expected}")]
    Malformed {
        /// Where.
        line: usize,
        /// What is there.
        found: String,
        /// What would be right.
        expected: String,
    },
    /// A process called while its last call was open.
    #[error(
        "line {line}: found a call of process {process}, expected the completion of its call in \
         line {open} first"
    )]
    DoubleInvocation {
        /// Where.
        line: usize,
        /// The process.
        process: u64,
        /// Where its open call is.
        open: usize,
    },
    /// A process was answered that had not called.
    #[error("line {line}: found a completion of process {process}, expected a call of it before")]
    NotInvoked {
        /// Where.
        line: usize,
        /// The process.
        process: u64,
    },
    /// A process was answered for something that it had not asked.
    #[error(
        "line {line}: found the completion of {found} by process {process}, expected that of \
         {invoked}, its call in line {open}"
    )]
    Mismatch {
        /// Where.
        line: usize,
        /// The process.
        process: u64,
        /// What was completed.
        found: String,
        /// Where its open call is.
        open: usize,
        /// What it called there.
        invoked: String,
    },
    /// A call was not answered, in a format in which every call is.
    #[error(
        "line {line}: found no answer to this call of process {process}, expected one (:info if \
         its outcome is unknown): the file may have been cut off"
    )]
    Unfinished {
        /// Where the call is.
        line: usize,
        /// The process.
        process: u64,
    },
}

impl RecordedError {
    /// The line it concerns, counted from one, if it concerns one more than others.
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

/// What came of judging a recorded history.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// The verdict. Its explanation names times: lines of the file, or events counted from one where
    /// a line holds several.
    pub verdict: Verdict,
    /// What the history was judged as.
    pub model: ModelName,
    /// How it was written down.
    pub format: Format,
    /// Calls that were judged.
    pub operations: usize,
    /// Those of them that were never answered.
    pub unanswered: usize,
    /// Calls that say nothing, and were left out: those that did not happen, and reads without a
    /// known result.
    pub left_out: usize,
    /// How long it all took.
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

/// How [`judge_with`] reads a history.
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
    /// The verdict, and what it is based on.
    pub judgement: Judgement,
    /// An initial value that explains the history; see [`judge_from`].
    pub explained_by: Option<Initial>,
    /// Whether reads of nil from a register were judged.
    pub has_nil_reads: bool,
    /// Whether the history is written in JSON.
    pub is_json: bool,
}

impl fmt::Display for Analysis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.judgement.write(if self.is_json { "json" } else { self.judgement.format.name() }, f)
    }
}

/// Judges a recorded history. Without a `format`, the beginning of `bytes` tells it. Registers begin as [`judge_from`]
/// assumes.
///
/// # Errors
/// When `bytes` are no history, or not one of that model; the error says in which line. There is no
/// verdict then.
pub fn judge(
    bytes: &[u8],
    format: Option<Format>,
    model: ModelName,
    limits: Limits,
) -> Result<Judgement, RecordedError> {
    judge_from(bytes, format, model, None, limits).map(|(judgement, _)| judgement)
}

/// The same as [`judge`], of registers that held `initial` before the first call. If that is not said, each may have
/// begun unset or with 0.
///
/// Returns a beginning that explains the history too. If the history is broken, that is another one than was
/// assumed: whether to believe the verdict is then a question of what the registers held. There is none if no
/// beginning explains it, or the model has no registers.
///
/// # Errors
/// As [`judge`].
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

/// Judges a recorded history as `options` say.
///
/// # Errors
/// As [`judge`].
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
        None => events::detect(&text)?,
    };
    let (events, conventions) = events::read(&text, format)?;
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
            counted(linear::check(&Kv, &operations, limits), &operations)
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

/// The verdict on objects like `each`, one for each key. Where there are no keys it is on a single one, which an
/// explanation need not name.
fn decide_each<M: Model<Key = ()>>(each: M, operations: &[Keyed<M::Op>], limits: Limits) -> Verdict
where
    M::Op: Clone,
{
    if operations.iter().any(|operation| operation.op.key.0.is_some()) {
        return linear::check(&PerKey::new(each), operations, limits);
    }
    let bare = |Operation { process, op: At { op, .. }, call, ret }: &Keyed<M::Op>| Operation {
        process: *process,
        op: op.clone(),
        call: *call,
        ret: *ret,
    };
    linear::check(&each, &operations.iter().map(bare).collect::<Vec<_>>(), limits)
}

/// `verdict`, and how many operations it is on and how many of them were never answered.
fn counted<Op>(verdict: Verdict, operations: &[Operation<Op>]) -> (Verdict, usize, usize) {
    let unanswered = operations.iter().filter(|operation| operation.ret.is_none()).count();
    (verdict, operations.len(), unanswered)
}
