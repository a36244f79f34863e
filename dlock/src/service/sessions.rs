//! The replicated sessions, which expire by log time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::LogTime;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) ttl: Duration,
    pub(super) expires_at: LogTime,
    /// The client that opened the session, or `None` for a timer.
    pub(super) client: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<u64, Session>")]
pub(super) struct Sessions {
    by_id: BTreeMap<u64, Session>,
    #[serde(skip)]
    by_expiry: BTreeSet<(LogTime, u64)>,
}

impl From<BTreeMap<u64, Session>> for Sessions {
    fn from(by_id: BTreeMap<u64, Session>) -> Self {
        Self { by_expiry: by_id.iter().map(|(&id, it)| (it.expires_at, id)).collect(), by_id }
    }
}

impl Sessions {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: u64) -> Option<&Session> {
        self.by_id.get(&id)
    }

    pub(super) fn next_expiry(&self) -> Option<LogTime> {
        self.by_expiry.first().map(|&(at, _)| at)
    }

    /// Returns the latest expiry time among those of `ids` that are open.
    pub(super) fn last_expiry(&self, ids: &[u64]) -> Option<LogTime> {
        ids.iter().filter_map(|&id| self.get(id)).map(|session| session.expires_at).max()
    }

    pub(super) fn open(&mut self, now: LogTime, id: u64, ttl: Duration, client: Option<u64>) {
        let expires_at = now.after(ttl);
        self.by_id.insert(id, Session { ttl, expires_at, client });
        self.by_expiry.insert((expires_at, id));
    }

    /// Restarts the TTL of a session. Returns `false` if the session has ended or is a timer.
    pub(super) fn renew(&mut self, now: LogTime, id: u64) -> bool {
        let Some(&Session { ttl, client: client @ Some(_), .. }) = self.get(id) else {
            return false;
        };
        self.close(id);
        self.open(now, id, ttl, client);
        true
    }

    /// Turns the session of each client into a timer that runs for the session's TTL.
    pub(super) fn revoke(&mut self, now: LogTime) {
        let mut by_id = std::mem::take(&mut self.by_id);
        for session in by_id.values_mut().filter(|session| session.client.is_some()) {
            (session.client, session.expires_at) = (None, now.after(session.ttl));
        }
        *self = by_id.into();
    }

    pub(super) fn close(&mut self, id: u64) -> Option<Session> {
        let session = self.by_id.remove(&id)?;
        self.by_expiry.remove(&(session.expires_at, id));
        Some(session)
    }

    /// Ends the sessions that are due at `now`. Returns `true` if there were any.
    pub(super) fn expire(&mut self, now: LogTime) -> bool {
        let before = self.len();
        while let Some(&(_, id)) = self.by_expiry.first().filter(|(at, _)| *at <= now) {
            self.close(id);
        }
        self.len() < before
    }
}
