//! The client API. Calls can be made from any thread, and either block or are awaited.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::call::{CallError, Caller, RetryDecision, RoutedRequest};
use cluster::{NodeId, TooLong};

use crate::answer::{Answer, Expected, Read};
use crate::error::Error;
use crate::keyspace::cell::Condition;
use crate::keyspace::siblings::{Context, Siblings};
use crate::layout::LayoutStatus;
use crate::level::Level;
use crate::node::Replica;
use crate::request::{Keys, Reply, Request, Response, Status};
use crate::usage::Usage;
use crate::version::{Key, Value, Version};

/// The time to wait for a node's reply before retrying a read on another node.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The page size of a key listing.
const KEYS: usize = 1_000;

/// Decodes a reply as the given variant of [`Answer`], and returns the variant's first field.
macro_rules! decode {
    ($reply:expr, $kind:ident) => {
        match Expected::$kind.decode($reply) {
            Some(Answer::$kind(result, ..)) => Some(result),
            _ => None,
        }
    };
}

/// A pending call on a store. See [`cluster::call::Call`].
pub type Call<T> = cluster::call::Call<Result<T, StoreError>>;

/// A client for the store whose nodes a [`Caller`] reaches. It is cheap to clone, and supports concurrent calls from
/// any thread.
///
/// Each method sends its request immediately and returns a [`Call`]. Block on the call with `wait()`, or `.await` it in
/// any runtime.
///
/// # Retries
/// A call fails over to another node if a node is down or cannot serve the request at the moment, for example during a
/// partition. The failed attempt has no effect. A read also fails over if a node does not reply. A write does not,
/// because a retry would be a separate write with its own version.
///
/// # Cancellation
/// Dropping a call stops its retries. A request that has already been sent may still take effect.
#[derive(Clone, Debug)]
pub struct Store {
    caller: Caller<Replica>,
    timeout: Duration,
}

/// The error of a failed call.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// A node replied with an error. The inner error determines whether a write may have taken effect.
    #[error(transparent)]
    Refused(#[from] Error),
    /// No node replied. The inner error determines whether a write may have taken effect.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
    /// The node's reply does not match the request. The node is faulty or runs an incompatible version. A write may
    /// have taken effect.
    #[error("the node's reply does not match the request; the effect of a write is unknown")]
    Mismatch,
}

impl StoreError {
    /// Returns `true` if a write that failed with this error has not taken effect and never will.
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
    /// The default timeout of a call.
    pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates a client for the nodes that `caller` reaches.
    ///
    /// `timeout` bounds each call. Keep it above the nodes' [`Config::timeout`](crate::Config::timeout). Otherwise the
    /// client gives up with `Unknown` before the node can report the real error.
    pub fn new(caller: Caller<Replica>, timeout: Duration) -> Self {
        Self { caller, timeout }
    }

    /// Returns a clone of this client whose calls time out after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns the nodes of the store.
    pub fn members(&self) -> &[NodeId] {
        self.caller.members()
    }

    /// Reads `key` with the store's R, through any available node. Dropping the call abandons the read.
    ///
    /// # Errors
    /// Returns `StoreError::Refused` if too few replicas are live or reply in time, or if the nodes are overloaded.
    /// Returns `StoreError::NoAnswer` if no node replies within the timeout. A failed read writes no new value and is
    /// safe to retry.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let name = store.get("user:1").await?.value;
    /// # Ok(()) }
    /// ```
    pub fn get(&self, key: impl Into<Key>) -> Call<Read> {
        self.through_any(Request::get(key), found)
    }

    /// Like [`get`](Self::get), but at the consistency level `level`.
    ///
    /// # Errors
    /// Fails like `get`, or with `Error::InvalidQuorum` if `level` requires zero replicas or more than the key has.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let name = store.get_at("user:1", quorum::Level::Replicas(1)).await?.value;
    /// # Ok(()) }
    /// ```
    pub fn get_at(&self, key: impl Into<Key>, level: Level) -> Call<Read> {
        self.through_any(Request::get(key).at(level), found)
    }

    /// Writes `value` under `key` with the store's W, through any available node. Returns the version of the write.
    ///
    /// The write may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Returns `StoreError::Refused` if the entry is too large, too few replicas are live or reply in time, or the
    /// nodes are overloaded. Returns `StoreError::NoAnswer` if no node replies within the timeout. A failed write may
    /// still take effect unless [`StoreError::is_without_effect`] returns `true`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// store.put("user:1", "Alice").await?;
    /// # Ok(()) }
    /// ```
    pub fn put(&self, key: impl Into<Key>, value: impl Into<Value>) -> Call<Version> {
        self.through_any(Request::put(key, value), written)
    }

