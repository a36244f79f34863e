//! The findings of `dlock doctor` for Redis.

use super::connection::Connection;
use super::server::{Server, may_evict};
use crate::backend::engine::Finding;
use crate::backend::tls::client::Check;

pub(super) async fn diagnose(server: &Server, connection: &Connection) -> Vec<Finding> {
    let is_verified = server.settings.tls.as_ref().map(|tls| tls.check == Check::Name);
    vec![
        durability(connection).await,
        failover(connection, server.settings.replicas.into()).await,
        eviction(server, connection).await,
        Finding::of_tls(is_verified, "use rediss://, with sslrootcert for a private authority"),
    ]
}

/// Returns a number from `INFO`, unless the user may not read it.
async fn info(connection: &Connection, field: &str) -> Option<u64> {
    let info: String = connection.query("INFO").await.ok()?;
    info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
}

async fn durability(connection: &Connection) -> Finding {
    let setting =
        |name| async move { connection.query::<(String, String)>(("CONFIG", "GET", name)).await };
    let remedy =
        "run Redis with appendonly yes, appendfsync always and no-appendfsync-on-rewrite no";
    for (name, safe) in
        [("appendonly", "yes"), ("appendfsync", "always"), ("no-appendfsync-on-rewrite", "no")]
    {
        match setting(name).await {
            Ok((_, value)) if value == safe => {}
            Ok(_) => {
                return Finding::warning(
                    "durability",
                    "a crash can give a lock two holders",
                    remedy,
                );
            }
            Err(_) => {
                return Finding::warning(
                    "durability",
                    "this user may not read the settings",
                    remedy,
                );
            }
        }
    }
    Finding::good("durability", "every write is synced")
}

async fn failover(connection: &Connection, awaited: u64) -> Finding {
    match info(connection, "connected_slaves").await {
        None => Finding::warning(
            "failover",
            "this user may not list the replicas",
            "allow the command with +info",
        ),
        Some(count) if count < awaited => Finding::error(
            "failover",
            format_args!(
                "the URL has replicas={awaited}, but {count} are connected; start the others, or lower the number"
            ),
        ),
        Some(0) => Finding::good("failover", "the server has no replica that could take over"),
        Some(count) if count == awaited => {
            Finding::good("failover", "every grant waits for all connected replicas")
        }
        Some(count) => Finding::warning(
            "failover",
            "a lagging replica can take over and give a lock two holders",
            format_args!(
                "add replicas={count} to the URL, if locks may stop while a replica is missing"
            ),
        ),
    }
}

async fn eviction(server: &Server, connection: &Connection) -> Finding {
    let (used, limit) =
        (info(connection, "used_memory").await, info(connection, "maxmemory").await);
    match (server.refuse_eviction(connection).await, may_evict(connection).await) {
        (Err(error), _) => Finding::error("eviction", error),
        (Ok(()), Ok(false)) if limit > Some(0) && used >= limit => {
            Finding::error("eviction", "the server is full; raise maxmemory, or delete keys")
        }
        (Ok(()), Ok(false)) => Finding::good("eviction", "the server never evicts keys"),
        (Ok(()), _) => Finding::warning(
            "eviction",
            "the server may evict held locks",
            "set maxmemory-policy to noeviction",
        ),
    }
}
