//! The decision about the map of another node. [`meet`] reduces two [sides](Side) to facts, and [`action`] is their table.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Ancestor, GenerationId};
use crate::{ClusterId, ClusterMap, Epoch, Generation, NodeId};

/// The history of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// The cluster of its map.
    pub cluster: ClusterId,
    /// The epoch of its map.
    pub epoch: Epoch,
    /// The generations in its map.
    pub ancestors: Vec<Ancestor>,
    /// Its process, and the earlier ones of its folder.
    pub processes: BTreeSet<NodeId>,
    /// True if its map has no process at its address.
    pub has_moved: bool,
    /// The generations that it has promised, or that it may adopt because its controller has no quorum.
    pub accepted: BTreeSet<GenerationId>,
    /// Descendants of its map that have proven to be forks.
    pub rejected: BTreeSet<GenerationId>,
}

/// The state of the node that decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has been admitted, and may serve.
    Member,
    /// It has only the map in its folder.
    Starting,
}

/// The `--join` lists of the two nodes. A move suggests a copy, unless they are mutual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lists {
    /// The cluster version does not compare them.
    Unknown,
    /// At most one has the other node. That proves nothing: a copy may have the address of a retired seed.
    Separate,
    /// Each has the other node, according to a fresh lookup.
    Mutual,
}

/// The side that an operator has given up, since the last common generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GivenUp {
    /// None of the two nodes.
    Neither,
    /// Only the other node.
    Other,
    /// This node, but its own history has given up nodes, too.
    Both,
    /// This node, whose history has given up none.
    This,
}

/// The step that follows a meeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeetingAction {
    /// The other map is not newer, or is of an unrelated cluster.
    Keep,
    /// It continues the history of this node.
    Adopt,
    /// It claims that. A quorum of the own controller would disprove the claim.
    AskController,
    /// It is a fork: this node reports it, and ignores its nodes.
    Ignore,
    /// It is the fork that an operator has chosen: this member stops, and keeps its folder.
    Exit,
}

/// The result of [`meet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meeting {
    /// The next step.
    pub action: MeetingAction,
    /// The decisions of operators.
    pub given_up: GivenUp,
    /// The first generation that only one side has.
    pub since: Generation,
    /// The first generation of the other side after the current one of this side.
    pub next: Option<GenerationId>,
}

/// The other map, compared with the own one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    NotNewer,
    /// Of the same generation or an accepted one, or both maps lack ancestors.
    Newer,
    Descendant,
    /// A descendant that lacks changes of the own map. It may not know the replicas of this node.
    Branch,
    /// A descendant from copies of the folders, or one that was created beside a quorum.
    Rival,
    Fork,
    /// It has continued a common generation with a new cluster id, and no side seems to be a copy. So its map never reaches this node.
    Renamed,
    OtherCluster,
}

/// The table of cases.
const fn action(relation: Relation, given_up: GivenUp, role: Role) -> MeetingAction {
    use GivenUp::{Both, Neither, Other, This};
    use Relation::{Branch, Descendant, Fork, Newer, NotNewer, OtherCluster, Renamed, Rival};
    use Role::{Member, Starting};
    match (relation, given_up, role) {
        (NotNewer, ..) | (OtherCluster, Neither, _) | (Renamed, Neither, Starting) => {
            MeetingAction::Keep
        }
        (Newer, ..) | (Descendant | Branch, _, Starting) | (Rival, This, Starting) => {
            MeetingAction::Adopt
        }
        (Branch | Rival | Fork, This, Member) => MeetingAction::Exit,
        (Descendant | Branch, _, Member) => MeetingAction::AskController,
        (Rival | Fork, Neither | Other | Both, _)
        | (Fork, This, Starting)
        | (Renamed, Neither, Member)
        | (Renamed | OtherCluster, Other | Both | This, _) => MeetingAction::Ignore,
    }
}

/// Decides about the map of another node.
#[must_use]
pub fn meet(own: &Side, other: &Side, role: Role, lists: Lists) -> Meeting {
    let mut only_own = own.ancestors_beyond(other);
    let only_other = other.ancestors_beyond(own);
    // A recovery that was interrupted before its first change has no writes.
    let is_interrupted = role == Role::Starting
        && own.epoch.index == 0
        && own.epoch < other.epoch
        && !only_other.is_empty()
        && only_own.len() < own.ancestors.len()
        && only_own.iter().skip(1).all(|it| it.from.index == 0);
    if is_interrupted {
        only_own = &[];
    }
    let suggests_copy = match lists {
        Lists::Unknown => other.has_moved_in(only_other),
        Lists::Separate => other.has_moved_in(only_other) || own.has_moved_in(only_own),
        Lists::Mutual => false,
    };
    let relation = relation((own, only_own), (other, only_other), suggests_copy);
    // A start still heeds `--ended`. Otherwise nodes that were given up would begin a second history at new addresses.
    let is_independent = suggests_copy && (lists, role) == (Lists::Separate, Role::Member);
    let is_related =
        own.cluster == other.cluster || only_own.len() < own.ancestors.len() && !is_independent;
    let is_mutual = lists == Lists::Mutual;
    // A copy with the list of its original looks like a survivor that has moved. It stops no members that have kept their majority.
    let may_stop = is_mutual && (role == Role::Starting || !only_own.is_empty());
    // A node that has only joined a copy still has the list of the original, and must not stop that.
    let is_given_up = gives_up(only_other, own, |it| may_stop && other.took_part_in(it));
    let given_up = match (is_given_up, gives_up(only_own, other, |_| is_mutual)) {
        _ if !is_related => GivenUp::Neither,
        (true, _) if only_own.iter().all(|it| it.given_up.is_empty()) => GivenUp::This,
        (true, _) => GivenUp::Both,
        (false, true) => GivenUp::Other,
        (false, false) => GivenUp::Neither,
    };
    let next = only_other.iter().map(|it| it.id).find(|it| own.epoch.generation < it.0);
    let since = only_other.first().or(only_own.first()).map_or(own.epoch.generation, |it| it.id.0);
    Meeting { action: action(relation, given_up, role), given_up, since, next }
}

