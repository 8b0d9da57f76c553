//! `CLIENT TRACKING` compared with a real `redis-server`: both get the same commands, and must invalidate the
//! same keys.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, wait_until};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The client that sends a line of a script.
#[derive(Clone, Copy, Debug)]
enum Sender {
    /// Uses RESP3; its push messages are compared.
    Reader,
    /// Uses RESP3, without tracking.
    Writer,
    /// Uses RESP2, as the target of `REDIRECT`; its messages are compared.
    Listener,
}

use Sender::{Listener, Reader, Writer};

/// Three clients of one server.
struct Clients {
    reader: Connection,
    writer: Connection,
    listener: Connection,
    /// The listener's client id, written as `ID` in scripts.
    id: String,
}

/// Result of a line: its reply, and the keys invalidated since the previous line.
type LineResult = (String, BTreeSet<String>);

impl Clients {
    fn of(addr: SocketAddr) -> Self {
        let open = || Connection::open(addr, TIMEOUT).expect("it listens");
        let [mut reader, mut writer, mut listener] = [open(), open(), open()];
        for connection in [&mut reader, &mut writer] {
            let hello = connection.call(&[b"HELLO", b"3"]).expect("it answers");
            assert!(matches!(hello, Value::Array(_)), "{hello:?}");
        }
        let id = listener.call(&[b"CLIENT", b"ID"]).expect("it answers");
        let id = format!("{id:?}").trim_start_matches(':').to_owned();
        Self { reader, writer, listener, id }
    }

    fn send(&mut self, sender: Sender, line: &str) -> LineResult {
        let line = line.replace("ID", &self.id);
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let connection = match sender {
            Reader => &mut self.reader,
            Writer => &mut self.writer,
            Listener => &mut self.listener,
        };
        let reply = connection.call(&words).expect("it answers");
        let mut reply = format!("{reply:?}");
        // Client ids may differ.
        if line.starts_with("CLIENT ") {
            reply = reply.replace(&self.id, "ID");
        }
        (reply, self.invalidated_keys())
    }

    /// Returns the invalidated keys. Messages pushed before a `PING` arrive before its reply.
    fn invalidated_keys(&mut self) -> BTreeSet<String> {
        let pong = self.reader.call(&[b"PING"]).expect("it answers");
        assert_eq!(pong, Value::Simple("PONG".to_owned()));
        let mut keys: BTreeSet<_> = self.reader.pushed().flat_map(|push| keys_of(&push)).collect();
        let mut reply = self.listener.call(&[b"PING"]).expect("it answers");
        while let Value::Array(message) = &reply {
            if message.first() == Some(&Value::bulk("pong")) {
                break;
            }
            keys.extend(keys_of(&message[1..]).into_iter().map(|key| format!("redirected {key}")));
            reply = self.listener.receive().expect("it goes on");
        }
        keys
    }
}

/// Returns the keys of an invalidation; `everything` if it invalidates all keys.
fn keys_of(push: &[Value]) -> Vec<String> {
    match push {
        [_, Value::Array(keys)] => keys.iter().map(|key| format!("{key:?}")).collect(),
        [_, Value::Bulk(None)] => vec!["everything".to_owned()],
        // The confirmation of a subscription.
        other => vec![format!("{other:?}")],
    }
}

/// Runs a script on both servers, each empty, and compares all replies and invalidations.
#[track_caller]
fn compare(script: &[(Sender, &str)]) {
    let redis = RedisServer::start();
    let cluster = Cluster::new(1);
    let mut redis = Clients::of(redis.addr());
    let mut hoard = Clients::of(cluster.listen_addrs()[0]);
    for &(sender, line) in script {
        let (ours, theirs) = (hoard.send(sender, line), redis.send(sender, line));
        assert_eq!(ours, theirs, "{sender:?} said {line:?}; hoard is left, Redis right");
    }
}

#[test]
fn a_key_is_invalidated_once_after_a_read() {
    compare(&[
        (Reader, "CLIENT TRACKING ON"),
        (Reader, "GET a"),
        (Writer, "SET a 1"),
        (Writer, "SET a 2"),
        (Reader, "MGET {t}a {t}b {t}c"),
        (Writer, "MSET {t}a 1 {t}b 2 {t}d 3"),
        (Reader, "STRLEN {t}a"),
        (Writer, "APPEND {t}a x"),
        (Reader, "EXISTS {t}a {t}b"),
        (Writer, "INCR {t}b"),
        (Writer, "RENAME {t}a {t}b"),
        (Reader, "GET {t}b"),
        (Writer, "COPY {t}b {t}c"),
        (Writer, "EXPIRE {t}b 100"),
        (Reader, "TTL {t}b"),
        (Writer, "PERSIST {t}b"),
        (Reader, "GET {t}b"),
        (Writer, "GETEX {t}b EX 100"),
        (Reader, "GET {t}b"),
        (Writer, "SET {t}b new NX"),
        (Writer, "SETRANGE {t}b 2 xyz"),
        (Reader, "GET {t}b"),
        (Writer, "GETDEL {t}b"),
        (Reader, "SET own 1"),
        (Reader, "GET own"),
        (Reader, "SET own 2"),
        (Reader, "GET own"),
        (Writer, "FLUSHALL"),
        (Reader, "CLIENT TRACKING OFF"),
        (Reader, "GET own"),
        (Writer, "SET own 3"),
    ]);
}

