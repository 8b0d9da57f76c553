//! Options of a sink as settings of its transactions. Those of a connection would not pass a pooler.

use scatterhoard_pending::Value;
use sqlx::{PgConnection, PgPool, Postgres, Row as _};

use super::{own_schema, query};
use crate::sql::catalog::Catalog;
use crate::sql::dialect::Dialect as _;
use crate::sql::render::Rendered;
use crate::sql::statement_error::message;
use crate::{Reason, SqlOptions};

/// Checks the options, and returns an empty catalog with their statements.
pub(super) async fn catalog(pool: &PgPool, options: SqlOptions) -> Result<Catalog, Reason> {
    const HAS_SCHEMA: &str = "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)";
    if options.has_sqlite_times {
        return Err("SQLite's format of times is not an option for PostgreSQL".into());
    }
    let mut catalog = Catalog::default();
    let mut transaction = pool.begin().await?;
    let place = own_schema::Place::find(&mut transaction).await?;
    if place.is_named || options.schema.is_some() {
        catalog.own_prefix = place.prefix;
    }
    if let Some(schema) = &options.schema {
        if !fetch_one(&mut transaction, HAS_SCHEMA, &[schema]).await?.try_get::<bool, _>(0)? {
            return Err(format!("the database has no schema {schema:?}").into());
        }
        catalog.settings += &format!(
            "; SELECT set_config('search_path', concat_ws(',', {}, NULLIF(current_setting('search_path'), '')), true)",
            literal(&Postgres::quoted(schema))
        );
    }
    if options.is_row_security_off {
        catalog.write_settings += "; SET LOCAL row_security = off";
    }
    if let Some(zone) = &options.time_zone {
        // PostgreSQL reads `+08:00` and `UTC+8` as POSIX does: west of Greenwich.
        if zone.contains(['+', '-']) && !zone.contains('/') {
            return Err(format!("the time zone {zone:?} is no name like Europe/Berlin").into());
        }
        catalog.settings += &format!("; SET LOCAL TIME ZONE {}", literal(zone));
    }
    Postgres::execute_text(&mut transaction, &catalog.settings).await.map_err(|it| message(&it))?;
    Ok(Catalog { options, ..catalog })
}

pub(super) async fn fetch_one(
    connection: &mut PgConnection,
    sql: &str,
    texts: &[&str],
) -> Result<sqlx::postgres::PgRow, sqlx::Error> {
    let values: Vec<_> = texts.iter().map(|&text| Value::from(text)).collect();
    query(Rendered { sql: sql.to_owned(), values: values.iter().collect() })?
        .fetch_one(connection)
        .await
}

/// With `E`, the meaning of a backslash does not depend on the server's settings.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
