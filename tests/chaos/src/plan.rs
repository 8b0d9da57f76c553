//! Random fault plans: kinds, order and parameters of faults from a seed. Pure: equal seeds give equal plans.
//!
//! The plan does not contain start times, because they depend on the cluster: some faults wait until it is
//! fully replicated.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::fault::{Action, Fault, FaultKind, FaultTarget, NetworkConditions, Scope};
use crate::net::netem::Netem;

/// Range of the weights of fault kinds in one run. The most frequent kinds differ between seeds, which also
/// produces rare combinations (Groce et al., "Swarm Testing", 2012).
const WEIGHTS: std::ops::RangeInclusive<u32> = 1..=8;

/// TTL of keys that expire together, in milliseconds: long enough to write them all.
pub const EXPIRE_AFTER_MS: u64 = 3000;

const NORMAL: Netem = Netem {
    drop_all: false,
    loss_percent: 0,
    delay_ms_min: 0,
    delay_ms_max: 0,
    reorder_percent: 0,
    bytes_per_s: None,
};
const DISCONNECTED: Netem = Netem { drop_all: true, ..NORMAL };

/// Affected nodes, description and actions.
type FaultParts = (Vec<usize>, String, Vec<Action>);

/// Endless sequence of faults for one target.
#[derive(Debug)]
pub struct FaultPlan {
    /// Kinds that have to occur once before random selection starts.
    pending: Vec<FaultKind>,
    weights: Vec<(FaultKind, u32)>,
    nodes_count: usize,
    /// Number of nodes that get faults: the first ones.
    targets_count: usize,
    /// The kind of the last fault.
    last: Option<FaultKind>,
    rng: StdRng,
}

impl FaultPlan {
    /// Creates a plan for `nodes_count` nodes with these kinds. Each kind occurs once, in random order; after
    /// that the kinds are selected at random.
    #[must_use]
    pub fn new(seed: u64, target: FaultTarget, kinds: &[FaultKind], nodes_count: usize) -> Self {
        let salt = match target {
            FaultTarget::Nodes => 1,
            FaultTarget::Environment => 2,
        };
        let mut rng = StdRng::seed_from_u64(seed ^ (salt << 56));
        // Sorted, so that the plan does not depend on the order of the arguments.
        let mut kinds: Vec<FaultKind> =
            kinds.iter().copied().filter(|kind| kind.target() == target).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let weights = kinds.iter().map(|&kind| (kind, rng.random_range(WEIGHTS))).collect();
        kinds.shuffle(&mut rng);
        Self { pending: kinds, weights, nodes_count, targets_count: nodes_count, last: None, rng }
    }

    /// Excludes the last node from faults that target a single node.
    #[must_use]
    pub fn excluding_last_node(mut self) -> Self {
        self.targets_count = self.nodes_count - 1;
        self
    }

    /// Schedules a fault of this kind next, because the last one had no effect.
    pub fn repeat(&mut self, kind: FaultKind) {
        self.pending.push(kind);
    }

