//! A process gets nothing of a cluster version that it does not support, and a version that was active stays required.
//!
//! Simulated nodes of an earlier release run the present code, which can read everything. A real one would stop.

use std::collections::BTreeMap;

use scatterhoard_replication::failpoints::{Payload, TraceEvent};
use scatterhoard_ring::{ClusterMap, ClusterVersion, Epoch, GroupId};
use scatterhoard_store::{LogEntry, LoggedStep};

use super::{Invariant, ProcessId};

#[derive(Default)]
pub(super) struct Versions {
    /// The highest version of each host's process.
    supported: BTreeMap<usize, ClusterVersion>,
    /// The highest version that was active.
    active: Option<ClusterVersion>,
}

impl Versions {
    pub(super) fn set_supported(&mut self, host: usize, version: ClusterVersion) {
        self.supported.insert(host, version);
    }

    pub(super) fn is_outdated(&self, host: usize) -> bool {
        self.supported.get(&host).is_some_and(|&it| Some(it) < self.active)
    }

    fn check_supported(&self, process: ProcessId, needed: ClusterVersion) -> Result<(), String> {
        match self.supported.get(&process.host) {
            Some(&supported) if supported < needed => {
                Err(format!("got data of cluster version {needed}, but supports only {supported}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Invariant for Versions {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        if let TraceEvent::Applied { group, payload: Payload::Normal(entry), .. } = event
            && group.group != GroupId::Controller
            && self.check_supported(process, ClusterVersion::LATEST).is_err()
            && let Ok(entry) = LogEntry::parse(entry)
        {
            let mut features = entry.steps().filter_map(|step| match step {
                Ok(LoggedStep::Write(step)) => step.write.feature(),
                Ok(_) | Err(_) => None,
            });
            return features.try_for_each(|it| self.check_supported(process, it.version()));
        }
        let Some(map) = map_of(event) else { return Ok(()) };
        self.active = self.active.max(Some(map.versions.active));
        self.check_supported(process, map.versions.required)
    }
}

fn map_of<'a>(event: &'a TraceEvent<'_>) -> Option<&'a ClusterMap> {
    match event {
        TraceEvent::MapChanged { cluster_map } | TraceEvent::MapAdopted { cluster_map } => {
            Some(cluster_map)
        }
        _ => None,
    }
}

/// It assumes one history: a cluster that starts from copied folders has the same epochs, and its own upgrade.
#[derive(Default)]
pub(super) struct ActiveVersions {
    /// The first epoch at which each version was active.
    active_since: BTreeMap<ClusterVersion, Epoch>,
}

impl Invariant for ActiveVersions {
    fn on_event(&mut self, _: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let Some(map) = map_of(event) else { return Ok(()) };
        self.active_since.entry(map.versions.active).or_insert(map.epoch);
        let mut earlier = self.active_since.iter().filter(|&(_, &since)| since <= map.epoch);
        if let Some((active, _)) = earlier.find(|&(&active, _)| map.versions.required < active) {
            return Err(format!(
                "cluster map {} does not require the active version {active}",
                map.epoch
            ));
        }
        Ok(())
    }
}
