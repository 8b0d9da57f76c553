//! The id above which a relay polls.
//!
//! While a snapshot is open, PostgreSQL keeps deleted entries, and a poll from the start would read them all. The floor passes
//! an id when its entry is gone, and all transactions that could still commit it have ended. That saves work, but nothing
//! relies on it: regular scans of the whole outbox find the ids of restarted sequences and of a publisher.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::has_passed;
use crate::outbox::database::Database;
use crate::outbox::entries::Horizon;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// Fewer deleted entries cost a poll nothing.
const RISE_MIN: i64 = 100;

#[derive(Default)]
pub(super) struct Floor {
    id: Cell<i64>,
    /// The highest id that was read. It replaces the sequence for a role that cannot read that.
    seen: Cell<i64>,
    /// The floor can rise to its last id when its writers have ended.
    awaited: Cell<Option<Horizon>>,
    scan_due: Cell<Option<Instant>>,
}

impl Floor {
    pub(super) fn id(&self) -> i64 {
        self.id.get()
    }

    pub(super) fn record_seen(&self, id: i64) {
        self.seen.set(self.seen.get().max(id));
    }

    /// The next connection may reach another server.
    pub(super) fn clear(&self) {
        self.id.set(0);
        self.seen.set(0);
        self.awaited.set(None);
    }

    /// Moves the floor, and returns the age of the first entry.
    pub(super) async fn advance(&self, database: &Database) -> Result<Duration> {
        let settled = self.settled_id(database).await;
        let is_scan = has_passed(self.scan_due.get());
        let first = database.first_entry(if is_scan { 0 } else { self.id() }).await?;
        if is_scan {
            self.scan_due.set(Some(Instant::now() + SCAN_INTERVAL));
        }
        match first {
            Some((id, _)) if id <= self.id() => self.clear(),
            Some((id, _)) => self.id.set(settled.min(id - 1)),
            None => self.id.set(settled),
        }
        Ok(first.unwrap_or_default().1)
    }

    /// An id up to which no open transaction has an entry. 0 if that is unknown, as for a role that may not read the locks.
    async fn settled_id(&self, database: &Database) -> i64 {
        let Ok(Some(now)) = database.names.dialect.horizon(database, self.seen.get()).await else {
            return 0;
        };
        let mut settled = self.id();
        let mut awaited = self.awaited.take();
        match &awaited {
            Some(old) if old.server != now.server || old.last_id > now.last_id => {
                self.clear();
                return 0;
            }
            Some(old) if !old.writers.is_disjoint(&now.writers) => {}
            Some(old) if old.last_id.saturating_sub(settled) >= RISE_MIN => {
                settled = old.last_id;
                awaited = Some(now);
            }
            Some(_) | None => awaited = Some(now),
        }
        self.awaited.set(awaited);
        settled
    }
}
