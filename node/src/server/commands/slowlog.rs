//! `SLOWLOG` and `LATENCY`: reports about slow commands.
//!
//! The slow log names the commands that took time, and not those that waited for them. Commands that were answered at once
//! share the time of their batch. Of those that waited, the leader has timed the ones that can be long; the others count as 0.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use scatterhoard_command::{
    Invalidate, KeyspaceCommand, LatencyCommand, SlowLogCommand, resolve, slow_log_words,
};
use scatterhoard_resp::{Decoded, Decoder, Encoder};

use super::ConnectionState;
use crate::clock::WallClock as _;
use crate::config::Config;
use crate::config::is_public_setting;
use crate::server::context::ServerContext;
use crate::server::dispatch::batch;
use crate::stats::{CommandCount, LatencyEvents, SlowCommand, bucket_usec_max};

/// The slow commands of a connection that are not in the log yet.
#[derive(Default)]
pub(crate) struct Unlogged {
    /// True if a command of the current batch may have waited for other clients or nodes.
    pub(crate) has_waited: bool,
    /// Commands that were timed alone, in their order.
    pub(crate) timed: VecDeque<batch::SlowCommand>,
    /// Positions in the request buffer, with the average time of the commands there.
    batches: Vec<(Range<usize>, Duration)>,
}

/// A page of a scan with at most this count is short.
const SHORT_SCAN_COUNT_MAX: u64 = 1000;

pub(super) fn examines_many_keys(command: &KeyspaceCommand<'_>) -> bool {
    match command {
        KeyspaceCommand::Scan(scan) => scan.count > SHORT_SCAN_COUNT_MAX,
        KeyspaceCommand::Invalidate(it) => matches!(it, Invalidate::Prefix { .. }),
        KeyspaceCommand::Keys { .. }
        | KeyspaceCommand::Queues { .. }
        | KeyspaceCommand::TopKeys { .. }
        | KeyspaceCommand::Sample { .. } => true,
        KeyspaceCommand::Count
        | KeyspaceCommand::RandomKey
        | KeyspaceCommand::Flush(_)
        | KeyspaceCommand::FlushAll(_)
        | KeyspaceCommand::Inspect { .. } => false,
    }
}

impl ConnectionState {
    /// Records that the commands of the current batch took this time on average, with their waits.
    #[cold]
    pub(super) fn record_slow_batch(&mut self, each: Duration) {
        let each = if self.slow.has_waited { Duration::ZERO } else { each };
        if self.core.shared.settings.is_slow(each) {
            self.slow.batches.push((self.requests.clone(), each));
        }
    }

    /// Adds the slow commands to the log. Must be called before the request buffer changes.
    pub(crate) fn log_slow_commands(&mut self, buffer: &[u8]) {
        if !self.slow.batches.is_empty() || !self.slow.timed.is_empty() {
            self.add_to_slow_log(buffer);
        }
    }

    /// Decodes the requests again, so that fast commands need not keep their words.
    #[cold]
    fn add_to_slow_log(&mut self, buffer: &[u8]) {
        let shared = &self.core.shared;
        let count_max = shared.settings.slow_count_max().min(Config::SLOW_LOG_COUNT_MAX) as usize;
        let at = shared.wall.now();
        let client_name = self.client.details().name;
        let mut timed = std::mem::take(&mut self.slow.timed);
        let batches = std::mem::take(&mut self.slow.batches);
        let add = |batch::SlowCommand { words, duration }| {
            let client_name = client_name.clone();
            let entry =
                SlowCommand { id: 0, at, duration, words, addr: self.client.addr, client_name };
            shared.stats.slow_log.add(entry, count_max);
        };
        for (range, duration) in batches {
            let mut decoder = Decoder::new(self.limits());
            let mut rest = buffer.get(range).unwrap_or_default();
            while let Ok(Decoded::Request(request)) = decoder.decode(rest) {
                if let Ok(spec) = resolve(request.args()) {
                    let words = slow_log_words(spec, request.args(), is_public_setting);
                    let own = timed.pop_front_if(|it| it.words == words);
                    add(own.unwrap_or(batch::SlowCommand { words, duration }));
                }
                rest = &rest[request.bytes_consumed()..];
            }
        }
        timed.into_iter().for_each(add);
    }

