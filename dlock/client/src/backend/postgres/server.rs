//! Connects to a PostgreSQL primary, and classifies errors.

use std::error::Error as _;
use std::future::poll_fn;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::{fmt, io};

use futures_util::future::try_join_all;
use tokio::sync::watch;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::types::{FromSqlOwned, ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Config, Row};

use super::parameters::{stored_password, user_file};
use super::tls::Encryption;
use crate::backend::dialer::{Address, Dialer};
use crate::backend::error::{Error, ErrorKind};
use crate::backend::notifier::Notifier;
use crate::backend::options::ConnectOptions;
use crate::backend::pool::{Background, Connector, in_time};
use crate::backend::task::locked;
use crate::backend::url::Url;

/// The parameters that `tokio-postgres` interprets.
const PASSED_ON: &str = "user password dbname options application_name channel_binding sslnegotiation load_balance_hosts \
    tcp_user_timeout keepalives keepalives_idle keepalives_interval keepalives_retries";

pub(super) struct Server {
    pub(super) notifier: Notifier,
    pub(super) encryption: Encryption,
    /// One configuration for each host. With a list of hosts, `tokio-postgres` would wait indefinitely for a host that
    /// accepts the connection and then hangs.
    hosts: Vec<(Address, Config)>,
    /// The index of the host to try first.
    preferred: AtomicUsize,
    dialer: Dialer,
    password_file: Option<PathBuf>,
    open: Mutex<Vec<Weak<Connection>>>,
}

impl Server {
    /// Takes a URL whose parameters are [resolved](super::parameters::resolve).
    pub(super) fn new(
        mut url: Url,
        addresses: Vec<Address>,
        options: &ConnectOptions,
    ) -> Result<Self, Error> {
        let (encryption, dialer) = (Encryption::take(&mut url)?, Dialer::take(&mut url, options)?);
        let password_file =
            url.take("passfile").map(PathBuf::from).or_else(|| user_file(".pgpass", "pgpass.conf"));
        let quoted = |key| {
            Some(format!("{key}='{}' ", url.take(key)?.replace('\\', "\\\\").replace('\'', "\\'")))
        };
        let shared = String::from_iter(PASSED_ON.split(' ').filter_map(quoted)).parse::<Config>();
        let shared = shared.map_err(|error| Error::invalid(describe(&error)))?;
        let ips = url.take_all("hostaddr").join(",");
        url.refuse_other_parameters()?;
        let mut hosts = Vec::new();
        for (address, ip) in addresses.into_iter().zip(ips.split(',').cycle()) {
            let mut config = shared.clone();
            config
                .host(&address.host)
                .port(address.port)
                .target_session_attrs(TargetSessionAttrs::ReadWrite);
            // As in libpq, a Unix socket needs no TLS.
            config.ssl_mode(if address.host.starts_with('/') && ip.is_empty() {
                SslMode::Disable
            } else {
                encryption.mode
            });
            if !ip.is_empty() {
                config.hostaddr(ip.parse().map_err(|_| {
                    Error::invalid(format_args!("hostaddr {ip:?} is not an IP address"))
                })?);
            }
            hosts.push((address, config));
        }
        Ok(Self {
            notifier: Notifier::default(),
            encryption,
            hosts,
            preferred: 0.into(),
            dialer,
            password_file,
            open: Mutex::default(),
        })
    }

    pub(super) fn is_local(&self) -> bool {
        self.hosts.iter().all(|(address, _)| address.host.starts_with('/'))
    }

    async fn connect_to(
        &self,
        host: usize,
        password: Option<String>,
    ) -> Result<Arc<Connection>, Error> {
        let (address, mut config) = self.hosts[host].clone();
        let file = self.password_file.as_ref().filter(|_| config.get_password().is_none());
        if let Some(password) = password
            .or_else(|| stored_password(file?, &address, config.get_dbname(), config.get_user()))
        {
            config.password(password);
        }
        let (client, mut socket) =
            config.connect(self.encryption.connector()?).await.map_err(failure)?;
        let (notifier, (is_open, closed)) = (self.notifier.clone(), watch::channel(()));
        let driver = Background::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| socket.poll_message(context)).await {
                match message {
                    AsyncMessage::Notification(it) => {
                        if let Ok(topic) = it.payload().parse() {
                            notifier.notify(topic);
                        }
                    }
                    // If the wait for a synchronous standby is cancelled, the commit succeeds with only a warning.
                    // Closing the connection turns that success into an error.
                    AsyncMessage::Notice(it) if it.routine() == Some("SyncRepWaitForLSN") => break,
                    _ => {}
                }
            }
            drop(is_open);
        });
        let connection =
            Arc::new(Connection { host, client, is_busy: false.into(), closed, _driver: driver });
        let mut open = locked(&self.open);
        open.retain(|it| it.strong_count() > 0);
        open.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    /// Cancels all statements that have no reply.
    pub(super) async fn cancel_all(&self) -> Result<(), Error> {
        let open = Vec::from_iter(locked(&self.open).iter().filter_map(Weak::upgrade));
        let busy = open.into_iter().filter(|it| it.is_busy.load(Ordering::Relaxed));
        try_join_all(Vec::from_iter(busy.map(|it| self.cancel(it)))).await.map(drop)
    }

    fn cancel(
        &self,
        connection: Arc<Connection>,
    ) -> impl Future<Output = Result<(), Error>> + use<> {
        let tls = self.encryption.connector();
        in_time(async move {
            connection.client.cancel_token().cancel_query(tls?).await.map_err(failure)
        })
    }
}

