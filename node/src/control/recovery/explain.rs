//! The [reasons](Reason) of the decision as text for operators, with names, paths and the way out.

use std::collections::BTreeSet;

use scatterhoard_ring::{NodeId, Reason};

use super::collect::Collection;
use super::{listed, node_name};

const CONTINUE: &str = "`CONFIG SET lost-majority continue` (--lost-majority)";

impl Collection {
    /// The rest of a sentence about a group.
    pub(crate) fn explain(&self, reason: &Reason) -> String {
        let all = |nodes: &BTreeSet<NodeId>| {
            let texts = BTreeSet::from_iter(nodes.iter().map(|&node| self.describe_absent(node)));
            Vec::from_iter(texts).join("; ")
        };
        match reason {
            Reason::Absent(nodes) if self.cluster_map.persistence.is_on() => format!(
                "waits for {}. Start each node with its newest folder. If a process or folder is gone for ever, \
                 and not only unreachable from here: `hoard recover --ended NAME`",
                all(nodes)
            ),
            Reason::Absent(nodes) => {
                let names = Vec::from_iter(nodes.iter().map(|&node| self.describe(node)));
                format!("waits for {}", names.join(", "))
            }
            Reason::Expected(nodes) => format!(
                "waits for {}. After --replace-after, it continues with the other copies, which have all writes",
                all(nodes)
            ),
            Reason::ExpectedWithWrites(nodes) => format!(
                "waits for {}. After --replace-after, it continues with the other copies, which may lack the last writes",
                all(nodes)
            ),
            Reason::LostMajority(nodes) => format!(
                "{}. To continue without the writes that only absent nodes have, now and in future: {CONTINUE}",
                self.explain(&Reason::Absent(nodes.clone()))
            ),
            Reason::Outdated(node) => format!(
                "waits for an operator: only an outdated copy is left, at {}, and deleted keys would return. To start \
                 empty, restart that node. To use such copies: {CONTINUE}",
                self.describe(*node)
            ),
            Reason::NotMember(node) => {
                format!("waits for {}, which has the best copy, to join", self.describe(*node))
            }
            Reason::Damaged(files) => {
                let files = files
                    .iter()
                    .map(|(node, file)| format!("{file} (at {})", self.describe(*node)));
                format!(
                    "waits for an operator, because damaged files may have had the last writes: {}. Put back intact files and \
                     restart their nodes, or continue with the remaining data: `hoard recover --accept-damage`",
                    Vec::from_iter(files).join("; ")
                )
            }
            Reason::Ahead(node) => format!(
                "waits for an operator: no node that answers has the last decisions of {}. If no other node runs, give \
                 them up: `hoard recover --ended NAME`",
                self.describe(*node)
            ),
            Reason::Unwitnessed(node) => format!(
                "waits for an operator: {} was unreachable before it ended, and later decisions of the \
                 controller may be unknown",
                self.describe(*node)
            ),
        }
    }

    /// The name of a node, or its peer address if the map has none.
    pub(super) fn describe(&self, node: NodeId) -> String {
        let mut answers = self.answers.by_address.iter().filter(|_| !self.cluster_map.lists(node));
        let found = answers.find(|(_, it)| it.info.node == node);
        found.map_or_else(|| node_name(&self.cluster_map, node), |(addr, _)| addr.to_string())
    }

    /// An absent node, with the process that answers instead of it.
    fn describe_absent(&self, node: NodeId) -> String {
        let (map, name) = (&self.cluster_map, self.describe(node));
        let addr = listed(map).find(|it| it.0 == node).map(|it| it.1);
        let mut answers = self.answers.by_address.iter();
        let successor = answers.find(|(at, it)| it.predecessors(map, **at).contains(&node));
        let refusal = addr.and_then(|addr| self.answers.refusals.get(&addr));
        match (successor.map(|(_, it)| it), refusal) {
            (_, Some(refusal)) => format!("{name}, which refuses this node: {refusal}"),
            _ if !map.persistence.is_on() => name,
            _ if self.evidence.has_folder_of(node) => {
                format!("proof that {name} has ended, since its folder is at another address")
            }
            (Some(it), None) if it.is_admitted && it.is_foreign(map) => format!(
                "the data folder of {name}, where another cluster now serves clients from {}: stop that node, and \
                 give it --join and its old or an empty folder",
                it.path
            ),
            (Some(it), None) if it.path.is_empty() => {
                format!("{name}, which now runs without --data-dir")
            }
            (Some(it), None) => format!(
                "the data folder of {name}, since {} there is empty, older or another one",
                it.path
            ),
            (None, None) => name,
        }
    }
}
