//! Changes of the number of partitions, which cause reshapes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_ring::Slot;

use super::{Cluster, MONITOR_HOST};
use crate::status;

/// Few, because each partition costs time in every tick. Neighbouring numbers have no common boundary.
const COUNTS: [&str; 6] = ["1", "2", "3", "4", "5", "auto"];

/// Changes the number of partitions again and again, until it is dropped.
pub struct Reshaper(Rc<Cell<bool>>);

impl Reshaper {
    /// Pauses or continues. Reshapes for the last number may still follow.
    pub fn set_active(&self, is_active: bool) {
        self.0.set(is_active);
    }
}

impl Cluster {
    /// Sends `hoard partitions COUNT` to a node. Returns true if it was accepted.
    pub fn set_partitions(&mut self, node: usize, count: &str) -> bool {
        self.record_event(format!("n{node} is asked for {count} partitions"));
        let (ip, count) = (self.host(node).ip, count.to_owned());
        self.run(MONITOR_HOST, async move { status::set_partitions(ip, &count).await })
    }

    /// Waits until the cluster is stable with this number of partitions in the sharded database.
    #[track_caller]
    pub fn wait_for_partitions(&mut self, count: usize) {
        self.wait_until("the partitions are reshaped", |cluster| {
            cluster.partitions_count() == count && cluster.is_stable()
        });
    }

    /// The number of partitions in the sharded database, as the first node that answers reports it.
    pub fn partitions_count(&mut self) -> usize {
        let partitions = self.statuses().first().map(|(_, status)| status.partitions());
        partitions.into_iter().flatten().filter(|(_, it)| it.database.is_none()).count()
    }

    /// The id of a slot's partition in database 0, as the first node that answers reports it.
    pub fn partition_of(&mut self, slot: Slot) -> Option<u64> {
        let database = self.unsharded_number(0);
        Some(self.statuses().first()?.1.partition_in(database, slot.number().into())?.id)
    }

    /// Asks random nodes for random numbers of partitions, with pauses of up to this length.
    pub fn reshape_continuously(&mut self, seed: u64, pause_max: Duration) -> Reshaper {
        self.record_event("the number of partitions changes continuously".to_owned());
        let (ips, mut rng) = (
            self.hosts.iter().map(|host| host.ip).collect::<Vec<_>>(),
            StdRng::seed_from_u64(seed),
        );
        let reshaper = Reshaper(Rc::new(Cell::new(true)));
        let is_active = Rc::downgrade(&reshaper.0);
        self.spawn(MONITOR_HOST, async move {
            while let Some(is_active) = is_active.upgrade().map(|it| it.get()) {
                let choice = ips.choose(&mut rng).zip(COUNTS.choose(&mut rng));
                if let Some((&ip, count)) = choice.filter(|_| is_active) {
                    status::set_partitions(ip, count).await;
                }
                tokio::time::sleep(pause_max.mul_f64(rng.random())).await;
            }
        });
        reshaper
    }
}
