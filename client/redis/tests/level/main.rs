//! Tests of the Redis level with real servers: the conformance tests, and faults of a server.

mod network;
mod recorded;
mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use network::Network;
use scatterhoard_client::level::suite::{
    self, Pair, ends_within_the_bound, lease, load_validator, look, plain, served_validator, set,
    tagged, value,
};
use scatterhoard_client::level::{
    ClusterLevel, Entry, LevelConfig, LookupMode, LookupOutcome, SetCondition,
};
use scatterhoard_client::{Clock, Connector, Error, HoardLevel};
use scatterhoard_client_redis::RedisLevel;
use scatterhoard_launch::Signal;
use server::Server;
use tokio::time::{Instant, sleep, timeout};

const BOUND: Duration = Duration::from_millis(200);

async fn level(server: &Server) -> Arc<dyn ClusterLevel> {
    let config = LevelConfig::new([server.address()]).max_staleness(BOUND);
    Arc::new(RedisLevel::connect(config).await.expect("the server answers"))
}

async fn pair(server: &Server) -> Pair {
    Pair { ours: level(server).await, theirs: level(server).await, bound: BOUND }
}

async fn eventually<F: Future<Output = bool>>(what: &str, holds: impl Fn() -> F) {
    let started_at = Instant::now();
    while !holds().await {
        assert!(started_at.elapsed() < suite::TIMEOUT, "timed out waiting until {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_passes_the_conformance_tests() {
    let server = Server::start();
    suite::all(&pair(&server).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_servers_passes_the_conformance_tests() {
    let servers = server::cluster();
    suite::all(&pair(&servers[0]).await).await;
}

#[tokio::test]
async fn a_hoard_level_rejects_a_redis_server() {
    let server = Server::start();
    let connected = HoardLevel::connect(server.address()).await;
    let Err(Error::WrongServer(reason)) = connected else { panic!("{connected:?}") };
    assert!(reason.contains("RedisLevel"), "{reason}");
}

#[tokio::test]
async fn other_programs_read_and_write_plain_values() {
    let server = Server::start();
    let (level, foreigner) = (level(&server).await, server.foreigner().await);
    foreigner.set("plain", "theirs").await.unwrap();
    assert_eq!(value(&*level, "plain").await.as_deref(), Some(&b"theirs"[..]));
    let validator = served_validator(&*level, "plain").await;
    foreigner.append("plain", "!").await.unwrap();
    let pair = Pair { ours: Arc::clone(&level), theirs: Arc::clone(&level), bound: BOUND };
    ends_within_the_bound(&pair, &validator).await;
    let equal = SetCondition::Equal(Bytes::from_static(b"theirs!"));
    let hard = Some(Duration::from_secs(60));
    assert!(level.set(b"plain", &Entry { hard, ..plain("ours") }, &equal).await.unwrap());
    assert_eq!(foreigner.get("plain").await.unwrap().as_deref(), Some(&b"ours"[..]));
}

#[tokio::test]
async fn a_fill_fails_after_a_write_by_another_program() {
    let server = Server::start();
    let (level, foreigner) = (level(&server).await, server.foreigner().await);
    let token = lease(&*level, "k").await.token;
    foreigner.set("k", "theirs").await.unwrap();
    assert!(!level.fill(b"k", token, &plain("old")).await.unwrap());
    assert_eq!(value(&*level, "k").await.as_deref(), Some(&b"theirs"[..]));
}

#[tokio::test]
async fn a_key_that_is_not_a_string_is_an_error() {
    let server = Server::start();
    let level = level(&server).await;
    server.run(&["LPUSH", "list", "1"]).await;
    let mode = LookupMode::Lease { lasts: BOUND, stale: false };
    assert!(level.lookup(b"list", mode).await.is_err());
    assert!(level.set(b"list", &plain("v"), &SetCondition::Absent).await.is_err());
    assert!(level.set(b"list", &plain("v"), &SetCondition::Always).await.unwrap());
}

#[tokio::test]
async fn a_lost_connection_invalidates_cached_values_and_new_ones_are_cached() {
    let server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &plain("v")).await;
    for _ in 0..3 {
        let validator = served_validator(&*level, "k").await;
        let mut changes = level.changes();
        server.run(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).await;
        eventually("the copy has ended", || async {
            level.is_dead(&validator, Clock::new().now())
        })
        .await;
        let change = timeout(suite::TIMEOUT, changes.recv()).await.expect("it is told");
        assert!(change.is_ok());
        assert_eq!(value(&*level, "k").await.as_deref(), Some(&b"v"[..]));
    }
    served_validator(&*level, "k").await;
}

#[tokio::test]
async fn a_write_while_the_connection_is_lost_is_detected() {
    let mut server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &plain("old")).await;
    let validator = served_validator(&*level, "k").await;
    server.redis.restart();
    server.run(&["SET", "k", "new"]).await;
    let pair = Pair { ours: Arc::clone(&level), theirs: Arc::clone(&level), bound: BOUND };
    ends_within_the_bound(&pair, &validator).await;
    eventually("the new value is found", || async {
        let found = level.lookup(b"k", LookupMode::Peek).await.map(|result| result.found);
        matches!(found, Ok(LookupOutcome::Value(stored)) if &*stored.bytes == b"new")
    })
    .await;
    served_validator(&*level, "k").await;
}

#[tokio::test]
async fn while_a_server_hangs_no_cached_value_is_served_and_calls_time_out() {
    let server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &tagged("v", &["t"])).await;
    let token = lease(&*level, "other").await.token;
    let validator = served_validator(&*level, "k").await;
    server.redis.signal(Signal::STOP);
    let pair = Pair { ours: Arc::clone(&level), theirs: Arc::clone(&level), bound: BOUND };
    ends_within_the_bound(&pair, &validator).await;
    let mode = LookupMode::Lease { lasts: BOUND, stale: true };
    let (keys, tags) = ([Bytes::from_static(b"k")], [Bytes::from_static(b"t")]);
    let (entry, entries) = (tagged("w", &["t"]), [(keys[0].clone(), plain("w"))]);
    let all = async {
        tokio::join!(
            level.lookup(b"k", mode),
            level.lookup_many(&keys, LookupMode::Peek),
            level.wait(b"other", BOUND),
            level.fill(b"other", token, &entry),
            level.release(b"other", token),
            level.set(b"k", &entry, &SetCondition::Always),
            level.set_many(&entries),
            level.remove(b"k"),
            level.invalidate_tags(&tags),
        )
    };
    let (looked, many, waited, ..) =
        timeout(Duration::from_secs(60), all).await.expect("nothing hangs");
    assert!(looked.is_err());
    assert!(many[0].is_err());
    waited.expect("its time is over");
    server.redis.signal(Signal::CONT);
    eventually("it answers again", || async { level.lookup(b"k", LookupMode::Peek).await.is_ok() })
        .await;
    set(&*level, "k", &plain("v")).await;
    served_validator(&*level, "k").await;
}

#[tokio::test]
async fn a_connection_that_loses_all_data_is_replaced() {
    let server = Server::start();
    let network = Arc::new(Network::default());
    let mut config = LevelConfig::new([server.address()]).max_staleness(BOUND);
    config.connections.connector = Arc::clone(&network) as Arc<dyn Connector>;
    let ours: Arc<dyn ClusterLevel> = Arc::new(RedisLevel::connect(config).await.unwrap());
    let pair = Pair { ours: Arc::clone(&ours), theirs: level(&server).await, bound: BOUND };
    set(&*ours, "k", &plain("old")).await;
    let cached = served_validator(&*ours, "k").await;
    network.lose_what_is_open();
    set(&*pair.theirs, "k", &plain("new")).await;
    ends_within_the_bound(&pair, &cached).await;
    eventually("another connection is opened", || async {
        let found = ours.lookup(b"k", LookupMode::Peek).await.map(|result| result.found);
        matches!(found, Ok(LookupOutcome::Value(stored)) if &*stored.bytes == b"new")
    })
    .await;
    served_validator(&*ours, "k").await;
    assert!(!ours.may_serve(&cached, Clock::new().now()));
}

#[tokio::test]
async fn probes_are_sent_only_while_cached_values_are_used() {
    let server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &plain("v")).await;
    let before = server.calls("role").await;
    let validator = served_validator(&*level, "k").await;
    assert!(server.calls("role").await > before);
    let started_at = Instant::now();
    loop {
        let before = server.calls("role").await;
        sleep(Duration::from_secs(2)).await;
        if server.calls("role").await == before {
            break;
        }
        assert!(started_at.elapsed() < suite::TIMEOUT, "probes go on although no copy is used");
    }
    let before = server.calls("role").await;
    assert!(!level.may_serve(&validator, Clock::new().now()));
    eventually("a probe is sent", || async { server.calls("role").await > before }).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(server.calls("role").await, before + 1, "a single use causes one probe");
    served_validator(&*level, "k").await;
}

