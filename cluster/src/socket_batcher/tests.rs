use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::{Listener, Network, SystemNet};

struct Fixture {
    batcher: SocketBatcher<u8>,
    listener: Box<dyn Listener>,
    /// Number of bytes that the owner has seen.
    seen_bytes: Arc<AtomicUsize>,
}

async fn fixture() -> Fixture {
    let seen_bytes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&seen_bytes);
    let on_received = move |received: &mut dyn Iterator<Item = (&u8, &[u8])>| {
        for (owner, bytes) in received {
            assert!(bytes.iter().all(|byte| byte >> 1 == *owner));
            counter.fetch_add(bytes.len(), Ordering::Relaxed);
        }
    };
    let runtime = (Handle::current(), &Tasks::default());
    let batcher = SocketBatcher::start(runtime, CancellationToken::new(), on_received);
    let listener = SystemNet.bind_tcp(([127, 0, 0, 1], 0).into()).await.expect("a free port");
    Fixture { batcher, listener, seen_bytes }
}

impl Fixture {
    /// Returns the ends of the client and of the server.
    async fn connect(&mut self, owner: u8) -> (BoxStream, BoxStream) {
        let address = self.listener.local_addr().expect("it is bound");
        let client = SystemNet.connect(address).await.expect("it listens");
        let accepted = self.listener.accept_client(&|| std::time::Duration::ZERO).await;
        (client, self.batcher.adopt(accepted.expect("a client").0, owner).expect("a runtime"))
    }
}

/// Bytes that name their owner, in an order that does not repeat.
fn message(owner: u8, length: usize) -> Vec<u8> {
    (0..length).map(|at| owner << 1 | (at.count_ones() % 2) as u8).collect()
}

async fn echo(mut server: BoxStream) -> io::Result<()> {
    let mut buffer = [0; 3000];
    loop {
        match server.read(&mut buffer).await? {
            0 => return server.shutdown().await,
            count => server.write_all(&buffer[..count]).await?,
        }
    }
}

#[tokio::test]
async fn each_of_many_clients_gets_its_own_bytes_back_in_order() {
    let mut fixture = fixture().await;
    let mut clients = Vec::new();
    for owner in 0..100 {
        let (mut client, server) = fixture.connect(owner).await;
        tokio::spawn(echo(server));
        clients.push(async move {
            for length in [1, 100, TRANSFER_BYTES_MAX, TRANSFER_BYTES_MAX + 1, 40_000, 5] {
                let (sent, mut received) = (message(owner, length), vec![0; length]);
                client.write_all(&sent).await.unwrap();
                client.read_exact(&mut received).await.unwrap();
                assert!(sent == received);
            }
        });
    }
    join_all(clients).await;
    assert!(fixture.seen_bytes.load(Ordering::Relaxed) > 0);
}

#[tokio::test]
async fn clients_that_read_late_stop_their_writers_and_lose_nothing() {
    let mut fixture = fixture().await;
    let mut ends = Vec::new();
    for owner in 0..3 {
        ends.push((owner, fixture.connect(owner).await));
    }
    join_all(ends.into_iter().map(|(owner, (mut client, mut server))| async move {
        let (part, mut count) = (message(owner, 5000), 0);
        let mut sent = Vec::new();
        // Ends when the buffers of the kernel and of the socket are full.
        while let Poll::Ready(written) = futures_util::poll!(pin!(server.write(&part))) {
            sent.extend_from_slice(&part[..written.unwrap()]);
            tokio::task::yield_now().await;
            count += 1;
            assert!(count < 100_000, "the writer is never stopped");
        }
        let mut received = Vec::new();
        let (closed, read) = tokio::join!(server.shutdown(), client.read_to_end(&mut received));
        closed.and(read).unwrap();
        assert!(sent == received);
    }))
    .await;
}

#[tokio::test]
async fn a_dropped_stream_sends_its_last_bytes() {
    let mut fixture = fixture().await;
    let (mut client, mut server) = fixture.connect(0).await;
    server.write_all(b"bye").await.unwrap();
    drop(server);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"bye");
}

#[tokio::test]
async fn closed_and_reset_connections_end_their_sessions() {
    let mut fixture = fixture().await;
    let (mut clients, mut sessions) = (Vec::new(), Vec::new());
    for owner in 0..10 {
        let (mut client, server) = fixture.connect(owner).await;
        sessions.push(tokio::spawn(echo(server)));
        // A client that closes with an unread byte resets its connection.
        client.write_all(&message(owner, 1 + usize::from(owner % 2))).await.unwrap();
        client.read_u8().await.unwrap();
        clients.push(client);
    }
    drop(clients);
    let results = join_all(sessions).await;
    assert!(results.into_iter().step_by(2).all(|result| result.unwrap().is_ok()));
}

#[tokio::test]
async fn a_writer_that_tries_again_sees_a_little_progress_of_its_client() {
    let mut fixture = fixture().await;
    let (mut client, mut server) = fixture.connect(0).await;
    let (mut bytes, pause) = (vec![0; 400_000], std::time::Duration::from_millis(250));
    while let Ok(written) = tokio::time::timeout(pause, server.write(&bytes)).await {
        written.unwrap();
    }
    // One large read would make the kernel grow the client's buffer.
    for piece in bytes.chunks_mut(8000) {
        client.read_exact(piece).await.unwrap();
        tokio::time::sleep(pause / 50).await;
    }
    for _ in 0..40 {
        if tokio::time::timeout(pause, server.write(&bytes)).await.is_ok() {
            return;
        }
    }
    panic!("the socket still seems full");
}
