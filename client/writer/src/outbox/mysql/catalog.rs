//! The facts about a table in `information_schema`, the procedure that shows them to a relay, and the one that appends.
//!
//! Only an account that may change a table's triggers sees them, and only one with `PROCESS` sees InnoDB's ids. So the
//! first procedure has the rights of the account that has installed it.

use anyhow::{Context as _, Result};

use super::install::count_of_marks;
use super::syntax::{hexadecimal, quoted};
use crate::outbox::database::{Database, Record};
use crate::outbox::dialect::Reader;
use crate::outbox::syntax::Names;

/// Rows whose first column is their kind. Those of an installer lack the ids and the skips.
pub(super) struct Facts(Vec<Record>);

/// A trigger that appends to this outbox.
pub(super) struct Installed {
    pub(super) name: String,
    pub(super) table: String,
    /// Such as `AFTER INSERT`.
    pub(super) event: String,
    pub(super) body: String,
    pub(super) created: String,
    pub(super) definer: String,
}

impl Facts {
    pub(super) async fn of(database: &Database, table: &str, reader: Reader) -> Result<Self> {
        // A literal takes the collation of the catalog, which depends on `lower_case_table_names`.
        let wanted = format!("_utf8mb4 {}", hexadecimal(table));
        let procedure = quoted(&database.names.plain("inspect"));
        Ok(Self(match reader {
            Reader::Installer => database.fetch(&queries(&database.names, &wanted)).await?,
            Reader::Relay => database.fetch(&format!("CALL {procedure}({wanted})")).await.context(
                "the outbox's procedure fails; if the account that has installed it is gone, run `outbox install`",
            )?,
        }))
    }

    pub(super) fn rows(&self, kind: &str) -> impl Iterator<Item = &Record> {
        self.0.iter().filter(move |it| it.text(0) == kind)
    }

    pub(super) fn triggers(&self) -> impl Iterator<Item = Installed> {
        self.rows("trigger").map(|row| Installed {
            name: row.text(1).to_owned(),
            table: row.text(2).to_owned(),
            event: row.text(3).to_owned(),
            body: row.text(4).to_owned(),
            created: row.text(5).to_owned(),
            definer: row.text(6).to_owned(),
        })
    }
}

/// The spelling of a table or database in the catalog.
pub(super) async fn stored_name(database: &Database, name: &str) -> Result<String> {
    let lower = name.to_lowercase();
    let is_lowered = lower != name
        && database.fetch_one("SELECT @@lower_case_table_names = 1").await?.integer(0) == 1;
    Ok(if is_lowered { lower } else { name.to_owned() })
}

/// Those of all tables.
pub(super) async fn installed_triggers(database: &Database) -> Result<Vec<Installed>> {
    Ok(Facts(database.fetch(&triggers_query(&database.names)).await?).triggers().collect())
}

/// By their bodies: tools that rebuild a table rename its triggers.
fn triggers_query(names: &Names) -> String {
    format!(
        "SELECT 'trigger', TRIGGER_NAME, EVENT_OBJECT_TABLE, CONCAT(ACTION_TIMING, ' ', EVENT_MANIPULATION), ACTION_STATEMENT,
    CAST(UNIX_TIMESTAMP(CREATED) AS CHAR), `DEFINER` FROM information_schema.TRIGGERS
    WHERE EVENT_OBJECT_SCHEMA = DATABASE() AND INSTR(ACTION_STATEMENT, '{}') > 0",
        call_of_append(names)
    )
}

/// `wanted`: an expression for the name of the table.
fn queries(names: &Names, wanted: &str) -> String {
    let of_table = format!("TABLE_SCHEMA = DATABASE() AND TABLE_NAME = {wanted}");
    format!(
        "SELECT 'table', TABLE_TYPE, ENGINE FROM information_schema.TABLES WHERE {of_table};
  SELECT 'column', COLUMN_NAME, COLUMN_TYPE, COLUMN_DEFAULT, GENERATION_EXPRESSION
    FROM information_schema.COLUMNS WHERE {of_table} ORDER BY ORDINAL_POSITION;
  SELECT 'reference', CONSTRAINT_NAME, REFERENCED_TABLE_NAME, DELETE_RULE, UPDATE_RULE,
    NULLIF(UNIQUE_CONSTRAINT_SCHEMA, DATABASE()) FROM information_schema.REFERENTIAL_CONSTRAINTS
    WHERE CONSTRAINT_SCHEMA = DATABASE() AND TABLE_NAME = {wanted} ORDER BY CONSTRAINT_NAME;
  SELECT 'link', CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE
    WHERE {of_table} AND REFERENCED_TABLE_NAME IS NOT NULL ORDER BY ORDINAL_POSITION;
  {} AND EVENT_OBJECT_TABLE = {wanted};",
        triggers_query(names)
    )
}

