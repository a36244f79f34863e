//! Inspects, lists and watches locks.

use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, slice};
#[cfg(feature = "stream")]
use std::{pin::Pin, task};

use super::context::Context;
use super::record::{EndReason, Entry, Mode, PastHolder, Record, Stage, topic_of};
use super::request::check_name;
use super::store::page_size;
use crate::FencingToken;
use crate::backend::task::{after, locked, retry, timeout_at};
use crate::backend::{Call, Error, ErrorKind};

/// The state of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStatus {
    /// The name of the lock.
    pub name: String,
    /// The current holders. An exclusive lock has at most one.
    pub holders: Vec<Holder>,
    /// The owner names of the waiters, in queue order.
    pub waiters: Vec<String>,
    /// Whether a minimum hold time or a lock delay of an earlier holder is still running.
    pub is_reserved: bool,
    /// The most recent holders, newest first.
    pub history: Vec<PastHolder>,
}

/// A current holder of a lock, or the leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The owner name of the client.
    pub owner: String,
    /// The fencing token of the hold. It is zero for a holder that does not use `dlock`, such as a client-go program.
    pub token: FencingToken,
    /// The mode in which the lock is held.
    pub mode: Mode,
    /// The published value, which is empty by default.
    pub value: String,
}

impl Holder {
    fn of(entry: &Entry) -> Option<Self> {
        let (token, value) = (entry.token()?, entry.value.clone().unwrap_or_default());
        Some(Self { owner: entry.owner.clone(), token, mode: entry.mode, value })
    }

    fn foreign(owner: String) -> Self {
        Self { value: owner.clone(), owner, token: FencingToken::ZERO, mode: Mode::Exclusive }
    }
}

impl LockStatus {
    fn of(name: &str, record: Record) -> Self {
        let holders = match record.foreign_holder.clone() {
            Some(owner) => vec![Holder::foreign(owner)],
            None => record.entries.iter().filter_map(Holder::of).collect(),
        };
        Self {
            name: name.to_owned(),
            holders,
            waiters: record.waiters().map(|entry| entry.owner.clone()).collect(),
            is_reserved: record.is_reserved(),
            history: record.history.into_iter().map(Arc::unwrap_or_clone).collect(),
        }
    }
}

async fn record_of(context: &Context, name: &String) -> Result<Record, Error> {
    check_name(name)?;
    let read = || context.store.current(slice::from_ref(name));
    Ok(retry(after(context.timeout), read).await?.remove(0))
}

pub(super) async fn inspect(context: Context, name: String) -> Result<LockStatus, Error> {
    Ok(LockStatus::of(&name, record_of(&context, &name).await?))
}

pub(super) async fn list(context: Context) -> Result<Vec<LockStatus>, Error> {
    let Context { store, timeout, .. } = context;
    let (mut locks, mut cursor) = (Vec::new(), String::new());
    loop {
        let names =
            retry(after(timeout), || store.backend.names(cursor.clone(), page_size())).await?;
        let Some(last) = names.last() else { return Ok(locks) };
        cursor.clone_from(last);
        let records = retry(after(timeout), || store.current(&names)).await?;
        let in_use = names.iter().zip(records).filter(|(_, record)| record.is_used());
        locks.extend(in_use.map(|(name, record)| LockStatus::of(name, record)));
    }
}

pub(super) async fn force_release(context: Context, name: String) -> Result<Vec<Holder>, Error> {
    // The victims are chosen once, so that a retry cannot evict the next holder.
    let Record { entries: mut victims, foreign_holder, .. } = record_of(&context, &name).await?;
    if let Some(owner) = foreign_holder {
        let message = format!("{name:?} is held by {owner:?}, which is not a dlock client");
        return Err(Error::new(ErrorKind::Unsupported, message));
    }
    victims.retain(|entry| entry.stage != Stage::Waiting);
    let evict = || context.store.evict(&name, &victims, EndReason::Forced);
    retry(after(context.timeout), evict).await?;
    Ok(victims.iter().filter_map(Holder::of).collect())
}

/// Reports changes to the holders of a lock. Created by [`Client::watch`](crate::Client::watch) and
/// [`Election::observe`](super::Election::observe).
///
/// With the `stream` feature, a watch is an endless `Stream` of the results of [`changed`](Watch::changed).
pub struct Watch {
    context: Context,
    name: String,
    reported: Arc<Mutex<Option<Vec<Holder>>>>,
    /// The call that the stream is waiting for.
    pending: Option<Call<LockStatus>>,
}

impl Watch {
    pub(super) fn new(context: &Context, name: String) -> Self {
        let context = Context { timeout: Duration::MAX, ..context.clone() };
        Self { context, name, reported: Arc::default(), pending: None }
    }

    /// Returns the lock's status when its holders or their values differ from the last result. The first call returns
    /// the current status.
    ///
    /// A short hold between two checks appears only in the history. Dropping the call loses no change.
    ///
    /// # Errors
    /// Fails if the name is invalid or the backend refuses the request. The call keeps retrying during an outage.
    pub fn changed(&mut self) -> Call<LockStatus> {
        self.pending.take().unwrap_or_else(|| self.next_change())
    }

    fn next_change(&self) -> Call<LockStatus> {
        let (context, name) = (self.context.clone(), self.name.clone());
        let reported = Arc::clone(&self.reported);
        let change = async move {
            let backend = &context.store.backend;
            loop {
                let notified = backend.notifier().listen(topic_of(&name));
                let status = LockStatus::of(&name, record_of(&context, &name).await?);
                if locked(&reported).as_ref() != Some(&status.holders) {
                    return Ok((status, reported));
                }
                timeout_at(after(backend.poll_interval()), notified).await;
            }
        };
        Call::run_then(change, |change: Result<_, Error>| {
            let (status, reported) = change?;
            *locked(&reported) = Some(status.holders.clone());
            Ok(status)
        })
    }
}

#[cfg(feature = "stream")]
impl futures_core::Stream for Watch {
    type Item = Result<LockStatus, Error>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
    ) -> task::Poll<Option<Self::Item>> {
        let mut call = self.changed();
        let poll = Pin::new(&mut call).poll(context);
        self.pending = poll.is_pending().then_some(call);
        poll.map(Some)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("name", &self.name).finish_non_exhaustive()
    }
}
