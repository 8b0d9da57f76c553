//! Types of columns and parameters, from the catalog of PostgreSQL.

use std::hash::{BuildHasher as _, RandomState};

use scatterhoard_pending::Value;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Postgres, Row as _};

use super::query;
use crate::sql::catalog::{ColumnType, Kind, Table, quoted_table};
use crate::sql::dialect::Dialect as _;
use crate::sql::render::{Rendered, render};
use crate::sql::statement_error::StatementError;

/// Added to each length and precision in the catalog.
const MODIFIER_OFFSET: i32 = 4;

/// Returns the rows of `source`, which has the columns `name`, `type`, `modifier` and further ones. They get the type that
/// remains without domains and arrays: `base`, `base_modifier`, `is_array`.
async fn with_base_types(
    connection: &mut PgConnection,
    source: &str,
    value: Value,
) -> Result<Vec<PgRow>, sqlx::Error> {
    let sql = format!(
        "WITH RECURSIVE source AS ({source}), steps (name, type, modifier, is_array, depth) AS ( \
         SELECT name, type, modifier, false, 0 FROM source UNION ALL \
         SELECT name, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, \
         CASE typtype WHEN 'd' THEN typtypmod ELSE modifier END, is_array OR typtype <> 'd', \
         depth + 1 FROM steps JOIN pg_type ON pg_type.oid = type \
         WHERE typtype = 'd' OR typinput = 'array_in'::regproc AND NOT is_array) \
         SELECT DISTINCT ON (name) source.*, format_type(steps.type, -1) AS base, \
         steps.modifier AS base_modifier, is_array, \
         format_type(source.type, source.modifier) AS declared \
         FROM source JOIN steps USING (name) ORDER BY name, depth DESC"
    );
    query(Rendered { sql, values: vec![&value] })?.fetch_all(connection).await
}

pub(super) async fn table(connection: &mut PgConnection, name: &str) -> Result<Table, sqlx::Error> {
    // The lowest bit of `tgtype`: for each row.
    const COLUMNS: &str = "SELECT attname::text AS name, atttypid AS type, atttypmod AS modifier, \
        attidentity = 'a' AS is_identity, \
        EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1::regclass AND attnum = ANY (confkey) \
        AND confupdtype IN ('c', 'n', 'd')) AS has_update_cascades, \
        (SELECT relkind NOT IN ('r', 'p') OR relhasrules FROM pg_class WHERE oid = $1::regclass) \
        OR EXISTS (SELECT FROM pg_trigger WHERE NOT tgisinternal AND tgtype & 1 = 1 AND tgrelid IN \
        (SELECT $1::regclass UNION SELECT relid FROM pg_partition_tree($1::regclass))) AS has_triggers, \
        EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1::regclass \
        AND confdeltype IN ('c', 'n', 'd')) AS has_cascades \
        FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped";
    let mut table = Table {
        name: quoted_table(name),
        columns: std::collections::HashMap::new(),
        other_columns: None,
        has_triggers: false,
        has_cascades: false,
    };
    for row in with_base_types(connection, COLUMNS, table.name.as_str().into()).await? {
        table.has_triggers = row.try_get("has_triggers")?;
        table.has_cascades = row.try_get("has_cascades")?;
        let column = ColumnType {
            is_identity: row.try_get("is_identity")?,
            has_cascades: row.try_get("has_update_cascades")?,
            ..column_type(&row)?
        };
        table.columns.insert(row.try_get("name")?, column);
    }
    Ok(table)
}

fn column_type(row: &PgRow) -> Result<ColumnType, sqlx::Error> {
    let (base, is_array): (&str, bool) = (row.try_get("base")?, row.try_get("is_array")?);
    let kind = kind(base, row.try_get("base_modifier")?);
    let cast = match kind {
        _ if is_array => format!("{base}[]"),
        // The widest types: a key out of the column's range matches no row, and a widened column gets all digits.
        Kind::Integer => "bigint".to_owned(),
        Kind::Real => "double precision".to_owned(),
        _ => base.to_owned(),
    };
    let declared = row.try_get("declared")?;
    Ok(ColumnType { kind, is_array, declared, cast: Some(cast), ..ColumnType::default() })
}