impl Connector for Server {
    type Connection = Arc<Connection>;

    async fn connect(&self) -> Result<Arc<Connection>, Error> {
        let (first, count) = (self.preferred.load(Ordering::SeqCst), self.hosts.len());
        let password = self.dialer.password().await?;
        let attempts = Vec::from_iter(
            (first..count).chain(0..first).map(|it| self.connect_to(it, password.clone())),
        );
        let connection = self.dialer.dial(attempts).await?;
        self.preferred.store(connection.host, Ordering::SeqCst);
        Ok(connection)
    }

    /// Cancels the statement. A blocked server process ignores its closed socket, so retries would otherwise use up the
    /// server's connections.
    fn discard(&self, connection: Arc<Connection>) {
        self.preferred.store((connection.host + 1) % self.hosts.len(), Ordering::SeqCst);
        tokio::spawn(self.cancel(connection));
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PostgreSQL at")?;
        self.hosts.iter().try_for_each(|(address, _)| write!(f, " {address}"))
    }
}

pub(super) struct Connection {
    host: usize,
    client: Client,
    is_busy: AtomicBool,
    /// A channel without messages, which closes with the connection.
    pub(super) closed: watch::Receiver<()>,
    _driver: Background,
}

impl Connection {
    pub(super) async fn query(
        &self,
        sql: &str,
        arguments: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        self.track(self.client.query_typed(sql, arguments)).await
    }

    /// Returns the first column of the first row.
    pub(super) async fn value<T: FromSqlOwned>(
        &self,
        sql: &str,
        arguments: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<T, Error> {
        let rows = self.query(sql, arguments).await?;
        column(
            rows.first().ok_or_else(|| Error::new(ErrorKind::Engine, "a query returned no row"))?,
            0,
        )
    }

    pub(super) async fn execute(&self, sql: &str) -> Result<(), Error> {
        self.track(self.client.batch_execute(sql)).await
    }

    async fn track<T>(
        &self,
        statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        self.is_busy.store(true, Ordering::Relaxed);
        let result = statement.await;
        self.is_busy.store(false, Ordering::Relaxed);
        result.map_err(failure)
    }
}

pub(super) fn column<T: FromSqlOwned>(row: &Row, index: usize) -> Result<T, Error> {
    row.try_get(index).map_err(|error| Error::new(ErrorKind::Engine, error))
}

pub(super) fn failure(error: tokio_postgres::Error) -> Error {
    let io = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    let kind = match error.code().map(|state| state.code()) {
        Some("LK001") => ErrorKind::Lost,
        Some("28000" | "28P01" | "42501") => ErrorKind::Denied,
        // Concurrent writes under snapshot isolation, a deadlock, and a lock timeout.
        Some("23505" | "40001" | "40P01" | "55P03") => return Error::try_again(describe(&error)),
        // A missing schema.
        Some("3F000") => ErrorKind::Invalid,
        // A read-only server.
        Some("25006") => ErrorKind::Unavailable,
        // The classes for connections, rollbacks, exhausted resources and shutdowns.
        Some(code) if matches!(code.get(..2), Some("08" | "40" | "53" | "57")) => {
            ErrorKind::Unavailable
        }
        Some(_) => ErrorKind::Engine,
        None if io.and_then(io::Error::get_ref).is_some_and(|it| it.is::<rustls::Error>()) => {
            let remedy = "sslrootcert must name the server's authority, and the host must match its certificate";
            return Error::new(ErrorKind::Denied, describe(&error)).if_denied(remedy);
        }
        None if io.is_some() || error.source().is_none() => ErrorKind::Unavailable,
        // The handshake failed on this side, for example because the URL has no password.
        None => ErrorKind::Denied,
    };
    Error::new(kind, describe(&error))
}

fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(reply), _) => reply.message().to_owned(),
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
