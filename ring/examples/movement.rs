//! Balance, movement, number of partitions and planning time while a cluster grows and shrinks.
//!
//! Equal nodes join or leave, and after each change of the members the plan is followed to its end. Except for the times,
//! the tables are a calculation, and the same in every run:
//! `cargo run --release -p scatterhoard-ring --example movement`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use scatterhoard_ring::{
    Build, ClusterId, ClusterMap, ClusterSettings, ClusterVersion, Endpoints, Epoch, Generation,
    GroupId, LeaderReport, LeaderReports, MapChange, Member, MemberState, NodeId, Observed,
    PARTITIONS_MAX, PartitionCount, Slot, VIRTUAL_NODES_DEFAULT, Weight, plan,
};

fn main() {
    println!("A row covers all sizes since the previous one.");
    println!("stored, led: lowest and highest number of slots on a node, relative to the mean.");
    println!("moved: slots copied, relative to the shares of the nodes that joined or left.");
    println!("reshapes: for each node that joined or left. ids: partition ids used so far.");
    println!("plan: mean and longest time for one change. idle: time to find that there is none.");

    let mut cluster = Cluster::new("3 replicas, one node at a time", PartitionCount::Auto, 3, 1);
    cluster.step_through(&[2, 3, 4, 5, 6, 8, 12, 25, 50, 100]);
    let mut large = cluster.clone();
    cluster.step_through(&[50, 12, 4, 3]);

    for sizes in [[3, 12, 3], [3, 100, 3]] {
        Cluster::new("Many nodes at once", PartitionCount::Auto, 3, 1).jump_through(&sizes);
    }
    for (replicas, zones) in [(1, 1), (2, 1), (5, 1), (3, 2), (3, 3)] {
        let title = format!("Replicas: {replicas}, zones: {zones}");
        Cluster::new(&title, PartitionCount::Auto, replicas, zones).step_through(&[12, 33, 100]);
    }
    Cluster::new("24 fixed partitions", PartitionCount::Fixed(24), 3, 1)
        .step_through(&[3, 6, 12, 25]);

    heading("3 replicas, continued from 100 nodes; from 200 on, 50 nodes at once");
    large.step_through(&[150, 200]);
    large.jump_through(&[250, 300, 350, 400, 450]);
}

fn heading(title: &str) {
    println!("\n{title}\n");
    println!(
        "| nodes | partitions | stored | led | moved | reshapes | ids | plan, ms | idle, ms |"
    );
    println!("|---:|---:|---:|---:|---:|---:|---:|---:|---:|");
}

/// Measurements of some changes of the members.
#[derive(Default)]
struct Row {
    stored: Vec<f64>,
    led: Vec<f64>,
    /// For each change, the copied slots relative to the fair share.
    moved: Vec<f64>,
    members_count: u64,
    reshapes_count: u64,
    plan_times: Vec<Duration>,
    idle_time: Duration,
}

/// A simulated cluster in which every group reaches its placement immediately.
#[derive(Clone)]
struct Cluster {
    map: ClusterMap,
    reports: LeaderReports,
    zones: u64,
}

impl Cluster {
    fn new(title: &str, count: PartitionCount, replicas: u8, zones: u64) -> Self {
        heading(title);
        let epoch = Epoch { generation: Generation::new(1), index: 1 };
        let settings = ClusterSettings { replicas, ..ClusterSettings::default() };
        let partitions = match count {
            PartitionCount::Auto => 1,
            PartitionCount::Fixed(count) => count,
        };
        let map =
            ClusterMap::create(ClusterId::new(1), settings, member(1, zones), partitions, epoch)
                .and_then(|map| map.with_partitioning(count, VIRTUAL_NODES_DEFAULT));
        let map = map.expect("the arguments are within their limits");
        Self { map, reports: LeaderReports::new(), zones }
    }

    fn size(&self) -> u64 {
        self.map.members.len() as u64
    }

    /// Adds or removes one node at a time, and prints a row at each of the sizes.
    fn step_through(&mut self, sizes: &[u64]) {
        for &size in sizes {
            let mut row = Row::default();
            while self.size() != size {
                self.resize(
                    if self.size() < size { self.size() + 1 } else { self.size() - 1 },
                    &mut row,
                );
            }
            self.print(&row);
        }
    }

    /// Adds or removes all nodes at once to reach each of the sizes, and prints a row.
    fn jump_through(&mut self, sizes: &[u64]) {
        for &size in sizes {
            let mut row = Row::default();
            self.resize(size, &mut row);
            self.print(&row);
        }
    }

