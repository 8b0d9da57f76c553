//! Light runs for recovery: only the [`Appenders`] write, while members and replicas change dozens of times. Nodes end at the
//! trace events of these changes, where a random time would rarely hit, and some return only after the others could have
//! continued without them.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond};

use super::restart_exited;
use super::schedule::random_duration;
use super::settings::Settings;
use crate::{Appenders, Cluster, Coverage, Outage, Traffic};

const CHANGES_COUNT: usize = 24;

/// The promise of `everysec`.
const LOSS_MAX: Duration = Duration::from_secs(2);

/// A change has ended if it has no event for this time.
const QUIET_TIME: Duration = Duration::from_millis(1200);

struct Changes {
    cluster: Cluster,
    appenders: Appenders,
    rng: StdRng,
    mode: Option<PersistenceMode>,
}

/// Executes such a run, and returns the counts of its events.
///
/// # Panics
/// If an invariant is violated, a promised write is lost, or the cluster does not recover.
#[must_use]
pub fn run_changes(seed: u64) -> Coverage {
    let mut settings = Settings::new(seed, "");
    let mode = settings.draw("fsync", &[(None, 1), (Some(Always), 4), (Some(EverySecond), 1)]);
    let mut builder = Cluster::builder(settings.draw("nodes", &[(2, 1), (3, 3), (4, 2), (5, 2)]))
        .partitions(1)
        .replicas(settings.draw("replicas", &[(1, 1), (2, 1), (3, 1)]))
        .slow_links(settings.has_slow_links());
    println!("settings: {settings}");
    if let Some(mode) = mode {
        builder = builder.persistence(mode);
    }
    let mut cluster = builder.build(seed);
    cluster.try_recoveries_at_changes();
    let appenders = Appenders::start(&mut cluster);
    let mut run = Changes { cluster, appenders, rng: StdRng::seed_from_u64(seed), mode };
    for _ in 0..CHANGES_COUNT {
        while restart_exited(&mut run.cluster) {}
        run.begin_change();
        let events_count = run.rng.random_range(1..16);
        let last = (0..events_count).try_fold(0, |_, _| run.cluster.wait_for_change(QUIET_TIME));
        run.cluster.heal();
        if let Some(node) = last.filter(|_| run.rng.random_ratio(1, 3)) {
            run.crash_with(node);
        }
    }
    run.cluster.wait_until("all processes run", |it| {
        !restart_exited(it) && it.is_stable() && !it.has_leaving_node()
    });
    run.appenders.verify(&mut run.cluster);
    let mut counts = run.cluster.counts();
    counts.merge(&settings.into_counts());
    counts
}

impl Changes {
    fn begin_change(&mut self) {
        let leader = self.cluster.leaders_of("a").first().map(|it| it.0);
        let any = self.rng.random_range(1..=self.cluster.nodes_count());
        let node = leader.filter(|_| self.rng.random()).unwrap_or(any);
        // If all nodes left, the cluster would end.
        let leaves = self.rng.random_ratio(2, 3)
            && !self.cluster.has_leaving_node()
            && self.cluster.members_known_to(node) == self.cluster.nodes_count();
        if self.rng.random_ratio(1, 5) {
            // It begins the change with an old map. After the longest cuts, it is removed.
            self.cluster.isolate(node);
            self.cluster.wait(random_duration(&mut self.rng, 6000));
            self.cluster.heal();
        } else if self.rng.random_ratio(1, 3) {
            // Its requests arrive during the change, but it learns late of their effects.
            let others = self.cluster.nodes();
            self.cluster.block(Traffic::Tcp, &others, &[node]);
            self.cluster.block(Traffic::Udp, &others, &[node]);
        }
        if leaves && self.mode.is_some() {
            self.cluster.leave(node);
            self.cluster.count("leaves");
        } else if leaves {
            // Without a folder, it must stay beyond `--leave-timeout` if it has the only copy.
            let _may_be_removed = self.cluster.request_leave_by_http(node);
        } else if self.cluster.set_replicas(node, self.rng.random_range(1..=3), 1).is_ok() {
            self.cluster.count("changes of replicas");
        }
    }

    /// Ends the node of an event or another one, and with data folders any further nodes.
    fn crash_with(&mut self, node: usize) {
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        if self.rng.random() {
            nodes.sort_by_key(|&it| it != node);
        }
        match self.mode {
            Some(_) => nodes.truncate(self.rng.random_range(1..=nodes.len() + 1)),
            None if self.cluster.is_stable() && self.cluster.tolerates_one_loss() => {
                nodes.truncate(1)
            }
            None => return,
        }
        let outage = [Outage::Kill, Outage::PowerCut].choose(&mut self.rng).expect("there are two");
        self.cluster.end_processes(&nodes, *outage);
        self.cluster.count("outages at events");
        if self.mode == Some(EverySecond) && *outage == Outage::PowerCut {
            let now = self.cluster.elapsed();
            self.appenders.allow_loss(now.saturating_sub(LOSS_MAX)..=now);
        }
        nodes.shuffle(&mut self.rng);
        for node in nodes {
            let ms_max = if self.rng.random_ratio(1, 5) { 14_000 } else { 300 };
            self.cluster.wait(random_duration(&mut self.rng, ms_max));
            self.cluster.restart(node);
        }
        let start = self.cluster.elapsed();
        self.cluster.wait_until("a client is served", |cluster| {
            restart_exited(cluster);
            self.appenders.served_since(start) > 0
        });
    }
}
