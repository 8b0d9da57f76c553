//! Outage detection: decides when retries are in vain. Time is an argument.
//!
//! An outage begins when no node has been reachable for a second, or when the nodes have served no request for longer than
//! any election takes. A partition that fails alone is no outage, as long as requests to others succeed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time without any reachable node. A proxy or a network can recover within it.
const UNREACHABLE_MAX: Duration = Duration::from_secs(1);

/// Time in which nodes answer, but serve nothing. A new leader is elected within it.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(10);

/// The behaviour of a request during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InOutage {
    /// It is retried until its deadline.
    Wait,
    Fail,
}

#[derive(Debug, Default)]
pub(super) struct Outage {
    /// True while there is a state, so that a successful request takes no lock.
    is_suspected: AtomicBool,
    state: Mutex<Option<Suspicion>>,
}

#[derive(Debug)]
struct Suspicion {
    outage_at: Instant,
    /// The error of the last search for a node, if it has found none.
    unreachable: Option<String>,
}

impl Outage {
    pub(super) fn has_begun(&self, now: Instant) -> bool {
        self.is_suspected.load(Ordering::Relaxed)
            && self.state.lock().as_ref().is_some_and(|it| now >= it.outage_at)
    }

    /// Returns the reason if even one attempt is in vain. The search for a node ends that.
    pub(super) fn unreachable(&self, now: Instant) -> Option<String> {
        self.has_begun(now).then(|| self.state.lock().as_ref()?.unreachable.clone())?
    }

    /// A request was executed.
    pub(super) fn record_answer(&self) {
        if self.is_suspected.load(Ordering::Relaxed) {
            self.end_if(|_| true);
        }
    }

    /// An attempt that began at this time has failed.
    pub(super) fn record_failure(&self, began_at: Instant) {
        self.suspect(began_at + UNAVAILABLE_MAX, None);
    }

    /// The search for a node has found none.
    pub(super) fn record_unreachable(&self, now: Instant, reason: String) {
        self.suspect(now + UNREACHABLE_MAX, Some(reason));
    }

    /// The first search for a node has found none.
    pub(super) fn begin(&self, now: Instant, reason: String) {
        self.suspect(now, Some(reason));
    }

    /// A node has answered the search. That does not prove that it serves requests.
    pub(super) fn record_reachable(&self) {
        self.end_if(|it| it.unreachable.is_some());
    }

    fn suspect(&self, outage_at: Instant, unreachable: Option<String>) {
        let mut state = self.state.lock();
        let suspicion = state.get_or_insert(Suspicion { outage_at, unreachable: None });
        suspicion.outage_at = suspicion.outage_at.min(outage_at);
        suspicion.unreachable = unreachable.or(suspicion.unreachable.take());
        self.is_suspected.store(true, Ordering::Relaxed);
    }

    fn end_if(&self, has_ended: impl FnOnce(&mut Suspicion) -> bool) {
        let mut state = self.state.lock();
        state.take_if(has_ended);
        self.is_suspected.store(state.is_some(), Ordering::Relaxed);
    }
}