    fn resize(&mut self, size: u64, row: &mut Row) {
        let before = self.size();
        for number in before + 1..=size {
            self.apply(&MapChange::AddMember {
                member: member(number, self.zones),
                replaces: None,
            });
        }
        let leaving = || (size + 1..=before).map(NodeId::new);
        leaving().for_each(|node| self.apply(&MapChange::MarkLeaving { node }));
        let moved = self.settle(row);
        for node in leaving() {
            self.apply(&MapChange::RemoveMember { node });
            self.apply(&MapChange::ForgetRemoved { node });
        }
        let (changed, larger) = (before.abs_diff(size), before.max(size));
        let all = u64::from(Slot::COUNT) * larger.min(self.map.settings.replicas.into());
        row.moved.push(moved as f64 * larger as f64 / (all * changed) as f64);
        row.members_count += changed;
        let mut slots: BTreeMap<_, _> =
            self.map.members.keys().map(|&it| (it, (0.0, 0.0))).collect();
        for partition in self.map.partitions.values() {
            let part = f64::from(partition.slots.len()) / f64::from(Slot::COUNT) * size as f64;
            for node in partition.placement.nodes() {
                let (stored, led) = slots.entry(node).or_default();
                *stored += part / partition.placement.replicas.len() as f64;
                *led += if partition.placement.leader_node() == Some(node) { part } else { 0.0 };
            }
        }
        row.stored.extend(slots.values().map(|it| it.0));
        row.led.extend(slots.values().map(|it| it.1));
    }

    /// Follows the plan to its end, and returns the number of copied slots.
    fn settle(&mut self, row: &mut Row) -> u64 {
        let alive: BTreeSet<_> = self.map.members.keys().copied().collect();
        let observed = Observed { known: alive.clone(), alive, ..Observed::default() };
        let mut moved = 0;
        loop {
            self.report();
            #[expect(clippy::disallowed_methods, reason = "it measures real time")]
            let start = Instant::now();
            let Some(change) = plan(&self.map, &self.reports, &observed) else {
                row.idle_time = start.elapsed();
                return moved;
            };
            row.plan_times.push(start.elapsed());
            if let MapChange::SetPlacement { group: GroupId::Partition(id), nodes, .. } = &change {
                let partition = &self.map.partitions[id];
                let new = nodes.iter().filter(|&&it| partition.placement.replica_on(it).is_none());
                moved += new.count() as u64 * u64::from(partition.slots.len());
            }
            self.apply(&change);
            if let Some(reshape) = self.map.partitioning.reshapes.first() {
                self.apply(&MapChange::FinishReshape { attempt: reshape.attempt, seal_index: 1 });
                row.reshapes_count += 1;
            }
        }
    }

    fn report(&mut self) {
        for (group, generation, placement) in self.map.groups() {
            if self.reports.get(&group).is_none_or(|it| it.epoch != placement.epoch) {
                let report = LeaderReport {
                    generation,
                    term: 1,
                    leader: placement.leader.unwrap_or(placement.replicas[0].id),
                    epoch: placement.epoch,
                    voters: placement.ids().collect(),
                    learners: BTreeSet::new(),
                    index: 1,
                    bytes: 1,
                };
                self.reports.insert(group, report);
            }
        }
    }

    fn apply(&mut self, change: &MapChange) {
        let index = self.map.epoch.index + 1;
        self.map.apply_change(index, change).expect("planned changes are valid");
    }

    fn print(&self, row: &Row) {
        let range = |ratios: &[f64]| {
            let lowest = ratios.iter().copied().fold(f64::MAX, f64::min);
            format!("{lowest:.2}–{:.2}", ratios.iter().copied().fold(0.0, f64::max))
        };
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let count = self.map.partitions.len();
        let ids = self.map.partitions.keys().map(|id| u32::from(id.number()) + 1).max();
        println!(
            "| {} | {count}{} | {} | {} | {:.2} | {:.1} | {} | {:.1}, {:.1} | {:.2} |",
            self.size(),
            if count == PARTITIONS_MAX.into() { " (the limit)" } else { "" },
            range(&row.stored),
            range(&row.led),
            row.moved.iter().sum::<f64>() / row.moved.len() as f64,
            row.reshapes_count as f64 / row.members_count as f64,
            ids.unwrap_or(0),
            ms(row.plan_times.iter().sum()) / row.plan_times.len().max(1) as f64,
            ms(row.plan_times.iter().copied().max().unwrap_or_default()),
            ms(row.idle_time),
        );
    }
}

fn member(number: u64, zones: u64) -> Member {
    let port = 7000 + u16::try_from(number).expect("node numbers are small");
    let at = |offset: u16| SocketAddr::from(([127, 0, 0, 1], port + offset));
    let build = Build {
        has_data_dir: false,
        release: env!("CARGO_PKG_VERSION"),
        version_max: ClusterVersion::LATEST,
        is_manual: false,
        weight: Weight::DEFAULT,
    };
    Member {
        node: NodeId::new(number),
        name: format!("node-{number}"),
        zone: format!("zone-{}", number % zones),
        endpoints: Endpoints { peer: at(10_000), listen: at(0), any_key: at(1000), http: at(2000) },
        state: MemberState::Active,
        admitted: Epoch::default(),
        version: build.to_string(),
        hostname: String::new(),
    }
}
