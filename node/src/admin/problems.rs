//! The list of problems: the source of the status, its summary, the web page and both readiness checks.
//!
//! Each check adds its findings independently of the others, so no problem hides another. The table in `kind.rs` decides
//! what a problem means for requests and readiness. Readiness never depends on the reports of other members.

mod advice;
mod completeness;
mod kind;
mod members;
mod memory;
mod own;
mod serving;
mod slowness;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use scatterhoard_api::{DataFolder, Level, Problem};
use scatterhoard_ring::{GroupId, NodeId};

use self::advice::Advice;
pub(super) use self::completeness::leaving_members;
use self::kind::Kind;
pub(super) use self::memory::differing_policies;
pub(super) use self::summary::Facts;
use crate::admin::context::AdminContext;
use crate::admin::persistence;
use crate::admin::readiness;

/// Maximum number of names in one problem. A cluster may have 1,024 partitions.
const NAMES_COUNT_MAX: usize = 16;

/// The subject of a readiness check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// `/ready`: this node can serve clients. If one node fails, the others stay ready.
    Node,
    /// `/ready?cluster`: the cluster is complete and balanced.
    Cluster,
}

impl Scope {
    pub(super) fn is_affected_by(self, problem: &Problem) -> bool {
        match self {
            Self::Node => problem.affects_node_ready,
            Self::Cluster => problem.affects_ready,
        }
    }
}

/// Problems in the order of their severity.
#[derive(Debug, Default)]
pub(super) struct Problems(Vec<(Kind, Problem)>);

impl Problems {
    /// The problems that this node knows without asking others.
    pub(super) fn find(core: &AdminContext) -> Self {
        Self::find_except(core, &BTreeSet::new())
    }

    /// As [`Self::find`]. The `ignored` members may be disconnected, and still lack replicas that others substitute.
    pub(super) fn find_except(core: &AdminContext, ignored: &BTreeSet<NodeId>) -> Self {
        let mut problems = Self::own(core);
        problems.extend(Kind::Loading, persistence::loads(core));
        if let Some(folder) = persistence::own_folder(core) {
            problems.add_folder_faults(&folder);
        }
        match core.member_map() {
            None => {
                problems.add(Kind::NotMember, core.control.discovery.bootstrap.not_member_text())
            }
            Some(map) if !map.members.contains_key(&core.shared.node) => {
                let text = "this node is no longer a member of the cluster, and stops when no group needs its replicas. If \
                            all members have ended, restart it, which may lose keys";
                problems.add(Kind::NotMember, text);
            }
            Some(map) => {
                let availability = readiness::observe(core, &map);
                serving::check(core, &map, &availability, &mut problems);
                members::check(core, &map, ignored, &mut problems);
                completeness::check(core, &map, &availability, ignored, &mut problems);
            }
        }
        problems
    }

    /// The problems that other members can only learn from this node.
    pub(super) fn own(core: &AdminContext) -> Self {
        let mut problems = Self::default();
        own::check(core, &mut problems);
        problems
    }

    /// The groups without a quorum, each with the reason why it waits.
    pub(super) fn of_lost_groups(lost: BTreeMap<GroupId, String>) -> Self {
        let mut problems = Self::default();
        own::add_lost_groups(lost, &mut problems);
        problems
    }

    /// Adds one of the [own](Self::own) problems of another member, unless the list has it.
    pub(super) fn add_reported(&mut self, member: &str, problem: Problem) {
        if self.iter().any(|it| it.text.ends_with(&problem.text)) {
            return;
        }
        let kind = Kind::of(&problem);
        let text = if problem.member.as_deref() == Some(member) {
            // A member knows more about itself than gossip says.
            self.0.retain(|(other, it)| *other != kind || it.member != problem.member);
            problem.text
        } else {
            format!("{member} reports: {}", problem.text)
        };
        let problem = Problem { text, affects_ready: false, affects_node_ready: false, ..problem };
        self.insert(kind, problem);
    }

