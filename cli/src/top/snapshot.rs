//! State of the cluster at one time, from a node's HTTP interface.

use serde_json::Value;

use crate::admin;
use crate::args::AdminArgs;
use crate::status::compare_names;

/// Title and format of a column with numbers.
type Column = (&'static str, fn(f64) -> String);

/// All columns with numbers.
pub(super) const COLUMNS: [Column; 9] = [
    ("LEADS", |value| format!("{value}")),
    ("KEYS", format_count),
    ("OPS/S", format_count),
    ("P99", format_duration),
    ("HITS", |value| format!("{value:.0}%")),
    ("MEMORY", format_bytes),
    ("EVICTED/S", format_count),
    ("ERRORS/S", format_count),
    ("CLIENTS", |value| format!("{value}")),
];

/// Importance of the summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Ok,
    Warning,
    Critical,
}

pub(super) struct Snapshot {
    pub(super) level: Level,
    /// The most important fact about the cluster, and a command that helps.
    pub(super) summary: String,
    pub(super) members: Vec<Member>,
    /// Time of the cluster, in Unix milliseconds.
    pub(super) now_ms: u64,
}

/// A member of the cluster.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) state: String,
    /// One for each of [`COLUMNS`]; `None` if the member does not respond, or there is nothing to measure.
    pub(super) values: [Option<f64>; COLUMNS.len()],
}

impl Snapshot {
    /// Gets the current state.
    pub(super) fn load(admin: &AdminArgs) -> anyhow::Result<Self> {
        let get = |path: &str| admin::get_json(admin, path);
        let (status, statistics) = (get("/api/status")?, get("/api/statistics")?);
        let clocks = reports(&statistics).filter_map(|(_, report)| report["clock_ms"].as_u64());
        let now_ms = clocks.max().unwrap_or(0);
        // The last sample of each member is at most this old.
        let history = get(&format!("/api/history?after_ms={}", now_ms.saturating_sub(8000)))?;
        Ok(Self::new(&status, &statistics, &history, now_ms))
    }

    fn new(status: &Value, statistics: &Value, history: &Value, now_ms: u64) -> Self {
        let summary = &status["summary"];
        let text =
            summary["text"].as_str().unwrap_or("This node is not a member of a cluster yet.");
        let command = summary["command"].as_str();
        let members = elements(&status["members"]);
        let mut members: Vec<_> =
            members.map(|member| Member::new(member, statistics, history)).collect();
        members.sort_by(|a, b| compare_names(&a.name, &b.name));
        Self {
            level: match summary["level"].as_str() {
                Some("ok") => Level::Ok,
                Some("critical") => Level::Critical,
                Some(_) | None => Level::Warning,
            },
            summary: command.map_or_else(|| text.to_owned(), |it| format!("{text} Try: {it}")),
            members,
            now_ms,
        }
    }
}

impl Member {
    fn new(member: &Value, statistics: &Value, history: &Value) -> Self {
        let name = member["name"].as_str().unwrap_or_default();
        let find = |reports_of_all| {
            let mut reports = reports(reports_of_all);
            reports.find(|(member, _)| *member == name).map_or(&Value::Null, |(_, report)| report)
        };
        let (now, last) = (find(statistics), find(history).as_array().and_then(|it| it.last()));
        let rate = |field: &str| last?[field].as_f64();
        let hits = rate("hits").zip(rate("misses")).filter(|(hits, misses)| hits + misses > 0.0);
        let state = match (member["alive"].as_bool(), member["slow_seconds"].as_u64()) {
            (Some(false), _) => "no response".to_owned(),
            (_, Some(_)) => "slow".to_owned(),
            (_, None) => member["state"].as_str().unwrap_or_default().to_owned(),
        };
        Self {
            name: name.to_owned(),
            state,
            values: [
                member["leads"].as_f64(),
                now["leader_keys"].as_f64(),
                rate("operations"),
                rate("p99_usec"),
                hits.map(|(hits, misses)| 100.0 * hits / (hits + misses)),
                now["data_bytes"].as_f64(),
                rate("evictions"),
                rate("errors").zip(rate("in_doubt")).map(|(errors, in_doubt)| errors + in_doubt),
                now["clients"].as_f64(),
            ],
        }
    }
}

/// The reports of all members that have responded, with their names.
pub(super) fn reports(response: &Value) -> impl Iterator<Item = (&str, &Value)> {
    elements(response)
        .filter_map(|member| Some((member["member"].as_str()?, member.get("report")?)))
}

/// The elements of an array; none for any other value.
pub(super) fn elements(array: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(super) fn format_count(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G"])
}

pub(super) fn format_bytes(value: f64) -> String {
    scaled(value, 1024.0, &["B", "K", "M", "G", "T"])
}

pub(super) fn format_duration(usec: f64) -> String {
    scaled(usec, 1000.0, &["µs", "ms", "s"])
}

/// Formats a number with at most three digits before the unit.
fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let precision = usize::from(value < 10.0 && value.fract() >= 0.05);
    format!("{value:.precision$}{}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_at_most_three_digits_and_a_unit() {
        let formatted = [0.0, 0.4, 7.0, 999.0, 1500.0, 123_456.0].map(format_count);
        assert_eq!(formatted, ["0", "0.4", "7", "999", "1.5k", "123k"]);
        assert_eq!(format_bytes(3_250_585_600.0), "3G");
        assert_eq!(format_duration(2048.0), "2ms");
    }
}
