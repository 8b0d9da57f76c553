//! Decides when the entries of a log are written and synced. No I/O, and no clock.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode;

use crate::copy::open_file::Thread;

/// In the mode `snapshot`: the pause after a write to the file. No commit waits for the next one.
const WRITE_PAUSE: Duration = Duration::from_millis(10);
/// The interval between syncs that nobody waits for. In the mode `everysec`, the rest of the promised time is for the disk.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// The sync of the entries that are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syncing {
    Now,
    Later(Thread),
}

/// The facts about a file whose last entries are written, but not synced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsynced {
    /// The time since the last sync began.
    pub(super) since_sync: Duration,
    /// True if somebody waits until entries are synced.
    pub(super) is_wanted: bool,
    /// True if the sync would delay those of other files, were it to get more bytes.
    pub(super) is_large: bool,
}

/// The start of the next sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextSync {
    Now,
    After(Duration),
}

/// Only the single member of a cluster may write on its event loop: a write that hangs there delays no heartbeat.
pub(super) fn syncing(mode: PersistenceMode, is_alone: bool) -> Syncing {
    match mode {
        PersistenceMode::Always => Syncing::Now,
        _ if is_alone => Syncing::Later(Thread::Any),
        _ => Syncing::Later(Thread::OfDisk),
    }
}

pub(super) fn next_sync(Unsynced { since_sync, is_wanted, is_large }: Unsynced) -> NextSync {
    match SYNC_INTERVAL.saturating_sub(since_sync) {
        rest if rest.is_zero() || is_wanted || is_large => NextSync::Now,
        rest => NextSync::After(rest),
    }
}

/// The time for which further entries are collected. There is none if a commit or a save waits for them.
pub(super) fn pause_after_write(mode: PersistenceMode, is_wanted: bool) -> Option<Duration> {
    (!is_wanted && !mode.has_log()).then_some(WRITE_PAUSE)
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};

    use super::*;

    #[test]
    fn each_mode_has_its_sync_and_its_pause() {
        let beside_writes = [Syncing::Later(Thread::OfDisk), Syncing::Later(Thread::Any)];
        for (mode, in_cluster_and_alone, pause) in [
            (Always, [Syncing::Now; 2], None),
            (EverySecond, beside_writes, None),
            (Snapshot, beside_writes, Some(WRITE_PAUSE)),
        ] {
            assert_eq!([false, true].map(|it| syncing(mode, it)), in_cluster_and_alone, "{mode}");
            assert_eq!(
                [false, true].map(|it| pause_after_write(mode, it)),
                [pause, None],
                "{mode}"
            );
        }
    }

    #[test]
    fn a_sync_waits_for_its_interval_unless_it_is_wanted_or_large() {
        let ms = Duration::from_millis;
        for (since_sync, is_wanted, is_large, expected) in [
            (ms(0), false, false, NextSync::After(ms(500))),
            (ms(499), false, false, NextSync::After(ms(1))),
            (ms(500), false, false, NextSync::Now),
            (ms(9000), false, false, NextSync::Now),
            (ms(0), true, false, NextSync::Now),
            (ms(0), false, true, NextSync::Now),
            (ms(0), true, true, NextSync::Now),
        ] {
            let file = Unsynced { since_sync, is_wanted, is_large };
            assert_eq!(next_sync(file), expected, "{file:?}");
        }
    }
}
