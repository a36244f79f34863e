//! Finds or creates the tables. A database has one set of them, whatever the `search_path` of each client is.

use std::fmt;

use tokio_postgres::types::Type;

use super::server::{Connection, column};
use crate::backend::error::{Error, ErrorKind};

pub(super) const SCHEMA: &str = include_str!("schema.sql");

pub(super) const IS_RECORDS: &str =
    "relname = 'dlock_records' AND relkind IN ('r', 'p') AND relpersistence <> 't'";
/// Lists the statements that would grant the missing privileges in the schema `$1`.
const MISSING: &str = "
    SELECT format('GRANT USAGE ON SCHEMA %I TO %I;', $1, current_user) WHERE NOT has_schema_privilege($1, 'USAGE')
    UNION ALL
    SELECT format('GRANT %s ON %I.%I TO %I;', string_agg(privilege, ', '), $1, relname, current_user)
    FROM pg_class, unnest(CASE relkind WHEN 'S' THEN '{USAGE}'::text[] ELSE '{SELECT,INSERT,UPDATE,DELETE}' END) AS privilege
    WHERE relnamespace = quote_ident($1)::regnamespace AND relname IN ('dlock_records', 'dlock_sessions', 'dlock_versions')
        AND NOT CASE relkind WHEN 'S' THEN has_sequence_privilege(oid, privilege) ELSE has_table_privilege(oid, privilege) END
    GROUP BY relname
    UNION ALL
    SELECT format('GRANT EXECUTE ON FUNCTION %I.%I TO %I;', $1, proname, current_user) FROM pg_proc
    WHERE pronamespace = quote_ident($1)::regnamespace AND proname IN ('dlock_write', 'dlock_commit_durably')
        AND NOT has_function_privilege(oid, 'EXECUTE')";
/// Lists the objects that locks need and the schema `$1` lacks.
const DROPPED: &str = "
    SELECT string_agg(name, ', ') FROM (
        SELECT unnest('{dlock_sessions,dlock_versions,dlock_write,dlock_commit_durably}'::name[]) AS name
        EXCEPT SELECT relname FROM pg_class WHERE relnamespace = quote_ident($1)::regnamespace
        EXCEPT SELECT proname FROM pg_proc WHERE pronamespace = quote_ident($1)::regnamespace) AS dropped";
const CREATION_REMEDY: &str =
    "grant CREATE on the schema, or run dlock's schema.sql in a migration";

/// The parameters of the URL that select a schema.
pub(super) struct SchemaHint {
    pub(super) schema: Option<String>,
    pub(super) sets_search_path: bool,
}

/// The location of the tables. `Display` prints the schema as an SQL identifier.
pub(super) struct Tables {
    pub(super) schema: String,
    pub(super) exist: bool,
}

struct Candidate {
    schema: String,
    is_visible: bool,
    /// Whether the owner is this role or an administrator. The client runs the owner's functions with its own rights.
    is_trusted: bool,
}

impl Tables {
    /// Returns the existing tables, or the place for new ones.
    pub(super) async fn find(connection: &Connection, hint: &SchemaHint) -> Result<Self, Error> {
        let sql = format!("
            SELECT nspname::text, pg_table_is_visible(pg_class.oid), rolsuper OR rolname = current_user OR relowner = datdba
            FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace JOIN pg_roles ON pg_roles.oid = relowner
            JOIN pg_database ON datname = current_database()
            WHERE {IS_RECORDS} ORDER BY 1");
        let candidate = |row| {
            Ok(Candidate {
                schema: column(row, 0)?,
                is_visible: column(row, 1)?,
                is_trusted: column(row, 2)?,
            })
        };
        let rows = connection.query(&sql, &[]).await?;
        let found = rows.iter().map(candidate).collect::<Result<Vec<_>, Error>>()?;
        if !found.is_empty() {
            return Ok(Self { schema: choose(&found, hint)?.schema.clone(), exist: true });
        }
        let sql = "SELECT coalesce($1, current_schema()::text, 'public')";
        Ok(Self {
            schema: connection.value(sql, &[(&hint.schema, Type::TEXT)]).await?,
            exist: false,
        })
    }

    /// Creates the tables, unless another client has just created them in any schema.
    pub(super) async fn create(
        &self,
        connection: &Connection,
        hint: &SchemaHint,
    ) -> Result<Self, Error> {
        self.check_permissions(connection).await?;
        let sql = format!("
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
            SET LOCAL synchronous_commit = on;
            SET LOCAL search_path = {self};
            SELECT pg_advisory_xact_lock(1684827243, 0);
            DO $$ BEGIN IF EXISTS (SELECT FROM pg_class WHERE {IS_RECORDS}) THEN RAISE duplicate_table; END IF; END $$;
            {SCHEMA}");
        let created = connection.execute(&sql).await;
        let tables = Self::find(connection, hint).await?;
        if tables.exist { Ok(tables) } else { created.and(Ok(tables)) }
    }

    /// Fails if the role cannot use the tables, or cannot create them if they are missing.
    pub(super) async fn check_permissions(&self, connection: &Connection) -> Result<(), Error> {
        let schema = [(&self.schema as _, Type::TEXT)];
        if !self.exist
            && !connection.value("SELECT has_schema_privilege($1, 'CREATE')", &schema).await?
        {
            let message = format!(
                "the role may not create dlock's tables in the schema {self}; {CREATION_REMEDY}"
            );
            return Err(Error::new(ErrorKind::Denied, message));
        }
        if let Some(names) =
            connection.value::<Option<String>>(DROPPED, &schema).await?.filter(|_| self.exist)
        {
            let message = format!(
                "the schema {self} lacks {names}; stop all clients, and run dlock's schema.sql there"
            );
            return Err(Error::new(ErrorKind::Engine, message));
        }
        let rows = connection.query(MISSING, &schema).await?;
        let grants = rows.iter().map(|row| column(row, 0)).collect::<Result<Vec<String>, _>>()?;
        match grants.is_empty() {
            true => Ok(()),
            false => Err(Error::new(
                ErrorKind::Denied,
                format_args!("the role lacks privileges; run {}", grants.join(" ")),
            )),
        }
    }
}

impl fmt::Display for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.schema.replace('"', "\"\""))
    }
}

fn choose<'a>(found: &'a [Candidate], hint: &SchemaHint) -> Result<&'a Candidate, Error> {
    let is_named = |it: &&Candidate| {
        hint.schema
            .as_ref()
            .map_or(hint.sets_search_path && it.is_visible, |name| *name == it.schema)
    };
    match (found.iter().find(is_named), found) {
        (Some(named), _) => Ok(named),
        (None, [only]) if only.is_visible || only.is_trusted => Ok(only),
        (None, [Candidate { schema, .. }]) => Err(Error::invalid(format_args!(
            "another role keeps this database's locks in the schema {schema:?}; add schema={schema} to the URL to share them"
        ))),
        (None, _) => {
            let schemas = Vec::from_iter(found.iter().map(|it| &it.schema));
            Err(Error::invalid(format_args!(
                "the schemas {schemas:?} have separate lock tables, whose clients do not exclude each other; \
                choose one with schema=NAME in the URL, or drop the others"
            )))
        }
    }
}
