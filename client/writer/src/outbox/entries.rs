//! Reads and deletes the entries of an outbox, and reads the templates that its installation has recorded.
//!
//! There is no cursor: a transaction can commit a low id after higher ones were read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;

use super::database::Database;
use super::dialect::join;
use super::file::File;
use super::template::{Kind, Template, TemplateId};

pub(super) const BATCH_ENTRIES_MAX: usize = 1000;

/// Limits the memory of a batch. A longer name causes a reset.
const NAME_BYTES_MAX: usize = 16 << 10;

pub(super) struct Entry {
    pub(super) id: i64,
    created_ms: i64,
    pub(super) template: TemplateId,
    /// `None` if it is too long.
    pub(super) name: Option<Vec<u8>>,
}

/// Entries that were seen as committed.
pub(super) struct Seen {
    /// A condition for exactly their ids.
    pub(super) condition: String,
    /// The time of the newest. It protects later entries with the same ids, as a restored database creates them.
    pub(super) created_ms_max: i64,
}

impl Seen {
    pub(super) fn of(entries: &[&Entry]) -> Option<Self> {
        let created_ms_max = entries.iter().map(|it| it.created_ms).max()?;
        let condition = format!("id IN ({})", join(entries.iter().map(|it| it.id), ","));
        Some(Self { condition, created_ms_max })
    }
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

impl Database {
    /// Returns the first entries of all other templates after an id.
    pub(super) async fn entries_except(
        &self,
        skipped: Vec<TemplateId>,
        after: i64,
    ) -> Result<Vec<Entry>> {
        let sql = format!(
            "SELECT id, {}, template, CASE WHEN octet_length(name) <= {NAME_BYTES_MAX} THEN {} END \
             FROM {} WHERE id > {after} AND NOT {} ORDER BY id LIMIT {BATCH_ENTRIES_MAX}",
            self.names.dialect.millis("created"),
            self.names.dialect.bytes("name"),
            self.names.entries,
            of_templates(skipped)
        );
        let entries = self.fetch(&sql).await?.into_iter().map(|row| Entry {
            id: row.integer(0),
            created_ms: row.integer(1),
            template: TemplateId(row.integer(2)),
            name: row.bytes(3).map(Vec::from),
        });
        Ok(entries.collect())
    }

    pub(super) async fn delete(&self, Seen { condition, created_ms_max }: &Seen) -> Result<()> {
        let created_ms = self.names.dialect.millis("created");
        let entries = &self.names.entries;
        self.execute(&format!(
            "DELETE FROM {entries} WHERE {condition} AND {created_ms} <= {created_ms_max}"
        ))
        .await
    }

    /// The age of the first entry, by the clock of the database.
    pub(super) async fn lag(&self) -> Result<Duration> {
        let dialect = self.names.dialect;
        let [now, created] = [dialect.now(), "created"].map(|it| dialect.millis(it));
        let sql =
            format!("SELECT {now} - {created} FROM {} ORDER BY id LIMIT 1", self.names.entries);
        Ok(Duration::from_millis(self.fetch_one(&sql).await?.integer(0).try_into().unwrap_or(0)))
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
