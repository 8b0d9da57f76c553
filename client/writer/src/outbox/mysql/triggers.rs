//! The triggers that a table needs, on itself and on its ancestors. Pure.
//!
//! They name no database, so those of a copy append to the outbox of the copy. They append one entry at a time, by a
//! procedure. An `INSERT … SELECT` could hold the lock of the outbox's counter until the end of the application's statement.
//! And under `LOCK TABLES`, MariaDB fails if several triggers of a table name the outbox.

use super::cascades::{Ancestry, Reference, Watched};
use super::catalog::{Installed, call_of_append, is_same_body};
use super::syntax::quoted;
use crate::outbox::schema::Table;
use crate::outbox::syntax::{Names, join};
use crate::outbox::template::Template;

/// A missing column, right, table or procedure, `max_join_size`, and a text that is invalid in its character set.
const UNREADABLE: &str = "1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854";

pub(super) struct Trigger {
    /// It changes with the rest, so a new trigger can exist beside the one that it replaces.
    pub(super) name: String,
    pub(super) table: String,
    event: &'static str,
    body: String,
}

impl Trigger {
    pub(super) fn create(&self) -> String {
        let Self { name, table, event, body } = self;
        format!("CREATE TRIGGER {} {event} ON {} FOR EACH ROW {body}", quoted(name), quoted(table))
    }

    pub(super) fn is(&self, installed: &Installed) -> bool {
        self.table == installed.table
            && self.event == installed.event
            && is_same_body(&self.body, &installed.body)
    }
}

pub(super) fn needed(names: &Names, table: &Table<'_>, ancestry: &Ancestry) -> Vec<Trigger> {
    let writer = Writer { names, table };
    let each = |row| join(table.rule.templates.iter().map(|it| writer.append_row(it, row)), "");
    let changed = table.rule.templates.iter().filter(|it| !it.is_constant());
    let update = each("OLD") + &join(changed.map(|it| writer.append_changed(it)), "");
    let own = &ancestry.table;
    let mut triggers = vec![
        writer.trigger(own, "AFTER INSERT", &each("NEW")),
        writer.trigger(own, "AFTER UPDATE", &update),
        writer.trigger(own, "AFTER DELETE", &each("OLD")),
    ];
    for (parent, Watched { deletions, columns }) in ancestry.watched() {
        let statements = deletions.iter().map(|it| {
            lock_children(it)
                + &match ancestry.is_direct(it) {
                    true => writer.append_children(it),
                    false => writer.reset_if(&format!("EXISTS (SELECT 1 {})", shared_children(it))),
                }
        });
        if !deletions.is_empty() {
            triggers.push(writer.trigger(parent, "BEFORE DELETE", &join(statements, "")));
        }
        // As bytes: a change of case cascades, too.
        let differences = columns.iter().map(|it| {
            format!("NOT (CAST(OLD.{0} AS BINARY) <=> CAST(NEW.{0} AS BINARY))", quoted(it))
        });
        if !columns.is_empty() {
            triggers.push(writer.trigger(
                parent,
                "AFTER UPDATE",
                &writer.reset_if(&join(differences, " OR ")),
            ));
        }
    }
    triggers
}

fn children(reference: &Reference) -> String {
    let links = reference.links.iter();
    let links = links
        .map(|it| format!("r.{} = OLD.{}", quoted(&it.child_column), quoted(&it.parent_column)));
    format!("FROM {} AS r WHERE {}", quoted(&reference.child), join(links, " AND "))
}

/// Without the lock, it would miss a child that was committed after the snapshot of the transaction. The limit overrides
/// `sql_select_limit`.
fn shared_children(reference: &Reference) -> String {
    format!("{} LIMIT {} LOCK IN SHARE MODE", children(reference), u64::MAX)
}

/// Takes the locks of the cascade first: two transactions with shared ones could deadlock. The server refuses that if the
/// statement uses the table itself.
fn lock_children(reference: &Reference) -> String {
    format!(
        "  BEGIN
  DECLARE scatterhoard_count BIGINT;
  DECLARE EXIT HANDLER FOR 1442 BEGIN END;
  SELECT COUNT(*) INTO scatterhoard_count {} FOR UPDATE;
  END;
",
        children(reference)
    )
}

/// Writes the statements for the rule of one table.
struct Writer<'a> {
    names: &'a Names,
    table: &'a Table<'a>,
}

impl Writer<'_> {
    /// If the names cannot be read, it appends the reset. If that fails, it records a skip, and lets the write pass. A missing
    /// table for that is noticed by itself.
    fn trigger(&self, table: &str, event: &'static str, statements: &str) -> Trigger {
        let body = format!(
            "BEGIN
  DECLARE EXIT HANDLER FOR {UNREADABLE} BEGIN
    DECLARE EXIT HANDLER FOR {UNREADABLE} BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO {} () VALUES ();
    END;
    {}
  END;
{statements}END",
            self.names.skips,
            self.reset()
        );
        let name = self.names.hashed(&[table, event, &body].join("\0"));
        Trigger { name, table: table.to_owned(), event, body }
    }

    fn reset(&self) -> String {
        let call = call_of_append(self.names);
        join(self.names.reset_rows(self.table.rule).iter().map(|it| format!("{call}({it});")), " ")
    }

    fn reset_if(&self, condition: &str) -> String {
        format!("  IF {condition} THEN\n    {}\n  END IF;\n", self.reset())
    }

    fn name(&self, template: &Template, row: &str) -> String {
        self.names.dialect.typed_expression(template, row, &self.table.columns)
    }

    fn append(&self, template: &Template, name: &str, condition: &str) -> String {
        let call = call_of_append(self.names);
        format!(
            "  IF {name} IS NOT NULL{condition} THEN\n    {call}({}, {name});\n  END IF;\n",
            template.id.0
        )
    }

    fn append_row(&self, template: &Template, row: &str) -> String {
        self.append(template, &self.name(template, row), "")
    }

    fn append_changed(&self, template: &Template) -> String {
        let [old, new] = ["OLD", "NEW"].map(|row| self.name(template, row));
        self.append(template, &new, &format!(" AND NOT ({new} <=> {old})"))
    }

    /// After `SET NULL`, a child has no name that it did not have before.
    fn append_children(&self, reference: &Reference) -> String {
        let templates = &self.table.rule.templates;
        let variables: Vec<_> =
            (0..templates.len()).map(|at| format!("scatterhoard_name{at}")).collect();
        format!(
            "  BEGIN
  DECLARE {list} LONGBLOB;
  DECLARE children CURSOR FOR SELECT {} {};
  DECLARE EXIT HANDLER FOR NOT FOUND BEGIN END;
  OPEN children;
  LOOP
  FETCH children INTO {list};
{}  END LOOP;
  END;
",
            join(templates.iter().map(|it| self.name(it, "r")), ", "),
            shared_children(reference),
            join(templates.iter().zip(&variables).map(|(it, name)| self.append(it, name, "")), ""),
            list = variables.join(", "),
        )
    }
}
