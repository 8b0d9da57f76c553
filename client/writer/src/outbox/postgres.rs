//! The triggers in PostgreSQL: their installation, and their state in the catalog.
//!
//! The installation is one statement that looks at the catalog when it runs. So it is atomic in any tool for migrations, and
//! fits a database with other partitions, or with an earlier installation.

mod function;

use anyhow::{Result, ensure};

use super::database::Database;
use super::dialect::{Dialect, Names, join, quoted};
use super::file::{File, Rule};
use super::schema::{Content, Relation, Table, TableColumn};

fn literal(text: &str) -> String {
    Dialect::Postgres.literal(text)
}

fn dollar_quoted(body: &str) -> String {
    let mut quote = "$outbox".to_owned();
    while body.contains(&quote) {
        quote.push('_');
    }
    format!("{quote}$\n{body}\n{quote}$")
}

/// An expression for the OID. Unlike `regclass`, it needs no right for the schema.
pub(super) fn relation_id(schema: Option<&str>, name: &str) -> String {
    let place = schema
        .map_or("pg_table_is_visible(c.oid)".to_owned(), |it| format!("nspname = {}", literal(it)));
    format!(
        "(SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relname = {} AND {place})",
        literal(name)
    )
}

fn table_id(database: &Database, rule: &Rule) -> String {
    relation_id(rule.schema.as_deref().or(database.schema.as_deref()), &rule.table)
}

/// The schema of the search path that has the outbox, or else its first one.
pub(super) async fn default_schema(database: &Database) -> Result<String> {
    let sql = format!(
        "SELECT coalesce((SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
         WHERE c.oid = {}), current_schema())::text",
        relation_id(None, &database.names.base)
    );
    let schema = database.fetch_one(&sql).await?.text(0).to_owned();
    ensure!(
        !schema.is_empty(),
        "the search path has no schema that this role may use; add --schema"
    );
    Ok(schema)
}

pub(super) fn unchecked_table<'a>(rule: &'a Rule, schema: &str) -> Table<'a> {
    let sql =
        format!("{}.{}", quoted(rule.schema.as_deref().unwrap_or(schema)), quoted(&rule.table));
    Table { rule, sql, relation: None, columns: Vec::new() }
}

pub(super) async fn table<'a>(database: &Database, rule: &'a Rule) -> Result<Table<'a>> {
    // A domain has the category and the output function of its base type.
    let sql = format!(
        "SELECT nspname::text, relkind::text, attname::text, format_type(atttypid, atttypmod), typcategory::text, \
         typoutput::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
         JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid \
         WHERE c.oid = {} AND attnum > 0 ORDER BY attnum",
        table_id(database, rule)
    );
    let rows = database.fetch(&sql).await?;
    let Some(first) = rows.first() else { return Ok(unchecked_table(rule, "")) };
    let relation =
        if matches!(first.text(1), "r" | "p") { Relation::Table } else { Relation::Other };
    let columns = rows.iter().map(|row| {
        let content = match (row.text(4), row.text(5)) {
            (_, "int2out" | "int4out" | "int8out") => Content::Integer,
            (_, "numeric_out") if row.text(3).ends_with(",0)") => Content::Integer,
            (_, "uuid_out") => Content::Uuid,
            ("S" | "E", _) => Content::Text,
            _ => Content::Other,
        };
        TableColumn { name: row.text(2).to_owned(), declared: row.text(3).to_owned(), content }
    });
    Ok(Table {
        relation: Some(relation),
        columns: columns.collect(),
        ..unchecked_table(rule, first.text(0))
    })
}

