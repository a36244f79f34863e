//! Finds the primary that stores the locks, reviews it, and listens to it.
//!
//! In a cluster, all keys share one hash tag. One primary therefore has all locks and sessions, and sees all subscribers.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};
use std::time::Instant;

use futures_util::StreamExt;
use redis::{RedisConnectionInfo, RedisError, Script};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::connection::{Connection, failure, subscriber};
use super::sentinels::Sentinels;
use super::settings::{Settings, Topology};
use crate::backend::dialer::Address;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::notifier::Notifier;
use crate::backend::pool::{Connector, HEARTBEAT};
use crate::backend::task::{locked, random_id};
use crate::backend::url::split_port;

pub(super) static SESSIONS: LazyLock<Script> =
    LazyLock::new(|| Script::new(include_str!("sessions.lua")));

pub(super) struct Server {
    pub(super) settings: Settings,
    pub(super) notifier: Notifier,
    pub(super) sentinels: Sentinels,
    id: u64,
    /// The prefix of all keys. The first reply shows whether it needs a hash tag.
    prefix: OnceLock<String>,
    /// The latest primary, followed by the other nodes of its cluster.
    known: Mutex<Vec<Address>>,
    /// Ends a subscription that is not on the primary.
    moved: Notify,
}

impl Server {
    pub(super) fn new(settings: Settings) -> Self {
        let (notifier, sentinels, prefix, known, moved) = Default::default();
        Self { settings, notifier, sentinels, id: random_id(), prefix, known, moved }
    }

    pub(super) fn key(&self, name: impl fmt::Display) -> String {
        format!("{}{name}", self.prefix.get().unwrap_or(&self.settings.prefix))
    }

    pub(super) fn own_channel(&self) -> String {
        self.key(format_args!("client:{}", self.id))
    }

    /// Fails if Redis may evict keys, which would free a lock while its holder still relies on it.
    pub(super) async fn refuse_eviction(&self, connection: &Connection) -> Result<(), Error> {
        if self.settings.allows_eviction || !may_evict(connection).await? {
            return Ok(());
        }
        let remedy =
            "set maxmemory-policy to noeviction, or accept the risk with allow_eviction=true";
        Err(Error::new(
            ErrorKind::Unsupported,
            format_args!("the server may evict held locks; {remedy}"),
        ))
    }

    /// Checks the subscription and the eviction policy, on a new connection and then every few seconds.
    pub(super) async fn review(&self, connection: &Connection) -> Result<(), Error> {
        if locked(&connection.reviewed).is_some_and(|at| at.elapsed() < HEARTBEAT) {
            return Ok(());
        }
        // A subscription stays open on a server that has become a replica.
        if let (_, 0) =
            connection.query::<(String, u64)>(("PUBSUB", "NUMSUB", self.own_channel())).await?
        {
            // This connection may be the one that is on a replica.
            self.probe(connection).await.map_err(failure)?;
            self.moved.notify_waiters();
        }
        self.refuse_eviction(connection).await?;
        *locked(&connection.reviewed) = Some(Instant::now());
        Ok(())
    }

    /// Subscribes, and returns a future that delivers notifications until the connection fails or the primary moves.
    pub(super) async fn listen(self: Arc<Self>) -> Result<impl Future<Output = ()>, Error> {
        let (login, primary) = (self.login().await?, self.candidates().remove(0));
        let subscribe = async {
            let mut connection = subscriber(&primary, self.settings.tls.as_ref(), &login).await?;
            for channel in [self.key("topics"), self.own_channel()] {
                connection.subscribe(channel).await.map_err(|it| self.explain(it))?;
            }
            Ok(connection.split())
        };
        let (mut sink, messages) = self.settings.dialer.dial(vec![subscribe]).await?;
        Ok(async move {
            let mut messages = pin!(messages.take_until(self.moved.notified()));
            loop {
                match timeout(HEARTBEAT, messages.next()).await {
                    Ok(Some(message)) => {
                        for &topic in message.get_payload_bytes().as_chunks().0 {
                            self.notifier.notify(u64::from_le_bytes(topic));
                        }
                    }
                    Err(_) if matches!(timeout(HEARTBEAT, sink.ping()).await, Ok(Ok(()))) => {}
                    Ok(None) | Err(_) => return,
                }
            }
        })
    }

    /// Classifies `error`, and adds the required ACL rules to a refused command.
    pub(super) fn explain(&self, error: RedisError) -> Error {
        let all = self.key("*");
        match error.code() {
            None | Some("NOAUTH") => failure(error),
            _ => failure(error).if_denied(&format!(
                "the user needs the rules ~{all} resetchannels &{all} +@all -@dangerous +info"
            )),
        }
    }

