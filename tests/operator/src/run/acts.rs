//! The beginning and the end of each kind of act.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;

use super::background::WRITE_TIMEOUT;
use super::{COPIES, Group, Isolation, ORIGINALS, Run, SECOND};
use crate::promises::{Harm, WITH_ANCESTRY, WITH_RELOCATION};
use crate::status::Status;
use crate::{Act, Address, Addresses, DiskState, JoinList, Kind, Names, Outage, Volume, Who};

/// More nodes take longer to simulate, and have the same roles.
const NODES_COUNT_MAX: usize = 5;

/// An act that has begun.
struct Begun {
    number: usize,
    act: Act,
    group: Group,
    /// The volumes that it has harmed or filled, by node.
    volumes: BTreeMap<usize, Volume>,
}

impl Run<'_> {
    /// Returns false if a cluster has not become whole for an act that awaits it.
    pub(super) fn perform(&mut self, acts: &[Act]) -> bool {
        let mut steps = Vec::new();
        for (number, act) in acts.iter().enumerate() {
            for at in (0..act.count).map(|it| act.at + it * act.period()) {
                steps.extend([(at, number, false), (at + act.span, number, true)]);
            }
        }
        steps.sort_unstable();
        let mut begun = BTreeMap::new();
        let mut time = 0;
        for (at, number, is_end) in steps {
            let gap = self.setup.time(at - std::mem::replace(&mut time, at));
            let awaits_repair = acts[number].awaits_repair && at == acts[number].at && !is_end;
            // Careless copies need not become whole, and the originals only when these have ended.
            if awaits_repair && self.sides.iter().all(|it| !it.is_careless) {
                if !self.settle_and_check_writes() {
                    return false;
                }
            } else if begun.is_empty() {
                self.pass_until_idle(gap);
            } else {
                self.pass(gap);
            }
            if !is_end {
                begun.extend(self.begin(number, acts[number]).map(|it| (number, it)));
            } else if let Some(it) = begun.remove(&number) {
                self.finish(it);
            }
        }
        true
    }

    /// Skips the time in which nothing would happen.
    fn pass_until_idle(&mut self, time: std::time::Duration) {
        let first = time.min(2 * SECOND);
        self.pass(first);
        self.pass_until(time - first, |run| run.sides.iter().all(|it| it.promises.is_whole()));
    }

    fn select(&mut self, act: &Act) -> Group {
        let side = usize::from(act.is_for_copies).min(self.sides.len() - 1);
        let mut all = self.sides[side].nodes();
        // Otherwise, the speed of a drain would decide whether the next one happens.
        all.retain(|it| act.kind != Kind::Drain || !self.sides[side].machines[it].is_draining);
        let from = |first, count| all.iter().copied().cycle().skip(first).take(count).collect();
        let mut find = |is_such| self.find_node(side, is_such).map_or(all[0], |it| it.0);
        let nodes = match act.who {
            Who::One(first) => from(first, 1),
            Who::Leader => vec![find(Status::leads_controller)],
            Who::PartitionLeader => vec![find(Status::leads_first_partition)],
            Who::Most(first) => from(first, if all.len() > 2 { all.len() / 2 + 1 } else { 1 }),
            Who::All => all,
        };
        Group { side, nodes }
    }

    fn is_possible(&self, kind: Kind, group: &Group) -> bool {
        let cluster = &self.sides[group.side];
        let has_ancestry = self.setup.version >= WITH_ANCESTRY;
        let has_others = group.nodes.len() < cluster.machines.len();
        match kind {
            _ if kind.needs_folders() && !self.setup.has_folders() => false,
            Kind::Copy => self.sides.len() == 1,
            Kind::IsolatedCopy => self.sides.len() == 1 && has_ancestry,
            Kind::GiveUp => has_others && has_ancestry,
            Kind::Cut => has_others,
            Kind::Add => cluster.machines.len() < NODES_COUNT_MAX,
            Kind::Drain => !cluster.machines[&group.nodes[0]].is_draining,
            _ => true,
        }
    }

    fn begin(&mut self, number: usize, act: Act) -> Option<Begun> {
        let group = Some(self.select(&act)).filter(|it| self.is_possible(act.kind, it))?;
        let Group { side, ref nodes } = group;
        let name = self.sides[side].name;
        self.site.note(format!("act {number} begins: {:?} of {nodes:?} in {name}", act.kind));
        self.report.count(&format!("{:?}", act.kind), 1);
        let machines = &self.sides[side].machines;
        let mut volumes = BTreeMap::from_iter(nodes.iter().map(|&it| (it, machines[&it].volume)));
        self.sides[side].is_upgraded |= act.kind == Kind::Upgrade;
        match act.kind {
            Kind::Restart | Kind::Move | Kind::Upgrade => self.end(side, nodes, act.outage),
            Kind::StartLate => {
                self.end(side, &self.sides[side].nodes(), act.outage);
                self.start(side, &self.sides[side].others(nodes));
            }
            Kind::Wipe => self.wipe(side, nodes, act.outage),
            Kind::Copy | Kind::IsolatedCopy => self.copy(number, &act),
            Kind::Restore => volumes.values_mut().for_each(|it| *it = self.snapshot(*it)),
            Kind::Drain => self.drain(side, nodes[0]),
            Kind::Add => self.add_node(side),
            Kind::GiveUp => self.give_up(number, &group, act.outage),
            Kind::Cut => {
                self.isolate(number, &group);
                self.harm(side, nodes, Harm::CutOff);
            }
            Kind::PauseLeader => self.pause_leader(side),
            Kind::HarmDisk(state) => {
                volumes.values().for_each(|&it| self.site.set_disk(it, state));
                self.harmed_volumes.extend(volumes.values());
                let staying = self.sides[side].machines.values().filter(|it| !it.is_draining);
                self.sides[side].may_repeat_generation |= staying.count() == 1;
                self.harm(side, nodes, Harm::Crashed);
            }
            Kind::Replicas(count) => {
                let min = self.setup.replicas_min.min(count);
                self.record_change(side, count);
                self.request(side, &format!("replicas?count={count}&min={min}&confirm=true"));
            }
        }
        Some(Begun { number, act, group, volumes })
    }

    fn finish(&mut self, Begun { number, act, group, mut volumes }: Begun) {
        let Group { side, ref nodes } = group;
        if act.span > 100 {
            self.check_removal(side);
            self.check_service(side);
            self.check_status(side);
        }
        self.site.note(format!("act {number} ends"));
        match act.kind {
            Kind::Restart | Kind::StartLate | Kind::Wipe | Kind::Upgrade => self.start(side, nodes),
            Kind::Move => self.start_elsewhere(side, nodes),
            Kind::Restore => {
                volumes.retain(|node, _| self.sides[side].machines.contains_key(node));
                self.restore(side, &volumes, &act);
            }
            Kind::Cut | Kind::GiveUp | Kind::IsolatedCopy => self.connect(number, &act),
            Kind::HarmDisk(_) => {
                for volume in volumes.into_values() {
                    self.site.set_disk(volume, DiskState::Working);
                    self.harmed_volumes.remove(&volume);
                }
            }
            Kind::Copy | Kind::Drain | Kind::Add | Kind::PauseLeader | Kind::Replicas(_) => {}
        }
    }

    pub(super) fn wipe(&mut self, side: usize, nodes: &[usize], outage: Outage) {
        self.end(side, nodes, outage);
        nodes.iter().for_each(|&node| self.empty_volume(side, node));
        self.harm(side, nodes, Harm::Lost);
    }

    fn snapshot(&mut self, of: Volume) -> Volume {
        let copy = self.new_volume();
        self.site.copy_folder(of, copy);
        copy
    }

    /// Sends a command to a node without a fault, if there is one. The outcome does not matter.
    fn request(&mut self, side: usize, path: &str) {
        let cluster = &self.sides[side];
        let best =
            cluster.running().into_iter().max_by_key(|it| cluster.promises.is_unharmed(it.0));
        if let Some((_, address)) = best {
            self.post(address, path);
        }
    }

    /// Returns true if the node accepts the command.
    pub(super) fn post(&mut self, to: Address, path: &str) -> bool {
        let response = self.site.http(to, &format!("POST /api/{path}"), 10 * SECOND);
        let (code, body) = response.unwrap_or_default();
        self.site.note(format!("{to:?} gets {path}: {code} {:.200}", body.trim()));
        (200..300).contains(&code)
    }

    fn drain(&mut self, side: usize, node: usize) {
        self.sides[side].machine(node).is_draining = true;
        // It empties its folder when it has left.
        self.sides[side].machine(node).is_new = true;
        let staying_count = self.sides[side].machines.values().filter(|it| !it.is_draining).count();
        if staying_count < self.setup.replicas_min {
            self.add_node(side);
        }
        self.record_change(side, staying_count.max(1));
        self.harm(side, &[node], Harm::Stopped);
        let name = self.sides[side].machines[&node].member_name.clone();
        self.request(side, &format!("drain?node={name}"));
    }

    fn isolate(&mut self, number: usize, group: &Group) {
        self.isolations.insert(number, Isolation { group: group.clone(), is_total: true });
        self.update_network();
    }

    /// Ends a cut. At first, only one side may be able to open connections.
    fn connect(&mut self, number: usize, act: &Act) {
        if let Some(isolation) = self.isolations.get_mut(&number).filter(|_| act.span % 4 == 3) {
            isolation.is_total = false;
            self.update_network();
            self.pass(self.setup.time(act.span.min(80)));
        }
        self.isolations.remove(&number);
        self.update_network();
    }

    fn give_up(&mut self, number: usize, group: &Group, outage: Outage) {
        let Group { side, ref nodes } = *group;
        let was_whole = self.sides[side].promises.is_whole();
        let survivor = self.sides[side].others(nodes)[0];
        let machines = &self.sides[side].machines;
        let mut names = Vec::from_iter(nodes.iter().map(|it| machines[it].member_name.clone()));
        self.isolate(number, group);
        self.harm(side, nodes, Harm::Lost);
        self.site.allow_histories();
        if outage != Outage::Kill {
            self.end(side, nodes, outage);
        }
        if outage == Outage::PowerCut && self.setup.has_folders() {
            let others = self.sides[side].others(nodes);
            self.end(side, &others, outage);
            self.start(side, &others);
        }
        let at = self.sides[side].machines[&survivor].address;
        if self.sides[side].others(nodes).len() < self.setup.replicas_min {
            self.add_node(side);
        }
        let serves = self.pass_until(self.setup.time(if was_whole { 400 } else { 50 }), |run| {
            names.retain(|name| !run.post(at, &format!("node-ended?node={name}")));
            names.is_empty() && run.write(side, survivor, WRITE_TIMEOUT)
        });
        if was_whole && serves {
            self.sides[side].promises.record_given_up(self.site.now(), nodes);
            self.report.count("survivors that served", 1);
        } else {
            self.sides[side].promises.void(self.site.now());
        }
        self.sides[side].promises.allow_sets();
        self.start(side, nodes);
    }

    fn restore(&mut self, side: usize, backups: &BTreeMap<usize, Volume>, act: &Act) {
        let older = Vec::from_iter(backups.keys().copied());
        let newer = self.sides[side].others(&older);
        let was_whole = self.sides[side].promises.is_whole();
        let mut keys = BTreeSet::from_iter(self.sides[side].promises.promised_keys().cloned());
        // The machine that a folder leaves is switched off.
        let is_moved = act.outage == Outage::Kill && self.setup.addresses != Addresses::Kept;
        if act.outage == Outage::PowerCut || is_moved {
            // A torn record may have the text of a key.
            keys.retain(|key| !self.sides[side].promises.is_recent(key, self.site.now()));
        }
        self.end(side, &self.sides[side].nodes(), act.outage);
        self.harm(side, &older, Harm::Lost);
        self.site.allow_histories();
        let cluster = &mut self.sides[side];
        // The saved folders may be from a time in which they were a majority.
        cluster.promises.void(self.site.now());
        backups.iter().for_each(|(&node, &volume)| cluster.machine(node).volume = volume);
        if let Some(&node) = newer.first().filter(|_| was_whole) {
            let volume = cluster.machine(node).volume;
            keys.retain(|key| self.site.folder_contains(volume, key));
            cluster.newer_keys = Some((volume, keys));
        }
        self.start(side, &older);
        self.pass(self.setup.time(act.span));
        self.start(side, &newer);
    }

    fn copy(&mut self, number: usize, act: &Act) {
        let nodes = self.sides[ORIGINALS].nodes();
        let is_clean = act.outage == Outage::Stop;
        let is_careless = !is_clean || !self.sides[ORIGINALS].promises.is_whole();
        let version_min = if is_careless { WITH_ANCESTRY } else { WITH_RELOCATION };
        self.may_mix_clusters = self.setup.version < version_min && !self.setup.separates_copies();
        let stopped = if is_clean { nodes.as_slice() } else { &[] };
        self.end(ORIGINALS, stopped, Outage::Stop);
        self.site.allow_histories();
        let mut copies = self.sides[ORIGINALS].clone();
        copies.name = "staging";
        copies.is_careless = is_careless;
        if copies.setup.join != JoinList::Dns {
            copies.setup.join = JoinList::Complete;
        }
        for machine in copies.machines.values_mut() {
            machine.volume = self.snapshot(machine.volume);
            machine.down_since = Some(self.site.now());
        }
        let delay = self.setup.time(self.rng.random_range(0..60));
        if self.rng.random() {
            self.start(ORIGINALS, stopped);
            self.pass(delay);
        }
        self.sides.push(copies);
        for &node in &nodes {
            self.sides[COPIES].machine(node).address = self.free_address("staging");
            self.sides[COPIES].promises.record_move(self.site.now(), node, true);
        }
        if act.kind == Kind::IsolatedCopy {
            self.isolate(number, &Group { side: COPIES, nodes: nodes.clone() });
        }
        let originals = &self.sides[ORIGINALS];
        let finds_originals = act.kind == Kind::Copy
            && originals.promises.is_whole()
            && self.setup.addresses == Addresses::Kept;
        self.may_fork = self.setup.names == Names::Exclusive
            && !self.setup.separates_copies()
            && !finds_originals
            && !is_careless;
        self.launch(COPIES, &nodes);
        self.pass(delay);
        self.start(ORIGINALS, stopped);
        if is_careless {
            self.pass(5 * SECOND);
            self.run_named_commands(COPIES);
        }
    }
}
