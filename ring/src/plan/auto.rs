//! Balancing with an automatic number of partitions: stored slots first, then led slots, then fewer partitions.
//!
//! Partitions are split only for a node outside of its bounds, and merged only while all nodes are within them. A merge
//! keeps them there, so no merge causes a split.

use super::cluster_load::ClusterLoad;
use super::layout::{self, Part};
use super::shares::Shares;
use super::{balance, led_slots, merges, small_cluster, stored_slots};
use crate::MapChange;

/// The result of a rule for stored slots.
pub(super) enum Outcome {
    Change(Box<MapChange>),
    /// More data will move when groups have reached their placements.
    Moving,
    /// More data will move when reshapes are possible again.
    Postponed,
    /// The nodes are within their bounds, or cannot get closer to them.
    Done,
}

/// Input of the rules for an automatic number of partitions.
pub(super) struct Auto<'a> {
    pub(super) load: &'a ClusterLoad<'a>,
    pub(super) shares: &'a Shares,
    pub(super) parts: Vec<Part<'a>>,
}

impl Auto<'_> {
    /// Returns true if the cluster has ids and room for another partition.
    pub(super) fn can_split(&self) -> bool {
        layout::has_reshapes(self.load) && layout::room(&self.parts) > 0
    }

    /// Returns true if no member is in a state that usually ends soon: unresponsive, slow, or not yet known to all.
    pub(super) fn is_steady(&self) -> bool {
        let load = self.load;
        self.shares.nodes.iter().all(|&node| load.is_fit(node) || load.is_slow_for_long(node))
    }

    /// Returns true if all partitions have reported, and have reached their placements.
    pub(super) fn is_settled(&self) -> bool {
        let mut parts = self.parts.iter().filter(|part| self.is_running(part));
        parts.all(|part| self.load.is_settled(part.group(), part.placement))
    }

    /// Returns true if all nodes of the partition are eligible, so that it will reach its placement.
    pub(super) fn is_running(&self, part: &Part<'_>) -> bool {
        part.placement.nodes().all(|node| self.load.eligible.contains(&node))
    }
}

pub(super) fn balance<'a>(load: &'a ClusterLoad<'a>, shares: &'a Shares) -> Option<MapChange> {
    let auto = Auto { load, shares, parts: layout::parts(load) };
    let active_count = load.cluster_map.members.keys().filter(|&&it| load.is_active(it)).count();
    if active_count <= load.cluster_map.settings.replicas.into() {
        return small_cluster::balance(&auto);
    }
    if !shares.is_certain {
        return None;
    }
    balance::spread_databases(load, shares).or_else(|| match stored_slots::balance(&auto) {
        Outcome::Change(change) => Some(*change),
        Outcome::Moving => None,
        Outcome::Postponed => led_slots::move_leader(&auto),
        Outcome::Done => led_slots::move_leader(&auto)
            .or_else(|| led_slots::cut(&auto))
            .or_else(|| merges::reduce_partitions(&auto)),
    })
}
