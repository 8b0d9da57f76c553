//! Compares stamps, and resets the tables of their events, or warns.
//!
//! Unless `reset_after` is empty, the stamps are also stored in the cluster, after their resets. So an event is noticed although no relay
//! was running. Rejected: storing them in the database, where a relay may only read and delete.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use anyhow::Result;
use scatterhoard_client::Error;
use tokio::time::sleep;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use super::{RETRY_PAUSE, Relay};
use crate::outbox::file::{File, Rule};
use crate::outbox::health::Problem;
use crate::outbox::invalidation;
use crate::outbox::stamp::{Cause, Stamp};
use crate::outbox::syntax::join;

#[derive(Default)]
pub(super) struct Events {
    /// The last text of each stamp, by its key.
    stamps: BTreeMap<String, String>,
    /// Those that were changed since the last reset began.
    unsaved: BTreeMap<String, String>,
    /// By the name of a rule.
    pending: BTreeMap<String, BTreeSet<Cause>>,
}

impl Relay {
    /// An edited rule has other keys, and its installation has reset it.
    fn key_of(&self, file: &File, stamp: &Stamp<'_>) -> String {
        let ids = stamp.rule.into_iter().flat_map(Rule::all_templates).map(|it| it.id.0);
        let hash = xxh3_64((join(ids, " ") + &self.database().names.schema).as_bytes());
        format!("scatterhoard:outbox:{}:{}:{hash:016x}", file.name, stamp.cause.name())
    }

    pub(super) async fn observe(&self, file: &File, stamp: Stamp<'_>) -> Result<()> {
        let key = self.key_of(file, &stamp);
        let mut last = self.events.borrow().stamps.get(&key).cloned();
        if last.is_none() && !file.reset_after.is_empty() {
            last = self.stored(file, &key, stamp.cause).await?;
        }
        let mut events = self.events.borrow_mut();
        if last.as_ref() != Some(&stamp.text) {
            if stamp.shows_event(last.as_deref()) {
                for rule in stamp.rule.map_or(&file.rules[..], std::slice::from_ref) {
                    events.pending.entry(rule.name.clone()).or_default().insert(stamp.cause);
                }
            }
            events.unsaved.insert(key.clone(), stamp.text.clone());
        }
        events.stamps.insert(key, stamp.text);
        Ok(())
    }

    /// The stamp of a recovery may be among its lost writes, so a missing one counts as empty. But a relay that cannot store
    /// stamps would then reset at each start.
    async fn stored(&self, file: &File, key: &str, cause: Cause) -> Result<Option<String>> {
        let read = async {
            let stored = self.cluster.get(key).await?;
            if stored.is_none() && cause == Cause::Recovery && cause.resets(file) {
                return self.cluster.set(key, "").await.map(|()| Some(String::new()));
            }
            Ok(stored.map(|it| String::from_utf8_lossy(&it).into_owned()))
        };
        self.unless_refused(read.await)
    }

    /// A relay works without stored stamps.
    fn unless_refused<T: Default>(&self, result: Result<T, Error>) -> Result<T> {
        if let Err(Error::Refused { code, .. }) = &result {
            self.health.warn(&format!(
                "the cluster refuses the keys scatterhoard:outbox:* ({code}), so events are missed while no relay \
                 runs; the user needs +get +set"
            ));
            return Ok(T::default());
        }
        Ok(result?)
    }

    pub(super) async fn handle_events(&self) -> Infallible {
        loop {
            let mut pending = std::mem::take(&mut self.events.borrow_mut().pending);
            let unsaved = std::mem::take(&mut self.events.borrow_mut().unsaved);
            while self
                .health
                .record(Problem::Reset, self.handle(&mut pending, &unsaved).await)
                .is_none()
            {
                sleep(RETRY_PAUSE).await;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn handle(
        &self,
        pending: &mut BTreeMap<String, BTreeSet<Cause>>,
        unsaved: &BTreeMap<String, String>,
    ) -> Result<()> {
        let file = self.file();
        let resets = |causes: &BTreeSet<Cause>| causes.iter().any(|it| it.resets(&file));
        let rules = file.rules.iter().filter(|it| pending.get(&it.name).is_some_and(resets));
        invalidation::reset(&self.cluster, &file, rules).await?;
        for (table, causes) in std::mem::take(pending) {
            for &cause in &causes {
                if resets(&causes) {
                    self.health.record_reset(cause);
                    warn!(table, "reset, because {}", cause.text());
                } else {
                    self.health.record_omitted_reset(cause);
                    warn!(
                        table,
                        "cached values may be old, because {}; run `outbox reset`, and consider {:?} in reset_after",
                        cause.text(),
                        cause.name()
                    );
                }
            }
        }
        for (key, text) in unsaved.iter().filter(|_| !file.reset_after.is_empty()) {
            self.unless_refused(self.cluster.set(key, text).await)?;
        }
        Ok(())
    }
}
