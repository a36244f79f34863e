//! The `redis://` backend.
//!
//! | key or channel, after the prefix | contents |
//! |---|---|
//! | `record:NAME` | a hash with the fields `version` and `bytes` |
//! | `names` | a sorted set of all record names |
//! | `version` | the greatest version of any deleted record |
//! | `session:ID` | the name of the client's own channel; the key expires with the session |
//! | `topics` | the channel for notifications to all clients |
//! | `client:ID` | the channel for notifications to one client, whose subscription shows that the client is connected |

mod connection;
mod doctor;
mod sentinels;
mod server;
mod settings;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use connection::{Connection, failure};
use redis::Script;
use server::{SESSIONS, Server};
use settings::Settings;

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::{Error, ErrorKind};
use super::notifier::Notifier;
use super::options::ConnectOptions;
use super::pool::{Background, Pool, on_runtime, subscribe};
use super::task::random_id;
use super::url::Url;

static WRITE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("redis/write.lua")));
static PERMISSIONS: LazyLock<Script> =
    LazyLock::new(|| Script::new(include_str!("redis/permissions.lua")));

/// The interval at which the client asks the Sentinels for the primary.
const SENTINEL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which one attempt waits for the replicas.
const REPLICAS_MILLIS: u32 = 1_000;

pub(super) struct Redis {
    server: Arc<Server>,
    writes: Arc<Pool<Server>>,
    /// The connections for reads and sessions, so that renewals do not queue behind writes.
    reads: Arc<Pool<Server>>,
    _tasks: [Background; 2],
}

impl Redis {
    pub(super) async fn open(url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        let server = Arc::new(Server::new(Settings::parse(url, options)?));
        let follower = on_runtime(follow_sentinels(Arc::clone(&server))).await?;
        let [writes, reads] = [8, 2].map(|size| Pool::new(&server, &server.notifier, size));
        // The first connection finds the primary and the prefix, which the subscription needs.
        let (own, grants) = (Arc::clone(&server), !options.creates_nothing);
        reads.run(move |it| async move { if grants { own.refuse_eviction(&it).await } else { Ok(()) } }).await?;
        let subscription =
            subscribe(Arc::clone(&server), server.notifier.clone(), Server::listen).await?;
        Ok(Self { server, writes, reads, _tasks: [follower, subscription] })
    }

    fn record(&self, name: &str) -> String {
        self.server.key(format_args!("record:{name}"))
    }

    fn session(&self, id: u64) -> String {
        self.server.key(format_args!("session:{id}"))
    }
}

async fn follow_sentinels(server: Arc<Server>) -> Result<Background, Error> {
    server.sentinels.refresh(&server.settings).await?;
    Ok(Background::spawn(async move {
        while let Some(before) = server.sentinels.primary() {
            tokio::time::sleep(SENTINEL_INTERVAL).await;
            if server.sentinels.refresh(&server.settings).await.is_ok()
                && server.sentinels.primary() != Some(before)
            {
                server.notifier.reconnected();
            }
        }
    }))
}

/// Waits until `replicas` have received all earlier writes of `connection`.
async fn replicate(connection: &Connection, replicas: u16) -> Result<(), Error> {
    if replicas == 0 {
        return Ok(());
    }
    match connection.query::<u16>(("WAIT", replicas, REPLICAS_MILLIS)).await? {
        count if count >= replicas => Ok(()),
        // The server may have been deposed, so the retry uses a new connection.
        count => Err(Error::new(
            ErrorKind::Unavailable,
            format_args!("only {count} of {replicas} replicas acknowledged the write"),
        )),
    }
}

impl Engine for Redis {
    fn diagnose(&self) -> Call<Vec<Finding>> {
        let server = Arc::clone(&self.server);
        self.reads.run(|connection| async move { Ok(doctor::diagnose(&server, &connection).await) })
    }
}

impl Backend for Redis {
    fn durability(&self) -> Durability {
        Durability::BestEffort
    }