    /// Returns true if a kind has not had its first fault, or is to be repeated.
    #[must_use]
    pub fn has_pending_kinds(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the pause before the next fault.
    pub fn gap_ms(&mut self) -> u64 {
        // After a fault that can stop all clients, they need time to complete enough operations.
        let rest_ms = if self.last.is_some_and(FaultKind::needs_data) { 5000 } else { 0 };
        rest_ms + self.rng.random_range(200..2000)
    }

    /// Returns the next fault; `None` if there are no kinds for this target.
    pub fn next_fault(&mut self) -> Option<Fault> {
        let kind = match self.pending.pop() {
            Some(kind) => kind,
            None => self.draw_kind()?,
        };
        self.last = Some(kind);
        Some(self.create_fault(kind))
    }

    fn draw_kind(&mut self) -> Option<FaultKind> {
        let sum: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut left = if sum > 0 { self.rng.random_range(0..sum) } else { return None };
        for &(kind, weight) in &self.weights {
            if left < weight {
                return Some(kind);
            }
            left -= weight;
        }
        None
    }

    fn create_fault(&mut self, kind: FaultKind) -> Fault {
        let node = self.rng.random_range(1..=self.targets_count);
        let (nodes, detail, actions) = match kind {
            FaultKind::Kill => self.kill(node),
            FaultKind::Crash => self.crash(node),
            FaultKind::Pause => self.pause(node),
            FaultKind::Memory => self.memory(node),
            FaultKind::Descriptors => self.descriptors(node),
            FaultKind::Leave => self.leave(node),
            FaultKind::RestartAll => self.restart_all(),
            FaultKind::Join => self.join(),
            FaultKind::Clock => self.clock(node),
            FaultKind::Cut => self.cut(node),
            FaultKind::Island => self.island(),
            FaultKind::OneWay => self.one_way(node),
            FaultKind::Loss => self.loss(node),
            FaultKind::Delay => self.delay(node),
            FaultKind::Reorder => self.reorder(node),
            FaultKind::Bandwidth => self.bandwidth(node),
            FaultKind::Slow => self.slow(node),
            FaultKind::MemoryLimit => self.memory_limit(),
            FaultKind::Expiry => self.expiry(),
            FaultKind::Reshape => self.reshape(),
            FaultKind::KillAll => self.kill_all(),
            FaultKind::DiskFull => self.disk_full(node),
            FaultKind::Overlap => self.overlap(),
        };
        Fault { kind, nodes, detail, actions }
    }

    fn kill(&mut self, node: usize) -> FaultParts {
        let down_ms = self.downtime_ms();
        let actions = vec![
            Action::AwaitReplication,
            Action::Kill(node),
            Action::Wait(down_ms),
            Action::Start(node),
        ];
        (vec![node], format!("n{node} killed, down for {}", seconds(down_ms)), actions)
    }

    fn kill_all(&mut self) -> FaultParts {
        let mut order: Vec<usize> = (1..=self.nodes_count).collect();
        let mut actions = vec![Action::AwaitReplication];
        order.shuffle(&mut self.rng);
        actions.extend(order.iter().copied().map(Action::Kill));
        order.shuffle(&mut self.rng);
        for &node in &order {
            actions.extend([
                Action::Wait(self.downtime_ms() / self.nodes_count as u64),
                Action::Start(node),
            ]);
        }
        (order, "all nodes killed at once".to_owned(), actions)
    }

    fn disk_full(&mut self, node: usize) -> FaultParts {
        let (nodes, owner) = match self.rng.random_bool(0.5) {
            true => (Vec::from_iter(1..=self.nodes_count), "each node".to_owned()),
            false => (vec![node], format!("n{node}")),
        };
        let (mut actions, ms) = (vec![Action::AwaitReplication], self.fault_ms());
        actions.extend(nodes.iter().copied().map(Action::FillDisk));
        actions.push(Action::Wait(ms));
        actions.extend(nodes.iter().copied().map(Action::FreeDisk));
        (nodes, format!("the disk of {owner} is full for {}", seconds(ms)), actions)
    }

    /// Begins with the loss of two nodes, so that the later events meet a recovery.
    fn overlap(&mut self) -> FaultParts {
        let mut nodes = Vec::from_iter(1..=self.targets_count);
        nodes.shuffle(&mut self.rng);
        let has_disks = self.weights.iter().any(|&(kind, _)| kind == FaultKind::DiskFull);
        let mut actions = vec![Action::AwaitReplication];
        actions.extend(nodes.iter().take(2).copied().map(Action::Kill));
        let (count, mut full) = (self.rng.random_range(4..=8), None);
        for _ in 0..count {
            let node = self.rng.random_range(1..=self.targets_count);
            actions.push(Action::Wait(self.rng.random_range(0..1500)));
            match self.rng.random_range(0..6) {
                0 => actions.push(Action::Kill(node)),
                1 if has_disks && full.is_none() => {
                    actions.push(Action::FillDisk(*full.insert(node)))
                }
                1..=3 => actions.extend([Action::Kill(node), Action::Start(node)]),
                _ => actions.extend(nodes.iter().copied().map(Action::Start)),
            }
        }
        actions.extend(full.map(Action::FreeDisk));
        actions.extend(nodes.iter().copied().map(Action::Start));
        (
            nodes,
            format!("two nodes killed, and {count} more events before the recovery ends"),
            actions,
        )
    }

    fn crash(&mut self, node: usize) -> FaultParts {
        let down_ms = self.downtime_ms();
        let actions = vec![
            Action::AwaitReplication,
            Action::Disconnect(node),
            Action::Kill(node),
            Action::Wait(down_ms),
            Action::Reboot(node),
            Action::Start(node),
        ];
        (vec![node], format!("n{node}'s machine crashed, down for {}", seconds(down_ms)), actions)
    }

    fn pause(&mut self, node: usize) -> FaultParts {
        let ms = self.fault_ms();
        let actions = vec![Action::Pause(node), Action::Wait(ms), Action::Resume(node)];
        (vec![node], format!("n{node} paused for {}", seconds(ms)), actions)
    }

    fn memory(&mut self, node: usize) -> FaultParts {
        let ms = self.fault_ms();
        let actions = vec![
            Action::AwaitReplication,
            Action::LimitAddressSpace(node),
            Action::Wait(ms),
            Action::UnlimitAddressSpace(node),
            Action::Start(node),
        ];
        (vec![node], format!("n{node} cannot allocate memory for {}", seconds(ms)), actions)
    }

    fn descriptors(&mut self, node: usize) -> FaultParts {
        let ms = self.fault_ms();
        let actions = vec![Action::LimitFiles(node), Action::Wait(ms), Action::UnlimitFiles(node)];
        (vec![node], format!("n{node} cannot open files or sockets for {}", seconds(ms)), actions)
    }

    fn leave(&mut self, node: usize) -> FaultParts {
        let down_ms = self.downtime_ms();
        let actions = vec![
            Action::AwaitReplication,
            Action::Terminate(node),
            Action::AwaitExit(node),
            Action::Wait(down_ms),
            Action::Start(node),
        ];
        (vec![node], format!("n{node} leaves, away for {}", seconds(down_ms)), actions)
    }

    fn restart_all(&mut self) -> FaultParts {
        let mut order: Vec<usize> = (1..=self.targets_count).collect();
        order.shuffle(&mut self.rng);
        let restart = |&node: &usize| {
            [
                Action::AwaitReplication,
                Action::Terminate(node),
                Action::AwaitExit(node),
                Action::Start(node),
            ]
        };
        let actions = order.iter().flat_map(restart).collect();
        (order, "all nodes leave and return, one after the other".to_owned(), actions)
    }

    fn join(&mut self) -> FaultParts {
        let (spare, ms) = (self.nodes_count + 1, self.fault_ms());
        let actions = vec![
            Action::AwaitReplication,
            Action::Start(spare),
            Action::AwaitReplication,
            Action::Wait(ms),
            Action::AwaitReplication,
            Action::Terminate(spare),
            Action::AwaitExit(spare),
        ];
        (vec![spare], format!("n{spare} joins, and leaves {} later", seconds(ms)), actions)
    }

    fn clock(&mut self, node: usize) -> FaultParts {
        let ms = self.rng.random_range(2500..6000);
        let minutes = self.rng.random_range(1..=20);
        let jump_s = if self.rng.random_bool(0.5) { 60 * minutes } else { -60 * minutes };
        let actions =
            vec![Action::SetClock(node, jump_s), Action::Wait(ms), Action::SetClock(node, 0)];
        (vec![node], format!("the clock of n{node} jumps by {jump_s} s, and back"), actions)
    }

    fn cut(&mut self, node: usize) -> FaultParts {
        let clients = self.rng.random_bool(0.5);
        let detail = format!("n{node} is cut off from all nodes{}", clients_suffix(clients));
        self.network_fault(DISCONNECTED, Scope::Node(node), clients, vec![node], detail)
    }

    /// Partitions the nodes: into two groups, all from each other, or only two nodes from each other, which
    /// the others still reach.
    fn island(&mut self) -> FaultParts {
        let mut nodes: Vec<usize> = (1..=self.nodes_count).collect();
        nodes.shuffle(&mut self.rng);
        let format_nodes = |nodes: &[usize]| {
            nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
        };
        let (scope, nodes, detail) = match self.rng.random_range(0..3) {
            0 if nodes.len() > 2 => {
                let detail = format!("no connection between n{} and n{}", nodes[0], nodes[1]);
                (Scope::Pair(nodes[0], nodes[1]), nodes[..2].to_vec(), detail)
            }
            1 => {
                let groups = nodes.iter().map(|&node| vec![node]).collect();
                (Scope::Groups(groups), Vec::new(), "no connection between any nodes".to_owned())
            }
            _ => {
                let size = self.rng.random_range(1..nodes.len().max(2));
                let (one, other) = nodes.split_at(size);
                let detail =
                    format!("network split: {} | {}", format_nodes(one), format_nodes(other));
                (Scope::Groups(vec![one.to_vec(), other.to_vec()]), one.to_vec(), detail)
            }
        };
        self.network_fault(DISCONNECTED, scope, false, nodes, detail)
    }

    fn one_way(&mut self, node: usize) -> FaultParts {
        let step = self.rng.random_range(1..self.nodes_count.max(2));
        let other = (node - 1 + step) % self.nodes_count + 1;
        let clients = self.rng.random_bool(0.5);
        let from = if clients { " or clients" } else { "" };
        let detail = format!("no packets from n{node}{from} to n{other}");
        self.network_fault(
            DISCONNECTED,
            Scope::OneWay(node, other),
            clients,
            vec![node, other],
            detail,
        )
    }

    fn loss(&mut self, node: usize) -> FaultParts {
        let loss_percent = self.rng.random_range(2..=40);
        let netem = Netem { loss_percent, ..NORMAL };
        self.random_scope_fault(netem, node, &format!("{loss_percent} % of packets lost"))
    }

    fn delay(&mut self, node: usize) -> FaultParts {
        let delay_ms_min = self.rng.random_range(1..=100);
        let delay_ms_max = delay_ms_min + self.rng.random_range(0..=200);
        let netem = Netem { delay_ms_min, delay_ms_max, ..NORMAL };
        self.random_scope_fault(
            netem,
            node,
            &format!("packets delayed by {delay_ms_min} to {delay_ms_max} ms"),
        )
    }

    fn reorder(&mut self, node: usize) -> FaultParts {
        let reorder_percent = self.rng.random_range(5..=30);
        let netem = Netem { reorder_percent, ..NORMAL };
        let effect = format!("{reorder_percent} % of packets reordered, as many duplicated,");
        self.random_scope_fault(netem, node, &effect)
    }

    fn bandwidth(&mut self, node: usize) -> FaultParts {
        let kib = self.rng.random_range(16..=256);
        let netem = Netem { bytes_per_s: Some(kib * 1024), ..NORMAL };
        self.random_scope_fault(netem, node, &format!("{kib} KiB/s"))
    }

    /// Lasts longer than it takes to detect the slow node, to move its leaderships to others, and to detect a
    /// relapse.
    fn slow(&mut self, node: usize) -> FaultParts {
        let (percent, ms) = (self.rng.random_range(2..=20), self.rng.random_range(20_000..40_000));
        let actions =
            vec![Action::Throttle(node, percent), Action::Wait(ms), Action::Unthrottle(node)];
        (
            vec![node],
            format!("n{node} limited to {percent} % of a core for {}", seconds(ms)),
            actions,
        )
    }

    fn memory_limit(&mut self) -> FaultParts {
        let (percent, ms) = (self.rng.random_range(40..=80), self.fault_ms());
        let actions =
            vec![Action::LimitMemory(percent), Action::Wait(ms), Action::LimitMemory(100)];
        let detail = format!("memory limit reduced to {percent} % for {}", seconds(ms));
        (Vec::new(), detail, actions)
    }

    fn expiry(&mut self) -> FaultParts {
        let count = self.rng.random_range(5_000..=20_000);
        let actions = vec![Action::WriteExpiringKeys(count), Action::Wait(EXPIRE_AFTER_MS + 1000)];
        (Vec::new(), format!("{count} keys expire at the same time"), actions)
    }

    /// The last reshapes, back to the automatic number, continue during the next fault.
    fn reshape(&mut self) -> FaultParts {
        let counts = [(); 3].map(|()| self.rng.random_range(1..=12));
        let change = |count| {
            [Action::SetPartitions(Some(count)), Action::Wait(self.rng.random_range(500..1500))]
        };
        let actions =
            counts.into_iter().flat_map(change).chain([Action::SetPartitions(None)]).collect();
        let [first, second, third] = counts;
        (Vec::new(), format!("{first}, {second} and then {third} partitions"), actions)
    }

    /// Conditions apply to all nodes or to one node, with equal probability; clients are affected with a
    /// probability of one half.
    fn random_scope_fault(&mut self, netem: Netem, node: usize, effect: &str) -> FaultParts {
        let (everywhere, clients) = (self.rng.random_bool(0.5), self.rng.random_bool(0.5));
        let (scope, nodes, location) = if everywhere {
            (Scope::All, Vec::new(), "between all nodes".to_owned())
        } else {
            (Scope::Node(node), vec![node], format!("around n{node}"))
        };
        self.network_fault(
            netem,
            scope,
            clients,
            nodes,
            format!("{effect} {location}{}", clients_suffix(clients)),
        )
    }

    fn network_fault(
        &mut self,
        netem: Netem,
        scope: Scope,
        clients: bool,
        nodes: Vec<usize>,
        detail: String,
    ) -> FaultParts {
        let conditions = NetworkConditions { netem, scope, clients };
        (
            nodes,
            detail,
            vec![
                Action::SetConditions(conditions),
                Action::Wait(self.fault_ms()),
                Action::ResetConditions,
            ],
        )
    }

    /// Duration of a fault. The maximum exceeds the failure-detection timeout.
    fn fault_ms(&mut self) -> u64 {
        self.rng.random_range(1500..7000)
    }

    /// Downtime of a node. Some nodes are back before their failure is detected.
    fn downtime_ms(&mut self) -> u64 {
        match self.rng.random_range(0..3) {
            0 => self.rng.random_range(0..300),
            _ => self.rng.random_range(500..6000),
        }
    }
}

fn clients_suffix(clients: bool) -> &'static str {
    if clients { ", also for clients" } else { "" }
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn faults(seed: u64, kinds: &[FaultKind], count: usize) -> Vec<Fault> {
        [FaultTarget::Nodes, FaultTarget::Environment]
            .into_iter()
            .flat_map(|target| {
                let mut plan = FaultPlan::new(seed, target, kinds, 3);
                (0..count).filter_map(move |_| plan.next_fault())
            })
            .collect()
    }

