//! The settings of `bully`.

use ::bully::Config;

use super::{Draws, millis};

pub(crate) fn vary(draws: Draws<Config>) -> Draws<Config> {
    draws
        .set("heartbeat", &millis([20, 35, 65]), Config::with_heartbeat)
        .set("timeout", &millis([200, 250]), Config::with_timeout)
        .set("answer_wait", &millis([30, 50, 100]), Config::with_answer_wait)
        .set("settle", &millis([0, 50, 150]), Config::with_settle)
        // No scenario lets a clock drift by more than 4 %.
        .set("drift_ppm_max", &[41_000, 150_000], Config::with_drift_ppm_max)
}
