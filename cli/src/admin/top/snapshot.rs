//! State of the cluster at one time, from a node's HTTP interface.

use scatterhoard_api::{self as api, Level, MemberReport, Sample, Statistics, Status};

use crate::admin::get_json;
use crate::admin::moves;
use crate::output::format::compare_names;
use crate::output::numbers::{format_bytes, format_count, format_duration};
use crate::remote::http_client::HttpClient;

/// Title and format of a column with numbers.
type Column = (&'static str, fn(f64) -> String);

/// Titles of the columns before those with numbers.
pub(super) const LABELS: [&str; 2] = ["MEMBER", "STATE"];

/// All columns with numbers.
pub(super) const COLUMNS: [Column; 11] = [
    ("LEADS", |value| format!("{value}")),
    ("KEYS", format_count),
    ("OPS/S", format_count),
    ("P99", format_duration),
    ("HITS", |value| format!("{value:.0}%")),
    ("MEMORY", format_bytes),
    ("EVICTED/S", format_count),
    ("ERRORS/S", format_count),
    ("CLIENTS", |value| format!("{value}")),
    ("FORWARDED", |value| format!("{value:.0}%")),
    ("REPLICA", |value| format!("{value:.0}%")),
];

pub(super) struct Snapshot {
    pub(super) level: Level,
    /// The most important fact about the cluster, and a command that helps.
    pub(super) summary: String,
    /// The progress of all moves, if there are any.
    pub(super) moves: Option<String>,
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
    pub(super) fn load(admin: &HttpClient) -> anyhow::Result<Self> {
        let status: Status = get_json(admin, "/api/status?cluster")?;
        let statistics: Vec<MemberReport<Statistics>> = get_json(admin, "/api/statistics")?;
        let now_ms = reports(&statistics).map(|(_, report)| report.clock_ms).max().unwrap_or(0);
        // The last sample of each member is at most this old.
        let path = format!("/api/history?after_ms={}", now_ms.saturating_sub(8000));
        let history: Vec<MemberReport<Vec<Sample>>> = get_json(admin, &path)?;
        let Some(cluster) = status.details else {
            let summary = "This node is not a member of a cluster yet.".to_owned();
            return Ok(Self {
                level: Level::Warning,
                summary,
                moves: None,
                members: Vec::new(),
                now_ms,
            });
        };
        let members = cluster.members.iter().map(|member| {
            let last = report_of(member, &history).and_then(|samples| samples.last());
            Member::new(member, report_of(member, &statistics), last)
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|a, b| compare_names(&a.name, &b.name));
        let api::Summary { level, text, command, .. } = cluster.summary;
        let summary = command.map_or_else(|| text.clone(), |it| format!("{text} Try: {it}"));
        Ok(Self { level, summary, moves: moves::progress(&cluster.partitions), members, now_ms })
    }
}

impl Member {
    /// The texts for [`LABELS`] and [`COLUMNS`].
    pub(super) fn cells(&self) -> Vec<String> {
        let values = COLUMNS.iter().zip(self.values);
        let values =
            values.map(|((_, format), value)| value.map_or_else(|| "-".to_owned(), format));
        [self.name.clone(), self.state.clone()].into_iter().chain(values).collect()
    }

    fn new(member: &api::Member, now: Option<&Statistics>, last: Option<&Sample>) -> Self {
        let rate = |field: fn(&Sample) -> f32| last.map(|sample| f64::from(field(sample)));
        let reads = rate(|it| it.hits).zip(rate(|it| it.misses));
        let reads = reads.filter(|(hits, misses)| hits + misses > 0.0);
        let state = match (member.alive, member.slow_seconds) {
            (false, _) => "no response",
            (true, Some(_)) => "slow",
            (true, None) => member.state.name(),
        };
        Self {
            name: member.name.clone(),
            state: state.to_owned(),
            values: [
                Some(member.leads as f64),
                now.map(|it| it.leader_keys as f64),
                rate(|it| it.operations),
                last.and_then(|it| it.p99_usec).map(|usec| usec as f64),
                reads.map(|(hits, misses)| 100.0 * hits / (hits + misses)),
                now.map(|it| it.data_bytes as f64),
                rate(|it| it.evictions),
                last.map(|it| f64::from(it.errors) + f64::from(it.in_doubt)),
                now.map(|it| it.clients as f64),
                last.and_then(forwarded_percent),
                last.and_then(replica_percent),
            ],
        }
    }
}

/// A blocking command counts again when it is woken, so the share is limited.
fn forwarded_percent(sample: &Sample) -> Option<f64> {
    (sample.operations > 0.0)
        .then(|| f64::from(100.0 * sample.forwarded / sample.operations).min(100.0))
}

/// The share of the reads for followers that they have answered.
fn replica_percent(sample: &Sample) -> Option<f64> {
    let answered = sample.replica_reads;
    let all = answered + sample.forwarded_replica_reads;
    (all > 0.0).then(|| f64::from(100.0 * answered / all))
}

/// The reports of all members that have responded, with their names.
pub(super) fn reports<T>(response: &[MemberReport<T>]) -> impl Iterator<Item = (&str, &T)> {
    response.iter().filter_map(|it| Some((it.member.as_str(), it.report()?)))
}

fn report_of<'r, T>(member: &api::Member, response: &'r [MemberReport<T>]) -> Option<&'r T> {
    reports(response).find(|(name, _)| *name == member.name).map(|(_, report)| report)
}