    #[test]
    fn equal_seeds_give_equal_plans_and_different_seeds_do_not() {
        let mut backwards = FaultKind::ALL;
        backwards.reverse();
        assert_eq!(faults(7, &FaultKind::ALL, 50), faults(7, &backwards, 50));
        assert_ne!(faults(7, &FaultKind::ALL, 50), faults(8, &FaultKind::ALL, 50));
    }

    #[test]
    fn every_kind_occurs_once_before_any_repeats() {
        for (seed, target) in
            (0..20).flat_map(|seed| [(seed, FaultTarget::Nodes), (seed, FaultTarget::Environment)])
        {
            let all: BTreeSet<FaultKind> =
                FaultKind::ALL.into_iter().filter(|kind| kind.target() == target).collect();
            let mut plan = FaultPlan::new(seed, target, &FaultKind::ALL, 3);
            let first = all.iter().filter_map(|_| plan.next_fault()).map(|fault| fault.kind);
            assert_eq!(first.collect::<BTreeSet<_>>(), all, "seed {seed}");
        }
    }

    #[test]
    fn only_selected_kinds_occur() {
        let faults = faults(1, &[FaultKind::Kill], 10);
        assert_eq!(faults.len(), 10);
        assert!(faults.iter().all(|fault| fault.kind == FaultKind::Kill));
    }

