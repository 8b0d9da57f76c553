//! Routing tests: several commands in one call, to a cluster of simulated nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scatterhoard_client::ids::{IdError, IdGenerator, IdsConfig};
use scatterhoard_client::{
    Cache, Cluster, Command, Config, Connector, Error, HoardLevel, Stream, Value,
};
use scatterhoard_slots::Slot;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::io::{BufReader, DuplexStream, duplex};
use tokio::time::{Instant, sleep};

/// A longer argument closes the connection.
const VALUE_BYTES_MAX: usize = 200_000;

/// Two nodes, at `a:1` and `b:1`. Each answers with the key and its own name, except for the keys in `scripted`.
/// Names that start with `single` are single servers.
#[derive(Clone, Default)]
struct Nodes {
    scripted: Arc<Mutex<BTreeMap<String, Behavior>>>,
    asked: Arc<Mutex<Vec<String>>>,
    /// The error with which a node answers each `GET`.
    errors: Arc<Mutex<BTreeMap<&'static str, &'static str>>>,
    /// All nodes close their connections, and refuse new ones.
    are_down: Arc<AtomicBool>,
}

/// Behaviour of `a:1`, which is reported as the leader of all slots, for a key.
#[derive(Clone, Copy)]
enum Behavior {
    /// Redirects to `b:1`.
    Redirects,
    /// Answers that the key has another type.
    Refuses,
    /// Closes the connection, once.
    Breaks,
}

impl Nodes {
    fn scripted(scripted: impl IntoIterator<Item = (&'static str, Behavior)>) -> Self {
        let scripted = scripted.into_iter().map(|(key, does)| (key.to_owned(), does)).collect();
        Self { scripted: Arc::new(Mutex::new(scripted)), ..Self::default() }
    }

    async fn connect(&self) -> Cluster {
        self.connect_to(&["a:1"]).await
    }

    async fn connect_to(&self, addresses: &[&str]) -> Cluster {
        let mut config = Config::new(addresses.iter().copied());
        config.connector = Arc::new(self.clone());
        Cluster::connect_with(config).await.expect("they answer")
    }

    fn asked_count(&self, question: &str) -> usize {
        self.asked.lock().iter().filter(|it| *it == question).count()
    }

    async fn serve(self, name: String, stream: DuplexStream) {
        let mut stream = BufReader::new(stream);
        while let Ok(words) = command(&mut stream).await {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            let Some(answer) = self.answer(&name, &words) else { return };
            if stream.write_all(answer.as_bytes()).await.is_err() {
                return;
            }
        }
    }

    /// `None`: close the connection.
    fn answer(&self, name: &str, words: &[&str]) -> Option<String> {
        if self.are_down.load(Ordering::Relaxed)
            || words.iter().any(|word| word.len() > VALUE_BYTES_MAX)
        {
            return None;
        }
        self.asked.lock().push(words.join(" "));
        if let Some(error) = self.errors.lock().get(name).filter(|_| words[0] == "GET") {
            return Some(format!("-{error}\r\n"));
        }
        Some(match words {
            ["CLUSTER", ..] if name.starts_with("single") => {
                "-ERR cluster support disabled\r\n".to_owned()
            }
            ["HOARD.PROBE"] => "*1\r\n*5\r\n:0\r\n:16383\r\n:1\r\n:1\r\n:1\r\n".to_owned(),
            ["HOARD.GET", ..] => "*2\r\n$8\r\nnegative\r\n:-1\r\n".to_owned(),
            ["HELLO", ..] => "%1\r\n$5\r\nproto\r\n:3\r\n".to_owned(),
            ["CLUSTER", ..] => "*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$1\r\na\r\n:1\r\n".to_owned(),
            ["GET" | "SET", key, ..] => {
                let does =
                    if name == "a:1" { self.scripted.lock().get(*key).copied() } else { None };
                match does {
                    None => format!("+{key} of {name}\r\n"),
                    Some(Behavior::Redirects) => {
                        format!("-MOVED {} b:1\r\n", Slot::for_key(key.as_bytes()).number())
                    }
                    Some(Behavior::Refuses) => "-WRONGTYPE it is a list\r\n".to_owned(),
                    Some(Behavior::Breaks) => {
                        self.scripted.lock().remove(*key);
                        return None;
                    }
                }
            }
            _ => "+OK\r\n".to_owned(),
        })
    }
}

impl Connector for Nodes {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        if self.are_down.load(Ordering::Relaxed) {
            return std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())).boxed();
        }
        let (here, there) = duplex(1 << 16);
        tokio::spawn(self.clone().serve(address.to_owned(), there));
        async move { Ok(Box::new(here) as Box<dyn Stream>) }.boxed()
    }
}

