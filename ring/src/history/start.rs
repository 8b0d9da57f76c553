//! The decision of a node that starts from a folder with a map: may it join, or recover the controller?
//!
//! [`decide`](crate::decide) then says whether the copies suffice for a recovery.

use super::GivenUp;

/// The address of the node, compared with those in its map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// It has one of them, or has reached its cluster through `--join` or a caller.
    Known,
    /// It is new, and its cluster does not answer at the old ones.
    New,
    /// It is new, and its cluster answers at an old one. So the folder may be a copy.
    BesideCluster,
    /// The same, but nothing has taken the place of its last process, and its `--join` is absent or unchanged.
    Missed,
}

/// The other nodes of its history that have answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Company {
    /// None, and its map has no other node.
    Single,
    /// None.
    Nobody,
    /// Only nodes that start, too.
    Folders,
    /// At least one member.
    Members,
}

/// The input of [`start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartFacts {
    /// A process of its folder still runs.
    pub is_clone: bool,
    /// Its cluster has turned persistence off since.
    pub is_void: bool,
    /// The highest of its meetings with forks.
    pub given_up: GivenUp,
    /// A descendant of its map has given it up, but that map has not arrived.
    pub lacks_map: bool,
    /// A member of a fork is in `--join`, and its own history has not given that one up.
    pub joins_fork: bool,
    /// A member of another cluster is in `--join`.
    pub joins_other: bool,
    /// Its address.
    pub place: Place,
    /// The other nodes.
    pub company: Company,
    /// All members have stopped cleanly, and their folders and all of `--join` have answered.
    pub has_stopped_folders: bool,
    /// The end of each member is proven.
    pub have_all_ended: bool,
}

/// The next step of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAction {
    /// Exit: the folder is in use.
    RefuseClone,
    /// Exit: its data is void.
    RefuseVoid,
    /// Exit: an operator has continued without it.
    RefuseGivenUp,
    /// Exit: `--join` leads to another history.
    RefuseOther,
    /// Wait for the map that has given it up.
    AwaitMap,
    /// Wait while the cluster answers at the old addresses.
    AwaitOriginal,
    /// Query the addresses in the map from now on.
    Return,
    /// Start alone, with a new cluster id.
    Alone,
    /// Start with the other folders and a new cluster id.
    Relocate,
    /// Join through a member.
    Join,
    /// Join through a member, or else recover the controller.
    JoinOrRecover,
}

/// The table of cases. The first row that matches counts.
#[must_use]
pub const fn start(facts: StartFacts) -> StartAction {
    use Company::{Folders, Members, Nobody, Single};
    use StartFacts as Facts;
    match facts {
        Facts { is_clone: true, .. } => StartAction::RefuseClone,
        Facts { is_void: true, .. } => StartAction::RefuseVoid,
        Facts { given_up: GivenUp::Both, company: Members, .. } => StartAction::Join,
        Facts { given_up: GivenUp::This | GivenUp::Both, .. } => StartAction::RefuseGivenUp,
        Facts { lacks_map: true, .. } => StartAction::AwaitMap,
        Facts { joins_fork: true, company: Single | Nobody | Folders, .. }
        | Facts { joins_other: true, company: Single | Nobody, .. } => StartAction::RefuseOther,
        Facts { place: Place::Missed, company: Single | Nobody, .. } => StartAction::Return,
        Facts { company: Single, .. } => StartAction::Alone,
        Facts {
            has_stopped_folders: true, place: Place::BesideCluster | Place::Missed, ..
        }
        | Facts { has_stopped_folders: true, have_all_ended: false, .. } => StartAction::Relocate,
        Facts { place: Place::BesideCluster | Place::Missed, .. } => StartAction::AwaitOriginal,
        Facts { place: Place::Known | Place::New, .. } => StartAction::JoinOrRecover,
    }
}
