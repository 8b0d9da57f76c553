//! The time from a start with data until its keys are first served. Health checks take `PONG` for its end, so `PING` gets
//! `-LOADING` until then, and `INFO` has `loading:1`. Other commands are not affected, and no later outage counts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::GroupId;
use tokio::time::Instant;

use crate::admin::context::AdminContext;
use crate::partition::persistence;

/// Time for which a node that serves some keys waits for partitions that it does not load. They may never return, and
/// clients that wait for the end of the loading would use none of the others.
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(10);

/// Time for the other leaders to get the map that ends a hold of writes.
const MAP_DELAY: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The partitions that have a leader.
#[derive(Clone, Copy, Debug)]
enum Served {
    /// None, or one is missing whose data this node has yet to get.
    TooFew,
    /// All but some that depend only on other nodes.
    Own,
    /// All, but some reject writes until they have their replicas again.
    Held,
    All,
}

pub(super) struct Startup {
    is_over: AtomicBool,
    own_served_at: Mutex<Option<Instant>>,
    held_at: Mutex<Option<Instant>>,
}

impl Startup {
    pub(super) fn new(has_data: bool) -> Self {
        Self {
            is_over: AtomicBool::new(!has_data),
            own_served_at: Mutex::default(),
            held_at: Mutex::default(),
        }
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn observe(&self, served: Served, now: Instant) {
        if matches!(served, Served::Held) {
            *self.held_at.lock() = Some(now);
        }
        let is_over = match served {
            Served::TooFew => false,
            Served::Own | Served::Held => {
                now - *self.own_served_at.lock().get_or_insert(now) >= OTHERS_WAIT_MAX
            }
            Served::All => self.held_at.lock().is_none_or(|at| now >= at + MAP_DELAY),
        };
        self.is_over.fetch_or(is_over, Ordering::Relaxed);
    }
}

/// Ends the start if the keys are served now.
pub(super) fn observe(core: &AdminContext) {
    if !core.startup.is_over() {
        core.startup.observe(served(core), Instant::now());
    }
}

/// Returns true if this node has started with data, and has not served the keys yet.
pub(crate) fn is_loading(core: &AdminContext) -> bool {
    observe(core);
    !core.startup.is_over()
}

/// Waits for the end of the start. Unlike `PING`, a node without data waits for the leaders, too.
pub(crate) async fn wait_until_serving(core: &AdminContext) {
    let startup = Startup::new(true);
    loop {
        startup.observe(served(core), Instant::now());
        if !is_loading(core) && startup.is_over() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn served(core: &AdminContext) -> Served {
    let (shared, routes) = (&core.shared, core.partitions.routing.load());
    let Some(map) = routes.cluster_map().filter(|_| shared.is_admitted()) else {
        return Served::TooFew;
    };
    let is_reachable = |node| node == shared.node || !shared.peers.is_unresponsive(node);
    let is_served = |id| routes.server_of(id).is_some_and(is_reachable);
    let is_held = |id| {
        map.holds_writes(GroupId::Partition(id))
            || routes.led(id).is_some_and(|it| it.group.lacks_voters())
    };
    let open = || map.partitions.iter().filter(|(_, it)| it.is_open).map(|(&id, _)| id);
    if !open().any(is_served) || persistence::is_loading(&core.partitions, |_| true) {
        Served::TooFew
    } else if open().all(is_served) {
        if open().any(is_held) { Served::Held } else { Served::All }
    } else {
        Served::Own
    }
}

#[cfg(test)]
mod tests {
    use super::Served::{All, Held, Own, TooFew};
    use super::*;

    #[test]
    fn a_start_ends_once_and_waits_a_limited_time_for_other_nodes() {
        let limit = OTHERS_WAIT_MAX.as_secs();
        for (has_data, observations, is_over) in [
            (false, &[(TooFew, 0)][..], true),
            (true, &[(TooFew, 0), (TooFew, 3600)], false),
            (true, &[(TooFew, 0), (All, 1), (TooFew, 2)], true),
            (true, &[(TooFew, 0), (Own, 60), (Own, 59 + limit)], false),
            (true, &[(Own, 60), (Own, 60 + limit)], true),
            (true, &[(Held, 0), (All, 0)], false),
            (true, &[(Held, 0), (All, 1)], true),
            (true, &[(Held, 0), (Held, limit)], true),
            (true, &[(Own, 0), (TooFew, limit)], false),
        ] {
            let (startup, start) = (Startup::new(has_data), Instant::now());
            for &(served, secs) in observations {
                startup.observe(served, start + Duration::from_secs(secs));
            }
            assert_eq!(startup.is_over(), is_over, "{observations:?}");
        }
    }
}
