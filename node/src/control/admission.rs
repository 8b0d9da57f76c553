//! Admission: this node joins or creates a cluster, admits other nodes, and leaves.

pub(crate) mod advertised;
pub(crate) mod announcer;
pub(crate) mod cold_start;
pub(crate) mod founders;
pub(crate) mod join_requests;
pub(crate) mod leaving;
pub(crate) mod membership;
pub(crate) mod superseded;
pub(crate) mod takeover;

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// State of this node's membership.
pub(crate) struct AdmissionState {
    pub(crate) advertised: advertised::Advertised,
    pub(crate) founders: founders::Founders,
    /// True while this node leaves the cluster: it starts nothing new.
    pub(crate) leaving: AtomicBool,
    /// Cancelled when this node is requested to leave.
    pub(crate) leave_requested: CancellationToken,
    /// Cancelled when the cluster has removed this node.
    pub(crate) removed: CancellationToken,
    /// Locked while a node with a default folder admits a second one, or stops with that folder. In between, its keys would be nowhere.
    pub(crate) saving: tokio::sync::Mutex<()>,
    /// The partitions whose last copy this node has dropped when it left.
    pub(crate) dropped: OnceLock<String>,
}

impl AdmissionState {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            advertised: advertised::Advertised::new(config),
            founders: founders::Founders::default(),
            leaving: AtomicBool::new(false),
            leave_requested: CancellationToken::new(),
            removed: CancellationToken::new(),
            saving: tokio::sync::Mutex::default(),
            dropped: OnceLock::new(),
        }
    }
}
