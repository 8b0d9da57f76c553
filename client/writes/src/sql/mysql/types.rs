//! Tables and the types of their columns, from `information_schema`.

use std::collections::BTreeSet;

use scatterhoard_pending::numbers::Decimal;
use sqlx::{MySql, MySqlConnection};

use super::fetch_texts;
use crate::SqlOptions;
use crate::sql::catalog::{ColumnDefault, ColumnType, Kind, Table};
use crate::sql::dialect::Dialect as _;
use crate::sql::statement_error::StatementError;
use crate::sql::values::hexadecimal;

const TABLE: &str = "SELECT TABLE_TYPE, ENGINE, VERSION() FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";

const COLUMNS: &str = "SELECT COLUMN_NAME, COLUMN_TYPE, CHARACTER_MAXIMUM_LENGTH, IS_NULLABLE, EXTRA, \
    COLUMN_DEFAULT IS NULL, COLUMN_DEFAULT, COLLATION_NAME, GENERATION_EXPRESSION \
    FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";

const UNIQUE_INDEXES: &str = "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 ORDER BY INDEX_NAME";

/// A row of [`COLUMNS`].
struct Definition<'a> {
    name: &'a str,
    declared: &'a str,
    length: Option<usize>,
    is_nullable: bool,
    extra: &'a str,
    default: Option<&'a str>,
    has_collation: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Server {
    MySql,
    MariaDb,
}

pub(super) async fn table(
    connection: &mut MySqlConnection,
    options: &SqlOptions,
    name: &str,
) -> Result<Table, StatementError> {
    let error = StatementError::new::<MySql>;
    let current = fetch_texts(connection, "SELECT DATABASE()", &[]).await.map_err(error)?.concat();
    let place: [&str; 2] = name.split_once('.').unwrap_or((&current[0], name)).into();
    let Some(found) = fetch_texts(connection, TABLE, &place).await.map_err(error)?.pop() else {
        let name = place.join(".");
        let error = format!("table {name} does not exist, or this user has no right for it");
        return Err(StatementError::Missing(error));
    };
    let server = if found[2].contains("MariaDB") { Server::MariaDb } else { Server::MySql };
    let column_types = column_types(connection, name).await.map_err(error)?;
    let columns = fetch_texts(connection, COLUMNS, &place).await.map_err(error)?;
    // MariaDB's `JSON` is a text with a check. `CHECK_CONSTRAINTS` hides it from a user with rights only for the table.
    let mut source = String::new();
    if server == Server::MariaDb && columns.iter().any(|row| row[1].ends_with("text")) {
        let show = format!("SHOW CREATE TABLE {}", MySql::quoted_table(name));
        source = fetch_texts(connection, &show, &[]).await.map_err(error)?.concat().concat();
    }
    let mut indexes = fetch_texts(connection, UNIQUE_INDEXES, &place).await.map_err(error)?;
    // With system versioning, MariaDB appends this column to each index. It is equal in all current rows.
    indexes.retain(|part| !columns.iter().any(|it| it[0] == part[1] && it[8] == "ROW END"));
    let indexes = indexes.chunk_by(|a, b| a[0] == b[0]);
    let mut table = Table {
        name: MySql::quoted_table(name),
        column_types,
        has_caseless_names: true,
        unique_indexes: indexes.map(|it| it.iter().map(|row| row[1].clone()).collect()).collect(),
        refusal: match (&*found[0], &*found[1]) {
            (_, "InnoDB") => None,
            ("VIEW", _) => {
                Some(format!("{name} is a view, which hides its engine; write to its tables"))
            }
            (_, engine) => Some(engine_refusal(name, engine)),
        },
        ..Table::default()
    };
    for row in columns {
        let definition = Definition {
            name: &row[0],
            declared: &row[1],
            length: row[2].parse().ok(),
            is_nullable: row[3] == "YES",
            extra: &row[4],
            default: (row[5] == "0").then_some(&row[6]),
            has_collation: !row[7].is_empty(),
        };
        let column = ColumnType {
            has_time_option: options.has_local_zone(),
            ..definition.column_type(server, &source)
        };
        table.columns.insert(column.name.to_ascii_lowercase(), column);
    }
    Ok(table)
}

pub(super) async fn column_types(
    connection: &mut MySqlConnection,
    name: &str,
) -> Result<BTreeSet<String>, sqlx::Error> {
    let show = format!("SHOW FULL COLUMNS FROM {}", MySql::quoted_table(name));
    Ok(fetch_texts(connection, &show, &[]).await?.iter().map(|it| it[..3].join(" ")).collect())
}

pub(super) fn engine_refusal(table: &str, engine: &str) -> String {
    format!(
        "table {table} has the engine {engine}, so a write could count twice; \
         run ALTER TABLE {table} ENGINE = InnoDB"
    )
}

/// The type without its sizes and attributes.
pub(super) fn base_name(column: &ColumnType) -> &str {
    column.declared.split(['(', ' ']).next().unwrap_or_default()
}

