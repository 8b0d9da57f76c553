//! The client library.

use std::convert::Infallible;

use scatterhoard_client::bloom::KeyGuard;
use scatterhoard_client::ids::{IdGenerator, IdsConfig, UnknownNumberPolicy};
use scatterhoard_client::level::ClusterLevel;
use scatterhoard_client::lock::Locks;
use scatterhoard_client::{Cache, Cluster as Client, Command, Config, Error, HoardLevel};
use scatterhoard_client_redis::RedisLevel;
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::{Cluster, runtime, wait_until};

use super::{TIMEOUT, assert_nothing_denied, config, redis_cli, start, start_redis, url};

const USERS: [&str; 3] = [
    "app +cluster|slots +client|tracking +hoard.probe +hoard.get +hoard.set +hoard.fill +hoard.release \
     +hoard.wait +del +touch ~user:* (+bf.reserve +bf.madd +bf.mexists ~filter)",
    "locks +cluster|slots +get +hoard.get +hoard.set ~lock",
    "ids +cluster|slots +get +hoard.get +hoard.set +hoard.probe ~ids:feeds:*",
];

fn cache(name: &str, level: impl ClusterLevel) -> Cache<u64, String> {
    let builder = Cache::builder(name).near_bytes(1 << 20).cluster(level);
    builder.lookup_timeout(TIMEOUT).build().expect("valid settings")
}

async fn use_cache(cache: &Cache<u64, String>) {
    for key in 0..20 {
        let load = || async { Ok::<_, Infallible>(Some("loaded".to_owned())) };
        cache.get_or_load(&key, load).await.expect("loaded");
        cache.set(&key, "written".to_owned()).await.expect("written");
        assert!(cache.get(&key).await.expect("read").is_some());
        cache.remove(&key).await.expect("removed");
    }
}

#[track_caller]
fn assert_fails(config: Config, reason: &str) -> Error {
    let error = runtime().block_on(Client::connect_with(config)).expect_err(reason);
    assert!(error.to_string().contains(reason) && !error.to_string().contains("s3cret"), "{error}");
    error
}

#[test]
fn the_least_rules_and_the_name_of_the_seed_suffice_also_after_a_failover() {
    let authority = Authority::new();
    let mut cluster = start(&authority, 3, &USERS, &[]);
    let (ca, seed) = (authority.ca(), cluster.ports(0).listen());
    let login = |user| config(&url(user, seed), Some(ca.clone()), None);
    runtime().block_on(async {
        let level = HoardLevel::connect(login("app")).await.unwrap();
        let users = cache("user", level.clone());
        use_cache(&users).await;
        let guard = KeyGuard::<u64, _>::new(level.clone(), "filter");
        guard.reserve(100, 0.01).await.unwrap();
        guard.add(&1_u64).await.unwrap();
        guard.seal().await.unwrap();
        let locks = Locks::new(Client::connect_with(login("locks")).await.unwrap());
        locks.lock("lock", TIMEOUT).await.unwrap().unlock().await;
        let mut settings = IdsConfig::new("feeds");
        settings.first_use = UnknownNumberPolicy::UseAtOnce;
        let client = Client::connect_with(login("ids")).await.unwrap();
        IdGenerator::lease(client, settings).await.unwrap().close().await;
        for node in cluster.listen_addrs() {
            assert_nothing_denied(&ca, node);
        }

        assert!(locks.lock("other", TIMEOUT).await.is_err_and(|it| it.is_permission_denied()));
        let other = cache("other", level);
        assert!(other.remove(&1).await.unwrap_err().to_string().contains("NOPERM"));
        assert!(users.invalidate_tag("tag").await.unwrap_err().to_string().contains("NOPERM"));
        assert_eq!((other.pending_invalidations(), users.pending_invalidations()), (0, 0));
        let load = || async { Ok::<_, Infallible>(Some(String::new())) };
        assert!(other.get_or_load(&1, load).await.unwrap().is_some());
        redis_cli(&ca, seed, "ACL SETUSER app (+hoard.invalidate ~*)");
        users.invalidate_tag("tag").await.unwrap();

        let client = Client::connect_with(login("default")).await.unwrap();
        let value = vec![7; 300_000];
        for key in 0..20 {
            client.set([key], &value).await.unwrap();
        }
        cluster.kill(0);
        for key in 0..20 {
            assert!(client.get([key]).await.unwrap().unwrap() == value);
        }
    });
}

