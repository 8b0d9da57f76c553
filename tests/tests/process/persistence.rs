//! Nodes with `--data-dir`, on real files.

mod default_folder;
pub(crate) mod recorded;

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};
use tempfile::TempDir;

use crate::import::contents::{Server, assert_same, fill, text};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The way in which a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Stop,
    Kill,
}

impl End {
    pub(crate) fn apply(self, cluster: &mut Cluster, node: usize) {
        match self {
            Self::Stop => assert!(cluster.stop(node).success(), "the stop of node {node}"),
            Self::Kill => cluster.kill(node),
        }
    }
}

/// A cluster with a data folder for each node.
pub(crate) struct Stored {
    pub(crate) cluster: Cluster,
    root: TempDir,
}

impl Stored {
    fn new(nodes_count: usize, mode: &str) -> Self {
        Self::of_binary(hoard_path(), nodes_count, mode, &[])
    }

    pub(crate) fn of_binary(binary: &Path, nodes_count: usize, mode: &str, flags: &[&str]) -> Self {
        Self::create(binary, Ipv4Addr::LOCALHOST, nodes_count, |_, _| {
            ["--fsync", mode].iter().chain(flags).map(|&flag| flag.to_owned()).collect()
        })
    }

    /// `prepare` gets the number and the folder of each node before its start, and returns further flags.
    pub(crate) fn create(
        binary: &Path,
        ip: Ipv4Addr,
        nodes_count: usize,
        prepare: impl Fn(usize, &Path) -> Vec<String>,
    ) -> Self {
        let root = TempDir::new().expect("a temporary folder");
        let cluster = Cluster::create(binary, ip.into(), nodes_count, |node, _| {
            let folder = root.path().join(node.to_string());
            [vec![format!("--data-dir={}", folder.display())], prepare(node, &folder)].concat()
        });
        Self { cluster, root }
    }

    /// Returns when the mode promises that all acknowledged writes survive a crash.
    pub(crate) fn make_durable(&self, mode: &str) {
        let followers_count = self.cluster.len().min(3) as i64 - 1;
        let (line, confirmed) = match mode {
            "always" => return,
            "snapshot" => ("SAVE".to_owned(), Value::ok()),
            _ => (
                format!("WAITAOF 1 {followers_count} 0"),
                Value::Array(vec![Value::Integer(1), Value::Integer(followers_count)]),
            ),
        };
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let mut connection =
            Connection::open(self.cluster.ports(0).any_key(), TIMEOUT).expect("it listens");
        wait_until(&line, TIMEOUT, || connection.call(&words).expect("it answers") == confirmed);
    }

    /// Ends one node after the other.
    pub(crate) fn end_all(&mut self, end: End) {
        (0..self.cluster.len()).for_each(|node| end.apply(&mut self.cluster, node));
    }

    pub(crate) fn folder(&self, node: usize) -> PathBuf {
        self.root.path().join(node.to_string())
    }

    fn open(&self, node: usize, database: u8) -> Server {
        Server::open(self.cluster.ports(node).any_key(), database)
    }

    fn add_node(&mut self, folder: &Path, flags: &[&str]) -> usize {
        self.cluster.add_node(&[&["--data-dir", folder.to_str().expect("a text")], flags].concat())
    }

    fn hoard(&self, node: usize, words: &[&str]) -> ToolOutput {
        tool::run(
            hoard_path(),
            [words, &["--http", &self.cluster.ports(node).http().to_string()]].concat(),
        )
    }

    #[track_caller]
    fn wait_for_log(&self, node: usize, text: &str) {
        wait_until(text, TIMEOUT, || self.cluster.log(node).contains(text));
    }

    /// Checks that a node does not look like an empty one.
    #[track_caller]
    fn assert_loading(&self, node: usize) {
        let mut connection =
            Connection::open(self.cluster.ports(node).listen(), TIMEOUT).expect("it listens");
        for command in ["DBSIZE", "FLUSHALL"] {
            let reply = connection.call(&[command.as_bytes()]).expect("it answers");
            assert!(
                matches!(&reply, Value::Error(it) if it.starts_with("CLUSTERDOWN")),
                "{reply:?}"
            );
        }
        assert!(text(&connection.call(&[b"INFO"]).expect("it answers")).contains("\nloading:1"));
        let reply = connection.call(&[b"PING"]).expect("it answers");
        assert!(matches!(&reply, Value::Error(it) if it.starts_with("LOADING")), "{reply:?}");
    }