/// A number in the parentheses of a type, such as those of `decimal(10,2)`.
pub(super) fn size(column: &ColumnType, position: usize) -> Option<u32> {
    column.declared.split(['(', ',', ')']).nth(position + 1)?.parse().ok()
}

/// Returns true for `TIMESTAMP`, which the server converts from and to the zone of the session.
pub(super) fn is_instant(column: &ColumnType) -> bool {
    base_name(column) == "timestamp"
}

impl Definition<'_> {
    /// `source`: the statement that creates the table, in MariaDB.
    fn column_type(&self, server: Server, source: &str) -> ColumnType {
        let mut column = ColumnType {
            name: self.name.to_owned(),
            declared: self.declared.to_owned(),
            is_strict: true,
            has_collation: self.has_collation,
            ..ColumnType::default()
        };
        let json_check = format!("CHECK (json_valid({}))", MySql::quoted(self.name));
        column.kind = if source.contains(&json_check) { Kind::Json } else { self.kind(&column) };
        let is_automatic = self.extra.contains("auto_increment");
        column.replaces_null = !self.is_nullable && (is_automatic || is_instant(&column));
        column.default = match self.default {
            _ if ["VIRTUAL", "STORED"].iter().any(|it| self.extra.contains(it)) => {
                ColumnDefault::Generated
            }
            _ if is_automatic => ColumnDefault::Computed,
            None => ColumnDefault::Null,
            Some("NULL") if server == Server::MariaDb => ColumnDefault::Null,
            Some(text) => self
                .literal(text, server, &column)
                .map_or(ColumnDefault::Computed, |it| ColumnDefault::Constant(typed(&it, &column))),
        };
        if self.declared == "tinyint(1)" {
            "BOOLEAN".clone_into(&mut column.declared);
        }
        column
    }

    fn kind(&self, column: &ColumnType) -> Kind {
        match base_name(column) {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "year" | "bit" => {
                Kind::Integer
            }
            "float" => Kind::Real,
            "double" => Kind::Double,
            "decimal" => Kind::Numeric(Some(size(column, 1).unwrap_or(0).into())),
            "char" => Kind::PaddedText(self.length),
            "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => Kind::Text(self.length),
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Kind::Bytes,
            "json" => Kind::Json,
            "uuid" => Kind::Uuid,
            "date" => Kind::Date,
            "time" => Kind::LocalTime,
            "datetime" | "timestamp" => Kind::LocalTimestamp,
            _ => Kind::Other,
        }
    }

    /// Returns a constant default as SQL. MariaDB shows SQL, and MySQL the value, unless it is an expression.
    fn literal(&self, text: &str, server: Server, column: &ColumnType) -> Option<String> {
        let quoted = |text: &str| format!("_utf8mb4 X'{}'", &hexadecimal(text.as_bytes())[2..]);
        match server {
            // It may stand for a character that the catalog cannot hold.
            _ if text.contains('?') => None,
            _ if column.kind == Kind::Real && may_be_rounded(text) => None,
            _ if ["json_array()", "json_object()"].contains(&text) => Some(text.to_owned()),
            Server::MariaDb => {
                let unquoted: String = text.split('\'').step_by(2).collect();
                let is_literal = matches!(&*unquoted, "" | "b" | "x" | "X");
                (is_literal || Decimal::parse(text).is_some()).then(|| text.to_owned())
            }
            Server::MySql if self.extra.contains("DEFAULT_GENERATED") => {
                // The only form of a default for `TEXT` and `JSON`: _utf8mb4\'{}\'
                let (_, inner) = text.strip_prefix('_')?.strip_suffix(r"\'")?.split_once(r"\'")?;
                (!inner.contains('\\')).then(|| quoted(inner))
            }
            Server::MySql if base_name(column) == "bit" => Some(text.to_owned()),
            Server::MySql if column.kind == Kind::Bytes && text.starts_with("0x") => {
                Some(format!("X'{}'", &text[2..]))
            }
            Server::MySql => Some(quoted(text)),
        }
    }
}

/// The catalog shows six digits of a `FLOAT`.
fn may_be_rounded(number: &str) -> bool {
    number.replace(['-', '.'], "").trim_start_matches('0').len() >= 6
}

/// An expression with the value that the column would return for this literal.
fn typed(literal: &str, column: &ColumnType) -> String {
    let cast = match column.kind {
        Kind::Integer if base_name(column) == "bit" => "UNSIGNED".to_owned(),
        Kind::Integer => "DECIMAL(65, 0)".to_owned(),
        Kind::Numeric(Some(scale)) => format!("DECIMAL(65, {scale})"),
        Kind::Real | Kind::Double => "DOUBLE".to_owned(),
        Kind::Bytes => "BINARY".to_owned(),
        Kind::LocalTimestamp => "DATETIME(6)".to_owned(),
        Kind::LocalTime => "TIME(6)".to_owned(),
        _ => return literal.to_owned(),
    };
    format!("CAST({literal} AS {cast})")
}
