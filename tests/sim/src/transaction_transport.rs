//! Connection and clock of a transaction client inside the simulation.

use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_chaos::resp::Value as Reply;
use scatterhoard_chaos::transactions::{Command, Transport};
use scatterhoard_resp::Value;
use tokio::time::timeout;

use super::client::{CONNECT_TIMEOUT, TIMEOUT};
use super::redis_connection::{RedisConnection, encode_command};
use super::{Cluster, Port};

pub(super) struct SimTransport {
    addrs: Vec<SocketAddr>,
    connection: Option<RedisConnection>,
}

impl SimTransport {
    /// Creates a transport to this port of all current nodes.
    pub(super) fn new(cluster: &Cluster, port: Port) -> Self {
        let addr = |node| SocketAddr::new(cluster.ip_of(node), port.number());
        Self { addrs: (1..=cluster.nodes_count()).map(addr).collect(), connection: None }
    }

    /// As [`Transport::exchange`], by a [late reader](super::late_reader::send). Also returns the result of that.
    pub(super) async fn exchange_late(
        &mut self,
        commands: &[Command],
        free_bytes: usize,
    ) -> Option<(Vec<Reply>, bool)> {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| encode_command(words)).collect();
        let connection = self.connection.as_mut()?;
        let exchange = async {
            let has_waited = connection.send_unread(&bytes, free_bytes).await.ok()?;
            let replies = connection.exchange(&[], commands.len()).await.ok()?;
            Some((replies.into_iter().map(convert).collect(), has_waited))
        };
        timeout(TIMEOUT, exchange).await.ok()?
    }
}

impl Transport for SimTransport {
    fn now(&self) -> Duration {
        turmoil::sim_elapsed().expect("a client runs on a simulated host")
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn connect(&mut self, node: usize) -> bool {
        let opened = RedisConnection::open(self.addrs[node % self.addrs.len()]);
        self.connection = timeout(CONNECT_TIMEOUT, opened).await.ok().and_then(Result::ok);
        self.connection.is_some()
    }

    async fn exchange(&mut self, commands: &[Command]) -> Option<Vec<Reply>> {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| encode_command(words)).collect();
        let replies = self.connection.as_mut()?.exchange(&bytes, commands.len());
        Some(timeout(TIMEOUT, replies).await.ok()?.ok()?.into_iter().map(convert).collect())
    }
}

fn convert(value: Value) -> Reply {
    match value {
        Value::Simple(text) => Reply::Simple(text),
        Value::Error(text) => Reply::Error(text),
        Value::Integer(number) => Reply::Integer(number),
        Value::Bulk(bytes) => Reply::bulk(bytes),
        Value::Null => Reply::Bulk(None),
        Value::Array(values) => Reply::Array(values.into_iter().map(convert).collect()),
        other => panic!("{other:?} is not a reply of RESP2"),
    }
}
