//! Backups of clusters that change meanwhile, and backups that were damaged afterwards.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use scatterhoard_tests::process::resp::Connection;
use scatterhoard_tests::process::{Cluster, StopGuard, hoard_path, tool, wait_until};

use super::{TIMEOUT, assert_fails, backup, hoard, open, restore};
use crate::import::contents::{Server, assert_same, text};

const ACCOUNTS_COUNT: usize = 200;
const TRANSFER: &[u8] = b"redis.call('decr', KEYS[1]) redis.call('incr', KEYS[2])";

/// In database 0, the two accounts of a transfer share a slot. In database 1, they do not.
fn account(database: u8, number: usize) -> String {
    match database {
        0 => format!("{{{}}}{number}", number / 2),
        _ => format!("account{number}"),
    }
}

fn transfer_until(stop: &AtomicBool, addr: SocketAddr, database: u8) {
    let mut connection = Connection::open(addr, TIMEOUT).expect("the node runs");
    connection.call(&[b"SELECT", database.to_string().as_bytes()]).expect("it answers");
    for from in (0..ACCOUNTS_COUNT).step_by(2).cycle().take_while(|_| !stop.load(Ordering::Relaxed))
    {
        let [from, to] = [from, from + 1].map(|it| account(database, it).into_bytes());
        // Any outcome keeps the sum.
        connection.call(&[b"EVAL", TRANSFER, b"2", &from, &to]).expect("it answers");
    }
}

fn balance(server: &mut Server, database: u8, number: usize) -> i64 {
    text(&server.run(&format!("GET {}", account(database, number)))).parse().expect("a number")
}

/// A proxy whose responses have no length, so that only their content shows if they are complete.
struct Proxy(TcpListener);

impl Proxy {
    fn new() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a valid socket");
        Self(listener)
    }

    fn addr(&self) -> SocketAddr {
        self.0.local_addr().expect("it is bound")
    }

    /// Passes on requests, and this many whole files. Withholds the end of the next file, and returns its connection.
    fn cut_after(self, mut files_count: usize, node: SocketAddr) -> std::io::Result<TcpStream> {
        loop {
            let mut accepted = None;
            wait_until("a request", TIMEOUT, || {
                accepted = self.0.accept().ok();
                accepted.is_some()
            });
            let (mut client, _) = accepted.expect("checked above");
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let (mut server, mut response) = (TcpStream::connect(node)?, Vec::new());
            write!(server, "{}\r\n\r\n", head[0].replace("HTTP/1.1", "HTTP/1.0"))?;
            server.read_to_end(&mut response)?;
            let is_file = head[0].contains("partition=") && response.starts_with(b"HTTP/1.0 200");
            if is_file && files_count == 0 {
                return client.write_all(&response[..response.len() - 1]).map(|()| client);
            }
            files_count -= usize::from(is_file);
            client.write_all(&response)?;
        }
    }
}

#[test]
fn a_backup_under_transfers_survives_a_merge_and_a_killed_leader_and_keeps_the_sums() {
    let mut old = Cluster::with_flags(3, &["--partitions", "6"]);
    let (dir, survivor, stop) = (old.dir().join("backup"), old.ports(1), AtomicBool::new(false));
    for database in [0, 1] {
        let mut server = open(&old, database);
        for number in 0..ACCOUNTS_COUNT {
            server.run(&format!("SET {} 100", account(database, number)));
            // So that a file has many pieces.
            server.run(&format!("SETRANGE filler{number} 30000 x"));
        }
    }
    old.wait_ready();
    let saved = thread::scope(|scope| {
        let (_stop, stop, dir) = (StopGuard::new(&stop), &stop, &dir);
        for database in [0, 1] {
            scope.spawn(move || transfer_until(stop, survivor.any_key(), database));
            wait_until("a transfer", TIMEOUT, || {
                balance(&mut open(&old, database), database, 0) < 100
            });
        }
        let proxy = Proxy::new();
        let addr = proxy.addr();
        let command = scope.spawn(move || hoard("backup", dir, addr, &["--wait", "3m"]));
        // Unless the node leads the first partition, the command has saved some others by then.
        let leads_first = old.status(0)["partitions"][0]["leader"] == old.status(0)["name"];
        let connection = proxy.cut_after(leads_first.into(), old.ports(0).http()).unwrap();
        let merge = ["partitions", "1", "--http", &survivor.http().to_string()];
        let _merged = tool::run(hoard_path(), merge).expect_success();
        old.kill(0);
        drop(connection);
        command.join().unwrap()
    });
    assert!(saved.status == Some(0) && saved.stderr.contains("retrying"), "{saved:?}");

    let new = Cluster::new(2);
    assert!(restore(&new, &dir, &[]).expect_success().contains("copied 800 keys"));
    for database in [0, 1] {
        let mut server = open(&new, database);
        let balances: Vec<_> =
            (0..ACCOUNTS_COUNT).map(|it| balance(&mut server, database, it)).collect();
        assert!(
            balances[0] < 100 && balances.chunks(2).all(|it| it[0] + it[1] == 200),
            "{balances:?}"
        );
    }
}