/// A query for the triggers that a table and its descendants need, parents first.
///
/// A statement fires only the statement triggers of the table that it names, and logical replication fires none. So members
/// of hierarchies and subscriptions get row triggers.
fn needed_triggers(table_id: &str, function: &str) -> String {
    format!(
        "WITH RECURSIVE parts (id, depth) AS (
    SELECT {table_id}, 0 UNION SELECT inhrelid, depth + 1 FROM pg_inherits JOIN parts ON inhparent = id)
  SELECT id::regclass AS target, relowner, '{function}_' || suffix AS name, events, clause
  FROM parts JOIN pg_class ON oid = id, (VALUES
    ('insert', 'INSERT', 'REFERENCING NEW TABLE AS new_rows', false),
    ('update', 'UPDATE', 'REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows', false),
    ('delete', 'DELETE', 'REFERENCING OLD TABLE AS old_rows', false),
    ('row', 'INSERT OR UPDATE OR DELETE', 'FOR EACH ROW', true),
    ('truncate', 'TRUNCATE', '', NULL)) AS kinds (suffix, events, clause, is_for_rows)
  WHERE coalesce(is_for_rows = (relkind = 'p' OR id IN (SELECT inhrelid FROM pg_inherits
    UNION SELECT inhparent FROM pg_inherits UNION SELECT srrelid FROM pg_subscription_rel)), relkind <> 'f')
  ORDER BY depth, id, suffix"
    )
}

pub(super) async fn faults(database: &Database, rule: &Rule) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT name, target::text, tgenabled::text FROM ({}) AS needed \
         LEFT JOIN pg_trigger ON tgrelid = target AND tgname = name WHERE coalesce(tgenabled NOT IN ('O', 'A'), true)",
        needed_triggers(&table_id(database, rule), &function::name(&database.names, rule))
    );
    let faults = database.fetch(&sql).await?.into_iter().map(|row| {
        let state = if row.text(2).is_empty() { "missing" } else { "disabled" };
        format!("the trigger {} on {} is {state}", row.text(0), row.text(1))
    });
    Ok(faults.collect())
}

/// A text that changes when rows may have changed without a trigger: one was disabled or enabled, or a partition was
/// attached or removed. `None` without triggers.
pub(super) async fn stamp(database: &Database, rule: &Rule) -> Result<Option<String>> {
    let sql = format!(
        "SELECT string_agg(t.xmin::text, ' ' ORDER BY t.oid) FROM ({}) AS needed \
         JOIN pg_trigger t ON tgrelid = target AND tgname = name",
        needed_triggers(&table_id(database, rule), &function::name(&database.names, rule))
    );
    Ok(Some(database.fetch_one(&sql).await?.text(0).to_owned()).filter(|it| !it.is_empty()))
}

pub(super) fn install(names: &Names, file: &File, tables: &[Table<'_>]) -> String {
    // A vacuum that truncates the table would block the writes of the application.
    let create_entries = format!(
        "CREATE TABLE IF NOT EXISTS {} (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  template bigint NOT NULL DEFAULT 0,
  created timestamptz NOT NULL DEFAULT {},
  name text COLLATE \"C\" NOT NULL
) WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0);",
        names.entries,
        names.dialect.now()
    );
    block(
        names,
        &[
            create_entries,
            names.create_templates(),
            // Everybody can read them in the functions, too.
            format!("GRANT SELECT ON {} TO PUBLIC;", names.templates),
            drop_other_functions(names, &file.rules),
            join(tables.iter().map(|table| install_table(names, table)), "\n"),
            drop_other_triggers(names),
            names.record_templates(file),
        ],
    )
}

