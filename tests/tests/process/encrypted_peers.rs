//! Encryption between nodes, and the change of the secret.

use std::net::Ipv4Addr;
use std::time::Duration;
use std::{fs, thread};

use scatterhoard_tests::process::client::Client;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::workload::Workload;
use scatterhoard_tests::process::{Cluster, wait_until};
use tempfile::NamedTempFile;

use self::proxy::RecordingProxy;
use crate::upgrade::assert_no_write_is_lost;

pub(crate) mod proxy;

/// Timeout; far longer than any step needs.
const TIMEOUT: Duration = Duration::from_secs(60);

const KEY: &str = "confidential-key";
const VALUE: &str = "confidential-value";

/// A file with a secret. Removed when it is dropped.
pub(crate) struct SecretFile(NamedTempFile);

impl SecretFile {
    pub(crate) fn new(content: &str) -> Self {
        let file = NamedTempFile::new().expect("the temporary directory is writable");
        fs::write(&file, content).expect("the file is writable");
        Self(file)
    }

    pub(crate) fn path(&self) -> &str {
        self.0.path().to_str().expect("it is text")
    }
}

#[test]
fn keys_and_values_are_readable_between_nodes_only_with_peer_tls_no() {
    let (secret, proxy, ip) = (SecretFile::new("a"), RecordingProxy::new(), proxy::IP.to_string());
    let flags = ["--secret-file", secret.path(), "--advertise", &ip];
    let mut cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), 1, |_, ports| {
        proxy.forward(ports.peer());
        flags.map(str::to_owned).to_vec()
    });
    // The second node gets these in snapshots, and later ones in log entries and forwarded commands.
    write_and_read(&cluster, 0);
    let join = format!("{ip}:{}", cluster.ports(0).peer().port());
    let flags = [&flags[..], &["--join", &join]].concat();
    let second = cluster.add_node(&flags);
    proxy.forward(cluster.ports(second).peer());
    let exchange_data = |cluster: &mut Cluster| {
        wait_until("it is a member", TIMEOUT, || cluster.members_count(0) == 2);
        cluster.wait_ready();
        (0..2).for_each(|node| write_and_read(cluster, node));
    };

    exchange_data(&mut cluster);
    assert!(!proxy.has_seen(KEY) && !proxy.has_seen(VALUE));
    assert!(!(cluster.log(0) + &cluster.log(second)).contains("not encrypted"));

    assert!(cluster.stop(second).success());
    cluster.set_flags(second, &[&flags[..], &["--peer-tls", "no"]].concat());
    cluster.start(second);
    exchange_data(&mut cluster);
    assert!(proxy.has_seen(KEY) && proxy.has_seen(VALUE));
    for (node, cause) in [(0, "not encrypted: the peer"), (second, "not encrypted: this node")] {
        wait_until("it warns once", TIMEOUT, || cluster.log(node).matches(cause).count() == 1);
    }
    let datagrams = proxy.datagrams();
    assert!(!datagrams.is_empty() && datagrams.iter().all(|it| it.starts_with(b"Hrdg\x02")));
}

fn write_and_read(cluster: &Cluster, node: usize) {
    let mut client = Client::new(vec![cluster.ports(node).any_key()]);
    for number in 0..20 {
        let (key, value) =
            (format!("{KEY}:{number}"), VALUE.repeat(if number == 0 { 60_000 } else { 1 }));
        let (key, value) = (key.as_bytes(), value.as_bytes());
        assert_eq!(client.execute_with_retries(&[b"SET", key, value]), Value::ok());
        assert!(
            client.execute_with_retries(&[b"GET", key]) == Value::Bulk(Some(value.to_vec().into()))
        );
    }
}

#[test]
fn the_secret_is_changed_under_load() {
    let files = ["old", "new"].map(SecretFile::new);
    let [old, new] = files.each_ref().map(SecretFile::path);
    let mut cluster = Cluster::with_flags(3, &["--secret-file", old]);
    let created = cluster.status(0)["cluster"].clone();
    let join = [0, 1, 2].map(|node| cluster.ports(node).peer().to_string()).join(",");
    let (workload, listens) = (Workload::new(38), cluster.listen_addrs());
    thread::scope(|scope| {
        for (number, seeds) in [(0, listens.clone()), (1, cluster.any_key_addrs())] {
            let workload = &workload;
            scope.spawn(move || workload.run_client(number, seeds, false));
        }
        let _finish = workload.stop_on_drop();
        for secrets in [
            &["--secret-file", old, "--other-secret-file", new][..],
            &["--secret-file", new, "--other-secret-file", old],
            &["--secret-file", new],
        ] {
            for node in 0..3 {
                assert!(cluster.stop(node).success());
                cluster.set_flags(node, &[secrets, &["--join", &join]].concat());
                cluster.start(node);
                cluster.wait_ready();
                assert_eq!(cluster.status(node)["cluster"], created);
                let done = workload.done_count();
                wait_until("clients are served", TIMEOUT, || workload.done_count() > done + 200);
            }
        }
    });
    assert_no_write_is_lost(&workload, &listens);

    let differ = "the secrets of the two nodes differ";
    for log in (0..3).map(|node| cluster.log(node)) {
        let warnings = [differ, "different secret", "not encrypted"];
        assert!(!warnings.iter().any(|it| log.contains(it)), "{log}");
    }
    let late = cluster.add_node(&["--join", &join, "--secret-file", old]);
    wait_until("the old secret is refused", TIMEOUT, || cluster.log(late).contains(differ));
    cluster.kill(late);
}