/// Reads a command: an array of strings.
async fn command(stream: &mut BufReader<DuplexStream>) -> io::Result<Vec<String>> {
    let count = number(stream).await?;
    let mut words = Vec::new();
    for _ in 0..count {
        let mut word = vec![0; number(stream).await? + 2];
        stream.read_exact(&mut word).await?;
        words.push(String::from_utf8_lossy(&word[..word.len() - 2]).into_owned());
    }
    Ok(words)
}

/// Reads the number after the first byte of a line.
async fn number(stream: &mut BufReader<DuplexStream>) -> io::Result<usize> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let digits = line.trim_end().get(1..).unwrap_or_default();
    digits.parse().map_err(|_| io::ErrorKind::InvalidData.into())
}

fn get(key: &str) -> Command {
    Command::read("GET").key(key)
}

fn set(key: &str) -> Command {
    Command::write("SET").key(key).arg("value")
}

fn text(text: &str) -> Result<Value, Error> {
    Ok(Value::Text(text.to_owned()))
}

#[tokio::test(start_paused = true)]
async fn replies_are_in_order_despite_redirections_and_errors() {
    let nodes = Nodes::scripted([("moved", Behavior::Redirects), ("list", Behavior::Refuses)]);
    let cluster = nodes.connect().await;
    let commands = vec![get("first"), get("moved"), get("list"), set("moved"), get("last")];
    let answers = cluster.run_many(commands).await;
    assert_eq!(answers[0], text("first of a:1"));
    assert_eq!(answers[1], text("moved of b:1"));
    assert!(matches!(&answers[2], Err(Error::Refused { code, .. }) if code == "WRONGTYPE"));
    assert_eq!(answers[3], text("moved of b:1"));
    assert_eq!(answers[4], text("last of a:1"));
    assert_eq!(nodes.asked_count("SET moved value"), 2, "at each of them once");
    assert_eq!(nodes.asked_count("GET first"), 1, "what was served is not asked again");
}

#[tokio::test(start_paused = true)]
async fn after_a_broken_connection_reads_are_resent_and_writes_are_in_doubt() {
    let nodes = Nodes::scripted([("breaks", Behavior::Breaks)]);
    let cluster = nodes.connect().await;
    let commands = vec![get("first"), set("breaks"), get("breaks"), set("last")];
    let answers = cluster.run_many(commands).await;
    assert_eq!(answers[0], text("first of a:1"));
    assert!(matches!(answers[1], Err(Error::InDoubt(_))));
    assert_eq!(answers[2], text("breaks of a:1"));
    assert!(matches!(answers[3], Err(Error::InDoubt(_))));
    assert_eq!(nodes.asked_count("SET breaks value"), 1, "nobody knows whether it was done");
}

