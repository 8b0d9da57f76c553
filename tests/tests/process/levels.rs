//! The client library's cluster level on real nodes: the common tests for all levels, and the validity of
//! cached values while nodes are killed and paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use scatterhoard_client::bloom::{BloomGuard, suite as filters};
use scatterhoard_client::ids::{IdGenerator, IdsConfig, WorkerId};
use scatterhoard_client::level::suite::{self, Pair, plain, served_validator, set};
use scatterhoard_client::level::{
    ClusterLevel, HoardLevel, LevelConfig, LookupMode, LookupOutcome, SetCondition, Validator,
};
use scatterhoard_client::lock::Locks;
use scatterhoard_client::{Clock, Cluster as Client, Command, Error};
use scatterhoard_client_redis::RedisLevel;
use scatterhoard_tests::process::{Cluster, runtime, sleep_for};
use scatterhoard_writes::{Counter, Writes};
use tokio::time::{Instant, sleep, sleep_until};

const BOUND: Duration = Duration::from_millis(200);

/// Number of keys with cached values: enough to involve every partition's leader.
const KEYS_COUNT: usize = 30;

#[test]
fn a_cluster_passes_the_common_level_tests() {
    let cluster = Cluster::new(3);
    let runtime = runtime();
    runtime.block_on(async { suite::all(&pair(&cluster).await).await });
}

#[test]
fn levels_reject_a_wrong_server_or_database_with_an_explanation() {
    let cluster = Cluster::new(1);
    runtime().block_on(async {
        let reason = |error: Error| match error {
            Error::WrongServer(reason) => reason,
            other => panic!("{other}"),
        };
        let level = RedisLevel::connect(cluster.addresses()).await;
        assert!(reason(level.expect_err("it is ours")).contains("HoardLevel"));
        let any_key = cluster.any_key_addrs()[0].to_string();
        let level = HoardLevel::connect(format!("redis://{any_key}/16")).await;
        let error = level.expect_err("there are 16 databases").to_string();
        assert!(error.contains("out of range (SELECT 16)"), "{error}");
        let level = RedisLevel::connect(any_key).await;
        assert!(reason(level.expect_err("it is ours")).contains("HoardLevel"));
    });
}

#[test]
fn the_any_key_port_passes_the_common_level_tests() {
    let cluster = Cluster::new(3);
    for database in [0, 1] {
        runtime().block_on(async { suite::all(&any_key_pair(&cluster, database).await).await });
    }
}

#[test]
fn the_library_shares_the_keys_of_a_standalone_port_and_fails_over() {
    let (mut cluster, runtime) = (Cluster::with_flags(3, &["--standalone"]), runtime());
    let pair = runtime.block_on(any_key_pair(&cluster, 0));
    let (validator, plain_client) = runtime.block_on(async {
        set(&*pair.ours, "user:17", &plain("old")).await;
        let plain_client = Client::connect([cluster.any_key_addrs()[2].to_string()]).await;
        (served_validator(&*pair.ours, "user:17").await, plain_client.expect("the cluster is up"))
    });
    let cached = runtime.block_on(async {
        assert_eq!(plain_client.delete("user:17").await, Ok(true));
        suite::ends_within_the_bound(&pair, &validator).await;
        cache_all(&*pair.ours).await
    });
    cluster.kill(0);
    runtime.block_on(async {
        assert_write_invalidates_all(&pair, &cached).await;
        served_validator(&*pair.ours, &key(0)).await;
        assert_eq!(suite::value(&*pair.ours, &key(0)).await.as_deref(), Some(&b"new"[..]));
    });
}

