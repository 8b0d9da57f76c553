//! `HOARD.PROBE` on the any-key port.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_ring::Slot;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Appenders, Cluster, Connection, Port, Task};

use super::random::FAULTS;
use super::{MS, SECOND, connect, earlier_keys, send, track};

const PROBE: &str = "HOARD.PROBE";

/// The short wait for a leader, a round trip of the client, and a step of the run.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// In all thirds of the slots.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// The first and the last slot, the generation and the term of a partition.
type Proof = [u64; 4];

fn cluster(seed: u64, database: u8) -> (Cluster, [usize; 3]) {
    probed(Cluster::builder(3).build(seed), database)
}

/// A first probe may have to open the connections between nodes, which can take longer than it waits.
fn probed(cluster: Cluster, database: u8) -> (Cluster, [usize; 3]) {
    let (mut cluster, nodes) = super::with_key(cluster, database);
    for node in nodes {
        send(&mut cluster, (node, 0), PROBE);
    }
    cluster.wait(SECOND / 2);
    (cluster, nodes)
}

fn proofs(reply: &str) -> Vec<Proof> {
    let words = reply.split(['[', ']', ' ']).filter(|word| !word.is_empty());
    let numbers: Vec<u64> = words.map(|word| word.parse().expect(reply)).collect();
    numbers.chunks(5).map(|it| [it[0], it[1], it[2], it[3]]).collect()
}

fn probe(cluster: &mut Cluster, connection: &Connection) -> Vec<Proof> {
    proofs(&cluster.send_command(connection, PROBE))
}

fn proof_of(proofs: &[Proof], key: &str) -> Option<Proof> {
    let slot = Slot::for_key(key.as_bytes()).number().into();
    proofs.iter().copied().find(|it| (it[0]..=it[1]).contains(&slot))
}

#[test]
fn every_node_lists_the_partitions_of_the_selected_database_as_their_leaders_do() {
    let (mut cluster, [leader, ..]) = cluster(4100, 1);
    let ports = [1, 2, 3].map(|node| cluster.open_connection(node, Port::Cluster));
    let mut shards: Vec<_> = ports.iter().flat_map(|it| probe(&mut cluster, it)).collect();
    shards.sort_unstable();
    assert_eq!(shards.iter().map(|it| it[1] - it[0] + 1).sum::<u64>(), 16_384);
    let unsharded = proofs(&send(&mut cluster, (leader, 1), PROBE));
    assert!(matches!(unsharded[..], [[0, 16_383, 1, _]]), "{unsharded:?}");
    for (node, port) in (1..).zip(&ports) {
        assert_eq!(proofs(&send(&mut cluster, (node, 0), PROBE)), shards);
        assert_eq!(proofs(&send(&mut cluster, (node, 1), PROBE)), unsharded);
        assert_eq!(send(&mut cluster, (node, 2), PROBE), "[]", "it has not been created");
        assert_eq!(cluster.send_command(port, "SELECT 1"), "OK");
        assert_eq!(probe(&mut cluster, port), unsharded);
    }
}

#[test]
fn a_probe_follows_the_same_pushes_at_every_node() {
    // Commands of the tracking client (r) and of one at the leader (w), and whether they invalidate the key.
    let cases = [
        ("r HOARD.GET k|w HOARD.SET k 1", true),
        ("r HOARD.GET k|w HOARD.GET k LEASE 9000", false),
        ("r HOARD.GET k LEASE 9000", false),
        ("r HOARD.GET k LEASE 9000|r HOARD.FILL k TOKEN v", true),
        ("r HOARD.GET k LEASE 9000|w DEL k", true),
        ("w HOARD.GET k LEASE 9000|r HOARD.GET k LEASE 9000|w HOARD.FILL k TOKEN v", true),
        ("w HOARD.GET k LEASE 9000|r HOARD.WAIT k 30|w HOARD.RELEASE k TOKEN", true),
        ("w HOARD.SET k 1|r HOARD.GET k|w HOARD.SET k 2 NX", false),
        ("w HOARD.SET k 1 TAGS 1 t|r HOARD.GET k|w HOARD.INVALIDATE TAG t", true),
        ("w HOARD.SET k 1|r HOARD.WAIT k 0|w HOARD.INVALIDATE PREFIX k", true),
    ];
    for database in [0, 1] {
        let (mut cluster, [leader, other, _]) = cluster(4101, database);
        let writer = connect(&mut cluster, leader, database);
        for (node, (steps, is_pushed)) in cases.iter().flat_map(|&it| [(leader, it), (other, it)]) {
            cluster.send_command(&writer, "DEL k");
            let (reader, mut token) = (track(&mut cluster, (node, database), ""), String::new());
            for (client, command) in steps.split('|').map(|step| step.split_at(2)) {
                let connection = if client == "r " { &reader } else { &writer };
                let reply = cluster.send_command(connection, &command.replace("TOKEN", &token));
                assert!(!reply.starts_with('-'), "{command}: {reply}");
                if let Some(lease) = reply.strip_prefix("[load ") {
                    token = lease.split(' ').take(1).collect();
                }
            }
            assert!(proof_of(&probe(&mut cluster, &reader), "k").is_some());
            let (keys, expected) =
                (Vec::from_iter(earlier_keys(&reader)), if is_pushed { "k" } else { "" });
            assert_eq!(keys.join(" "), expected, "{steps} at node {node} in {database}");
            cluster.close_connection(&reader);
        }
    }
}

