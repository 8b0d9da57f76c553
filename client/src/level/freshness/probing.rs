//! Freshness probes: sent to every node, but only while cached values are in use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::{FreshnessMap, SentProbe};
use crate::background::OwnedTask;
use crate::tracking::Reply;
use crate::{Clock, Cluster, Command, Error, NodeAddr};

/// Probes are repeated while cached values are used at least this often. A rarer use causes only one for each node: asking
/// the cluster for the value costs less than keeping it fresh.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of probes to each node per staleness bound.
const PROBES_PER_BOUND: u32 = 4;

/// Timeout for the answer to a probe, after which the connection is closed: this multiple of the staleness
/// bound, but at least `PROBE_TIMEOUT_MIN`.
const PROBE_TIMEOUT_FACTOR: u32 = 10;
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Flag that cached values are in use. Set by readers, checked by the prober.
#[derive(Debug, Default)]
pub(super) struct Activity {
    used: AtomicBool,
    wakes: Notify,
}

impl Activity {
    /// Records the use of a cached value. Runs on every hit: usually one atomic load.
    pub(super) fn record_use(&self) {
        if !self.used.load(Ordering::Relaxed) && !self.used.swap(true, Ordering::Relaxed) {
            self.wakes.notify_one();
        }
    }

    /// Waits until a cached value is used.
    async fn wait_for_use(&self) {
        while !self.used.load(Ordering::Relaxed) {
            self.wakes.notified().await;
        }
    }

    /// Returns true if a cached value was used since the last call.
    fn take_use(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed)
    }
}

/// The recent use of cached values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Idle,
    Once,
    Steady,
}

/// Activates the probes when it is dropped.
struct ActivateOnDrop<'a>(&'a Activity);

impl Drop for ActivateOnDrop<'_> {
    fn drop(&mut self) {
        self.0.record_use();
    }
}

/// Answer to a probe.
#[derive(Clone, Debug)]
pub struct ProbeReply {
    /// The probe.
    pub probe: SentProbe,
    /// The answer.
    pub reply: Reply,
}

/// Sends probes in the background until it is dropped.
#[derive(Debug)]
pub struct ProbeTask {
    _task: OwnedTask,
}

impl FreshnessMap {
    /// Sends a probe to every node, and waits for the answers: they find the connections to track. Then sends
    /// probes in the background while cached values are in use, four times per staleness bound, and at most
    /// one at a time to each node.
    ///
    /// `probe` sends one probe with [`Self::send_probe`], and processes the answer.
    pub async fn start_probing<P>(
        self: &Arc<Self>,
        cluster: &Cluster,
        probe: impl Fn(NodeAddr) -> P + Send + Sync + 'static,
    ) -> ProbeTask
    where
        P: Future<Output = ()> + Send + 'static,
    {
        join_all(cluster.nodes().into_iter().map(&probe)).await;
        let freshness = Arc::clone(self);
        let probed = cluster.clone();
        let probe = Arc::new(probe);
        let task = cluster.background().spawn_owned(move || {
            let (freshness, probed, probe) =
                (Arc::clone(&freshness), probed.clone(), Arc::clone(&probe));
            async move { freshness.probe_while_used(&probed, |node| probe(node)).await }
        });
        ProbeTask { _task: task }
    }

    /// Sends this command to a node as a probe: a command that the node answers after all earlier invalidations.
    /// Returns `None` if there is no answer. If the node does not answer in time, its connection is closed.
    pub async fn send_probe(
        &self,
        cluster: &Cluster,
        node: &NodeAddr,
        command: &Command,
    ) -> Option<ProbeReply> {
        let connection_id = self.connection_to(node);
        // Must precede the request: the proof counts from this time.
        let probe = self.probe_sent(Clock::new().now());
        match (cluster.run_on_node(node, command, self.probe_deadline()).await, connection_id) {
            (Ok(reply), _) => Some(ProbeReply { probe, reply }),
            (Err(Error::InDoubt(_)), Some(connection_id)) => {
                cluster.close_connection(node, connection_id);
                None
            }
            (Err(_), _) => None,
        }
    }

    /// Runs a request, and activates the probes if its caller stops waiting. Otherwise nothing would close a silent
    /// connection whose callers all give up before their deadlines.
    pub(in crate::level) async fn probe_if_cancelled<T>(
        &self,
        request: impl Future<Output = T>,
    ) -> T {
        let guard = ActivateOnDrop(&self.activity);
        let result = request.await;
        std::mem::forget(guard);
        result
    }

    /// Deadline for the answer to a probe that is sent now.
    pub(in crate::level) fn probe_deadline(&self) -> Instant {
        Instant::now() + (self.staleness_max * PROBE_TIMEOUT_FACTOR).max(PROBE_TIMEOUT_MIN)
    }

    async fn probe_while_used<P>(&self, cluster: &Cluster, probe: impl Fn(NodeAddr) -> P)
    where
        P: Future<Output = ()>,
    {
        let mut in_flight = FuturesUnordered::new();
        let mut probed_nodes = BTreeSet::new();
        let (mut usage, mut idle_check_at) = (Usage::Idle, Instant::now());
        loop {
            tokio::select! {
                biased;
                () = sleep_until(idle_check_at), if usage != Usage::Idle => {
                    usage = if self.activity.take_use() { Usage::Steady } else { Usage::Idle };
                    idle_check_at += IDLE_TIMEOUT;
                }
                () = self.activity.wait_for_use(), if usage != Usage::Steady => {
                    self.activity.take_use();
                    usage = if usage == Usage::Idle { Usage::Once } else { Usage::Steady };
                    idle_check_at = Instant::now() + IDLE_TIMEOUT;
                }
                Some(node) = in_flight.next() => {
                    probed_nodes.remove(&node);
                    if usage == Usage::Once {
                        continue;
                    }
                }
            }
            for node in cluster.nodes() {
                if usage != Usage::Idle && probed_nodes.insert(node.clone()) {
                    let next_at = Instant::now() + self.staleness_max / PROBES_PER_BOUND;
                    let answered = probe(node.clone());
                    in_flight.push(async move {
                        answered.await;
                        sleep_until(next_at).await;
                        node
                    });
                }
            }
        }
    }
}