#[tokio::test(start_paused = true)]
async fn a_single_command_has_the_same_result_as_in_a_batch() {
    let nodes = Nodes::scripted([("moved", Behavior::Redirects)]);
    let cluster = nodes.connect().await;
    assert_eq!(cluster.run_many(vec![get("moved")]).await, [text("moved of b:1")]);
    assert_eq!(cluster.run_many(Vec::new()).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_single_server_is_kept_until_it_fails_and_then_replaced_by_the_next_of_its_kind() {
    let nodes = Nodes::default();
    let cluster = nodes.connect_to(&["redis://single1:1/3", "a:1", "single2:1"]).await;
    for _ in 0..4 {
        assert_eq!(cluster.run(get("k")).await, text("k of single1:1"));
        tokio::time::sleep(Config::new([""; 0]).map_max_age).await;
    }
    assert_eq!(nodes.asked_count("SELECT 3"), 1);
    for (failed, next) in [("single1:1", "k of single2:1"), ("single2:1", "k of single1:1")] {
        *nodes.errors.lock() = [(failed, "CLUSTERDOWN this node is cut off")].into();
        assert_eq!(cluster.run(get("k")).await, text(next));
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_above_the_limit_fails_no_other_write() {
    let cluster = Nodes::default().connect().await;
    let too_long = [("report", "x".repeat(VALUE_BYTES_MAX + 1)), ("other", String::new())];
    for _ in 0..3 {
        let (one, many, long, short) = tokio::join!(
            cluster.set("report", &too_long[0].1),
            cluster.set_many(&too_long),
            cluster.set("page", "x".repeat(VALUE_BYTES_MAX)),
            cluster.set("cart", "x"),
        );
        assert!(one.is_err() && many[0].is_err());
        assert_eq!((long, short), (Ok(()), Ok(())));
    }
}

#[test]
fn a_level_continues_in_the_next_runtime() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
    };
    let nodes = Nodes::default();
    let mut config = Config::new(["a:1"]);
    config.connector = Arc::new(nodes.clone());
    config.map_max_age = Duration::from_secs(1);
    let level = runtime().block_on(HoardLevel::connect(config)).unwrap();
    let cache =
        Cache::<u64, u64>::builder("n").near_bytes(1 << 20).cluster(level.clone()).build().unwrap();
    for _ in 0..2 {
        nodes.asked.lock().clear();
        let hits = cache.stats().counts().near.hits;
        runtime().block_on(async {
            let first_write = level.cluster().set("key", "value").await;
            for _ in 0..100 {
                cache.get(&1).await.unwrap();
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
            assert!(cache.stats().counts().near.hits > hits + 90);
            assert_eq!(first_write, Ok(()));
        });
        assert!(nodes.asked_count("TOUCH n:1") > 0 && nodes.asked_count("CLUSTER SLOTS") > 0);
    }
}

/// Returns true if a call gives up without a pause for a retry, in simulated time.
async fn fails_at_once<T, E>(call: impl Future<Output = Result<T, E>>) -> bool {
    let began = Instant::now();
    call.await.is_err() && began.elapsed() < Duration::from_millis(50)
}

#[tokio::test(start_paused = true)]
async fn a_service_can_start_without_its_cluster_and_uses_it_later() {
    let nodes = Nodes::default();
    nodes.are_down.store(true, Ordering::Relaxed);
    let mut config = Config::new(["a:1", "b:1"]);
    config.connector = Arc::new(nodes.clone());
    assert!(matches!(HoardLevel::connect(config.clone()).await, Err(Error::NotDone(_))));
    config.start_without_cluster = true;
    let level = HoardLevel::connect(config).await.unwrap();
    let ids = IdGenerator::lease(level.cluster().clone(), IdsConfig::new("n")).await.unwrap();
    let ids = Arc::new(ids);
    assert_eq!(ids.next().await, Err(IdError::NoNumber));
    ids.close().await;
    let cache = Cache::<u64, u64>::builder("n").near_bytes(1 << 20).cluster(level).build().unwrap();
    assert!(fails_at_once(cache.get(&1)).await && fails_at_once(cache.set(&1, 1)).await);
    let loaded = cache.get_or_load(&1, async || Ok::<_, String>(Some(7))).await;
    assert_eq!(loaded.unwrap().as_deref(), Some(&7));

    nodes.are_down.store(false, Ordering::Relaxed);
    sleep(Duration::from_secs(3)).await;
    for _ in 0..10 {
        assert_eq!(cache.get(&1).await, Ok(None));
        sleep(Duration::from_millis(30)).await;
    }
    assert!(cache.stats().counts().near.hits > 0);
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_only_the_requests_of_a_clone_fail_at_once() {
    let nodes = Nodes::default();
    let cluster = nodes.connect().await;
    let fast = cluster.failing_fast();
    for is_reachable in [false, true] {
        let set_broken = |is_broken: bool| match is_reachable {
            false => nodes.are_down.store(is_broken, Ordering::Relaxed),
            true => {
                *nodes.errors.lock() =
                    is_broken.then_some(("a:1", "CLUSTERDOWN")).into_iter().collect()
            }
        };
        let repair_after = async |time| {
            sleep(time).await;
            set_broken(false);
        };
        set_broken(true);
        let (short, ()) =
            tokio::join!(fast.run(get("k")), repair_after(Duration::from_millis(300)));
        assert_eq!(short, text("k of a:1"), "a short failure is no outage");

        set_broken(true);
        for _ in 0..3 {
            assert!(matches!(fast.run(get("k")).await, Err(Error::NotDone(_))));
        }
        assert!(cluster.is_in_outage());
        assert!(
            fails_at_once(fast.run(get("k"))).await
                && fails_at_once(fast.get_many(&["a", "b"])).await
        );
        let (waited, ()) =
            tokio::join!(cluster.run(get("k")), repair_after(Duration::from_secs(1)));
        assert_eq!(waited, text("k of a:1"));
        assert_eq!(fast.run(get("k")).await, text("k of a:1"));
    }
}
