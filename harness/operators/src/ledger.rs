//! The record of what clients were told, and the checks of their later results.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::time::Duration;

use crate::failure::Failure;

/// Times are measured from the start of the run.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The writes of each key, oldest first. Only one client writes a key, one write at a time.
    writes: BTreeMap<String, Vec<Write>>,
    /// The highest token so far, with its holder.
    latest: Option<(u64, String)>,
    last_value: u64,
    /// The number of operations that have succeeded.
    pub(crate) successes: u64,
    pub(crate) failure: Option<Failure>,
}

struct Write {
    value: u64,
    is_deletion: bool,
    acknowledged_at: Option<Duration>,
}

impl Write {
    /// Returns the result of a read after this write.
    fn result(&self) -> Option<u64> {
        (!self.is_deletion).then_some(self.value)
    }
}

/// The highest token that a client had received when a request began.
#[derive(Clone, Copy)]
pub(crate) struct Floor(Option<u64>);

impl Floor {
    pub(crate) fn token(self) -> Option<u64> {
        self.0
    }
}

impl Ledger {
    pub(crate) fn fail(&mut self, rule: &'static str, detail: String) {
        self.failure.get_or_insert(Failure::new(rule, detail));
    }

    /// Checks a result that the application can predict.
    pub(crate) fn compare<T: PartialEq + Debug>(
        &mut self,
        what: impl Display,
        found: T,
        expected: T,
    ) {
        self.successes += 1;
        if found != expected {
            self.fail(
                "a result is wrong",
                format!("{what}: found {found:?}, expected {expected:?}"),
            );
        }
    }

    /// Returns a new value to write to `key`.
    pub(crate) fn begin_write(&mut self, key: &str) -> u64 {
        self.begin(key, false)
    }

    pub(crate) fn begin_deletion(&mut self, key: &str) {
        self.begin(key, true);
    }

    fn begin(&mut self, key: &str, is_deletion: bool) -> u64 {
        self.last_value += 1;
        let write = Write { value: self.last_value, is_deletion, acknowledged_at: None };
        self.writes.entry(key.to_owned()).or_default().push(write);
        self.last_value
    }

    pub(crate) fn acknowledge(&mut self, key: &str, now: Duration) {
        let write = self.writes.get_mut(key).and_then(|writes| writes.last_mut());
        write.expect("the write has begun").acknowledged_at = Some(now);
        self.successes += 1;
    }

    /// Checks a read during which `key` was not written. A write without an acknowledgement may take effect at any time.
    pub(crate) fn read(&mut self, key: &str, found: Option<u64>) {
        self.successes += 1;
        let writes = self.writes.get(key).map_or(&[][..], Vec::as_slice);
        let last = writes.iter().rev().find_map(|it| Some((it.result(), it.acknowledged_at?)));
        let is_pending =
            writes.iter().any(|it| it.acknowledged_at.is_none() && it.result() == found);
        match last {
            _ if is_pending || found == last.and_then(|it| it.0) => {}
            Some((value, at)) => {
                let detail =
                    format!("{key} reads as {found:?}, but {value:?} was acknowledged at {at:.1?}");
                self.fail("an acknowledged write was lost", detail);
            }
            None => self.fail("a discarded write reappeared", format!("{key} reads as {found:?}")),
        }
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.writes.keys().cloned().collect()
    }

    /// Accepts the loss of the writes that were acknowledged after `time`, as a restore or a recovery does.
    pub(crate) fn roll_back(&mut self, time: Duration) {
        for write in self.writes.values_mut().flatten() {
            write.acknowledged_at.take_if(|at| *at > time);
        }
    }

    /// Starts over for a new cluster, which may still have earlier values. Returns the last of those values.
    pub(crate) fn start_over(&mut self) -> u64 {
        self.roll_back(Duration::ZERO);
        self.latest = None;
        self.last_value
    }

    /// Expects the values up to `last` to be absent.
    pub(crate) fn discard(&mut self, last: u64) {
        self.writes.values_mut().for_each(|writes| writes.retain(|it| it.value > last));
    }

    pub(crate) fn floor(&self) -> Floor {
        Floor(self.latest.as_ref().map(|it| it.0))
    }

    /// Checks that nobody has succeeded `holder`, whose lease with `token` is valid now.
    pub(crate) fn rely(&mut self, token: u64, holder: &str) {
        if let Some((later, other)) =
            self.latest.clone().filter(|it| it.0 > token && it.1 != holder)
        {
            let detail =
                format!("{holder} still relies on {token}, but {other} has received {later}");
            self.fail("two leases overlap", detail);
        }
    }

    /// Checks a fencing token or an epoch. It may equal an earlier one only if it has the same holder.
    pub(crate) fn grant(&mut self, Floor(floor): Floor, token: u64, holder: &str) {
        self.successes += 1;
        let is_taken = self.latest.as_ref().is_some_and(|it| it.0 == token && it.1 != holder);
        if is_taken || floor > Some(token) {
            let (high, other) = self.latest.clone().unwrap_or_default();
            self.fail(
                "a fencing token was repeated",
                format!("{holder} received {token} after {other} had received {high}"),
            );
        } else if self.floor().0 < Some(token) {
            self.latest = Some((token, holder.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn rule_after(act: impl FnOnce(&mut Ledger)) -> Option<&'static str> {
        let mut ledger = Ledger::default();
        for time in [SECOND, 3 * SECOND] {
            ledger.begin_write("key");
            ledger.acknowledge("key", time);
        }
        ledger.grant(ledger.floor(), 7, "first");
        act(&mut ledger);
        ledger.failure.map(|failure| failure.rule)
    }

    #[test]
    fn only_a_rollback_excuses_an_older_value() {
        assert_eq!(rule_after(|it| it.read("key", Some(2))), None);
        assert!(rule_after(|it| it.read("key", Some(1))).is_some());
        for (found, is_excused) in [(Some(2), true), (Some(1), true), (None, false)] {
            let rule = rule_after(|it| {
                it.roll_back(2 * SECOND);
                it.read("key", found);
            });
            assert_eq!(rule.is_none(), is_excused, "{found:?}");
        }
    }

    #[test]
    fn deleted_value_may_be_read_only_until_the_acknowledgement() {
        for (is_acknowledged, found) in
            [(false, None), (false, Some(2)), (true, None), (true, Some(2))]
        {
            let rule = rule_after(|it| {
                it.begin_deletion("key");
                if is_acknowledged {
                    it.acknowledge("key", 4 * SECOND);
                }
                it.read("key", found);
            });
            assert_eq!(rule.is_some(), is_acknowledged && found.is_some());
        }
    }

    #[test]
    fn token_must_exceed_those_of_earlier_holders() {
        for (token, holder, is_valid) in
            [(8, "next", true), (7, "first", true), (7, "next", false), (6, "next", false)]
        {
            assert_eq!(
                rule_after(|it| it.grant(it.floor(), token, holder)).is_none(),
                is_valid,
                "{token} {holder}"
            );
        }
    }
}
