//! Separates the failures of a statement, which every node sees, from the failures of one node's storage.

use rusqlite::{ErrorCode, ffi};
use serde::{Deserialize, Serialize};

use crate::CallError;

/// The error of a call to a [`Database`](super::Database).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The database has rejected the statement, which had no effect.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// The cluster has not completed the call. [`CallError::is_without_effect`] tells whether a write may have happened.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A row does not fit the requested type, or a query has returned the wrong number of rows.
    #[error("{0}")]
    Row(String),
}

/// The error for a command or a query that the database rejected. It had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Rejected {
    /// SQLite's extended result code, or `None` for a syntax error and for errors from outside SQLite.
    pub code: Option<i32>,
    /// The error message.
    pub message: String,
}

impl Rejected {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { code: None, message: message.into() }
    }

    pub(super) fn of(error: &rusqlite::Error) -> Self {
        Self { code: code(error), message: error.to_string() }
    }
}

#[allow(clippy::useless_conversion, reason = "`NonZero` in later versions of `rusqlite`")]
fn code(error: &rusqlite::Error) -> Option<i32> {
    error.sqlite_error().map(|error| error.extended_code.into())
}

/// Returns an error that rejects a statement with `message`.
pub(super) fn refusal(message: impl Into<String>) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(message.into().into())
}

/// Moves the failure of a statement into the inner result. `SQLITE_FULL` and `SQLITE_INTERRUPT` stay outside, because
/// their codes do not show the cause.
pub(super) fn classify<T>(result: rusqlite::Result<T>) -> rusqlite::Result<Result<T, Rejected>> {
    result.map(Ok).or_else(|error| {
        if is_of_statement(&error) { Ok(Err(Rejected::of(&error))) } else { Err(error) }
    })
}

fn is_of_statement(error: &rusqlite::Error) -> bool {
    use ErrorCode as Code;
    let Some(primary) = error.sqlite_error_code() else { return true };
    match primary {
        // `Unknown` is SQLITE_ERROR, for example for malformed JSON or an integer overflow.
        Code::Unknown
        | Code::ConstraintViolation
        | Code::ParameterOutOfRange
        | Code::TooBig
        | Code::TypeMismatch
        | Code::AuthorizationForStatementDenied
        | Code::ApiMisuse => true,
        // Two statements of one connection conflict, for example if one drops the table that the other reads.
        Code::DatabaseLocked | Code::OperationAborted => true,
        Code::DatabaseBusy => error.to_string().ends_with("SQL statements in progress"),
        // A query tries to write. The extended codes describe problems of the file.
        Code::ReadOnly => code(error) == Some(ffi::SQLITE_READONLY),
        // Ordinary statements can make a full-text index disagree with its content.
        Code::DatabaseCorrupt => code(error) == Some(ffi::SQLITE_CORRUPT_VTAB),
        _ => false,
    }
}

/// Returns `true` if `error` shows that the database file cannot be trusted.
pub(super) fn is_damage(error: &rusqlite::Error) -> bool {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => !is_of_statement(error),
        _ => matches!(code(error), Some(ffi::SQLITE_IOERR_READ | ffi::SQLITE_IOERR_SHORT_READ)),
    }
}
