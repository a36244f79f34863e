//! The store as an application calls it: waited for or awaited, from any thread.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::call::{CallError, Caller, RetryDecision, RoutedRequest};
use cluster::{NodeId, TooLong};

use crate::config::Guarantee;
use crate::error::Error;
use crate::keyspace::cell::Condition;
use crate::keyspace::siblings::{Context, Siblings};
use crate::layout::LayoutStatus;
use crate::level::Level;
use crate::listing::Keys;
use crate::node::Replica;
use crate::request::{Reply, Request, Response, Status};
use crate::usage::Usage;
use crate::version::{Key, Value, Version};

/// How long a node may be silent before another is asked to read.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// How many keys are asked for at a time.
const KEYS: usize = 1_000;

/// A call on a store that is under way: see [`cluster::call::Call`].
pub type Call<T> = cluster::call::Call<Result<T, StoreError>>;

/// A client of a store, on the nodes that a [`Caller`] reaches: for any thread, for many calls at once, and
/// cheap to clone.
///
/// Each method asks at once and returns a [`Call`]: `wait()` for it, or `.await` it in any runtime. A call goes on
/// to another node when one is down, or cannot serve it now, as one that is cut off from the others; it has done
/// nothing then. A read also does when one is silent, and a write does not: sent again it would be another write,
/// with a version of its own. A call that is dropped may yet take effect.
#[derive(Clone, Debug)]
pub struct Store {
    caller: Caller<Replica>,
    timeout: Duration,
}

/// What a read returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The value; none if it was deleted, has expired or was never written.
    pub value: Option<Value>,
    /// Of which write.
    pub version: Version,
    /// What the read promises.
    pub guarantee: Guarantee,
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// A node answered that it was not done. Effect: as that error says.
    #[error(transparent)]
    Refused(#[from] Error),
    /// No node answered. Effect: as that error says.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
    /// The node answered another question than it was asked: it is broken, or of another version. A
    /// write may have had an effect.
    #[error("the node answered another question; the effect of a write is unknown")]
    Mismatch,
}

impl StoreError {
    /// Whether a write that failed so has had no effect and never will.
    pub fn is_without_effect(&self) -> bool {
        match self {
            Self::Refused(error) => error.is_without_effect(),
            Self::NoAnswer(
                CallError::Unavailable { .. } | CallError::TooLong(TooLong::Request { .. }),
            ) => true,
            Self::NoAnswer(
                CallError::Unknown { .. } | CallError::TooLong(TooLong::Answer { .. }),
            )
            | Self::Mismatch => false,
        }
    }
}

impl Store {
    /// A store on the nodes that `caller` reaches. `timeout` bounds each call; let it exceed the nodes' own
    /// [`Config::timeout`](crate::Config::timeout), or calls end as unknown that the node would have explained.
    pub fn new(caller: Caller<Replica>, timeout: Duration) -> Self {
        Self { caller, timeout }
    }

    /// The nodes of the store.
    pub fn members(&self) -> &[NodeId] {
        self.caller.members()
    }

    /// Reads `key` at the store's R, through any node that is up. Nothing was written by this call,
    /// whatever its error.
    pub fn get(&self, key: impl Into<Key>) -> Call<Read> {
        self.through_any(Request::get(key), found)
    }

    /// As [`get`](Self::get), at a level of its own.
    pub fn get_at(&self, key: impl Into<Key>, level: Level) -> Call<Read> {
        self.through_any(Request::get(key).at(level), found)
    }

    /// Writes `value` under `key` at the store's W, through any node that is up. Returns the version of
    /// the write; of errors see [`StoreError::is_without_effect`].
    pub fn put(&self, key: impl Into<Key>, value: impl Into<Value>) -> Call<Version> {
        self.through_any(Request::put(key, value), written)
    }

    /// As [`put`](Self::put), at a level of its own.
    pub fn put_at(
        &self,
        key: impl Into<Key>,
        value: impl Into<Value>,
        level: Level,
    ) -> Call<Version> {
        self.through_any(Request::put(key, value).at(level), written)
    }

    /// As [`put`](Self::put), and the key expires after `time_to_live`: see [`Request::expiring`].
    pub fn put_expiring(
        &self,
        key: impl Into<Key>,
        value: impl Into<Value>,
        time_to_live: Duration,
    ) -> Call<Version> {
        self.through_any(Request::put(key, value).expiring(time_to_live), written)
    }