    /// Leaves one problem for the pauses of all members: one command begins them, and one ends them.
    pub(super) fn merge_pauses(&mut self) {
        let Some(first) = self.0.iter().position(|it| it.0 == Kind::Paused) else { return };
        let others = self.0.extract_if(first + 1.., |it| it.0 == Kind::Paused);
        let others = Vec::from_iter(others.filter_map(|(_, problem)| problem.member));
        if !others.is_empty() {
            self.0[first].1.text += &format!(", and also pauses {}", names(&others));
        }
    }

    /// Adds the problems of another member's data folder.
    pub(super) fn add_reported_folder(&mut self, folder: &DataFolder) {
        if let Some(load) = &folder.loading {
            self.add_reported(&folder.member, Kind::Loading.problem(load.clone()));
        }
        self.add_folder_faults(folder);
    }

    /// Adds the partitions that have too few voters according to their leaders, and no replica on this node.
    pub(super) fn add_under_replicated(&mut self, ids: impl Iterator<Item = u16>) {
        self.add_each(
            Kind::MissingReplicas,
            ids.map(|id| (format!("p{id}"), "is under-replicated")),
        );
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Problem> {
        self.0.iter().map(|(_, problem)| problem)
    }

    pub(super) fn is_ready(&self, scope: Scope) -> bool {
        !self.iter().any(|it| scope.is_affected_by(it))
    }

    /// The reasons against readiness.
    pub(super) fn reasons(&self, scope: Scope) -> Vec<String> {
        self.iter().filter(|it| scope.is_affected_by(it)).map(|it| it.text.clone()).collect()
    }

    fn add_folder_faults(&mut self, DataFolder { member, problems, rejecting, .. }: &DataFolder) {
        let describe = |text| format!("the data folder of {member} needs attention: {text}");
        for text in problems.iter().map(describe) {
            self.add_about(member, Kind::DataFolder, text, advice::disk(member));
        }
        let state = "rejects writes: its disks are full, slow or faulty";
        self.add_each(Kind::RejectedWrites, rejecting.iter().map(|id| (format!("p{id}"), state)));
    }

    fn add(&mut self, kind: Kind, text: impl Into<String>) {
        self.insert(kind, kind.problem(text.into()));
    }

    /// Adds a problem of one member, with advice that replaces that of its kind.
    fn add_about(&mut self, member: &str, kind: Kind, text: String, advice: Advice) {
        let problem = Problem { member: Some(member.to_owned()), ..kind.problem(text) };
        self.insert(kind, advice.attach(problem));
    }

    /// Replaces the advice of all problems of a kind so far. It is computed only if there is one.
    fn advise(&mut self, kind: Kind, advice: impl Fn() -> Advice) {
        for (_, problem) in self.0.iter_mut().filter(|it| it.0 == kind) {
            *problem = advice().attach(problem.clone());
        }
    }

    fn extend(&mut self, kind: Kind, texts: impl IntoIterator<Item = String>) {
        texts.into_iter().for_each(|text| self.add(kind, text));
    }

    /// Adds one problem for all partitions with the same state, which is the rest of a sentence about one of them.
    fn add_each(
        &mut self,
        kind: Kind,
        states: impl IntoIterator<Item = (impl Display, impl Into<String>)>,
    ) {
        let mut by_state = BTreeMap::<String, Vec<String>>::new();
        for (id, state) in states {
            by_state.entry(state.into()).or_default().push(id.to_string());
        }
        for (state, ids) in by_state {
            let subject = if ids.len() == 1 { "partition" } else { "each of the partitions" };
            self.add(kind, format!("{subject} {} {state}", names(&ids)));
        }
    }

    fn insert(&mut self, kind: Kind, problem: Problem) {
        // The level comes first, because the kind of a later release is unknown.
        let rank = |kind, problem: &Problem| (problem.level != Level::Critical, kind);
        let at = self.0.partition_point(|(other, it)| rank(*other, it) <= rank(kind, &problem));
        self.0.insert(at, (kind, problem));
    }
}

fn names(all: &[String]) -> String {
    match all {
        [others @ .., last] if !others.is_empty() => {
            match all.len().saturating_sub(NAMES_COUNT_MAX) {
                0 => format!("{} and {last}", others.join(", ")),
                more => format!("{} and {more} more", all[..NAMES_COUNT_MAX].join(", ")),
            }
        }
        _ => all.concat(),
    }
}

#[cfg(test)]
mod tests;
