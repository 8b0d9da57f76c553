//! Keeps the tables of a new installation out of `public`, where tools for migrations drop the tables that they do not know.
//!
//! Views keep their names in `public`, for the queries that read a receipt, for grants, and for workers of release 0.1.5. If a
//! tool drops the views, such a worker would create a second set of receipts. A type with the name of its first table stops it.
//! Rejected: adding the schema to the search path of the database, which needs its owner, and reaches no open session.

use sqlx::{PgConnection, PgPool, Postgres, Row as _};
use tracing::warn;

use super::settings::fetch_one;
use crate::sql::dialect::Dialect as _;
use crate::sql::migrations::{MIGRATIONS_TABLE, lock};

/// Not `scatterhoard`: a role of that name would create its own tables there.
const SCHEMA: &str = "scatterhoard_writes";

/// The location of the tables for the current role.
pub(super) struct Place {
    /// A schema and a dot; empty if the tables do not exist.
    pub(super) prefix: String,
    /// True if the search path does not lead there.
    pub(super) is_named: bool,
    /// True for an installation in the own schema, even if a part of it was dropped.
    is_own: bool,
    /// True if no table of an installation is in the way of the own schema, and `public` is the schema that it replaces.
    is_vacant: bool,
    has_tables: bool,
    has_views: bool,
}

impl Place {
    /// A role without rights for the tables may have them for the views. A role without `public` in its search path belongs
    /// to another application, and has other receipts.
    pub(super) async fn find(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        const SELECT: &str = "WITH tables AS (SELECT pg_class.oid, relname, relkind, relnamespace, nspname = $1 AS is_own \
            FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
            WHERE relname IN ('scatterhoard_batches', 'scatterhoard_replays', 'scatterhoard_migrations') \
            AND (nspname = $1 AND 'public' = ANY (current_schemas(false)) OR pg_table_is_visible(pg_class.oid))) \
            SELECT concat((SELECT relnamespace::regnamespace || '.' FROM tables WHERE relname = 'scatterhoard_batches' \
              ORDER BY NOT is_own AND relkind <> 'v' DESC, \
              is_own AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'UPDATE') DESC, is_own LIMIT 1)), \
            count(*) FILTER (WHERE is_own), count(*) FILTER (WHERE relkind = 'v'), \
            count(*) FILTER (WHERE NOT is_own AND relkind <> 'v'), current_schema() IS NOT DISTINCT FROM 'public', \
            EXISTS (SELECT FROM pg_type WHERE typname = 'scatterhoard_migrations' AND typtype = 'd' AND pg_type_is_visible(oid)) \
            FROM tables";
        let row = fetch_one(connection, SELECT, &[SCHEMA]).await?;
        let prefix: String = row.try_get(0)?;
        let own_count: i64 = row.try_get(1)?;
        let has_other_tables = row.try_get::<i64, _>(3)? > 0;
        Ok(Self {
            is_named: prefix.strip_suffix('.') == Some(SCHEMA),
            prefix,
            is_own: !has_other_tables && (own_count > 0 || row.try_get(5)?),
            is_vacant: !has_other_tables && row.try_get(4)?,
            has_tables: own_count == 2,
            has_views: row.try_get::<i64, _>(2)? == 2,
        })
    }

    fn needs_objects(&self) -> bool {
        (self.is_own || self.is_vacant) && !(self.has_tables && self.has_views)
    }
}

/// Creates the objects that are missing, if this role may do so. Returns true if the installation is in the own schema.
pub(super) async fn install(pool: &PgPool) -> Result<bool, sqlx::Error> {
    let place = Place::find(&mut *pool.begin().await?).await?;
    if !place.needs_objects() {
        return Ok(place.is_own);
    }
    let mut transaction = lock(pool).await?;
    let before = Place::find(&mut transaction).await?;
    if before.needs_objects() {
        Postgres::execute_text(&mut transaction, &script()).await?;
    }
    let after = Place::find(&mut transaction).await?;
    transaction.commit().await?;
    if before.is_own && !before.has_tables {
        let outcome = if after.has_tables {
            "is created again; its rows are lost".to_owned()
        } else {
            format!("cannot be created again without the right CREATE on {SCHEMA} and public")
        };
        warn!("scatterhoard_batches or scatterhoard_replays was dropped, and {outcome}");
    }
    Ok(after.is_own)
}

/// The tables have no data of the application. All may read them, or `pg_dump` would fail for the role of a backup.
fn script() -> String {
    let objects = Postgres::MIGRATIONS.map(|it| {
        let name = it.table;
        let table = format!("{SCHEMA}.{name}");
        let create = it.sql.replacen(name, &table, 1);
        format!(
            "IF to_regclass('{table}') IS NULL THEN {create}; GRANT SELECT ON {table} TO PUBLIC; END IF;
            IF to_regclass('{name}') IS NULL THEN CREATE VIEW {name} AS TABLE {table}; GRANT SELECT ON {name} TO PUBLIC; END IF;"
        )
    });
    format!(
        "DO $$ BEGIN
        IF to_regnamespace('{SCHEMA}') IS NULL THEN CREATE SCHEMA {SCHEMA}; GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC; END IF;
        {}
        IF to_regtype('{MIGRATIONS_TABLE}') IS NULL THEN CREATE DOMAIN {MIGRATIONS_TABLE} AS boolean; END IF;
        EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN NULL;
        END $$",
        objects.concat()
    )
}
