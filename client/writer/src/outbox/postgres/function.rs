//! The function behind all triggers of one table. Pure.
//!
//! It collects the names in an array, with a row for each old and new row, and a column for each template. Any error there,
//! such as a missing column, gives a reset. It appends outside of the block that catches errors: a subtransaction that writes
//! takes a transaction id, and more than 64 of them slow down all sessions.

use std::collections::BTreeSet;

use crate::outbox::backlog::{KEYS_COUNT_MAX, TAGS_COUNT_MAX};
use crate::outbox::dialect::{Names, join, quoted};
use crate::outbox::file::Rule;
use crate::outbox::template::{Kind, Template};

/// It changes with the rule, so the name of a trigger shows if it is current.
pub(super) fn name(names: &Names, rule: &Rule) -> String {
    names.hashed(&join(rule.all_templates().map(|it| it.id.0), " "))
}

pub(super) fn body(names: &Names, rule: &Rule) -> String {
    let numbered = || rule.templates.iter().zip(1..);
    let of = |row| {
        format!(
            "ARRAY[{}]",
            join(rule.templates.iter().map(|it| names.dialect.expression(it, row)), ", ")
        )
    };
    // One row with unchanged names needs no search for duplicates.
    format!(
        "DECLARE names text[]; one record; {lists}
BEGIN
  {shortcut}
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[{old}]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[{new}]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT {row} FROM old_rows r
        UNION ALL SELECT {row} FROM new_rows r LIMIT {update_limit});
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT {row} FROM new_rows r LIMIT {limit});
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT {row} FROM old_rows r LIMIT {limit});
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    {replanned}
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls({firsts}) = 0 THEN
    {append} VALUES {single};
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < {limit} OR TG_OP = 'UPDATE' AND array_length(names, 1) < {update_limit} THEN
    {several}
  END IF;
  {reset}
  RETURN NULL;
END",
        lists = join(numbered().map(|(_, at)| format!("list{at} text[];")), " "),
        shortcut = update_of_one_row(names, rule),
        replanned = with_new_plan(names, &of("r")),
        old = of("OLD"),
        new = of("NEW"),
        row = of("r"),
        limit = KEYS_COUNT_MAX + 1,
        update_limit = 2 * KEYS_COUNT_MAX + 1,
        firsts = join(numbered().map(|(_, at)| format!("names[1][{at}]")), ", "),
        append = names.append(),
        single = join(numbered().map(|(it, at)| format!("({}, names[1][{at}])", it.id.0)), ", "),
        several = append_distinct(names, rule),
        reset = names.append_reset(rule, "true"),
    )
}

/// Appends and returns after the most frequent statement: an update of one row that keeps its names. The general way costs
/// more, because each transaction prepares each expression that it reaches.
fn update_of_one_row(names: &Names, rule: &Rule) -> String {
    let columns: BTreeSet<_> =
        rule.templates.iter().flat_map(Template::columns).map(|it| quoted(&it.name)).collect();
    let rows = rule
        .templates
        .iter()
        .map(|it| format!("({}, {})", it.id.0, names.dialect.expression(it, "one")));
    format!(
        "IF TG_NAME = '{function}_update' THEN
    BEGIN
      SELECT {texts}1 INTO STRICT one FROM old_rows r;
      PERFORM FROM new_rows r WHERE true{unchanged};
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      {append} VALUES {rows};
      RETURN NULL;
    END IF;
  END IF;",
        function = name(names, rule),
        texts = join(columns.iter().map(|it| format!("r.{it}::text COLLATE \"C\" AS {it}, ")), ""),
        unchanged = join(
            columns.iter().map(|it| format!(" AND r.{it}::text COLLATE \"C\" = one.{it}")),
            ""
        ),
        append = names.append(),
        rows = join(rows, ", "),
    )
}

/// Collects the names of a row again. After a change of a column's type, the cached plans of a session fail until it ends.
fn with_new_plan(names: &Names, row: &str) -> String {
    let query = format!("SELECT $1 || ARRAY[{row}] FROM (SELECT ($2).*) AS r");
    format!(
        "BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE {0} INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE {0} INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;",
        names.dialect.literal(&query)
    )
}

/// Appends the distinct names and returns, unless they are too many.
fn append_distinct(names: &Names, rule: &Rule) -> String {
    let numbered = || rule.templates.iter().zip(1..);
    let count = |kind| {
        let lists = numbered().filter(|(it, _)| it.kind == kind);
        join(lists.map(|(_, at)| format!(" + cardinality(list{at})")), "")
    };
    let lists = numbered().map(|(_, at)| {
        format!("list{at} := ARRAY(SELECT DISTINCT it FROM unnest(names[:][{at}:{at}]) it WHERE it IS NOT NULL);")
    });
    format!(
        "{lists}
    IF 0{keys} <= {KEYS_COUNT_MAX} AND 0{tags} <= {TAGS_COUNT_MAX} THEN
      {append} {rows};
      RETURN NULL;
    END IF;",
        lists = join(lists, "\n    "),
        keys = count(Kind::Key),
        tags = count(Kind::Tag),
        append = names.append(),
        rows = join(
            numbered().map(|(it, at)| format!("SELECT {}, unnest(list{at})", it.id.0)),
            " UNION ALL "
        ),
    )
}
