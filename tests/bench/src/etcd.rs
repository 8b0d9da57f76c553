//! Load generator for etcd: puts with its v3 API, one HTTP/2 connection per client.
//!
//! Encodes gRPC directly, without a code generator: a message is a length and two protobuf fields.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use scatterhoard_load::{Command, Keys, Load, Outcome, Pacing, StopWhen, Tally, Workload};
use tokio::net::TcpStream;
use tokio::task::LocalSet;
use tokio::time::timeout;

/// Timeout for an answer. A timeout aborts the run.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs a load of puts, with all clients connected to one member.
///
/// # Errors
/// If the command is not a set, the load is pipelined or paced, or a connection fails or times out. Error replies do
/// not abort the run: they are counted in the outcome.
pub(crate) fn run(load: &Load, address: SocketAddr) -> anyhow::Result<Outcome> {
    ensure!(load.workload.command == Command::Set, "the etcd load supports only SET");
    ensure!(load.pipeline == 1, "the etcd load does not support pipelining");
    ensure!(load.pacing == Pacing::ClosedLoop, "the etcd load supports only a closed loop");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run_clients(load, address))
}

/// State shared by the clients.
struct Shared {
    workload: Workload,
    keys: Keys,
    requests_left: u64,
    tally: Tally,
}

async fn run_clients(load: &Load, address: SocketAddr) -> anyhow::Result<Outcome> {
    let mut senders = Vec::new();
    for _ in 0..load.clients {
        senders.push(timeout(STALL_TIMEOUT, connect(address)).await.context("connecting")??);
    }
    let requests_left = match load.until {
        StopWhen::Requests(requests) => requests,
        StopWhen::Elapsed(_) => u64::MAX,
    };
    let keys = Keys::new(&load.workload);
    let shared = Rc::new(RefCell::new(Shared {
        workload: load.workload.clone(),
        keys,
        requests_left,
        tally: Tally::start(),
    }));
    let started = Instant::now();
    let deadline = match load.until {
        StopWhen::Requests(_) => None,
        StopWhen::Elapsed(time) => Some(started + time),
    };
    let value = Bytes::from(load.workload.value());
    let client = |sender| {
        let client = Client { sender, address, value: value.clone(), shared: shared.clone() };
        tokio::task::spawn_local(client.put_until(deadline))
    };
    let clients: Vec<_> = senders.into_iter().map(client).collect();
    for client in clients {
        client.await??;
    }
    Ok(shared.borrow().tally.outcome())
}

async fn connect(address: SocketAddr) -> anyhow::Result<SendRequest<Bytes>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    // Stops when the client drops the sender. A connection error is reported there as a failed request.
    tokio::task::spawn_local(connection);
    Ok(sender)
}

struct Client {
    sender: SendRequest<Bytes>,
    address: SocketAddr,
    value: Bytes,
    shared: Rc<RefCell<Shared>>,
}

impl Client {
    async fn put_until(mut self, deadline: Option<Instant>) -> anyhow::Result<()> {
        loop {
            let sent = Instant::now();
            let key = {
                let mut shared = self.shared.borrow_mut();
                if shared.requests_left == 0 || deadline.is_some_and(|deadline| sent >= deadline) {
                    return Ok(());
                }
                shared.requests_left -= 1;
                let number = shared.keys.next_key();
                shared.workload.key(number)
            };
            let message = put_request(&key, &self.value);
            let refusal =
                timeout(STALL_TIMEOUT, self.put(message)).await.context("request timed out")??;
            let mut shared = self.shared.borrow_mut();
            shared.tally.answered(1, sent.elapsed());
            if let Some(status) = refusal {
                shared.tally.refused(&format!("GRPC-{status}"));
            }
        }
    }

    /// Sends a put. Returns the gRPC status unless it is 0 ("ok").
    async fn put(&mut self, message: Bytes) -> anyhow::Result<Option<String>> {
        let request = Request::post(format!("http://{}/etcdserverpb.KV/Put", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let sender = &mut self.sender;
        std::future::poll_fn(|context| sender.poll_ready(context)).await?;
        let (response, mut body) = sender.send_request(request, false)?;
        body.send_data(message, true)?;
        let response = response.await?;
        ensure!(response.status() == 200, "HTTP status {}", response.status());
        if let Some(status) = grpc_status(response.headers()) {
            return Ok(error_status(status));
        }
        let mut body = response.into_body();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        let trailers = body.trailers().await?.context("response without trailers")?;
        Ok(error_status(grpc_status(&trailers).context("response without a gRPC status")?))
    }
}

fn grpc_status(headers: &HeaderMap) -> Option<&str> {
    headers.get("grpc-status")?.to_str().ok()
}

fn error_status(status: &str) -> Option<String> {
    (status != "0").then(|| status.to_owned())
}

/// Encodes a `PutRequest { key = 1, value = 2 }` (etcd `rpc.proto`) in a gRPC frame: uncompressed flag,
/// length, message.
fn put_request(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(key.len() + value.len() + 16);
    message.put_slice(&[0; 5]);
    put_field(&mut message, 1, key);
    put_field(&mut message, 2, value);
    let length = u32::try_from(message.len() - 5).expect("values are far below 4 GiB");
    message[1..5].copy_from_slice(&length.to_be_bytes());
    message.freeze()
}

/// Appends a length-delimited protobuf field.
fn put_field(message: &mut BytesMut, number: u8, bytes: &[u8]) {
    message.put_u8(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        message.put_u8((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    message.put_u8(length as u8);
    message.put_slice(bytes);
}

#[cfg(test)]
mod tests;
