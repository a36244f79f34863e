//! The client's metrics and log events, which `docs/monitoring.md` lists.
//!
//! Lock names appear only in events, because generated names would create time series without bound.

use std::time::Duration;

use platform::metrics::{counter, gauge, histogram};
use tracing::{debug, trace, warn};

use crate::FencingToken;
use crate::backend::{Error, ErrorKind};

const TARGET: &str = "dlock::client";

pub(super) fn waiting(locks: &[String]) {
    debug!(target: TARGET, ?locks, "waiting for lock");
}

pub(super) fn acquisition(
    locks: &[String],
    waited: Duration,
    result: Result<FencingToken, &Error>,
) {
    match result {
        Ok(token) => {
            counter!("dlock_client_acquisitions_total", "outcome" => "granted").increment(1);
            histogram!("dlock_client_wait_seconds").record(waited);
            debug!(target: TARGET, ?locks, token = token.get(), ?waited, "lock granted");
        }
        Err(error) => {
            let outcome = if error.kind() == ErrorKind::Busy { "busy" } else { "failed" };
            counter!("dlock_client_acquisitions_total", "outcome" => outcome).increment(1);
            debug!(target: TARGET, ?locks, %error, ?waited, "lock not granted");
        }
    }
}

pub(super) fn hold_started() {
    gauge!("dlock_client_holds").increment(1.0);
}

pub(super) fn hold_ended(locks: &[String], loss: Option<&Error>) {
    gauge!("dlock_client_holds").decrement(1.0);
    counter!("dlock_client_losses_total").increment(loss.is_some().into());
    match loss {
        Some(error) => warn!(target: TARGET, ?locks, %error, "lock lost"),
        None => debug!(target: TARGET, ?locks, "lock released"),
    }
}

pub(super) fn renewed(took: Duration) {
    histogram!("dlock_client_renewal_seconds").record(took);
    trace!(target: TARGET, ?took, "lease renewed");
}

pub(super) fn renewal_failed(error: &Error) {
    counter!("dlock_client_renewal_failures_total").increment(1);
    debug!(target: TARGET, %error, "renewal failed");
}
