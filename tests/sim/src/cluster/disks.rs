//! The disks of nodes, outages of several nodes, and the operator's commands for persistence.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_check::failure::Failure::Invariant;
use scatterhoard_node::storage::Inspection;
use scatterhoard_ring::{ClusterMap, Member, NodeId, PersistenceMode};

use super::{Cluster, MONITOR_HOST, Task};
use crate::disk::OperationLimit;
use crate::invariants::{Hosts, ProcessId};
use crate::{Port, ProcessState, SimDisk, status};

/// The way in which processes end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// `SIGTERM`, and a power cut after the exit.
    Stop,
    /// `SIGKILL`. Unsynced data stays in the page cache, until the next power cut.
    Kill,
    /// See [`Cluster::crash`].
    PowerCut,
}

/// An outage that waits for an operation of the disks.
pub(super) struct PlannedOutage {
    nodes: Vec<usize>,
    outage: Outage,
    limit: Arc<OperationLimit>,
    happened_at: Option<Duration>,
}

impl Hosts for Cluster {
    fn runs(&self, process: ProcessId) -> bool {
        self.host(process.host).runs_process(process.process_number)
    }

    fn synced_folders(&self, map: &ClusterMap) -> BTreeMap<NodeId, Inspection> {
        let folder = |member: &Member| {
            let host = self.hosts.iter().find(|it| it.peer() == member.endpoints.peer)?;
            Some((member.node, host.disk()?.synced_part().inspect().ok()?))
        };
        map.members.values().filter(|_| self.tries_recoveries).filter_map(folder).collect()
    }
}

impl Cluster {
    /// Lets `invariants/recoverable.rs` read all folders at each change. Each must stay on its host, undamaged and small.
    pub fn try_recoveries_at_changes(&mut self) {
        self.tries_recoveries = true;
    }

    /// The disk of a node.
    ///
    /// # Panics
    /// If it has none.
    #[must_use]
    pub fn disk(&self, node: usize) -> SimDisk {
        self.host(node).disk().expect("the node has a disk")
    }

    /// Returns true if a node has `--data-dir`.
    #[must_use]
    pub fn has_disk(&self, node: usize) -> bool {
        self.host(node).disk().is_some()
    }

    /// Changes the disk of a node whose process has ended or not yet begun. `None`: no `--data-dir`.
    pub fn mount(&mut self, node: usize, disk: Option<SimDisk>) {
        self.record_event(format!("the disk of n{node} is changed"));
        self.host(node).mount(disk);
    }

    /// Starts a node's name and disk on a new host, without join addresses. Returns its number.
    pub fn move_to_new_host(&mut self, node: usize) -> usize {
        let name = self.host(node).name.clone();
        let new = self.join_as(Some(&name));
        self.set_join_list(new, &[]);
        self.mount(new, Some(self.disk(node)));
        new
    }

    /// Gives the next process of a node another peer address, and all nodes the new list. Clients still find it.
    pub fn change_peer_address(&mut self, node: usize) {
        self.record_event(format!("n{node} gets a new peer address"));
        self.host(node).configure(|config| config.peer.set_port(config.peer.port() + 1));
        self.update_join_lists();
    }

    /// Gives the next processes of two hosts each other's names and disks.
    pub fn swap_names_and_disks(&mut self, one: usize, other: usize) {
        let [first, second] = [one, other].map(|it| (self.host(it).name.clone(), self.disk(it)));
        for (node, (name, disk)) in [(one, second), (other, first)] {
            self.host(node).configure(|config| config.name = Some(name));
            self.mount(node, Some(disk));
        }
    }

    /// Sends `hoard leave` to a node.
    ///
    /// # Errors
    /// The response.
    pub fn request_leave_by_http(&mut self, node: usize) -> Result<(), String> {
        let request = self.request(node, "/api/leave".to_owned());
        self.wait_task(&request).inspect(|()| self.host(node).is_leaving.set(true))
    }