pub(super) struct Procedure {
    /// Without quotes.
    pub(super) name: String,
    /// The parameters and the characteristics.
    head: &'static str,
    pub(super) body: String,
}

impl Procedure {
    pub(super) fn create(&self) -> String {
        format!("CREATE PROCEDURE {}{} {}", quoted(&self.name), self.head, self.body)
    }
}

/// Without the arguments: the id of a template, and a name.
pub(super) fn call_of_append(names: &Names) -> String {
    format!("CALL {}", quoted(&names.plain("append")))
}

pub(super) async fn procedures(database: &Database) -> Result<[Procedure; 2]> {
    let names = &database.names;
    let is_mariadb = database.fetch_one("SELECT VERSION()").await?.text(0).contains("MariaDB");
    // Otherwise MariaDB locks an empty outbox for a bulk load, and any error then undoes the whole transaction.
    let checked = if is_mariadb { "SET STATEMENT unique_checks = 1 FOR " } else { "" };
    let append = Procedure {
        name: names.plain("append"),
        head: "(new_template BIGINT, new_name LONGBLOB) MODIFIES SQL DATA SQL SECURITY INVOKER",
        body: format!("BEGIN\n  {checked}{} VALUES (new_template, new_name);\nEND", names.append()),
    };
    let inspect = Procedure {
        name: names.plain("inspect"),
        head: "(wanted VARCHAR(64) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin) READS SQL DATA SQL SECURITY DEFINER",
        body: inspection(names, if is_mariadb { "INNODB_SYS_TABLES" } else { "INNODB_TABLES" }),
    };
    Ok([append, inspect])
}

/// Without `PROCESS`, it returns no ids; a variable keeps that error from ending a result halfway. New ids are higher, so
/// their sum changes. InnoDB encodes the special characters of a name, and appends those of partitions.
fn inspection(names: &Names, table_of_ids: &str) -> String {
    let pattern = |name: &str| format!("REGEXP_REPLACE({name}, '[^0-9A-Z_a-z]', '%')");
    format!(
        "BEGIN
  DECLARE place VARCHAR(200) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin DEFAULT CONCAT({}, '/', {});
  DECLARE ids TEXT CHARACTER SET ascii;
  DECLARE CONTINUE HANDLER FOR 1146, 1227 BEGIN END;
  {}
  SELECT CONCAT(COUNT(*), ' ', SUM(TABLE_ID)) INTO ids FROM information_schema.{table_of_ids}
    WHERE LOWER(NAME) LIKE LOWER(place) OR LOWER(NAME) LIKE CONCAT(LOWER(place), '#p#%');
  SELECT 'ids', ids;
  SELECT 'append' FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = '{}';
  SELECT 'skips', ({}), MAX(id) FROM {};
END",
        pattern("DATABASE()"),
        pattern("wanted"),
        queries(names, "wanted"),
        names.plain("append"),
        count_of_marks(names),
        names.skips
    )
}

/// Returns the definer and the body of a procedure. The body is empty for another account.
pub(super) async fn installed_procedure(database: &Database, name: &str) -> Result<Option<Record>> {
    let sql = format!(
        "SELECT `DEFINER`, ROUTINE_DEFINITION FROM information_schema.ROUTINES \
         WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = '{name}'"
    );
    Ok(database.fetch(&sql).await?.pop())
}

/// A migration may have indented the lines.
pub(super) fn is_same_body(a: &str, b: &str) -> bool {
    a.lines().map(str::trim).eq(b.lines().map(str::trim))
}
