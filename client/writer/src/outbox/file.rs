//! The file of an outbox, and the checks that need no database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use super::stamp::Cause;
use super::template::{Kind, Template, TemplateId, parse_name, split_unquoted};

/// The names of the triggers contain it, and PostgreSQL truncates them at 63 bytes.
const NAME_BYTES_MAX: usize = 24;

/// A function of PostgreSQL has at most this number of arguments.
const TEMPLATES_COUNT_MAX: usize = 100;

/// A loader can read the old row after its invalidation: from a replica, or in a transaction with `REPEATABLE READ`, which is the
/// default of MySQL. This covers the usual lag, and the usual request.
const REPEAT_AFTER_MS_DEFAULT: u64 = 2000;

/// Entries stay in the outbox for this delay, and must not reach the age at which it counts as failed.
const REPEAT_AFTER_MS_MAX: u64 = 30_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileText {
    name: String,
    reset_after: Option<BTreeSet<Cause>>,
    repeat_after_ms: Option<u64>,
    tables: BTreeMap<String, RuleText>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "keys, tags and reset")]
struct RuleText {
    keys: BTreeSet<String>,
    tags: BTreeSet<String>,
    reset: ResetText,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "prefixes and tags")]
struct ResetText {
    prefixes: BTreeSet<String>,
    tags: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct File {
    pub(super) path: PathBuf,
    pub(super) name: String,
    pub(super) reset_after: BTreeSet<Cause>,
    /// The delay of the second invalidation, if there is one.
    pub(super) repeat_after: Option<Duration>,
    pub(super) rules: Vec<Rule>,
}

/// The section of one table.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    /// As in the file.
    pub(super) name: String,
    pub(super) schema: Option<String>,
    pub(super) table: String,
    /// The keys and tags of a row.
    pub(super) templates: Vec<Template>,
    /// Constants that cover all rows, ordered by kind. They include the constant templates.
    pub(super) reset: Vec<Template>,
}

impl File {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Self::parse(path).with_context(|| path.display().to_string())
    }

    fn parse(path: &Path) -> Result<Self> {
        let FileText { name, reset_after, repeat_after_ms, tables } =
            toml::from_str(&fs::read_to_string(path)?)?;
        let is_plain = name.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'));
        ensure!(
            is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()),
            "the name {name:?} must have 1 to {NAME_BYTES_MAX} lower-case letters, digits, _ or -"
        );
        ensure!(!tables.is_empty(), "it has no section like [tables.posts]");
        let repeat_after_ms = repeat_after_ms.unwrap_or(REPEAT_AFTER_MS_DEFAULT);
        ensure!(
            repeat_after_ms <= REPEAT_AFTER_MS_MAX,
            "repeat_after_ms must be at most {REPEAT_AFTER_MS_MAX}"
        );
        let repeat_after = (repeat_after_ms > 0).then(|| Duration::from_millis(repeat_after_ms));
        let rules = tables
            .iter()
            .map(|(name, text)| Rule::parse(name, text).with_context(|| format!("table {name}")));
        Ok(Self {
            path: path.to_owned(),
            name,
            reset_after: reset_after
                .unwrap_or([Cause::Columns, Cause::Failover, Cause::Recovery].into()),
            repeat_after,
            rules: rules.collect::<Result<_>>()?,
        })
    }

    pub(super) fn templates(&self) -> BTreeMap<TemplateId, (&Rule, &Template)> {
        let all = self
            .rules
            .iter()
            .flat_map(|rule| rule.all_templates().map(move |it| (it.id, (rule, it))));
        all.collect()
    }
}

impl Rule {
    fn parse(name: &str, text: &RuleText) -> Result<Self> {
        let (schema, table) = match split_unquoted(name, '.')[..] {
            [table] => (None, parse_name(table)?),
            [schema, table] => (Some(parse_name(schema)?), parse_name(table)?),
            _ => bail!("expected NAME or SCHEMA.NAME; put a name with a dot in double quotes"),
        };
        let parse = |kind: Kind, texts: &BTreeSet<String>| -> Result<Vec<_>> {
            let one = |it: &String| {
                Template::parse(name, kind, it).with_context(|| format!("{} {it:?}", kind.name()))
            };
            texts.iter().map(one).collect()
        };
        let templates = [parse(Kind::Key, &text.keys)?, parse(Kind::Tag, &text.tags)?].concat();
        let mut reset =
            [parse(Kind::Prefix, &text.reset.prefixes)?, parse(Kind::Tag, &text.reset.tags)?]
                .concat();
        ensure!(!templates.is_empty(), "it needs keys or tags");
        ensure!(
            !reset.is_empty(),
            "it needs a reset that covers the values of all rows, such as reset = {{ prefixes = [\"post:\"] }}"
        );
        ensure!(
            templates.len().max(reset.len()) <= TEMPLATES_COUNT_MAX,
            "it has more than {TEMPLATES_COUNT_MAX} templates"
        );
        if let Some(template) = reset.iter().find(|it| !it.is_constant()) {
            bail!("reset {:?}: it is for all rows, and cannot have a column", template.text);
        }
        reset.extend(templates.iter().filter(|it| it.is_constant()).cloned());
        reset.sort_by_key(|it| (it.kind, it.id));
        reset.dedup_by_key(|it| it.id);
        let rule = Self { name: name.to_owned(), schema, table, templates, reset };
        if text.reset.tags.is_empty()
            && let Some(key) = rule.templates.iter().find(|it| rule.lacks_prefix(it))
        {
            bail!(
                "the reset does not cover the key {:?}; add the prefix {:?}",
                key.text,
                key.start
            );
        }
        Ok(rule)
    }

    pub(super) fn all_templates(&self) -> impl Iterator<Item = &Template> {
        self.templates.iter().chain(&self.reset)
    }

    /// Returns true for a key that the reset reaches only if its values have a tag.
    pub(super) fn lacks_prefix(&self, key: &Template) -> bool {
        let covers = |it: &Template| it.kind == Kind::Prefix && key.start.starts_with(&it.text);
        key.kind == Kind::Key && !key.is_constant() && !self.reset.iter().any(covers)
    }
}