    /// Sets the join addresses of a node's next process.
    pub fn set_join_list(&mut self, node: usize, others: &[usize]) {
        let address = |other: &usize| self.host(*other).peer().to_string();
        self.host(node).set_join(others.iter().map(address).collect());
    }

    /// The numbers of all nodes, running or not.
    #[must_use]
    pub fn nodes(&self) -> Vec<usize> {
        (1..=self.nodes_count()).collect()
    }

    /// Suspends these processes together for a time.
    pub fn freeze(&mut self, nodes: &[usize], time: Duration) {
        nodes.iter().for_each(|&node| self.pause(node));
        self.wait(time);
        nodes.iter().for_each(|&node| self.resume(node));
    }

    /// Sends `SIGTERM` to a node.
    pub fn request_stop(&mut self, node: usize) {
        self.record_event(format!("stop n{node}"));
        self.host(node).request_stop();
    }

    /// Ends the processes of these nodes at the same time.
    pub fn end_processes(&mut self, nodes: &[usize], outage: Outage) {
        if outage == Outage::Stop {
            nodes.iter().for_each(|&node| self.request_stop(node));
            self.wait_until("the nodes have stopped", |cluster| {
                nodes.iter().all(|&node| cluster.process_state(node) != ProcessState::Member)
            });
        }
        for &node in nodes {
            match outage {
                Outage::Kill => self.kill(node),
                Outage::Stop | Outage::PowerCut => self.crash(node),
            }
        }
    }

    /// Kills these nodes, or cuts their power, when their disks together have made this many more changes: creations,
    /// writes, syncs, renames and removals.
    ///
    /// # Panics
    /// For [`Outage::Stop`], which needs the disks.
    pub fn plan_outage(&mut self, nodes: &[usize], outage: Outage, operations_count: u64) {
        assert_ne!(outage, Outage::Stop);
        self.record_event(format!("{outage:?} of {nodes:?} after {operations_count} operations"));
        let limit = Arc::new(OperationLimit::new(operations_count));
        nodes.iter().for_each(|&node| self.disk(node).set_limit(Some(Arc::clone(&limit))));
        self.planned_outage =
            Some(PlannedOutage { nodes: nodes.to_vec(), outage, limit, happened_at: None });
    }

    /// Waits for the planned outage, which happens early if `is_due`. Returns the number of operations before it.
    ///
    /// # Panics
    /// If none is planned, or it takes longer than two minutes.
    pub fn wait_for_outage(&mut self, mut is_due: impl FnMut(&mut Self) -> bool) -> u64 {
        self.wait_until("the outage is due", |cluster| {
            cluster.planned_outage.as_ref().is_some_and(|it| it.happened_at.is_some())
                || is_due(cluster)
        });
        self.execute_outage_if(|_| true);
        self.planned_outage.as_ref().expect("an outage is planned").limit.count()
    }

    /// The time of the last planned outage.
    ///
    /// # Panics
    /// If it has not happened.
    #[must_use]
    pub fn outage_time(&self) -> Duration {
        self.planned_outage.as_ref().and_then(|it| it.happened_at).expect("it has happened")
    }

    /// Runs before the hosts send the output of a tick, so a power cut loses that.
    pub(super) fn step_outage(&mut self) {
        self.execute_outage_if(OperationLimit::is_exceeded);
    }

    fn execute_outage_if(&mut self, is_due: impl Fn(&OperationLimit) -> bool) {
        let due = self.planned_outage.take_if(|it| it.happened_at.is_none() && is_due(&it.limit));
        let Some(planned) = due else { return };
        self.end_processes(&planned.nodes, planned.outage);
        planned.nodes.iter().for_each(|&node| self.disk(node).set_limit(None));
        self.planned_outage = Some(PlannedOutage { happened_at: Some(self.elapsed()), ..planned });
    }

    /// Checks that no folder is damaged. Outages and failed operations must never cause that.
    ///
    /// # Panics
    /// If one is.
    #[track_caller]
    pub fn assert_intact_folders(&self) {
        for node in self.nodes() {
            let defects = match self.disk(node).inspect() {
                Ok(it) => {
                    it.files.into_values().filter_map(|it| it.damage).chain(it.warnings).collect()
                }
                Err(error) => vec![error],
            };
            assert!(defects.is_empty(), "{Invariant} the folder of n{node} has {defects:?}");
        }
    }