    pub(super) fn serve_latency(&self, command: LatencyCommand<'_>, reply: &mut Encoder<'_>) {
        let latency = &self.core.shared.stats.latency_events;
        match command {
            LatencyCommand::Latest => match latency.latest() {
                None => reply.array(0),
                Some((latest, ms_max)) => {
                    reply.array(1);
                    reply.array(4);
                    reply.bulk(LatencyEvents::EVENT.as_bytes());
                    for number in [latest.at_secs, latest.ms, ms_max] {
                        reply.unsigned(number);
                    }
                }
            },
            LatencyCommand::History { event } => {
                let history = if is_event(event) { latency.history() } else { Vec::new() };
                reply.array(history.len());
                for entry in history {
                    reply.array(2);
                    reply.unsigned(entry.at_secs);
                    reply.unsigned(entry.ms);
                }
            }
            LatencyCommand::Graph { event } => {
                let event = String::from_utf8_lossy(event);
                let text = if is_event(event.as_bytes()) && latency.latest().is_some() {
                    "graphs are not supported: use LATENCY HISTORY".to_owned()
                } else {
                    format!("No samples available for event '{event}'")
                };
                reply.error("ERR", text);
            }
            LatencyCommand::Reset { events } => {
                let is_selected = events.is_empty() || events.iter().any(|event| is_event(event));
                reply.integer(i64::from(is_selected && latency.reset()));
            }
            LatencyCommand::Doctor => reply.verbatim(&self.latency_advice()),
            LatencyCommand::Histogram { commands } => self.put_histograms(&commands, reply),
        }
    }

    fn latency_advice(&self) -> String {
        let threshold = self.core.shared.settings.latency_threshold_ms();
        match self.core.shared.stats.latency_events.latest() {
            None if threshold == 0 => "Latency monitoring is disabled. \"CONFIG SET \
                 latency-monitor-threshold <milliseconds>\" enables it.\n"
                .to_owned(),
            None => format!("No command took {threshold} milliseconds or more.\n"),
            Some((latest, ms_max)) => format!(
                "Commands took {} milliseconds at second {} and at most {ms_max}. Times are from \
                 reading a command to having its reply; those of writes include a round trip to \
                 other nodes.\n",
                latest.ms, latest.at_secs
            ),
        }
    }

    fn put_histograms(&self, names: &[&[u8]], reply: &mut Encoder<'_>) {
        let mut counts = self.core.shared.stats.commands();
        counts.retain(|count| {
            let is_selected =
                names.is_empty() || names.iter().any(|name| has_name(count.name, name));
            is_selected && count.calls > 0
        });
        reply.map(counts.len());
        for count in &counts {
            put_histogram(reply, count);
        }
    }
}

/// Serves `SLOWLOG`.
pub(crate) fn serve_slow_log(
    core: &ServerContext,
    command: SlowLogCommand,
    reply: &mut Encoder<'_>,
) {
    let log = &core.shared.stats.slow_log;
    match command {
        SlowLogCommand::Get { count } => {
            let count = count.map_or(usize::MAX, |it| usize::try_from(it).unwrap_or(usize::MAX));
            let entries = log.newest(count);
            reply.array(entries.len());
            for entry in &entries {
                put_slow(reply, entry);
            }
        }
        SlowLogCommand::Len => reply.integer(log.len() as i64),
        SlowLogCommand::Reset => {
            log.reset();
            reply.ok();
        }
    }
}

