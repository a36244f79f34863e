//! The settings of `dlock`.

use ::dlock::Config;

use super::raft::election_timeouts;
use super::{Draws, TRUSTING_DISKS, millis};

pub(crate) fn vary(draws: Draws<Config>) -> Draws<Config> {
    draws
        .set("election_timeout", &election_timeouts(), Config::with_election_timeout)
        .set("heartbeat", &millis([20, 30]), Config::with_heartbeat)
        .set("ttl_default", &millis([200, 1_000]), Config::with_ttl_default)
        .set("ttl_min", &millis([10, 200]), Config::with_ttl_min)
        .set("ttl_max", &millis([1_000, 5_000]), |config, ttl| {
            config.with_ttl_max(ttl).with_ttl_default(ttl)
        })
        .set("waiter_silence_max", &millis([1_500, 10_000]), Config::with_waiter_silence_max)
        .set("holds_max", &[1, 2], Config::with_holds_max)
        .set(TRUSTING_DISKS, &[true], |config, _| config.trusting_disks())
        .limit("waiters_max", &[1, 2], Config::with_waiters_max)
        .limit("textbook_elections", &[true], |config, _| config.with_textbook_elections())
        .limit("snapshot_every", &[2, 5, 12], Config::with_snapshot_every)
        .limit("keep_behind", &[0, 1, 4], Config::with_keep_behind)
        .set("spare_interval", &millis([2, 10]), Config::with_spare_interval)
}
