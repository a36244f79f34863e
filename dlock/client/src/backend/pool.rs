//! Connections to a network engine, which run on a private tokio thread.
//!
//! The private thread lets blocking programs use these backends. It also keeps renewing leases while the application's
//! own runtime is busy.
//!
//! A general pool such as `deadpool` would replace only the semaphore and the list of idle connections. The rest handles
//! failovers: one failure closes all idle connections, and the next success wakes the waiters.

use std::fmt::Display;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, unconstrained};
use tokio::time::{sleep, timeout};

use super::contract::Call;
use super::error::{Error, ErrorKind};
use super::notifier::Notifier;
use super::task::{REQUEST_TIMEOUT, locked};

/// The interval at which a subscription checks its connection.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(5);
pub(super) const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(250);

/// Returns the private runtime, which the first successful call starts.
fn runtime() -> Result<Handle, Error> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    let mut runtime = locked(&RUNTIME);
    let handle = match &*runtime {
        Some(handle) => handle,
        None => runtime.insert(start_runtime().map_err(Error::no_thread)?),
    };
    Ok(handle.clone())
}

/// Starts a runtime on a thread of ours, because tokio panics if it cannot start a worker.
fn start_runtime() -> io::Result<Handle> {
    let runtime = Arc::new(Builder::new_current_thread().enable_all().build()?);
    let own = Arc::clone(&runtime);
    if let Err(error) =
        platform::thread::spawn::<()>("dlock-io", Box::new(move || own.block_on(pending())))
    {
        // Dropping the runtime would panic inside an async task.
        if let Some(runtime) = Arc::into_inner(runtime) {
            runtime.shutdown_background();
        }
        return Err(error);
    }
    Ok(runtime.handle().clone())
}

/// Opens connections to one engine. `Display` names the engine and its address, without credentials.
pub(super) trait Connector: Display + Send + Sync + 'static {
    type Connection: Clone + Send;

    /// Opens a connection, with a timeout for each host.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, Error>> + Send;

    /// Returns `false` if an idle connection is known to lead to a deposed server, or to have stale credentials.
    fn is_current(&self, _connection: &Self::Connection) -> bool {
        true
    }

    /// Disposes of a connection whose request has failed or timed out.
    fn discard(&self, _connection: Self::Connection) {}
}

/// Opens connections on demand, and runs one request at a time on each.
pub(super) struct Pool<C: Connector> {
    connector: Arc<C>,
    notifier: Notifier,
    permits: Arc<Semaphore>,
    /// The idle connections, each with the time of its last use.
    idle: Mutex<Vec<(C::Connection, Instant)>>,
    has_failed: AtomicBool,
}

impl<C: Connector> Pool<C> {
    pub(super) fn new(connector: &Arc<C>, notifier: &Notifier, size: usize) -> Arc<Self> {
        Arc::new(Self {
            connector: Arc::clone(connector),
            notifier: notifier.clone(),
            permits: Arc::new(Semaphore::new(size)),
            idle: Mutex::default(),
            has_failed: AtomicBool::new(false),
        })
    }

    /// Runs `request` on a connection. Once it has started, it completes even if the call is dropped.
    pub(super) fn run<T, F>(
        self: &Arc<Self>,
        request: impl FnOnce(C::Connection) -> F + Send + 'static,
    ) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let pool = Arc::clone(self);
        Call::run(async move {
            let permit = pool.reserve().await;
            pool.execute(permit, request).await
        })
    }

    /// Waits until a connection is idle or may be opened.
    pub(super) async fn reserve(&self) -> OwnedSemaphorePermit {
        let permit = unconstrained(Arc::clone(&self.permits).acquire_owned()).await;
        permit.expect("the semaphore is never closed")
    }

    pub(super) async fn execute<T, F>(
        self: Arc<Self>,
        permit: OwnedSemaphorePermit,
        request: impl FnOnce(C::Connection) -> F + Send + 'static,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        on_runtime(async move {
            let _permit = permit;
            let result = async {
                let connection = self.take().await?;
                // Starting the task would copy an unboxed request several times.
                let result = in_time(Box::pin(request(connection.clone()))).await;
                self.put_back(
                    connection,
                    result.as_ref().is_err_and(|it| it.is_transient() && !it.keeps_connection),
                );
                result
            };
            result.await.map_err(|error| from_engine(&self.connector, &error))
        })
        .await
    }

    /// Closes the connections that have been idle for `span`.
    pub(super) fn shrink(&self, span: Duration) {
        locked(&self.idle).retain(|(_, used)| used.elapsed() < span);
    }

    async fn take(&self) -> Result<C::Connection, Error> {
        let idle = locked(&self.idle).pop();
        match idle {
            Some((connection, _)) if self.connector.is_current(&connection) => Ok(connection),
            Some((connection, _)) => {
                self.put_back(connection, true);
                Err(Error::new(
                    ErrorKind::Unavailable,
                    "the server or the credentials have changed",
                ))
            }
            // This future is large and rarely needed.
            None => Box::pin(self.connector.connect()).await,
        }
    }

    fn put_back(&self, connection: C::Connection, has_failed: bool) {
        let had_failed = self.has_failed.swap(has_failed, Ordering::SeqCst);
        if has_failed {
            // The idle connections probably lead to the same failed server.
            locked(&self.idle).clear();
            return self.connector.discard(connection);
        }
        locked(&self.idle).push((connection, Instant::now()));
        if had_failed {
            self.notifier.reconnected();
        }
    }
}

/// A task on the private thread, which is aborted on drop.
pub(super) struct Background(JoinHandle<()>);

impl Background {
    pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(runtime().expect("the first request has started the runtime").spawn(task))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Subscribes to an engine's notifications, and subscribes again whenever the connection fails.
///
/// `start` subscribes, and returns a future that delivers notifications until the connection fails.
pub(super) async fn subscribe<C, S, D>(
    connector: Arc<C>,
    notifier: Notifier,
    start: fn(Arc<C>) -> S,
) -> Result<Background, Error>
where
    C: Connector,
    S: Future<Output = Result<D, Error>> + Send + 'static,
    D: Future<Output = ()> + Send + 'static,
{
    let first = on_runtime(start(Arc::clone(&connector))).await;
    let first = first.map_err(|error| from_engine(&connector, &error))?;
    Ok(Background::spawn(async move {
        first.await;
        loop {
            sleep(RESUBSCRIBE_DELAY).await;
            if let Ok(delivery) = start(Arc::clone(&connector)).await {
                notifier.reconnected();
                delivery.await;
            }
        }
    }))
}

pub(super) async fn on_runtime<T: Send + 'static>(
    task: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    // The calling thread may have used up its tokio budget, and a call is polled again without yielding to tokio.
    unconstrained(runtime()?.spawn(task))
        .await
        .unwrap_or_else(|panic| Err(Error::new(ErrorKind::Engine, panic)))
}

/// Limits a request to [`REQUEST_TIMEOUT`].
pub(super) async fn in_time<T>(
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(|_| Err(Error::timeout()))
}

fn from_engine(engine: &dyn Display, error: &Error) -> Error {
    Error::new(error.kind(), format_args!("{engine}: {error}"))
}
