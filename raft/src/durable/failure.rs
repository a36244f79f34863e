//! The failures that stop a durable machine.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::LogIndex;

/// A failure of a machine's storage.
pub type MachineError = Box<dyn std::error::Error + Send + Sync>;

/// A failure during the command with this index.
#[derive(Debug, thiserror::Error)]
#[error("at the command {0}: {1}")]
pub(crate) struct CommandFailure(pub(crate) LogIndex, pub(crate) MachineError);

/// Runs `work`, and converts a panic into an error.
pub(crate) fn guarded<T>(
    work: impl FnOnce() -> Result<T, MachineError>,
) -> Result<T, MachineError> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(format!("it panicked: {}", text(&*panic)).into()))
}

fn text(panic: &dyn Any) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}
