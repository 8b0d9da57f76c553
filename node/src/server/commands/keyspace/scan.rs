//! `SCAN` and `KEYS`: iterate over the keys of several partitions.
//!
//! On the any-key port an iteration covers the cluster, even if leaders or partitions change. On the cluster port it covers
//! the partitions that this node leads, and a client queries all nodes. If a partition then moved from a node
//! that was not yet queried to one that was, its keys would be missing without an error. So both commands
//! fail in this case, and have to be restarted.

use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::{Glob, Scan, ScanKind};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_ring::{GroupId, Slot, SlotRange};
use scatterhoard_store::Cursor;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    KeyFilter, KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest, TIMEOUT, partition,
};
use crate::admin::readiness;
use crate::origin::Origin;
use crate::server::cursor::{MarkedCursor, cursor_number, parse_cursor};
use crate::server::dispatch::leader::RETRY_INTERVAL;

/// Maximum number of partitions that one `SCAN` examines: most of a large cluster may be empty.
const SCANNED_PARTITIONS_MAX: usize = 64;

/// Maximum number of keys that one `SCAN` examines, even if the client requests more.
const SCANNED_KEYS_MAX: u64 = 100_000;

/// A `SCAN` returns when its keys reach this size.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// After this node has lost a leadership, no scan starts on the cluster port for this time. A client requests
/// the first page from all nodes one after the other, and the new leader may have answered before it led the
/// partition.
const LEADER_SETTLE_TIME: Duration = Duration::from_millis(100);

/// Hash of the slots that a node leads.
fn hash_slots(ranges: &[SlotRange]) -> u16 {
    let bounds = ranges.iter().flat_map(|range| [range.first().number(), range.last().number()]);
    let bytes: Vec<u8> = bounds.flat_map(u16::to_le_bytes).collect();
    xxh3_64(&bytes) as u16
}

impl KeyspaceClient {
    /// Returns the next cursor and the keys.
    pub(super) async fn scan(&self, scan: &Scan<'_>) -> Result<(u64, Vec<Vec<u8>>), KeyspaceError> {
        if scan.kind == ScanKind::Absent {
            return Ok((0, Vec::new()));
        }
        match self.origin {
            Origin::AnyKey => {
                let (next, keys) =
                    self.scan_ranges(scan, parse_cursor(scan.cursor), self.ranges()?).await?;
                Ok((cursor_number(next), keys))
            }
            Origin::Cluster | Origin::Peer => self.scan_led(scan).await,
        }
    }

    async fn scan_led(&self, scan: &Scan<'_>) -> Result<(u64, Vec<Vec<u8>>), KeyspaceError> {
        // Clients automatically retry the first page on all nodes. For later pages they have only the cursor.
        let moved_error =
            if scan.cursor == 0 { KeyspaceError::NotDone } else { KeyspaceError::Moved };
        if scan.cursor == 0 {
            self.check_leaders().await?;
        }
        let ranges = self.ranges()?;
        let slots_hash = hash_slots(&ranges);
        let cursor = MarkedCursor::parse(scan.cursor).ok_or(KeyspaceError::Moved)?;
        if scan.cursor != 0 && cursor.slots_hash != slots_hash {
            return Err(KeyspaceError::Moved);
        }
        let page = self.scan_ranges(scan, cursor.position, ranges).await;
        let (next, keys) = page.map_err(|error| match error {
            KeyspaceError::OtherLeader => moved_error,
            error => error,
        })?;
        if hash_slots(&self.ranges()?) != slots_hash {
            return Err(moved_error);
        }
        let next = MarkedCursor { slots_hash, position: next };
        Ok((next.number(), keys))
    }

    /// Appends an array of all matching keys.
    pub(super) async fn keys(
        &self,
        pattern: &Glob<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), KeyspaceError> {
        if self.origin != Origin::AnyKey {
            self.check_leaders().await?;
        }
        let filter =
            KeyFilter { pattern: Bytes::copy_from_slice(pattern.as_bytes()), value_type: None };
        let (mut encoded_keys, mut found_count) = (Vec::new(), 0);
        let ranges = self.ranges()?;
        for &range in &ranges {
            let mut cursor = Cursor::at_slot(range.first());
            loop {
                let page = self.page(range, cursor, partition::PAGE_KEYS_MAX, &filter);
                let (next, keys) = page.await?;
                found_count += keys.len();
                let mut encoder = Encoder::new(&mut encoded_keys, protocol);
                keys.iter().for_each(|key| encoder.bulk(key));
                if next == Cursor::START {
                    break;
                }
                cursor = next;
                tokio::task::yield_now().await;
            }
        }
        if self.origin != Origin::AnyKey && self.ranges()? != ranges {
            return Err(KeyspaceError::NotDone);
        }
        Encoder::new(out, protocol).array(found_count);
        out.extend_from_slice(&encoded_keys);
        Ok(())
    }

