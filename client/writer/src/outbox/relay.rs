//! The relay: reads entries, invalidates them outside of any transaction, and then deletes exactly the acknowledged ones.
//!
//! Relays need no coordination, because an invalidation can be repeated.

mod batch;
mod checks;
mod events;
mod floor;
mod repeats;

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use scatterhoard_client::{Cluster, Value};
use scatterhoard_writes::PlainSql;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::batch::{Batch, names_by_template};
use self::checks::Probes;
use self::events::Events;
use self::floor::Floor;
use self::repeats::Repeats;
use super::database::Database;
use super::entries::{BATCH_ENTRIES_MAX, Entry, Recorded, Seen, of_ids, of_templates};
use super::file::File;
use super::health::{Health, Problem};
use super::invalidation::{self, explain};
use super::template::Kind;
use crate::args::DatabaseArgs;

/// Rejected: `NOTIFY`, which serializes commits, and does not pass a pooler.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const TEMPLATES_INTERVAL: Duration = Duration::from_secs(1);
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// A command is one log entry in each partition, and each of its tags can take milliseconds.
const TAGS_PER_COMMAND: usize = 8;

/// After this time, the remaining tags of a batch let newer keys pass.
const TAGS_DURATION_MAX: Duration = Duration::from_millis(100);

/// The pause between two counts of the backlog, as a multiple of their time.
const COUNT_PAUSE_FACTOR: u32 = 10;
const COUNT_PAUSE_MAX: Duration = Duration::from_secs(15);

pub(crate) struct Relay {
    /// Replaced after the outbox was installed in another schema.
    database: RefCell<Rc<Database>>,
    cluster: Cluster,
    /// Replaced after an edited file was installed.
    file: RefCell<Rc<File>>,
    events: RefCell<Events>,
    probes: Probes,
    floor: Floor,
    health: Health,
}

/// The state between two rounds. An absent time has passed.
#[derive(Default)]
struct Schedule {
    recorded: Recorded,
    templates_due: Option<Instant>,
    count_due: Option<Instant>,
    /// Tags and prefixes pause for as long as they have taken, so they get at most half of the replicas' time.
    tags_due: Option<Instant>,
    /// A full batch of tags or of failing keys may hide other keys. So the next round reads only keys, after this id.
    keys_after: Option<i64>,
    repeats: Repeats,
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_none_or(|it| it <= Instant::now())
}

