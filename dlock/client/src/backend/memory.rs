//! The `memory:` backend, for tests. The clients of one process share their locks if their URLs are equal.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use platform::process::Global;

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::Error;
use super::notifier::Notifier;
use super::task::{after, locked, random_id, sleep};
use super::url::Url;

/// The stores by name. They outlive their clients, so that tokens keep increasing.
static STORES: Global<Mutex<BTreeMap<String, Arc<Memory>>>> = Global::new(Mutex::default);

#[derive(Default)]
pub(super) struct Memory {
    state: Mutex<State>,
    notifier: Notifier,
}

#[derive(Default)]
struct State {
    version: u64,
    records: BTreeMap<String, Stored>,
    /// The expiry time of each session.
    sessions: BTreeMap<u64, Instant>,
}

impl Memory {
    pub(super) fn open(url: &Url) -> Result<Arc<Self>, Error> {
        url.refuse_other_parameters()?;
        let name = url.location.trim_matches('/').to_owned();
        Ok(STORES.with(|stores| Arc::clone(locked(stores).entry(name).or_default())))
    }

    fn run<T>(&self, request: impl FnOnce(&mut State) -> T) -> Call<T> {
        Call::ready(Ok(request(&mut locked(&self.state))))
    }
}

impl State {
    fn write(&mut self, writes: Vec<Write>) -> Option<u64> {
        let version_of = |name| self.records.get(name).map_or(0, |record| record.version);
        if writes.iter().any(|write| version_of(&write.name) != write.expected) {
            return None;
        }
        self.version += 1;
        for Write { name, bytes, .. } in writes {
            match bytes.is_empty() {
                true => self.records.remove(&name),
                false => self.records.insert(name, Stored::new(self.version, bytes)),
            };
        }
        Some(self.version)
    }

    fn status(&self, id: u64) -> Option<SessionStatus> {
        let remaining = self.sessions.get(&id)?.checked_duration_since(platform::now())?;
        Some(SessionStatus::new(remaining, true))
    }
}

impl Engine for Memory {
    fn diagnose(&self) -> Call<Vec<Finding>> {
        let fact = "locks cover only one process";
        Call::ready(Ok(vec![Finding::warning("durability", fact, "use this URL only in tests")]))
    }
}

impl Backend for Memory {
    fn durability(&self) -> Durability {
        Durability::Process
    }

    fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_millis(25)
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let get = |state: &State, name| state.records.get(name).cloned().unwrap_or_default();
        self.run(|state| names.iter().map(|name| get(state, name)).collect())
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let version = locked(&self.state).write(writes);
        if version.is_some() && !topics.is_empty() {
            let notifier = self.notifier.clone();
            calls::spawn(async move {
                // Leave the writer's stack, on which a whole queue could otherwise take and release the lock.
                sleep(Duration::from_micros(50)).await;
                topics.into_iter().for_each(|topic| notifier.notify(topic));
            });
        }
        Call::ready(Ok(version))
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.run(|state| state.records.range(range).take(limit).map(|it| it.0.clone()).collect())
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        self.run(|state| {
            let (id, now) = (random_id(), platform::now());
            state.sessions.retain(|_, expiry| *expiry >= now);
            state.sessions.insert(id, after(ttl));
            id
        })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        self.run(|state| state.status(id).map(|_| state.sessions.insert(id, after(ttl))).is_some())
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.run(|state| _ = state.sessions.remove(&id))
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        self.run(|state| ids.into_iter().map(|id| state.status(id)).collect())
    }
}
