//! The settings and shared state behind a client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::request::LockRequest;
use super::session::Session;
use super::store::Store;
use crate::attempts::Attempts;
use crate::backend::task::{locked, random_id};
use crate::backend::{Backend, process_name};

#[derive(Clone)]
pub(super) struct Context {
    pub(super) store: Arc<Store>,
    /// The acquisitions and releases in progress.
    pub(super) attempts: Attempts,
    /// The sessions that new requests join, by lock delay. Clients with another TTL have other sessions.
    pub(super) sessions: Arc<Mutex<BTreeMap<Duration, Weak<Session>>>>,
    pub(super) owner: Arc<str>,
    pub(super) ttl: Duration,
    pub(super) timeout: Duration,
    pub(super) history_max: u8,
}

impl Context {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            store: Arc::new(Store::new(backend)),
            attempts: Attempts::default(),
            sessions: Arc::default(),
            owner: process_name().into(),
            ttl: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            history_max: 10,
        }
    }

    /// Registers a request with the current session or a new one. Returns the request's ticket and its session.
    pub(super) fn register(&self, request: &LockRequest) -> (u64, Arc<Session>) {
        let (ticket, names) = (random_id(), &request.names);
        let mut sessions = locked(&self.sessions);
        let current = sessions.get(&request.lock_delay).and_then(Weak::upgrade);
        if let Some(session) = current.filter(|session| session.join(ticket, names)) {
            return (ticket, session);
        }
        let session = Session::new(Arc::clone(&self.store), self.ttl, request.lock_delay);
        session.join(ticket, names);
        sessions.retain(|_, session| session.strong_count() > 0);
        sessions.insert(request.lock_delay, Arc::downgrade(&session));
        drop(sessions);
        Arc::clone(&session).start();
        (ticket, session)
    }
}