    /// Like [`put`](Self::put), but at the consistency level `level`.
    ///
    /// # Errors
    /// Fails like `put`, or with `Error::InvalidQuorum` if `level` requires zero replicas or more than the key has.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// store.put_at("user:1", "Alice", quorum::Level::Replicas(3)).await?;
    /// # Ok(()) }
    /// ```
    pub fn put_at(
        &self,
        key: impl Into<Key>,
        value: impl Into<Value>,
        level: Level,
    ) -> Call<Version> {
        self.through_any(Request::put(key, value).at(level), written)
    }

    /// Like [`put`](Self::put), but the key expires after `time_to_live`. See [`Request::expiring`].
    ///
    /// # Errors
    /// Fails like `put`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// store.put_expiring("session", "Alice", std::time::Duration::from_secs(10)).await?;
    /// # Ok(()) }
    /// ```
    pub fn put_expiring(
        &self,
        key: impl Into<Key>,
        value: impl Into<Value>,
        time_to_live: Duration,
    ) -> Call<Version> {
        self.through_any(Request::put(key, value).expiring(time_to_live), written)
    }

    /// Writes `value` to the [CAS register](Key::cell) `key` if `condition` holds.
    ///
    /// Returns `Ok` with the new version, or `Err` with the register's current value if the condition does not hold.
    /// The write may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Fails like `put`. A condition that does not hold is not a `StoreError`.
    ///
    /// # Examples
    /// A compare-and-set loop lets many clients update one value without losing updates:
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
        self.through_any(request, |reply| match Expected::WrittenOrValue.decode(reply)? {
            Answer::Written(version, _) => Some(Ok(version)),
            Answer::ConditionFailed(read) => Some(Err(read)),
            _ => None,
        })
    }

    /// Deletes `key` with the store's W, through any available node. Returns the version of the deletion.
    ///
    /// The deletion may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Fails like `put`. A failed deletion may still take effect unless [`StoreError::is_without_effect`] returns
    /// `true`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// store.delete("user:1").await?;
    /// # Ok(()) }
    /// ```
    pub fn delete(&self, key: impl Into<Key>) -> Call<Version> {
        self.through_any(Request::delete(key), written)
    }

    /// Like [`delete`](Self::delete), but at the consistency level `level`.
    ///
    /// # Errors
    /// Fails like `put_at`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// store.delete_at("user:1", quorum::Level::Replicas(3)).await?;
    /// # Ok(()) }
    /// ```
    pub fn delete_at(&self, key: impl Into<Key>, level: Level) -> Call<Version> {
        self.through_any(Request::delete(key).at(level), written)
    }

    /// Reads a [key with siblings](Key::siblings). Returns all values that no write has replaced, and the causal
    /// context that identifies their writes.
    ///
    /// # Errors
    /// Fails like `get`.
    ///
    /// # Examples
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
        let read = |reply| decode!(reply, Siblings);
        self.through_any(Request::get(Key::siblings(name)), read)
    }

    /// Writes `value` to a [key with siblings](Key::siblings), replacing the values that were [read](Self::siblings)
    /// with `context`. Values written since that read remain as siblings.
    ///
    /// The write may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Fails like `put`.
    pub fn replace(
        &self,
        name: impl AsRef<str>,
        value: impl Into<Value>,
        context: Context,
    ) -> Call<Version> {
        self.through_any(Request::replace(name, value, context), written)
    }

    /// Returns a sorted page of the keys that start with `prefix` and have values. The page starts after `after`, if
    /// given. Pass [`next`](Keys::next) as `after` to get the following page.
    ///
    /// If reads are at least [`Regular`](crate::Guarantee::Regular), the listing includes every key that existed throughout
    /// the scan, and no key that was absent throughout, except a deleted key with siblings whose replicas still differ.
    /// Otherwise it may miss recent writes and deletions.
    ///
    /// # Errors
    /// Fails like `get`.
    ///
    /// # Examples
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
    pub fn keys(&self, prefix: impl Into<Key>, after: Option<Key>) -> Call<Keys> {
        let request = Request::List { prefix: prefix.into(), after, max: KEYS };
        self.through_any(request, |reply| decode!(reply, Keys))
    }

    /// Returns the layout: the nodes that hold data, and each node's share.
    ///
    /// # Errors
    /// Returns `StoreError::NoAnswer` if no node replies within the timeout.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let layout = store.layout().await?;
    /// # Ok(()) }
    /// ```
    pub fn layout(&self) -> Call<LayoutStatus> {
        self.through_any(Request::layout(None), layout_of)
    }

    /// Moves the data to exactly `nodes` while the store keeps serving requests. Completes when these nodes have the
    /// data.
    ///
    /// A change that has started continues if the call times out or is dropped. Use [`layout`](Self::layout) to follow
    /// its progress. To abort a change in progress, call this method with the nodes of the current layout.
    ///
    /// # Errors
    /// Returns `StoreError::Refused` if the nodes cannot agree on the change in time, and `StoreError::NoAnswer` if no
    /// node replies within the timeout. A change that is invalid or was aborted is not an error: the call returns `Ok`,
    /// and `LayoutStatus::refused` contains the reason.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let layout = store.change_layout(store.members().to_vec()).await?;
    /// assert_eq!(layout.refused, None);
    /// # Ok(()) }
    /// ```
    pub fn change_layout(&self, nodes: impl IntoIterator<Item = NodeId>) -> Call<LayoutStatus> {
        self.through_any(Request::layout(Some(nodes.into_iter().collect())), layout_of)
    }

    /// Like [`change_layout`](Self::change_layout), but also sets each node's [weight](crate::Layout::weight).
    ///
    /// # Errors
    /// Fails like `change_layout`.
    pub fn change_weights(
        &self,
        nodes: impl IntoIterator<Item = (NodeId, u32)>,
    ) -> Call<LayoutStatus> {
        let weights: BTreeMap<NodeId, u32> = nodes.into_iter().collect();
        let change = Some(weights.keys().copied().collect());
        self.through_any(Request::Layout { change, weights, is_preview: false }, layout_of)
    }

    /// Returns the storage usage of `node` in each keyspace. [`Usage::of_store`] combines the usage of several nodes.
    ///
    /// # Errors
    /// Returns `StoreError::NoAnswer` if `node` is down or does not reply.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let usage = store.usage(node).await?;
    /// # Ok(()) }
    /// ```
    pub fn usage(&self, node: NodeId) -> Call<Usage> {
        self.by(node, Request::Usage, |reply| decode!(reply, Usage))
    }

    /// Sends an arbitrary request, such as a request with its own quorum, through any available node.
    ///
    /// A write may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Returns `StoreError::Refused` if the node replies with an error, and `StoreError::NoAnswer` if no node replies
    /// within the timeout.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store) -> Result<(), quorum::StoreError> {
    /// if let quorum::Answer::Value(read) = store.call(quorum::Request::get("user:1")).await? {
    ///     println!("{:?}", read.value);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn call(&self, request: Request) -> Call<Answer> {
        let expected = Expected::of(&request);
        self.through_any(request, move |reply| expected.decode(reply))
    }

    /// Like [`call`](Self::call), but returns the reply in its wire format.
    ///
    /// # Errors
    /// Fails like `call`.
    pub fn ask(&self, request: Request) -> Call<Reply> {
        self.through_any(request, Some)
    }

    /// Returns the status of `node`.
    ///
    /// # Errors
    /// Returns [`StoreError::NoAnswer`] if `node` is down or does not reply.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let keys = store.status(node).await?.keys;
    /// # Ok(()) }
    /// ```
    pub fn status(&self, node: NodeId) -> Call<Status> {
        self.by(node, Request::Status, |reply| decode!(reply, Status))
    }

    /// Sends `request` to `node`, without failing over to another node.
    ///
    /// A write may still take effect if the call is dropped.
    ///
    /// # Errors
    /// Returns `StoreError::Refused` if `node` replies with an error, and `StoreError::NoAnswer` if it is down or does
    /// not reply.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(store: quorum::Store, node: quorum::cluster::NodeId) -> Result<(), quorum::StoreError> {
    /// let reply = store.ask_node(node, quorum::Request::get("user:1")).await?;
    /// # Ok(()) }
    /// ```
    pub fn ask_node(&self, node: NodeId, request: Request) -> Call<Reply> {
        self.by(node, request, Some)
    }

    /// Like `ask_node`, but sends many requests as one batch, which is cheaper. The results are in request order.
    ///
    /// # Errors
    /// Each request succeeds or fails independently, with the errors of `ask_node`.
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
        read: impl FnOnce(Reply) -> Option<T> + Send + 'static,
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
        // Another node may reach more replicas or be less loaded.
        Err(Error::Unavailable { .. } | Error::Overloaded { .. }) => RetryDecision::Fallback(()),
        _ => RetryDecision::Done(()),
    }
}

fn answered<T>(
    outcome: Result<Response, CallError>,
    read: impl FnOnce(Reply) -> Option<T>,
) -> Result<T, StoreError> {
    read(outcome??).ok_or(StoreError::Mismatch)
}

fn found(reply: Reply) -> Option<Read> {
    decode!(reply, Value)
}

fn layout_of(reply: Reply) -> Option<LayoutStatus> {
    match Expected::Layout.decode(reply)? {
        Answer::Layout(status) | Answer::LayoutRefused(status) => Some(status),
        _ => None,
    }
}

fn written(reply: Reply) -> Option<Version> {
    decode!(reply, Written)
}
