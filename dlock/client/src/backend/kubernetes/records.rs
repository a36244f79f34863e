//! Records, each in the annotations of a Lease that client-go's leader election can share.
//!
//! | annotation | contents |
//! |---|---|
//! | `dlock/name` | the name of the lock |
//! | `dlock/record` | the record in Base64 |
//! | `dlock/version` | the resource version that the write replaced, which renewals and other programs leave unchanged |
//! | `dlock/holders` | the sessions that hold or reserve the lock |
//! | `dlock/topics` | the topics of the write |
//!
//! While the record has holders, `spec` names the first of their sessions, which excludes client-go. Any other
//! identity in an unexpired `spec` is a foreign holder.

use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::ResourceExt;
use kube::api::ListParams;

use super::api::Leases;
use super::lease::{AUDIENCE, KIND, Observed, annotation, is_dns_label, labelled, local_time};
use super::sessions::{self, Sessions};
use crate::backend::contract::{Stored, Write};
use crate::backend::error::{Error, ErrorKind};
use crate::backend::recent::Recent;
use crate::backend::task::locked;

const LABEL: &str = "lock";
const NAME: &str = "dlock/name";
const RECORD: &str = "dlock/record";
const VERSION: &str = "dlock/version";
const HOLDERS: &str = "dlock/holders";
const TOPICS: &str = "dlock/topics";
const LEASE_NAME_MAX: usize = 253;
const PAGE: u32 = 500;

pub(super) struct Records {
    sessions: Arc<Sessions>,
    /// The Leases that were seen last, by lock name. They save a read before the next write.
    cache: Mutex<Recent<String, Option<Observed>>>,
    /// The versions of the records that this client has deleted, or has released and removed from its watch.
    deleted: Mutex<Recent<Option<String>, ()>>,
}

impl Records {
    pub(super) fn new(sessions: &Arc<Sessions>) -> Self {
        Self { sessions: Arc::clone(sessions), cache: Mutex::default(), deleted: Mutex::default() }
    }

    /// Returns the sessions that must check their locks, because `lease` was deleted or has left this client's watch.
    pub(super) fn affected_by_removal(&self, lease: &Lease) -> Vec<u64> {
        match locked(&self.deleted).get(&written_version(lease)) {
            Some(()) => Vec::new(),
            None => decode_ids(annotation(&lease.metadata, HOLDERS)),
        }
    }

    /// Stores `topics`, and keeps the Lease in the watches of its holders, so that they see its deletion.
    fn address(&self, lease: &mut Lease, holders: &[u64], topics: &[u64]) {
        let is_private = topics.is_empty() && holders.iter().all(|&id| self.sessions.is_own(id));
        let audience = if is_private { self.sessions.client.clone() } else { String::new() };
        lease.labels_mut().insert(AUDIENCE.to_owned(), audience);
        lease.annotations_mut().insert(TOPICS.to_owned(), encode_ids(topics));
    }

    pub(super) async fn read(&self, leases: &Leases, name: &str) -> Result<Stored, Error> {
        self.get(leases, name).await?.map_or_else(|| Ok(Stored::default()), |it| decode(name, &it))
    }

    pub(super) async fn write(
        &self,
        leases: &Leases,
        write: &Write,
        topics: &[u64],
    ) -> Result<Option<u64>, Error> {
        let name = &write.name;
        let is_expected = |stored: Stored| {
            stored.version == write.expected
                && stored.foreign_holder.is_some() == write.expects_foreign_holder
        };
        let cached = locked(&self.cache).get(name).cloned().flatten();
        let mut cached = cached.filter(|it| decode(name, it).is_ok_and(is_expected));
        loop {
            let mut current = match cached.take() {
                None => self.get(leases, name).await?,
                cached => cached,
            };
            if current.is_none() && is_expected(Stored::default()) {
                // A version comes from the Lease that the write replaces, so the first write needs an empty Lease.
                let Some(empty) = leases.create(&labelled(lease_name(name), LABEL)).await? else {
                    continue;
                };
                current = Some(empty);
            }
            let Some(current) = current else { return Ok(None) };
            if !is_expected(decode(name, &current)?) {
                return Ok(None);
            }
            if let Some(version) = self.replace(leases, current.lease, write, topics).await? {
                return Ok(Some(version));
            }
        }
    }