#[test]
fn a_restore_of_keys_and_users_continues_when_its_node_is_killed() {
    let (old, mut new) = (Cluster::new(1), Cluster::new(3));
    let (mut source, dir, http) = (open(&old, 0), old.dir().join("backup"), new.ports(0).http());
    source.run_each(200, |i| format!("RPUSH list{} {}", i % 4, format!("e{i} ").repeat(1000)));
    source.run("ACL SETUSER reader on >pw ~* +get");
    let _saved = backup(&old, &dir, &[]).expect_success();
    let mut target = Server::open(new.ports(1).any_key(), 0);
    thread::scope(|scope| {
        let command = scope.spawn(|| hoard("restore", &dir, http, &["--users"]));
        wait_until("the first part", TIMEOUT, || {
            target.number("EXISTS list0 list1 list2 list3") > 0
        });
        new.kill(0);
        let _restored = command.join().unwrap().expect_success();
    });
    assert_same(&[old.ports(0).any_key()], new.ports(1).any_key(), 0);
    assert_eq!(target.run("ACL LIST"), source.run("ACL LIST"));
}

#[test]
fn an_unfinished_backup_is_not_accepted_and_a_failed_one_leaves_no_files() {
    let (cluster, proxy) = (Cluster::with_flags(1, &["--partitions", "2"]), Proxy::new());
    let (dir, addr) = (cluster.dir().join("backup"), proxy.addr());
    thread::scope(|scope| {
        let command = scope.spawn(|| hoard("backup", &dir, addr, &["--wait", "1ms"]));
        let connection = proxy.cut_after(1, cluster.ports(0).http()).unwrap();
        assert_fails(&restore(&cluster, &dir, &[]), "is incomplete");
        assert_fails(&backup(&cluster, &dir, &[]), "still being written");
        drop(connection);
        assert_fails(&command.join().unwrap(), "no backup was made");
    });
    let _saved = backup(&cluster, &dir, &[]).expect_success();
}

#[test]
fn a_damaged_backup_or_an_unsuitable_target_is_refused_before_any_change() {
    let (old, new) = (
        Cluster::with_flags(1, &["--partitions", "2"]),
        Cluster::with_flags(1, &["--max-value", "1mb"]),
    );
    let [dir, later] = ["backup", "later"].map(|name| old.dir().join(name));
    open(&old, 0).run_each(100, |i| format!("SET key{i} old"));
    let _saved = backup(&old, &dir, &[]).expect_success();
    open(&old, 0).run_each(100, |i| format!("SET key{i} new"));
    open(&old, 1).call(&[b"RPUSH", b"list", &vec![0; 2 << 20]]);
    let _saved = backup(&old, &later, &[]).expect_success();

    let (last, manifest) = ("partition-1.backup", "manifest.json");
    let (data, json) =
        (fs::read(dir.join(last)).unwrap(), fs::read_to_string(dir.join(manifest)).unwrap());
    let mut flipped = data.clone();
    flipped[data.len() / 2] ^= 1;
    for (name, content, error) in [
        (last, None, "is missing"),
        (last, Some(flipped), "checksum is wrong"),
        (last, Some(data[..data.len() - 1].to_vec()), "bytes instead of"),
        (last, Some([&data[..], b"\0"].concat()), "bytes instead of"),
        (last, fs::read(dir.join("partition-0.backup")).ok(), "another file"),
        (last, fs::read(later.join(last)).ok(), "another file"),
        (manifest, None, "is incomplete"),
        (manifest, Some(json[..json.len() / 2].into()), "damaged"),
        (manifest, Some(json.replace("16383", "16382").into()), "checksum is wrong"),
        (
            manifest,
            Some(json.replace("\"version\": 1", "\"version\": 99").into()),
            "use a later release",
        ),
    ] {
        let path = dir.join(name);
        let original = fs::read(&path).unwrap();
        content.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).unwrap();
        let output = restore(&new, &dir, &[]);
        assert_fails(&output, error);
        assert_fails(&output, name);
        fs::write(path, original).unwrap();
    }
    assert_fails(&restore(&new, &later, &[]), "--max-value");
    let mut target = open(&new, 0);
    assert_eq!(target.number("DBSIZE"), 0);

    target.run("SET key1 live");
    target.run("SET other live");
    assert_fails(&restore(&new, &dir, &[]), "--replace");
    assert_eq!(text(&target.run("GET key1")), "live");
    let to = new.ports(0).any_key().to_string();
    let _restored = restore(&old, &dir, &["--replace", "--to", &to]).expect_success();
    assert_eq!((text(&target.run("GET key1")).as_str(), target.number("DBSIZE")), ("old", 101));
}
