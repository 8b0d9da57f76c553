//! Types of columns and parameters, from the catalog of PostgreSQL.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use scatterhoard_pending::Value;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Postgres, Row as _};

use super::query;
use super::settings::literal;
use crate::SqlOptions;
use crate::sql::catalog::{ColumnDefault, ColumnType, Kind, Table};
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

/// The columns of the table `$1`, each with the facts about the table.
///
/// The bits of `tgtype`: 1 for each row, 2 before, 4 insertions, 8 deletions, 16 updates. A default is constant if its tree has
/// no call, no keyword like `CURRENT_DATE`, and no cast like `'now'::text::date`, and if the user may name its type. Rejected:
/// `pg_proc`, which some databases hide, and `pg_partition_tree`, which waits for the lock of each partition.
const COLUMNS: &str = "WITH RECURSIVE parts (id) AS (SELECT $1::regclass::oid \
    UNION SELECT inhrelid FROM pg_inherits JOIN parts ON inhparent = id), \
    triggers AS (SELECT tgtype FROM pg_trigger JOIN parts ON tgrelid = id WHERE NOT tgisinternal) \
    SELECT attname::text AS name, atttypid AS type, atttypmod AS modifier, \
    attidentity = 'a' AS is_identity, attidentity <> '' AS has_sequence, attgenerated <> '' AS is_generated, \
    CASE WHEN attgenerated = '' THEN pg_get_expr(tree, 0) END AS expression, \
    relkind = 'v' OR EXISTS (SELECT FROM triggers WHERE tgtype & 7 = 7) AS has_hidden_defaults, \
    tree::text !~ 'SQLVALUEFUNCTION|COERCEVIAIO|:funcformat [03]' AND has_schema_privilege(typnamespace, 'USAGE') \
    AS is_constant, scale(0::money::numeric) AS money_scale, \
    EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisunique AND attnum = ANY (indkey) \
    AND (indpred IS NOT NULL OR NOT indimmediate)) AS has_special_index, \
    EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1::regclass AND attnum = ANY (confkey) \
    AND confupdtype IN ('c', 'n', 'd')) AS has_update_cascades, \
    relkind NOT IN ('r', 'p') OR relhasrules OR EXISTS (SELECT FROM triggers WHERE tgtype & 1 = 1) AS has_triggers, \
    EXISTS (SELECT FROM triggers WHERE tgtype & 19 = 19) AS can_skip_updates, \
    relhasrules OR EXISTS (SELECT FROM triggers WHERE tgtype & 11 = 11) AS can_skip_deletions, \
    relkind = 'v' AS is_view, \
    EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1::regclass \
    AND confdeltype IN ('c', 'n', 'd')) AS has_cascades \
    FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid JOIN pg_type ON pg_type.oid = atttypid \
    LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum, \
    LATERAL (SELECT COALESCE(adbin, typdefaultbin) AS tree) AS defaults \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped";

pub(super) async fn table(
    connection: &mut PgConnection,
    options: &SqlOptions,
    name: &str,
) -> Result<Table, sqlx::Error> {
    let mut table = Table { name: Postgres::quoted_table(name), ..Table::default() };
    if let Some(schema) = options.schema.as_ref().filter(|_| !name.contains('.')) {
        table.name = format!("{}.{}", Postgres::quoted(schema), table.name);
    }
    for row in with_base_types(connection, COLUMNS, table.name.as_str().into()).await? {
        table.has_triggers = row.try_get("has_triggers")?;
        table.has_cascades = row.try_get("has_cascades")?;
        table.is_view = row.try_get("is_view")?;
        table.can_skip_updates = row.try_get("can_skip_updates")?;
        table.can_skip_deletions = row.try_get("can_skip_deletions")?;
        let column = ColumnType {
            name: row.try_get("name")?,
            is_identity: row.try_get("is_identity")?,
            has_cascades: row.try_get("has_update_cascades")?,
            has_special_index: row.try_get("has_special_index")?,
            has_time_option: options.has_local_zone(),
            default: column_default(&row)?,
            ..column_type(&row)?
        };
        table.column_types.insert(format!("{} {}", column.name, column.declared));
        table.columns.insert(column.name.clone(), column);
    }
    Ok(table)
}

