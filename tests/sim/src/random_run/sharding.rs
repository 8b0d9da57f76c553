//! `hoard shard` during the faults of a random run, and the clients of that database, whose requests are in the history.
//!
//! They read from the start. Usually they write as soon as a node has accepted the request, while others may have older maps. In
//! some runs they write as soon as it is requested, so either the request or the creation of an unsharded database wins.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::history::Action;
use tokio::time::{sleep, timeout};

use super::schedule::{NODES_COUNT_MAX, random_duration};
use super::workload::{Phase, WorkloadState};
use super::{NEAR_READERS, OBSERVERS_HOST, RandomRun};
use crate::client::Client;
use crate::{Port, Task, status};

/// No other workload uses this database.
const NUMBER: &str = "9";

/// The keys in that database.
pub(super) const KEYS: [&str; 3] = ["sharded:a", "sharded:b", "sharded:c"];

/// Latest first request, in milliseconds after the start of the first fault.
const FIRST_REQUEST_MS_MAX: u64 = 6000;

/// Shorter than the time for which a node tries to send the new map to all members.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);

impl RandomRun {
    /// Starts the operator and the clients, and adds their tasks to `running`.
    pub(super) fn start_sharding(&mut self, seed: u64, running: &mut Vec<Task<()>>) {
        let mut rng = StdRng::seed_from_u64(seed.rotate_left(24));
        let may_write = Rc::new(Cell::new(false));
        let mut clients = Vec::from([Port::AnyKey, Port::Cluster].map(|port| {
            let client = self.cluster.client(OBSERVERS_HOST, port);
            (client.with_setup(&[&["SELECT", NUMBER]]), Rc::clone(&may_write))
        }));
        if self.plan.workloads.has_near_reads {
            let client = self.cluster.client(NEAR_READERS, Port::AnyKey);
            clients.push((
                client.with_setup(&[&["SELECT", NUMBER], &["CLIENT", "NEAR", "ON"]]),
                Rc::default(),
            ));
        }
        for (client, may_write) in clients {
            let work = run_client(
                client,
                StdRng::seed_from_u64(rng.random()),
                self.shared.clone(),
                may_write,
            );
            running.push(self.cluster.spawn(OBSERVERS_HOST, work));
        }
        let nodes = self.cluster.nodes().into_iter().map(|it| self.cluster.ip_of(it)).collect();
        let operator = run_operator(nodes, rng, self.shared.clone(), may_write);
        running.push(self.cluster.spawn(OBSERVERS_HOST, operator));
    }

    /// Reads the final values. The clients have ended.
    pub(super) fn finish_sharding(&mut self) {
        for key in KEYS {
            self.cluster.wait_until("the new database is readable", |cluster| {
                let mut client =
                    cluster.client(OBSERVERS_HOST, Port::AnyKey).with_setup(&[&["SELECT", NUMBER]]);
                cluster.run(OBSERVERS_HOST, async move {
                    client.execute(Action::get(key)).await.is_acked()
                })
            });
        }
        if self.cluster.send_once(1, "CONFIG GET sharded-database").contains(NUMBER) {
            self.cluster.count("databases that were sharded");
        }
    }
}

/// Repeats the request at random nodes until it is decided. An earlier cluster version refuses it until its upgrade.
async fn run_operator(
    nodes: Vec<IpAddr>,
    mut rng: StdRng,
    shared: WorkloadState,
    may_write: Rc<Cell<bool>>,
) {
    sleep(random_duration(&mut rng, FIRST_REQUEST_MS_MAX)).await;
    may_write.set(rng.random_ratio(1, 4));
    let path = format!("/api/database-settings?sharded_database={NUMBER}&confirm=true");
    while shared.phase.get() != Phase::Stopped {
        if shared.phase.get() == Phase::Running {
            let node = *nodes.choose(&mut rng).expect("there are some");
            let response = timeout(REQUEST_TIMEOUT, status::response(node, "POST", &path)).await;
            if response
                .is_ok_and(|it| it.starts_with("HTTP/1.1 202") || it.contains("another number"))
            {
                return may_write.set(true);
            }
        }
        sleep(random_duration(&mut rng, 500)).await;
    }
}

async fn run_client(
    mut client: Client,
    mut rng: StdRng,
    shared: WorkloadState,
    may_write: Rc<Cell<bool>>,
) {
    while shared.phase.get() != Phase::Stopped {
        if shared.phase.get() == Phase::Running {
            shared.active_count.set(shared.active_count.get() + 1);
            client.prefer(rng.random_range(0..NODES_COUNT_MAX));
            let key = *KEYS.choose(&mut rng).expect("there are some");
            let value = rng.random::<u64>().to_string();
            match (may_write.get() && rng.random_ratio(1, 3), rng.random_ratio(1, 4)) {
                (false, false) => drop(client.execute(Action::get(key)).await),
                (false, true) => client.execute_multi_slot(Action::get_many(KEYS)).await,
                (true, false) => drop(client.execute(Action::set(key, value)).await),
                (true, true) => {
                    let pairs = KEYS.map(|key| (key, value.clone()));
                    client.execute_multi_slot(Action::set_many(pairs)).await;
                }
            }
            shared.active_count.set(shared.active_count.get() - 1);
        }
        sleep(Duration::from_millis(rng.random_range(5..150))).await;
    }
}