#[test]
fn a_probe_proves_nothing_to_a_connection_without_pushes() {
    let (mut cluster, [node, ..]) = cluster(7, 0);
    let replies = cluster.send_once(node, "HELLO 2\nCLIENT TRACKING ON\nHOARD.PROBE");
    assert!(replies.ends_with("send HELLO 3 first"), "{replies}");
}

#[test]
fn a_probe_is_a_fence_in_a_pipeline() {
    for database in [0, 1] {
        let (mut cluster, [_, node, _]) = cluster(4102, database);
        let reader = track(&mut cluster, (node, database), "");
        let replies = cluster.send_command(&reader, "GET k\nINCR k\nHOARD.PROBE\nGET k");
        assert!(replies.starts_with("0\n1\n[[") && replies.ends_with("]]\n1"), "{replies}");
        assert!(earlier_keys(&reader).contains("k"), "without a fence, pushes follow all replies");
    }
}

#[test]
fn only_the_partitions_of_a_silent_leader_are_left_out_and_only_one_probe_waits() {
    let (mut cluster, [leader, node, _]) = cluster(4103, 0);
    let of_leader = cluster.open_connection(leader, Port::Cluster);
    let (silent, client) = (probe(&mut cluster, &of_leader), connect(&mut cluster, node, 0));
    let all = probe(&mut cluster, &client);
    let others: Vec<_> = all.iter().copied().filter(|it| !silent.contains(it)).collect();
    assert!(!others.is_empty() && others.len() < all.len());
    cluster.pause(leader);
    for waits in [true, false] {
        let running = cluster.spawn_command(&client, PROBE);
        cluster.wait(76 * MS);
        assert_eq!(running.is_done(), !waits);
        assert_eq!(proofs(&cluster.wait_task(&running)), others);
    }
    cluster.resume(leader);
    cluster.wait_until("all have proofs", |it| probe(it, &client).len() == all.len());
}

/// The highest value of each counter that a writer has received.
type Counters = BTreeMap<&'static str, u64>;

/// A connection with at most one command in progress, which has a key unless it is a probe.
struct Client {
    connection: Connection,
    running: Option<(Option<&'static str>, Task<String>)>,
}

impl Client {
    fn new(connection: Connection) -> Self {
        Self { connection, running: None }
    }

    fn start(&mut self, cluster: &mut Cluster, command: &str, key: Option<&'static str>) {
        let line = format!("{command} {}", key.unwrap_or_default());
        self.running = Some((key, cluster.spawn_command(&self.connection, line.trim())));
    }

    fn take_reply(&mut self, cluster: &mut Cluster) -> Option<(Option<&'static str>, String)> {
        let (key, task) = self.running.take_if(|(_, task)| task.is_done())?;
        Some((key, cluster.wait_task(&task))).inspect(|(_, reply)| assert_ne!(reply, "lost"))
    }
}

/// A near cache that follows the manual, and probes whenever it has no key to read.
struct Reader {
    client: Client,
    keys: &'static [&'static str],
    /// The latest proof for each key.
    proofs: BTreeMap<&'static str, Proof>,
    values: Counters,
    /// The time of the running command, and the writes that were acknowledged before it.
    sent: (Duration, Counters),
    proven_count: usize,
}

impl Reader {
    fn step(&mut self, cluster: &mut Cluster, acked: &Counters, rng: &mut StdRng) {
        self.receive(cluster);
        if self.client.running.is_none() {
            let is_missing =
                |key: &&str| self.proofs.contains_key(key) && !self.values.contains_key(key);
            let key = self.keys.iter().copied().find(is_missing).filter(|_| rng.random_bool(0.7));
            self.sent = (cluster.elapsed(), acked.clone());
            self.client.start(cluster, if key.is_some() { "GET" } else { PROBE }, key);
        }
    }