pub(super) async fn column_types(
    connection: &mut PgConnection,
    table: &Table,
) -> Result<BTreeSet<String>, sqlx::Error> {
    // One round trip, unlike a statement with a value.
    let sql = format!(
        "SELECT attname || ' ' || format_type(atttypid, atttypmod) FROM pg_attribute \
         WHERE attrelid = {}::regclass AND attnum > 0 AND NOT attisdropped",
        literal(&table.name)
    );
    connection.fetch_all(AssertSqlSafe(sql)).await?.iter().map(|row| row.try_get(0)).collect()
}

fn column_default(row: &PgRow) -> Result<ColumnDefault, sqlx::Error> {
    let declared: &str = row.try_get("declared")?;
    Ok(match row.try_get::<Option<&str>, _>("expression")? {
        _ if row.try_get("is_generated")? => ColumnDefault::Generated,
        _ if row.try_get("has_sequence")? => ColumnDefault::Sequence,
        None if row.try_get("has_hidden_defaults")? => ColumnDefault::Computed,
        None => ColumnDefault::Null,
        Some(sql) if sql.starts_with("nextval(") => ColumnDefault::Sequence,
        Some(sql) if row.try_get("is_constant")? => {
            ColumnDefault::Constant(format!("CAST({sql} AS {declared})"))
        }
        Some(_) => ColumnDefault::Computed,
    })
}

fn column_type(row: &PgRow) -> Result<ColumnType, sqlx::Error> {
    let (base, is_array): (&str, bool) = (row.try_get("base")?, row.try_get("is_array")?);
    let kind = match base {
        "money" => Kind::Money(row.try_get::<i32, _>("money_scale")?.into()),
        _ => kind(base, row.try_get("base_modifier")?),
    };
    let cast = match kind {
        _ if is_array => format!("{base}[]"),
        // The widest types: a key out of the column's range matches no row, and a widened column gets all digits.
        Kind::Integer => "bigint".to_owned(),
        Kind::Real => "double precision".to_owned(),
        _ => base.to_owned(),
    };
    let declared = row.try_get("declared")?;
    Ok(ColumnType { kind, is_array, declared, cast, is_strict: true, ..ColumnType::default() })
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
        "citext" => Kind::CaselessText,
        "uuid" => Kind::Uuid,
        "time without time zone" => Kind::LocalTime,
        "tsrange" | "tsmultirange" => Kind::LocalRange,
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
    let rendered = |placeholder: &dyn Fn(usize, &Value) -> String| {
        let rendered = render(sql, values, |number, value| match is_text(value) {
            true => Some(placeholder(number, value)),
            false => Postgres::placeholder(number, value),
        });
        rendered.map(|rendered| rendered.sql).map_err(StatementError::Rejected)
    };
    let typed = render(sql, values, Postgres::placeholder).map_err(StatementError::Rejected)?.sql;
    let untyped = rendered(&|number, _| format!("${number}"))?;
    if typed == untyped || parameter_types(connection, &typed).await?.is_some() {
        return Ok(None);
    }
    let Some(types) = parameter_types(connection, &untyped).await? else { return Ok(None) };
    let cast = |number: usize| types.get(number - 1).map_or("text", String::as_str);
    let placeholder = |number: usize, value: &Value| match (value, cast(number)) {
        (Value::Json(_), array) if array.ends_with("[]") => {
            format!("ARRAY(SELECT json_array_elements_text(${number}::text::json))::{array}")
        }
        (_, cast) => format!("${number}::text::{cast}"),
    };
    rendered(&placeholder).map(Some)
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
