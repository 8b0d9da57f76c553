//! The controller's state machine: applies changes from its log to the cluster map.

use std::io::Read;
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_ring::{ChangeError, ClusterMap, MapChange};

use crate::copy::{Content, FileReader, FormatError};
use crate::failpoints::{self, TraceEvent};
use crate::map_watch::ClusterMapWatch;
use crate::raft::ApplyResult;
use crate::state_machine::{Corrupt, MissingPart, SnapshotInstaller, StateMachine};

/// Result of a change: the new cluster map, or the reason for the rejection.
pub type ChangeResult = Result<Arc<ClusterMap>, ChangeError>;

/// One controller member's copy of the cluster map. The node adopts each new version that is applied here.
pub struct ControllerStateMachine {
    state: Mutex<ControllerState>,
    cluster_map: ClusterMapWatch,
}

#[derive(Clone, Default)]
struct ControllerState {
    /// `None` until the group is bootstrapped or a snapshot is installed.
    cluster_map: Option<Arc<ClusterMap>>,
    /// Index of the last entry that was applied, whether its change was accepted or rejected.
    applied_index: u64,
}

impl ControllerStateMachine {
    /// A controller replica that waits for a snapshot.
    #[must_use]
    pub fn empty(maps: ClusterMapWatch) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), cluster_map: maps })
    }

    /// A controller replica with an initial cluster map. Its node adopts the map after the replica is open.
    #[must_use]
    pub fn with_cluster_map(map: Arc<ClusterMap>, maps: ClusterMapWatch) -> Arc<Self> {
        let state = ControllerState { cluster_map: Some(map), applied_index: 0 };
        Arc::new(Self { state: Mutex::new(state), cluster_map: maps })
    }
}

impl ControllerStateMachine {
    /// The map in the first `bytes` of a controller's file, with all entries applied. `None` unless it follows from the
    /// committed map `known`: the file may have entries that a later leader has replaced.
    pub fn read_map(
        file: FileReader<impl Read>,
        bytes: u64,
        known: &ClusterMap,
    ) -> (Option<Arc<ClusterMap>>, Option<FormatError>) {
        let controller = Self::empty(ClusterMapWatch::default());
        let (mut received, mut follows) =
            (ReceivedState { controller, state: ControllerState::default() }, false);
        let (_, error) = file.read(bytes, &mut |content| {
            match content {
                Content::Piece(index, piece) => received.install_piece(index, piece)?,
                Content::SnapshotEntry(index, it) | Content::Entry(index, it) => {
                    received.install_entry(index, it)?
                }
                Content::SnapshotEnd(_) => {}
            }
            let is_committed = matches!(content, Content::Piece(..));
            let map = received.state.cluster_map.as_deref();
            follows |=
                map.is_some_and(|map| map == known || is_committed && map.epoch > known.epoch);
            Ok(())
        });
        (received.state.cluster_map.filter(|_| follows), error)
    }

    /// Returns false for the result of an entry that may not be committed. A recovery applies such entries, too.
    ///
    /// They must not replace a map that the lost controller has committed instead. Nor may they finish a reshape: it may
    /// have been cancelled, and its parents may have later writes. If it was finished and any child has served, a
    /// node with a replica of that child had the map, and the recovery has fetched it.
    fn may_adopt(&self, previous: &Arc<ClusterMap>, next: &ClusterMap) -> bool {
        let finishes_reshape = || previous.partitions.keys().any(|&id| next.is_replaced(id));
        !self.cluster_map.may_be_revoked(next)
            || self.cluster_map.newest().as_ref() == Some(previous) && !finishes_reshape()
    }
}

impl ControllerState {
    /// Applies the change at `index`, unless it was already applied.
    fn apply(&mut self, index: u64, payload: &[u8]) -> Result<Option<ChangeResult>, Corrupt> {
        let change =
            MapChange::decode(payload).map_err(|_| Corrupt("change of the cluster map"))?;
        if index <= self.applied_index {
            return Ok(None);
        }
        self.applied_index = index;
        let Some(map) = &self.cluster_map else {
            return Err(Corrupt("controller log: change before the first cluster map"));
        };
        let mut next = ClusterMap::clone(map);
        let decision: ChangeResult = next.apply_change(index, &change).map(|()| Arc::new(next));
        if let Ok(map) = &decision {
            self.cluster_map = Some(Arc::clone(map));
        }
        Ok(Some(decision))
    }
}

impl StateMachine for ControllerStateMachine {
    fn apply(
        &self,
        index: u64,
        payload: &[u8],
        _needs_result: bool,
    ) -> Result<ApplyResult, Corrupt> {
        let mut state = self.state.lock();
        let previous = state.cluster_map.clone();
        let Some(decision) = state.apply(index, payload)? else { return Ok(ApplyResult::NONE) };
        if let (Some(previous), Ok(map)) = (previous, &decision)
            && self.may_adopt(&previous, map)
        {
            failpoints::emit(|| TraceEvent::MapChanged { cluster_map: map });
            self.cluster_map.adopt(Arc::clone(map));
        }
        Ok(ApplyResult::new(decision))
    }

    fn snapshot_piece(&self, _position: u64, out: &mut Vec<u8>) -> Option<u64> {
        let state = self.state.lock();
        out.extend_from_slice(&state.applied_index.to_be_bytes());
        if let Some(map) = &state.cluster_map {
            out.extend_from_slice(&map.encode());
        }
        None
    }

    fn newest_index(&self) -> u64 {
        self.state.lock().applied_index
    }

    fn begin_install(self: Arc<Self>, missing: MissingPart) -> Box<dyn SnapshotInstaller> {
        let state = match missing {
            MissingPart::State => ControllerState::default(),
            MissingPart::Entries => self.state.lock().clone(),
        };
        Box::new(ReceivedState { controller: self, state })
    }
}

/// A state that replaces the controller's state when it is complete.
struct ReceivedState {
    controller: Arc<ControllerStateMachine>,
    state: ControllerState,
}

impl SnapshotInstaller for ReceivedState {
    fn install_piece(&mut self, _index: u64, piece: &[u8]) -> Result<(), Corrupt> {
        let (index, map) = piece.split_first_chunk::<8>().ok_or(Corrupt("controller snapshot"))?;
        let map = ClusterMap::decode(map)
            .map_err(|_| Corrupt("cluster map in the controller snapshot"))?;
        self.state = ControllerState {
            cluster_map: Some(Arc::new(map)),
            applied_index: u64::from_be_bytes(*index),
        };
        Ok(())
    }

    fn install_entry(&mut self, index: u64, payload: &[u8]) -> Result<(), Corrupt> {
        self.state.apply(index, payload).map(|_decision| ())
    }

    fn finish(self: Box<Self>, _index: u64) {
        if let Some(map) = &self.state.cluster_map {
            failpoints::emit(|| TraceEvent::MapChanged { cluster_map: map });
            self.controller.cluster_map.adopt(Arc::clone(map));
        }
        *self.controller.state.lock() = self.state;
    }
}