impl Relay {
    /// It also starts on a read-only server, and then waits for the primary.
    pub(crate) async fn new(
        file: File,
        sql: PlainSql,
        args: &DatabaseArgs,
        cluster: Cluster,
    ) -> Result<Self> {
        let database = Database::new(sql, args, &file.name).await?;
        database.ensure_installed().await?;
        let lag = database.lag().await.context("cannot read the outbox")?;
        let health = Health::new(&file.name, lag);
        Ok(Self {
            database: RefCell::new(Rc::new(database.requiring_primary())),
            cluster,
            file: RefCell::new(Rc::new(file)),
            events: RefCell::default(),
            probes: Probes::default(),
            floor: Floor::default(),
            health,
        })
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    fn database(&self) -> Rc<Database> {
        Rc::clone(&self.database.borrow())
    }

    fn file(&self) -> Rc<File> {
        Rc::clone(&self.file.borrow())
    }

    /// Checks the triggers, so that the first answer of `/ready` is true, and takes the first stamps.
    pub(crate) async fn start(&self) {
        self.health.record(Problem::Inspection, self.check_triggers().await);
        self.health.record(Problem::Cluster, self.check_cluster().await);
        info!(outbox = self.file().name, "started");
    }

    /// Relays and checks. It can be cancelled at any time.
    pub(crate) async fn run(&self) -> Infallible {
        tokio::select! {
            never = self.forward() => never,
            never = self.watch_lag() => never,
            never = self.watch_cluster() => never,
            never = self.watch_triggers() => never,
            never = self.handle_events() => never,
        }
    }

    /// One more round, for the last writes of the workers in this process.
    pub(crate) async fn finish(&self) {
        let _the_rest_stays =
            timeout(FINISH_TIMEOUT, Box::pin(self.round(&mut Schedule::default()))).await;
        info!(outbox = self.file().name, "stopped");
    }

    pub(super) async fn forward(&self) -> Infallible {
        let mut schedule = Schedule::default();
        loop {
            let pause = self.round(&mut schedule).await.unwrap_or_else(|error| {
                self.health.record::<()>(Problem::Relay, Err(error));
                self.floor.clear();
                RETRY_PAUSE
            });
            sleep(pause).await;
        }
    }

    /// Reads a batch. `has_tags`: false for only keys.
    async fn read(
        &self,
        file: &File,
        schedule: &mut Schedule,
        has_tags: bool,
    ) -> Result<Vec<Entry>> {
        let after = schedule.keys_after.take().unwrap_or(0).max(self.floor.id());
        let own = file.templates();
        let newer = schedule.recorded.installed.iter().filter(|id| !own.contains_key(id));
        let known = own.values().map(|(_, it)| *it).chain(schedule.recorded.retired.values());
        let paused = known.filter(|it| !has_tags && it.kind != Kind::Key).map(|it| &it.id);
        let now = Instant::now();
        let waiting = of_ids(&schedule.repeats.waiting(now));
        let skipped = format!("{} OR {waiting}", of_templates(newer.chain(paused).copied()));
        let entries = self.database().entries_except(&skipped, after).await?;
        self.floor.record_seen(entries.last().map_or(0, |it| it.identity.id));
        if has_tags {
            let last_id = entries.get(BATCH_ENTRIES_MAX - 1).map_or(i64::MAX, |it| it.identity.id);
            schedule.repeats.forget_deleted(&entries, last_id, now);
        }
        // After the entries, so that it has the templates of each.
        if has_passed(schedule.templates_due)
            || entries.iter().any(|it| !own.contains_key(&it.template))
        {
            schedule.recorded = self.database().recorded().await?;
            schedule.templates_due = Some(Instant::now() + TEMPLATES_INTERVAL);
            self.reload(&schedule.recorded);
        }
        Ok(entries)
    }

    /// Relays one batch, and returns the pause before the next.
    async fn round(&self, schedule: &mut Schedule) -> Result<Duration> {
        let has_tags = schedule.keys_after.is_none() && has_passed(schedule.tags_due);
        let file = self.file();
        let entries = self.read(&file, schedule, has_tags).await?;
        let is_full = entries.len() == BATCH_ENTRIES_MAX;
        schedule.keys_after = (is_full && has_tags).then_some(0);
        if is_full && has_tags && has_passed(schedule.count_due) {
            // Also after a failure: during an outage of the cluster, each round would read the whole backlog.
            let started = Instant::now();
            let is_replaced = self.replace_backlog(&file, schedule).await;
            let pause = (started.elapsed() * COUNT_PAUSE_FACTOR).min(COUNT_PAUSE_MAX);
            schedule.count_due = Some(Instant::now() + pause);
            if is_replaced? {
                schedule.count_due = None;
                return Ok(Duration::ZERO);
            }
        }
        let mut batch = Batch::new(&entries, &file, &schedule.recorded);
        let keys = batch.names(Kind::Key);
        let mut result = self.invalidate(&mut batch, Kind::Key, &keys).await;
        if result.is_err() {
            schedule.keys_after = entries.last().filter(|_| is_full).map(|it| it.identity.id);
        } else if has_tags {
            let started = Instant::now();
            result = self.invalidate_tags(&mut batch).await;
            schedule.tags_due = result.is_ok().then(|| Instant::now() + started.elapsed());
        }
        let has_progressed = self.complete(&file, &batch, &mut schedule.repeats).await?;
        result?;
        // A round without tags does not show that they work again.
        if has_tags {
            self.health.record(Problem::Relay, Ok(()));
        }
        Ok(if is_full && has_progressed { Duration::ZERO } else { POLL_INTERVAL })
    }

    /// Deletes the entries that are done, and keeps those that need a second invalidation. Returns true if there were any.
    async fn complete(
        &self,
        file: &File,
        batch: &Batch<'_>,
        repeats: &mut Repeats,
    ) -> Result<bool> {
        let (mut done, first): (Vec<_>, Vec<_>) =
            batch.invalidated().into_iter().partition(|it| repeats.contains(it));
        let templates = file.templates();
        for (id, names) in names_by_template(&first) {
            if let Some((_, template)) = templates.get(&id).filter(|(_, it)| it.kind == Kind::Key) {
                self.health.record_keys(
                    template,
                    names.len(),
                    names.intersection(&batch.found).count(),
                );
            }
        }
        let mut has_kept = false;
        match file.repeat_after {
            Some(delay) => has_kept = repeats.add(&first, Instant::now() + delay),
            None => done.extend(first),
        }
        let deleted = [&done[..], &batch.discarded].concat();
        if !deleted.is_empty() {
            self.delete(&Seen::of(self.database().names.dialect, &deleted)).await?;
            self.health.record_relayed(done.len());
            self.health.record_discarded(batch.discarded.len());
        }
        Ok(has_kept || !deleted.is_empty())
    }

    /// Uses the file on the disk if that is the installed one. Otherwise the check of the triggers reports the difference.
    fn reload(&self, recorded: &Recorded) {
        let old = self.file();
        if !recorded.agrees_with(&old)
            && let Ok(new) = File::read(&old.path)
            && new.name == old.name
            && recorded.agrees_with(&new)
        {
            info!(outbox = new.name, "reloaded the edited file");
            self.file.replace(Rc::new(new));
        }
    }

    async fn invalidate<'a>(
        &self,
        batch: &mut Batch<'a>,
        kind: Kind,
        names: &[&'a [u8]],
    ) -> Result<()> {
        let results = invalidation::invalidate(&self.cluster, kind, names).await;
        let acknowledged = names.iter().zip(&results).filter(|(_, result)| result.is_ok());
        batch.acknowledged.extend(acknowledged.map(|(name, _)| (kind, *name)));
        if kind == Kind::Key {
            let found =
                names.iter().zip(&results).filter(|(_, it)| matches!(it, Ok(Value::Integer(1))));
            batch.found.extend(found.map(|(name, _)| *name));
        }
        results.into_iter().try_for_each(|it| it.map(drop)).map_err(explain)
    }

    /// Invalidates all prefixes, and the oldest tags.
    async fn invalidate_tags(&self, batch: &mut Batch<'_>) -> Result<()> {
        for prefix in batch.names(Kind::Prefix) {
            self.invalidate(batch, Kind::Prefix, &[prefix]).await?;
        }
        let started = Instant::now();
        for tags in batch.names(Kind::Tag).chunks(TAGS_PER_COMMAND) {
            self.invalidate(batch, Kind::Tag, tags).await?;
            // Without a finished entry, the next round would repeat the same tags.
            if started.elapsed() >= TAGS_DURATION_MAX && batch.is_oldest_done() {
                break;
            }
        }
        Ok(())
    }

    /// Returns true if the backlog was too large, and a reset has replaced the entries of one table.
    async fn replace_backlog(&self, file: &File, schedule: &mut Schedule) -> Result<bool> {
        let waiting = of_ids(&schedule.repeats.waiting(Instant::now()));
        let Some(rule) = self.database().overflowing_rule(file, &waiting).await? else {
            return Ok(false);
        };
        let pages = self.database().backlog(rule).await?;
        let started = Instant::now();
        invalidation::reset(&self.cluster, file, [rule].into_iter()).await?;
        let work = started.elapsed().saturating_sub(file.repeat_after.unwrap_or_default());
        schedule.tags_due = Some(Instant::now() + work);
        warn!(table = rule.name, "reset, because its backlog is too large");
        for page in &pages {
            self.delete(page).await?;
        }
        Ok(true)
    }

    async fn delete(&self, Seen(condition): &Seen) -> Result<()> {
        let started = Instant::now();
        let dialect = self.database().names.dialect;
        dialect
            .delete(&self.database(), condition)
            .await
            .context("cannot delete from the outbox")?;
        if let Some(pause) = dialect.pause_after(started.elapsed()) {
            sleep(pause.min(POLL_INTERVAL)).await;
        }
        Ok(())
    }
}
