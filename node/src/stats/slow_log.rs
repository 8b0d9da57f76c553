//! The slow log: `SLOWLOG`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_store::UnixMillis;

#[derive(Default)]
pub(crate) struct SlowLog(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// Newest first.
    commands: VecDeque<SlowCommand>,
    next_id: u64,
}

/// A slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlowCommand {
    /// Ascending; assigned by the log.
    pub(crate) id: u64,
    pub(crate) at: UnixMillis,
    pub(crate) duration: Duration,
    /// See [`scatterhoard_command::slow_log_words`].
    pub(crate) words: Vec<Vec<u8>>,
    pub(crate) addr: SocketAddr,
    pub(crate) client_name: String,
}

impl SlowLog {
    /// Adds an entry, and removes the oldest ones beyond `count_max`.
    pub(crate) fn add(&self, entry: SlowCommand, count_max: usize) {
        let mut entries = self.0.lock();
        let id = entries.next_id;
        entries.next_id += 1;
        entries.commands.push_front(SlowCommand { id, ..entry });
        entries.commands.truncate(count_max);
    }

    /// Returns the newest entries, newest first.
    pub(crate) fn newest(&self, count: usize) -> Vec<SlowCommand> {
        self.0.lock().commands.iter().take(count).cloned().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.lock().commands.len()
    }

    /// Removes all entries. Ids continue.
    pub(crate) fn reset(&self) {
        self.0.lock().commands.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &'static str) -> SlowCommand {
        SlowCommand {
            id: 0,
            at: UnixMillis::new(1),
            duration: Duration::from_millis(20),
            words: vec![name.into()],
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            client_name: String::new(),
        }
    }

    #[test]
    fn the_newest_entries_are_kept_and_ids_continue() {
        let log = SlowLog::default();
        for name in ["get", "set", "keys"] {
            log.add(entry(name), 2);
        }
        let ids: Vec<_> = log.newest(10).iter().map(|it| (it.id, it.words.concat())).collect();
        assert_eq!(ids, [(2, b"keys".to_vec()), (1, b"set".to_vec())]);
        assert_eq!(log.newest(1).len(), 1);
        log.reset();
        assert_eq!(log.len(), 0);
        log.add(entry("get"), 2);
        assert_eq!(log.newest(1)[0].id, 3);
    }
}