#[tokio::test]
async fn a_hit_is_a_use_of_the_key_and_its_tags() {
    let (single, cluster) = (Server::start(), server::cluster());
    let check = async |server: &Server| {
        let level = level(server).await;
        set(&*level, "{a}k", &tagged("v", &["{a}"])).await;
        let validator = served_validator(&*level, "{a}k").await;
        let is_idle = async |key| {
            let secs = server.run(&["OBJECT", "IDLETIME", key]).await;
            secs.into_integer().expect("the key exists") >= 2
        };
        let (key, tag) = ("{a}k", "scatterhoard:tag:{a}");
        eventually("both are idle", || async { is_idle(key).await && is_idle(tag).await }).await;
        eventually("both are used", || async {
            level.record_hit(&validator, &|name| name.extend_from_slice(key.as_bytes()));
            !is_idle(key).await && !is_idle(tag).await
        })
        .await;
    };
    tokio::join!(check(&single), check(&cluster[0]));
}

#[tokio::test]
async fn a_server_that_becomes_a_replica_is_not_tracked() {
    let server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &plain("v")).await;
    let cached = served_validator(&*level, "k").await;
    server.run(&["REPLICAOF", "127.0.0.1", "1"]).await;
    let pair = Pair { ours: Arc::clone(&level), theirs: Arc::clone(&level), bound: BOUND };
    ends_within_the_bound(&pair, &cached).await;
    server.run(&["REPLICAOF", "NO", "ONE"]).await;
    let after = served_validator(&*level, "k").await;
    assert!(!level.may_serve(&cached, Clock::new().now()), "nobody told what happened in between");
    assert!(level.may_serve(&after, Clock::new().now()));
}

