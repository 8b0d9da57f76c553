//! Replicas that are being copied, as a table and as one line.

use std::collections::BTreeMap;

use scatterhoard_api::{Partition, Transfer};

use crate::output::format::format_age;
use crate::output::numbers::format_bytes;

/// The columns of [`rows`].
pub(crate) const TITLES: [&str; 7] = ["MOVING", "FROM", "TO", "SENT", "SIZE", "RATE", "TIME LEFT"];

/// A copy that is being sent, or is planned.
struct Move<'a> {
    partition: &'a Partition,
    to: &'a str,
    /// `None` before and after the snapshot.
    transfer: Option<&'a Transfer>,
}

impl Move<'_> {
    fn size(&self) -> Option<u64> {
        self.transfer.map(|it| it.total_bytes).or(self.partition.bytes)
    }
}

fn moves(partitions: &[Partition]) -> impl Iterator<Item = Move<'_>> {
    partitions.iter().flat_map(|partition| {
        let sending = partition.transfers.iter().flatten().map(|it| &it.member);
        let waiting = partition.receivers().filter(|to| partition.transfer_to(to).is_none());
        let targets = sending.chain(waiting);
        targets.map(move |to| Move { partition, to, transfer: partition.transfer_to(to) })
    })
}

/// One row for each copy.
pub(crate) fn rows(partitions: &[Partition]) -> impl Iterator<Item = Vec<String>> {
    moves(partitions).map(|it| {
        let rate = it.transfer.map(|it| it.bytes_per_second).filter(|&rate| rate > 0);
        let cells = [
            Some(format!("p{}", it.partition.id)),
            it.partition.leader.clone(),
            Some(it.to.to_owned()),
            it.transfer.map(|it| bytes(it.sent_bytes)),
            it.size().map(bytes),
            rate.map(|rate| format!("{}/s", bytes(rate))),
            it.transfer.and_then(|it| it.seconds_left).map(format_age),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).to_vec()
    })
}

/// The sum of all copies; `None` if there are none. The time is that of the sender that needs the longest.
pub(crate) fn progress(partitions: &[Partition]) -> Option<String> {
    let (mut count, mut sent, mut size) = (0, 0, 0);
    let mut by_sender = BTreeMap::<_, (u64, u64)>::new();
    for it in moves(partitions) {
        let own_size = it.size().unwrap_or(0);
        let (own_sent, own_rate) =
            it.transfer.map_or((0, 0), |it| (it.sent_bytes, it.bytes_per_second));
        (count, sent, size) = (count + 1, sent + own_sent, size + own_size);
        let (unsent, rate) = by_sender.entry(&it.partition.leader).or_default();
        (*unsent, *rate) = (*unsent + own_size.saturating_sub(own_sent), *rate + own_rate);
    }
    let replicas = if count == 1 { "replica" } else { "replicas" };
    let line = format!("copying {count} {replicas}: {} of {}", bytes(sent), bytes(size));
    let measured = by_sender.values().filter(|(_, rate)| *rate > 0);
    match measured.clone().map(|(unsent, rate)| unsent.div_ceil(*rate)).max() {
        Some(seconds) => {
            let rate = bytes(measured.map(|(_, rate)| rate).sum());
            Some(format!("{line} at {rate}/s, about {} left", format_age(seconds)))
        }
        None => (count > 0).then_some(line),
    }
}

fn bytes(count: u64) -> String {
    format_bytes(count as f64)
}