    #[test]
    fn nodes_lose_their_memory_only_after_full_replication() {
        for fault in (0..50).flat_map(|seed| faults(seed, &FaultKind::ALL, 30)) {
            let mut replicated = false;
            for action in &fault.actions {
                match action {
                    Action::AwaitReplication => replicated = true,
                    Action::Kill(_) if fault.kind.needs_data() => assert!(replicated),
                    Action::Kill(_) | Action::Terminate(_) | Action::LimitAddressSpace(_) => {
                        assert!(std::mem::take(&mut replicated), "{fault:?}");
                    }
                    Action::Wait(_)
                    | Action::Start(_)
                    | Action::Pause(_)
                    | Action::Resume(_)
                    | Action::AwaitExit(_)
                    | Action::Disconnect(_)
                    | Action::Reboot(_)
                    | Action::SetConditions(_)
                    | Action::ResetConditions
                    | Action::SetClock(..)
                    | Action::UnlimitAddressSpace(_)
                    | Action::LimitFiles(_)
                    | Action::UnlimitFiles(_)
                    | Action::Throttle(..)
                    | Action::Unthrottle(_)
                    | Action::LimitMemory(_)
                    | Action::FillDisk(_)
                    | Action::FreeDisk(_)
                    | Action::SetPartitions(_)
                    | Action::WriteExpiringKeys(_) => {}
                }
            }
        }
    }

