//! Differential test: sends the same commands to a real `redis-server` and to a node, and compares the
//! replies byte for byte.
//!
//! `docs/use/redis-differences.md` lists the intended differences: [`Differences`] reads it, and has a rule for
//! each row. A difference that no rule allows is a failure, and so is an unused row.

mod conversation;
mod differences;

use std::net::SocketAddr;
use std::time::Instant;

pub use conversation::{Request, Script};
pub use differences::{Differences, Row};
pub use scatterhoard_launch::redis::RedisServer;

use super::Cluster;
use super::resp::Connection;
use conversation::Answer;
use differences::{AfterDifference, Exchange};

/// A `redis-server` and a node under comparison.
#[derive(Debug)]
pub struct Pair {
    redis: RedisServer,
    node: Cluster,
    differences: Differences,
}

/// An unintended difference.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch {
    /// The replies differ, and no row of the table allows it.
    #[error(
        "{request}\n    redis: {redis}\n    hoard: {hoard}\n    no row of docs/use/redis-differences.md allows this"
    )]
    Reply {
        /// The command.
        request: String,
        /// Reply of Redis.
        redis: String,
        /// Reply of the node.
        hoard: String,
    },
    /// One server sent more replies, or closed the connection earlier.
    #[error("after equal replies, redis continues with {redis}\n    and hoard with {hoard}")]
    Length {
        /// Further replies of Redis.
        redis: String,
        /// Further replies of the node.
        hoard: String,
    },
    /// Communication with one server failed.
    #[error("{server}: {error}")]
    Disconnected {
        /// Name of the server.
        server: &'static str,
        /// Cause.
        error: std::io::Error,
    },
}

impl Pair {
    /// Starts both servers, empty, with the same limit for values: 1 MiB.
    ///
    /// # Panics
    /// If one does not start.
    #[must_use]
    pub fn start() -> Self {
        Self {
            redis: RedisServer::start(),
            node: Cluster::with_flags(1, &["--max-value", "1mb"]),
            differences: Differences::read(),
        }
    }

    /// The table of intended differences.
    #[must_use]
    pub fn differences(&self) -> &Differences {
        &self.differences
    }

    /// Runs the script on both servers, each empty and on a new connection, and compares the replies. Returns
    /// the rows of the table that were needed.
    ///
    /// # Errors
    /// The first unintended difference.
    pub fn compare(&self, script: &Script) -> Result<Vec<&'static str>, Mismatch> {
        let began = Instant::now();
        let redis = self.run_script("redis", self.redis.addr(), script)?;
        let hoard = self.run_script("hoard", self.node.any_key_addrs()[0], script)?;
        let lasted = began.elapsed();
        let (answered, parts) = script.answered_requests();
        let mut needed = Vec::new();
        let compared_count = if parts { answered.len().min(redis.len()) } else { redis.len() };
        for (request, redis, hoard) in &pair_replies(&answered, &redis[..compared_count], &hoard) {
            if redis.bytes == hoard.bytes {
                continue;
            }
            let in_lua = request.words_in_lua();
            let exchange = Exchange {
                words: in_lua.unwrap_or(&request.words[..]),
                is_nested: in_lua.is_some() || redis.is_queued(),
                is_unsharded: script.is_unsharded(),
                redis,
                hoard,
                duration: lasted,
            };
            match self.differences.find_rule(&exchange) {
                Some((name, then)) => {
                    needed.push(name);
                    match then {
                        AfterDifference::Continue => {}
                        AfterDifference::Diverged => return Ok(needed),
                    }
                }
                None => {
                    return Err(Mismatch::Reply {
                        request: request.to_string(),
                        redis: redis.to_string(),
                        hoard: hoard.to_string(),
                    });
                }
            }
        }
        let rest = |answers: &[Answer]| {
            let shown = answers.iter().skip(redis.len().min(hoard.len())).take(3);
            shown.map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        if !parts && redis.len() != hoard.len() {
            return Err(Mismatch::Length { redis: rest(&redis), hoard: rest(&hoard) });
        }
        Ok(needed)
    }

    /// Runs the script on both servers, and returns the push messages of Redis and of the node.
    ///
    /// # Panics
    /// If a connection fails.
    #[must_use]
    pub fn pushes(&self, script: &Script) -> [Vec<String>; 2] {
        [("redis", self.redis.addr()), ("hoard", self.node.any_key_addrs()[0])].map(
            |(server, addr)| {
                let answers = self.run_script(server, addr, script).expect("the server answers");
                answers
                    .iter()
                    .filter(|it| it.bytes.starts_with(b">"))
                    .map(ToString::to_string)
                    .collect()
            },
        )
    }

    fn run_script(
        &self,
        server: &'static str,
        addr: SocketAddr,
        script: &Script,
    ) -> Result<Vec<Answer>, Mismatch> {
        let answers = flush_all(addr).and_then(|()| conversation::run_script(addr, script));
        answers.map_err(|error| Mismatch::Disconnected { server, error })
    }
}

/// Pairs each request with both replies. The result of a transaction is split into the replies to its commands.
fn pair_replies(
    requests: &[&Request],
    redis: &[Answer],
    hoard: &[Answer],
) -> Vec<(Request, Answer, Answer)> {
    let (mut paired, mut queued) = (Vec::new(), Vec::<Request>::new());
    for (number, (redis, hoard)) in redis.iter().zip(hoard).enumerate() {
        // If a reply has no matching request, as after a protocol error, no row allows a difference.
        let request = requests.get(number).copied().cloned().unwrap_or_default();
        if redis.is_queued() {
            queued.push(request.clone());
        }
        if request.is_command("exec") {
            let (redis, hoard) = (redis.elements(), hoard.elements());
            if !redis.is_empty() && redis.len() == hoard.len() {
                let executed = queued.split_off(queued.len() - redis.len());
                let replies = executed.into_iter().zip(redis).zip(hoard);
                paired.extend(replies.map(|((request, redis), hoard)| (request, redis, hoard)));
                continue;
            }
        }
        paired.push((request, redis.clone(), hoard.clone()));
    }
    paired
}

fn flush_all(addr: SocketAddr) -> std::io::Result<()> {
    Connection::open(addr, conversation::TIMEOUT)?.call(&[b"FLUSHALL"]).map(drop)
}
