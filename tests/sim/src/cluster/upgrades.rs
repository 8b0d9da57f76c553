//! Releases of nodes, and the cluster version.

use std::time::Duration;

use scatterhoard_node::ClusterVersion;
use scatterhoard_node::settings::Config;

use super::{Cluster, MONITOR_HOST, Task};
use crate::{ProcessState, status};

impl Cluster {
    /// Installs a release with this highest cluster version on a node, effective from its next start. With
    /// `auto_upgrade_after`, it upgrades the cluster by itself.
    pub fn install(
        &mut self,
        node: usize,
        version_max: ClusterVersion,
        auto_upgrade_after: Option<Duration>,
    ) {
        self.record_event(format!("n{node} gets a release of cluster version {version_max}"));
        self.host(node).configure(|config| {
            config.cluster_version_max = version_max;
            config.auto_upgrade_after = auto_upgrade_after;
        });
    }

    /// Changes the settings of a node, as an edit of its redis.conf does, and restarts it.
    pub fn restart_with_file(&mut self, node: usize, edit: impl FnOnce(&mut Config)) {
        self.restart_with(node, |config| {
            config.replaces_redis = true;
            edit(config);
        });
        self.wait_stable();
    }

    /// Kills a node, and starts it with other settings.
    pub fn restart_with(&mut self, node: usize, edit: impl FnOnce(&mut Config)) {
        self.host(node).configure(edit);
        self.kill(node);
        self.restart(node);
    }

    /// Installs the latest release on all nodes, also on later ones. The cluster is upgraded when each has been restarted.
    pub fn install_latest(&mut self) {
        let (version, after) = (ClusterVersion::LATEST, Some(Duration::from_secs(1)));
        (self.config.cluster_version_max, self.config.auto_upgrade_after) = (version, after);
        self.nodes().into_iter().for_each(|node| self.install(node, version, after));
    }

    /// Restarts the nodes that were absent during an upgrade, as docs/operate/upgrading.md says. They cannot read the map
    /// that has removed them.
    pub fn restart_outdated(&mut self) {
        for node in self.nodes() {
            if self.invariants.is_outdated(node) && self.process_state(node) == ProcessState::Member
            {
                self.kill(node);
                self.restart(node);
            }
        }
    }

    /// Sends `hoard upgrade` to a node. The result is true if the node reports success.
    pub fn request_upgrade(&mut self, node: usize) -> Task<bool> {
        self.record_event(format!("n{node} is asked to upgrade the cluster"));
        let ip = self.host(node).ip;
        self.spawn(MONITOR_HOST, async move { status::post(ip, "/api/upgrade").await })
    }

    /// The required and the active cluster version, as a node reports them.
    ///
    /// # Panics
    /// If the node is not a member.
    #[track_caller]
    pub fn versions(&mut self, node: usize) -> (u64, u64) {
        (
            self.metric(node, "hoard_cluster_version_required"),
            self.metric(node, "hoard_cluster_version"),
        )
    }
}
