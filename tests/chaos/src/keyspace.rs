//! The two databases 0 of a standalone cluster. Their keys have different names, so that one history holds both. Pure.

use scatterhoard_ring::{Slot, SlotRange};

/// Number under which the unsharded database 0 is observed. It follows those of the sharded one.
pub(crate) const UNSHARDED_PARTITION: u16 = 8;

/// A database 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keyspace {
    /// That of the cluster ports, and by default of the any-key ports.
    Sharded,
    /// That of the any-key ports of a standalone cluster.
    Unsharded,
}

impl Keyspace {
    /// The end of the names of its keys.
    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            Self::Sharded => "",
            Self::Unsharded => ":unsharded",
        }
    }

    pub(crate) fn of_key(key: &[u8]) -> Self {
        let is_unsharded = key.ends_with(Self::Unsharded.suffix().as_bytes());
        if is_unsharded { Self::Unsharded } else { Self::Sharded }
    }

    pub(crate) const fn of_partition(number: u16) -> Self {
        if number == UNSHARDED_PARTITION { Self::Unsharded } else { Self::Sharded }
    }
}

/// Returns the position of the partition that has a key.
pub(crate) fn partition_index(partitions: &[(u16, SlotRange)], key: &[u8]) -> Option<usize> {
    let (keyspace, slot) = (Keyspace::of_key(key), Slot::for_key(key));
    partitions.iter().position(|&(number, slots)| {
        Keyspace::of_partition(number) == keyspace && slots.contains(slot)
    })
}
