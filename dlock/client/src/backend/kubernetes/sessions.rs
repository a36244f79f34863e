//! Sessions, each in a Lease named `dlock-session-ID`. A session ends when its Lease is deleted.

use std::num::NonZeroU8;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::try_join_all;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::ResourceExt;
use kube::api::{ListParams, Patch};

use super::api::Leases;
use super::lease::{AUDIENCE, KIND, Observed, labelled, local_time};
use crate::backend::contract::SessionStatus;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::process_name;
use crate::backend::recent::Recent;
use crate::backend::task::{locked, random_channel, random_id};

pub(super) const PREFIX: &str = "dlock-session-";
const LABEL: &str = "session";
/// A client deletes expired sessions when it connects, and whenever it has opened this many.
pub(super) const CLEANUP_INTERVAL: usize = 8;
/// The number of sessions that one cleanup deletes, which exceeds the number that a client abandons in between.
const CLEANUP_MAX: usize = 2 * CLEANUP_INTERVAL;
/// The number of sessions that one cleanup examines.
const CLEANUP_PAGE: u32 = 500;

pub(super) fn lease_name(id: u64) -> String {
    format!("{PREFIX}{id:016x}")
}

/// Returns the id of the session that the Lease `name` stores.
pub(super) fn id_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()
}

pub(super) struct Sessions {
    /// The id of this client in the label [`AUDIENCE`].
    pub(super) client: String,
    pub(super) channel: NonZeroU8,
    /// The TTLs of recently used sessions in seconds, and whether this client opened them.
    known: Mutex<Recent<u64, (i32, bool)>>,
}

impl Sessions {
    pub(super) fn new() -> Self {
        Self {
            client: format!("{:016x}", random_id()),
            channel: random_channel(),
            known: Mutex::default(),
        }
    }

    pub(super) fn is_own(&self, id: u64) -> bool {
        locked(&self.known).get(&id).is_some_and(|&(_, is_own)| is_own)
    }

    pub(super) async fn open(&self, leases: &Leases, ttl: Duration) -> Result<u64, Error> {
        let (id, seconds) = (random_id(), ttl.as_secs_f64().ceil() as i32);
        let spec = LeaseSpec {
            holder_identity: Some(process_name()),
            lease_duration_seconds: Some(seconds),
            renew_time: Some(local_time()),
            ..LeaseSpec::default()
        };
        let mut lease = Lease { spec: Some(spec), ..labelled(lease_name(id), LABEL) };
        lease.labels_mut().insert(AUDIENCE.to_owned(), self.client.clone());
        let Some(created) = leases.create(&lease).await? else {
            return Err(Error::new(ErrorKind::Unavailable, "the session's id is in use"));
        };
        if created.renewed().is_none() {
            let message =
                "the server does not record managedFields, so sessions would never expire";
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
        locked(&self.known).insert(id, (seconds, true));
        Ok(id)
    }

    /// Returns the TTL of a session in seconds. It may be zero if the session has ended.
    pub(super) async fn seconds(&self, leases: &Leases, id: u64) -> Result<i32, Error> {
        if let Some(&(seconds, _)) = locked(&self.known).get(&id) {
            return Ok(seconds);
        }
        let describe =
            |it: Observed| (it.seconds(), it.lease.labels().get(AUDIENCE) == Some(&self.client));
        let (seconds, is_own) =
            leases.get(&lease_name(id)).await?.map(describe).unwrap_or_default();
        locked(&self.known).insert(id, (seconds, is_own));
        Ok(seconds)
    }
}

pub(super) async fn renew(leases: &Leases, id: u64) -> Result<bool, Error> {
    let spec = LeaseSpec { renew_time: Some(local_time()), ..LeaseSpec::default() };
    // Unlike an update, a patch never creates a Lease.
    let patch = Lease { spec: Some(spec), ..Lease::default() };
    Ok(leases
        .patch(&lease_name(id), Patch::Merge(&patch))
        .await?
        .is_some_and(|it| !it.is_deleted()))
}

pub(super) async fn check_permissions(leases: &Leases) -> Result<(), Error> {
    leases.rehearse(&labelled(lease_name(random_id()), LABEL)).await
}

pub(super) async fn close(leases: &Leases, id: u64) -> Result<(), Error> {
    leases.delete(&labelled(lease_name(id), LABEL)).await.map(drop)
}

/// Returns the status of a session, and ends the session if it has expired.
pub(super) async fn status(leases: &Leases, id: u64) -> Result<Option<SessionStatus>, Error> {
    while let Some(session) = leases.get_timed(&lease_name(id), LABEL).await? {
        if let Some(remaining) = session.remaining() {
            // The API server does not tie objects to connections.
            return Ok(Some(SessionStatus::new(remaining, true)));
        }
        if leases.delete(&session.lease).await? {
            break;
        }
    }
    Ok(None)
}

/// Deletes some expired sessions. No client checks a session or a timer to which no record refers.
pub(super) async fn delete_abandoned(leases: &Leases) -> Result<(), Error> {
    let (sessions, now) =
        leases.list(&format!("{KIND}={LABEL}"), ListParams::default().limit(CLEANUP_PAGE)).await?;
    let sessions = sessions.into_iter().map(|lease| Observed { lease, now });
    let expired = Vec::from_iter(sessions.filter(|it| it.remaining().is_none()).take(CLEANUP_MAX));
    try_join_all(Vec::from_iter(expired.iter().map(|it| leases.delete(&it.lease)))).await.map(drop)
}