/// Six elements: id, time, microseconds, words, address, name. Redis, `slowlogCommand`.
fn put_slow(reply: &mut Encoder<'_>, entry: &SlowCommand) {
    reply.array(6);
    reply.unsigned(entry.id);
    reply.unsigned(entry.at.millis() / 1000);
    reply.integer(i64::try_from(entry.duration.as_micros()).unwrap_or(i64::MAX));
    reply.bulk_array(&entry.words);
    reply.bulk(entry.addr.to_string().as_bytes());
    reply.bulk(entry.client_name.as_bytes());
}

/// Cumulative calls for each upper bound, without the bounds that add no calls. Redis, `LATENCY HISTOGRAM`.
fn put_histogram(reply: &mut Encoder<'_>, count: &CommandCount) {
    let mut calls = 0;
    let mut steps = Vec::new();
    for (bucket, &more) in count.buckets.iter().enumerate().filter(|&(_, &more)| more > 0) {
        calls += more;
        steps.push((bucket_usec_max(bucket), calls));
    }
    reply.bulk(count.name.as_bytes());
    reply.map(2);
    reply.named_numbers(&[("calls", count.calls)]);
    reply.bulk(b"histogram_usec");
    reply.map(steps.len());
    for (usec, calls) in steps {
        reply.unsigned(usec);
        reply.unsigned(calls);
    }
}

/// Returns true if this is the name of the command or of its parent command.
fn has_name(full: &str, name: &[u8]) -> bool {
    let command = full.split('|').next().unwrap_or(full);
    [full, command].iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

fn is_event(event: &[u8]) -> bool {
    event.eq_ignore_ascii_case(LatencyEvents::EVENT.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use scatterhoard_resp::{Protocol, ReplyLimits, Value};
    use scatterhoard_store::UnixMillis;

    use super::*;

    fn encoded_value(encode: impl FnOnce(&mut Encoder<'_>)) -> Value {
        let mut out = Vec::new();
        encode(&mut Encoder::new(&mut out, Protocol::Resp3));
        let (value, bytes) = Value::decode(&out, ReplyLimits::DEFAULT).unwrap().unwrap();
        assert_eq!(bytes, out.len());
        value
    }

    fn bulk(text: &str) -> Value {
        Value::Bulk(text.into())
    }

    #[test]
    fn a_slow_entry_has_six_elements() {
        let entry = SlowCommand {
            id: 7,
            at: UnixMillis::new(1_700_000_000_123),
            duration: Duration::from_millis(20),
            words: vec![b"get".to_vec(), b"k".to_vec()],
            addr: SocketAddr::from(([127, 0, 0, 1], 4000)),
            client_name: "worker".into(),
        };
        let expected = Value::Array(vec![
            Value::Integer(7),
            Value::Integer(1_700_000_000),
            Value::Integer(20_000),
            Value::Array(vec![bulk("get"), bulk("k")]),
            bulk("127.0.0.1:4000"),
            bulk("worker"),
        ]);
        assert_eq!(encoded_value(|out| put_slow(out, &entry)), expected);
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let mut count = CommandCount { name: "get", calls: 3, usec: 40, ..CommandCount::default() };
        (count.buckets[1], count.buckets[4]) = (1, 2);
        let value = encoded_value(|out| {
            out.map(1);
            put_histogram(out, &count);
        });
        let pair = |name: &str, value| (bulk(name), value);
        let steps =
            [(2, 1), (16, 3)].map(|(usec, calls)| (Value::Integer(usec), Value::Integer(calls)));
        let inner = vec![
            pair("calls", Value::Integer(3)),
            pair("histogram_usec", Value::Map(steps.to_vec())),
        ];
        assert_eq!(value, Value::Map(vec![pair("get", Value::Map(inner))]));
    }

    #[test]
    fn a_command_name_selects_its_subcommands() {
        assert!(has_name("client|list", b"CLIENT") && has_name("client|list", b"client|LIST"));
        assert!(!has_name("client|list", b"list"));
    }
}
