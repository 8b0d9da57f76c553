//! Raft timers, which are critical for safety: all nodes of a cluster use the same values, from the cluster
//! map.

use std::time::Duration;

use scatterhoard_ring::ClusterMap;

use crate::lease::lease_duration;

/// Raft's timers, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    /// Interval between a leader's heartbeats.
    pub heartbeat_ms: u32,
    /// Minimum time after which an election without a winner is repeated.
    pub election_ms_min: u32,
    /// Maximum of that time. Also the time during which followers reject other candidates after a message
    /// from the leader.
    pub election_ms_max: u32,
}

impl RaftTimers {
    /// The timers in a cluster map.
    #[must_use]
    pub fn from_cluster_map(map: &ClusterMap) -> Self {
        Self {
            heartbeat_ms: map.settings.heartbeat_ms,
            election_ms_min: map.settings.election_ms_min,
            election_ms_max: map.settings.election_ms_max,
        }
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms.into())
    }

    pub(crate) fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_ms_max.into())
    }

    /// Maximum round trip time to a majority with which a leader can renew its lease in time.
    #[must_use]
    pub fn round_trip_max(&self) -> Duration {
        lease_duration(self.election_ms_max).saturating_sub(self.heartbeat())
    }

    /// Maximum safe delay of an event loop for the lease: both the leader and its followers may be late in
    /// the same round trip.
    #[must_use]
    pub fn loop_delay_max(&self) -> Duration {
        self.round_trip_max() / 2
    }
}
