//! Replays a trace as an application would: `GET`, and `SET` after a miss.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use scatterhoard_connection::{Client, Pipeline, connect_tcp};
use scatterhoard_resp::Value;

use super::trace::Trace;
use crate::report::{Metric, Sample};

/// Servers record uses in whole seconds, so an entry has to stay for some of them.
pub(super) const REQUESTS_PER_SECOND: u32 = 3000;

pub(super) const VALUE_BYTES: usize = 4000;

const PIPELINE_REQUESTS_COUNT: usize = 20;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the hit ratio, the achieved rate, and the number of entries at the end. Fails after an error reply.
pub(super) fn replay(address: SocketAddr, trace: &Trace) -> anyhow::Result<Sample> {
    let socket = connect_tcp(address)?;
    let mut client = Client::new(socket, &address.to_string(), None, Some(REPLY_TIMEOUT))?;
    let (started, mut requests_count, mut misses_count) = (Instant::now(), 0, 0);
    for keys in trace.keys.chunks(PIPELINE_REQUESTS_COUNT) {
        let due = Duration::from_secs(requests_count) / REQUESTS_PER_SECOND;
        thread::sleep(due.saturating_sub(started.elapsed()));
        misses_count += request(keys, |pipeline| Ok(client.exchange(pipeline)?))?;
        requests_count += keys.len() as u64;
    }
    let seconds = started.elapsed().as_secs_f64();
    let entries_count = match client.call(&[b"DBSIZE"])? {
        Value::Integer(count) => count,
        other => bail!("unexpected reply to DBSIZE: {other:?}"),
    };
    Ok(Sample::from([
        (Metric::RequestsPerSecond, requests_count as f64 / seconds),
        (Metric::Entries, entries_count as f64),
        (Metric::HitPercent, 100.0 - 100.0 * misses_count as f64 / requests_count as f64),
    ]))
}

/// Reads the keys, and writes the missing ones. Returns the number of misses.
///
/// A repeated key is read again after the writes. So the server sees the same hits and misses as without pipelines.
fn request(
    keys: &[Vec<u8>],
    mut exchange: impl FnMut(&Pipeline) -> anyhow::Result<Vec<Value>>,
) -> anyhow::Result<usize> {
    let (mut distinct, mut repeated) = (Vec::new(), Vec::new());
    for key in keys {
        if distinct.contains(&key) { repeated.push(key) } else { distinct.push(key) }
    }
    let (mut reads, mut rest) = (Pipeline::default(), Pipeline::default());
    distinct.iter().for_each(|key| reads.push(&[b"GET", key]));
    let mut replies = exchange(&reads)?;
    for (key, _) in distinct.iter().zip(&replies).filter(|(_, reply)| **reply == Value::Null) {
        rest.push(&[b"SET", key, &[b'v'; VALUE_BYTES]]);
    }
    repeated.iter().for_each(|key| rest.push(&[b"GET", key]));
    if rest.commands_count() > 0 {
        replies.extend(exchange(&rest)?);
    }
    if let Some(error) = replies.iter().find(|reply| matches!(reply, Value::Error(_))) {
        bail!("a request was rejected: {error:?}");
    }
    Ok(replies.iter().filter(|reply| **reply == Value::Null).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_key_misses_once_and_an_error_reply_fails() {
        let run = |to_set: Value| {
            let value = || Value::Bulk(b"v".to_vec());
            let mut replies = [vec![Value::Null, value()], vec![to_set, value()]].into_iter();
            request(&[b"new", b"old", b"new"].map(Vec::from), |pipeline| {
                assert_eq!(pipeline.commands_count(), 2);
                Ok(replies.next().unwrap())
            })
        };
        assert_eq!(run(Value::Simple("OK".into())).unwrap(), 1);
        assert!(run(Value::Error("OOM".into())).is_err());
    }
}