    async fn login(&self) -> Result<RedisConnectionInfo, Error> {
        let password = self.settings.dialer.password().await?;
        Ok(password
            .into_iter()
            .fold(self.settings.login.clone(), RedisConnectionInfo::set_password))
    }

    /// Returns the addresses to try, starting with the likeliest primary.
    fn candidates(&self) -> Vec<Address> {
        let known = locked(&self.known);
        let others = self.settings.addresses.iter().filter(|it| !known.contains(it));
        self.sentinels
            .primary()
            .map_or_else(|| known.iter().chain(others).cloned().collect(), |it| vec![it])
    }

    /// Connects to `address`, or to the node to which it redirects.
    async fn connect_to(
        &self,
        address: Address,
        login: &RedisConnectionInfo,
    ) -> Result<Connection, Error> {
        let open = |address| Connection::open(address, self.settings.tls.as_ref(), login);
        let mut connection = open(address).await?;
        let mut probed = self.probe(&connection).await;
        if probed.as_ref().is_err_and(|error| error.code() == Some("CROSSSLOT")) {
            self.prefix.get_or_init(|| format!("{{{}}}", self.settings.prefix));
            probed = self.probe(&connection).await;
        }
        let moved = probed.as_ref().err().filter(|error| error.code() == Some("MOVED"));
        if let Some(owner) =
            moved.and_then(|error| announced(error.redirect_node()?.0, &connection.address))
        {
            connection = open(owner).await?;
            probed = self.probe(&connection).await;
        }
        probed.map_err(|error| self.explain(error))?;
        let has_tag = self.prefix.get_or_init(|| self.settings.prefix.clone()).contains('{');
        let nodes = match self.settings.topology {
            Topology::Cluster => other_nodes(&connection).await?,
            Topology::Single if has_tag => other_nodes(&connection).await.unwrap_or_default(),
            _ => Vec::new(),
        };
        *locked(&self.known) = [connection.address.clone()].into_iter().chain(nodes).collect();
        Ok(connection)
    }

    /// Fails unless the server accepts writes to all keys.
    async fn probe(&self, connection: &Connection) -> Result<(), RedisError> {
        connection
            .invoke(&SESSIONS.key(&["version", "session:0", "session:1"].map(|it| self.key(it))))
            .await
    }
}

impl Connector for Server {
    type Connection = Arc<Connection>;

    async fn connect(&self) -> Result<Arc<Connection>, Error> {
        let login = self.login().await?;
        let attempts =
            Vec::from_iter(self.candidates().into_iter().map(|it| self.connect_to(it, &login)));
        self.settings.dialer.dial(attempts).await.map(Arc::new)
    }

    fn is_current(&self, connection: &Arc<Connection>) -> bool {
        self.sentinels.primary().is_none_or(|primary| primary == connection.address)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Redis at {}", self.candidates()[0])
    }
}

pub(super) async fn may_evict(connection: &Connection) -> Result<bool, Error> {
    let info = connection.query::<String>(("INFO", "memory")).await.map_err(|error| match error
        .is_transient()
    {
        true => error,
        false => {
            let remedy = "allow the command with +info, or skip the check with allow_eviction=true";
            Error::new(
                error.kind(),
                format_args!("cannot read the eviction policy: {error}; {remedy}"),
            )
        }
    })?;
    Ok(!info.lines().any(|line| matches!(line, "maxmemory:0" | "maxmemory_policy:noeviction")))
}

/// Parses the lines `ID IP:PORT@BUS[,HOSTNAME] FLAGS …`.
async fn other_nodes(connection: &Connection) -> Result<Vec<Address>, Error> {
    let nodes: String = connection.query(("CLUSTER", "NODES")).await?;
    let parse = |line: &str| {
        let (address, rest) = line.split(' ').nth(1)?.split_once('@')?;
        let address = announced(address, &connection.address)?;
        let name = rest.split(',').nth(1).filter(|name| !name.is_empty());
        Some(Address { host: name.map_or(address.host, str::to_owned), ..address })
    };
    Ok(nodes.lines().filter(|line| !line.contains("myself")).filter_map(parse).collect())
}

/// Parses an address that the node `sender` has sent. An empty host stands for the sender's.
fn announced(text: &str, sender: &Address) -> Option<Address> {
    let (host, port) = split_port(text).ok()?;
    Some(Address {
        host: if host.is_empty() { &sender.host } else { host }.to_owned(),
        port: port.filter(|&it| it > 0)?,
    })
}
