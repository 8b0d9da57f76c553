//! Finds the rows that `REPLACE` would delete.
//!
//! It fires no trigger for them, unless the application has set `recursive_triggers`:
//! <https://www.sqlite.org/lang_conflict.html>. So a trigger before each write looks them up in the unique indexes.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};

use super::syntax::Sqlite;
use super::table_name;
use crate::outbox::database::{Database, Record};
use crate::outbox::schema::Table;
use crate::outbox::syntax::{Syntax as _, join, quoted};

const ANY_UPDATE: &str = "BEFORE UPDATE";

/// A conflict in one unique index.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conflict {
    /// For the row that conflicts with `NEW`.
    pub(super) condition: String,
    /// The updates that check it. An expression may call functions that only the application has, and others must not need them.
    pub(super) event: String,
}

pub(super) async fn conditions(
    database: &Database,
    table: &Table<'_>,
) -> Result<BTreeSet<Conflict>> {
    let name = Sqlite.literal(&table_name(table.rule));
    let sql = format!(
        "SELECT list.name, object.sql, part.name, part.coll FROM pragma_index_list({name}) AS list \
         JOIN pragma_index_xinfo(list.name) AS part \
         LEFT JOIN sqlite_master AS object ON object.name = list.name AND object.type = 'index' \
         WHERE list.\"unique\" AND part.key ORDER BY list.name, part.seqno"
    );
    let parts = database.fetch(&sql).await?;
    let indexes = parts.chunk_by(|one, other| one.text(0) == other.text(0));
    let generated = database
        .fetch(&format!("SELECT name FROM pragma_table_xinfo({name}) WHERE hidden"))
        .await?;
    let mut conditions =
        indexes.map(|parts| conflict(table, parts, &generated)).collect::<Result<BTreeSet<_>>>()?;
    if database.fetch_one(&format!("SELECT wr FROM pragma_table_list({name})")).await?.integer(0)
        == 0
    {
        conditions.insert(Conflict {
            condition: "_rowid_ = NEW._rowid_".to_owned(),
            event: ANY_UPDATE.to_owned(),
        });
    }
    Ok(conditions)
}

fn conflict(table: &Table<'_>, parts: &[Record], generated: &[Record]) -> Result<Conflict> {
    let sql = parts[0].text(1);
    let index = Index::parse(sql);
    let is_used = |name: &&str| tokens(sql).skip_while(|it| *it != "(").any(|it| is_name(it, name));
    let used = Vec::from_iter(table.columns.iter().map(|it| &*it.name).filter(is_used).map(quoted));
    let new = join(used.iter().map(|it| format!(", NEW.{it} AS {it}")), "");
    // Without the filter, each write would read the whole table, and an expression could fail for the new row.
    let filter = index.filter.as_deref().unwrap_or("1");
    let mut terms = vec![format!("({filter})")];
    for (position, part) in parts.iter().enumerate() {
        let collation = quoted(part.text(3));
        terms.push(if part.text(2).is_empty() {
            let tokens = index.terms.get(position).with_context(|| format!("cannot read the index {}", part.text(0)))?;
            format!(
                "({0}) COLLATE {collation} = (SELECT {0} FROM (SELECT 1{new}) AS {1} WHERE {filter})",
                tokens.concat(),
                table.sql
            )
        } else {
            format!("{0} = NEW.{0} COLLATE {collation}", quoted(part.text(2)))
        });
    }
    let has_expression = index.filter.is_some() || parts.iter().any(|it| it.text(2).is_empty());
    let event = match has_expression
        && !used.is_empty()
        && !generated.iter().any(|it| is_used(&it.text(0)))
    {
        true => format!("{ANY_UPDATE} OF {}", used.join(", ")),
        false => ANY_UPDATE.to_owned(),
    };
    Ok(Conflict { condition: terms.join(" AND "), event })
}

fn is_name(token: &str, name: &str) -> bool {
    let forms = [name.to_owned(), quoted(name), format!("`{name}`"), format!("[{name}]")];
    forms.iter().any(|it| it.eq_ignore_ascii_case(token))
}

/// The parts of `CREATE INDEX` that no pragma returns.
struct Index<'a> {
    /// The tokens of each column or expression.
    terms: Vec<Vec<&'a str>>,
    /// The condition of a partial index.
    filter: Option<String>,
}

impl<'a> Index<'a> {
    fn parse(sql: &'a str) -> Self {
        let mut tokens = tokens(sql).skip_while(|it| *it != "(").skip(1);
        let mut terms = Vec::new();
        let mut term = Vec::<&str>::new();
        let mut depth = 0;
        while depth >= 0
            && let Some(token) = tokens.next()
        {
            depth += i32::from(token == "(") - i32::from(token == ")");
            if depth < 0 || (depth == 0 && token == ",") {
                while term
                    .pop_if(|it| matches!(it.to_ascii_uppercase().trim(), "" | "ASC" | "DESC"))
                    .is_some()
                {}
                terms.push(std::mem::take(&mut term));
            } else {
                term.push(token);
            }
        }
        let has_filter = tokens.any(|it| it.eq_ignore_ascii_case("WHERE"));
        Self { terms, filter: has_filter.then(|| tokens.collect()) }
    }
}

/// Words, quoted texts and single characters. A comment becomes a space.
fn tokens(mut sql: &str) -> impl Iterator<Item = &str> {
    const PAIRS: [(&str, &str); 6] =
        [("--", "\n"), ("/*", "*/"), ("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]")];
    let is_word = |it: char| it.is_ascii_alphanumeric() || !it.is_ascii() || it == '_' || it == '$';
    std::iter::from_fn(move || {
        let length = match PAIRS.iter().find(|(open, _)| sql.starts_with(open)) {
            Some((open, close)) => {
                let mut end = 0;
                // A doubled quote continues the text.
                while end == 0 || (open == close && sql[end..].starts_with(open)) {
                    let start = end + open.len();
                    end = sql[start..].find(close).map_or(sql.len(), |at| start + at + close.len());
                }
                end
            }
            None => sql.find(|it| !is_word(it)).unwrap_or(sql.len()).max(1),
        };
        let (token, rest) = sql.split_at_checked(length)?;
        sql = rest;
        Some(if token.starts_with("--") || token.starts_with("/*") { " " } else { token })
    })
}
