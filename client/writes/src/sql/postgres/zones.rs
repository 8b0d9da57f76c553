//! Keeps `now()` from giving a column without a zone another time than it does in the sessions of the application.
//!
//! The sessions of sqlx use UTC. Rejected: adopting the zone of the database, because Django, Rails and Prisma ignore it, too.

use std::sync::Arc;

use sqlx::{PgConnection, Postgres, Row as _};

use super::settings::fetch_one;
use crate::sql::catalog::{Catalog, ColumnType, Table};
use crate::sql::dialect::Dialect as _;

/// The zone of a session hides the configured one. Few roles may read the files, but initdb gives the log the same zone.
const ZONE: &str = "SELECT zone, EXISTS (SELECT FROM unnest(ARRAY[now(), now() + '6 months']) AS time \
    WHERE time AT TIME ZONE zone <> time::timestamp) FROM COALESCE(\
    (SELECT split_part(setting, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setting ILIKE 'timezone=%' \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    AND setrole IN (0, quote_ident(session_user)::regrole) ORDER BY setrole DESC, setdatabase DESC LIMIT 1), \
    NULLIF($1, ''), current_setting('log_timezone')) AS zone";
const MAY_READ_FILES: &str = "SELECT has_table_privilege('pg_file_settings', 'SELECT') \
    AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";
const ZONE_IN_FILES: &str =
    "SELECT concat(max(setting)) FROM pg_file_settings WHERE name ILIKE 'timezone' AND applied";

/// Adds the refusals of a table.
pub(super) async fn check_table(
    connection: &mut PgConnection,
    catalog: &Catalog,
    table: &mut Table,
) -> Result<(), sqlx::Error> {
    let has_column = |test| table.columns.values().any(test);
    let has_default = has_column(ColumnType::has_local_default as fn(&_) -> _);
    // A trigger may set the time of the last change.
    let has_trigger = table.can_skip_updates && has_column(ColumnType::is_local);
    if (has_default || has_trigger)
        && let Some(zone) = &*other_zone(connection, catalog).await?
    {
        let refusal = format!(
            "the database has the time zone {zone}, but now() in the defaults or triggers of table {} would be in UTC; give \
             --time-zone (SqlOptions::time_zone) the zone of your timestamp columns: {zone}, or UTC for Django, Rails and Prisma",
            table.name
        );
        table.refusal = has_trigger.then(|| refusal.clone());
        table.zone_refusal = Some(refusal);
    }
    Ok(())
}

/// Returns the zone of the database, unless the sessions have the same times, or the user has named a zone.
pub(super) async fn other_zone(
    connection: &mut PgConnection,
    catalog: &Catalog,
) -> Result<Arc<Option<String>>, sqlx::Error> {
    if let Some(known) = catalog.other_zone.get("") {
        return Ok(known);
    }
    let mut zone = None;
    if catalog.options.time_zone.is_none() {
        Postgres::execute_text(connection, "SAVEPOINT scatterhoard_zone").await?;
        // The role may lack the right to read the settings.
        zone = read_zone(connection).await.unwrap_or_default();
        Postgres::execute_text(
            connection,
            "ROLLBACK TO scatterhoard_zone; RELEASE scatterhoard_zone",
        )
        .await?;
    }
    Ok(catalog.other_zone.insert("", zone))
}

async fn read_zone(connection: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
    let in_files: String = match fetch_one(connection, MAY_READ_FILES, &[]).await?.try_get(0)? {
        true => fetch_one(connection, ZONE_IN_FILES, &[]).await?.try_get(0)?,
        false => String::new(),
    };
    let row = fetch_one(connection, ZONE, &[&in_files]).await?;
    Ok(row.try_get::<bool, _>(1)?.then_some(row.try_get(0)?))
}