    #[track_caller]
    fn assert_refused(&mut self, node: usize, text: &str) {
        wait_until("the node fails", TIMEOUT, || {
            self.cluster.exit_status(node).is_some_and(|it| !it.success())
        });
        assert!(self.cluster.log(node).contains(text), "{text}");
    }
}

pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(
        fs::read_dir(folder).expect("a folder").map(|it| it.expect("a file").path()),
    );
    paths.sort();
    paths
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("writable");
    for file in files(from) {
        let copy = to.join(file.file_name().expect("a name"));
        if file.is_dir() {
            copy_folder(&file, &copy);
        } else {
            fs::copy(&file, copy).expect("writable");
        }
    }
}

pub(crate) fn check(folder: &Path) -> ToolOutput {
    tool::run(hoard_path(), [Path::new("check"), folder])
}

#[test]
fn all_types_return_after_all_nodes_were_killed_and_after_they_were_stopped() {
    let (mut stored, witness) = (Stored::new(3, "always"), Cluster::new(1));
    fill(&mut Server::open(witness.ports(0).any_key(), 0));
    let [from, to] = [witness.ports(0), stored.cluster.ports(0)].map(|it| it.any_key());
    let _copied =
        tool::run(hoard_path(), ["import", "--from", &from.to_string(), "--to", &to.to_string()])
            .expect_success();
    stored.open(0, 2).run("SET counter 1");
    (0..3).for_each(|node| stored.cluster.kill(node));
    stored.cluster.start(2);
    stored.wait_for_log(2, "the cluster waits for");
    let ready = http_get(stored.cluster.ports(2).http(), "/ready").unwrap();
    assert!(ready.status == 503 && ready.body.contains("waits for"), "{ready:?}");
    stored.assert_loading(2);
    (0..2).for_each(|node| stored.cluster.start(node));
    stored.cluster.wait_ready();

    let _changed = stored.hoard(1, &["persistence", "snapshot"]).expect_success();
    assert_eq!(stored.open(1, 2).number("INCR counter"), 2);
    (0..3).for_each(|node| assert!(stored.cluster.stop(node).success()));
    (0..3).for_each(|node| drop(check(&stored.folder(node)).expect_success()));
    (0..3).for_each(|node| stored.cluster.start(node));
    stored.cluster.wait_ready();
    assert_eq!(stored.open(2, 2).number("INCR counter"), 3);
    assert_same(&[from], to, 0);
}

#[test]
fn a_running_node_turns_persistence_on_and_returns_at_another_address() {
    let mut stored = Stored::new(1, "off");
    stored.open(0, 0).run_each(1000, |i| format!("SET key{i} value"));
    let _changed = stored.hoard(0, &["persistence", "everysec"]).expect_success();
    let mut server = stored.open(0, 0);
    server.run("SET last value");
    assert_eq!(
        server.run("WAITAOF 1 0 0"),
        Value::Array(vec![Value::Integer(1), Value::Integer(0)])
    );
    stored.cluster.kill(0);
    let node = stored.add_node(&stored.folder(0), &[]);
    stored.cluster.wait_ready();
    assert_eq!(stored.open(node, 0).number("DBSIZE"), 1001);

    let _changed = stored.hoard(node, &["persistence", "off", "--yes"]).expect_success();
    wait_until("the data files are deleted", TIMEOUT, || files(&stored.folder(0)).len() == 3);
}

#[test]
fn a_folder_that_is_in_use_cloned_foreign_or_absent_stops_the_start() {
    let (mut stored, mut other) = (Stored::new(1, "everysec"), Stored::new(1, "everysec"));
    let peer = stored.cluster.ports(0).peer().to_string();
    stored.cluster.pause(0);
    copy_folder(&stored.folder(0), &stored.folder(1));
    stored.cluster.resume(0);
    other.cluster.kill(0);
    for (folder, error) in [
        (stored.folder(0), "another process uses this folder"),
        (stored.folder(1), "a copy of the folder of the running node"),
        (other.folder(0), "belongs to cluster"),
        (stored.folder(0).join("map"), "not a directory"),
    ] {
        let node = stored.add_node(&folder, &["--join", &peer]);
        stored.assert_refused(node, error);
        assert!(stored.cluster.log(node).contains(folder.to_str().unwrap()));
    }
    let node = stored.cluster.add_node(&["--join", &peer]);
    stored.assert_refused(node, "start this node with --data-dir");
    assert_eq!(stored.cluster.members_count(0), 1);
}

