//! The work that goes on while time passes: a client writes, a supervisor restarts processes, and the operator watches.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::IndexedRandom;

use super::{ORIGINALS, Run, SECOND};
use crate::promises::{Expect, Harm};
use crate::status::Status;
use crate::{Address, Mode, Process, Signal};

/// Hash tags all over the slots.
const TAGS: [&str; 3] = ["a", "b", "c"];

const ROUND_INTERVAL: Duration = Duration::from_millis(700);

/// A new leader of the controller removes nobody for three seconds, and may be elected only after the pause of the old one.
const ELECTION_INTERVAL_MIN: Duration = Duration::from_millis(5500);

/// Short, because a write delays the next act.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// A complete cluster still saves its new replicas, and records their voters. After this time, it is *whole*.
const COMPLETION_TIME: Duration = Duration::from_secs(2);

/// The shortest time between two starts by the supervisor.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);

impl Run<'_> {
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.site.now() + time;
        while self.site.now() < end {
            let now = self.site.now();
            while let Some(due) = self.lagging_names.front().filter(|it| it.0 <= now) {
                self.site.publish(&due.1);
                self.lagging_names.pop_front();
            }
            if self.next_election_at.is_some_and(|it| it <= now) {
                self.pause_leader(ORIGINALS);
                self.next_election_at = Some(now + self.setup.time(70).max(ELECTION_INTERVAL_MIN));
            }
            if self.next_round_at <= now {
                (0..self.sides.len()).for_each(|side| self.round(side));
                self.next_round_at = self.site.now() + ROUND_INTERVAL;
            }
            self.site.wait(end.saturating_sub(self.site.now()).min(SECOND / 10));
        }
    }

    /// Returns false if the condition does not hold within this time.
    pub(super) fn pass_until(
        &mut self,
        time: Duration,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end = self.site.now() + time;
        while !holds(self) {
            if self.site.now() >= end {
                return false;
            }
            self.pass(ROUND_INTERVAL);
        }
        true
    }

    fn round(&mut self, side: usize) {
        self.supervise(side);
        let node = self.sides[side].running().choose(&mut self.rng).map(|it| it.0);
        let is_served = node.is_some_and(|it| self.write(side, it, WRITE_TIMEOUT));
        if is_served && !self.sides[side].promises.is_whole() {
            self.watch(side);
        }
    }

    /// Writes new keys through a node. Returns true if all are acknowledged.
    pub(super) fn write(&mut self, side: usize, node: usize, timeout: Duration) -> bool {
        let is_cut_off = self.isolations.values().any(|it| {
            it.is_total && it.group.side == side && self.is_given_up_side(side, &it.group.nodes)
        });
        let cluster = &mut self.sides[side];
        let Some(machine) = cluster.machines.get(&node) else { return false };
        self.writes_count += 1;
        let keys = TAGS.map(|tag| format!("{{{tag}}}{}-{:05}", cluster.name, self.writes_count));
        let commands = keys.each_ref().map(|key| format!("SET {key} 1"));
        let replies = self.site.call(machine.address, &commands, timeout).unwrap_or_default();
        for (at, key) in keys.into_iter().enumerate() {
            let expect = match cluster.promises.is_given_up(node) {
                _ if replies.get(at).is_none_or(|it| it != "OK") => Expect::Any,
                true if is_cut_off => Expect::Absent,
                true => Expect::Any,
                false => Expect::Present,
            };
            cluster.promises.record_write(self.site.now(), key, expect);
        }
        replies == TAGS.map(|_| "OK")
    }

    fn is_given_up_side(&self, side: usize, nodes: &[usize]) -> bool {
        let cluster = &self.sides[side];
        cluster.machines.keys().all(|it| nodes.contains(it) == cluster.promises.is_given_up(*it))
    }

    /// Restarts failed processes, and retires the machines of drained ones.
    fn supervise(&mut self, side: usize) {
        for (node, address) in self.sides[side].running() {
            let machine = self.sides[side].machine(node);
            let is_due = self.site.now() >= machine.started_at + RESTART_INTERVAL;
            match self.site.process(address) {
                Process::Finished if machine.is_draining => {
                    self.site.signal(address, Signal::PowerOff);
                    self.sides[side].machines.remove(&node);
                    self.update_network();
                }
                Process::Finished => self.start_process(side, node),
                Process::Failed(message) if is_due => {
                    self.site.note(format!("the process at {address:?} has failed: {message}"));
                    machine.failure = message;
                    self.start_process(side, node);
                }
                Process::Running | Process::Failed(_) => {}
            }
        }
    }

    pub(super) fn statuses(&mut self, side: usize) -> Vec<(usize, Status)> {
        let running = self.sides[side].running().into_iter();
        running.map(|(node, at)| (node, Status::local(self.site, at))).collect()
    }

    /// Ends the episode if the cluster is whole.
    fn watch(&mut self, side: usize) {
        let machines = &self.sides[side].machines;
        let splits = |nodes: &[usize]| machines.keys().any(|it| !nodes.contains(it));
        if machines.values().any(|it| it.down_since.is_some())
            || machines.values().any(|it| self.harmed_volumes.contains(&it.volume))
            || self.isolations.values().any(|it| it.group.side == side && splits(&it.group.nodes))
        {
            return;
        }
        let statuses = self.statuses(side);
        let ids = BTreeSet::from_iter(statuses.iter().map(|it| it.1.node()));
        let is_complete = statuses.iter().all(|it| it.1.is_complete() && it.1.members() == ids);
        let now = self.site.now();
        let since = &mut self.sides[side].complete_since;
        *since = since.or(Some(now)).filter(|_| is_complete);
        if since.is_none_or(|it| now < it + COMPLETION_TIME) || !self.save(side) {
            return;
        }
        let cluster = &mut self.sides[side];
        self.site.note(format!("{} is whole", cluster.name));
        cluster.may_repeat_generation = false;
        cluster.promises.record_whole(now, statuses[0].1.copies_count());
        for (node, status) in &statuses {
            let machine = cluster.machine(*node);
            machine.is_new = false;
            machine.is_draining = false;
            machine.failure.clear();
            machine.member_id = status.node().to_owned();
            machine.member_name = status.name().to_owned();
        }
    }

    fn save(&mut self, side: usize) -> bool {
        let save = ["SAVE".to_owned()];
        let mut running = self.sides[side].running().into_iter();
        self.setup.mode != Mode::Snapshot
            || running
                .all(|it| self.site.call(it.1, &save, 5 * SECOND).is_some_and(|it| it == ["OK"]))
    }

    /// The first node whose own status has this property.
    pub(super) fn find_node(
        &mut self,
        side: usize,
        is_such: fn(&Status) -> bool,
    ) -> Option<(usize, Address)> {
        let mut running = self.sides[side].running().into_iter();
        running.find(|it| is_such(&Status::local(self.site, it.1)))
    }

    pub(super) fn pause_leader(&mut self, side: usize) {
        let Some((node, address)) = self.find_node(side, Status::leads_controller) else { return };
        self.site.signal(address, Signal::Pause);
        self.site.wait(SECOND * 3 / 2);
        self.site.signal(address, Signal::Resume);
        if !self.sides[side].promises.tolerates_faults() {
            // It may have missed a recovery.
            self.harm(side, &[node], Harm::CutOff);
        }
    }
}
