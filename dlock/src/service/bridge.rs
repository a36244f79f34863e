//! Makes the lock table exclude the holders of records.
//!
//! When a client of the table requests a name whose record has holders, a *proxy* first acquires that name in the table.
//! The proxy's lease lasts at least as long as the holders' sessions, so the table refuses or queues the request by its
//! usual rules. A name that only one kind of client uses never has a proxy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Action, AttemptId, Change, FencingToken, LockTable, LogTime, Owner, Resource};

/// The owner name of every proxy.
pub(super) const PROXY: &str = "a dlock:// client";

/// The token of each proxy, by lock name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proxies(BTreeMap<Resource, FencingToken>);

impl Proxies {
    pub(super) fn names(&self) -> Vec<Resource> {
        self.0.keys().cloned().collect()
    }

    /// Returns the owner of `name` in the table, unless that is a proxy.
    pub(super) fn other_owner(&self, table: &LockTable, name: &Resource) -> Option<Owner> {
        let lock = table.info(name, table.time())?;
        (self.0.get(name) != Some(&lock.token)).then_some(lock.owner)
    }

    /// Updates the proxies after the table has assigned new tokens to its locks.
    pub(super) fn reload_tokens(&mut self, table: &LockTable) {
        for (name, token) in &mut self.0 {
            *token = table.info(name, table.time()).map_or(*token, |lock| lock.token);
        }
    }

    /// Acquires `name` for a proxy, unless it is locked.
    pub(super) fn acquire(&mut self, table: &mut LockTable, name: &Resource, until: LogTime) {
        if table.is_locked(name) {
            return;
        }
        let action = Action::Acquire {
            resource: name.clone(),
            owner: PROXY.into(),
            attempt: AttemptId::new(table.last_token().get()),
            ttl: until.since(table.time()),
            wait: None,
        };
        table.apply_action(table.time(), &action);
        self.0.insert(name.clone(), table.last_token());
    }

    /// Extends the proxy of `name`, if there is one, or releases it if `until` is `None`.
    pub(super) fn update(
        &mut self,
        table: &mut LockTable,
        name: &Resource,
        until: Option<LogTime>,
    ) -> Vec<Change> {
        let Some(&token) = self.0.get(name) else { return Vec::new() };
        let (resource, owner) = (name.clone(), PROXY.into());
        let action = match until {
            Some(until) => Action::Renew { resource, owner, token, ttl: until.since(table.time()) },
            None => {
                self.0.remove(name);
                Action::Release { resource, owner, token, attempt: None }
            }
        };
        table.apply_action(table.time(), &action).changes
    }
}

/// Returns `true` if `action` uses the proxies' owner name, with which it could share or release a proxy's lock.
pub(super) fn acts_as_proxy(action: &Action) -> bool {
    match action {
        Action::Acquire { owner, .. }
        | Action::Wait { owner, .. }
        | Action::Release { owner, .. }
        | Action::Renew { owner, .. }
        | Action::Cancel { owner, .. } => owner.as_str() == PROXY,
        Action::Tick | Action::Limit { .. } => false,
    }
}
