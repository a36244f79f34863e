//! Catches a machine's panics without printing them, because shrinking repeats a panic many times.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use cluster::store::StoreError;

use crate::failure::{FailureKind, Finding, Result};

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// The location and the message of the last panic within `catch`.
    static CAUGHT: Cell<Option<String>> = const { Cell::new(None) };
}

/// Runs `work`, and converts a panic into a finding. All other panics still reach the previous panic hook.
pub(crate) fn catch<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| match IS_CATCHING.get() {
            true => CAUGHT.set(Some(info.to_string().replacen('\n', " ", 1))),
            false => previous(info),
        }));
    });
    let was_catching = IS_CATCHING.replace(true);
    let outcome = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(was_catching);
    let caught = CAUGHT.take();
    outcome.unwrap_or_else(|payload| {
        Err(match payload.downcast_ref::<StoreError>() {
            Some(error) => Finding::new(FailureKind::Error, format!("A node stopped: {error}")),
            None => {
                let caught = caught.as_deref().unwrap_or("panicked");
                Finding::new(FailureKind::Panic, format!("The machine {caught}"))
            }
        })
    })
}
