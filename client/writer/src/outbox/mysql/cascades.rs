//! Finds the changes of other tables that reach a table through foreign keys. InnoDB fires no trigger for those.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::catalog::{Facts, stored_name};
use crate::outbox::database::{Database, Record};
use crate::outbox::dialect::Reader;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Refuse,
    Cascade,
    SetNull,
}

/// A foreign key with an action.
pub(super) struct Reference {
    pub(super) child: String,
    pub(super) parent: String,
    pub(super) links: Vec<Link>,
    on_delete: Action,
    on_update: Action,
}

pub(super) struct Link {
    pub(super) child_column: String,
    pub(super) parent_column: String,
}

/// The changes of one table that can change rows of the cached table.
#[derive(Default)]
pub(super) struct Watched<'a> {
    /// A deletion changes the children of these references.
    pub(super) deletions: Vec<&'a Reference>,
    /// An update changes one of these columns.
    pub(super) columns: BTreeSet<&'a str>,
}

/// The references from a table to its parents, and from those to theirs.
pub(super) struct Ancestry {
    /// As in the catalog.
    pub(super) table: String,
    references: Vec<Reference>,
    /// Those of each of these tables.
    pub(super) facts: BTreeMap<String, Facts>,
}

impl Action {
    fn parse(rule: &str) -> Self {
        match rule {
            "CASCADE" => Self::Cascade,
            "SET NULL" => Self::SetNull,
            _ => Self::Refuse,
        }
    }
}

impl Ancestry {
    pub(super) async fn of(database: &Database, table: &str, reader: Reader) -> Result<Self> {
        let table = stored_name(database, table).await?;
        let mut next = Some(table.clone());
        let mut it = Self { table, references: Vec::new(), facts: BTreeMap::new() };
        while let Some(name) = next {
            let facts = Facts::of(database, &name, reader).await?;
            it.references.extend(references(&name, &facts)?);
            it.facts.insert(name, facts);
            next = it
                .watched()
                .into_keys()
                .find(|name| !it.facts.contains_key(*name))
                .map(str::to_owned);
        }
        Ok(it)
    }

    /// By the name of the table.
    pub(super) fn watched(&self) -> BTreeMap<&str, Watched<'_>> {
        let mut watched = BTreeMap::<&str, Watched<'_>>::new();
        // Each pass follows at least one more action, or none is left.
        for _ in 0..2 * self.references.len() {
            for reference in &self.references {
                let is_cached = reference.child == self.table;
                let child = watched.get(&*reference.child);
                let matters = |action| match action {
                    Effect::None => false,
                    effect => is_cached || child.is_some_and(|it| it.includes(effect, reference)),
                };
                let has_deletion = matters(reference.effect_of_deletion());
                let has_update = matters(reference.effect_of_update());
                if !has_deletion && !has_update {
                    continue;
                }
                let parent = watched.entry(&reference.parent).or_default();
                if has_deletion && !parent.deletions.iter().any(|it| std::ptr::eq(*it, reference)) {
                    parent.deletions.push(reference);
                }
                if has_update {
                    parent.columns.extend(reference.links.iter().map(|it| &*it.parent_column));
                }
            }
        }
        watched
    }

    /// Returns true if the deletion of a parent changes only its own children, and these are rows of the cached table.
    pub(super) fn is_direct(&self, reference: &Reference) -> bool {
        let watched = self.watched();
        let own = watched.get(&*self.table);
        // After `SET NULL`, a generated column may give a child a new name.
        let is_generated = |row: &Record| !row.text(4).is_empty();
        reference.child == self.table
            && !(reference.on_delete == Action::SetNull
                && self.facts[&self.table].rows("column").any(is_generated))
            && !own.is_some_and(|it| it.includes(reference.effect_of_deletion(), reference))
    }
}

/// What happens to a child.
#[derive(Clone, Copy)]
enum Effect {
    None,
    Deletion,
    /// Of the columns of the reference.
    Update,
}

impl Reference {
    fn effect_of_deletion(&self) -> Effect {
        match self.on_delete {
            Action::Refuse => Effect::None,
            Action::Cascade => Effect::Deletion,
            Action::SetNull => Effect::Update,
        }
    }

    fn effect_of_update(&self) -> Effect {
        if self.on_update == Action::Refuse { Effect::None } else { Effect::Update }
    }
}

impl Watched<'_> {
    fn includes(&self, effect: Effect, reference: &Reference) -> bool {
        let is_watched =
            |link: &Link| self.columns.iter().any(|it| it.eq_ignore_ascii_case(&link.child_column));
        match effect {
            Effect::None => false,
            Effect::Deletion => !self.deletions.is_empty(),
            Effect::Update => reference.links.iter().any(is_watched),
        }
    }
}

fn references(table: &str, facts: &Facts) -> Result<Vec<Reference>> {
    let mut references = Vec::new();
    for row in facts.rows("reference") {
        let links = facts.rows("link").filter(|it| it.text(1) == row.text(1)).map(|it| Link {
            child_column: it.text(2).to_owned(),
            parent_column: it.text(3).to_owned(),
        });
        let reference = Reference {
            child: table.to_owned(),
            parent: row.text(2).to_owned(),
            links: links.collect(),
            on_delete: Action::parse(row.text(3)),
            on_update: Action::parse(row.text(4)),
        };
        if reference.on_delete != Action::Refuse || reference.on_update != Action::Refuse {
            ensure!(
                row.text(5).is_empty(),
                "the foreign key {} of table {table} cascades from the database {}, which can have no trigger of this outbox",
                row.text(1),
                row.text(5)
            );
            references.push(reference);
        }
    }
    Ok(references)
}