#[test]
fn a_change_of_a_collection_invalidates_it() {
    // A read, a write that changes nothing, and a write that changes a key of the read.
    let cases = [
        ["HGET h a", "HDEL h a", "HSET h a 1"],
        ["HLEN h", "HSETNX h a 2", "HINCRBY h a 1"],
        ["HEXISTS h a", "HDEL h b", "HDEL h a"],
        ["LLEN {t}l", "LPUSHX {t}l a", "RPUSH {t}l a b c d"],
        ["LRANGE {t}l 0 -1", "LREM {t}l 0 x", "BLPOP {t}no {t}l 1"],
        ["LINDEX {t}m 0", "LMOVE {t}no {t}m LEFT LEFT", "LMOVE {t}l {t}m LEFT LEFT"],
        ["EXISTS {t}l {t}m", "LPOP {t}l 0", "LMPOP 2 {t}l {t}m LEFT"],
        ["SCARD {t}s", "SREM {t}s 1", "SADD {t}s 1 2"],
        ["SINTERCARD 2 {t}s {t}t", "SADD {t}s 1", "SMOVE {t}s {t}t 1"],
        ["SDIFF {t}u {t}s", "SMOVE {t}s {t}u 9", "SUNIONSTORE {t}u {t}s {t}t"],
        ["ZCARD {t}z", "ZREM {t}z a", "ZADD {t}z 1 a 2 b"],
        ["ZUNION 2 {t}y {t}z", "ZPOPMIN {t}y", "ZRANGESTORE {t}y {t}z 0 0"],
        ["ZRANGE {t}z 0 -1", "ZREMRANGEBYSCORE {t}z 5 6", "ZREMRANGEBYRANK {t}z 0 -1"],
        ["XLEN x", "XADD x NOMKSTREAM 1 a 1", "XADD x 1 a 1"],
        ["XREAD STREAMS x 0", "XDEL x 2", "XTRIM x MAXLEN 0"],
        ["GEOHASH g a", "ZREM g a", "GEOADD g 13 38 a"],
    ];
    let lines = cases.into_iter().flat_map(|case| [Reader, Writer, Writer].into_iter().zip(case));
    compare(&[(Reader, "CLIENT TRACKING ON")].into_iter().chain(lines).collect::<Vec<_>>());
}

#[test]
fn noloop_suppresses_invalidations_of_own_writes() {
    compare(&[
        (Reader, "CLIENT TRACKING ON NOLOOP"),
        (Reader, "CLIENT TRACKINGINFO"),
        (Reader, "GET a"),
        (Reader, "SET a 1"),
        (Reader, "GET a"),
        (Writer, "SET a 2"),
    ]);
}

#[test]
fn broadcast_mode_invalidates_keys_with_matching_prefixes() {
    compare(&[
        (Reader, "CLIENT TRACKING ON BCAST PREFIX user: PREFIX item:"),
        (Reader, "CLIENT TRACKINGINFO"),
        (Writer, "SET user:1 a"),
        (Writer, "SET user:1 b"),
        (Writer, "SET other:1 b"),
        (Writer, "SET item:1 b"),
        (Writer, "DEL item:1"),
        (Reader, "SET user:2 own"),
        (Reader, "CLIENT TRACKING OFF"),
        (Reader, "CLIENT TRACKING ON BCAST"),
        (Writer, "SET any 1"),
    ]);
}

#[test]
fn client_caching_selects_the_tracked_reads() {
    compare(&[
        (Reader, "CLIENT TRACKING ON OPTIN"),
        (Reader, "GET a"),
        (Writer, "SET a 1"),
        (Reader, "CLIENT CACHING YES"),
        (Reader, "GET a"),
        (Reader, "GET b"),
        (Writer, "SET a 2"),
        (Writer, "SET b 2"),
        (Reader, "CLIENT CACHING NO"),
        (Reader, "CLIENT TRACKING OFF"),
        (Reader, "CLIENT TRACKING ON OPTOUT"),
        (Reader, "CLIENT CACHING NO"),
        (Reader, "GET a"),
        (Reader, "GET b"),
        (Writer, "SET a 3"),
        (Writer, "SET b 3"),
        (Reader, "CLIENT CACHING YES"),
        (Reader, "CLIENT TRACKINGINFO"),
    ]);
}

