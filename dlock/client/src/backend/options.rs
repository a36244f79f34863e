//! The settings of a connection that a URL cannot express.

use std::fmt::{self, Display};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Returns the current password, or the reason why there is none.
pub(super) type PasswordSource =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<String, String>>>> + Send + Sync>;

/// Options for connecting to a backend. [`connect`](crate::connect) uses the defaults.
///
/// # Examples
/// ```no_run
/// # use dlock_client as dlock;
/// # async fn f() -> Result<(), dlock::client::Error> {
/// let locks = dlock::client::ConnectOptions::new()
///     .with_timeout(std::time::Duration::from_secs(30))
///     .with_password(|| async { std::fs::read_to_string("/run/secrets/database") })
///     .connect("postgres://app@db/prod")
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct ConnectOptions {
    pub(crate) timeout: Option<Duration>,
    pub(super) password: Option<PasswordSource>,
    /// Leaves an engine unchanged if no client has used it.
    #[doc(hidden)]
    pub creates_nothing: bool,
    /// Whether other processes work under this client's locks. The end of this process then proves nothing.
    #[doc(hidden)]
    pub runs_jobs: bool,
}

impl ConnectOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Waits and retries for `timeout` if the engine is slow or unreachable. By default, there is one attempt of 3 s.
    /// This also sets the [timeout of the client's calls](crate::Client::with_timeout).
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Calls `source` before every new connection to PostgreSQL, Redis or etcd, and uses the result instead of the URL's
    /// password. A final line break is ignored. An error counts as an outage, so the client retries.
    ///
    /// The future runs on a thread of its own, within a tokio runtime. It may block, but a reconnection must finish
    /// before the lease ends, so cache a password that is slow to obtain.
    pub fn with_password<F, E>(self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + 'static,
        E: Display,
    {
        let source: PasswordSource = Arc::new(move || {
            let password = source();
            Box::pin(async { password.await.map_err(|error| error.to_string()) })
        });
        Self { password: Some(source), ..self }
    }
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
