//! The `Backend` trait and the types in its signatures.

use std::num::NonZeroU8;
use std::time::Duration;

use super::error::Error;
use super::notifier::Notifier;

/// A call in progress. Block on it with `wait()`, or `.await` it in any async runtime.
pub type Call<T> = calls::Call<Result<T, Error>>;

/// An engine that stores versioned records and expiring sessions.
///
/// The client implements queues, lock modes and elections on top of these methods. A backend treats records as opaque
/// bytes, and measures all time on the engine's clock.
///
/// Methods are called from any thread, outside any async runtime, and must not block. Every call must be linearizable
/// for each record and session. A call to an unresponsive engine must fail within a few seconds with
/// [`ErrorKind::Unavailable`](super::ErrorKind::Unavailable). The client then retries, and allows for the failed call
/// taking effect at any later time.
pub trait Backend: Send + Sync + 'static {
    /// Returns the failures that acknowledged writes survive.
    fn durability(&self) -> Durability;

    /// Returns the notifier to which this backend delivers the topics of all clients' writes.
    fn notifier(&self) -> &Notifier;

    /// Returns a channel on which this client also receives topics. The client stores it with its requests, so that
    /// a [write](Write::channel) need not wake all clients. Several clients may share a channel.
    fn channel(&self) -> Option<NonZeroU8> {
        None
    }

    /// Returns the interval at which a watch checks its lock when it receives no notification.
    fn poll_interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    /// Returns the interval at which the first waiter reads its lock when it receives no notification. Independently
    /// of this interval, a waiter checks the session ahead of it when that session is due to expire.
    fn queue_poll_interval(&self) -> Duration {
        self.poll_interval()
    }

    /// Returns `false` if notifications do not reach other clients. Waiters then poll more often while their wait is
    /// still short.
    fn notifies_other_clients(&self) -> bool {
        true
    }

    /// Returns `false` if a write can change only one record. Requests for several locks then fail.
    fn supports_transactions(&self) -> bool {
        true
    }

    /// Fails if the client lacks a permission that it needs to renew a lease, to release a lock or to replace a dead
    /// holder. The client calls this before it opens its first session.
    fn check_permissions(&self) -> Call<()> {
        Call::ready(Ok(()))
    }

    /// Returns one record for each name, in order. A missing record is [`Stored::default`].
    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>>;

    /// Applies all `writes` atomically if every record has its expected version, and otherwise returns `None`.
    ///
    /// Returns the new version of the records. Versions become fencing tokens, so the new version must be greater than
    /// every earlier version of these records, even if a record was deleted in between.
    ///
    /// After a successful write, the backend should deliver `topics` to every client's notifier. A lost notification
    /// only delays a waiter.
    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>>;

    /// Returns the first `limit` record names that are greater than `after`, in byte order.
    fn names(&self, after: String, limit: usize) -> Call<Vec<String>>;

    /// Opens a session that expires after at least `ttl`, and returns its id. Ids are never reused.
    fn open_session(&self, ttl: Duration) -> Call<u64>;

    /// Opens a session that is never renewed or closed, and whose connection is irrelevant.
    fn start_timer(&self, ttl: Duration) -> Call<u64> {
        self.open_session(ttl)
    }

    /// Restarts the TTL with which a session was opened. Returns `false` if the session has ended.
    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool>;

    /// Prolongs the holds of a session for [foreign clients](Stored::foreign_holder), which cannot see sessions.
    ///
    /// This call is part of every renewal. `names` lists the records that the session holds or is taking.
    fn renew_holds(&self, _session: u64, _names: Vec<String>) -> Call<()> {
        Call::ready(Ok(()))
    }

    /// Ends a session, unless it has already ended.
    fn close_session(&self, id: u64) -> Call<()>;

    /// Returns the status of each session, in order, or `None` if the session has ended. A session that was reported
    /// as ended must never be renewed again.
    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>>;
}

/// The failures that a backend's locks and fencing tokens survive.
///
/// If an engine loses an acknowledged write, two clients can hold the same lock, possibly with the same token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// Locks cover only the processes of one machine. Tokens survive crashes and restarts.
    Local,
    /// Locks and tokens survive crashes and restarts. They survive a failover only to a synchronous standby.
    Primary,
    /// A failover can lose locks and repeat tokens. So can a restart, depending on the engine's settings.
    BestEffort,
    /// Locks and tokens survive crashes, restarts and failovers, because a majority of the nodes stores every write.
    Majority,
    /// Locks cover only one process, and tokens start again with it.
    Process,
}

/// A record with its version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// The version that the last write returned, or zero if the record does not exist.
    pub version: u64,
    /// The contents, which are empty only if the record does not exist.
    pub bytes: Vec<u8>,
    /// The name of a client that holds the lock through the engine's own protocol instead of the record. Such a holder
    /// excludes all others.
    pub foreign_holder: Option<String>,
}

impl Stored {
    /// Creates a record from its version and contents.
    pub fn new(version: u64, bytes: Vec<u8>) -> Self {
        Self { version, bytes, foreign_holder: None }
    }
}

/// A conditional change to one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The record's name: 1 to 1,024 bytes of arbitrary text without NUL.
    pub name: String,
    /// The version that the record must have, or zero if it must not exist.
    pub expected: u64,
    /// Whether the lock must have a [foreign holder](Stored::foreign_holder), or must not have one.
    pub expects_foreign_holder: bool,
    /// The new contents. Empty contents delete the record.
    pub bytes: Vec<u8>,
    /// The sessions and timers that hold or reserve the lock after this write. A backend needs them only to exclude
    /// clients that do not use records.
    pub holders: Vec<u64>,
    /// Topics of this write, each with the session that awaits it. A backend may deliver such a topic only to the
    /// client that opened the session.
    pub recipients: Vec<(u64, u64)>,
    /// The [channel](Backend::channel) of all clients that await the topics of this call, if they have the same one. It
    /// is equal in all writes of a call. An engine that cannot address a session may deliver the topics only there.
    pub channel: Option<NonZeroU8>,
}

impl Write {
    /// Creates a write for a record without holders.
    pub fn new(name: String, expected: u64, bytes: Vec<u8>) -> Self {
        let (holders, recipients) = Default::default();
        Self {
            name,
            expected,
            expects_foreign_holder: false,
            bytes,
            holders,
            recipients,
            channel: None,
        }
    }
}

/// The status of a session that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionStatus {
    /// The time until the session expires unless it is renewed.
    pub remaining: Duration,
    /// `false` if the engine knows that the client's connection has closed. The session's waiters then leave their
    /// queues. Its holders keep their locks until it expires.
    pub is_connected: bool,
    /// `true` if the engine has proof that the client's process has ended. The session's holders then lose their locks.
    pub has_exited: bool,
}

impl SessionStatus {
    /// Creates the status of a client that may still be running.
    pub fn new(remaining: Duration, is_connected: bool) -> Self {
        Self { remaining, is_connected, has_exited: false }
    }
}