    /// Writes `value` to the [cell](Key::cell) `key` if the condition holds; else returns what the cell holds instead. So
    /// many can change one value, and none overwrites what it has not seen:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use quorum::cluster::{Members, threads::{Options, Threads}};
    /// # use quorum::{Condition, Config, Key, Replica, Store};
    /// # let threads: Threads<Replica> =
    /// #     Threads::start(Config::default(), Members::first(3)?, Options::default())?;
    /// # let store = Store::new(threads.caller(), Duration::from_secs(5));
    /// let visits = Key::cell("visits");
    /// let mut read = store.get(visits.clone()).wait()?;
    /// loop {
    ///     let count: u64 = match &read.value {
    ///         Some(value) => std::str::from_utf8(value.as_bytes())?.parse()?,
    ///         None => 0,
    ///     };
    ///     let condition = Condition::Version(read.version);
    ///     match store.put_if(visits.clone(), (count + 1).to_string(), condition).wait()? {
    ///         Ok(_) => break,
    ///         Err(newer) => read = newer,
    ///     }
    /// }
    /// # assert_eq!(store.get(visits).wait()?.value, Some("1".into()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn put_if(
        &self,
        key: impl Into<Key>,
        value: impl Into<Value>,
        condition: Condition,
    ) -> Call<Result<Version, Read>> {
        let request = Request::put(key, value).only_if(condition);
        self.through_any(request, |reply| match reply {
            Reply::Written { version, .. } => Some(Ok(version)),
            reply => found(reply).map(Err),
        })
    }

    /// Deletes `key` at the store's W, through any node that is up. Returns the version of the deletion;
    /// of errors see [`StoreError::is_without_effect`].
    pub fn delete(&self, key: impl Into<Key>) -> Call<Version> {
        self.through_any(Request::delete(key), written)
    }

    /// As [`delete`](Self::delete), at a level of its own.
    pub fn delete_at(&self, key: impl Into<Key>, level: Level) -> Call<Version> {
        self.through_any(Request::delete(key).at(level), written)
    }

    /// What a [key of siblings](Key::siblings) holds: all values that no write has replaced, and which writes that are.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use quorum::cluster::{Members, threads::{Options, Threads}};
    /// # use quorum::{Config, Context, Replica, Store};
    /// # let threads: Threads<Replica> =
    /// #     Threads::start(Config::default(), Members::first(3)?, Options::default())?;
    /// # let store = Store::new(threads.caller(), Duration::from_secs(5));
    /// let empty = store.siblings("cart").wait()?;
    /// store.replace("cart", "bread", empty.context.clone()).wait()?;
    /// store.replace("cart", "milk", empty.context).wait()?; // had not seen the bread
    /// let cart = store.siblings("cart").wait()?;
    /// assert_eq!(cart.values, ["bread".into(), "milk".into()]);
    /// store.replace("cart", "bread, milk", cart.context).wait()?;
    /// assert_eq!(store.siblings("cart").wait()?.values, ["bread, milk".into()]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn siblings(&self, name: impl AsRef<str>) -> Call<Siblings> {
        let read = |reply| Siblings::try_from(&found(reply)?.value?).ok();
        self.through_any(Request::get(Key::siblings(name)), read)
    }

    /// Writes `value` to a [key of siblings](Key::siblings), in the place of what was [read](Self::siblings) with `context`.
    /// What others have written since stays beside it.
    pub fn replace(
        &self,
        name: impl AsRef<str>,
        value: impl Into<Value>,
        context: Context,
    ) -> Call<Version> {
        self.through_any(Request::replace(name, value, context), written)
    }

    /// The first keys that begin with `prefix` and have values, in their order; those after `after`, if there is one. Ask
    /// again after [`next`](Keys::next) for more:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use quorum::cluster::{Members, threads::{Options, Threads}};
    /// # use quorum::{Config, Replica, Store};
    /// # let threads: Threads<Replica> =
    /// #     Threads::start(Config::default(), Members::first(3)?, Options::default())?;
    /// # let store = Store::new(threads.caller(), Duration::from_secs(5));
    /// # store.put("user:1", "Alice").wait()?;
    /// let mut after = None;
    /// loop {
    ///     let page = store.keys("user:", after).wait()?;
    ///     page.keys.iter().for_each(|key| println!("{key}"));
    ///     # assert_eq!(page.keys, ["user:1".into()]);
    ///     after = page.next;
    ///     if after.is_none() {
    ///         break;
    ///     }
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A key that has a value while this lasts is there, and one that has none is not, if reads are
    /// [`Regular`](Guarantee::Regular) at least; else one that was written or deleted lately may be missed.
    pub fn keys(&self, prefix: impl Into<Key>, after: Option<Key>) -> Call<Keys> {
        let request = Request::List { prefix: prefix.into(), after, max: KEYS };
        self.through_any(request, |reply| Keys::try_from(&found(reply)?.value?).ok())
    }

    /// Which nodes hold the data, and how much of it.
    pub fn layout(&self) -> Call<LayoutStatus> {
        self.through_any(Request::layout(None), layout_of)
    }

    /// Has `nodes` hold the data, and no others, while the store goes on serving. Returns when they have it; if this ends
    /// earlier, the change goes on, and [`layout`](Self::layout) tells how far it is.
    ///
    /// While a change is in progress, naming the nodes of the current layout aborts it.
    pub fn change_layout(&self, nodes: impl IntoIterator<Item = NodeId>) -> Call<LayoutStatus> {
        self.through_any(Request::layout(Some(nodes.into_iter().collect())), layout_of)
    }

    /// As [`change_layout`](Self::change_layout), each node with its [weight](crate::Layout::weight).
    pub fn change_weights(
        &self,
        nodes: impl IntoIterator<Item = (NodeId, u32)>,
    ) -> Call<LayoutStatus> {
        let weights: BTreeMap<NodeId, u32> = nodes.into_iter().collect();
        let change = Some(weights.keys().copied().collect());
        self.through_any(Request::Layout { change, weights, is_preview: false }, layout_of)
    }

    /// How much `node` holds in each keyspace. [`Usage::of_store`] adds up those of several.
    pub fn usage(&self, node: NodeId) -> Call<Usage> {
        self.by(node, Request::Usage, |reply| Usage::try_from(&found(reply)?.value?).ok())
    }

    /// What any node that is up answers: for requests with quorums of their own.
    pub fn ask(&self, request: Request) -> Call<Reply> {
        self.through_any(request, Some)
    }

    /// How `node` is doing; [`StoreError::NoAnswer`] when it is down or does not answer.
    pub fn status(&self, node: NodeId) -> Call<Status> {
        self.by(node, Request::Status, |reply| match reply {
            Reply::Status(status) => Some(status),
            Reply::Value { .. } | Reply::Written { .. } => None,
        })
    }

    /// What `node` answers, and no other.
    pub fn ask_node(&self, node: NodeId, request: Request) -> Call<Reply> {
        self.by(node, request, Some)
    }

    /// The same for many requests at once, which costs less. Answers come in the order of the requests; one that fails says
    /// nothing of the others.
    pub fn ask_node_all(
        &self,
        node: NodeId,
        requests: Vec<Request>,
    ) -> cluster::call::Call<Vec<Result<Reply, StoreError>>> {
        let call = self.caller.call_all(node, requests, self.timeout);
        let read = |outcome| answered(outcome, Some);
        cluster::call::Call::run(async move { call.await.into_iter().map(read).collect() })
    }

    fn through_any<T: Send + 'static>(
        &self,
        request: Request,
        read: fn(Reply) -> Option<T>,
    ) -> Call<T> {
        let silence_max = match request {
            Request::Get { .. }
            | Request::Read { .. }
            | Request::List { .. }
            | Request::Status
            | Request::Usage
            | Request::Layout { change: None, .. } => Some(SILENCE_MAX),
            Request::Put { .. }
            | Request::Delete { .. }
            | Request::Write { .. }
            | Request::Replace { .. }
            | Request::Layout { .. } => None,
        };
        let request = RoutedRequest { request, timeout: self.timeout, silence_max, heard };
        let call = self.caller.send(request);
        Call::run(async move { answered(call.await.outcome, read) })
    }

    fn by<T: Send + 'static>(
        &self,
        node: NodeId,
        request: Request,
        read: fn(Reply) -> Option<T>,
    ) -> Call<T> {
        self.caller.call_with(node, request, self.timeout, move |outcome| answered(outcome, read))
    }
}

fn heard(response: &Response) -> RetryDecision {
    match response {
        // Another node may reach more, or have less to do.
        Err(Error::Unavailable { .. } | Error::Overloaded { .. }) => RetryDecision::Fallback(()),
        Ok(_)
        | Err(
            Error::Unknown { .. }
            | Error::TimedOut { .. }
            | Error::InvalidQuorum { .. }
            | Error::TooLarge { .. },
        ) => RetryDecision::Done(()),
    }
}

fn answered<T>(
    outcome: Result<Response, CallError>,
    read: fn(Reply) -> Option<T>,
) -> Result<T, StoreError> {
    read(outcome??).ok_or(StoreError::Mismatch)
}

fn found(reply: Reply) -> Option<Read> {
    match reply {
        Reply::Value { value, version, guarantee } => Some(Read { value, version, guarantee }),
        Reply::Written { .. } | Reply::Status(_) => None,
    }
}

fn layout_of(reply: Reply) -> Option<LayoutStatus> {
    LayoutStatus::try_from(&found(reply)?.value?).ok()
}

fn written(reply: Reply) -> Option<Version> {
    match reply {
        Reply::Written { version, .. } => Some(version),
        Reply::Value { .. } | Reply::Status(_) => None,
    }
}
