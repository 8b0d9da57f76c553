//! Reduces the answers of one round to the facts for the [decision](scatterhoard_ring::start) about a start, and explains it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use scatterhoard_ring::{Company, GivenUp, NodeId, StartAction, StartFacts};

use crate::control::context::ControlContext;
use crate::control::map::forks::Conflict;
use crate::control::recovery::answer::Answer;
use crate::control::recovery::collect::Collection;
use crate::control::recovery::new_address;

/// The facts, with the nodes that have shown them.
pub(super) struct Findings {
    pub(super) facts: StartFacts,
    clone: Option<SocketAddr>,
    void: Option<SocketAddr>,
    /// The fork with the highest [`GivenUp`].
    fork: Option<Conflict>,
    descendant: Option<Conflict>,
    /// The text about a member of another history in `--join`.
    other: Option<String>,
    original: Option<String>,
}

fn company(core: &ControlContext, collection: &Collection) -> Company {
    let all = collection.answers.of(collection.cluster_map.cluster).map(|(_, it)| it);
    match all.filter(|it| it.info.node != core.shared.node).map(|it| it.is_admitted).max() {
        None => Company::Nobody,
        Some(false) => Company::Folders,
        Some(true) => Company::Members,
    }
}

impl Findings {
    /// `former`: the earlier processes of the folder. The company is never [`Company::Single`], which only the files show.
    pub(super) async fn new(
        core: &ControlContext,
        collection: &Collection,
        former: &BTreeSet<NodeId>,
    ) -> Self {
        let probe = new_address::probe(core, collection, former).await;
        let Collection { cluster_map: map, answers, evidence } = collection;
        let find = |is_such: &dyn Fn(&Answer) -> bool| {
            answers.by_address.iter().find(|it| is_such(it.1)).map(|it| *it.0)
        };
        let clone = find(&|it| former.contains(&it.info.node)).or(probe.former_at);
        let is_later = |(cluster, epoch)| cluster == map.cluster && epoch > map.epoch;
        let void = find(&|it| !it.is_fork && it.turned_off.is_some_and(is_later));
        let conflicts = core.map.forks.conflicts();
        let fork = conflicts
            .values()
            .filter(|it| it.is_fork() && !it.is_unproven)
            .max_by_key(|it| it.meeting.given_up);
        let company = company(core, collection);
        let descendant = conflicts
            .values()
            .find(|it| !it.is_fork() || it.is_unproven && company != Company::Members);
        let mut targets = answers.by_address.iter().filter(|(addr, it)| {
            it.is_admitted && it.is_foreign(map) && answers.join_list.resolved.contains(addr)
        });
        let joined_fork = targets
            .clone()
            .find_map(|it| conflicts.get(it.0).filter(|it| it.meeting.given_up != GivenUp::Other));
        let other = targets.find(|it| !it.1.is_fork).and_then(|(addr, it)| {
            Some(format!(
                "it belongs to cluster {}, but {addr} in --join is in cluster {}; correct --join or \
                 --data-dir, or start the node with the wrong cluster again with an empty folder",
                map.cluster, it.cluster?
            ))
        });
        let facts = StartFacts {
            is_clone: clone.is_some(),
            is_void: void.is_some(),
            given_up: fork.map_or(GivenUp::Neither, |it| it.meeting.given_up),
            lacks_map: descendant.is_some(),
            joins_fork: joined_fork.is_some(),
            joins_other: other.is_some(),
            place: probe.place,
            company,
            has_stopped_folders: collection.may_relocate(),
            have_all_ended: map.members.keys().all(|it| evidence.ended.contains(it)),
        };
        let other = joined_fork.map(Conflict::to_string).or(other);
        Self {
            facts,
            clone,
            void,
            fork: fork.cloned(),
            descendant: descendant.cloned(),
            other,
            original: probe.original,
        }
    }

    /// The reason for a refusal or a wait. Empty for the other actions.
    pub(super) fn explain(self, action: StartAction) -> String {
        let text = match action {
            StartAction::RefuseClone => self.clone.map(|addr| {
                format!("this is a copy of the folder of the running node {addr}; start this node with an empty one")
            }),
            StartAction::RefuseVoid => self.void.map(|addr| {
                format!("its data is void, because {addr} has seen persistence turned off since; delete it")
            }),
            StartAction::RefuseGivenUp => self.fork.as_ref().map(Conflict::exit_message),
            StartAction::RefuseOther => self.other,
            StartAction::AwaitMap => self.descendant.map(|it| match it.is_unproven {
                true => it.to_string(),
                false => format!("{} has given this node up, and cannot be reached from here", it.name),
            }),
            StartAction::AwaitOriginal => self.original.map(|node| {
                format!(
                    "its data folder is at a new address or has a new --join, and its cluster answers at {node}. If this is no \
                     copy, add that address to --join. Copies start only after a clean stop of all nodes, or with another --cluster-name or --secret-file"
                )
            }),
            StartAction::Return
            | StartAction::Alone
            | StartAction::Relocate
            | StartAction::Join
            | StartAction::JoinOrRecover => None,
        };
        text.unwrap_or_default()
    }
}
