//! Connects to a member of an etcd cluster, listens for notifications, and classifies errors.

use std::fmt;
use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use futures_util::future::select_ok;
use tonic::Code;

use crate::backend::dialer::{Address, Dialer};
use crate::backend::error::{Error, ErrorKind, with_causes};
use crate::backend::notifier::Notifier;
use crate::backend::options;
use crate::backend::pool::{Connector, in_time};
use crate::backend::task::{REQUEST_TIMEOUT, random_channel};
use crate::backend::tls::files::TlsFiles;
use crate::backend::tls::install_provider;
use crate::backend::url::{Parts, Url};

const DEFAULT_PORT: u16 = 2379;
/// By default, etcd closes a connection that sends pings more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Members {
    pub(super) notifier: Notifier,
    pub(super) channel: NonZeroU8,
    pub(super) addresses: Vec<Address>,
    pub(super) tls: Option<TlsFiles>,
    dialer: Dialer,
    user: String,
    password: String,
    prefix: String,
}

impl Members {
    pub(super) fn parse(mut url: Url, options: &options::ConnectOptions) -> Result<Self, Error> {
        let prefix = url.take("prefix").unwrap_or_else(|| "dlock/".to_owned());
        let tls = (url.scheme == "etcds").then(|| TlsFiles::take(&mut url)).transpose()?;
        let dialer = Dialer::take(&mut url, options)?;
        url.refuse_other_parameters()?;
        if url.location.trim_matches('/').contains('/') {
            return Err(Error::invalid(
                "an etcd URL has no path; write etcd://HOST:PORT,HOST:PORT?prefix=PREFIX",
            ));
        }
        let Parts { user, password, hosts, .. } = url.parts()?;
        if user.is_empty() && (!password.is_empty() || options.password.is_some()) {
            return Err(Error::invalid("a password for etcd needs a user in the URL"));
        }
        let (addresses, notifier) = (Address::list(hosts, DEFAULT_PORT)?, Notifier::default());
        Ok(Self {
            notifier,
            channel: random_channel(),
            addresses,
            tls,
            dialer,
            user,
            password,
            prefix,
        })
    }

    pub(super) fn key(&self, name: impl fmt::Display) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Returns the key that notifies the clients of `channel`, or all clients.
    pub(super) fn topics(&self, channel: Option<NonZeroU8>) -> String {
        channel.map_or_else(|| self.key("topics"), |it| self.key(format_args!("topics/{it}")))
    }

    /// Classifies `error`, and adds the remedy for a missing permission.
    pub(super) fn explain(&self, error: etcd_client::Error) -> Error {
        let remedy =
            format!("run `etcdctl role grant-permission ROLE readwrite --prefix {}`", self.prefix);
        match &error {
            etcd_client::Error::GRpcStatus(it) if it.code() == Code::PermissionDenied => {
                failure(error).if_denied(&remedy)
            }
            _ => failure(error),
        }
    }

    /// Starts a watch, and returns a future that delivers notifications until the connection fails.
    pub(super) async fn listen(self: Arc<Self>) -> Result<impl Future<Output = ()>, Error> {
        let mut client = self.connect().await?;
        let mut watch = in_time(async {
            let mut watch = client.watch(self.topics(None), None).await.map_err(failure)?;
            watch.watch(self.topics(Some(self.channel)), None).await.map_err(failure)?;
            // The client checks its locks after it has subscribed, so earlier events are irrelevant.
            let mut created = 0;
            while created < 2 {
                match watch.message().await.map_err(failure)? {
                    Some(response) if !response.canceled() => {
                        created += u8::from(response.created());
                    }
                    _ => return Err(Error::new(ErrorKind::Unavailable, "the watch was cancelled")),
                }
            }
            Ok(watch)
        })
        .await?;
        Ok(async move {
            let _client = client;
            while let Ok(Some(response)) = watch.message().await
                && !response.canceled()
            {
                let values = response.events().iter().filter_map(|event| event.kv());
                for &topic in values.flat_map(|topics| topics.value().as_chunks().0) {
                    self.notifier.notify(u64::from_le_bytes(topic));
                }
            }
        })
    }

    async fn connect_to(&self, address: &Address, password: &str) -> Result<Client, Error> {
        // Without a leader, a member refuses requests and ends watches, so that the client moves to another member.
        let mut options = ConnectOptions::new()
            .with_require_leader(true)
            .with_keep_alive(PING_INTERVAL, REQUEST_TIMEOUT)
            .with_keep_alive_while_idle(false);
        if let Some(files) = &self.tls {
            options = options.with_tls(tls_options(files));
        }
        if !self.user.is_empty() {
            options = options.with_user(&self.user, password);
        }
        let mut client =
            Client::connect([address.to_string()], Some(options)).await.map_err(failure)?;
        // A linearizable read shows that the member reaches a majority, and that the user may access the prefix.
        client
            .get(self.topics(Some(self.channel)), None)
            .await
            .map_err(|error| self.explain(error))?;
        Ok(client)
    }
}

impl Connector for Members {
    type Connection = Client;

    /// Uses the member that replies first. The client crate's own load balancer keeps using a member that hangs.
    async fn connect(&self) -> Result<Client, Error> {
        let password = self.dialer.password().await?.unwrap_or_else(|| self.password.clone());
        let dial = |it| Box::pin(self.dialer.dial(vec![self.connect_to(it, &password)]));
        Ok(select_ok(Vec::from_iter(self.addresses.iter().map(dial))).await?.0)
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "etcd at {}",
            Vec::from_iter(self.addresses.iter().map(Address::to_string)).join(",")
        )
    }
}

fn tls_options(TlsFiles { roots, identity }: &TlsFiles) -> TlsOptions {
    install_provider();
    let options = match roots {
        Some(roots) => {
            TlsOptions::new().ca_certificate(Certificate::from_pem(&roots.current().text))
        }
        None => TlsOptions::new().with_native_roots(),
    };
    match identity {
        Some((chain, key)) => {
            options.identity(Identity::from_pem(&chain.current().text, &key.current().text))
        }
        None => options,
    }
}

pub(super) fn failure(error: etcd_client::Error) -> Error {
    use etcd_client::Error::{GRpcStatus, InvalidArgs, InvalidUri, TransportError};
    let status = match error {
        GRpcStatus(status) => status,
        // Connections open lazily, so a transport error comes from the configuration.
        TransportError(error) => return Error::invalid(with_causes(&error)),
        InvalidArgs(_) | InvalidUri(_) => return Error::invalid(error),
        _ => return Error::new(ErrorKind::Unavailable, error),
    };
    let cause = std::error::Error::source(&status);
    let text = cause.map_or_else(|| status.message().to_owned(), with_causes);
    let mentions = |words: &[&str]| words.iter().any(|words| text.to_lowercase().contains(words));
    let kind = match status.code() {
        // A new connection replaces an outdated token.
        _ if mentions(&["invalid auth token", "auth store is old", "too many requests"]) => {
            ErrorKind::Unavailable
        }
        _ if mentions(&["certificate", "authentication", "user name is empty"]) => {
            ErrorKind::Denied
        }
        Code::PermissionDenied | Code::Unauthenticated => ErrorKind::Denied,
        Code::InvalidArgument
        | Code::OutOfRange
        | Code::ResourceExhausted
        | Code::Unimplemented
        | Code::DataLoss => ErrorKind::Engine,
        _ => ErrorKind::Unavailable,
    };
    Error::new(kind, text)
}
