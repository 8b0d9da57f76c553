//! Reads and deletes the entries of an outbox, and reads the templates that its installation has recorded.
//!
//! A transaction can commit a low id after higher ones were read, and two entries can have the same id.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;

use super::database::Database;
use super::dialect::Dialect;
use super::file::File;
use super::syntax::join;
use super::template::{Kind, Template, TemplateId};

pub(super) const BATCH_ENTRIES_MAX: usize = 1000;

/// Limits the memory of a batch. A longer name causes a reset.
const NAME_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) id: i64,
    /// Subscribers and restored databases repeat ids.
    created_us: i64,
}

pub(super) struct Entry {
    pub(super) identity: Identity,
    pub(super) template: TemplateId,
    /// `None` if it is too long.
    pub(super) name: Option<Vec<u8>>,
}

/// A condition for exactly some entries that were seen as committed.
pub(super) struct Seen(pub(super) String);

impl Seen {
    pub(super) fn of(dialect: &dyn Dialect, entries: &[&Entry]) -> Self {
        let identities = || entries.iter().map(|it| it.identity);
        let rows = Vec::from_iter(identities().map(|it| format!("{},{}", it.id, it.created_us)));
        Self(format!(
            "id IN ({}) AND {}",
            join(identities().map(|it| it.id), ","),
            dialect.is_among(&format!("id, {}", dialect.micros("created")), &rows)
        ))
    }
}

/// The ids that were in use at some moment.
pub(super) struct Horizon {
    /// It changes when the server starts.
    pub(super) server: String,
    pub(super) last_id: i64,
    /// The open transactions that may have such ids.
    pub(super) writers: BTreeSet<String>,
}

/// The templates that `install` has recorded.
#[derive(Default)]
pub(super) struct Recorded {
    pub(super) installed: BTreeSet<TemplateId>,
    /// Those of earlier files, whose entries may be pending.
    pub(super) retired: BTreeMap<TemplateId, Template>,
}

impl Recorded {
    /// A database that was loaded from a dump of the schema has triggers, but no record.
    pub(super) fn agrees_with(&self, file: &File) -> bool {
        self.installed.is_empty() || self.installed.iter().eq(file.templates().keys())
    }
}

/// A condition for the entries of these templates.
pub(super) fn of_templates(ids: impl IntoIterator<Item = TemplateId>) -> String {
    match &*join(ids.into_iter().map(|it| it.0), ",") {
        "" => "1 = 0".to_owned(),
        ids => format!("template IN ({ids})"),
    }
}

/// A condition for the entries with these sorted ids, as a binary search.
pub(super) fn of_ids(ranges: &[RangeInclusive<i64>]) -> String {
    match ranges.split_at(ranges.len() / 2) {
        (_, []) => "1 = 0".to_owned(),
        ([], [only]) => format!("id BETWEEN {} AND {}", only.start(), only.end()),
        (low, high) => {
            format!(
                "CASE WHEN id < {} THEN {} ELSE {} END",
                high[0].start(),
                of_ids(low),
                of_ids(high)
            )
        }
    }
}

impl Database {
    /// Returns the first entries after an id that do not meet a condition.
    pub(super) async fn entries_except(&self, skipped: &str, after: i64) -> Result<Vec<Entry>> {
        let sql = format!(
            "SELECT id, {}, template, CASE WHEN octet_length(name) <= {NAME_BYTES_MAX} THEN {} END \
             FROM {} WHERE id > {after} AND NOT ({skipped}) ORDER BY id LIMIT {BATCH_ENTRIES_MAX}",
            self.names.dialect.micros("created"),
            self.names.dialect.bytes("name"),
            self.names.entries,
        );
        let entries = self.fetch(&sql).await?.into_iter().map(|row| Entry {
            identity: Identity { id: row.integer(0), created_us: row.integer(1) },
            template: TemplateId(row.integer(2)),
            name: row.bytes(3).map(Vec::from),
        });
        Ok(entries.collect())
    }

    /// The id and the age of the first entry after an id, by the clock of the database.
    pub(super) async fn first_entry(&self, after: i64) -> Result<Option<(i64, Duration)>> {
        let dialect = self.names.dialect;
        let [now, created] = [dialect.now(), "created"].map(|it| dialect.micros(it));
        let sql = format!(
            "SELECT id, {now} - {created} FROM {} WHERE id > {after} ORDER BY id LIMIT 1",
            self.names.entries
        );
        let row = self.fetch_one(&sql).await?;
        let age = Duration::from_micros(row.integer(1).try_into().unwrap_or(0));
        Ok(row.optional_integer(0).map(|id| (id, age)))
    }

    pub(super) async fn lag(&self) -> Result<Duration> {
        Ok(self.explain(self.first_entry(0).await).await?.unwrap_or_default().1)
    }

    pub(super) async fn entries_count(&self) -> Result<i64> {
        Ok(self
            .fetch_one(&format!("SELECT count(*) FROM {}", self.names.entries))
            .await?
            .integer(0))
    }

    /// The first and the last id; `None` if the outbox is empty.
    pub(super) async fn ids(&self) -> Result<Option<RangeInclusive<i64>>> {
        let sql = format!(
            "SELECT (SELECT min(id) FROM {0}), (SELECT max(id) FROM {0})",
            self.names.entries
        );
        let row = self.fetch_one(&sql).await?;
        Ok(row.optional_integer(0).map(|first| first..=row.integer(1)))
    }

    pub(super) async fn recorded(&self) -> Result<Recorded> {
        let mut recorded = Recorded::default();
        for row in self
            .fetch(&format!("SELECT id, kind, pattern, is_retired FROM {}", self.names.templates))
            .await?
        {
            let id = TemplateId(row.integer(0));
            if row.integer(3) == 0 {
                recorded.installed.insert(id);
            } else if let Some(kind) = Kind::ALL.into_iter().find(|it| it.name() == row.text(1))
                && let Ok(template) = Template::parse("", kind, row.text(2))
            {
                recorded.retired.insert(id, Template { id, ..template });
            }
        }
        Ok(recorded)
    }
}
