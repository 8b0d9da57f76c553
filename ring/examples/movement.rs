//! Replica movement and balance while a cluster grows node by node.
//!
//! Equal nodes in one zone join one after the other, and after each join the plan is followed to its end. The table is a
//! calculation, and the same in every run: `cargo run --release -p scatterhoard-ring --example movement`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use scatterhoard_ring::{
    ClusterId, ClusterMap, ClusterSettings, Endpoints, Epoch, Generation, GroupId, LeaderReport,
    MapChange, Member, MemberState, NodeId, Observed, plan,
};

fn main() {
    println!(
        "| partitions | nodes | moved | fair share | plan's steps | replicas | leaders | leaders moved |"
    );
    println!("|---:|---:|---:|---:|---:|---:|---:|---:|");
    for partitions in [12, 24, 256] {
        let mut cluster = Cluster::found(partitions);
        for nodes in 2..=51 {
            let row = cluster.join(nodes);
            if nodes <= 20 || nodes == 51 {
                println!("| {partitions} | {} → {nodes} | {row}", nodes - 1);
            }
        }
    }
}

/// A simulated cluster in which every group reaches its placement immediately.
struct Cluster {
    table: ClusterMap,
}

impl Cluster {
    fn found(partitions: u16) -> Self {
        let epoch = Epoch { generation: Generation::new(1), index: 1 };
        let cluster = ClusterId::new(1);
        let map =
            ClusterMap::create(cluster, ClusterSettings::default(), member(1), partitions, epoch);
        Self { table: map.expect("the arguments are within their limits") }
    }

    fn join(&mut self, number: u64) -> String {
        let before = self.table.clone();
        self.step(&MapChange::AddMember { member: member(number), replaces: None });
        let mut steps = 0;
        while let Some(change) = self.next() {
            self.step(&change);
            steps += 1;
        }
        describe(&before, &self.table, steps)
    }

    fn next(&self) -> Option<MapChange> {
        let alive: BTreeSet<_> = self.table.members.keys().copied().collect();
        let reports = self.table.groups().map(|(group, generation, placement)| {
            let voters: BTreeSet<_> = placement.ids().collect();
            let leader = placement.leader.unwrap_or(placement.replicas[0].id);
            let epoch = placement.epoch;
            let learners = BTreeSet::new();
            (
                group,
                LeaderReport {
                    generation,
                    term: 1,
                    leader,
                    epoch,
                    voters,
                    learners,
                    index: 1,
                    bytes: 1,
                },
            )
        });
        let observed = Observed { known: alive.clone(), alive, ..Observed::default() };
        plan(&self.table, &reports.collect(), &observed)
    }

    fn step(&mut self, change: &MapChange) {
        let index = self.table.epoch.index + 1;
        self.table.apply_change(index, change).expect("planned changes are valid");
    }
}

fn member(number: u64) -> Member {
    let port = 7000 + u16::try_from(number).expect("node numbers are small");
    let at = |offset: u16| SocketAddr::from(([127, 0, 0, 1], port + offset));
    Member {
        node: NodeId::new(number),
        name: format!("node-{number}"),
        zone: String::new(),
        endpoints: Endpoints { peer: at(10_000), listen: at(0), any_key: at(1000), http: at(2000) },
        state: MemberState::Active,
        admitted: Epoch::default(),
        version: "0.1.0".to_owned(),
        hostname: String::new(),
    }
}

fn describe(before: &ClusterMap, after: &ClusterMap, steps: usize) -> String {
    let nodes = after.members.len();
    let (mut all, mut added, mut removed, mut leaders_moved) = (0, 0, 0, 0);
    let mut replicas: BTreeMap<NodeId, usize> = after.members.keys().map(|&it| (it, 0)).collect();
    let mut leaders = replicas.clone();
    for (&id, partition) in &after.partitions {
        let new = &partition.placement;
        let old = before.placement(GroupId::Partition(id)).expect("partitions are never removed");
        let (held, holds): (BTreeSet<_>, BTreeSet<_>) = (old.ids().collect(), new.ids().collect());
        all += holds.len();
        added += holds.difference(&held).count();
        removed += held.difference(&holds).count();
        leaders_moved += usize::from(old.leader_node() != new.leader_node());
        for node in new.nodes() {
            replicas.entry(node).and_modify(|count| *count += 1);
        }
        if let Some(node) = new.leader_node() {
            leaders.entry(node).and_modify(|count| *count += 1);
        }
    }
    let percent = |part: usize, of: usize| format!("{:.1} %", 100.0 * part as f64 / of as f64);
    let moved = match (added, removed) {
        (_, 0) if added > 0 => format!("0, {added} new"),
        _ => format!("{removed} ({})", percent(removed, all)),
    };
    let range = |counts: &BTreeMap<NodeId, usize>| {
        let (least, most) = (counts.values().min(), counts.values().max());
        format!("{}–{}", least.expect("a member"), most.expect("a member"))
    };
    let (replicas, leaders) = (range(&replicas), range(&leaders));
    let fair = percent(1, nodes);
    let leaders_moved = percent(leaders_moved, after.partitions.len());
    format!("{moved} | {fair} | {steps} | {replicas} | {leaders} | {leaders_moved} |")
}
