//! A temporary Redis server, and commands that bypass the level.

use scatterhoard_client::{Cluster, Command, Value};
use scatterhoard_launch::redis::RedisServer;

pub(crate) struct Server {
    pub(crate) redis: RedisServer,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self { redis: RedisServer::with_flags(&[]) }
    }

    pub(crate) fn address(&self) -> String {
        self.redis.addr().to_string()
    }

    /// A client that does not use cache levels.
    pub(crate) async fn foreigner(&self) -> Cluster {
        Cluster::connect([self.address()]).await.expect("the server answers")
    }

    pub(crate) async fn run(&self, words: &[&str]) -> Value {
        let (name, rest) = words.split_first().expect("a command has a name");
        let command = rest.iter().fold(Command::write(name), Command::arg);
        self.foreigner().await.run(command).await.expect("it is done")
    }

    /// Number of calls of a command.
    pub(crate) async fn calls(&self, command: &str) -> u64 {
        let stats = match self.run(&["INFO", "commandstats"]).await {
            Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::Text(text) => text,
            other => panic!("unexpected reply to INFO: {other:?}"),
        };
        let of = format!("cmdstat_{command}:calls=");
        let line = stats.lines().find_map(|line| line.strip_prefix(&of));
        let digits = line.and_then(|line| line.split(',').next());
        digits.map_or(0, |digits| digits.parse().expect("a number"))
    }
}

/// Starts a cluster of three servers that share the slots.
pub(crate) fn cluster() -> [Server; 3] {
    RedisServer::cluster().map(|redis| Server { redis })
}