    fn notifier(&self) -> &Notifier {
        &self.server.notifier
    }

    fn check_permissions(&self) -> Call<()> {
        let server = Arc::clone(&self.server);
        let mut script = PERMISSIONS.key((self.record(""), self.session(0), server.key("names")));
        script.arg(server.own_channel());
        self.reads.run(|it| async move {
            it.invoke(&script).await.map_err(|error| server.explain(error))
        })
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let mut pipeline = redis::pipe();
        for name in names {
            pipeline.cmd("HMGET").arg(self.record(&name)).arg("version").arg("bytes");
        }
        self.reads.run(|connection| async move {
            let records: Vec<(Option<u64>, Vec<u8>)> =
                pipeline.query_async(&mut connection.commands.clone()).await.map_err(failure)?;
            Ok(records
                .into_iter()
                .map(|(version, bytes)| Stored::new(version.unwrap_or(0), bytes))
                .collect())
        })
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let recipients = || writes.iter().flat_map(|write| &write.recipients);
        let common = topics.into_iter().filter(|&topic| recipients().all(|it| it.0 != topic));
        let server = Arc::clone(&self.server);
        let mut script = WRITE.key((server.key("version"), server.key("names")));
        script.arg(server.key("topics")).arg(Vec::from_iter(common.flat_map(u64::to_le_bytes)));
        for Write { name, expected, bytes, .. } in &writes {
            script.key(self.record(name)).arg(name).arg(expected).arg(bytes);
        }
        for &(topic, session) in recipients() {
            script.key(self.session(session)).arg(&topic.to_le_bytes());
        }
        script.arg(writes.len());
        let may_grant = writes.iter().any(|write| !write.holders.is_empty());
        self.writes.run(move |connection| async move {
            if may_grant {
                server.review(&connection).await?;
            }
            let version: Option<u64> = connection.invoke(&script).await.map_err(failure)?;
            if may_grant && version.is_some() {
                replicate(&connection, server.settings.replicas).await?;
            }
            Ok(version)
        })
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let command =
            ("ZRANGEBYLEX", self.server.key("names"), format!("({after}"), "+", "LIMIT", 0, limit);
        self.reads.run(|connection| async move { connection.query(command).await })
    }

    /// The session reaches the replicas before any grant that refers to it.
    fn open_session(&self, ttl: Duration) -> Call<u64> {
        let id = random_id();
        let command = ("SET", self.session(id), self.server.own_channel(), "PX", millis(ttl));
        self.reads
            .run(move |connection| async move { connection.query(command).await.map(|()| id) })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        let (command, replicas) =
            (("PEXPIRE", self.session(id), millis(ttl)), self.server.settings.replicas);
        self.reads.run(move |connection| async move {
            let is_open = connection.query(command).await?;
            replicate(&connection, replicas).await.and(Ok(is_open))
        })
    }

    fn close_session(&self, id: u64) -> Call<()> {
        let command = ("DEL", self.session(id));
        self.reads.run(|connection| async move { connection.query(command).await })
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        let server = Arc::clone(&self.server);
        let mut script = SESSIONS.key(server.key("version"));
        for id in ids {
            script.key(self.session(id));
        }
        let status = |(millis, subscribers): (i64, u64)| {
            SessionStatus::new(
                Duration::from_millis(millis.try_into().unwrap_or(0)),
                subscribers > 0,
            )
        };
        self.reads.run(move |connection| async move {
            server.review(&connection).await?;
            let statuses: Vec<Option<_>> = connection.invoke(&script).await.map_err(failure)?;
            // A missing key proves an expiry only if the server cannot have evicted it.
            if statuses.contains(&None) {
                server.refuse_eviction(&connection).await?;
            }
            Ok(statuses.into_iter().map(|it| it.map(status)).collect())
        })
    }
}

/// Rounds up, and allows for Redis truncating its clock to milliseconds.
fn millis(ttl: Duration) -> u128 {
    ttl.as_millis() + 2
}