fn kind(name: &str, modifier: i32) -> Kind {
    let length = usize::try_from(modifier - MODIFIER_OFFSET).ok();
    match name {
        "boolean" => Kind::Bool,
        "smallint" | "integer" | "bigint" => Kind::Integer,
        "real" => Kind::Real,
        "double precision" => Kind::Double,
        // The scale is in the lowest 11 bits, with a sign.
        "numeric" => Kind::Numeric(length.map(|bits| ((bits & 0x7ff) ^ 0x400) as i64 - 0x400)),
        "text" | "character varying" => Kind::Text(length),
        "bpchar" => Kind::PaddedText(length),
        "bytea" => Kind::Bytes,
        "json" | "jsonb" => Kind::Json,
        "date" => Kind::Date,
        "timestamp without time zone" => Kind::LocalTimestamp,
        "timestamp with time zone" => Kind::Timestamp,
        _ => Kind::Other,
    }
}

/// Texts and documents keep their types if the statement is valid with them: some functions, such as `to_jsonb`, need a type.
/// Otherwise PostgreSQL infers the types, as it does for literals.
pub(super) async fn with_parameter_types(
    connection: &mut PgConnection,
    sql: &str,
    values: &[Value],
) -> Result<Option<String>, StatementError> {
    let is_text = |value: &Value| matches!(value, Value::Text(_) | Value::Json(_));
    let rendered = |placeholder: &dyn Fn(usize) -> String| {
        let rendered = render(sql, values, |number, value| match is_text(value) {
            true => Some(placeholder(number)),
            false => Postgres::placeholder(number, value),
        });
        rendered.map(|rendered| rendered.sql).map_err(StatementError::Rejected)
    };
    let typed = render(sql, values, Postgres::placeholder).map_err(StatementError::Rejected)?.sql;
    let untyped = rendered(&|number| format!("${number}"))?;
    if typed == untyped || parameter_types(connection, &typed).await?.is_some() {
        return Ok(None);
    }
    let Some(types) = parameter_types(connection, &untyped).await? else { return Ok(None) };
    let cast = |number: usize| types.get(number - 1).map_or("text", String::as_str);
    rendered(&|number| format!("${number}::text::{}", cast(number))).map(Some)
}

/// Returns the types of the parameters, without executing the statement; `None` if it cannot be prepared.
async fn parameter_types(
    connection: &mut PgConnection,
    sql: &str,
) -> Result<Option<Vec<String>>, StatementError> {
    const PARAMETERS: &str = "SELECT number AS name, type::oid, -1 AS modifier \
        FROM pg_prepared_statements AS prepared, \
        unnest(parameter_types) WITH ORDINALITY AS parameter (type, number) \
        WHERE prepared.name = $1";
    let error = StatementError::new::<Postgres>;
    // A rollback does not remove a prepared statement, so one that an error leaves must not have the next name.
    let name = format!("scatterhoard_{:x}", RandomState::new().hash_one(()));
    Postgres::execute_text(connection, "SAVEPOINT scatterhoard_types").await.map_err(error)?;
    // Not with `execute_text`, which would execute a second statement in the text.
    let prepare = Rendered { sql: format!("PREPARE {name} AS {sql}"), values: Vec::new() };
    let (types, end) = match Postgres::execute(connection, prepare).await.map_err(error) {
        Ok(_) => {
            let rows = with_base_types(connection, PARAMETERS, name.as_str().into()).await;
            let cast = |row: &PgRow| {
                let brackets = if row.try_get("is_array")? { "[]" } else { "" };
                Ok(row.try_get::<String, _>("base")? + brackets)
            };
            let types = rows.and_then(|rows| rows.iter().map(cast).collect::<Result<Vec<_>, _>>());
            (Some(types.map_err(error)?), format!("DEALLOCATE {name}"))
        }
        Err(StatementError::Rejected(_)) => (None, "ROLLBACK TO scatterhoard_types".to_owned()),
        Err(other) => return Err(other),
    };
    let end = format!("{end}; RELEASE scatterhoard_types");
    Postgres::execute_text(connection, &end).await.map_err(error)?;
    Ok(types)
}
