//! The services that the drills back up.

use std::time::Duration;

use cluster::{Members, NodeId};
use dlock::{AttemptId, ServiceNode};
use raft::Service;
use raft::backup::{Error, Reader, Restore, Source};

use crate::implementations::raft::{self as logs, Command, Query, Registers, Told};

/// A service that stores keys and issues ids. Every request may be repeated.
pub(super) trait Subject: Source {
    fn config() -> Self::Config;
    fn first(
        restore: &Restore,
        members: &Members,
        node: NodeId,
        backup: Reader<&[u8]>,
    ) -> Result<Vec<Self::Record>, Error>;
    fn other(restore: &Restore, node: NodeId) -> Vec<Self::Record>;
    fn write(key: u32) -> Self::Request;
    /// Returns a request whose result is 0 if `key` was not written.
    fn read(key: u32) -> Self::Request;
    /// Returns a request whose result is a new session id or fencing token. The request may write `unused_key`.
    fn issue(unused_key: u32) -> Self::Request;
    /// Returns the result of a request, or `None` if the request failed.
    fn result(response: Self::Response) -> Option<u64>;
    /// Returns `true` if the service may issue `id` after `earlier`.
    fn may_follow(id: u64, earlier: u64) -> bool;
}

impl Subject for Service<Registers> {
    fn config() -> Self::Config {
        logs::config()
    }

    fn first(
        restore: &Restore,
        members: &Members,
        node: NodeId,
        backup: Reader<&[u8]>,
    ) -> Result<Vec<Self::Record>, Error> {
        restore.first(&logs::config(), members, node, backup)
    }

    fn other(restore: &Restore, node: NodeId) -> Vec<Self::Record> {
        restore.other(&logs::config(), node)
    }

    fn write(key: u32) -> Self::Request {
        raft::Request::Write(Command { key, value: 1 }).into()
    }

    fn read(key: u32) -> Self::Request {
        raft::Request::Read(Query::Value(key)).into()
    }

    fn issue(_: u32) -> Self::Request {
        raft::Request::Open.into()
    }

    fn result(response: Self::Response) -> Option<u64> {
        match response.into_released().ok()?.ok()? {
            raft::Reply::Written { index, .. } => Some(index.get()),
            raft::Reply::Answer(Told::Value(value)) => Some(value.unwrap_or(0)),
            raft::Reply::Opened(session) => Some(session.get()),
            _ => None,
        }
    }

    fn may_follow(id: u64, earlier: u64) -> bool {
        id != earlier
    }
}

impl Subject for ServiceNode {
    fn config() -> Self::Config {
        // Without CheckQuorum, a deposed leader keeps its role until it reaches another node.
        dlock::Config::default()
            .with_snapshot_every(16)
            .with_keep_behind(4)
            .with_textbook_elections()
    }

    fn first(
        restore: &Restore,
        members: &Members,
        node: NodeId,
        backup: Reader<&[u8]>,
    ) -> Result<Vec<Self::Record>, Error> {
        Self::restore_first(restore, &Self::config(), members, node, backup)
    }

    fn other(restore: &Restore, node: NodeId) -> Vec<Self::Record> {
        Self::restore_other(restore, &Self::config(), node)
    }

    fn write(key: u32) -> Self::Request {
        let (resource, owner) = (key.to_string().into(), "drill".into());
        let (attempt, ttl) = (AttemptId::new(key.into()), Some(Duration::from_secs(3600)));
        dlock::Request::TryAcquire { resource, owner, attempt, ttl }.into()
    }

    fn read(key: u32) -> Self::Request {
        dlock::Request::IsLocked { resource: key.to_string().into() }.into()
    }

    fn issue(unused_key: u32) -> Self::Request {
        Self::write(unused_key)
    }

    fn result(response: Self::Response) -> Option<u64> {
        match response.into_released().ok()?.ok()? {
            dlock::Reply::Acquired(grant) => Some(grant.token.get()),
            dlock::Reply::Locked(is_locked) => Some(is_locked.into()),
            _ => None,
        }
    }

    fn may_follow(id: u64, earlier: u64) -> bool {
        id > earlier && i64::try_from(id).is_ok()
    }
}