#[tokio::test]
async fn a_server_without_permission_for_role_is_probed_with_ping() {
    let server = Server::start();
    server.run(&["ACL", "SETUSER", "default", "-role"]).await;
    let level = level(&server).await;
    set(&*level, "k", &plain("v")).await;
    served_validator(&*level, "k").await;
}

#[tokio::test]
async fn a_server_that_rejects_tracking_still_serves_requests() {
    let server = Server::start();
    server.run(&["ACL", "SETUSER", "default", "-client|tracking"]).await;
    let level = level(&server).await;
    set(&*level, "k", &plain("v")).await;
    let result = look(&*level, "k").await;
    assert!(matches!(result.found, LookupOutcome::Value(_)));
    assert!(result.validator.is_none(), "nobody would tell when the copy ends");
}

#[tokio::test]
async fn flushed_and_evicted_data_is_loaded_again() {
    let server = Server::start();
    let level = level(&server).await;
    set(&*level, "k", &tagged("v", &["t"])).await;
    let cached = served_validator(&*level, "k").await;
    server.run(&["DEL", "scatterhoard:tag:t"]).await;
    let pair = Pair { ours: Arc::clone(&level), theirs: Arc::clone(&level), bound: BOUND };
    ends_within_the_bound(&pair, &cached).await;
    assert_eq!(value(&*level, "k").await, None, "nobody knows whether its tag was invalidated");
    let token = lease(&*level, "k").await.token;
    server.run(&["SCRIPT", "FLUSH"]).await;
    assert!(level.fill(b"k", token, &plain("v")).await.unwrap());
    let cached = served_validator(&*level, "k").await;
    let token = lease(&*level, "other").await.token;
    server.run(&["FLUSHALL"]).await;
    ends_within_the_bound(&pair, &cached).await;
    assert_eq!(value(&*level, "k").await, None);
    assert!(!level.fill(b"other", token, &plain("v")).await.unwrap());
    mark_of_new_value(&*level).await;
}

