//! The expiry of a Lease, and the rules for names.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;

/// The label that tells locks from sessions.
pub(super) const KIND: &str = "dlock/kind";
/// The label that selects the clients whose watches receive a Lease: one client's id, a channel, or nothing for all.
pub(super) const AUDIENCE: &str = "dlock/topics";

/// A Lease, with the API server's time when it was returned.
///
/// `spec.renewTime` comes from the holder's clock, so this backend writes it only for other programs. The API server
/// records the time of each change in `metadata.managedFields`, and sends its current time in the `Date` header.
#[derive(Clone)]
pub(super) struct Observed {
    pub(super) lease: Lease,
    pub(super) now: Timestamp,
}

impl Observed {
    /// Returns `spec.leaseDurationSeconds`.
    pub(super) fn seconds(&self) -> i32 {
        self.lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds).unwrap_or(0)
    }

    /// Returns the API server's time of the last renewal, unless the managed fields were removed.
    pub(super) fn renewed(&self) -> Option<Timestamp> {
        let entries = || self.lease.metadata.managed_fields.iter().flatten();
        let time = |entry: &ManagedFieldsEntry| entry.time.as_ref().map(|time| time.0);
        let owns_renew_time = |entry: &&ManagedFieldsEntry| {
            entry.fields_v1.as_ref().is_some_and(|it| it.0.pointer("/f:spec/f:renewTime").is_some())
        };
        let renewed = entries().filter(owns_renew_time).filter_map(time).max();
        renewed.or_else(|| entries().filter_map(time).max())
    }

    /// Returns the time until the Lease expires, or `None` if it has. Without a time of renewal, it never expires.
    pub(super) fn remaining(&self) -> Option<Duration> {
        // Both times are rounded down to seconds, so the renewal may have been up to a second later.
        let renewed = self.renewed().unwrap_or(self.now).as_second() + 1;
        let seconds = renewed + i64::from(self.seconds()) - self.now.as_second();
        u64::try_from(seconds).ok().filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    /// Returns `true` if only a finalizer keeps the Lease.
    pub(super) fn is_deleted(&self) -> bool {
        self.lease.metadata.deletion_timestamp.is_some()
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.lease.metadata, key)
    }
}

pub(super) fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns an empty Lease with the label [`KIND`].
pub(super) fn labelled(name: String, kind: &str) -> Lease {
    let labels = Some([(KIND.to_owned(), kind.to_owned())].into());
    Lease { metadata: ObjectMeta { name: Some(name), labels, ..ObjectMeta::default() }, spec: None }
}

/// Returns a value for `spec.renewTime`. Other programs compare it only with its previous value.
pub(super) fn local_time() -> MicroTime {
    MicroTime(Timestamp::now())
}

/// Returns `true` if `text` is a valid namespace, or a valid part of a Lease's name between dots.
pub(super) fn is_dns_label(text: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let has_outer_dash = text.starts_with('-') || text.ends_with('-');
    !text.is_empty() && text.bytes().all(is_allowed) && !has_outer_dash
}