/// Each side comes with the generations that the other one lacks.
fn relation(
    (own, only_own): (&Side, &[Ancestor]),
    (other, only_other): (&Side, &[Ancestor]),
    suggests_copy: bool,
) -> Relation {
    let is_ancestor = own.is_ancestor(only_own, other);
    let is_newer = own.epoch < other.epoch;
    if own.cluster != other.cluster {
        let is_continued = only_own.len() < own.ancestors.len() && !only_other.is_empty();
        if is_continued && !suggests_copy { Relation::Renamed } else { Relation::OtherCluster }
    } else if is_ancestor && own.rejects(only_other) {
        Relation::Rival
    } else if !is_newer && other.is_ancestor(only_other, own) && !other.rejects(only_own) {
        Relation::NotNewer
    } else if is_newer && other.has_promised_successor(own.epoch.generation, &own.accepted) {
        Relation::Newer
    } else if !is_ancestor || !is_newer {
        Relation::Fork
    } else if let Some(next) = only_other.iter().find(|it| own.epoch.generation < it.id.0) {
        if next.from < own.epoch { Relation::Branch } else { Relation::Descendant }
    } else {
        Relation::Newer
    }
}

/// From a start at a new address on, only trusted generations count. Otherwise `--ended` at a copy would stop the original.
fn gives_up(ancestors: &[Ancestor], side: &Side, is_trusted: impl Fn(&Ancestor) -> bool) -> bool {
    let at_old_addresses = ancestors.iter().take_while(|it| it.moved.is_empty());
    let counted = at_old_addresses.chain(ancestors.iter().filter(|it| is_trusted(it)));
    counted.flat_map(|it| it.given_up.keys()).any(|it| side.processes.contains(it))
}

impl Side {
    /// The side of an unknown node with this map.
    #[must_use]
    pub fn of(map: &ClusterMap) -> Self {
        let ancestors = map.history.ancestors.clone();
        Self { cluster: map.cluster, epoch: map.epoch, ancestors, ..Self::default() }
    }

    /// The generations after the last one that both sides list.
    fn ancestors_beyond(&self, other: &Self) -> &[Ancestor] {
        let is_common = |own: &Ancestor| other.ancestors.iter().any(|it| it.id == own.id);
        &self.ancestors[self.ancestors.iter().rposition(is_common).map_or(0, |at| at + 1)..]
    }

    /// Returns true if this node, or one of these generations, has started at a new address.
    fn has_moved_in(&self, generations: &[Ancestor]) -> bool {
        self.has_moved || generations.iter().any(|it| !it.moved.is_empty())
    }

    /// Returns true if the folder of this node is known to have taken part in the creation of a generation.
    fn took_part_in(&self, generation: &Ancestor) -> bool {
        generation.moved.values().chain([&generation.id.1]).any(|it| self.processes.contains(it))
    }

    /// A map of an earlier cluster version must precede the first entry of the other.
    fn is_ancestor(&self, only_own: &[Ancestor], of: &Self) -> bool {
        match (self.ancestors.first(), of.ancestors.first()) {
            (None, Some(first)) => self.epoch <= first.from,
            (None, None) | (Some(_), _) => only_own.is_empty(),
        }
    }

    /// A folder at its old address is the original if another one has continued its process elsewhere.
    fn rejects(&self, later: &[Ancestor]) -> bool {
        let is_copy = |(old, new)| self.processes.contains(old) && !self.processes.contains(new);
        later.iter().any(|it| {
            self.rejected.contains(&it.id) || !self.has_moved && it.moved.iter().any(is_copy)
        })
    }

    /// Returns true if the first generation after this one is among those promised. In earlier cluster versions, and in the
    /// generation of their upgrade, only its number is known.
    pub(super) fn has_promised_successor(
        &self,
        generation: Generation,
        promised: &BTreeSet<GenerationId>,
    ) -> bool {
        match self.ancestors.iter().find(|it| generation < it.id.0) {
            Some(next) if next.from.generation < next.id.0 => promised.contains(&next.id),
            Some(_) | None => {
                promised.iter().any(|it| generation < it.0 && it.0 <= self.epoch.generation)
            }
        }
    }
}
