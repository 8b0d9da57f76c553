//! `hoard queues`: queues of pending writes to databases, and the rows that a database rejected.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use scatterhoard_api::Queue;
use scatterhoard_pending::{
    Answer, Change, ColumnChange, Columns, CompleteChange, DeadLetter, DeadLetterId,
    DeadLetterSelection, Factors, Json, POSSIBLY_WRITTEN, Query, Reply, Request, Row,
    Value as Cell,
};
use scatterhoard_resp::Value;

use crate::args::{AdminArgs, DeadLetterName, QueueArgs, QueuesArgs, QueuesCommand, SelectionArgs};
use crate::output::format::{format_age, format_table};
use crate::print_text;
use crate::remote::databases::{DatabaseName, Databases};
use crate::remote::redis_connection::RedisConnection;

pub(crate) fn run(args: &QueuesArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        None => list(&args.admin)?,
        Some(QueuesCommand::DeadLetters(args)) => list_dead_letters(args)?,
        Some(QueuesCommand::Retry(args)) => {
            let is_allowed =
                |letter: &DeadLetter| args.possibly_written || !letter.is_possibly_written();
            change(&args.selection, Request::Retry, is_allowed, "pending again")?;
        }
        Some(QueuesCommand::Drop(args)) => change(args, Request::Drop, |_| true, "dropped")?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads the fields of one queue or bucket in the reply to `HOARD.QUEUES`.
fn read_queue(fields: &[(Value, Value)]) -> Queue {
    let get = |name| fields.iter().find(|(key, _)| text(key) == name).map(|(_, value)| value);
    let number = |name| match get(name)? {
        Value::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    Queue {
        rows: number("rows").unwrap_or(0),
        operations: number("operations").unwrap_or(0),
        bytes: number("bytes").unwrap_or(0),
        oldest_age_ms: number("oldest-age-ms"),
        dead_letters: number("dead-letters").unwrap_or(0),
        last_error_age_ms: number("last-error-age-ms"),
        last_error: get("last-error").filter(|value| **value != Value::Null).map(text),
    }
}

fn queue_row(name: &str, queue: &Queue) -> Vec<String> {
    let age = |ms: u64| format_age(ms / 1000);
    let error = one_line(queue.last_error.as_deref().unwrap_or_default());
    vec![
        name.to_owned(),
        queue.rows.to_string(),
        queue.operations.to_string(),
        queue.bytes.to_string(),
        queue.oldest_age_ms.map_or_else(|| "-".to_owned(), age),
        queue.dead_letters.to_string(),
        queue
            .last_error_age_ms
            .map_or_else(|| "-".to_owned(), |ms| format!("{} ago: {error}", age(ms))),
    ]
}

/// Statistics of all queues, or of the buckets of one, with their names.
fn query_queues(
    connection: &mut RedisConnection,
    queue: Option<&str>,
) -> anyhow::Result<Vec<(String, Queue)>> {
    let words = std::iter::once("HOARD.QUEUES").chain(queue).map(str::as_bytes);
    let Value::Map(queues) = connection.call(&words.collect::<Vec<_>>())? else {
        bail!("unsupported reply: the node has another version");
    };
    let fields = queues.into_iter().map(|(name, fields)| match fields {
        Value::Map(fields) => Ok((text(&name), read_queue(&fields))),
        _ => bail!("unsupported reply: the node has another version"),
    });
    fields.collect()
}

fn list(admin: &AdminArgs) -> anyhow::Result<()> {
    let queues = query_queues(&mut RedisConnection::open(admin)?, None)?;
    print_text(&render_queues(&queues));
    Ok(())
}

fn render_queues(queues: &[(String, Queue)]) -> String {
    if queues.is_empty() {
        return "no queues\n".to_owned();
    }
    let head = ["QUEUE", "ROWS", "OPERATIONS", "BYTES", "OLDEST", "DEAD LETTERS", "LAST ERROR"];
    format_table(&head, queues.iter().map(|(name, queue)| queue_row(name, queue)))
}

/// A dead letter and its place.
struct Found {
    database: DatabaseName,
    name: DeadLetterName,
    letter: DeadLetter,
}

/// Returns the dead letters of a queue, those of each bucket in their order.
fn find_dead_letters(databases: &mut Databases, args: &QueueArgs) -> anyhow::Result<Vec<Found>> {
    let mut names = databases.names();
    names.retain(|&name| args.database.is_none_or(|it| it == name));
    let mut found = Vec::new();
    // The statistics are sums over all databases.
    for (bucket, sum) in query_queues(databases.any_key(), Some(&args.queue))? {
        let number = bucket.rsplit(':').next().unwrap_or_default().parse()?;
        let end = found.len() as u64 + sum.dead_letters;
        for &database in &names {
            if found.len() as u64 >= end {
                break;
            }
            let letters = dead_letters(databases, database, &bucket);
            let letters = letters.with_context(|| format!("database {database}"))?;
            let has_marks = letters.iter().any(DeadLetter::is_possibly_written)
                || sum.last_error.as_ref().is_some_and(|it| it.starts_with(POSSIBLY_WRITTEN));
            for mut letter in letters {
                // Before cluster version 5, a full bucket stores no part of an error.
                if has_marks && letter.error.is_empty() {
                    POSSIBLY_WRITTEN.clone_into(&mut letter.error);
                }
                let name = DeadLetterName { bucket: number, id: letter.id.0 };
                found.push(Found { database, name, letter });
            }
        }
    }
    Ok(found)
}

fn list_dead_letters(args: &QueueArgs) -> anyhow::Result<()> {
    let found = find_dead_letters(&mut Databases::open(&args.admin)?, args)?;
    let mut head = vec!["ID", "ROW", "OPERATIONS", "AGE", "ERROR", "CHANGES"];
    head.extend(
        found.iter().any(|it| it.database != DatabaseName::Number(0)).then_some("DATABASE"),
    );
    let rows = found.iter().map(|it| dead_letter_row(it, now_ms())[..head.len()].to_vec());
    print_text(&match found.is_empty() {
        true => format!("no dead letters in {}\n", args.queue),
        false => format_table(&head, rows),
    });
    Ok(())
}

fn dead_letters(
    databases: &mut Databases,
    database: DatabaseName,
    bucket: &str,
) -> anyhow::Result<Vec<DeadLetter>> {
    let mut all = Vec::<DeadLetter>::new();
    loop {
        let after = all.last().map_or(DeadLetterId(0), |letter| letter.id);
        let mut query = Vec::new();
        Query::DeadLetters { after }.encode(&mut query);
        let answer =
            databases.call(database, &[b"HOARD.PENDING.READ", bucket.as_bytes(), &query])?;
        let Value::Bulk(answer) = answer else { bail!("unexpected reply of the node") };
        match Answer::decode(&answer).context("unexpected reply of the node")? {
            Answer::DeadLetters(page) if page.is_empty() => return Ok(all),
            Answer::DeadLetters(page) => all.extend(page),
            Answer::Row(_) | Answer::Statistics(_) => bail!("unexpected reply of the node"),
        }
    }
}

fn dead_letter_row(Found { database, name, letter }: &Found, now_ms: u64) -> [String; 7] {
    let changes: Vec<_> = letter.row.changes.complete().map(format_change).collect();
    [
        format!("{}-{}", name.bucket, name.id),
        format_row(&letter.row.row),
        letter.row.operations_count.to_string(),
        format_age(now_ms.saturating_sub(letter.rejected_ms) / 1000),
        one_line(&letter.error),
        changes.join("; "),
        database.to_string(),
    ]
}

/// Queues of one name in different databases usually belong to different applications.
fn check_unambiguous(args: &SelectionArgs, found: &[Found]) -> anyhow::Result<()> {
    let is_ambiguous = |name| found.iter().filter(|it| it.name == name).count() > 1;
    ensure!(
        !args.ids.iter().copied().any(is_ambiguous),
        "an id exists in several databases: add --database"
    );
    let databases: BTreeSet<_> = found.iter().map(|it| it.database.to_string()).collect();
    ensure!(
        databases.len() <= 1 || args.all_databases || !args.ids.is_empty(),
        "nothing was changed, because this queue has dead letters in the databases {}: add --database DB, or --all-databases",
        Vec::from_iter(databases).join(", ")
    );
    Ok(())
}

/// Retries or drops dead letters.
fn change(
    args: &SelectionArgs,
    request: impl Fn(DeadLetterSelection) -> Request<'static>,
    is_allowed: impl Fn(&DeadLetter) -> bool,
    done: &str,
) -> anyhow::Result<()> {
    let mut databases = Databases::open(&args.queue.admin)?;
    let found = find_dead_letters(&mut databases, &args.queue)?;
    check_unambiguous(args, &found)?;
    let is_named = |it: &&Found| args.ids.is_empty() || args.ids.contains(&it.name);
    // Where one letter is not allowed, further ones may arrive.
    let takes_all = args.ids.is_empty() && found.iter().all(|it| is_allowed(&it.letter));
    let (mut done_sum, mut failed_sum) = (0, 0);
    for letters in found.chunk_by(|a, b| a.database == b.database && a.name.bucket == b.name.bucket)
    {
        let bucket = format!("{}:{}", args.queue.queue, letters[0].name.bucket);
        // The last one first, as in `All`: each is put before the pending operations of its row.
        let selected = letters.iter().rev().filter(is_named).filter(|it| is_allowed(&it.letter));
        let mut selections: Vec<_> =
            selected.map(|it| DeadLetterSelection::One(it.letter.id)).collect();
        if takes_all {
            selections = vec![DeadLetterSelection::All];
        }
        for selection in selections {
            let mut encoded = Vec::new();
            request(selection).encode(&mut encoded);
            let reply = databases
                .call(letters[0].database, &[b"HOARD.PENDING", bucket.as_bytes(), &encoded]);
            let reply =
                reply.with_context(|| format!("{done_sum} {done}, then bucket {bucket}"))?;
            let Value::Bulk(reply) = reply else { bail!("unexpected reply of the node") };
            match Reply::decode(&reply).context("unexpected reply of the node")? {
                Reply::DeadLetters { done_count, failed_count } => {
                    done_sum += done_count;
                    failed_sum += failed_count;
                }
                other => bail!("unexpected reply of the node: {other:?}"),
            }
        }
    }
    let mut report = format!("{done_sum} {done}\n");
    if failed_sum > 0 {
        let _infallible = writeln!(
            report,
            "{failed_sum} remain: they cannot be combined with newer operations on their rows yet"
        );
    }
    if let count @ 1.. = found.iter().filter(is_named).filter(|it| !is_allowed(&it.letter)).count()
    {
        let _infallible = writeln!(
            report,
            "{count} remain: the database may have them already; see --possibly-written"
        );
    }
    print_text(&report);
    Ok(())
}

/// `posts id=17`
fn format_row(row: &Row<'_>) -> String {
    let mut text = row.table().to_owned();
    for (column, value) in row.key() {
        let _infallible = write!(text, " {column}={}", format_cell(&value));
    }
    text
}

/// `update likes += 3, title = "Tea"`
fn format_change(CompleteChange { change, factors, initial, .. }: CompleteChange<'_>) -> String {
    match change {
        Change::Update(columns) => format!("update {}", format_columns(columns, factors)),
        Change::Put(columns) if !initial.is_empty() => {
            let initial = initial.iter().map(|(name, it)| format!("{name} = {}", format_cell(it)));
            let initial = Vec::from_iter(initial).join(", ");
            format!("put {} (initially {initial})", format_columns(columns, factors))
        }
        Change::Put(columns) => format!("put {}", format_columns(columns, factors)),
        Change::Delete => "delete".to_owned(),
        Change::Statement { statement, .. } => {
            let parameters: Vec<_> = statement.parameters.iter().map(format_cell).collect();
            format!("{} with ({})", one_line(&statement.sql), parameters.join(", "))
        }
    }
}

fn format_columns(columns: &Columns, factors: &Factors) -> String {
    let mut parts = Vec::new();
    for (name, change) in columns {
        match change {
            ColumnChange::Set(value) => parts.push(format!("{name} = {}", format_cell(value))),
            ColumnChange::Add(amount) => parts.push(match factors.of(name) {
                Some(factor) => format!("{name} = {name} * {factor} + {amount}"),
                None => format!("{name} += {amount}"),
            }),
            ColumnChange::List(list) => {
                parts.extend(list.start().map(|it| format!("{name} = {}", format_json(it))));
                parts.extend(list.removed().map(|it| format!("{name} remove {}", format_json(it))));
                parts.extend(
                    list.pushed().iter().map(|it| format!("{name} push {}", format_json(it))),
                );
            }
            ColumnChange::Map(map) => {
                parts.extend(map.start().map(|it| format!("{name} = {}", format_json(it))));
                parts.extend(map.members().map(|(key, value)| match value {
                    Some(value) => format!("{name}[{key:?}] = {}", format_json(value)),
                    None => format!("{name} remove {key:?}"),
                }));
            }
        }
    }
    parts.join(", ")
}

fn format_cell(value: &Cell) -> String {
    match value {
        Cell::Null => "NULL".to_owned(),
        Cell::Bool(value) => value.to_string(),
        Cell::Int(number) => number.to_string(),
        Cell::Float(number) => format!("{number:?}"),
        Cell::Text(text) => format!("{text:?}"),
        Cell::Json(json) => format_json(json),
        Cell::Bytes(_) | Cell::Timestamp(_) => format!("{value:?}"),
    }
}

/// The normal form has no line breaks.
fn format_json(json: &Json) -> String {
    json.clone().normalized().as_str().to_owned()
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn text(value: &Value) -> String {
    match value {
        Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

fn now_ms() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "only shown to the user, and no node runs here")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_shown_as_a_table() {
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let fields = |numbers: [(&str, i64); 6], error: Value| {
            let numbers =
                numbers.iter().map(|(name, number)| (bulk(name), Value::Integer(*number)));
            read_queue(&numbers.chain([(bulk("last-error"), error)]).collect::<Vec<_>>())
        };
        let likes = fields(
            [
                ("rows", 12),
                ("operations", 3400),
                ("bytes", 5600),
                ("oldest-age-ms", 4200),
                ("dead-letters", 1),
                ("last-error-age-ms", 180_000),
            ],
            bulk("connection\nrefused"),
        );
        let queues = [("likes".to_owned(), likes), ("views".to_owned(), read_queue(&[]))];
        let expected = "\
QUEUE  ROWS  OPERATIONS  BYTES  OLDEST  DEAD LETTERS  LAST ERROR
likes  12    3400        5600   4s      1             3m ago: connection refused
views  0     0           0      -       0             -
";
        assert_eq!(render_queues(&queues), expected);
        assert_eq!(render_queues(&[]), "no queues\n");
    }

    #[test]
    fn a_row_is_named_by_its_table_and_key() {
        let row = Row::new("shop.orders", [("id", Cell::Int(17)), ("code", "a b".into())]);
        assert_eq!(format_row(&row.unwrap()), "shop.orders code=\"a b\" id=17");
    }
}
