//! Checks that a pipeline on the any-key port keeps its order between partitions.
//!
//! A producer pipelines the data of a job and then its announcement, with keys of different slots. A worker at another node
//! polls for the announcement, and then reads the data. If that is missing, and appears afterwards, the announcement has
//! overtaken it. Evictions and crashes cannot cause that, because each key is written only once.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::client::{CONNECT_TIMEOUT, TIMEOUT};
use crate::resp::{Connection, Value, encode_command};

/// Number of jobs on one pair of connections.
const JOBS_PER_CONNECTION: u32 = 50;

/// Maximum number of reads of one announcement. It may never come.
const POLLS_COUNT_MAX: u32 = 200;

/// Maximum pause between two jobs.
const PAUSE_MS_MAX: u64 = 50;

/// TTL of the keys, so that they do not fill the memory.
const TTL_SECS: &[u8] = b"20";

/// Result of [`run`].
#[derive(Debug, Default)]
pub(crate) struct JobOrder {
    /// Number of jobs whose announcement a worker has seen.
    pub(crate) checked_count: u64,
    /// Number of those that were announced before their data existed.
    overtaken_count: u64,
}

impl JobOrder {
    /// Explanation of a violation, if there is one.
    pub(crate) fn violation(&self) -> Option<String> {
        let Self { checked_count, overtaken_count } = self;
        (*overtaken_count > 0).then(|| {
            format!(
                "out of order: {overtaken_count} of {checked_count} jobs were announced before their data existed"
            )
        })
    }

    fn check_job(
        &mut self,
        number: u64,
        producer: &mut Connection,
        worker: &mut Connection,
    ) -> io::Result<()> {
        let [data, announcement] = ["job", "announced"].map(|it| format!("{it}:{number}"));
        let set = |key: &String| encode_command(&[b"SET", key.as_bytes(), b"1", b"EX", TTL_SECS]);
        let mut exists = |key: &String| worker.call(&[b"EXISTS", key.as_bytes()]);
        producer.send_raw(&[set(&data), set(&announcement)].concat())?;
        let mut is_announced = Value::Integer(0);
        for _ in 0..POLLS_COUNT_MAX {
            is_announced = exists(&announcement)?;
            if is_announced != Value::Integer(0) {
                break;
            }
        }
        let first_read = exists(&data)?;
        // A write with an unknown outcome may be late.
        let [stored, _] = [producer.receive()?, producer.receive()?];
        if stored == Value::ok() && is_announced == Value::Integer(1) {
            self.checked_count += 1;
            let is_late = first_read == Value::Integer(0) && exists(&data)? == Value::Integer(1);
            self.overtaken_count += u64::from(is_late);
        }
        Ok(())
    }
}

/// Sends jobs to these any-key ports until `stop` is set.
pub(crate) fn run(seed: u64, addrs: &[SocketAddr], stop: &AtomicBool) -> JobOrder {
    let (mut rng, mut result) = (StdRng::seed_from_u64(seed), JobOrder::default());
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let mut connect = || {
            let addr = *addrs.choose(&mut rng).expect("there is a node");
            Connection::open_with_timeouts(addr, CONNECT_TIMEOUT, TIMEOUT)
        };
        let mut pair = connect().and_then(|producer| Ok((producer, connect()?)));
        for _ in 0..JOBS_PER_CONNECTION {
            thread::sleep(Duration::from_millis(rng.random_range(1..=PAUSE_MS_MAX)));
            let Ok((producer, worker)) = &mut pair else { break };
            number += 1;
            if stop.load(Ordering::Relaxed) || result.check_job(number, producer, worker).is_err() {
                break;
            }
        }
    }
    result
}
