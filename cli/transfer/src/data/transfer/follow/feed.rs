//! The changes of one primary. A thread receives them, so that they never pile up in the memory of the source.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;

use super::changes::Changes;
use super::replication::{Replication, creates_dump_file};
use super::tracking::{self, Tracking};
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::report::warn;
use crate::data::transfer::server_info::ServerInfo;

/// A feed that stays behind for this long has failed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

const CREATES_DUMP: &str =
    "it makes Redis 6 write a dump to its disk, which it loads after a restart";

/// The thread ends when this is dropped.
pub(super) struct Feed {
    inbox: Arc<Inbox>,
    /// The history that the offsets belong to. `None` with tracking.
    pub(super) replication_id: Option<String>,
}

#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    changes: Changes,
    /// The replication offset; with tracking, the number of round trips.
    position: u64,
    failure: Option<String>,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the changes up to a position.
    pub(super) fn advance(&self, position: u64, record: impl FnOnce(&mut Changes)) {
        let mut state = self.lock();
        record(&mut state.changes);
        state.position = position;
        self.changed.notify_one();
    }

    fn close(&self, reason: String) {
        self.lock().failure = Some(reason);
        self.changed.notify_one();
    }

    pub(super) fn check_open(&self) -> io::Result<()> {
        self.lock().failure.clone().map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }
}

impl Feed {
    /// The feed has all changes after the return of this call.
    pub(super) fn open(endpoint: &Endpoint, info: &ServerInfo) -> Result<Self, Failure> {
        let mut feed = Self { inbox: Arc::default(), replication_id: None };
        let replicate =
            || Replication::start(endpoint, &feed.inbox).map_err(|it| format!("{it:#}"));
        let replication = if info.requires_replicas() {
            Err("the import would count as a replica for min-replicas-to-write".to_owned())
        } else if !creates_dump_file(endpoint, info)? {
            replicate()
        } else if Tracking::start(endpoint, CREATES_DUMP).is_ok() {
            Err(CREATES_DUMP.to_owned())
        } else {
            warn(&format!(
                "{endpoint} refuses CLIENT TRACKING, so it is followed with PSYNC: {CREATES_DUMP}"
            ));
            replicate()
        };
        match replication {
            Ok(replication) => {
                feed.replication_id = Some(replication.id.clone());
                feed.spawn(endpoint, move |_| replication.run())?;
            }
            Err(reason) => {
                let tracking = Tracking::start(endpoint, &reason)?;
                warn(&format!("following {endpoint} with CLIENT TRACKING, not PSYNC: {reason}"));
                feed.spawn(endpoint, move |inbox| tracking.run(inbox))?;
            }
        }
        Ok(feed)
    }

    fn spawn(
        &self,
        endpoint: &Endpoint,
        receive: impl FnOnce(&Inbox) -> anyhow::Error + Send + 'static,
    ) -> anyhow::Result<()> {
        let (inbox, addr) = (Arc::clone(&self.inbox), endpoint.to_string());
        let run = move || inbox.close(format!("lost the changes of {addr}: {:#}", receive(&inbox)));
        thread::Builder::new().spawn(run).map(drop).context("cannot start a thread")
    }

    /// A position after all writes that the server had executed before this `INFO`.
    pub(super) fn position_after(&self, info: &ServerInfo) -> u64 {
        match self.replication_id {
            Some(_) => info.field("master_repl_offset").parse().unwrap_or(u64::MAX),
            None => self.inbox.lock().position + tracking::BARRIER_ROUND_TRIPS,
        }
    }

    /// Waits for a position, and removes all changes so far.
    pub(super) fn take(&self, position: u64) -> Result<Changes, String> {
        let is_behind = |it: &mut State| it.position < position && it.failure.is_none();
        let waited =
            self.inbox.changed.wait_timeout_while(self.inbox.lock(), CATCH_UP_TIMEOUT, is_behind);
        let (mut state, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        match &state.failure {
            Some(reason) => Err(reason.clone()),
            None if timeout.timed_out() => {
                Err("the changes of the source do not arrive".to_owned())
            }
            None => Ok(std::mem::take(&mut state.changes)),
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.inbox.close("the feed was closed".to_owned());
    }
}
