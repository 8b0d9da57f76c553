//! Finds the nodes that gossip to the address of a node without a cluster: they expect a member there.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::seal::MAGIC;
use crate::{Datagrams, Network};

/// Time for reading the datagrams that have arrived.
const READ_TIME: Duration = Duration::from_millis(5);

/// Maximum number of datagrams that are read at once. One sender is enough to find a cluster.
const DATAGRAMS_COUNT_MAX: usize = 16;

/// The gossip port of a node that is not a member. Must be dropped before gossip starts.
pub struct GossipSenders(Box<dyn Datagrams>);

impl GossipSenders {
    /// Listens at the peer address.
    ///
    /// # Errors
    /// The port cannot be bound.
    pub async fn bind(net: &dyn Network, addr: SocketAddr) -> io::Result<Self> {
        net.bind_udp(addr).await.map(Self)
    }

    /// The peer addresses from which gossip of any release or cluster has come since the last call. They are not
    /// authenticated.
    pub async fn take(&self) -> BTreeSet<SocketAddr> {
        let (deadline, mut senders) = (Instant::now() + READ_TIME, BTreeSet::new());
        let mut start = [0; MAGIC.len()];
        for _ in 0..DATAGRAMS_COUNT_MAX {
            let Ok(Ok((length, from))) = timeout_at(deadline, self.0.recv_from(&mut start)).await
            else {
                break;
            };
            if length >= start.len() && start == MAGIC {
                senders.insert(SocketAddr::new(from.ip().to_canonical(), from.port()));
            }
        }
        senders
    }
}
