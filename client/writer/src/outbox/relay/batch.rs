//! Decides what each entry of a batch needs, and which entries are done. Pure.

use std::collections::{BTreeMap, HashSet};

use crate::outbox::entries::{Entry, Recorded};
use crate::outbox::file::File;
use crate::outbox::template::{Kind, TemplateId};

type Target<'a> = (Kind, &'a [u8]);

/// It omits the entries of installed templates that the file lacks. They wait for a relay with the newer file.
#[derive(Default)]
pub(super) struct Batch<'a> {
    accepted: Vec<(&'a Entry, Vec<Target<'a>>)>,
    pub(super) discarded: Vec<&'a Entry>,
    pub(super) acknowledged: HashSet<Target<'a>>,
    /// The keys that existed.
    pub(super) found: HashSet<&'a [u8]>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(entries: &'a [Entry], file: &'a File, recorded: &'a Recorded) -> Self {
        let templates = file.templates();
        let mut batch = Self::default();
        for entry in entries {
            let (rule, own) = templates.get(&entry.template).copied().unzip();
            match (own.or(recorded.retired.get(&entry.template)), &entry.name, rule) {
                (Some(template), Some(name), _) if template.matches(name) => {
                    batch.accepted.push((entry, vec![(template.kind, name)]));
                }
                (_, None, Some(rule)) => {
                    let reset = rule.reset.iter().map(|it| (it.kind, it.text.as_bytes()));
                    batch.accepted.push((entry, reset.collect()));
                }
                (None, ..) if recorded.installed.contains(&entry.template) => {}
                _ => batch.discarded.push(entry),
            }
        }
        batch
    }

    /// The distinct names of a kind, oldest first.
    pub(super) fn names(&self, kind: Kind) -> Vec<&'a [u8]> {
        let mut seen = HashSet::new();
        let targets = self.accepted.iter().flat_map(|(_, targets)| targets);
        targets
            .filter(|(it, name)| *it == kind && seen.insert(*name))
            .map(|(_, name)| *name)
            .collect()
    }

    fn are_done(&self, targets: &[Target<'a>]) -> bool {
        targets.iter().all(|it| self.acknowledged.contains(it))
    }

    pub(super) fn is_oldest_done(&self) -> bool {
        self.accepted.first().is_none_or(|(_, targets)| self.are_done(targets))
    }

    pub(super) fn invalidated(&self) -> Vec<&'a Entry> {
        let done = self.accepted.iter().filter(|(_, targets)| self.are_done(targets));
        done.map(|(entry, _)| *entry).collect()
    }
}

/// The distinct names of each template.
pub(super) fn names_by_template<'a>(
    entries: &[&'a Entry],
) -> BTreeMap<TemplateId, HashSet<&'a [u8]>> {
    let mut names = BTreeMap::<_, HashSet<_>>::new();
    for entry in entries {
        names.entry(entry.template).or_default().extend(entry.name.as_deref());
    }
    names
}
