//! Notices that the target may have lost writes which it had acknowledged.
//!
//! A restart from files and a recovery both increase `slot_recoveries` in `INFO`. All keys are then copied again.
//!
//! `INFO` has only the evictions from the replicas of one node, so `HOARD.SAMPLE` asks the leaders of all partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use scatterhoard_resp::Value;
use tokio::time::Instant;

use crate::data::transfer::report::warn;
use crate::data::transfer::server_info::ServerInfo;
use crate::data::transfer::sink::Sink;

/// Interval between two queries of all leaders. A new replica has no count of earlier evictions.
const LEADERS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Losses {
    last: Option<ServerInfo>,
    /// The evictions from each database of the target, and the time of their query.
    evicted_counts: BTreeMap<u32, (i64, Instant)>,
    /// True if the target has evicted keys during the import, or may have done so unnoticed.
    pub(super) has_evicted: bool,
}

impl Losses {
    /// Returns true if a partition was recovered since the last call. Any key may then have an earlier value.
    pub(super) fn poll(&mut self, sink: &mut Sink) -> anyhow::Result<bool> {
        let info = ServerInfo::parse(sink.call(&[b"INFO", b"server", b"stats", b"cluster"])?)?;
        let last = self.last.as_ref().unwrap_or(&info);
        let has_changed = |name| last.field(name) != info.field(name);
        let was_recovered = has_changed("slot_recoveries");
        if has_changed("evicted_keys") && !has_changed("run_id") {
            self.record_eviction();
        }
        self.last = Some(info);
        Ok(was_recovered)
    }

    /// As [`Self::query_evictions`], unless that was done just now.
    pub(super) fn poll_evictions(&mut self, sink: &mut Sink, database: u32) -> anyhow::Result<()> {
        match self.evicted_counts.get(&database) {
            Some((_, at)) if at.elapsed() < LEADERS_INTERVAL => Ok(()),
            Some(_) | None => self.query_evictions(sink, database),
        }
    }

    /// Compares the evictions from a database with those at the last call, which must precede the first write to it.
    pub(super) fn query_evictions(&mut self, sink: &mut Sink, database: u32) -> anyhow::Result<()> {
        if self.has_evicted {
            return Ok(());
        }
        sink.select(database)?;
        let count = match evicted_count(&sink.call(&[b"HOARD.SAMPLE", b"0"])?) {
            Some(count) => count,
            None if may_evict_elsewhere(sink)? => {
                warn(
                    "the target may evict keys (--maxmemory), and HOARD.SAMPLE needs a permission; \
                     the cutover fails if keys are missing, also expired ones",
                );
                self.has_evicted = true;
                return Ok(());
            }
            None => 0,
        };
        let before = self.evicted_counts.insert(database, (count, Instant::now()));
        if before.is_some_and(|(before, _)| count > before) {
            self.record_eviction();
        }
        Ok(())
    }

    fn record_eviction(&mut self) {
        if !std::mem::replace(&mut self.has_evicted, true) {
            warn("the target evicts keys (--maxmemory); the cutover fails if some are missing");
        }
    }
}

/// Returns true if the target has a policy that evicts, and further nodes.
fn may_evict_elsewhere(sink: &mut Sink) -> anyhow::Result<bool> {
    let info = ServerInfo::parse(sink.call(&[b"INFO", b"memory", b"cluster"])?)?;
    let addresses = info.field("any_key_addresses");
    Ok(info.field("maxmemory") != "0"
        && info.field("maxmemory_policy") != "noeviction"
        && (addresses.is_empty() || addresses.contains(',')))
}

fn evicted_count(reply: &Value) -> Option<i64> {
    let Value::Array(fields) = reply else { return None };
    fields.chunks(2).find_map(|field| match field {
        [Value::Bulk(name), Value::Integer(count)] if name == b"evicted-keys" => Some(*count),
        _ => None,
    })
}