    /// Stores a write in `lease`, and returns the new version. Returns `None` if the Lease has changed.
    async fn replace(
        &self,
        leases: &Leases,
        mut lease: Lease,
        write: &Write,
        topics: &[u64],
    ) -> Result<Option<u64>, Error> {
        let version = lease.resource_version().and_then(|it| it.parse::<u64>().ok());
        let version = version.ok_or_else(|| {
            Error::new(ErrorKind::Unsupported, "the server's resource versions are not numbers")
        })?;
        // A finalizer would keep a deleted Lease with its old record.
        if write.bytes.is_empty() && !write.expects_foreign_holder && lease.finalizers().is_empty()
        {
            locked(&self.deleted).insert(written_version(&lease), ());
            self.remember(&write.name, None);
            return Ok(leases.delete(&lease).await?.then_some(version));
        }
        lease.labels_mut().insert(KIND.to_owned(), LABEL.to_owned());
        self.address(&mut lease, &write.holders, topics);
        if let Some(channel) = write.channel.filter(|_| write.holders.is_empty()) {
            lease.labels_mut().insert(AUDIENCE.to_owned(), channel.to_string());
            locked(&self.deleted).insert(written_version(&lease), ());
        }
        for (key, value) in [
            (NAME, write.name.clone()),
            (RECORD, BASE64_STANDARD.encode(&write.bytes)),
            (VERSION, if write.bytes.is_empty() { 0 } else { version }.to_string()),
            (HOLDERS, encode_ids(&write.holders)),
        ] {
            lease.annotations_mut().insert(key.to_owned(), value);
        }
        if !write.expects_foreign_holder {
            self.declare_holders(leases, &mut lease, &write.holders).await?;
        }
        let written = leases.replace(lease).await?;
        Ok(self.remember(&write.name, written).map(|_| version))
    }

