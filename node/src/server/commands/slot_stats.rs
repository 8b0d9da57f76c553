//! `CLUSTER SLOT-STATS`: statistics of the slots that this node leads, in the format of Valkey.
//!
//! `SLOTSRANGE` includes both ends. By default, `ORDERBY` returns all slots in descending order. Slots with equal
//! values are sorted by their number.

use std::cmp::Reverse;

use scatterhoard_command::{SlotMetric, SlotSelection};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::SlotRange;

use crate::partition::slot_stats::{SlotUsage, in_range};
use crate::server::context::ServerContext;

/// Other tasks run after the reply has grown by this many slots.
const TURN_SLOTS_COUNT: usize = 2048;

pub(super) async fn put_slot_stats(
    core: &ServerContext,
    selection: SlotSelection,
    reply: &mut Encoder<'_>,
) {
    let usages = select(core, selection);
    reply.array(usages.len());
    for turn in usages.chunks(TURN_SLOTS_COUNT) {
        tokio::task::yield_now().await;
        for usage in turn {
            reply.array(2);
            reply.integer(usage.slot.number().into());
            reply.map(SlotMetric::NAMED.len());
            reply.named_numbers(&SlotMetric::NAMED.map(|(name, it)| (name, value_of(usage, it))));
        }
    }
}

fn select(core: &ServerContext, selection: SlotSelection) -> Vec<SlotUsage> {
    let routes = core.partitions.routing.load();
    match selection {
        SlotSelection::Range(range) => in_range(&routes, range),
        SlotSelection::Ordered { metric, limit, is_ascending } => {
            let mut usages = in_range(&routes, SlotRange::ALL);
            // The sort is stable, so slots with equal values keep their order.
            if is_ascending {
                usages.sort_by_key(|usage| value_of(usage, metric));
            } else {
                usages.sort_by_key(|usage| Reverse(value_of(usage, metric)));
            }
            usages.truncate(limit.into());
            usages
        }
    }
}

fn value_of(usage: &SlotUsage, metric: SlotMetric) -> u64 {
    match metric {
        SlotMetric::Keys => usage.keys_count,
        SlotMetric::Memory => usage.bytes,
        SlotMetric::Commands => usage.commands_count,
    }
}
