//! The replica readers of a random run: clients of all nodes extend, read and remove a few lists of one partition.
//! [`node_order`] checks their replies.
//!
//! The rounds alternate between a listed, unsharded database, and `CLIENT NEAR REPLICA` in database 0.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::resp::Value;
use scatterhoard_chaos::transactions::{Command, Transport};
use scatterhoard_check::node_order::{self, Observation, Violation};
use tokio::time::sleep;

use super::workload::{KEYS, Phase, WorkloadState};
use super::{CLIENTS_FIRST, RandomRun};
use crate::transaction_transport::SimTransport;
use crate::{Coverage, Port, Task};

/// The database in `--replica-reads`. No other workload uses it.
pub(super) const DATABASE: u8 = 4;

const CLIENTS_PER_NODE: usize = 2;
const KEYS_COUNT: usize = 3;

/// Number of pipelines of each client in a round.
const PIPELINES_COUNT: usize = 20;

/// The limits for a pause between two pipelines: within a round trip, within the delay of a commit, and near the bound.
const PAUSES_MS_MAX: [u64; 5] = [2, 2, 12, 12, 150];

const LOCAL_READS: &str = "hoard_replica_reads_total";

struct Reader {
    transport: SimTransport,
    node: usize,
    rng: StdRng,
}

struct Round {
    database: u8,
    keys: [String; KEYS_COUNT],
    observations: RefCell<Vec<Observation>>,
    /// The command of each observation.
    commands: RefCell<Vec<String>>,
}

/// The meaning of a successful reply.
#[derive(Clone, Copy)]
enum Shows {
    Nothing,
    Length { key: usize, is_write: bool },
    Removal { key: usize },
    RemovalOfAll,
}

impl RandomRun {
    /// Starts the clients. The task returns the counts of their events.
    pub(super) fn start_replica_readers(&mut self, seed: u64) -> Task<Coverage> {
        let reader = |number: usize| Reader {
            transport: SimTransport::new(&self.cluster, Port::AnyKey),
            node: number / CLIENTS_PER_NODE,
            rng: StdRng::seed_from_u64(seed.rotate_left(40) ^ number as u64),
        };
        let readers = (0..CLIENTS_PER_NODE * self.cluster.nodes_count()).map(reader).collect();
        let bound = self.plan.config.near_staleness_max;
        self.cluster.spawn(CLIENTS_FIRST, run(readers, self.shared.clone(), bound))
    }

    /// Checks that each follower of a stable cluster answers reads. Returns the number of such reads in all processes.
    pub(super) fn await_local_reads(&mut self) -> u64 {
        let cluster = &mut self.cluster;
        for (node, _) in cluster.voters_of(KEYS[0]) {
            let connection = cluster.open_connection(node, Port::AnyKey);
            cluster.send_command(&connection, "CLIENT NEAR REPLICA");
            let before = cluster.metric(node, LOCAL_READS);
            cluster.wait_until("a follower answers reads", |cluster| {
                // `ROLE` ends the batch. The shortest bound leaves no time for a round trip of the client.
                cluster.send_command(&connection, &format!("GET {}\nROLE\n", KEYS[0]).repeat(5));
                cluster.metric(node, LOCAL_READS) > before
                    || cluster.leader_of(KEYS[0]) == node
                    || cluster.voters_of(KEYS[0]).iter().all(|it| it.0 != node)
            });
            cluster.close_connection(&connection);
        }
        (1..=cluster.nodes_count()).map(|node| cluster.metric(node, LOCAL_READS)).sum()
    }
}

async fn run(mut readers: Vec<Reader>, shared: WorkloadState, bound: Duration) -> Coverage {
    let mut counts = Coverage::default();
    for number in (0_u64..).take_while(|_| shared.phase.get() != Phase::Stopped) {
        if shared.phase.get() == Phase::Running {
            shared.active_count.set(shared.active_count.get() + 1);
            let round = Round::new(number);
            let count = readers.len();
            let creator = readers[0].rng.random_range(0..count);
            if readers[creator].create(&round).await.is_some() {
                join_all(readers.iter_mut().map(|it| it.race(&round, &shared))).await;
            }
            round.check(bound);
            counts.add_many("replies to replica readers", round.observations.borrow().len() as u64);
            shared.active_count.set(shared.active_count.get() - 1);
        }
        sleep(Duration::from_millis(readers[0].rng.random_range(50..600))).await;
    }
    counts
}

impl Round {
    fn new(number: u64) -> Self {
        let database = if number.is_multiple_of(2) { DATABASE } else { 0 };
        // Only one slot is certain to stay in one partition of the sharded database.
        let key = |key| match database {
            0 => format!("{{list:{number}}}:{key}"),
            _ => format!("list:{number}:{key}"),
        };
        Self {
            database,
            keys: std::array::from_fn(key),
            observations: RefCell::default(),
            commands: RefCell::default(),
        }
    }

