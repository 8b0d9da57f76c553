//! Near-cache reads at nodes that do not lead, in simulated time: under all faults, no read exceeds the
//! staleness bound.

use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::history::{Action, Answer};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Appenders, Cluster, CommandResult, Port, ProcessState};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Maximum staleness of a cached value: the default of nodes.
const BOUND: Duration = Duration::from_millis(200);

const HITS: &str = "hoard_near_hits_total";
const CALLS: &str = "hoard_near_calls_total";

/// Creates three nodes with one partition. Also returns the leader and another node.
fn create_cluster(seed: u64) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::builder(3)
        .near_reads()
        .partitions(1)
        .clients(4)
        .replace_after(60 * SECOND)
        .build(seed);
    let leader = cluster.leader_of("k");
    (cluster, leader, 1 + leader % 3)
}

/// Reads a key from a node that does not lead it.
#[track_caller]
fn read_near(cluster: &mut Cluster, reader: usize, key: &'static str) -> Option<String> {
    match cluster.execute_on(reader, Port::AnyKey, Action::get(key)).acked() {
        Answer::Value(value) => value.map(|it| String::from_utf8_lossy(&it).into_owned()),
        other => panic!("unexpected reply to GET: {other:?}"),
    }
}

/// Reads until the near cache serves the key.
#[track_caller]
fn fill_near_cache(cluster: &mut Cluster, reader: usize, key: &'static str) {
    let before = cluster.metric(reader, HITS);
    cluster.wait_until("a copy is served", |cluster| {
        let _loaded_or_found = read_near(cluster, reader, key);
        cluster.metric(reader, HITS) > before
    });
}

/// Reads keys continuously from one node for this time, on a separate client host. Returns a function that
/// waits until the reads end.
fn keep_reading(
    cluster: &mut Cluster,
    (client_host, node): (usize, usize),
    keys: &'static [&'static str],
    time: Duration,
) -> impl FnOnce(&mut Cluster) + use<> {
    let mut client = cluster.client_for_node(client_host, node, Port::AnyKey);
    let running = cluster.spawn(client_host, async move {
        let until = tokio::time::Instant::now() + time;
        for key in keys.iter().cycle() {
            if tokio::time::Instant::now() >= until {
                break;
            }
            client.execute_once(Action::get(*key), SECOND).await;
            tokio::time::sleep(3 * MS).await;
        }
    });
    move |cluster| cluster.wait_task(&running)
}

/// Writes new values continuously for this time, on a separate client host. Returns a function that waits
/// until the writes end, and returns the number of acknowledged ones.
fn keep_writing(
    cluster: &mut Cluster,
    client_host: usize,
    keys: &'static [&'static str],
    time: Duration,
) -> impl FnOnce(&mut Cluster) -> usize + use<> {
    let mut client = cluster.client(client_host, Port::Cluster);
    let running = cluster.spawn(client_host, async move {
        let until = tokio::time::Instant::now() + time;
        let mut acked = 0;
        for (count, key) in keys.iter().cycle().enumerate() {
            if tokio::time::Instant::now() >= until {
                break;
            }
            let result = client.execute(Action::set(*key, format!("w{count}"))).await;
            acked += usize::from(result.is_acked());
            tokio::time::sleep(40 * MS).await;
        }
        acked
    });
    move |cluster| cluster.wait_task(&running)
}

#[test]
fn a_cached_value_is_served_until_its_key_is_written() {
    let (mut cluster, leader, reader) = create_cluster(51);
    cluster.set("k", "v1").acked();
    fill_near_cache(&mut cluster, reader, "k");
    let calls = cluster.metric(reader, CALLS);
    for _ in 0..20 {
        assert_eq!(read_near(&mut cluster, reader, "k"), Some("v1".to_owned()));
        cluster.wait(50 * MS);
    }
    assert_eq!(cluster.metric(reader, CALLS), calls, "the leader was not asked for it again");
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "v2")).acked();
    cluster.wait(40 * MS);
    assert_eq!(read_near(&mut cluster, reader, "k"), Some("v2".to_owned()), "it was told at once");
    assert_eq!(read_near(&mut cluster, reader, "other"), None);
    assert_eq!(read_near(&mut cluster, reader, "other"), None);
    cluster.execute_on(leader, Port::Cluster, Action::set("other", "o")).acked();
    cluster.wait(40 * MS);
    assert_eq!(
        read_near(&mut cluster, reader, "other"),
        Some("o".to_owned()),
        "absence is a copy too"
    );
    cluster.assert_fresh(BOUND);
}

