//! Tests of registers, locks and id generators with a real Redis, which has no compare-and-set command.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_client::ids::{IdGenerator, IdsConfig, UnknownNumberPolicy};
use scatterhoard_client::lock::{Locks, UnlockOutcome};
use scatterhoard_client::register::{ClusterRegister, CompareAndSet, Register};
use scatterhoard_client::{Cluster, Error};
use scatterhoard_launch::redis::RedisServer;

async fn connect(server: &RedisServer) -> Cluster {
    Cluster::connect([server.addr().to_string()]).await.expect("the server answers")
}

const KEY: &[u8] = b"key";

fn swap<'a>(expected: Option<&'a [u8]>, new: &'a [u8]) -> CompareAndSet<'a> {
    CompareAndSet { expected, new, lives: None }
}

#[tokio::test]
async fn a_register_is_changed_by_compare_and_set_with_increasing_versions() {
    let server = RedisServer::start();
    let register = ClusterRegister::new(connect(&server).await);
    assert_eq!(register.read(KEY).await, Ok(None));
    assert_eq!(register.swap(KEY, swap(Some(b""), b"one")).await, Ok(None));
    let first = register.swap(KEY, swap(None, b"one")).await.expect("an answer");
    assert_eq!(register.swap(KEY, swap(None, b"two")).await, Ok(None));
    assert_eq!(register.swap(KEY, swap(Some(b"on"), b"two")).await, Ok(None));
    let second = register.swap(KEY, swap(Some(b"one"), b"\0\r\n\xff")).await.expect("an answer");
    assert!(None < first && first < second);
    assert_eq!(register.read(KEY).await.expect("an answer").as_deref(), Some(&b"\0\r\n\xff"[..]));
    let brief =
        CompareAndSet { lives: Some(Duration::from_millis(1)), ..swap(Some(b"\0\r\n\xff"), b"") };
    let third = register.swap(KEY, brief).await.expect("an answer");
    while register.read(KEY).await.expect("an answer").is_some() {}
    let fourth = register.swap(KEY, swap(None, b"")).await.expect("an answer");
    assert!(second < third && third < fourth, "versions outlive their values");
}

#[tokio::test]
async fn a_key_with_other_content_is_rejected_and_unchanged() {
    let server = RedisServer::start();
    let cluster = connect(&server).await;
    cluster.set(KEY, "mine").await.expect("it is set");
    let register = ClusterRegister::new(cluster.clone());
    assert!(matches!(register.read(KEY).await, Err(Error::BadReply(_))));
    let locks = Locks::new(cluster.clone());
    let taken = locks.try_lock(KEY, Duration::from_secs(1)).await;
    assert!(matches!(taken, Err(Error::BadReply(_))));
    assert_eq!(cluster.get(KEY).await.expect("an answer").as_deref(), Some(&b"mine"[..]));
}

#[tokio::test]
async fn a_lock_is_granted_to_the_next_waiter_with_a_greater_fence() {
    let server = RedisServer::start();
    let (one, other) = (Locks::new(connect(&server).await), Locks::new(connect(&server).await));
    let lease = Duration::from_secs(60);
    let guard = one.lock(KEY, lease).await.expect("it is free");
    assert!(other.try_lock(KEY, lease).await.expect("an answer").is_none());
    let next = tokio::spawn(async move { other.lock(KEY, lease).await });
    let fence = guard.fence();
    assert_eq!(guard.run(async { 1 }).await, Ok(1));
    assert_eq!(guard.unlock().await, UnlockOutcome::Released);
    let next = next.await.expect("no panic").expect("it is free");
    assert!(next.fence() > fence && next.is_held());
}

#[tokio::test]
async fn generators_have_different_worker_ids_and_release_them() {
    let server = RedisServer::start();
    let mut config = IdsConfig::new("test");
    config.first_use = UnknownNumberPolicy::UseAtOnce;
    let cluster = connect(&server).await;
    let ids = IdGenerator::lease(cluster.clone(), config.clone()).await.expect("a number");
    let other = IdGenerator::lease(cluster.clone(), config.clone()).await.expect("a number");
    let number = |id| config.epoch.parse(id).number;
    let (one, two) = (ids.next().await.expect("an id"), other.next().await.expect("an id"));
    assert_ne!(number(one), number(two));
    ids.close().await;
    // The next generator gets the released number, and not an unused one.
    let register: Arc<dyn Register> = Arc::new(ClusterRegister::new(cluster));
    let wall = scatterhoard_client::ids::SystemClock;
    let heir = IdGenerator::lease_from(register, wall, config.clone()).await.expect("a number");
    let id = heir.next().await.expect("an id");
    assert!(number(id) == number(one) && id > one);
}