    fn check(&self, bound: Duration) {
        let all = self.observations.borrow();
        if let Err(Violation { failure, late, newer }) = node_order::check(&all, bound) {
            let commands = self.commands.borrow();
            let line = |at: usize| format!("{at}: {} {:?}", commands[at], all[at]);
            let lines = Vec::from_iter((0..=late).map(line)).join("\n");
            panic!(
                "{failure} reply {late} of a replica reader lacks the state of {newer}:\n{lines}"
            );
        }
    }

    fn draw_command(&self, rng: &mut StdRng) -> (String, Shows) {
        let key = rng.random_range(0..KEYS_COUNT);
        let name = &self.keys[key];
        match rng.random_range(0..400) {
            0 => (format!("DEL {name}"), Shows::Removal { key }),
            1 => (format!("HOARD.INVALIDATE PREFIX {name}"), Shows::Removal { key }),
            2 => (format!("MOVE {name} {}", DATABASE - self.database), Shows::Removal { key }),
            3 if self.database == DATABASE => ("FLUSHDB".to_owned(), Shows::RemovalOfAll),
            4..6 => (format!("PERSIST {name}"), Shows::Nothing),
            6..9 => (format!("PEXPIRE {name} {}", rng.random_range(10..300)), Shows::Nothing),
            9..60 => (format!("LPUSHX {name} v"), Shows::Length { key, is_write: true }),
            // Only the leader executes it.
            60..75 => (
                format!("EVAL_RO return(redis.call('LLEN',KEYS[1])) 1 {name}"),
                Shows::Length { key, is_write: false },
            ),
            _ => (format!("LLEN {name}"), Shows::Length { key, is_write: false }),
        }
    }
}

impl Reader {
    /// Each of these functions returns `None` after a failure.
    async fn connect(&mut self, round: &Round) -> Option<()> {
        self.transport.connect(self.node).await.then_some(())?;
        let setup = match round.database {
            0 => "CLIENT NEAR REPLICA".to_owned(),
            number => format!("SELECT {number}"),
        };
        self.exchange(round, &[(setup, Shows::Nothing)]).await
    }

    async fn create(&mut self, round: &Round) -> Option<()> {
        self.connect(round).await?;
        let create =
            |(key, name)| (format!("RPUSH {name} v"), Shows::Length { key, is_write: true });
        self.exchange(round, &Vec::from_iter(round.keys.iter().enumerate().map(create))).await
    }

    async fn race(&mut self, round: &Round, shared: &WorkloadState) -> Option<()> {
        self.connect(round).await?;
        for _ in (0..PIPELINES_COUNT).take_while(|_| shared.phase.get() == Phase::Running) {
            let ms_max = *PAUSES_MS_MAX.choose(&mut self.rng).expect("there are some");
            sleep(Duration::from_millis(self.rng.random_range(0..ms_max))).await;
            let count = self.rng.random_range(1..=3);
            let commands = Vec::from_iter((0..count).map(|_| round.draw_command(&mut self.rng)));
            self.exchange(round, &commands).await?;
        }
        Some(())
    }

    /// Sends a pipeline, and records its replies.
    async fn exchange(&mut self, round: &Round, commands: &[(String, Shows)]) -> Option<()> {
        let words = |it: &(String, Shows)| Command::from_iter(it.0.split(' ').map(str::to_owned));
        let sent = self.transport.now();
        let known_count = round.observations.borrow().len();
        let replies = self.transport.exchange(&Vec::from_iter(commands.iter().map(words))).await?;
        let pipeline_start = round.observations.borrow().len();
        for ((command, shows), reply) in commands.iter().zip(replies) {
            let (keys, length, is_write) = match (*shows, reply) {
                (_, Value::Error(_)) => return None,
                (Shows::Nothing, _) => continue,
                (Shows::Length { key, is_write }, Value::Integer(length)) => {
                    (key..key + 1, length.unsigned_abs(), is_write)
                }
                (Shows::Length { .. }, other) => panic!("{command} has returned {other:?}"),
                (Shows::Removal { key }, _) => (key..key + 1, 0, true),
                (Shows::RemovalOfAll, _) => (0..KEYS_COUNT, 0, true),
            };
            for key in keys {
                round.commands.borrow_mut().push(command.clone());
                round.observations.borrow_mut().push(Observation {
                    node: self.node,
                    key,
                    length,
                    is_write,
                    sent,
                    received: self.transport.now(),
                    known_count,
                    pipeline_start,
                });
            }
        }
        Some(())
    }
}
