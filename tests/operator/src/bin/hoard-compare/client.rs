//! Requests to a node, each on a new connection and with a limit on its whole time.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use scatterhoard_resp::{Args, Encoder, Protocol, ReplyLimits, Value};

pub(crate) fn http(to: SocketAddr, request: &str, timeout: Duration) -> Option<(u16, String)> {
    let request = format!("{request} HTTP/1.0\r\nHost: {to}\r\nX-Hoard: 1\r\n\r\n");
    let response = String::from_utf8(exchange(to, request.as_bytes(), timeout, |_| false)?).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

pub(crate) fn call(to: SocketAddr, commands: &[String], timeout: Duration) -> Option<Vec<String>> {
    let mut request = Vec::new();
    for command in commands {
        let words = Vec::from_iter(command.split(' ').map(str::as_bytes));
        Encoder::new(&mut request, Protocol::Resp2).request(Args::from(&words));
    }
    let response = exchange(to, &request, timeout, |it| decode(it, commands.len()).is_some())?;
    decode(&response, commands.len())
}

/// Reads until the response is complete, or the node closes the connection.
fn exchange(
    to: SocketAddr,
    request: &[u8],
    timeout: Duration,
    is_complete: impl Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let started_at = Instant::now();
    let mut stream = TcpStream::connect_timeout(&to, timeout).ok()?;
    stream.write_all(request).ok()?;
    let mut response = Vec::new();
    let mut buffer = [0; 16 << 10];
    while !is_complete(&response) {
        stream.set_read_timeout(Some(timeout.checked_sub(started_at.elapsed())?)).ok()?;
        match stream.read(&mut buffer).ok()? {
            0 => break,
            length => response.extend(&buffer[..length]),
        }
    }
    Some(response)
}

fn decode(mut bytes: &[u8], replies_count: usize) -> Option<Vec<String>> {
    let mut texts = Vec::new();
    for _ in 0..replies_count {
        let (reply, length) = Value::decode(bytes, ReplyLimits::default()).ok()??;
        texts.extend(strings(reply));
        bytes = &bytes[length..];
    }
    Some(texts)
}

fn strings(value: Value) -> Vec<String> {
    match value {
        Value::Array(values) => values.into_iter().flat_map(strings).collect(),
        Value::Simple(text) => vec![text],
        Value::Error(text) => vec![format!("-{text}")],
        Value::Bulk(bytes) => vec![String::from_utf8_lossy(&bytes).into_owned()],
        other => vec![format!("{other:?}")],
    }
}