    /// Returns an error if a partition is changing its leader, or did so a moment ago: a node that the client
    /// has already queried may now lead more than it returned. Waits for the new leader first, so that the
    /// client's retry succeeds.
    async fn check_leaders(&self) -> Result<(), KeyspaceError> {
        let map = self.core.shared.cluster_map.newest().ok_or(KeyspaceError::NotDone)?;
        let are_known = || {
            let routes = self.core.partitions.routing.load();
            let map = routes.cluster_map().unwrap_or(&map);
            // A partition that has lost its quorum is ignored. No node answers for it, so the keys of the
            // others are still complete.
            map.partitions_of(self.database).all(|(&id, _)| {
                routes.leader_of(GroupId::Partition(id)).is_some()
                    && map.partitioning.reshape_of(id).is_none()
                    || readiness::is_leaderless(&self.core.admin, id)
            })
        };
        let lost_at = || self.core.partitions.routing.leadership_lost_at();
        if are_known() && lost_at().is_none_or(|lost| lost.elapsed() >= LEADER_SETTLE_TIME) {
            return Ok(());
        }
        let deadline = Instant::now() + TIMEOUT;
        let mut routes = self.core.partitions.routing.subscribe();
        while !are_known() && Instant::now() < deadline {
            let retry_at = (Instant::now() + RETRY_INTERVAL).min(deadline);
            let _changed_or_timeout = tokio::time::timeout_at(retry_at, routes.changed()).await;
        }
        // There is no other node that could have returned more or fewer partitions.
        let is_alone = map.members.len() == 1 && are_known();
        if is_alone { Ok(()) } else { Err(KeyspaceError::NotDone) }
    }

    /// The next page of a range, whichever partitions have its slots now. The cursor is [`Cursor::START`] after the last.
    async fn page(
        &self,
        range: SlotRange,
        cursor: Cursor,
        count: u32,
        filter: &KeyFilter,
    ) -> Result<(Cursor, Vec<Vec<u8>>), KeyspaceError> {
        let request = KeyspaceRequest::Page { cursor, count, filter: filter.clone() };
        let (from, deadline) = (cursor.slot().unwrap_or(range.first()), Instant::now() + TIMEOUT);
        let (slots, mut next, mut keys) = loop {
            let slots = self.slots_around(from);
            match self.query(slots, &request).await {
                Ok(KeyspaceReply::Page { next, keys }) => break (slots, next, keys),
                Ok(_) => return Err(KeyspaceError::NotDone),
                Err(KeyspaceError::Reshaped) if Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        };
        if next == Cursor::START {
            next = Slot::new(slots.last().number() + 1).map_or(Cursor::START, Cursor::at_slot);
        }
        if slots.last() > range.last() {
            keys.retain(|key| range.contains(Slot::for_key(key)));
        }
        let is_inside = next.slot().is_some_and(|slot| slot <= range.last());
        Ok((if is_inside { next } else { Cursor::START }, keys))
    }

    /// One step of a scan over these slots. A cursor contains a slot and a position in it that is the same in
    /// every replica, so a scan continues after a leader change.
    async fn scan_ranges(
        &self,
        scan: &Scan<'_>,
        cursor: Cursor,
        ranges: Vec<SlotRange>,
    ) -> Result<(Cursor, Vec<Vec<u8>>), KeyspaceError> {
        let mut progress = ScanProgress::new(cursor, scan.count);
        let Some(from) = cursor.slot() else { return Ok((Cursor::START, Vec::new())) };
        let pattern = scan.pattern.map_or(&b"*"[..], |pattern| pattern.as_bytes());
        let filter = KeyFilter {
            pattern: Bytes::copy_from_slice(pattern),
            value_type: scan.kind.value_type(),
        };
        let remaining = ranges.into_iter().filter(|range| range.last() >= from);
        for (scanned_count, range) in remaining.enumerate() {
            if scanned_count == SCANNED_PARTITIONS_MAX || progress.is_done() {
                return Ok((Cursor::at_slot(range.first()).max(progress.cursor), progress.keys));
            }
            progress.cursor = progress.cursor.max(Cursor::at_slot(range.first()));
            loop {
                let step = progress.next_count();
                let (next, keys) = self.page(range, progress.cursor, step, &filter).await?;
                if next == Cursor::START {
                    // Fewer keys than requested were examined, but at least these. Many partitions may be
                    // empty.
                    let examined_count = keys.len() as u64;
                    progress.add_page(keys, examined_count);
                    break;
                }
                progress.add_page(keys, step.into());
                progress.cursor = next;
                if progress.is_done() {
                    return Ok((next, progress.keys));
                }
                tokio::task::yield_now().await;
            }
        }
        Ok((Cursor::START, progress.keys))
    }
}

/// State of one `SCAN`.
struct ScanProgress {
    cursor: Cursor,
    keys: Vec<Vec<u8>>,
    bytes: usize,
    /// Number of keys that are still to be examined.
    remaining: u64,
    count: u64,
}

impl ScanProgress {
    fn new(cursor: Cursor, count: u64) -> Self {
        let count = count.clamp(1, SCANNED_KEYS_MAX);
        Self { cursor, keys: Vec::new(), bytes: 0, remaining: count, count }
    }

    /// Number of keys to examine next.
    fn next_count(&self) -> u32 {
        u32::try_from(self.remaining).unwrap_or(u32::MAX).clamp(1, partition::PAGE_KEYS_MAX)
    }

    fn add_page(&mut self, keys: Vec<Vec<u8>>, examined_count: u64) {
        self.bytes += keys.iter().map(Vec::len).sum::<usize>();
        self.remaining = self.remaining.saturating_sub(examined_count);
        self.keys.extend(keys);
    }

    fn is_done(&self) -> bool {
        self.remaining == 0
            || self.keys.len() as u64 >= self.count
            || self.bytes >= SCANNED_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_slot_ranges_have_different_hashes() {
        let range = |first, end| SlotRange::new(first, end).unwrap();
        let all = [
            vec![],
            vec![range(0, 100)],
            vec![range(0, 200)],
            vec![range(0, 100), range(100, 200)],
            vec![range(100, 200)],
        ];
        let hashes: std::collections::BTreeSet<_> =
            all.iter().map(|ranges| hash_slots(ranges)).collect();
        assert_eq!(hashes.len(), all.len());
    }
}