    /// Renews `spec` if `session` holds the lock.
    pub(super) async fn renew(
        &self,
        leases: &Leases,
        name: &str,
        session: u64,
    ) -> Result<(), Error> {
        let renew_time = |lease: &Lease| lease.spec.as_ref().and_then(|it| it.renew_time.clone());
        let is_held = |it: &Observed| {
            decode_ids(it.annotation(HOLDERS)).contains(&session) && foreign_holder(it).is_none()
        };
        let cached = locked(&self.cache).get(name).cloned().flatten().filter(is_held);
        if let Some(cached) = cached
            && self.prolong(leases, name, cached).await?
        {
            return Ok(());
        }
        let mut previous = None;
        while let Some(current) = self.get(leases, name).await?.filter(is_held) {
            // Every write renews `spec`, so the write that caused a conflict has usually done so.
            let time = renew_time(&current.lease);
            if previous.replace(time.clone()).is_some_and(|it| it != time)
                || self.prolong(leases, name, current).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Renews `spec`. Returns `false` if the Lease has changed.
    async fn prolong(&self, leases: &Leases, name: &str, current: Observed) -> Result<bool, Error> {
        let (holders, mut lease) = (decode_ids(current.annotation(HOLDERS)), current.lease);
        self.declare_holders(leases, &mut lease, &holders).await?;
        self.address(&mut lease, &holders, &[]);
        Ok(self.remember(name, leases.replace(lease).await?).is_some())
    }

    /// Makes `spec` exclude client-go for the longest TTL among `holders`, or frees it if there are none.
    async fn declare_holders(
        &self,
        leases: &Leases,
        lease: &mut Lease,
        holders: &[u64],
    ) -> Result<(), Error> {
        let mut seconds = 0;
        for &holder in holders {
            seconds = seconds.max(self.sessions.seconds(leases, holder).await?);
        }
        let spec = lease.spec.get_or_insert_with(LeaseSpec::default);
        let identity = holders.first().map(|&id| sessions::lease_name(id));
        let now = local_time();
        let is_new = identity.is_some() && identity != spec.holder_identity;
        if is_new {
            spec.acquire_time = Some(now.clone());
        }
        // client-go notices a renewal only if `spec` differs from its last copy, and compares times in whole seconds.
        let is_later =
            spec.renew_time.as_ref().is_none_or(|it| it.0.as_second() < now.0.as_second());
        if is_new || (identity.is_some() && !is_later) {
            spec.lease_transitions =
                spec.lease_transitions.and_then(|it| it.checked_add(1)).or(Some(0));
        }
        spec.holder_identity = identity;
        spec.renew_time = Some(now);
        spec.lease_duration_seconds = Some(seconds.max(1));
        Ok(())
    }

    async fn get(&self, leases: &Leases, name: &str) -> Result<Option<Observed>, Error> {
        Ok(self.remember(name, leases.get_timed(&lease_name(name), LABEL).await?))
    }

    fn remember(&self, name: &str, lease: Option<Observed>) -> Option<Observed> {
        locked(&self.cache).insert(name.to_owned(), lease.clone());
        lease
    }
}

/// Returns the lock names on one page of Leases, and the cursor of the next page.
pub(super) async fn names(
    leases: &Leases,
    cursor: Option<String>,
) -> Result<(Vec<String>, Option<String>), Error> {
    let params = ListParams { continue_token: cursor, ..ListParams::default().limit(PAGE) };
    let (page, _) = leases.list(&format!("{KIND}={LABEL}"), params).await?;
    let names = page.iter().filter_map(|lease| annotation(&lease.metadata, NAME));
    let names = names.map(str::to_owned).collect();
    Ok((names, page.metadata.continue_.filter(|cursor| !cursor.is_empty())))
}

fn written_version(lease: &Lease) -> Option<String> {
    annotation(&lease.metadata, VERSION).map(str::to_owned)
}

pub(super) fn topics(lease: &Lease) -> Vec<u64> {
    decode_ids(annotation(&lease.metadata, TOPICS))
}

/// Returns `true` if the lock uses the Lease of the same name, which other programs may share.
pub(super) fn is_lease_name(name: &str) -> bool {
    name.len() <= LEASE_NAME_MAX && name.split('.').all(is_dns_label) && !name.starts_with("dlock-")
}

fn lease_name(name: &str) -> String {
    match is_lease_name(name) {
        true => name.to_owned(),
        false => format!("dlock-{:032x}", xxhash_rust::xxh3::xxh3_128(name.as_bytes())),
    }
}

fn decode(name: &str, lease: &Observed) -> Result<Stored, Error> {
    let version = lease.annotation(VERSION).map_or(Ok(0), str::parse);
    let bytes = BASE64_STANDARD.decode(lease.annotation(RECORD).unwrap_or_default());
    match (version, bytes) {
        (Ok(version), Ok(bytes)) if lease.annotation(NAME).is_none_or(|it| it == name) => {
            Ok(Stored { version, bytes, foreign_holder: foreign_holder(lease) })
        }
        _ => Err(Error::new(
            ErrorKind::Engine,
            format_args!("the Lease {} is not a valid record of lock {name:?}", lease_name(name)),
        )),
    }
}

fn foreign_holder(lease: &Observed) -> Option<String> {
    let identity = lease.lease.spec.as_ref()?.holder_identity.as_ref()?;
    let is_foreign = !identity.is_empty() && !identity.starts_with(sessions::PREFIX);
    (is_foreign && lease.remaining().is_some()).then(|| identity.clone())
}

fn encode_ids(ids: &[u64]) -> String {
    Vec::from_iter(ids.iter().map(|id| format!("{id:016x}"))).join(",")
}

fn decode_ids(text: Option<&str>) -> Vec<u64> {
    let ids = text.unwrap_or_default().split(',');
    ids.filter_map(|id| u64::from_str_radix(id, 16).ok()).collect()
}