#[test]
fn each_failure_to_connect_names_its_remedy() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let cluster = start(&authority, 1, &["nobody"], &["--tls-client-ca", &authority.ca()]);
    let (addr, client) = (cluster.ports(0).listen(), authority.client("app"));
    let (right, ca) = (url("default", addr), || Some(authority.ca()));
    let at = |url: &str| config(url, ca(), Some(&client));

    assert_fails(config(&right, None, None), "ca_file");
    assert_fails(config(&right, Some(stranger.ca()), None), "unknown CA");
    assert_fails(config(&right, Some(authority.path("missing.crt")), None), "missing.crt");
    assert_fails(config(&right, ca(), None), "requires a client certificate");
    assert_fails(config(&right, ca(), Some(&stranger.client("app"))), "rejected the client");
    assert_fails(config(&right.replace("rediss", "redis"), None, None), "this port requires TLS");
    for (url, code) in [
        (url("unknown", addr), "WRONGPASS"),
        (url("nobody", addr), "NOPERM"),
        (format!("localhost:{}", addr.port()), "NOAUTH"),
    ] {
        assert!(matches!(assert_fails(at(&url), code), Error::Refused { .. }));
    }
    let mut by_ip = at(&right.replace("localhost", "127.0.0.1"));
    assert_fails(by_ip.clone(), "server_name");
    by_ip.tls.as_mut().unwrap().server_name = Some("localhost".to_owned());
    runtime().block_on(Client::connect_with(by_ip)).unwrap();

    let plain = Cluster::new(1);
    let mut to_plain = Config::new([url("default", plain.ports(0).listen())]);
    to_plain.tls = at(&right).tls;
    assert_fails(to_plain, "without TLS");
}

#[test]
fn a_renewed_client_certificate_is_used_once_it_is_complete() {
    let authority = Authority::new();
    let flags = ["--tls-client-ca", &authority.ca(), "--tls-client-user", "cn"];
    let cluster = start(&authority, 1, &["old +@all", "new +@all"], &flags);
    let (old, new) = (authority.client("old"), authority.client("new"));
    let address = format!("localhost:{}", cluster.ports(0).listen().port());
    runtime().block_on(async {
        let config = config(&address, Some(authority.ca()), Some(&old));
        let client = Client::connect_with(config).await.unwrap();
        let (node, whoami) = (&client.nodes()[0], Command::read("ACL").arg("WHOAMI"));
        let ask =
            async || client.run_on_node(node, &whoami, client.request_deadline()).await.unwrap();
        for (from, to, user) in [(&new.key, &old.key, "old"), (&new.cert, &old.cert, "new")] {
            std::fs::rename(from, to).unwrap();
            client.close_connection(node, ask().await.connection_id);
            assert_eq!(ask().await.value.into_bytes().unwrap().unwrap(), user);
        }
    });
}

#[test]
fn a_cache_works_in_redis_with_a_self_signed_certificate_until_that_expires() {
    let authority = Authority::new();
    for name in ["own", "other"] {
        authority.openssl(&format!(
            "req -x509 -key ca.key -subj /CN={name} -addext subjectAltName=DNS:localhost -out {name}.crt"
        ));
    }
    let own = authority.identity("own.crt", "ca.key");
    let redis = start_redis(&own);
    let user = "ACL SETUSER app on >s3cret +cluster|slots +client|tracking +role +eval +evalsha +get +set \
                +del +pttl +time +touch ~user:* ~scatterhoard:*";
    redis_cli(&own.cert, redis.addr(), user);
    let (right, trusted) = (url("app", redis.addr()), || Some(own.cert.clone()));
    runtime().block_on(async {
        let users =
            cache("user", RedisLevel::connect(config(&right, trusted(), None)).await.unwrap());
        use_cache(&users).await;
        users.invalidate_tag("tag").await.unwrap();
    });
    assert_nothing_denied(&own.cert, redis.addr());
    assert_fails(config(&redis.addr().to_string(), None, None), "rediss://");
    assert_fails(config(&redis.addr().to_string(), trusted(), None), "server_name");
    assert_fails(config(&right, Some(authority.path("other.crt")), None), "ca_file");

    authority.openssl("x509 -in own.crt -signkey ca.key -days 0 -out expired.crt");
    let expired = authority.path("expired.crt");
    redis_cli(&own.cert, redis.addr(), &format!("CONFIG SET tls-cert-file {expired}"));
    wait_until("the certificate has expired", TIMEOUT, || {
        let connected = Client::connect_with(config(&right, Some(expired.clone()), None));
        runtime().block_on(connected).is_err_and(|error| error.to_string().contains("expired"))
    });
}