#[test]
fn a_cached_value_expires_in_time_on_a_node_with_a_slow_clock() {
    let (mut cluster, leader, reader) = create_cluster(60);
    cluster.set_clock_rate(reader, 0.91);
    let set = Action::set_for("k", "v", 30 * 1_000_000_000);
    cluster.execute(set).acked();
    fill_near_cache(&mut cluster, reader, "k");
    cluster.wait_until("it is gone", |cluster| {
        let _loaded_or_found = read_near(cluster, reader, "k");
        cluster.execute_on(leader, Port::Cluster, Action::get("k")).acked() == Answer::Value(None)
    });
    cluster.wait(BOUND);
    assert_eq!(read_near(&mut cluster, reader, "k"), None);
}

#[test]
fn a_value_that_is_cached_during_a_slow_entry_expires_in_time() {
    let (mut cluster, leader, reader) = create_cluster(61);
    let writer = cluster.open_connection(leader, Port::Cluster);
    assert_eq!(cluster.send_command(&writer, "SET k v PX 1500"), "OK");
    cluster.hold_tasks_at(leader, Failpoint::BeforePropose);
    let slow_write = cluster.spawn_command(&writer, "SET other v");
    cluster.wait(SECOND);
    fill_near_cache(&mut cluster, reader, "k");
    cluster.resume(leader);
    cluster.wait_task(&slow_write);
    cluster.wait_until("the key has expired", |cluster| {
        let _loaded_or_found = read_near(cluster, reader, "k");
        cluster.send_command(&writer, "EXISTS k") == "0"
    });
    cluster.wait(BOUND);
    assert_eq!(read_near(&mut cluster, reader, "k"), None);
}

#[test]
fn a_client_reads_its_own_writes_through_a_near_cache() {
    let (mut cluster, _, reader) = create_cluster(52);
    cluster.set("k", "v").acked();
    fill_near_cache(&mut cluster, reader, "k");
    let mut client = cluster.client_for_node(2, reader, Port::AnyKey);
    let results = cluster.run(2, async move {
        let mut all = Vec::new();
        for count in 0..20 {
            let set = Action::set("k", format!("{count}"));
            all.push(client.execute(set.clone()).await);
            all.push(client.execute(Action::get("k")).await);
            let again = Action::set("k", format!("{count} again"));
            let pipeline = vec![Action::get("k"), again, Action::get("k"), Action::get("cold")];
            all.extend(client.pipeline(pipeline).await);
        }
        all
    });
    let value = |value: String| CommandResult::Done(Answer::Value(Some(value.into())));
    for (count, result) in results.chunks(6).enumerate() {
        let [_, read, before, _, after, cold] = result else { panic!("six each") };
        assert_eq!(*read, value(format!("{count}")));
        assert_eq!(*before, value(format!("{count}")), "not the write behind it");
        assert_eq!(*after, value(format!("{count} again")), "the write before it");
        assert_eq!(*cold, CommandResult::Done(Answer::Value(None)));
    }
}

#[test]
fn a_multi_key_read_combines_cached_values_and_reads_from_leaders() {
    let mut cluster = Cluster::builder(3).near_reads().partitions(3).clients(1).build(53);
    let keys: Vec<_> = (0..30).map(|key| format!("key-{key}")).collect();
    for key in &keys {
        cluster.set(key, key).acked();
    }
    let many = Action::get_many(keys.clone());
    let before = cluster.metric(1, HITS);
    let expected: Vec<_> = keys.iter().map(|key| Some(key.clone().into())).collect();
    cluster.wait_until("some are copies", |cluster| {
        let result = cluster.execute_on(1, Port::AnyKey, many.clone()).acked();
        assert_eq!(result, Answer::Values(expected.clone()));
        cluster.metric(1, HITS) > before
    });
    assert!(cluster.metric(1, CALLS) < 30, "what is missing is loaded together");
}

