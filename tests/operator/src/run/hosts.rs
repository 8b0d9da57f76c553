//! Starts and ends of processes, with their addresses, volumes and published names.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Isolation, Run, SECOND};
use crate::deployment::Machine;
use crate::promises::{Harm, WITH_MOVES};
use crate::status::Status;
use crate::{Address, Addresses, Cut, Outage, Process, Signal, Volume};

/// The time from `SIGTERM` to `SIGKILL`, in seconds. It is longer than `--leave-timeout`.
const GRACE_SECONDS: u32 = 15;

/// Each host costs time in a simulation, so no further ones are added while an old one is free.
const ADDRESSES_COUNT_MAX: usize = 24;

impl Run<'_> {
    pub(super) fn harm(&mut self, side: usize, nodes: &[usize], harm: Harm) {
        let cluster = &mut self.sides[side];
        for &node in nodes {
            cluster.promises.record_harm(self.site.now(), node, harm);
            cluster.complete_since = None;
            cluster.newer_keys = None;
        }
        if cluster.promises.is_void() {
            self.site.allow_histories();
        }
    }

    /// Ends those of these nodes that run, at the same time.
    pub(super) fn end(&mut self, side: usize, nodes: &[usize], outage: Outage) {
        let mut ending = self.sides[side].running();
        ending.retain(|it| nodes.contains(&it.0));
        if outage == Outage::Stop {
            ending.iter().for_each(|it| self.site.signal(it.1, Signal::Terminate));
            let latest = self.site.now() + GRACE_SECONDS * SECOND;
            while self.site.now() < latest
                && ending.iter().any(|it| self.site.process(it.1) == Process::Running)
            {
                self.site.wait(SECOND / 20);
            }
        }
        for (node, address) in ending {
            let harm = match self.site.process(address) {
                _ if !self.setup.has_folders() => Harm::Lost,
                Process::Finished => Harm::Stopped,
                Process::Running | Process::Failed(_) => Harm::Crashed,
            };
            let signal = if outage == Outage::Kill { Signal::Kill } else { Signal::PowerOff };
            self.site.signal(address, signal);
            self.sides[side].machine(node).down_since = Some(self.site.now());
            self.harm(side, &[node], harm);
        }
        self.update_network();
    }

    /// Starts those of these nodes that are down, where the setup puts them.
    pub(super) fn start(&mut self, side: usize, nodes: &[usize]) {
        match self.setup.addresses {
            Addresses::Kept => self.launch(side, nodes),
            Addresses::Fresh | Addresses::Reused => self.start_elsewhere(side, nodes),
        }
    }

    pub(super) fn start_elsewhere(&mut self, side: usize, nodes: &[usize]) {
        let nodes = self.down(side, nodes);
        let before = self.sides[side].machines.clone();
        for &node in &nodes {
            self.site.signal(before[&node].address, Signal::PowerOff);
            let address = self.free_address(self.sides[side].name);
            self.sides[side].machine(node).address = address;
            if !self.setup.has_folders() {
                self.empty_volume(side, node);
            }
        }
        self.launch(side, &nodes);
        let cluster = &mut self.sides[side];
        for node in nodes {
            let join = &cluster.machines[&node].join;
            let is_unchanged = *join == before[&node].join && self.setup.version >= WITH_MOVES;
            let can_return = join.is_empty() || is_unchanged || cluster.reaches_other(node, join);
            cluster.promises.record_move(self.site.now(), node, can_return);
        }
    }

    /// Starts those of these nodes that are down, at their present addresses.
    pub(super) fn launch(&mut self, side: usize, nodes: &[usize]) {
        for node in self.down(side, nodes) {
            let cluster = &mut self.sides[side];
            let join = cluster.join_list(node);
            if cluster.looks_like_copy(node, &join) {
                cluster.promises.record_stray_folder(self.site.now());
            }
            cluster.machine(node).join = join;
            self.start_process(side, node);
        }
    }

    pub(super) fn start_process(&mut self, side: usize, node: usize) {
        if self.sides[side].may_repeat_generation {
            let mut others = self.sides[side].running().into_iter().filter(|it| it.0 != node);
            if !others.any(|it| Status::local(self.site, it.1).is_member()) {
                self.site.forget_history();
            }
        }
        let cluster = &mut self.sides[side];
        cluster.machine(node).down_since = None;
        cluster.machine(node).started_at = self.site.now();
        let launch = cluster.launch(node);
        self.site.note(format!(
            "{} starts at {:?} with {:?} and {:?}",
            cluster.pod_name(node),
            launch.address,
            launch.volume,
            launch.join
        ));
        self.update_network();
        self.site.start(&launch);
    }

    fn down(&self, side: usize, nodes: &[usize]) -> Vec<usize> {
        let machines = &self.sides[side].machines;
        let is_down = |node: &usize| machines.get(node).is_some_and(|it| it.down_since.is_some());
        nodes.iter().copied().filter(is_down).collect()
    }

    pub(super) fn add_node(&mut self, side: usize) {
        let machine = Machine::new(self.free_address(self.sides[side].name), self.new_volume());
        let cluster = &mut self.sides[side];
        cluster.last_number += 1;
        let node = cluster.last_number;
        cluster.machines.insert(node, machine);
        self.record_change(side, usize::MAX);
        self.launch(side, &[node]);
    }

    pub(super) fn record_change(&mut self, side: usize, copies_count: usize) {
        self.sides[side].promises.record_change(self.site.now(), copies_count);
        self.sides[side].complete_since = None;
    }

    pub(super) fn new_volume(&mut self) -> Volume {
        self.last_volume.0 += 1;
        self.last_volume
    }

    pub(super) fn empty_volume(&mut self, side: usize, node: usize) {
        let volume = self.new_volume();
        let machine = self.sides[side].machine(node);
        machine.volume = volume;
        machine.is_new = true;
    }

    pub(super) fn free_address(&mut self, deployment: &'static str) -> Address {
        let machines = || self.sides.iter().flat_map(|it| it.machines.values());
        let is_free = |&(&address, &owner): &(&Address, &&str)| {
            machines().all(|it| it.address != address)
                && (owner == deployment || self.setup.separates_copies())
        };
        let free = Vec::from_iter(self.addresses.iter().filter(is_free).map(|it| *it.0));
        let reuses = self.setup.addresses == Addresses::Reused && self.rng.random_ratio(2, 3)
            || self.addresses.len() >= ADDRESSES_COUNT_MAX;
        let reused = free.choose(&mut self.rng).copied().filter(|_| reuses);
        let address = reused.unwrap_or(Address(self.addresses.len() + 1));
        self.addresses.insert(address, deployment);
        address
    }

    /// Applies the cuts to the present addresses, and publishes these after a while.
    pub(super) fn update_network(&mut self) {
        let mut names = BTreeMap::<_, Vec<_>>::new();
        for cluster in &self.sides {
            for (node, address) in cluster.running() {
                names.insert(cluster.pod_name(node), vec![address]);
                names.entry(cluster.name.to_owned()).or_default().push(address);
            }
        }
        let lag = SECOND.mul_f64(self.rng.random_range(0.0..3.0));
        self.lagging_names.push_back((self.site.now() + lag, names));

        let mut cuts = Vec::new();
        for Isolation { group, is_total } in self.isolations.values() {
            let machines = &self.sides[group.side].machines;
            let inside = group.nodes.iter().filter_map(|it| Some(machines.get(it)?.address));
            let inside = Vec::from_iter(inside);
            for &to in self.addresses.keys().filter(|it| !inside.contains(it)) {
                cuts.extend(inside.iter().map(|&from| Cut { from, to, is_total: *is_total }));
            }
        }
        self.site.set_cuts(&cuts);
    }
}
