//! Output of `hoard bench`, as text and as JSON.

use scatterhoard_load::{Load, Outcome, Topology};
use scatterhoard_url::RemoteAddr;
use serde::Serialize;

use crate::args::{BenchArgs, BoundedInt};
use crate::output::format::format_table;

/// Share of a core from which the load generator may limit the result.
const GENERATOR_BUSY: f64 = 0.9;

#[derive(Serialize)]
pub(super) struct Report {
    server: String,
    cluster: bool,
    /// Number of nodes that served keys at the start.
    nodes: usize,
    clients: usize,
    pipeline: u64,
    rate: Option<u32>,
    keys: u64,
    value_bytes: usize,
    pub(super) interrupted: bool,
    pub(super) results: Vec<Measurement>,
}

#[derive(Serialize)]
pub(super) struct Measurement {
    pub(super) command: &'static str,
    #[serde(flatten)]
    pub(super) outcome: Outcome,
}

impl Report {
    pub(super) fn new(
        args: &BenchArgs,
        server: &RemoteAddr,
        load: &Load,
        topology: &Topology,
    ) -> Self {
        Self {
            server: server.to_string(),
            cluster: topology.is_cluster(),
            nodes: topology.nodes().len(),
            clients: load.clients,
            pipeline: load.pipeline,
            rate: args.rate.map(BoundedInt::into_number),
            keys: load.workload.keys,
            value_bytes: load.workload.value_bytes,
            interrupted: false,
            results: Vec::new(),
        }
    }

    pub(super) fn settings(&self) -> String {
        let Self { server, clients, pipeline, value_bytes, .. } = self;
        let kind = match (self.cluster, self.nodes) {
            (false, _) => "single server".into(),
            (true, 1) => "cluster, 1 leader".into(),
            (true, nodes) => format!("cluster, {nodes} leaders"),
        };
        let pacing =
            self.rate.map_or("closed loop".into(), |rate| format!("open loop at {rate}/s"));
        let plural = if *clients == 1 { "" } else { "s" };
        format!(
            "{server} ({kind}): {clients} client{plural}, pipeline {pipeline}, {value_bytes}-byte values, {pacing}."
        )
    }

    pub(super) fn text(&self) -> String {
        if self.results.is_empty() {
            return String::new();
        }
        let head = ["COMMAND", "REQUESTS", "PER SECOND", "P50", "P99", "P99.9", "MAX"];
        let mut text = format_table(&head, self.results.iter().map(Measurement::row));
        for result in &self.results {
            text.extend(result.notes().map(|note| format!("{}: {note}\n", result.command)));
        }
        if self.interrupted {
            text.push_str("Interrupted: these are the results so far.\n");
        }
        text
    }
}

impl Measurement {
    fn row(&self) -> Vec<String> {
        let Outcome { requests, requests_per_second, p50_us, p99_us, p999_us, max_us, .. } =
            self.outcome;
        let mut row =
            vec![self.command.into(), requests.to_string(), format!("{requests_per_second:.0}")];
        row.extend([p50_us, p99_us, p999_us, max_us].map(format_latency));
        row
    }

    /// Events that affect the meaning of the figures.
    fn notes(&self) -> impl Iterator<Item = String> {
        let outcome = &self.outcome;
        let Outcome { misses, moved, disconnects, unsent, .. } = *outcome;
        let is_busy = outcome.generator_cpu_seconds > GENERATOR_BUSY * outcome.seconds;
        [
            (!outcome.errors.is_empty())
                .then(|| format!("the figures include errors: {}", format_errors(outcome))),
            (misses > 0).then(|| format!("missing keys: {misses}")),
            (moved > 0).then(|| format!("redirected requests: {moved}")),
            (disconnects > 0).then(|| {
                format!("failed connections: {disconnects}; their requests were sent again")
            }),
            // A few requests become due just before the end of every run.
            (unsent > outcome.requests / 100)
                .then(|| format!("--rate was not reached; requests not sent: {unsent}")),
            is_busy.then(|| "hoard bench used a whole core; the server may be faster".into()),
        ]
        .into_iter()
        .flatten()
    }
}

pub(super) fn format_progress(outcome: &Outcome) -> String {
    let [p50, p99] = [outcome.p50_us, outcome.p99_us].map(format_latency);
    format!(
        "{:.0}/s  p50 {p50}  p99 {p99}  {}",
        outcome.requests_per_second,
        format_errors(outcome)
    )
}

pub(super) fn format_errors(outcome: &Outcome) -> String {
    let errors = outcome.errors.iter().map(|(code, count)| format!("{count} × {code}"));
    errors.collect::<Vec<_>>().join(", ")
}

fn format_latency(us: f64) -> String {
    let decimals = if us < 10_000.0 { 3 } else { 1 };
    format!("{:.decimals$} ms", us / 1000.0)
}