async fn mark_of_new_value(level: &dyn ClusterLevel) {
    set(level, "k", &tagged("v", &["t"])).await;
    load_validator(level, "k").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_callers_in_three_processes_load_once() {
    let server = Server::start();
    let loads = Arc::new(AtomicU64::new(0));
    let mut tasks = Vec::new();
    for _ in 0..3 {
        let level = level(&server).await;
        for _ in 0..1000 {
            let (level, loads) = (Arc::clone(&level), Arc::clone(&loads));
            tasks.push(tokio::spawn(async move {
                loop {
                    match look(&*level, "cold").await.found {
                        LookupOutcome::Load(lease) => {
                            loads.fetch_add(1, Ordering::Relaxed);
                            sleep(Duration::from_millis(50)).await;
                            assert!(level.fill(b"cold", lease.token, &plain("v")).await.unwrap());
                        }
                        LookupOutcome::Wait { at_most } => {
                            level.wait(b"cold", at_most).await.unwrap()
                        }
                        LookupOutcome::Value(stored) => return assert_eq!(&*stored.bytes, b"v"),
                        other => panic!("{other:?}"),
                    }
                }
            }));
        }
    }
    for task in tasks {
        timeout(Duration::from_secs(60), task).await.expect("all calls finish").unwrap();
    }
    assert_eq!(loads.load(Ordering::Relaxed), 1);
}

/// Number of changes of the source in [`no_load_restores_an_old_value`].
const ROUNDS: u64 = 1500;

/// Data source of callers in several processes, and its last announced change.
#[derive(Default)]
struct Source {
    version: AtomicU64,
    announced: AtomicU64,
}

impl Source {
    /// Loads as a cache does, until the last change is announced. Returns the number of accepted fills.
    async fn load_from(&self, level: &dyn ClusterLevel, number: u64) -> u64 {
        let mut filled_count = 0;
        for turn in 0.. {
            let before = self.announced.load(Ordering::SeqCst);
            let found = look(level, "k").await.found;
            if before >= ROUNDS {
                break;
            }
            match found {
                LookupOutcome::Value(stored) => {
                    let digits = std::str::from_utf8(&stored.bytes).expect("it is digits");
                    let version: u64 = digits.parse().expect("it is a number");
                    assert!(version >= before, "{version} after {before} was announced");
                }
                LookupOutcome::Load(lease) => {
                    let loaded = self.version.load(Ordering::SeqCst);
                    for _ in 0..(turn * 7 + number) % 5 {
                        tokio::task::yield_now().await;
                    }
                    let entry = tagged(&loaded.to_string(), &["t"]);
                    filled_count +=
                        u64::from(level.fill(b"k", lease.token, &entry).await.expect("it answers"));
                }
                LookupOutcome::Wait { .. } => {
                    level.wait(b"k", Duration::from_millis(5)).await.expect("it answers")
                }
                other => panic!("{other:?}"),
            }
        }
        filled_count
    }
}

/// After a change of the source is announced, every lookup returns it or a later one, even with late loaders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_load_restores_an_old_value() {
    let server = Server::start();
    let source = Arc::new(Source::default());
    let mut loaders = Vec::new();
    for number in 0..6 {
        let (level, source) = (level(&server).await, Arc::clone(&source));
        loaders.push(tokio::spawn(async move { source.load_from(&*level, number).await }));
    }
    let writer = level(&server).await;
    for version in 1..=ROUNDS {
        source.version.store(version, Ordering::SeqCst);
        match version % 3 {
            0 => drop(writer.remove(b"k").await.unwrap()),
            1 => writer.invalidate_tags(&[Bytes::from_static(b"t")]).await.unwrap(),
            _ => set(&*writer, "k", &tagged(&version.to_string(), &["t"])).await,
        }
        source.announced.store(version, Ordering::SeqCst);
        for _ in 0..version % 4 {
            tokio::task::yield_now().await;
        }
    }
    let mut filled_count = 0;
    for loader in loaders {
        let ended = timeout(Duration::from_secs(60), loader).await.expect("nobody hangs");
        filled_count += ended.expect("no loader sees an old value");
    }
    assert!(filled_count > 100, "only {filled_count} loads were kept: too little to judge");
}
