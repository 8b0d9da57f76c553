//! The epoch of the cluster map never decreases in one process, and there is one map per epoch.
//!
//! The controller's log decides on cluster maps, so this is State Machine Safety (Raft, figure 3) as seen by
//! nodes that only read the resulting state. An epoch starts with the controller's generation, so it also
//! increases across generations.

use std::collections::HashMap;

use scatterhoard_replication::failpoints::TraceEvent;
use scatterhoard_ring::{ClusterId, ClusterMap, Epoch};

use super::{Invariant, ProcessId};

/// The newest cluster map of each process, and the content of each map.
#[derive(Default)]
pub(super) struct Epochs {
    newest: HashMap<ProcessId, Epoch>,
    cluster_maps: HashMap<(ClusterId, Epoch), ClusterMap>,
}

impl Invariant for Epochs {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let map = match event {
            TraceEvent::MapChanged { cluster_map: map } => map,
            TraceEvent::MapAdopted { cluster_map: map } => {
                let before = self.newest.insert(process, map.epoch);
                if before.is_some_and(|before| before >= map.epoch) {
                    return Err(format!("cluster map {} applied after {before:?}", map.epoch));
                }
                map
            }
            _ => return Ok(()),
        };
        let known =
            self.cluster_maps.entry((map.cluster, map.epoch)).or_insert_with(|| (*map).clone());
        if known != *map {
            return Err(format!("two different cluster maps with epoch {}", map.epoch));
        }
        Ok(())
    }
}
