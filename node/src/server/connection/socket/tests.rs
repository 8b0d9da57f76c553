//! Clients that read slowly or not at all, in paused time.

use std::net::SocketAddr;

use scatterhoard_ring::NodeId;
use tokio::io::DuplexStream;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::origin::Origin;
use crate::server::clients::Clients;

const WINDOW_BYTES: usize = 4096;
const REPLY_BYTES: usize = 10 * WINDOW_BYTES;

/// Starts to send a reply. Returns the client's end of the connection.
fn send_reply(auth_state: AuthState) -> (DuplexStream, JoinHandle<io::Result<ClientSocket>>) {
    let clients = Clients::new(NodeId::new(1), 1, CancellationToken::new());
    let addr = SocketAddr::from(([127, 0, 0, 1], 1));
    let client = clients.admit(addr, addr, Origin::AnyKey, false).expect("it is the first");
    let (own, other) = tokio::io::duplex(WINDOW_BYTES);
    let mut socket = ClientSocket::new(Box::new(own), &clients.buffers, &client);
    let sending = async move {
        socket.send_rest(vec![0; REPLY_BYTES], 0, Until::Sent, auth_state).await?;
        Ok(socket)
    };
    (other, tokio::spawn(sending))
}

#[tokio::test(start_paused = true)]
async fn a_client_that_sends_or_reads_slowly_does_not_time_out() {
    let (mut client, sending) = send_reply(AuthState::Authenticated);
    for byte in b"slow" {
        sleep(STALL_TIMEOUT / 2).await;
        client.write_u8(*byte).await.unwrap();
    }
    client.shutdown().await.unwrap();
    for _ in 0..REPLY_BYTES / WINDOW_BYTES {
        sleep(STALL_TIMEOUT / 2).await;
        client.read_exact(&mut [0; WINDOW_BYTES]).await.unwrap();
    }
    let (mut socket, mut requests) = (sending.await.unwrap().unwrap(), Vec::new());
    while socket.read(&mut requests).await.unwrap() > 0 {}
    assert_eq!(requests, b"slow");
}

#[tokio::test(start_paused = true)]
async fn a_client_without_progress_times_out() {
    let (_client, sending) = send_reply(AuthState::Authenticated);
    assert!(sending.await.unwrap().is_err_and(|error| error.kind() == ErrorKind::TimedOut));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_queued_for_a_client_without_the_password() {
    let (mut client, _sending) = send_reply(AuthState::Unauthenticated);
    assert!(client.write_all(&[0; WINDOW_BYTES + 1]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_sends_faster_than_it_reads_is_slowed_down() {
    let (client, _sending) = send_reply(AuthState::Authenticated);
    let (mut input, mut output) = tokio::io::split(client);
    let requests = vec![0; READING_QUEUES_BYTES_MAX + (1 << 20)];
    let mut writing = pin!(output.write_all(&requests));
    for _ in 0..5 {
        assert!(timeout(READING_TIME / 2, &mut writing).await.is_err());
        input.read_u8().await.unwrap();
    }
    writing.await.expect("it no longer reads, so it may send everything");
}