    fn receive(&mut self, cluster: &mut Cluster) {
        let Some((key, reply)) = self.client.take_reply(cluster) else {
            let is_probing = matches!(self.client.running, Some((None, _)));
            let is_late = cluster.elapsed() > self.sent.0 + PROBE_TIMEOUT;
            return assert!(!(is_probing && is_late), "a probe blocks its connection");
        };
        let invalidated = earlier_keys(&self.client.connection);
        self.values.retain(|&key, _| !invalidated.contains(key) && !invalidated.contains("nil"));
        match key {
            Some(_) if reply.starts_with('-') => {}
            Some(key) => _ = self.values.insert(key, reply.parse().unwrap_or(0)),
            None => self.check(&proofs(&reply)),
        }
    }

    fn check(&mut self, proofs: &[Proof]) {
        for key in KEYS {
            let Some(proof) = proof_of(proofs, key) else { continue };
            let before = self.proofs.insert(key, proof);
            assert!(
                before.is_none_or(|it| it[2..] <= proof[2..]),
                "{key}: {before:?}, then {proof:?}"
            );
            if before != Some(proof) {
                self.values.remove(key);
            } else if let Some(value) = self.values.get(key) {
                assert!(Some(value) >= self.sent.1.get(key), "{proof:?} confirms an old {key}");
                self.proven_count += 1;
            }
        }
    }
}

/// A probe must tell leaders apart. Old values rarely show that, because a node soon invalidates those of a replaced leader.
fn assert_terms_of_leaders(cluster: &mut Cluster, connection: &Connection, database: u8) {
    for key in KEYS {
        let is_named = |_| {
            cluster.wait(100 * MS);
            let proof = proof_of(&probe(cluster, connection), key);
            let term = proof.map(|it| it[3] & u64::from(u32::MAX));
            cluster.leaders_in(database, key).iter().any(|it| Some(it.1) == term)
        };
        assert!((0..100).any(is_named), "no probe has the term of the leader of {key}");
    }
}

fn run(seed: u64) {
    println!("replay: SEED={seed} cargo test --test simulated probes::the_run");
    let (database, mut rng) = (u8::from(seed % 2 == 1), StdRng::seed_from_u64(seed));
    let builder = Cluster::builder(3).slow_links(has_slow_links(seed));
    let (mut cluster, _) = probed(builder.build(4200 + seed), database);
    // The entries of the other writers would rarely overlap.
    let _appenders = cluster.has_slow_links().then(|| Appenders::start(&mut cluster));
    let writers = KEYS.iter().flat_map(|&key| [(1, key), (2, key)]);
    let writers =
        writers.map(|(node, key)| (key, Client::new(connect(&mut cluster, node, database))));
    let mut writers: Vec<_> = writers.collect();
    // The last two never wait for a read.
    let readers: [(_, _, &[_]); 5] =
        [(1, "", &KEYS), (2, "", &KEYS), (2, "BCAST", &KEYS), (1, "", &[]), (2, "", &[])];
    let mut readers = readers.map(|(node, options, keys)| Reader {
        client: Client::new(track(&mut cluster, (node, database), options)),
        keys,
        proofs: BTreeMap::new(),
        values: Counters::new(),
        sent: Default::default(),
        proven_count: 0,
    });
    let (observer, mut acked) = (connect(&mut cluster, 1, database), Counters::new());
    for fault in FAULTS {
        for step in 0..300 {
            if step == 80 {
                fault(&mut cluster, rng.random_range(1..=3));
            }
            for (key, writer) in &mut writers {
                if let Some(value) =
                    writer.take_reply(&mut cluster).and_then(|it| it.1.parse().ok())
                {
                    acked.insert(*key, acked.get(key).map_or(value, |known| value.max(*known)));
                }
                if writer.running.is_none() && rng.random_bool(0.01) {
                    writer.start(&mut cluster, "INCR", Some(*key));
                }
            }
            readers.iter_mut().for_each(|reader| reader.step(&mut cluster, &acked, &mut rng));
            cluster.wait(rng.random_range(1..16) * MS);
        }
        cluster.heal();
        cluster.resume(3);
        cluster.wait(SECOND);
        cluster.wait_stable();
        assert_terms_of_leaders(&mut cluster, &observer, database);
    }
    let proven_count: usize = readers.iter().map(|it| it.proven_count).sum();
    assert!(proven_count >= 100, "only {proven_count} values were proven");
    crate::random::assert_overlap(&cluster);
}

/// Runs a single seed, for `scripts/mutants` and for debugging.
#[test]
fn the_run_of_one_seed_passes() {
    run(crate::random::single_seed());
}

/// Repeats the run of one seed with further ones.
mod long {
    use super::*;

    #[test]
    fn no_probe_confirms_an_old_value_or_blocks_during_random_faults() {
        (0..6).for_each(run);
    }
}