    #[test]
    fn the_last_action_of_a_fault_repairs_it() {
        for fault in (0..50).flat_map(|seed| faults(seed, &FaultKind::ALL, 30)) {
            let last = fault.actions.last().unwrap();
            let repairs = matches!(
                last,
                Action::Start(_)
                    | Action::Resume(_)
                    | Action::AwaitExit(4)
                    | Action::ResetConditions
                    | Action::SetClock(_, 0)
                    | Action::UnlimitFiles(_)
                    | Action::Unthrottle(_)
                    | Action::LimitMemory(100)
                    | Action::SetPartitions(None)
                    | Action::FreeDisk(_)
                    // These keys expire by themselves.
                    | Action::Wait(_)
            );
            assert!(repairs, "{fault:?}");
        }
    }

    #[test]
    fn network_conditions_apply_only_within_their_scope() {
        let cut = Netem { drop_all: true, ..Netem::default() };
        let cuts = |scope, clients| {
            let conditions = NetworkConditions { netem: cut, scope, clients };
            let links = (0..=3).flat_map(|source| (0..=3).map(move |target| (source, target)));
            links
                .filter(|&(source, target)| conditions.between(source, target).drop_all)
                .collect::<Vec<_>>()
        };
        assert_eq!(cuts(Scope::Node(2), false), [(1, 2), (2, 1), (2, 3), (3, 2)]);
        let with_clients = [(0, 2), (1, 2), (2, 0), (2, 1), (2, 3), (3, 2)];
        assert_eq!(cuts(Scope::Node(2), true), with_clients);
        assert_eq!(cuts(Scope::OneWay(1, 3), false), [(1, 3)]);
        assert_eq!(cuts(Scope::Pair(1, 3), true), [(1, 3), (3, 1)]);
        let groups = vec![vec![1, 3], vec![2]];
        assert_eq!(cuts(Scope::Groups(groups), true), [(1, 2), (2, 1), (2, 3), (3, 2)]);
        assert_eq!(cuts(Scope::All, true).len(), 12);
    }
}