#[test]
fn a_damaged_file_of_a_single_node_is_used_only_with_consent_and_then_kept() {
    let mut stored = Stored::new(1, "always");
    for line in ["SET first value", "SET second value"] {
        stored.open(0, 0).run(line);
    }
    stored.cluster.stop(0);
    let file = files(&stored.folder(0))
        .into_iter()
        .rfind(|it| it.to_str().unwrap().contains("partition"))
        .unwrap();
    for path in [&file, &stored.folder(0).join("map")] {
        let mut bytes = fs::read(path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(check(&stored.folder(0)).status, Some(1));
    stored.cluster.start(0);
    stored.wait_for_log(0, "--accept-damage");
    assert!(stored.cluster.log(0).contains(file.to_str().unwrap()));
    assert_eq!(http_get(stored.cluster.ports(0).http(), "/ready").unwrap().status, 503);
    stored.assert_loading(0);
    let _accepted = stored.hoard(0, &["recover", "--accept-damage"]).expect_success();
    stored.cluster.wait_ready();
    assert_eq!(stored.open(0, 0).run("KEYS *"), Value::Array(vec![Value::bulk("first")]));
    wait_until("the file is set aside", TIMEOUT, || file.with_extension("hoard.damaged").exists());
}

#[test]
fn files_that_are_deleted_under_a_running_node_are_written_again() {
    let mut stored = Stored::new(1, "always");
    stored.open(0, 0).run("SET key value");
    for is_noticed in [true, false] {
        files(&stored.folder(0)).into_iter().for_each(|file| drop(fs::remove_file(file)));
        if is_noticed {
            stored.wait_for_log(0, "deleted while this node runs");
        }
        stored.cluster.stop(0);
        stored.cluster.start(0);
        stored.cluster.wait_ready();
        assert_eq!(stored.open(0, 0).run("GET key"), Value::bulk("value"));
    }
}

/// The steps of "Files that were set aside" in the manual.
#[test]
fn the_keys_of_the_only_newer_folder_can_be_read_from_its_set() {
    // Copies from the middle of a split, or without the last voters, would rightly wait for the third folder.
    let flags = ["--replace-after=5s", "--partitions=1"];
    let mut stored = Stored::of_binary(hoard_path(), 3, "always", &flags);
    stored.open(0, 0).run("SET other older");
    stored.make_durable("everysec");
    let names =
        [0, 1, 2].map(|node| stored.cluster.status(node)["name"].as_str().unwrap().to_owned());
    for node in [1, 2] {
        stored.cluster.pause(node);
        copy_folder(&stored.folder(node), &stored.folder(node + 2));
        stored.cluster.resume(node);
    }
    stored.cluster.wait_ready();
    stored.open(0, 0).run("SET key newer");
    stored.make_durable("everysec");
    stored.end_all(End::Kill);
    for node in [1, 2] {
        fs::remove_dir_all(stored.folder(node)).unwrap();
        fs::rename(stored.folder(node + 2), stored.folder(node)).unwrap();
        stored.cluster.start(node);
    }
    let _serves = stored.hoard(1, &["ready", "--wait", "90s"]).expect_success();
    stored.cluster.start(0);
    stored.cluster.wait_ready();
    assert_eq!(stored.open(0, 0).number("EXISTS key"), 0);

    let warns = |it: &Stored| it.cluster.status(0).to_string().contains("has set aside");
    wait_until("the set is kept", TIMEOUT, || warns(&stored));
    let sets = stored.folder(0).join("set-aside");
    copy_folder(&files(&sets)[0], &stored.folder(3));
    fs::remove_dir_all(sets).unwrap();
    wait_until("the warning ends", TIMEOUT, || !warns(&stored));
    let secret = stored.root.path().join("secret");
    fs::write(&secret, "only for this node, and long enough").unwrap();
    let node = stored.add_node(&stored.folder(3), &["--secret-file", secret.to_str().unwrap()]);
    stored.wait_for_log(node, "hoard recover --ended");
    for name in &names {
        let _given_up = stored.hoard(node, &["recover", "--ended", name]);
    }
    let mut connection = Connection::open(stored.cluster.ports(node).any_key(), TIMEOUT).unwrap();
    wait_until("it has the key", TIMEOUT, || {
        connection.call(&[b"EXISTS", b"key"]).unwrap() == Value::Integer(1)
    });
}