/// Changing a trigger waits for the open writes of its table, so the reset follows all that had other triggers or none.
/// `ALWAYS` includes sessions with `session_replication_role = replica`.
fn install_table(names: &Names, table: &Table<'_>) -> String {
    let name = function::name(names, table.rule);
    let function = format!("{}.{}()", quoted(&names.schema), quoted(&name));
    let expressions = table.rule.templates.iter().map(|it| names.dialect.expression(it, "r"));
    format!(
        "
PERFORM {expressions} FROM (SELECT (NULL::{table}).*) AS r;
CREATE OR REPLACE FUNCTION {function} RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {body};
REVOKE ALL ON FUNCTION {function} FROM PUBLIC;
has_changed := false;
FOR item IN {needed}
LOOP
  SELECT tgenabled IN ('O', 'A') INTO is_enabled FROM pg_trigger WHERE tgrelid = item.target AND tgname = item.name;
  IF is_enabled IS NULL THEN
    EXECUTE concat_ws(' ', 'CREATE TRIGGER', quote_ident(item.name), 'AFTER', item.events, 'ON', item.target, item.clause,
      'EXECUTE FUNCTION', {function_text});
  END IF;
  IF NOT coalesce(is_enabled, NOT pg_has_role(item.relowner, 'USAGE')) THEN
    EXECUTE concat_ws(' ', 'ALTER TABLE', item.target, 'ENABLE ALWAYS TRIGGER', quote_ident(item.name));
  END IF;
  has_changed := has_changed OR is_enabled IS NOT TRUE;
  kept := kept || (SELECT oid FROM pg_trigger WHERE tgrelid = item.target AND tgname = item.name);
END LOOP;
{reset}
",
        expressions = join(expressions, ", "),
        body = dollar_quoted(&function::body(names, table.rule)),
        needed = needed_triggers(&format!("{}::regclass::oid", literal(&table.sql)), &name),
        function_text = literal(&function),
        reset = names.append_reset(table.rule, &format!("has_changed AND {}", names.was_installed())),
        table = table.sql,
    )
}

pub(super) fn drop_triggers(names: &Names) -> String {
    block(names, &[drop_other_triggers(names)])
}

pub(super) fn drop_functions(names: &Names) -> String {
    block(names, &[drop_other_functions(names, &[])])
}

/// One statement, which excludes other installations. It releases its tables and starts again before a wait reaches
/// `deadlock_timeout`, which could abort a transaction of the application.
fn block(names: &Names, statements: &[String]) -> String {
    let body = format!(
        "DECLARE item record; kept oid[] := ARRAY[]::oid[]; is_enabled boolean; has_changed boolean;
  usual_timeout text := current_setting('lock_timeout');
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('{}'));
PERFORM set_config('lock_timeout', '400ms', true);
FOR attempt IN REVERSE 20..1 LOOP
BEGIN
{}
EXIT;
EXCEPTION WHEN lock_not_available THEN
  IF attempt = 1 THEN RAISE; END IF;
  PERFORM pg_sleep(0.3);
END;
END LOOP;
PERFORM set_config('lock_timeout', usual_timeout, true);
END",
        names.base,
        statements.join("\n")
    );
    format!("DO {};", dollar_quoted(&body))
}

fn own_functions(names: &Names) -> String {
    format!(
        "SELECT p.oid FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
  WHERE nspname = {} AND proname SIMILAR TO '{}[_][0-9a-f]{{8}}'",
        literal(&names.schema),
        names.base.replace('_', "[_]")
    )
}

/// With their triggers.
fn drop_other_functions(names: &Names, kept: &[Rule]) -> String {
    format!(
        "FOR item IN {} AND proname <> ALL (ARRAY[{}]::name[])
LOOP
  EXECUTE concat_ws(' ', 'DROP FUNCTION', item.oid::regprocedure, 'CASCADE');
END LOOP;",
        own_functions(names),
        join(kept.iter().map(|rule| literal(&function::name(names, rule))), ", ")
    )
}

/// Drops those that are not in `kept`. The row trigger of a partition is dropped with that of its parent.
fn drop_other_triggers(names: &Names) -> String {
    format!(
        "FOR item IN SELECT tgname, tgrelid FROM pg_trigger t WHERE t.oid <> ALL (kept) AND tgfoid IN (
  {})
  AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = t.tableoid AND objid = t.oid AND deptype = 'P')
LOOP
  EXECUTE concat_ws(' ', 'DROP TRIGGER', quote_ident(item.tgname), 'ON', item.tgrelid::regclass);
END LOOP;",
        own_functions(names)
    )
}
