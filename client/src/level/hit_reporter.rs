//! Reports the keys of near hits with `TOUCH`, so that the eviction policy of the servers counts them as uses.
//!
//! [`HitLog`] selects the keys. Reports have connections of their own, without tracking: a `TOUCH` that waits for a failed
//! leader must not delay the probes and reads behind it. They are neither redirected nor repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_near::HitLog;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Validator;
use crate::background::OwnedTask;
use crate::node_connection::{NodeConnection, RequestDeadline, SendOutcome};
use crate::{Cluster, Error, NodeAddr, Value};

/// In a cluster, each key costs a command: at most 5,120 per second.
const KEYS_COUNT_MAX: usize = 512;

/// The next report waits for the replies, so slow servers get fewer reports. But a failed one must not stop them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Pause after a server has refused the command or the login. Each refusal is counted in its `ACL LOG`.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10 * 60);

/// Implements [`ClusterLevel::record_hit`](super::ClusterLevel::record_hit) for servers with the Redis protocol. Sends
/// reports in the background until it is dropped.
#[derive(Debug)]
pub struct HitReporter {
    hits: Arc<Hits>,
    _task: OwnedTask,
}

#[derive(Debug)]
struct Hits {
    log: HitLog,
    round_started: Notify,
}

/// The connection for reports to one server.
struct Link {
    connection: NodeConnection,
    /// True if the server has accepted the last report. Otherwise one key is tried first, so a refusal counts only once.
    is_accepted: bool,
}

impl HitReporter {
    /// Starts to report to the servers of this cluster. `extend` may add keys to each report: those on which the reported
    /// entries depend.
    #[must_use]
    pub fn start(cluster: &Cluster, extend: impl Fn(&mut Vec<Bytes>) + Send + 'static) -> Self {
        let hits =
            Arc::new(Hits { log: HitLog::new(KEYS_COUNT_MAX), round_started: Notify::new() });
        let reported = Arc::clone(&hits);
        let servers = cluster.clone();
        // The function need not be `Sync`.
        let extend = Arc::new(Mutex::new(extend));
        let task = cluster.background().spawn_owned(move || {
            let extend = Arc::clone(&extend);
            send_reports(Arc::clone(&reported), servers.clone(), move |keys| extend.lock()(keys))
        });
        Self { hits, _task: task }
    }

    /// See [`ClusterLevel::record_hit`](super::ClusterLevel::record_hit).
    #[inline]
    pub fn record(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        if self.hits.log.record(validator, write_key) {
            self.hits.round_started.notify_one();
        }
    }
}

async fn send_reports(hits: Arc<Hits>, cluster: Cluster, extend: impl Fn(&mut Vec<Bytes>)) {
    let mut links = BTreeMap::new();
    loop {
        sleep(HitLog::REPORT_INTERVAL).await;
        let Some(mut keys) = hits.log.take(Bytes::copy_from_slice) else {
            hits.round_started.notified().await;
            continue;
        };
        extend(&mut keys);
        if let Err(error) = send_report(&cluster, &mut links, keys).await {
            tracing::warn!(%error, "near hits not reported; the server may evict their keys first");
            links.clear();
            sleep(REFUSAL_PAUSE).await;
        }
    }
}

/// # Errors
/// A server has refused the report. Other failures are ignored.
async fn send_report(
    cluster: &Cluster,
    links: &mut BTreeMap<NodeAddr, Link>,
    keys: Vec<Bytes>,
) -> Result<(), Error> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for key in keys {
        if let Some(leader) = cluster.leader_of(&key) {
            by_leader.entry(leader).or_default().push(key);
        }
    }
    let nodes = cluster.nodes();
    links.retain(|node, _| nodes.contains(node));
    for node in by_leader.keys() {
        let new = || Link { connection: cluster.untracked_connection(node), is_accepted: false };
        links.entry(node.clone()).or_insert_with(new);
    }
    // In a cluster, the keys of a command must be in one slot.
    let keys_per_command = if cluster.single_server().is_some() { KEYS_COUNT_MAX } else { 1 };
    let sent = links.iter_mut().filter_map(|(node, link)| {
        by_leader.get(node).map(|keys| link.send(keys, keys_per_command))
    });
    join_all(sent.collect::<Vec<_>>()).await.into_iter().collect()
}

impl Link {
    async fn send(&mut self, keys: &[Bytes], keys_per_command: usize) -> Result<(), Error> {
        let (trial, others) = keys.split_at(usize::from(!self.is_accepted));
        if !trial.is_empty() {
            self.is_accepted = self.touch(trial, 1).await?;
        }
        if self.is_accepted && !others.is_empty() {
            self.is_accepted = self.touch(others, keys_per_command).await?;
        }
        Ok(())
    }

    /// Returns true if the server has answered.
    async fn touch(&self, keys: &[Bytes], keys_per_command: usize) -> Result<bool, Error> {
        let mut pipeline = redis::Pipeline::new();
        for keys in keys.chunks(keys_per_command) {
            keys.iter().fold(pipeline.cmd("TOUCH"), |command, key| command.arg(&key[..]));
        }
        let sent =
            self.connection.send_all(&pipeline, RequestDeadline::from_timeout(TIMEOUT)).await;
        let refusal = match sent {
            SendOutcome::Answered(replies, _) => match replies.into_iter().find_map(refusal_in) {
                None => return Ok(true),
                refusal => refusal,
            },
            // A server that is starting refuses logins, too.
            SendOutcome::NotSent(_) => self.connection.login_refusal().filter(
                |error| matches!(error, Error::Refused { code, .. } if code == "WRONGPASS"),
            ),
            SendOutcome::InDoubt(_) => None,
        };
        refusal.map_or(Ok(false), Err)
    }
}

/// The error of a server that denies `TOUCH`, or does not know it.
fn refusal_in(reply: Value) -> Option<Error> {
    match reply {
        Value::Error(code, text) if code == "NOPERM" || code == "ERR" => {
            Some(Error::Refused { code, text })
        }
        _ => None,
    }
}
