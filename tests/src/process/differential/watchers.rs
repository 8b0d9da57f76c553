//! Compares the effect of writes on `WATCH`: a write aborts a watching transaction on both servers, or on neither.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use super::conversation::{self, Answer, TIMEOUT};
use super::differences::AfterDifference;
use super::{Mismatch, Pair, Request, Script, flush_all};
use crate::process::resp::{Connection, Value, encode_command};

impl Pair {
    /// Sends the writes of a script one by one to both servers, each empty, while other connections watch their keys.
    /// The writes go to this node, and the watchers to the next one. Returns the number of compared transactions.
    ///
    /// # Errors
    /// The first unintended difference.
    pub fn compare_watches(&self, node: usize, script: &Script) -> Result<usize, Mismatch> {
        let at_redis = |error| Mismatch::Disconnected { server: "redis", error };
        let at_hoard = |error| Mismatch::Disconnected { server: "hoard", error };
        let began = Instant::now();
        let addrs = self.cluster.any_key_addrs();
        let database = if script.is_unsharded() { "1" } else { "0" };
        let mut writes = WriteCommands::of(self.redis.addr()).map_err(at_redis)?;
        let mut redis =
            Clients::open(self.redis.addr(), self.redis.addr(), database).map_err(at_redis)?;
        let mut hoard = Clients::open(addrs[node], addrs[(node + 1) % addrs.len()], database)
            .map_err(at_hoard)?;
        let mut compared_count = 0;
        for request in &script.requests {
            let words = request.words_in_lua().unwrap_or(&request.words[..]);
            let keys = writes.keys_of(words).map_err(at_redis)?;
            if keys.is_empty() {
                continue;
            }
            let (redis_reply, redis_watches) = redis.write(request, &keys).map_err(at_redis)?;
            let (hoard_reply, hoard_watches) = hoard.write(request, &keys).map_err(at_hoard)?;
            let rule =
                self.judge(script, request, [&redis_reply, &hoard_reply], began.elapsed())?;
            if matches!(rule, Some((_, AfterDifference::Diverged))) {
                break;
            }
            for ((key, redis), hoard) in keys.iter().zip(redis_watches).zip(hoard_watches) {
                if redis != hoard && !is_intended(words, &redis, &hoard) {
                    return Err(Mismatch::Watch {
                        request: request.to_string(),
                        key: key.escape_ascii().to_string(),
                        redis: format!("{redis:?}"),
                        hoard: format!("{hoard:?}"),
                    });
                }
                compared_count += 1;
            }
        }
        Ok(compared_count)
    }
}

/// The results of `EXISTS` for a watched key.
#[derive(Debug, PartialEq)]
struct Watched {
    /// Before the write.
    before: Value,
    /// In a transaction after the write; nil if that was aborted.
    exec: Value,
}

impl Watched {
    fn is_aborted(&self) -> bool {
        self.exec == Value::Bulk(None)
    }

    fn stayed_missing(&self) -> bool {
        self.before == Value::Integer(0) && self.exec == Value::Array(vec![Value::Integer(0)])
    }
}

/// Returns true for a difference in "Transactions and scripts" of `docs/use/redis-differences.md`.
fn is_intended(words: &[Vec<u8>], redis: &Watched, hoard: &Watched) -> bool {
    let has = |word: &str| words.iter().any(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    let is_past_deadline = has("set") && (has("exat") || has("pxat")) && hoard.stayed_missing();
    let is_failed_growth = has("bitfield") && has("fail") && hoard.is_aborted();
    (is_past_deadline && redis.is_aborted()) || is_failed_growth
}

/// Asks Redis which commands write, and which keys they have.
struct WriteCommands {
    redis: Connection,
    /// In lower case, without subcommands.
    names: BTreeSet<Vec<u8>>,
}

impl WriteCommands {
    fn of(addr: SocketAddr) -> io::Result<Self> {
        let mut redis = Connection::open(addr, TIMEOUT)?;
        let names = strings(redis.call(&[b"ACL", b"CAT", b"write"])?);
        let names = names.filter_map(|it| it.split(|&byte| byte == b'|').next().map(Vec::from));
        Ok(Self { redis, names: names.collect() })
    }

    /// The keys of a write. Empty for any other command, and for one with too few arguments.
    fn keys_of(&mut self, words: &[Vec<u8>]) -> io::Result<BTreeSet<Vec<u8>>> {
        if !words.first().is_some_and(|name| self.names.contains(&name.to_ascii_lowercase())) {
            return Ok(BTreeSet::new());
        }
        let mut request: Vec<&[u8]> = vec![b"COMMAND", b"GETKEYS"];
        request.extend(words.iter().map(Vec::as_slice));
        Ok(strings(self.redis.call(&request)?).collect())
    }
}

/// The strings of an array; none for any other reply.
fn strings(reply: Value) -> impl Iterator<Item = Vec<u8>> {
    let items = if let Value::Array(items) = reply { items } else { Vec::new() };
    items.into_iter().filter_map(|item| match item {
        Value::Bulk(bytes) => bytes.map(Vec::from),
        _ => None,
    })
}

/// The connections to one server.
struct Clients {
    writer: TcpStream,
    /// One for each key of a write, so that no key hides the result of another one.
    watchers: Vec<Connection>,
    watchers_addr: SocketAddr,
    database: &'static str,
}

impl Clients {
    fn open(
        writer_addr: SocketAddr,
        watchers_addr: SocketAddr,
        database: &'static str,
    ) -> io::Result<Self> {
        flush_all(writer_addr)?;
        let mut writer = conversation::connect(writer_addr)?;
        conversation::call(&mut writer, &Request::parse(&format!("SELECT {database}")))?;
        Ok(Self { writer, watchers: Vec::new(), watchers_addr, database })
    }

    /// Returns the reply to a write, and its effect on the watcher of each key.
    fn write(
        &mut self,
        request: &Request,
        keys: &BTreeSet<Vec<u8>>,
    ) -> io::Result<(Answer, Vec<Watched>)> {
        while self.watchers.len() < keys.len() {
            let mut watcher = Connection::open(self.watchers_addr, TIMEOUT)?;
            watcher.call(&[b"SELECT", self.database.as_bytes()])?;
            self.watchers.push(watcher);
        }
        let before =
            self.ask_watchers(keys, |key| vec![vec![b"WATCH", key], vec![b"EXISTS", key]])?;
        let reply = conversation::call(&mut self.writer, request)?;
        let execs = self
            .ask_watchers(keys, |key| vec![vec![b"MULTI"], vec![b"EXISTS", key], vec![b"EXEC"]])?;
        let watched = before.into_iter().zip(execs).map(|(before, exec)| Watched { before, exec });
        Ok((reply, watched.collect()))
    }

    /// Sends a pipeline for each key, and returns the last reply to each.
    fn ask_watchers(
        &mut self,
        keys: &BTreeSet<Vec<u8>>,
        pipeline: impl Fn(&[u8]) -> Vec<Vec<&[u8]>>,
    ) -> io::Result<Vec<Value>> {
        for (watcher, key) in self.watchers.iter_mut().zip(keys) {
            let bytes: Vec<_> = pipeline(key).iter().flat_map(|it| encode_command(it)).collect();
            watcher.send_raw(&bytes)?;
        }
        let last_reply = |(watcher, key): (&mut Connection, &Vec<u8>)| {
            pipeline(key).iter().try_fold(Value::ok(), |_, _| watcher.receive())
        };
        self.watchers.iter_mut().zip(keys).map(last_reply).collect()
    }
}
