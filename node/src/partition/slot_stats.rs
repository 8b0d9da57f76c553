//! Keys, memory and commands of the slots that this node leads, in the sharded database.

use scatterhoard_ring::{Slot, SlotRange};
use tokio::time::Instant;

use super::Partition;
use super::routing_table::RoutingTable;

/// Statistics of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotUsage {
    pub(crate) slot: Slot,
    /// Includes expired keys that are not removed yet.
    pub(crate) keys_count: u64,
    /// Memory of the keys and of pending writes.
    pub(crate) bytes: u64,
    /// Commands that this node has executed since its start or `CONFIG RESETSTAT`.
    pub(crate) commands_count: u64,
    /// Set only by [`busiest`].
    pub(crate) commands_per_second: u64,
}

/// The led slots in a range, in ascending order. It takes constant time for each slot.
pub(crate) fn in_range(routes: &RoutingTable, range: SlotRange) -> Vec<SlotUsage> {
    let mut usages = Vec::new();
    for partition in routes.led_shards() {
        if let Some(slots) = partition.slots.intersection(range) {
            add_usages(&partition, slots.iter(), &mut usages);
        }
    }
    usages
}

/// At most `count` led slots that have had commands: first those with the highest rate, then those with the highest total.
///
/// Rates are measured between calls, so that a node without observers does no work. They are 0 at the first call, and
/// cover the last 4 to 6 seconds if calls are frequent.
pub(crate) fn busiest(routes: &RoutingTable, count: usize) -> Vec<SlotUsage> {
    let led = routes.led_shards();
    let Some(counters) = led.first().map(|it| &it.state_machine.stats.slots) else {
        return Vec::new();
    };
    let rates = counters.rates(Instant::now());
    let mut ranked = Vec::new();
    for partition in &led {
        let counted = partition.slots.iter().map(|slot| (slot, counters.commands_count(slot)));
        ranked.extend(counted.filter(|&(_, total)| total > 0).map(|(slot, total)| Ranked {
            rate: rates[usize::from(slot.number())],
            total,
            slot,
            partition,
        }));
    }
    let order = |a: &Ranked<'_>, b: &Ranked<'_>| {
        b.rate.total_cmp(&a.rate).then(b.total.cmp(&a.total)).then(a.slot.cmp(&b.slot))
    };
    if count < ranked.len() {
        ranked.select_nth_unstable_by(count, order);
        ranked.truncate(count);
    }
    ranked.sort_unstable_by(order);
    let mut usages = Vec::with_capacity(ranked.len());
    for Ranked { slot, partition, .. } in &ranked {
        add_usages(partition, std::iter::once(*slot), &mut usages);
    }
    for (usage, Ranked { rate, .. }) in usages.iter_mut().zip(ranked) {
        usage.commands_per_second = rate.round() as u64;
    }
    usages
}

struct Ranked<'p> {
    rate: f64,
    total: u64,
    slot: Slot,
    partition: &'p Partition,
}

fn add_usages(partition: &Partition, slots: impl Iterator<Item = Slot>, out: &mut Vec<SlotUsage>) {
    let (store, counters) = (partition.store.lock(), &partition.state_machine.stats.slots);
    out.extend(slots.map(|slot| {
        let usage = store.slot_usage(slot);
        SlotUsage {
            slot,
            keys_count: usage.keys_count as u64,
            bytes: (usage.expanded_bytes() + usage.pending_bytes) as u64,
            commands_count: counters.commands_count(slot),
            commands_per_second: 0,
        }
    }));
}