#[test]
fn concurrent_reads_of_a_key_send_one_request_to_the_leader() {
    let (mut cluster, _, reader) = create_cluster(54);
    cluster.set("cold", "v").acked();
    fill_near_cache(&mut cluster, reader, "k");
    let clients: Vec<_> =
        (0..1000).map(|_| cluster.client_for_node(2, reader, Port::AnyKey)).collect();
    let connected = cluster.spawn(2, async move {
        let connect = clients.into_iter().map(async |mut client| {
            client.execute(Action::get("k")).await.acked();
            client
        });
        join_all(connect).await
    });
    let clients = cluster.wait_task(&connected);
    fill_near_cache(&mut cluster, reader, "k");
    let calls = cluster.metric(reader, CALLS);
    let reads = cluster.spawn(2, async move {
        let pending =
            clients.into_iter().map(async |mut client| client.execute(Action::get("cold")).await);
        join_all(pending).await
    });
    for result in cluster.wait_task(&reads) {
        assert_eq!(result, CommandResult::Done(Answer::Value(Some("v".into()))));
    }
    assert_eq!(cluster.metric(reader, CALLS), calls + 1);
}

#[test]
fn a_node_isolated_from_the_leader_stops_serving_cached_values_within_the_bound() {
    for one_way in [false, true] {
        let (mut cluster, leader, reader) = create_cluster(55);
        cluster.set("k", "old").acked();
        fill_near_cache(&mut cluster, reader, "k");
        let reads = keep_reading(&mut cluster, (3, reader), &["k"], 6 * SECOND);
        cluster.wait(SECOND / 2);
        match one_way {
            true => cluster.cut(leader, reader),
            false => cluster.split(&[leader], &[reader]),
        }
        cluster.execute_on(leader, Port::Cluster, Action::set("k", "new")).acked();
        cluster.wait(2 * SECOND);
        cluster.heal();
        reads(&mut cluster);
        cluster.assert_fresh(BOUND);
        cluster.wait_stable();
        assert_eq!(read_near(&mut cluster, reader, "k"), Some("new".to_owned()));
    }
}

#[test]
fn delayed_and_lost_invalidations_cause_no_stale_reads() {
    let (mut cluster, _, reader) = create_cluster(56);
    fill_near_cache(&mut cluster, reader, "k");
    let time = 12 * SECOND;
    let reads = keep_reading(&mut cluster, (3, reader), &["k", "j"], time);
    let writes = keep_writing(&mut cluster, 4, &["k", "j"], time);
    cluster.wait(SECOND);
    // One longer than the staleness bound, and one shorter.
    for latency in [150 * MS, 60 * MS] {
        cluster.slow_down(reader, latency);
        cluster.wait(2 * SECOND);
        cluster.heal();
        cluster.wait(SECOND);
    }
    for _ in 0..3 {
        cluster.hold(reader);
        cluster.wait(300 * MS);
        cluster.heal();
        cluster.wait(300 * MS);
    }
    reads(&mut cluster);
    assert!(writes(&mut cluster) > 50);
    assert!(cluster.metric(reader, HITS) > 100, "some were copies");
    assert!(cluster.assert_fresh(BOUND) > 200);
}

#[test]
fn a_leader_crash_before_an_invalidation_causes_no_stale_reads() {
    let (mut cluster, leader, reader) = create_cluster(57);
    cluster.set("k", "old").acked();
    fill_near_cache(&mut cluster, reader, "k");
    let reads = keep_reading(&mut cluster, (3, reader), &["k"], 8 * SECOND);
    cluster.wait(SECOND / 2);
    // The leader's acknowledgement reaches its client, but its invalidation does not reach the reader.
    cluster.cut(leader, reader);
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "new")).acked();
    cluster.crash(leader);
    cluster.heal();
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    reads(&mut cluster);
    cluster.assert_fresh(BOUND);
    assert_eq!(cluster.get("k"), Some("new".to_owned()));
}

