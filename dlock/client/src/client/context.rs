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

/// The TTL and the lock delay, which all requests of a session have in common.
type Terms = (Duration, Duration);

#[derive(Clone)]
pub(super) struct Context {
    pub(super) store: Arc<Store>,
    /// The acquisitions and releases in progress.
    pub(super) attempts: Attempts,
    /// The sessions that new requests join.
    pub(super) sessions: Arc<Mutex<BTreeMap<Terms, Weak<Session>>>>,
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
        let (terms, mut sessions) = ((self.ttl, request.lock_delay), locked(&self.sessions));
        let current = sessions.get(&terms).and_then(Weak::upgrade);
        if let Some(session) = current.filter(|session| session.join(ticket, names)) {
            return (ticket, session);
        }
        let session = Session::new(Arc::clone(&self.store), self.ttl, request.lock_delay);
        session.join(ticket, names);
        sessions.retain(|_, session| session.strong_count() > 0);
        sessions.insert(terms, Arc::downgrade(&session));
        drop(sessions);
        Arc::clone(&session).start();
        (ticket, session)
    }
}
