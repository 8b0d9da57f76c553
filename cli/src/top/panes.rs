//! The tables below the members: events, partitions, keys, slow commands, clients and queues.

use serde_json::Value;

use super::snapshot::{elements, format_bytes, format_count, format_duration, reports};
use crate::admin::get_json;
use crate::args::{AdminArgs, Pane};
use crate::queues::format_age;
use crate::status::format_table;

/// Loads a table, and formats it. `now_ms` is the time of the cluster.
pub(super) fn load(pane: Pane, admin: &AdminArgs, now_ms: u64) -> anyhow::Result<String> {
    let get = |path| get_json(admin, path);
    Ok(match pane {
        Pane::Events => events(&get("/api/events")?, now_ms),
        Pane::Partitions => partitions(&get("/api/status?cluster")?),
        Pane::Keys => keys(admin)?,
        Pane::SlowCommands => slow_commands(&get("/api/slow-commands")?, now_ms),
        Pane::Clients => clients(&get("/api/clients")?),
        Pane::Queues => queues(&get("/api/queues")?),
    })
}

/// The events of the member that has observed the cluster for the longest time, newest first.
fn events(response: &Value, now_ms: u64) -> String {
    let longest = reports(response).max_by_key(|(_, report)| report["observed_seconds"].as_u64());
    let events = longest.into_iter().flat_map(|(_, report)| elements(&report["events"]).rev());
    let rows = events.map(|event| vec![age(event, now_ms), text(&event["text"])]);
    format_table(&["AGE", "EVENT"], rows)
}

fn partitions(status: &Value) -> String {
    let rows = elements(&status["partitions"]).map(|it| {
        let followers = elements(&it["voters"]).filter(|voter| **voter != it["leader"]);
        let lagging = elements(&it["lagging"]).map(|lag| text(&lag["member"]));
        let copies = elements(&status["copies"]).filter(|copy| copy["partition"] == it["id"]);
        let copies = copies.map(|copy| {
            format!("{} ({} copied)", text(&copy["member"]), number(&copy["bytes"], format_bytes))
        });
        vec![
            it["database"].as_u64().map_or_else(|| text(&it["id"]), |index| format!("db {index}")),
            number(&it["keys"], format_count),
            number(&it["bytes"], format_bytes),
            text(&it["leader"]),
            followers.map(text).collect::<Vec<_>>().join(", "),
            lagging.chain(copies).collect::<Vec<_>>().join(", "),
        ]
    });
    format_table(&["PARTITION", "KEYS", "MEMORY", "LEADER", "FOLLOWERS", "CATCHING UP"], rows)
}

/// The keys of each database that exists.
fn keys(admin: &AdminArgs) -> anyhow::Result<String> {
    let status = get_json(admin, "/api/status")?;
    let unsharded = elements(&status["partitions"]).filter_map(|it| it["database"].as_u64());
    let key = |it: &Value| format!("{:.48}", text(&it["key"]));
    let mut rows = Vec::new();
    for database in std::iter::once("sharded".to_owned()).chain(unsharded.map(|it| it.to_string()))
    {
        let top = get_json(admin, &format!("/api/top-keys?db={database}"))?;
        for (hot, big) in elements(&top["hottest"]).zip(elements(&top["largest"])) {
            let memory = number(&big["memory_bytes"], format_bytes);
            rows.push(vec![database.clone(), key(hot), text(&hot["frequency"]), key(big), memory]);
        }
    }
    let head = ["DATABASE", "HOT KEY", "FREQUENCY", "BIG KEY", "MEMORY"];
    Ok(format_table(&head, rows.into_iter()))
}

fn slow_commands(response: &Value, now_ms: u64) -> String {
    let mut commands: Vec<_> = entries(response).collect();
    commands.sort_by_key(|(_, it)| it["time_ms"].as_u64());
    let rows = commands.into_iter().rev().map(|(member, it)| {
        let duration = number(&it["duration_usec"], format_duration);
        vec![
            age(it, now_ms),
            duration,
            member.to_owned(),
            text(&it["client"]),
            text(&it["commands"]),
        ]
    });
    format_table(&["AGE", "DURATION", "MEMBER", "CLIENT", "COMMANDS"], rows)
}

fn clients(response: &Value) -> String {
    let rows = entries(response).map(|(member, it)| {
        let texts = ["addr", "name", "library", "last_command"].map(|field| text(&it[field]));
        let count = number(&it["commands_count"], format_count);
        [member.to_owned()].into_iter().chain(texts).chain([count]).collect()
    });
    format_table(&["MEMBER", "CLIENT", "NAME", "LIBRARY", "LAST COMMAND", "COMMANDS"], rows)
}

fn queues(response: &Value) -> String {
    let rows = response.as_object().into_iter().flatten().map(|(name, it)| {
        vec![
            name.clone(),
            number(&it["rows"], format_count),
            number(&it["bytes"], format_bytes),
            number(&it["oldest_age_ms"], |ms| format_age(ms as u64 / 1000)),
            number(&it["dead_letters"], format_count),
            text(&it["last_error"]),
        ]
    });
    format_table(&["QUEUE", "ROWS", "MEMORY", "OLDEST", "DEAD LETTERS", "LAST ERROR"], rows)
}

/// The elements of the reports of all members, each with the name of its member.
fn entries(response: &Value) -> impl Iterator<Item = (&str, &Value)> {
    reports(response).flat_map(|(member, report)| elements(report).map(move |it| (member, it)))
}

fn age(entry: &Value, now_ms: u64) -> String {
    number(&entry["time_ms"], |ms| format_age(now_ms.saturating_sub(ms as u64) / 1000))
}

fn number(value: &Value, format: impl Fn(f64) -> String) -> String {
    value.as_f64().map_or_else(|| "-".to_owned(), format)
}

/// Replaces control characters, because a client could send commands to the terminal in a key.
fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => crate::terminal::plain_line(text),
        other => other.to_string(),
    }
}
