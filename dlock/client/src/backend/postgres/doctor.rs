//! The findings of `dlock doctor` for PostgreSQL.

use tokio_postgres::config::SslMode;
use tokio_postgres::types::Type;

use super::connections::Listener;
use super::server::Connection;
use super::tables::{IS_RECORDS, Tables};
use crate::backend::engine::Finding;
use crate::backend::error::Error;
use crate::backend::pool::Connector;

pub(super) async fn diagnose(
    connection: &Connection,
    listener: &Listener,
    tables: &Tables,
) -> Result<Vec<Finding>, Error> {
    Ok(vec![
        storage(connection, tables).await?,
        fencing(connection, tables).await?,
        durability(connection).await?,
        Finding::good("eviction", "PostgreSQL never evicts rows"),
        pooling(connection, listener).await?,
        capacity(connection).await?,
        tls(connection, listener).await?,
    ])
}

async fn storage(connection: &Connection, tables: &Tables) -> Result<Finding, Error> {
    let sql = "
        SELECT string_agg(relname, ', ') FROM pg_class LEFT JOIN pg_sequence ON seqrelid = oid
        WHERE relnamespace = to_regnamespace(quote_ident($1)) AND relname IN ('dlock_records', 'dlock_sessions', 'dlock_versions')
            AND (relpersistence <> 'p' OR row_security_active(oid) OR seqcache > 1)";
    let sets: i64 =
        connection.value(&format!("SELECT count(*) FROM pg_class WHERE {IS_RECORDS}"), &[]).await?;
    Ok(match connection.value::<Option<String>>(sql, &[(&tables.schema, Type::TEXT)]).await? {
        Some(names) => {
            let fact = format!(
                "{names}: UNLOGGED, row security or a sequence cache can give a lock two holders"
            );
            Finding::warning("tables", fact, "restore the definitions in dlock's schema.sql")
        }
        None if sets > 1 => {
            let fact = format!(
                "{sets} schemas have lock tables, and only the clients of {tables} exclude this one"
            );
            Finding::warning("tables", fact, "drop the others unless they serve other applications")
        }
        None if tables.exist => {
            Finding::good("tables", format_args!("the locks are in the schema {tables}"))
        }
        None => Finding::good(
            "tables",
            format_args!("the first lock will create them in the schema {tables}"),
        ),
    })
}

async fn fencing(connection: &Connection, tables: &Tables) -> Result<Finding, Error> {
    let sql = "
        SELECT bool_and(has_table_privilege(oid, privilege)) FROM pg_class, unnest('{SELECT,INSERT,UPDATE}'::text[]) AS privilege
        WHERE relnamespace = to_regnamespace(quote_ident($1)) AND relname = 'dlock_fences'";
    let fact =
        "dlock_fence fails, and tokens of deleted records can repeat after logical replication";
    Ok(match connection.value(sql, &[(&tables.schema, Type::TEXT)]).await? {
        Some(false) => Finding::warning(
            "fencing",
            fact,
            format_args!("grant SELECT, INSERT and UPDATE on {tables}.dlock_fences"),
        ),
        None if tables.exist => {
            Finding::warning("fencing", fact, "run dlock's schema.sql to create dlock_fences")
        }
        _ => Finding::good("fencing", format_args!("the role may call {tables}.dlock_fence")),
    })
}

async fn durability(connection: &Connection) -> Result<Finding, Error> {
    // An ordinary role sees the standbys, but not their states.
    let lacks_standby = "
        SELECT current_setting('synchronous_standby_names') <> ''
            AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IS DISTINCT FROM 'async')";
    Ok(if connection.value(lacks_standby, &[]).await? {
        Finding::error(
            "durability",
            "no synchronous standby is connected; start it, or clear synchronous_standby_names",
        )
    } else if !connection.value("SELECT current_setting('fsync')::bool", &[]).await? {
        Finding::warning("durability", "a power loss can repeat tokens", "set fsync = on")
    } else if connection
        .value("SELECT current_setting('synchronous_standby_names') = ''", &[])
        .await?
    {
        let fact = "locks survive a restart, but a failover can give a lock two holders";
        Finding::warning(
            "durability",
            fact,
            "set synchronous_standby_names if a standby can be promoted",
        )
    } else {
        Finding::good("durability", "every grant waits for a synchronous standby")
    })
}

/// Without a pooler, two connections each keep a server process of their own.
async fn pooling(connection: &Connection, listener: &Listener) -> Result<Finding, Error> {
    let (other, mut processes) = (listener.server.connect().await?, Vec::<i32>::new());
    for connection in [connection, &other, &other, connection] {
        processes.push(connection.value("SELECT pg_backend_pid()", &[]).await?);
    }
    let is_shared = !matches!(processes[..], [a, b, c, d] if a == d && b == c && a != b);
    Ok(match (listener.is_pooled, is_shared) {
        (true, _) => Finding::good("pooling", "the URL declares a pooler, so waiters poll"),
        (false, true) => Finding::warning(
            "pooling",
            "a pooler shares the server's processes, which loses notifications",
            "add pgbouncer=true to the URL",
        ),
        (false, false) => Finding::good(
            "pooling",
            "each client keeps its server process, and receives notifications",
        ),
    })
}

async fn capacity(connection: &Connection) -> Result<Finding, Error> {
    let used: i64 = connection.value("SELECT sum(numbackends) FROM pg_stat_database", &[]).await?;
    let limit: i64 =
        connection.value("SELECT current_setting('max_connections')::bigint", &[]).await?;
    let fact = format!("{used} of {limit} are in use, and each waiting process needs one");
    Ok(match 5 * used > 4 * limit {
        true => Finding::warning("connections", fact, "raise max_connections, or use PgBouncer"),
        false => Finding::good("connections", fact),
    })
}

async fn tls(connection: &Connection, listener: &Listener) -> Result<Finding, Error> {
    let encryption = &listener.server.encryption;
    if listener.server.is_local() {
        return Ok(Finding::good("TLS", "a Unix socket needs none"));
    }
    let sql = "SELECT EXISTS (SELECT FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND ssl)";
    let is_encrypted = encryption.mode == SslMode::Require
        || encryption.mode == SslMode::Prefer && connection.value(sql, &[]).await?;
    Ok(Finding::of_tls(
        is_encrypted.then(|| encryption.verifies_server()),
        "use sslmode=verify-full with sslrootcert",
    ))
}
