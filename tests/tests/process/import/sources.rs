//! Sources that need care: disconnected replicas, an `INFO` without counts, and clusters with hostnames.
#![expect(clippy::disallowed_methods, reason = "clients outside the cluster have real threads")]

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use scatterhoard_launch::redis::{self, RedisServer};
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::{Cluster, wait_until};

use super::contents::{Server, text};
use super::{TIMEOUT, any_key, assert_fails, import};

fn wait_for_info(server: &mut Server, part: &str) {
    wait_until(part, TIMEOUT, || text(&server.run("INFO all")).contains(part));
}

#[test]
fn a_replica_whose_link_is_down_or_goes_down_needs_a_flag() {
    const ERROR: &str = "--allow-stale-replica";
    let (primary, cluster) =
        (RedisServer::with_flags(&["--repl-diskless-sync-delay", "0"]), Cluster::new(1));
    Server::open(primary.addr(), 0).run("SET old v");
    let replica = RedisServer::with_port_flags(|_| redis::replica_flags(primary.addr()));
    let (from, to) = (replica.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    wait_for_info(&mut source, "master_link_status:up");

    target.run("CLIENT PAUSE 600000 WRITE");
    let running = thread::spawn(move || import(from, to, &[]));
    wait_for_info(&mut source, "cmdstat_scan");
    drop(primary);
    wait_for_info(&mut source, "master_link_status:down");
    target.run("CLIENT UNPAUSE");
    assert_fails(&running.join().unwrap(), 1, ERROR);

    target.run("FLUSHALL");
    for flags in [&[][..], &["--verify"]] {
        assert_fails(&import(from, to, flags), 1, ERROR);
    }
    for flags in [&["--follow"][..], &["--follow", "--cutover", ERROR]] {
        assert_fails(&import(from, to, flags), 1, "--follow needs the primary");
    }
    assert_eq!(target.number("DBSIZE"), 0);
    target.run("HSET hoard-import-in-progress owner 1");
    assert_fails(&import(from, to, &[ERROR]), 1, "the marker of an unfinished --follow");
    assert_fails(
        &import(from, to, &[ERROR, "--replace", "--verify"]),
        0,
        "link to its primary is down",
    );
    assert_eq!(target.number("DBSIZE"), 1);
}

#[test]
fn a_source_that_refuses_select_is_named_before_any_key_is_copied() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 3), Server::open(to, 0));
    source.run("SET a v");
    Server::open(from, 0).run("SET b v");
    source.run("ACL SETUSER default -select");
    assert_fails(&import(from, to, &[]), 1, "'select'");
    assert_eq!(target.number("DBSIZE"), 0);
    let _copied = import(from, to, &["--from-database", "0"]).expect_success();
    assert_eq!(target.number("DBSIZE"), 1);
}

/// Starts a proxy that hides the lines of databases in `INFO`.
fn without_counts(server: SocketAddr) -> SocketAddr {
    let relay = move |mut client: TcpStream| -> io::Result<()> {
        let (mut server, mut buffer) = (TcpStream::connect(server)?, vec![0; 1 << 20]);
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        while let length @ 1.. = server.read(&mut buffer)? {
            while let Some(at) = buffer[..length].windows(6).position(|it| it == b":keys=") {
                buffer[at + 1] = b'_';
            }
            client.write_all(&buffer[..length])?;
        }
        Ok(())
    };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client));
        }
    });
    addr
}

#[test]
fn databases_that_info_omits_are_compared_copied_and_followed() {
    let (redis, cluster) =
        (RedisServer::with_flags(&["--repl-diskless-sync-delay", "0"]), Cluster::new(1));
    let (from, to) = (without_counts(redis.addr()), any_key(&cluster));
    for database in [0, 3] {
        Server::open(redis.addr(), database).run("MSET a 1 b 2");
    }
    let compared = import(from, to, &["--verify"]);
    assert!(
        compared.status == Some(3) && compared.stdout.contains("4 differences"),
        "{compared:?}"
    );
    for flags in [&[][..], &["--follow", "--cutover"]] {
        Server::open(to, 0).run("FLUSHALL");
        let _copied = import(from, to, flags).expect_success();
        assert_eq!([0, 3].map(|it| Server::open(to, it).number("DBSIZE")), [2, 2], "{flags:?}");
    }
}

#[test]
fn a_certificate_of_a_shard_may_have_its_announced_hostname_or_its_ip_address() {
    let (authority, cluster) = (Authority::new(), Cluster::new(1));
    let names =
        [("first", "DNS:localhost"), ("second", "DNS:second.test"), ("third", "IP:127.0.0.1")];
    let shards = names.map(|(name, certified)| {
        let own = authority.issue(
            name,
            &format!("-addext basicConstraints=CA:FALSE -addext subjectAltName={certified}"),
        );
        let more = format!(
            "--tls-cluster yes --tls-ca-cert-file {} --cluster-announce-hostname {name}.test",
            authority.ca()
        );
        RedisServer::with_port_flags(|ports| {
            let tls = redis::tls_flags(ports.any_key(), &own.cert, &own.key);
            [redis::cluster_flags(ports), tls, more.split(' ').map(str::to_owned).collect()]
                .concat()
        })
    });
    let ports = shards.each_ref().map(RedisServer::ports);
    redis::create_cluster(&ports, shards.len()).unwrap();
    wait_until("the cluster", TIMEOUT, || {
        let nodes: String = redis::call(ports[0], "CLUSTER NODES").unwrap();
        nodes.matches(".test").count() == shards.len()
            && redis::check_cluster(&ports, shards.len()).is_ok()
    });
    for (shard, key) in shards.iter().zip(["b", "c", "a"]) {
        Server::open(shard.addr(), 0).run(&format!("SET {key} v"));
    }
    let flags = ["--from-cacert", &authority.ca(), "--replace", "--verify"];
    let from = format!("rediss://localhost:{}", ports[0].any_key().port());
    let out = import(from, any_key(&cluster), &flags).expect_success();
    assert!(out.ends_with("compared 3 keys: source and target are equal\n"), "{out}");
}