    /// Waits until each member has exactly one data file for each of its replicas.
    #[track_caller]
    pub fn wait_for_old_files_deleted(&mut self) {
        for node in self.nodes() {
            let name = self.host(node).name.clone();
            self.wait_until(&format!("n{node} has one file for each replica"), |cluster| {
                if cluster.process_state(node) != ProcessState::Member {
                    return true;
                }
                let status = cluster.statuses().into_iter().find(|it| it.0 == node);
                let Some((_, status)) = status else { return false };
                let count = status.partitions().iter().filter(|it| it.1.keys.is_some()).count()
                    + usize::from(status.controller_voters().contains(&name));
                let disk = cluster.disk(node);
                disk.names(".hoard").len() - disk.names(".damaged").len() == count
                    && disk.inspect().is_ok_and(|it| it.files.len() == count)
            });
        }
    }

    /// Sends `SAVE` to all members, until each has succeeded.
    pub fn save_all(&mut self) {
        self.save_on(&self.nodes());
    }

    /// The same for the members among these nodes.
    pub fn save_on(&mut self, nodes: &[usize]) {
        for (node, _) in self.statuses().into_iter().filter(|it| nodes.contains(&it.0)) {
            self.wait_until("a save succeeds", |cluster| {
                let connection = cluster.open_connection(node, Port::Cluster);
                let reply = cluster.send_command(&connection, "SAVE");
                cluster.close_connection(&connection);
                reply == "OK"
            });
        }
    }

    /// Sends `hoard persistence MODE` to a node. The error is the response.
    pub fn request_mode(&mut self, node: usize, mode: PersistenceMode) -> Task<Result<(), String>> {
        self.request(node, format!("/api/persistence?mode={mode}"))
    }

    /// Returns true if a node has saved a map in which the promise of this mode holds.
    #[must_use]
    pub fn has_promised(&self, node: usize, mode: PersistenceMode) -> bool {
        let map = self.disk(node).inspect().ok().and_then(|it| it.map);
        map.is_some_and(|it| (it.persistence.mode, it.persistence.promised) == (mode, mode))
    }

    /// Sends `hoard recover --ended NAME` to a node.
    ///
    /// # Errors
    /// The response.
    pub fn confirm_ended(&mut self, node: usize, name: &str) -> Result<(), String> {
        let request = self.request(node, format!("/api/node-ended?node={name}"));
        self.wait_task(&request)
    }

    /// Runs the first `hoard recover --ended` that the status of a node names. Returns true if that succeeds.
    pub fn run_named_command(&mut self, node: usize) -> bool {
        let status = self.http(node, "GET", "/api/status");
        let rest = status.split_once("`hoard recover --ended ").and_then(|it| it.1.split_once('`'));
        rest.is_some_and(|(names, _)| {
            names.split(" --ended ").all(|name| self.confirm_ended(node, name).is_ok())
        })
    }

    /// Sends `hoard recover --accept-damage` to a node.
    ///
    /// # Errors
    /// The response.
    pub fn accept_damage(&mut self, node: usize) -> Result<(), String> {
        let request = self.request(node, "/api/accept-damage".to_owned());
        self.wait_task(&request)
    }

    /// The response of a node to `hoard recover`: the groups that wait, with their reasons.
    pub fn lost_groups(&mut self, node: usize) -> String {
        let ip = self.ip_of(node);
        self.run(MONITOR_HOST, status::response(ip, "GET", "/api/lost-groups"))
    }

    pub(super) fn request(&mut self, node: usize, path: String) -> Task<Result<(), String>> {
        self.record_event(format!("n{node} gets {path}"));
        let ip = self.ip_of(node);
        self.spawn(MONITOR_HOST, async move {
            let response = status::response(ip, "POST", &path).await;
            if response.starts_with("HTTP/1.1 20") { Ok(()) } else { Err(response) }
        })
    }
}