#[test]
fn processes_ensure_one_filter_and_an_addition_restores_its_size_after_a_loss() {
    let cluster = Cluster::new(1);
    runtime().block_on(async {
        let level = level(&config(&cluster)).await;
        let ensure = async || {
            let guard = BloomGuard::new(level.clone(), "filter");
            let items = async || std::io::Result::Ok((0..2500).map(key));
            guard.ensure(5000, 1e-9, items).await.expect("it is repeatable");
            guard
        };
        tokio::join!(ensure(), ensure());
        let guard = ensure().await;
        assert_eq!(guard.may_exist("nobody").await, Ok(false));

        level.cluster().delete("filter").await.expect("the cluster is up");
        guard.add("new").await.expect("it creates the filter");
        let deadline = Instant::now() + suite::TIMEOUT;
        while guard.may_exist("nobody").await != Ok(false) {
            assert!(Instant::now() < deadline, "the filter is not refilled");
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(guard.may_exist_many(&[key(2499), "new".to_owned()]).await, Ok(vec![true; 2]));
        let info = Command::read("BF.INFO").key("filter").arg("CAPACITY");
        let info = format!("{:?}", level.cluster().run(info).await);
        assert!(info.contains("Integer(5000)"), "{info}");
    });
}

#[test]
fn locks_ids_filters_and_queues_use_the_database_of_the_url() {
    let cluster = Cluster::new(3);
    runtime().block_on(async {
        let level = level(&any_key_config(&cluster, 0, 1)).await;
        let client = level.cluster();
        let lock =
            Locks::new(client.clone()).lock("lock", suite::TIMEOUT).await.expect("it is free");
        let mut config = IdsConfig::new("orders");
        (config.lease, config.preferred) = (Duration::from_secs(2), WorkerId::new(3));
        let ids = IdGenerator::lease(client.clone(), config).await.expect("a lease");
        ids.next().await.expect("an id");
        let filter = BloomGuard::new(level.clone(), "filter");
        filter.reserve(1000, 1e-6).await.expect("there is none yet");
        filter.seal().await.expect("it can be sealed");
        filters::known_absent(&filter, "nobody").await;
        let writes = Writes::builder(client.clone()).build();
        writes.add(Counter::new("posts", "likes").row("id", 17), 1).await.expect("accepted");

        for (database, exists) in [(0, false), (1, true)] {
            let other = Client::connect([format!("redis://{}/{database}", cluster.addresses()[1])]);
            let other = other.await.expect("the cluster is up");
            for key in ["lock", "ids:orders:3", "filter"] {
                assert_eq!(other.exists(key).await, Ok(exists), "{key} in {database}");
            }
        }
        lock.unlock().await;
    });
    let queues = cluster.hoard(0, "queues").expect_success();
    assert!(queues.contains("default"), "{queues}");
}

#[test]
fn cached_values_of_a_killed_leader_expire_and_new_ones_are_cached() {
    let mut cluster = Cluster::new(3);
    let runtime = runtime();
    let pair = runtime.block_on(pair(&cluster));
    let cached = runtime.block_on(cache_all(&*pair.ours));
    cluster.kill(1);
    runtime.block_on(async {
        assert_write_invalidates_all(&pair, &cached).await;
        for number in 0..KEYS_COUNT {
            let key = key(number);
            served_validator(&*pair.ours, &key).await;
            assert_eq!(suite::value(&*pair.ours, &key).await.as_deref(), Some(&b"new"[..]));
        }
    });
}

#[test]
fn cached_values_of_a_paused_leader_are_not_served() {
    let mut cluster = Cluster::new(3);
    let runtime = runtime();
    let pair = runtime.block_on(pair(&cluster));
    let cached = runtime.block_on(cache_all(&*pair.ours));
    cluster.pause(0);
    runtime.block_on(async {
        // The other nodes take over its leaderships, and accept the writes.
        assert_write_invalidates_all(&pair, &cached).await;
    });
    cluster.resume(0);
    cluster.wait_ready();
    runtime.block_on(async {
        for (key, validator) in &cached {
            assert!(!pair.ours.may_serve(validator, Clock::new().now()), "{key} has come back");
            let cached = served_validator(&*pair.ours, key).await;
            set(&*pair.theirs, key, &plain("newer")).await;
            suite::ends_within_the_bound(&pair, &cached).await;
        }
    });
}

#[test]
fn a_cluster_passes_the_common_filter_tests() {
    let cluster = Cluster::new(3);
    let runtime = runtime();
    runtime.block_on(async {
        let pair = guards(&cluster, "filter").await;
        filters::all(&pair).await;
        filters::known_absent(&pair.ours, "nobody").await;
        let client = Client::connect(cluster.addresses()).await;
        assert_eq!(client.expect("the cluster is up").delete("filter").await, Ok(true));
        sleep_until(Instant::now() + BOUND).await;
        assert_eq!(pair.ours.may_exist("nobody").await, Ok(true), "the filter is gone");
    });
}

#[test]
fn a_filter_has_no_false_negatives_while_nodes_are_killed_and_paused() {
    let mut cluster = Cluster::new(3);
    let runtime = runtime();
    let pair = Arc::new(runtime.block_on(guards(&cluster, "filter")));
    let stop = Arc::new(AtomicBool::new(false));
    let (added, mut receiver) = tokio::sync::mpsc::unbounded_channel::<(String, Instant)>();
    let adding = {
        let (pair, stop) = (Arc::clone(&pair), Arc::clone(&stop));
        runtime.spawn(async move {
            for number in 0.. {
                let item = number.to_string();
                // Known to be absent, unless no information is available at the moment.
                let _answer = pair.ours.may_exist(&item).await;
                if pair.theirs.add(&item).await.is_ok() {
                    added.send((item, Instant::now())).expect("somebody asks");
                }
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        })
    };
    let asking = {
        let pair = Arc::clone(&pair);
        runtime.spawn(async move {
            let mut count = 0;
            while let Some((item, added)) = receiver.recv().await {
                sleep_until(added + BOUND).await;
                let answer = pair.ours.may_exist(&item).await;
                assert!(answer != Ok(false), "{item} was added and is denied");
                count += 1;
            }
            count
        })
    };
    for node in 0..3 {
        cluster.kill(node);
        cluster.start(node);
        cluster.wait_ready();
        cluster.pause(node);
        sleep_for(Duration::from_secs(1));
        cluster.resume(node);
        cluster.wait_ready();
    }
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(adding).expect("it adds to the end");
    let count = runtime.block_on(asking).expect("nothing is denied");
    assert!(count > 200, "{count} items are too few to judge");
    runtime.block_on(filters::known_absent(&pair.ours, "nobody"));
}

/// Creates two guards for one filter, like in two processes.
async fn guards(cluster: &Cluster, filter: &str) -> filters::Pair<HoardLevel, HoardLevel> {
    let config = config(cluster);
    let guard = async || BloomGuard::new(level(&config).await, filter);
    let (ours, theirs) = (guard().await, guard().await);
    theirs.reserve(100_000, 1e-6).await.expect("there is none yet");
    theirs.seal().await.expect("it can be sealed");
    filters::Pair { ours, theirs, bound: BOUND }
}

async fn pair(cluster: &Cluster) -> Pair {
    let config = config(cluster);
    let (ours, theirs) = (Arc::new(level(&config).await), Arc::new(level(&config).await));
    Pair { ours, theirs, bound: BOUND }
}

fn config(cluster: &Cluster) -> LevelConfig {
    LevelConfig::new(cluster.addresses()).max_staleness(BOUND)
}

/// Levels at two different nodes.
async fn any_key_pair(cluster: &Cluster, database: u8) -> Pair {
    let at = async |node| Arc::new(level(&any_key_config(cluster, node, database)).await);
    Pair { ours: at(0).await, theirs: at(1).await, bound: BOUND }
}

fn any_key_config(cluster: &Cluster, first_node: usize, database: u8) -> LevelConfig {
    let mut addrs = cluster.any_key_addrs();
    addrs.rotate_left(first_node);
    let urls = addrs.iter().map(|addr| format!("redis://{addr}/{database}"));
    LevelConfig::new(urls).max_staleness(BOUND)
}

async fn level(config: &LevelConfig) -> HoardLevel {
    HoardLevel::connect(config.clone()).await.expect("the cluster is up")
}

fn key(number: usize) -> String {
    format!("key-{number}")
}

/// Writes all keys, and returns their cached values, which are valid now.
async fn cache_all(level: &dyn ClusterLevel) -> Vec<(String, Validator)> {
    let mut cached = Vec::new();
    for number in 0..KEYS_COUNT {
        let key = key(number);
        set(level, &key, &plain("old")).await;
        cached.push((key.clone(), served_validator(level, &key).await));
    }
    cached
}

/// Writes all keys through the other client, and checks that no cached value is served for longer than the
/// staleness bound afterwards.
async fn assert_write_invalidates_all(pair: &Pair, cached: &[(String, Validator)]) {
    write_all(&*pair.theirs, "new").await;
    sleep_until(Instant::now() + BOUND).await;
    for (key, validator) in cached {
        let served = pair.ours.may_serve(validator, Clock::new().now());
        assert!(!served, "{key} is older than the bound");
    }
}

/// Writes all keys, with retries until each write is acknowledged.
async fn write_all(level: &dyn ClusterLevel, value: &str) {
    for number in 0..KEYS_COUNT {
        let started = Instant::now();
        let key = key(number);
        while level.set(key.as_bytes(), &plain(value), &SetCondition::Always).await.is_err() {
            assert!(started.elapsed() < suite::TIMEOUT * 3, "{key} cannot be written");
            sleep(Duration::from_millis(50)).await;
        }
        let found = level.lookup(key.as_bytes(), LookupMode::Peek).await.map(|look| look.found);
        assert!(matches!(found, Ok(LookupOutcome::Value(_)) | Err(_)), "{key}: {found:?}");
    }
}
