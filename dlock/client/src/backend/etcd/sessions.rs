//! Sessions on etcd's leases.
//!
//! A renewal moves the session's key to a new lease, and the old lease expires unused. etcd's own keep-alive is not
//! replicated. A deposed leader can therefore acknowledge a keep-alive that its successor never sees, or revoke a lease
//! that its successor has renewed. Neither can happen to a lease that is never renewed.

use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, DeleteOptions, KeyValue, PutOptions, Txn, TxnOp};

use super::members::failure;
use crate::backend::contract::SessionStatus;
use crate::backend::error::Error;

/// The time that is reported during a lease's last second, because etcd rounds down to whole seconds.
const REMAINING_MIN: Duration = Duration::from_millis(100);

pub(super) async fn open(client: &Client, key: &str, ttl: Duration) -> Result<(), Error> {
    let lease = grant(client, ttl).await?;
    client.kv_client().put(key, "", Some(lease)).await.map(drop).map_err(failure)
}

pub(super) async fn renew(client: &Client, key: &str, ttl: Duration) -> Result<bool, Error> {
    let mut keys = client.kv_client();
    while let Some(current) = keys.get(key, None).await.map_err(failure)?.take_kvs().pop() {
        // The condition stops a delayed renewal from reviving the session, or from restoring an older lease.
        let is_unchanged = Compare::mod_revision(key, CompareOp::Equal, current.mod_revision());
        let attach = TxnOp::put(key, "", Some(grant(client, ttl).await?));
        let txn = Txn::new().when([is_unchanged]).and_then([attach]);
        if keys.txn(txn).await.map_err(failure)?.succeeded() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn close(client: &Client, key: &str) -> Result<(), Error> {
    let options = DeleteOptions::new().with_prev_key();
    let deleted = client.kv_client().delete(key, Some(options)).await.map_err(failure)?;
    for key in deleted.prev_kvs() {
        // If this fails, the lease expires.
        let _ = client.lease_client().revoke(key.lease()).await;
    }
    Ok(())
}

/// Returns the status of the session that has `key`. Only a missing key means that the session has ended.
pub(super) async fn status(
    client: &Client,
    key: Option<KeyValue>,
) -> Result<Option<SessionStatus>, Error> {
    let Some(key) = key else { return Ok(None) };
    let lease = client.lease_client().time_to_live(key.lease(), None).await.map_err(failure)?;
    let remaining = Duration::from_secs(lease.ttl().try_into().unwrap_or(0));
    // etcd does not tie leases to connections.
    Ok(Some(SessionStatus::new(remaining.max(REMAINING_MIN), true)))
}

/// Creates a lease, and returns the option that attaches a key to it.
async fn grant(client: &Client, ttl: Duration) -> Result<PutOptions, Error> {
    let seconds = ttl.as_secs_f64().ceil() as i64;
    let lease = client.lease_client().grant(seconds, None).await.map_err(failure)?;
    Ok(PutOptions::new().with_lease(lease.id()))
}
