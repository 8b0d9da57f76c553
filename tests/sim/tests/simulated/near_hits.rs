//! Hits in the near caches of nodes and of the client library count as uses of their keys.

use std::time::Duration;

use scatterhoard_client::bloom::BloomGuard;
use scatterhoard_client::{Cache, HoardLevel};
use scatterhoard_node::ClusterVersion;
use scatterhoard_sim::{AppContext, Cluster, Connection, Port};
use scatterhoard_store::Policy;
use tokio::time::sleep;

use super::databases::send;

const SECOND: Duration = Duration::from_secs(1);
const MEMORY_BYTES: u64 = 4 << 20;
const HOT_COUNT: usize = 20;

/// Sends a command for each hot key. Returns the number of replies that start with `start`.
fn count_hot(cluster: &mut Cluster, connection: &Connection, command: &str, start: &str) -> usize {
    let words = |key: usize| command.replace('#', &key.to_string());
    let replies = cluster.send_command_per_key(connection, 0..HOT_COUNT, words);
    replies.iter().filter(|reply| reply.starts_with(start)).count()
}

/// Writes more than twice the memory within 20 seconds, and calls `meanwhile` five times per second.
fn scan(cluster: &mut Cluster, writer: &Connection, mut meanwhile: impl FnMut(&mut Cluster)) {
    let set = |key| format!("SET cold:{key} {}", "v".repeat(4000));
    for first in (0..2500).step_by(25) {
        meanwhile(cluster);
        assert_eq!(cluster.send_command_per_key(writer, first..first + 25, set), ["OK"; 25]);
        cluster.wait(SECOND / 5);
    }
    assert_eq!(cluster.send_command(writer, "EXISTS cold:0 cold:1 cold:2"), "0");
}

/// Eviction samples keys, so it may select a few that are in use.
#[track_caller]
fn assert_most_survive(count: usize) {
    assert!(count >= HOT_COUNT * 3 / 4, "{count} of {HOT_COUNT} keys are left");
}

fn is_in_use(cluster: &mut Cluster, database: u8, key: &str) -> bool {
    let idle = send(cluster, (1, database), &format!("OBJECT IDLETIME {key}"));
    idle.parse::<u32>().expect("the key exists") < 5
}

#[test]
fn keys_that_are_read_only_from_the_near_cache_of_a_node_are_not_evicted() {
    let builder = Cluster::builder(3).partitions(1).near_reads();
    let cluster = &mut builder.maxmemory(MEMORY_BYTES, Policy::AllKeysLru).build(5601);
    let leader = cluster.leader_of("k");
    let [writer, reader] =
        [leader, 1 + leader % 3].map(|it| cluster.open_connection(it, Port::AnyKey));
    assert_eq!(count_hot(cluster, &writer, "SET hot:# v", "OK"), HOT_COUNT);
    scan(cluster, &writer, |cluster| {
        assert_most_survive(count_hot(cluster, &reader, "GET hot:#", "v"))
    });
    assert_most_survive(count_hot(cluster, &writer, "EXISTS hot:#", "1"));
}

#[test]
fn reports_of_a_node_reach_all_leaders_in_any_version_and_are_no_reads_in_their_statistics() {
    for (builder, policy, is_use) in [
        (Cluster::builder(3), Policy::AllKeysLru, true),
        (Cluster::builder(3).version_max(ClusterVersion::OLDEST), Policy::AllKeysLru, true),
        (Cluster::builder(3), Policy::AllKeysLrm, false),
    ] {
        let cluster =
            &mut builder.partitions(3).near_reads().maxmemory(64 << 20, policy).build(5602);
        let reader = cluster.open_connection(1, Port::AnyKey);
        assert_eq!(count_hot(cluster, &reader, "SET hot:# v", "OK"), HOT_COUNT);
        let read_for = |cluster: &mut Cluster, secs| {
            for _ in 0..secs * 5 {
                assert_eq!(count_hot(cluster, &reader, "GET hot:#", "v"), HOT_COUNT);
                cluster.wait(SECOND / 5);
            }
            [2, 3].map(|leader| cluster.metric(leader, "hoard_keyspace_hits_total"))
        };
        let loads = read_for(cluster, 1);
        assert!(loads.iter().all(|&count| count > 0), "both other nodes lead some keys");
        assert_eq!(read_for(cluster, 5), loads);
        for key in 0..HOT_COUNT {
            assert_eq!(is_in_use(cluster, 0, &format!("hot:{key}")), is_use, "{policy:?}: {key}");
        }
    }
}

