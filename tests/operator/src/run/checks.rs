//! The [checks](Check) of one cluster, apart from its waits.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use super::{Run, SECOND};
use crate::Check;
use crate::promises::Expect;
use crate::status::Status;

/// Longer than `--write-timeout`, so that the node decides.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

const STATUS_DELAY_MAX: Duration = Duration::from_secs(3);

/// The oldest set and the newest one.
const SETS_COUNT_MAX: usize = 2;

/// Far more than the keys need, even with the logs that nodes keep to save rewrites.
const FOLDER_BYTES_MAX: u64 = 64 << 20;

impl Run<'_> {
    pub(super) fn check_writes(&mut self, side: usize) {
        let mut found = BTreeSet::new();
        let is_read = self.pass_until(self.patience(), |run| {
            let at = run.sides[side].running()[0].1;
            let keys = run.site.call(at, &["KEYS *".to_owned()], REPLY_TIMEOUT);
            found = keys.iter().flatten().cloned().collect();
            keys.is_some() && !found.iter().any(|it| it.starts_with('-'))
        });
        if !is_read {
            return self.fail(side, Check::Service, &format!("KEYS returns {found:?}"));
        }
        let promises = &self.sides[side].promises;
        self.report.count("promised writes", promises.promised_keys().count());
        let mut lost = Vec::from_iter(promises.promised_keys().filter(|it| !found.contains(*it)));
        if let Some((volume, keys)) = &self.sides[side].newer_keys {
            self.report.count("keys in a newer folder only", keys.difference(&found).count());
            lost.extend(
                keys.difference(&found).filter(|it| !self.site.folder_contains(*volume, it)),
            );
        }
        let foreign =
            Vec::from_iter(found.iter().filter(|it| promises.expectation(it) == Expect::Absent));
        self.report.lost_keys_count += lost.len();
        let describe = |keys: &[&String]| {
            let first = keys.iter().filter_map(|it| it.split('}').nth(1)).min();
            format!("{} keys from {first:?} on", keys.len())
        };
        if !lost.is_empty() || !foreign.is_empty() {
            let text = format!("lost: {}; foreign: {}", describe(&lost), describe(&foreign));
            self.fail(side, Check::Writes, &text);
        }
    }

    /// The kinds and texts of the problems that the acts have left.
    pub(super) fn warnings(&mut self, side: usize) -> Vec<(String, String)> {
        let mut warnings = Vec::new();
        for (_, at) in self.sides[side].running() {
            let status = Status::with_reports(self.site, at);
            let mut problems = Vec::from_iter(status.problems());
            // A pause makes a node slow for minutes, and a drain may leave fewer nodes than replicas.
            problems.retain(|it| !matches!(it.0, "slow" | "missing_members"));
            if self.may_have_queued_writes {
                problems.retain(|it| !it.1.contains("has a write that has waited"));
            }
            // A change of the members can end the time in which the cluster has followed that clock.
            problems.retain(|it| it.0 != "time_ahead" || !self.site.has_wrong_clock());
            // `hoard replicas` does not change the flags of the nodes.
            problems.retain(|it| !it.1.contains("run `hoard replicas "));
            problems.retain(|it| !self.first_warnings.contains(it.0));
            warnings.extend(problems.into_iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
        }
        warnings
    }

    pub(super) fn check_warnings(&mut self, side: usize) {
        let may_have_sets = self.sides[side].promises.may_have_sets();
        let may_fork = self.may_fork;
        let is_expected = |text: &str| {
            may_have_sets && text.contains("has set aside")
                || may_fork
                    && (text.contains("another history") || text.contains("if it is a copy"))
        };
        let mut remaining = None;
        if self.sides.len() > 1 {
            // Two clusters need time to meet.
            self.pass(self.setup.replace_after);
        }
        self.pass_until(2 * self.patience(), |run| {
            let mut texts = run.warnings(side).into_iter().map(|it| it.1);
            remaining = texts.find(|it| !is_expected(it));
            remaining.is_none()
        });
        if let Some(text) = remaining {
            self.fail(side, Check::Warnings, &format!("this warning remains: {text}"));
        }
    }

    /// Adds the final state to the report, and checks the use of disks.
    pub(super) fn measure(&mut self, side: usize) {
        let statuses = self.statuses(side);
        let mut members = BTreeSet::from_iter(statuses.iter().flat_map(|it| it.1.members()));
        members.retain(|member| statuses.iter().all(|it| it.1.node() != *member));
        self.report.dead_members_count += members.len();
        let warnings = self.warnings(side);
        self.report.warnings.extend(warnings.into_iter().map(|it| it.0));
        for node in self.sides[side].nodes() {
            let serves = (0..3).any(|_| self.write(side, node, REPLY_TIMEOUT));
            self.report.refusing_nodes_count += usize::from(!serves);
            let volume = self.sides[side].machines[&node].volume;
            // A node needs a moment to judge a new set.
            self.pass_until(3 * SECOND, |it| it.site.folder(volume).sets_count == 0);
            let folder = self.site.folder(volume);
            self.report.sets_count += folder.sets_count;
            if folder.sets_count > SETS_COUNT_MAX || folder.bytes > FOLDER_BYTES_MAX {
                self.fail(side, Check::Warnings, &format!("n{node} uses too much: {folder:?}"));
            }
        }
    }

    /// A node that must work, because the cluster tolerates the faults of the others.
    fn healthy_node(&self, side: usize) -> Option<usize> {
        let promises = &self.sides[side].promises;
        let mut machines = self.sides[side].machines.iter().filter(|_| promises.tolerates_faults());
        machines.find(|(node, it)| promises.is_unharmed(**node) && !it.is_new).map(|it| *it.0)
    }

    pub(super) fn check_service(&mut self, side: usize) {
        let Some(node) = self.healthy_node(side) else { return };
        self.report.count("checks of service", 1);
        if !self.pass_until(self.patience(), |it| it.write(side, node, REPLY_TIMEOUT)) {
            self.fail(side, Check::Service, "it accepts no writes during a fault of one node");
        }
    }

    pub(super) fn check_removal(&mut self, side: usize) {
        let Some(node) = self.healthy_node(side) else { return };
        let machines = &self.sides[side].machines;
        let due = self.site.now().saturating_sub(self.setup.time(300));
        let dead = machines.values().find(|it| it.down_since.is_some_and(|since| since < due));
        let Some(id) = dead.map(|it| it.member_id.clone()) else { return };
        let at = machines[&node].address;
        self.report.count("checks of removal", 1);
        let is_removed = |run: &mut Self| !Status::local(run.site, at).members().contains(&*id);
        if !self.pass_until(15 * SECOND, is_removed) {
            self.fail(side, Check::Removal, &format!("the dead member {id} stays"));
        }
    }

    pub(super) fn check_status(&mut self, side: usize) {
        for (node, at) in self.sides[side].running() {
            let mut refused_since = None;
            loop {
                let asked_at = self.site.now();
                let claims = Status::with_reports(self.site, at).claims_to_serve();
                if !claims || self.write(side, node, REPLY_TIMEOUT) {
                    break;
                } else if asked_at
                    > *refused_since.get_or_insert(self.site.now()) + STATUS_DELAY_MAX
                {
                    return self.fail(side, Check::Status, &format!("n{node} refuses writes"));
                }
                self.site.wait(SECOND / 2);
            }
        }
    }

    /// The state of each node, for messages.
    pub(super) fn describe(&mut self, side: usize) -> String {
        let mut text = String::new();
        for (node, at) in self.sides[side].running() {
            let status = Status::with_reports(self.site, at);
            let failure = &self.sides[side].machines[&node].failure;
            let count = status.members().len();
            let _ = write!(
                text,
                "\n  n{node} at {at:?}: {count} members of {} {failure}",
                status.cluster()
            );
            text.extend(status.problems().map(|(kind, it)| format!("\n    {kind}: {it}")));
        }
        text
    }
}
