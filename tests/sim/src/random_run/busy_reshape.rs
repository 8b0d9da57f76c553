//! Writes without pauses during the first reshape of a random run with slow links. The other clients leave a partition
//! idle most of the time, so a seal would rarely meet entries in flight.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use scatterhoard_check::history::Action;

use super::{OBSERVERS_HOST, RandomRun};
use crate::{Port, Task};

/// A counter in the history, so that a write that is lost behind the seal is detected.
const KEY: &str = "busy";

/// Each has an entry in flight for only a part of its round trip.
const WRITERS_COUNT: usize = 12;

/// Enough for several reshapes. Usually the first one ends the writes.
const DURATION_MAX: Duration = Duration::from_secs(8);

impl RandomRun {
    /// Writes until a seal has waited for entries in flight. The reshapes have begun.
    pub(super) fn write_until_seal(&mut self) {
        let is_sharded = self.cluster.main_port() == Port::Cluster;
        if !is_sharded || !self.cluster.has_slow_links() || self.copies_count() == 1 {
            return;
        }
        let is_over = Rc::new(Cell::new(false));
        let writers = std::array::from_fn::<_, WRITERS_COUNT, _>(|number| {
            let port = if number % 4 == 0 { Port::AnyKey } else { Port::Cluster };
            let mut client = self.cluster.client(OBSERVERS_HOST, port);
            let is_over = Rc::clone(&is_over);
            self.cluster.spawn(OBSERVERS_HOST, async move {
                while !is_over.get() && client.execute(Action::incr(KEY, 1)).await.is_acked() {}
                client.execute(Action::get(KEY)).await
            })
        });
        let deadline = self.cluster.elapsed() + DURATION_MAX;
        self.cluster.wait_until("the writers have ended", |cluster| {
            is_over.set(cluster.counts().get("overlap: seals") > 0 || cluster.elapsed() > deadline);
            writers.iter().all(Task::is_done)
        });
    }
}
