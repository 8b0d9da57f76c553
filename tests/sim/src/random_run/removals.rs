//! The keys that eviction and flushes may have removed. The checkers permit only these losses, so every workload can run in
//! a full cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scatterhoard_check::history::{Action, Operation, Outcome};
use scatterhoard_node::DatabaseSet;

use super::{RandomRun, sharding};

/// The command that the clients of a run send now and then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flush {
    /// `FLUSHDB` of database 0.
    Database,
    /// `FLUSHALL`.
    All,
}

impl Flush {
    pub(super) const fn command(self) -> &'static str {
        match self {
            Self::Database => "FLUSHDB",
            Self::All => "FLUSHALL",
        }
    }
}

/// The removals of a run so far.
pub(super) struct Removals {
    /// The times at which a leader has selected each key. Empty unless the policy may evict keys without a deadline.
    evictions: BTreeMap<Vec<u8>, Vec<Duration>>,
    /// The databases in which no eviction excuses a loss.
    protected: DatabaseSet,
    /// The command, and when it was first sent.
    flush: Option<(Flush, Duration)>,
}

impl RandomRun {
    pub(super) fn removals(&self) -> Removals {
        let workloads = self.plan.workloads;
        let evictions = workloads.load.evicts_all().then(|| self.cluster.evictions());
        let first = self.cluster.history().into_iter().find(is_flush);
        let flush = workloads.flush.zip(first.map(|it| Duration::from_nanos(it.invoked)));
        Removals {
            evictions: evictions.unwrap_or_default(),
            protected: self.plan.config.noeviction_databases,
            flush,
        }
    }
}

impl Removals {
    /// The earliest time at which a key without a deadline may have been removed.
    pub(super) fn first(&self, database: u8, key: &str) -> Option<Duration> {
        let flush = self.flush.filter(|(flush, _)| *flush == Flush::All || database == 0);
        let evictions = self
            .evictions
            .get(key.as_bytes())
            .filter(|_| !self.protected.contains(database))
            .into_iter()
            .flatten();
        evictions.copied().chain(flush.map(|(_, at)| at)).min()
    }

    /// Repeats each flush for all keys of a history, and adds each eviction as a removal in doubt.
    pub(super) fn add_to(&self, history: &mut Vec<Operation>) {
        let flushes = Vec::from_iter(history.extract_if(.., |it| is_flush(it)));
        let keys = BTreeSet::from_iter(history.iter().flat_map(|it| it.action.keys()).cloned());
        for key in keys {
            let action = || Action::flush(key.clone());
            let is_in_0 = !sharding::KEYS.iter().any(|it| key == it.as_bytes());
            if is_in_0 || matches!(self.flush, Some((Flush::All, _))) {
                history
                    .extend(flushes.iter().map(|it| Operation { action: action(), ..it.clone() }));
            }
            for at in self.evictions.get(&key[..]).into_iter().flatten() {
                let invoked = at.as_nanos() as u64;
                history.push(Operation {
                    client: 0,
                    action: action(),
                    invoked,
                    outcome: Outcome::Unknown,
                });
            }
        }
    }
}

const fn is_flush(operation: &Operation) -> bool {
    matches!(operation.action, Action::Flush { .. })
}
