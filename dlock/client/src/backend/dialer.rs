//! Chooses among the hosts of an engine, and supplies the timeout and the password for a new connection.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::error::{Error, ErrorKind};
use super::options::{ConnectOptions, PasswordSource};
use super::task::REQUEST_TIMEOUT;
use super::url::Url;

/// The time after which the next host is tried beside a silent one.
const HEAD_START: Duration = Duration::from_millis(250);
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    /// Completes the hosts of a URL with `default_port`.
    pub(super) fn list(
        hosts: Vec<(String, Option<u16>)>,
        default_port: u16,
    ) -> Result<Vec<Self>, Error> {
        let complete = |(host, port): (String, Option<u16>)| match host.is_empty() {
            true => Err(Error::invalid("a host in the URL is empty")),
            false => Ok(Self { host, port: port.unwrap_or(default_port) }),
        };
        hosts.into_iter().map(complete).collect()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

pub(super) struct Dialer {
    timeout: Duration,
    /// The timeout until a connection has succeeded, because a database may first have to wake up.
    first_timeout: Duration,
    has_connected: AtomicBool,
    password: Option<PasswordSource>,
}

impl Dialer {
    /// Removes the parameter `connect_timeout` from `url`.
    pub(super) fn take(url: &mut Url, options: &ConnectOptions) -> Result<Self, Error> {
        let seconds = url.take_number::<i64>("connect_timeout")?.filter(|&seconds| seconds > 0);
        let timeout = seconds.map_or(REQUEST_TIMEOUT, |it| Duration::from_secs(it.unsigned_abs()));
        let first_timeout = timeout.max(options.timeout.unwrap_or_default());
        Ok(Self {
            timeout,
            first_timeout,
            has_connected: false.into(),
            password: options.password.clone(),
        })
    }

    /// Returns the password from the application's callback, if there is one.
    pub(super) async fn password(&self) -> Result<Option<String>, Error> {
        let Some(source) = self.password.clone() else { return Ok(None) };
        let task = tokio::task::spawn_blocking(move || Handle::current().block_on(source()));
        let problem = match timeout(PASSWORD_TIMEOUT, task).await {
            Ok(Ok(Ok(password))) => {
                return Ok(Some(password.trim_end_matches(['\r', '\n']).to_owned()));
            }
            Ok(Ok(Err(problem))) => problem,
            Ok(Err(_)) => "the callback panicked".to_owned(),
            Err(_) => "the callback did not finish in time".to_owned(),
        };
        Err(Error::new(
            ErrorKind::Unavailable,
            format_args!("cannot obtain the password: {problem}"),
        ))
    }

    /// Starts the `attempts` in order, and returns the first success. A failure is final only if all failures are.
    pub(super) async fn dial<T>(
        &self,
        attempts: Vec<impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let limit = if self.has_connected.load(Ordering::Relaxed) {
            self.timeout
        } else {
            self.first_timeout
        };
        let (mut waiting, mut running, mut failure) =
            (attempts.into_iter(), FuturesUnordered::new(), None);
        loop {
            running.extend(waiting.next().map(|attempt| timeout(limit, attempt)));
            let Ok(finished) = timeout(HEAD_START, running.next()).await else { continue };
            match finished.map(|result| result.unwrap_or_else(|_| Err(Error::timeout()))) {
                Some(Ok(connection)) => {
                    self.has_connected.store(true, Ordering::Relaxed);
                    return Ok(connection);
                }
                Some(Err(error)) => failure = failure.filter(Error::is_transient).or(Some(error)),
                None => return Err(failure.unwrap_or_else(Error::timeout)),
            }
        }
    }
}
