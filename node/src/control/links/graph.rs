//! The conclusions from the members' reports about their links. Pure.
//!
//! Nodes are only compared with each other, so some candidate is always left: a fault that affects all of them moves nothing.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_cluster::LinkFault;
use scatterhoard_ring::NodeId;

/// The members that seem alive, each with the faults of its links to the others.
#[derive(Debug)]
pub(crate) struct LinkGraph(BTreeMap<NodeId, BTreeMap<NodeId, LinkFault>>);

/// The defects of a node's links, by priority. Less is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinkRank {
    /// It could not win an election.
    lacks_majority: bool,
    /// Members that could not forward commands to it.
    unserved_count: usize,
}

impl LinkGraph {
    /// Ignores links to nodes without a report: they have failed, or are no members.
    pub(super) fn new(mut reports: BTreeMap<NodeId, BTreeMap<NodeId, LinkFault>>) -> Self {
        let alive: BTreeSet<_> = reports.keys().copied().collect();
        reports.values_mut().for_each(|faults| faults.retain(|to, _| alive.contains(to)));
        Self(reports)
    }

    /// The source and the target of each link with this fault.
    pub(crate) fn links_with(&self, fault: LinkFault) -> impl Iterator<Item = (NodeId, NodeId)> {
        self.0.iter().flat_map(move |(&from, faults)| {
            faults.iter().filter(move |&(_, &it)| it == fault).map(move |(&to, _)| (from, to))
        })
    }

    /// Returns true if all running members can rely on their links to each other.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.values().flat_map(BTreeMap::values).all(|&fault| fault == LinkFault::NoUdp)
    }

    /// Returns true if both run, and the link is neither broken nor on probation.
    pub(crate) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let works = |faults: &BTreeMap<_, _>| match faults.get(&to) {
            None | Some(LinkFault::NoUdp) => true,
            Some(LinkFault::Broken | LinkFault::Recovering) => false,
        };
        self.0.contains_key(&to) && self.0.get(&from).is_some_and(works)
    }

    /// The rank of a node as the leader of these voters.
    pub(crate) fn rank(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> LinkRank {
        let reached_count = voters.iter().filter(|&&to| self.reaches(node, to)).count();
        LinkRank {
            lacks_majority: 2 * reached_count <= voters.len(),
            unserved_count: self.0.keys().filter(|&&from| !self.reaches(from, node)).count(),
        }
    }

    /// The voters that should not lead, because one that `stays` has a better rank.
    ///
    /// If A and B do not reach each other, both leave the leadership to C. If nobody reaches A, it leaves it to B or C. But of
    /// only A and B it keeps it, because B could not ask for its vote.
    pub(super) fn poorly_linked(
        &self,
        voters: &BTreeSet<NodeId>,
        stays: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        let rank = |node| self.rank(node, voters);
        let best = voters.iter().copied().filter(|&node| stays(node)).map(rank).min();
        voters.iter().copied().filter(|&node| best.is_some_and(|best| best < rank(node))).collect()
    }

    /// The members with a broken link to a leader, each with that leader. Empty unless a member that `stays` reaches all
    /// leaders: otherwise a load balancer would be left without a node.
    pub(super) fn stranded(
        &self,
        leaders: &BTreeSet<NodeId>,
        stays: impl Fn(NodeId) -> bool,
    ) -> BTreeMap<NodeId, NodeId> {
        let broken = self.links_with(LinkFault::Broken);
        let stranded: BTreeMap<_, _> = broken.filter(|(_, to)| leaders.contains(to)).collect();
        let has_substitute = self.0.keys().any(|&it| stays(it) && !stranded.contains_key(&it));
        if has_substitute { stranded } else { BTreeMap::new() }
    }
}
