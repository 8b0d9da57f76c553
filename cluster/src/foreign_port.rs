//! Recognizes ports that are not peer ports, such as a client port that was given as the address of a peer.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::Network;
use crate::handshake::MAGIC;

/// Timeout of a probe. A suspended peer takes all of it.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A complete request for Redis servers, and an invalid one for HTTP servers and peers.
const REQUEST: &[u8] = b"PING\r\n\r\n";

/// Describes a port that did not answer a handshake, if it is not a peer port. A Redis server takes a hello for the
/// start of a line, and waits for its end.
pub async fn probe_port(net: &dyn Network, addr: SocketAddr) -> Option<&'static str> {
    let exchange = async {
        let mut stream = net.connect(addr).await?;
        stream.write_all(REQUEST).await?;
        stream.flush().await?;
        let mut start = [0; MAGIC.len()];
        stream.read_exact(&mut start).await?;
        Ok::<_, std::io::Error>(start)
    };
    let start = timeout(TIMEOUT, exchange).await.ok()?.ok()?;
    (start != MAGIC).then(|| describe(&start))
}

/// Describes the other end of a connection by its first bytes, which are not those of a peer.
pub(crate) fn describe(start: &[u8]) -> &'static str {
    match start {
        [b'+' | b'-', ..] => {
            "not a Scatterhoard peer, but a port for Redis clients; the default peer port is 16379"
        }
        [b'H', b'T', b'T', b'P', ..] => {
            "not a Scatterhoard peer, but an HTTP port; the default peer port is 16379"
        }
        _ => "not a Scatterhoard peer",
    }
}
