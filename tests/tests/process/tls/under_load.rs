//! Changes of TLS and failures of nodes, while clients write and check their own counters.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::cluster::ClusterClient;
use redis::{Commands as _, TlsCertificates};
use scatterhoard_tests::process::certificates::{Authority, SERVER_EXTENSIONS};
use scatterhoard_tests::process::{Cluster, sleep_for, wait_until};

use super::{TIMEOUT, TLS_REQUIRED, call, connect, metric, redis_cli, wait_for_log};

/// Counters of each client: enough for all partitions.
const KEYS_COUNT: usize = 8;

/// A client that increments counters until it is dropped. It fails if an acknowledged increment is lost.
struct Load {
    done_count: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Load {
    fn start(name: String, mut incr: impl FnMut(&str) -> Option<u64> + Send + 'static) -> Self {
        let (done_count, is_stopped) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (done, stopped) = (Arc::clone(&done_count), Arc::clone(&is_stopped));
        let thread = thread::Builder::new().spawn(move || {
            let mut acknowledged = [0; KEYS_COUNT];
            while !stopped.load(Relaxed) {
                let key = done.load(Relaxed) as usize % KEYS_COUNT;
                if let Some(value) = incr(&format!("{name}:{key}")) {
                    assert!(value > acknowledged[key], "{name}:{key} went back to {value}");
                    acknowledged[key] = value;
                    done.fetch_add(1, Relaxed);
                }
                sleep_for(Duration::from_millis(20));
            }
        });
        Self { done_count, is_stopped, thread: Some(thread.expect("a thread can be started")) }
    }

    /// A new process, and so a new handshake, for each command.
    fn redis_cli(addrs: Vec<SocketAddr>, ca: &str) -> Self {
        let (mut addrs, flags) = (addrs.into_iter().cycle(), format!("--tls --cacert {ca} -c"));
        Self::start("cli".to_owned(), move |key| {
            redis_cli(addrs.next()?, &format!("{flags} INCR {key}")).parse().ok()
        })
    }

    /// The cluster client of redis-rs, with TLS if there is an authority.
    fn redis_rs(cluster: &Cluster, ca: Option<&str>) -> Self {
        let scheme = if ca.is_some() { "rediss" } else { "redis" };
        let urls = cluster.addresses().into_iter().map(|addr| format!("{scheme}://{addr}"));
        let mut builder = ClusterClient::builder(urls).retries(2).response_timeout(TIMEOUT);
        if let Some(ca) = ca {
            builder =
                builder.certs(TlsCertificates { client_tls: None, root_cert: fs::read(ca).ok() });
        }
        let (client, mut kept) = (builder.build().expect("valid settings"), None);
        Self::start(scheme.to_owned(), move |key| {
            let mut connection = kept.take().or_else(|| client.get_connection().ok())?;
            connection.incr(key, 1).ok().inspect(|_| kept = Some(connection))
        })
    }

    /// Waits until it has incremented each counter.
    fn wait_for_progress(&self) {
        let wanted = self.done_count.load(Relaxed) + KEYS_COUNT as u64;
        wait_until("the client is served", TIMEOUT, || self.done_count.load(Relaxed) > wanted);
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
        let has_passed = self.thread.take().is_some_and(|thread| thread.join().is_ok());
        assert!(has_passed || thread::panicking(), "the client has failed");
    }
}

#[test]
fn tls_is_enabled_in_a_running_cluster_and_clients_continue_after_kills() {
    let (authority, mut cluster) = (Authority::new(), Cluster::new(3));
    let (server, ca) = (authority.server(), authority.ca());
    let join = [0, 1, 2].map(|node| cluster.ports(node).peer().to_string()).join(",");
    let flags = |mode| [server.node_flags(), ["--join", &join, "--tls", mode]].concat();
    let plain = Load::redis_rs(&cluster, None);
    for node in 0..3 {
        plain.wait_for_progress();
        assert!(cluster.stop(node).success());
        cluster.set_flags(node, &flags("optional"));
        cluster.start(node);
        cluster.wait_ready();
    }
    let loads = [Load::redis_rs(&cluster, Some(&ca)), Load::redis_cli(cluster.listen_addrs(), &ca)];
    loads.iter().chain([&plain]).for_each(Load::wait_for_progress);
    let has_plain = || (0..3).any(|it| metric(&cluster, it, &ca, "hoard_tls_plain_clients") > 0);
    wait_until("the plain client is shown", TIMEOUT, has_plain);
    drop(plain);
    wait_until("no plain client is left", TIMEOUT, || !has_plain());

    for node in 0..3 {
        cluster.kill(node);
        loads.iter().for_each(Load::wait_for_progress);
        cluster.set_flags(node, &flags("required"));
        cluster.start(node);
        cluster.wait_ready();
        assert!(redis_cli(cluster.ports(node).listen(), "PING").starts_with(TLS_REQUIRED));
    }
    loads.iter().for_each(Load::wait_for_progress);
}

#[test]
fn certificates_are_replaced_only_together_with_their_keys() {
    let (old, new) = (Authority::new(), Authority::new());
    let (used, renewed) =
        (old.server(), new.issue("new", &format!("{SERVER_EXTENSIONS} -days 90")));
    old.write("both.crt", old.read("ca.crt") + &new.read("ca.crt"));
    let (cluster, both) = (Cluster::with_flags(3, &used.node_flags()), old.path("both.crt"));
    let loads =
        [Load::redis_rs(&cluster, Some(&both)), Load::redis_cli(cluster.any_key_addrs(), &both)];
    let mut established = connect(cluster.ports(0).listen(), &both);
    assert_eq!(call(&mut established, "PING").unwrap(), "+PONG");
    let expiry = "hoard_tls_certificate_expiry_timestamp_seconds";
    let old_expiry = metric(&cluster, 0, &both, expiry);

    fs::rename(&renewed.cert, &used.cert).unwrap();
    for node in 0..3 {
        wait_for_log(&cluster, node, "server.key: the private key does not match");
        assert!(metric(&cluster, node, &old.ca(), "hoard_tls_reload_failures_total") > 0);
    }
    loads.iter().for_each(Load::wait_for_progress);

    fs::rename(&renewed.key, &used.key).unwrap();
    for node in 0..3 {
        wait_for_log(&cluster, node, "TLS files reloaded");
        assert_eq!((metric(&cluster, node, &new.ca(), expiry) - old_expiry) / 86_400, 90 - 30);
    }
    loads.iter().for_each(Load::wait_for_progress);
    assert_eq!(call(&mut established, "PING").unwrap(), "+PONG");
}