#[test]
fn leader_changes_cause_no_stale_reads() {
    let (mut cluster, leader, reader) = create_cluster(58);
    fill_near_cache(&mut cluster, reader, "k");
    let time = 10 * SECOND;
    let reads = keep_reading(&mut cluster, (3, reader), &["k"], time);
    let writes = keep_writing(&mut cluster, 4, &["k"], time);
    cluster.wait(SECOND);
    cluster.leave(leader);
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    reads(&mut cluster);
    assert!(writes(&mut cluster) > 50);
    cluster.assert_fresh(BOUND);
}

#[test]
fn a_resumed_node_serves_no_stale_values() {
    let (mut cluster, leader, reader) = create_cluster(59);
    cluster.set("k", "old").acked();
    fill_near_cache(&mut cluster, reader, "k");
    let reads = keep_reading(&mut cluster, (3, reader), &["k"], 5 * SECOND);
    cluster.wait(SECOND);
    cluster.pause(reader);
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "new")).acked();
    cluster.wait(SECOND);
    cluster.resume(reader);
    reads(&mut cluster);
    cluster.assert_fresh(BOUND);
    assert_eq!(read_near(&mut cluster, reader, "k"), Some("new".to_owned()));
}

/// Runs a single seed, for `scripts/mutants` and for debugging.
#[test]
fn the_run_of_one_seed_passes() {
    run_seed(super::random::single_seed());
}

fn run_seed(seed: u64) {
    const KEYS: &[&str] = &["a", "b", "{a}c", "d"];
    println!("replay: SEED={seed} cargo test --test simulated near::the_run");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::builder(3)
        .near_reads()
        .partitions(2)
        .clients(4)
        .replace_after(60 * SECOND)
        .slow_links(has_slow_links(seed))
        .build(1000 + seed);
    // The entries of a single writer would not overlap.
    let _writers = cluster.has_slow_links().then(|| Appenders::start(&mut cluster));
    let time = 25 * SECOND;
    let mut running = Vec::new();
    for node in 1..=3 {
        running.push(keep_reading(&mut cluster, (1 + node, node), KEYS, time));
    }
    let writes = keep_writing(&mut cluster, 5, KEYS, time);
    let until = cluster.elapsed() + time - 4 * SECOND;
    while cluster.elapsed() < until {
        let node = rng.random_range(1..=3);
        let other = 1 + node % 3;
        let duration = Duration::from_millis(rng.random_range(50..1500));
        match rng.random_range(0..8) {
            0 => cluster.split(&[node], &[other]),
            1 => cluster.cut(node, other),
            2 => cluster.isolate(node),
            3 => cluster.hold(node),
            4 => cluster.slow_down(node, 80 * MS),
            5 => cluster.starve(node, 60 * MS),
            6 => cluster.pause(node),
            // A crash loses memory, so all other replicas must be complete.
            _ if cluster.is_stable() => cluster.crash(node),
            _ => {}
        }
        cluster.wait(duration);
        cluster.heal();
        cluster.resume(node);
        if cluster.process_state(node) == ProcessState::None {
            cluster.restart(node);
            cluster.wait_stable();
        }
        cluster.wait(Duration::from_millis(rng.random_range(100..2000)));
    }
    running.into_iter().for_each(|reads| reads(&mut cluster));
    let acked = writes(&mut cluster);
    let reads = cluster.assert_fresh(BOUND);
    let hits: u64 = (1..=3).map(|node| cluster.metric(node, HITS)).sum();
    println!("seed {seed}: {acked} writes, {reads} reads, {hits} from copies of the last lives");
    assert!(acked > 50 && reads > 1000 && hits > 100, "too few operations");
    crate::random::assert_overlap(&cluster);
}

/// Repeats the run of one seed with further ones.
mod long {
    use super::*;

    #[test]
    fn random_faults_cause_no_read_beyond_the_staleness_bound() {
        (0..6).for_each(run_seed);
    }
}
