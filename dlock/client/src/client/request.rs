//! The description of a lock request, and the limits on user input.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::record::Mode;
use crate::backend::Error;

const TEXT_MAX: usize = 1_024;
pub(super) const NAMES_MAX: usize = 64;
pub(super) const SPAN_MAX: Duration = Duration::from_secs(365 * 86_400);

/// A request for [`Client::acquire`](crate::Client::acquire).
///
/// A lock name is any text of 1 to 1,024 bytes without NUL.
///
/// # Examples
/// ```
/// # use dlock_client as dlock;
/// use std::time::Duration;
///
/// // Skip the job if another machine has started it within the last five minutes.
/// let request = dlock::LockRequest::exclusive("nightly-report")
///     .with_wait(Duration::ZERO)
///     .with_min_hold(Duration::from_secs(300));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct LockRequest {
    pub(super) names: Arc<[String]>,
    pub(super) mode: Mode,
    pub(super) wait: Duration,
    pub(super) min_hold: Duration,
    pub(super) lock_delay: Duration,
    pub(super) value: Option<String>,
}

impl LockRequest {
    /// Requests a lock that excludes every other holder. This is the write side of a reader-writer lock.
    pub fn exclusive(name: impl Into<String>) -> Self {
        Self::all([name])
    }

    /// Requests the read side of a reader-writer lock. A reader does not overtake a waiting writer.
    pub fn shared(name: impl Into<String>) -> Self {
        Self { mode: Mode::Shared, ..Self::exclusive(name) }
    }

    /// Requests one of the `permits` of a semaphore. If clients disagree about the number, the lowest applies.
    pub fn semaphore(name: impl Into<String>, permits: u32) -> Self {
        Self { mode: Mode::Permit(permits), ..Self::exclusive(name) }
    }

    /// Requests up to 64 exclusive locks in one atomic step, with one fencing token. Such requests cannot deadlock with
    /// each other, whatever the order of the names.
    pub fn all(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let names: BTreeSet<String> = names.into_iter().map(Into::into).collect();
        Self {
            names: names.into_iter().collect(),
            mode: Mode::Exclusive,
            wait: Duration::MAX,
            min_hold: Duration::ZERO,
            lock_delay: Duration::ZERO,
            value: None,
        }
    }

    /// Limits the time in the queue. With zero, the request does not queue. By default, it waits indefinitely.
    pub fn with_wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Excludes others for `min_hold` from the grant, even if the holder releases the lock or crashes earlier.
    pub fn with_min_hold(self, min_hold: Duration) -> Self {
        Self { min_hold, ..self }
    }

    /// Excludes others for `lock_delay` after this hold expires or is released by force. The delay lets the
    /// holder's last requests drain from a resource that cannot check fencing tokens.
    pub fn with_lock_delay(self, lock_delay: Duration) -> Self {
        Self { lock_delay, ..self }
    }

    /// Publishes up to 1,024 bytes of text with the lock, such as the holder's address.
    pub fn with_value(self, value: impl Into<String>) -> Self {
        Self { value: Some(value.into()), ..self }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let count = self.names.len();
        if !(1..=NAMES_MAX).contains(&count) {
            return Err(Error::invalid(format_args!(
                "a request needs 1 to {NAMES_MAX} locks, not {count}"
            )));
        }
        if self.mode == Mode::Permit(0) {
            return Err(Error::invalid("a semaphore needs at least one permit"));
        }
        self.names.iter().try_for_each(|name| check_name(name))?;
        check_length("value", self.value.as_deref().unwrap_or_default())?;
        check_span("minimum hold time", self.min_hold, Duration::ZERO)?;
        check_span("lock delay", self.lock_delay, Duration::ZERO)
    }
}

pub(super) fn check_name(name: &str) -> Result<(), Error> {
    check_length("lock name", name)?;
    if name.is_empty() || name.contains('\0') {
        return Err(Error::invalid(format_args!(
            "the lock name {name:?} is empty or contains NUL"
        )));
    }
    Ok(())
}

pub(super) fn check_length(subject: &str, text: &str) -> Result<(), Error> {
    match text.len() {
        ..=TEXT_MAX => Ok(()),
        length => Err(Error::invalid(format_args!(
            "the {subject} has {length} bytes; the limit is {TEXT_MAX}"
        ))),
    }
}

pub(super) fn check_span(subject: &str, span: Duration, min: Duration) -> Result<(), Error> {
    if (min..=SPAN_MAX).contains(&span) {
        return Ok(());
    }
    Err(Error::invalid(format_args!(
        "the {subject} must be between {min:?} and 365 days, not {span:?}"
    )))
}
