//! Finds the entries that a reset should replace, with bounded memory.

use std::collections::BTreeMap;

use anyhow::Result;

use super::database::Database;
use super::entries::{Seen, of_templates};
use super::file::{File, Rule};
use super::syntax::join;
use super::template::{Kind, TemplateId};

/// Above these numbers in a statement or backlog, single entries would delay all others for seconds.
pub(super) const KEYS_COUNT_MAX: i64 = 100_000;
pub(super) const TAGS_COUNT_MAX: i64 = 1000;

/// Repeated tags are cheap, but not free. Counting ends above this number of entries.
const ENTRIES_COUNT_MAX: i64 = 400_000;

/// Entries in one deletion, during which the writers of SQLite wait.
const PAGE_ENTRIES_MAX: i64 = 10_000;

/// Memory for the ids of one reset. A page without gaps needs only its first and last id.
const IDS_BYTES_MAX: usize = 4 << 20;

impl Database {
    /// If the backlog exceeds a limit, returns the rule with the largest share of it. `skipped`: a condition.
    pub(super) async fn overflowing_rule<'a>(
        &self,
        file: &'a File,
        skipped: &str,
    ) -> Result<Option<&'a Rule>> {
        let templates = file.templates();
        let tags = templates.values().filter(|(_, it)| it.kind == Kind::Tag && !it.is_constant());
        let sql = format!(
            "SELECT template, count(*), count(DISTINCT tag) FROM (SELECT template, CASE WHEN {} THEN name END AS tag \
             FROM {} WHERE {} AND NOT ({skipped}) ORDER BY id LIMIT {}) AS entries GROUP BY template",
            of_templates(tags.map(|(_, it)| it.id)),
            self.names.entries,
            of_templates(templates.keys().copied()),
            ENTRIES_COUNT_MAX + 1
        );
        let [mut keys, mut tags, mut entries]: [BTreeMap<&str, i64>; 3] = Default::default();
        for row in self.fetch(&sql).await? {
            let Some((rule, template)) = templates.get(&TemplateId(row.integer(0))) else {
                continue;
            };
            *entries.entry(&rule.name).or_default() += row.integer(1);
            match template.kind {
                Kind::Key => *keys.entry(&rule.name).or_default() += row.integer(1),
                // One reset is cheaper than one for each batch.
                Kind::Prefix => *tags.entry(&rule.name).or_default() += row.integer(1),
                Kind::Tag => *tags.entry(&rule.name).or_default() += row.integer(2),
            }
        }
        let limits = [(keys, KEYS_COUNT_MAX), (tags, TAGS_COUNT_MAX), (entries, ENTRIES_COUNT_MAX)];
        let exceeded = limits.iter().find(|(counts, limit)| counts.values().sum::<i64>() > *limit);
        Ok(exceeded
            .and_then(|(counts, _)| file.rules.iter().max_by_key(|it| counts.get(&*it.name))))
    }

    /// Returns the committed entries of a rule, in pages. A reset that starts afterwards covers them.
    pub(super) async fn backlog(&self, rule: &Rule) -> Result<Vec<Seen>> {
        let entries = &self.names.entries;
        let of_rule = of_templates(rule.all_templates().map(|it| it.id));
        let created_us = self.names.dialect.micros("created");
        let mut pages = Vec::new();
        let mut bytes = 0;
        let mut next = i64::MIN + 1;
        while bytes < IDS_BYTES_MAX {
            let sql = format!(
                "SELECT min(id), max(id), count(*), count(DISTINCT id), max({created_us}) \
                 FROM (SELECT id, created FROM {entries} WHERE id >= {next} ORDER BY id LIMIT {PAGE_ENTRIES_MAX}) AS page"
            );
            let page = self.fetch_one(&sql).await?;
            let [first, last, count, ids_count, newest_us] =
                [0, 1, 2, 3, 4].map(|at| page.integer(at));
            let mut condition = format!("id BETWEEN {first} AND {last} AND {of_rule}");
            // A gap may be the entry of an open transaction.
            if last.abs_diff(first) >= ids_count.unsigned_abs() {
                let ids = self
                    .fetch(&format!(
                        "SELECT id FROM {entries} WHERE {condition} LIMIT {PAGE_ENTRIES_MAX}"
                    ))
                    .await?;
                condition = match ids.is_empty() {
                    true => "1 = 0".to_owned(),
                    false => format!("id IN ({})", join(ids.iter().map(|it| it.integer(0)), ",")),
                };
            }
            bytes += 2 * condition.len();
            // Other entries may get the same ids: newer ones in a restored database, and older ones from a publisher.
            condition += &format!(" AND {created_us} <= {newest_us}");
            let counting = format!("SELECT count(*) FROM {entries} WHERE {condition}");
            let seen_count = self.fetch_one(&counting).await?.integer(0);
            pages.push(Seen(format!("{condition} AND ({counting}) <= {seen_count}")));
            if count < PAGE_ENTRIES_MAX {
                break;
            }
            next = last.saturating_add(1);
        }
        Ok(pages)
    }
}
