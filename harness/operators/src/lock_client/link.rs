//! The backend of a simulated client, which sends each call over the engine's network.

use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::time::Duration;

use dlock::backend::{Backend, Call, Durability, Error, Notifier, SessionStatus, Stored, Write};

use super::engine::{Engine, Port, channel_of};
use crate::site::SECOND;

pub(super) struct Link {
    port: Port,
    notifier: Notifier,
}

impl Link {
    pub(super) fn new(port: Port) -> Self {
        Self { port, notifier: Notifier::default() }
    }

    /// Executes replies and notifications until the run ends.
    pub(super) fn receive(&self) {
        while let Ok(delivery) = platform::sync::receive(&self.port.deliveries, Duration::MAX) {
            delivery(&self.notifier);
        }
    }

    fn call<T: Send + 'static>(
        &self,
        execute: impl FnOnce(&mut Engine) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        let ((sender, reply), process) = (futures_channel::oneshot::channel(), self.port.process);
        let complete = |result| drop(sender.send(result));
        let _ =
            self.port.requests.send(Box::new(move |it| it.exchange(process, execute, complete)));
        Call::run(async move {
            match reply.await {
                Ok(result) => result,
                // The process or the run has ended.
                Err(_) => std::future::pending().await,
            }
        })
    }
}

impl Backend for Link {
    fn durability(&self) -> Durability {
        Durability::Majority
    }

    fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    fn channel(&self) -> Option<NonZeroU8> {
        channel_of(self.port.process)
    }

    /// On a reliable network, polling would hide a notification that the client fails to send.
    fn queue_poll_interval(&self) -> Duration {
        if self.port.is_reliable { 3_600 * SECOND } else { SECOND }
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        self.call(|engine| engine.store.read(names).wait())
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let channel = writes[0].channel;
        let sessions = BTreeMap::from_iter(writes.iter().flat_map(|it| it.recipients.clone()));
        self.call(move |engine| {
            let version = engine.store.write(writes, Vec::new()).wait()?;
            for topic in topics.into_iter().filter(|_| version.is_some()) {
                engine.notify(topic, sessions.get(&topic).copied(), channel);
            }
            Ok(version)
        })
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        self.call(move |engine| engine.store.names(after, limit).wait())
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        let process = self.port.process;
        self.call(move |engine| {
            let id = engine.store.open_session(ttl).wait()?;
            engine.owners.insert(id, process);
            Ok(id)
        })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        self.call(move |engine| engine.store.renew_session(id, ttl).wait())
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.call(move |engine| engine.store.close_session(id).wait())
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        self.call(move |engine| {
            let mut statuses = engine.store.sessions(ids.clone()).wait()?;
            for (id, status) in ids.iter().zip(&mut statuses) {
                status
                    .iter_mut()
                    .for_each(|it| it.is_connected = engine.is_connected(engine.owners[id]));
            }
            Ok(statuses)
        })
    }
}
