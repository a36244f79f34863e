//! The counts of one run.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::checkers::history::{End, History};

const SERVED: &str = "calls served";
const LATENCY: &str = "latency in us";
const OUTAGE: &str = "outage in ms";
pub(crate) const MESSAGES: &str = "messages";
pub(crate) const MESSAGE_BYTES: &str = "message bytes";
pub(crate) const RECORDS: &str = "records";
/// The counts that a baseline has for each scenario.
pub(super) const HEADLINE: [&str; 5] = [SERVED, LATENCY, OUTAGE, MESSAGES, RECORDS];

/// How often something has happened in a run, or how long it has taken, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<Cow<'static, str>, u64>);

impl Counts {
    /// Increases the count `name` by `amount`. The name must not contain two consecutive spaces.
    pub fn add(&mut self, name: impl Into<Cow<'static, str>>, amount: u64) {
        if amount > 0 {
            let count = self.0.entry(name.into()).or_default();
            *count = count.saturating_add(amount);
        }
    }

    /// Returns the counts that are not zero.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (&**name, *count))
    }

    /// Adds the outcomes of the clients' calls, the mean latency of the served calls, and the longest time between two
    /// of them.
    pub(crate) fn add_calls(&mut self, history: &History) {
        let served = Vec::from_iter(history.calls.iter().filter(|it| it.served()));
        let unknown = history.calls.iter().filter(|it| it.end == End::Unknown).count();
        self.add(SERVED, served.len() as u64);
        self.add("calls refused", (history.calls.len() - served.len() - unknown) as u64);
        self.add("calls unknown", unknown as u64);
        let waited: Duration = served.iter().map(|it| it.returned.since(it.invoked)).sum();
        self.add(LATENCY, waited.as_micros() as u64 / served.len().max(1) as u64);
        let gaps = served.array_windows().map(|[first, next]| next.returned.since(first.returned));
        self.add(OUTAGE, gaps.max().unwrap_or_default().as_millis() as u64);
    }
}