#[test]
fn touch_and_lookups_keep_negative_entries() {
    for (command, reply) in [("TOUCH hot:#", "0"), ("HOARD.GET hot:#", "[negative")] {
        let builder = Cluster::builder(1).maxmemory(MEMORY_BYTES, Policy::AllKeysLru);
        let cluster = &mut builder.build(5603);
        let client = cluster.open_connection(1, Port::AnyKey);
        // The value is the empty word between the two spaces.
        assert_eq!(count_hot(cluster, &client, "HOARD.SET hot:#  NEGATIVE", "OK"), HOT_COUNT);
        scan(cluster, &client, |cluster| {
            assert_most_survive(count_hot(cluster, &client, command, reply))
        });
        assert_most_survive(count_hot(cluster, &client, "HOARD.GET hot:#", "[negative"));
    }
}

/// Writes the hot keys and a filter, and reads them for eight seconds. Returns the reads from the cluster in the last five.
async fn use_library(context: AppContext) -> u64 {
    let level = HoardLevel::connect(context.config()).await.expect("the cluster is ready");
    let guard = BloomGuard::new(level.clone(), "filter");
    guard.reserve(100, 0.001).await.expect("it is new");
    guard.seal().await.expect("it exists");
    let builder = Cache::<String, u8>::builder("hot").near_bytes(1 << 20).cluster(level);
    let cache = builder.seed(1).forever().build().expect("it has both levels");
    let keys: Vec<_> = (0..HOT_COUNT).map(|key| key.to_string()).collect();
    for key in &keys {
        cache.set(key, 7).await.expect("it is written");
    }
    let mut misses = Vec::new();
    for _ in 0..80 {
        // Often enough for the cache of the thread.
        for key in keys.iter().flat_map(|key| [key.as_str(); 5]) {
            assert_eq!(cache.get(key).await.expect("it is read").as_deref(), Some(&7));
        }
        assert_eq!(guard.may_exist("absent").await, Ok(false));
        misses.push(cache.stats().counts().near.misses);
        sleep(SECOND / 10).await;
    }
    misses[79] - misses[29]
}

#[test]
fn hits_of_the_library_are_uses_of_values_and_filters_on_each_port() {
    for (port, database) in [(Port::Cluster, 0), (Port::AnyKey, 0), (Port::AnyKey, 1)] {
        let cluster = &mut Cluster::builder(3).partitions(3).build(5604);
        assert_eq!(send(cluster, (1, database), "SET other v"), "OK");
        cluster.wait_stable();
        let app = cluster.add_app_host();
        cluster.set_app_target(app, port, database);
        let running = cluster.launch(app, use_library);
        assert_eq!(cluster.wait_task(&running), 0, "reports invalidate nothing");
        for key in (0..HOT_COUNT).map(|key| format!("hot:{key}")).chain(["filter".to_owned()]) {
            assert!(is_in_use(cluster, database, &key), "{port:?}, database {database}: {key}");
        }
    }
}

#[test]
fn a_user_without_touch_keeps_its_near_cache_and_is_denied_once() {
    let cluster = &mut Cluster::builder(1).build(5605);
    assert_eq!(send(cluster, (1, 0), "ACL SETUSER default -touch"), "OK");
    let app = cluster.add_app_host();
    let running = cluster.launch(app, use_library);
    assert_eq!(cluster.wait_task(&running), 0);
    assert!(!is_in_use(cluster, 0, "hot:0"));
    let log = send(cluster, (1, 0), "ACL LOG");
    assert!(log.contains("count 1 ") && log.matches("object touch").count() == 1, "{log}");
}