#[test]
fn invalidations_can_be_redirected_to_a_resp2_client() {
    compare(&[
        (Listener, "SUBSCRIBE __redis__:invalidate"),
        (Reader, "CLIENT TRACKING ON REDIRECT ID"),
        (Reader, "CLIENT GETREDIR"),
        (Reader, "CLIENT TRACKINGINFO"),
        (Reader, "GET a"),
        (Writer, "SET a 1"),
        (Reader, "GET a"),
        (Reader, "SET a 2"),
        (Reader, "CLIENT TRACKING OFF"),
        (Reader, "CLIENT GETREDIR"),
        (Reader, "CLIENT TRACKING ON REDIRECT ID BCAST PREFIX p:"),
        (Writer, "SET p:1 1"),
    ]);
}

#[test]
fn the_any_key_port_invalidates_the_keys_of_other_nodes_before_the_writer_gets_its_reply() {
    let cluster = Cluster::new(2);
    let redis = RedisServer::start();
    let modes = ["ON", "ON NOLOOP", "ON OPTIN", "ON BCAST PREFIX a NOLOOP", "ON REDIRECT ID"];
    for (addr, mode) in
        cluster.any_key_addrs().into_iter().flat_map(|it| modes.map(|mode| (it, mode)))
    {
        let script = [
            (Listener, "SUBSCRIBE __redis__:invalidate"),
            (Reader, "SELECT 1"),
            (Writer, "SELECT 1"),
            (Writer, "FLUSHDB"),
            (Reader, &format!("CLIENT TRACKING {mode}")),
            (Reader, "CLIENT TRACKINGINFO"),
            (Reader, "CLIENT CACHING YES"),
            (Reader, "MGET a b"),
            (Reader, "GET c"),
            (Writer, "MSET a 1 c 1"),
            (Writer, "SET a 2"),
            (Reader, "GET a"),
            (Writer, "RENAME a b"),
            (Reader, "GET a"),
            (Reader, "SET a 3"),
            (Reader, "EVAL return(redis.call('GET',KEYS[1])) 1 a"),
            (Writer, "DEL a"),
        ];
        let run = |addr| {
            let mut clients = Clients::of(addr);
            script.map(|(sender, line)| clients.send(sender, line))
        };
        // A change of a leader invalidates everything.
        wait_until("the leaders are stable", TIMEOUT, || {
            let ours = run(addr);
            let is_stable = !format!("{ours:?}").contains("everything");
            if is_stable {
                assert_eq!(ours, run(redis.addr()), "{mode}");
            }
            is_stable
        });
    }
}

#[test]
fn invalid_tracking_commands_get_the_same_errors_as_from_redis() {
    compare(&[
        (Reader, "CLIENT TRACKING"),
        (Reader, "CLIENT TRACKING PERHAPS"),
        (Reader, "CLIENT TRACKING ON PREFIX a"),
        (Reader, "CLIENT TRACKING ON OPTIN OPTOUT"),
        (Reader, "CLIENT TRACKING ON BCAST OPTIN"),
        (Reader, "CLIENT TRACKING ON BCAST PREFIX ab PREFIX abc"),
        (Reader, "CLIENT TRACKING ON REDIRECT 123456789"),
        (Reader, "CLIENT TRACKING ON WHATEVER"),
        (Reader, "CLIENT CACHING YES"),
        (Reader, "CLIENT CACHING PERHAPS"),
        (Reader, "CLIENT TRACKING ON OPTIN"),
        (Reader, "CLIENT TRACKING ON OPTOUT"),
        (Reader, "CLIENT TRACKING ON BCAST"),
        (Reader, "CLIENT CACHING NO"),
        (Reader, "CLIENT GETREDIR"),
        (Reader, "CLIENT TRACKING OFF"),
        (Reader, "CLIENT TRACKING OFF"),
    ]);
}

#[test]
fn a_skipped_reply_does_not_discard_push_messages() {
    let cluster = Cluster::new(1);
    let mut reader = Clients::of(cluster.listen_addrs()[0]).reader;
    for line in [&[&b"CLIENT"[..], b"TRACKING", b"ON"][..], &[b"GET", b"k"]] {
        reader.call(line).expect("it answers");
    }
    let pipeline = b"SET k v\r\nCLIENT REPLY SKIP\r\nHOARD.PROBE\r\nPING\r\n";
    reader.send_raw(pipeline).expect("it takes them");
    for reply in ["OK", "PONG"] {
        assert_eq!(reader.receive().expect("it answers"), Value::Simple(reply.to_owned()));
    }
    reader.call(&[b"PING"]).expect("it answers");
    let keys: Vec<_> = reader.pushed().flat_map(|push| keys_of(&push)).collect();
    assert_eq!(keys, ["\"k\""]);
}

#[test]
fn an_expired_key_is_invalidated() {
    let redis = RedisServer::start();
    let cluster = Cluster::new(1);
    for addr in [redis.addr(), cluster.listen_addrs()[0]] {
        let mut clients = Clients::of(addr);
        clients.send(Reader, "CLIENT TRACKING ON");
        clients.send(Writer, "SET a 1 PX 300");
        clients.send(Reader, "GET a");
        wait_until("its end is told", TIMEOUT, || clients.invalidated_keys().contains("\"a\""));
    }
}
