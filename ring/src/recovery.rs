//! The decision about a Raft group without a leader: it continues, waits, or is recovered as a new generation.
//!
//! [`decide`] serves partitions and the controller, with and without data folders, in a running cluster and at a cold
//! start. It reduces the [`Evidence`] to [`Facts`], and [`action`] is the table of their cases.
//!
//! A new generation needs two proofs: the old one can never commit again, and the survivor has what it has committed.
//! Silence proves neither. There are two ways to them:
//!
//! - **Nobody is absent.** Each node that may have a vote has answered or ended, and its folder is back or given up. Votes
//!   are in memory only, so replicas that elect no leader now never will. The best of all copies is the survivor.
//! - **Final copies meet every quorum.** A copy is *final* if its replica never votes or acknowledges again, and if it has
//!   all that the replica has acknowledged. Each commit needs one of them, so the best one has all commits, and the absent
//!   nodes can make no further one. A live replica becomes final by *retiring*.
//!
//! The first proof must always hold. A partition continues without the second if its settings permit that [loss].
//!
//! Retiring is visible in the evidence, so any node can continue a recovery that another one has begun.

mod copies;
mod evidence;
mod last_positions;
mod loss;
mod records;
mod sources;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::copies::{CopyInfo, best_copies};
pub use self::evidence::{Configuration, Evidence, FolderInfo, LogPosition, ReplicaInfo};
pub use self::last_positions::LastPositions;
pub use self::records::{ConfirmedVoters, LostMajority, RecoveryRecords};
pub use self::sources::{Source, SourceId, source_of};
use crate::{
    ClusterMap, Feature, Generation, GroupId, NodeId, PersistenceMode, Placement, Replica,
    ReplicaId, SlotRange,
};

/// The next step for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A quorum answers, or the initial replica is starting: the group needs no help.
    Continue,
    /// The group will be recovered without an operator, but not yet.
    Wait(Reason),
    /// These replicas must retire. A recovery follows.
    Retire {
        /// The live replicas.
        replicas: Vec<Replica>,
        /// True if they may have a leader, which cannot commit because of failed disks.
        is_stalled: bool,
    },
    /// The next generation starts from the best copies of this node. `None`: no data is left, and any node may start it.
    Recover(Option<NodeId>),
    /// The same, although absent nodes may have later writes. It holds only while the placement stays the same.
    RecoverWithLoss(Option<NodeId>),
    /// The group waits until a node or file returns, or an operator gives it up.
    AskOperator(Reason),
}

/// The reason why a group is not recovered now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// These nodes may be part of a quorum, or their folders may have the only copies of writes.
    Absent(BTreeSet<NodeId>),
    /// The present copies suffice. These nodes get `--replace-after` to return, which would save copying their data.
    Expected(BTreeSet<NodeId>),
    /// These nodes get `--replace-after` to return with the last writes, which the settings permit to lose.
    ExpectedWithWrites(BTreeSet<NodeId>),
    /// These nodes may have the last writes. [`LostMajority::Continue`] would give those up.
    LostMajority(BTreeSet<NodeId>),
    /// This node has the best copy, but a later generation may have acknowledged writes.
    Outdated(NodeId),
    /// This node has the best copy, and is not a member.
    NotMember(NodeId),
    /// These files, each with its node, may have had writes that no intact copy has.
    Damaged(Vec<(NodeId, String)>),
    /// This voter of the controller may have made decisions that no node that answered knows.
    Unwitnessed(NodeId),
    /// The last positions of this voter of the controller show decisions that no node that answered knows.
    Ahead(NodeId),
}

/// Decides about a group. `None`: the map has no such group.
///
/// The map must be the newest one of all nodes that answered.
#[must_use]
pub fn decide(map: &ClusterMap, group: GroupId, evidence: &Evidence) -> Option<Decision> {
    let case = Case::new(map, group, evidence)?;
    let decision = case.decide();
    case.assert_safe(&decision);
    Some(decision)
}

/// Returns true if a recovery of the controller leaves out nodes that may have votes or copies.
#[must_use]
pub fn controller_has_absent(map: &ClusterMap, evidence: &Evidence) -> bool {
    Case::new(map, GroupId::Controller, evidence).is_some_and(|it| !it.absent().is_empty())
}

/// The input of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Facts {
    quorum: Quorum,
    /// See [`Case::absent`].
    has_absent: bool,
    /// Both proofs: see [`Case::finalist`].
    finals: Proof,
    /// Only the first proof: see [`Case::over`].
    over: Proof,
    permits_loss: bool,
    /// See [`Case::is_due`].
    is_due: bool,
    /// See [`Case::doubt`].
    has_doubt: bool,
}

/// The ability of the current generation to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quorum {
    /// It commits, or may begin to.
    Present,
    /// It elects a leader, but too few of its disks work to commit, and so to change its voters.
    Stalled,
    /// A bare majority of its voters answers, but has long elected no leader: they may not reach each other.
    Divided,
    /// The replicas that answered elect no leader.
    Missing,
}

/// Some replicas of the current generation, compared with its quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Enough,
    EnoughAfterRetiring,
    TooFew,
}

/// The output of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Continue,
    Expect,
    Retire,
    RecoverFromAll,
    RecoverFromFinals,
    ExpectWrites,
    RetireAll,
    RecoverWithLoss,
    AskAboutAbsent,
    AskAboutDoubt,
}

/// The table of cases.
const fn action(facts: Facts) -> Action {
    use Proof::{Enough, EnoughAfterRetiring, TooFew};
    use Quorum::{Divided, Missing, Present, Stalled};
    let Facts { quorum, has_absent, finals, over, permits_loss, is_due, has_doubt } = facts;
    match (quorum, has_absent, finals, is_due, has_doubt) {
        (Present, ..) => Action::Continue,
        (Stalled | Divided, _, EnoughAfterRetiring, ..) => Action::Retire,
        (Stalled | Divided, _, Enough | TooFew, ..) => Action::Continue,
        (Missing, false, _, _, false) => Action::RecoverFromAll,
        (Missing, false, _, _, true) => Action::AskAboutDoubt,
        (Missing, true, Enough | EnoughAfterRetiring, false, _) => Action::Expect,
        (Missing, true, EnoughAfterRetiring, true, _) => Action::Retire,
        (Missing, true, Enough, true, _) => Action::RecoverFromFinals,
        (Missing, true, TooFew, _, true) => Action::AskAboutAbsent,
        (Missing, true, TooFew, _, false) => match (over, permits_loss, is_due) {
            (TooFew, ..) | (_, false, _) => Action::AskAboutAbsent,
            (Enough | EnoughAfterRetiring, true, false) => Action::ExpectWrites,
            (EnoughAfterRetiring, true, true) => Action::RetireAll,
            (Enough, true, true) => Action::RecoverWithLoss,
        },
    }
}

/// The part of each half of a membership that some copies must have.
#[derive(Clone, Copy)]
enum Share {
    /// Every quorum includes one of them. That also holds for the previous and the next membership, because voters change only
    /// through one with both halves.
    Half,
    /// Also, no other nodes can have such a share.
    Majority,
}

impl Share {
    const fn is_reached(self, count: usize, voters_count: usize) -> bool {
        match self {
            Self::Half => 2 * count >= voters_count,
            Self::Majority => 2 * count > voters_count,
        }
    }
}

/// A copy, and the node that has it now.
struct Held {
    holder: NodeId,
    info: CopyInfo,
}

/// A node with its best copy for each range of slots.
struct Survivor<'a> {
    node: NodeId,
    parts: Vec<(&'a CopyInfo, SlotRange)>,
}

/// The fitness of a node to be the survivor; the first field counts most.
///
/// Only before a merge can different nodes be best for different slots. The first voters of the child then have equal data,
/// and differ in entries after the seal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_best_for_all_slots: bool,
    slots_count: u16,
    has_no_damage: bool,
    best_slots_count: u16,
    is_able: bool,
    /// A disk that cannot create files shows no failure while nothing tries that.
    has_file: bool,
    /// So that the nodes share the loading.
    is_planned_leader: bool,
    is_member: bool,
    node: Reverse<NodeId>,
}

/// One group with all its copies.
struct Case<'a> {
    map: &'a ClusterMap,
    evidence: &'a Evidence,
    group: GroupId,
    generation: Generation,
    placement: &'a Placement,
    slots: SlotRange,
    copies: Vec<Held>,
}

impl<'a> Case<'a> {
    fn new(map: &'a ClusterMap, group: GroupId, evidence: &'a Evidence) -> Option<Self> {
        let (generation, slots) = (map.generation(group)?, map.slots_of(group)?);
        let running = evidence.replicas_of(map, group).into_iter();
        // A removed member cannot be the survivor, and its outdated copy is no reason to wait for an operator.
        let running = running.filter(|(node, info)| {
            map.recovery.lost_majority == LostMajority::Wait
                || map.persistence.is_on()
                || info.generation >= generation
                || map.members.contains_key(node)
        });
        let running = running.map(|(node, info)| (node, CopyInfo::running(info, slots, node)));
        let files = evidence
            .folders
            .iter()
            .flat_map(|(&node, folder)| folder.copies.iter().map(move |file| (node, file.clone())));
        let files = files
            .filter(|(_, it)| map.is_copy_of(it, group) && it.replica.generation <= generation);
        let copies = running.chain(files).map(|(holder, info)| Held { holder, info }).collect();
        let placement = map.placement(group)?;
        Some(Self { map, evidence, group, generation, placement, slots, copies })
    }

    fn decide(&self) -> Decision {
        let absent = self.absent();
        let finalist = self.finalist();
        let live = Vec::from_iter(self.copies.iter().filter(|it| self.can_retire(it)));
        let is_usable = |it: &Held| it.info.damage.is_none() || self.evidence.accepts_damage;
        let best = self.survivor(is_usable);
        let doubt = self.doubt(best.as_ref());
        let facts = Facts {
            quorum: self.quorum(),
            has_absent: !absent.is_empty(),
            finals: match finalist {
                None => Proof::TooFew,
                Some(_) if live.is_empty() => Proof::Enough,
                Some(_) => Proof::EnoughAfterRetiring,
            },
            over: self.over(),
            permits_loss: self.permits_loss(),
            is_due: finalist.map_or_else(|| self.is_loss_due(), |it| self.is_due(&it, &absent)),
            has_doubt: doubt.is_some(),
        };
        let replica = |it: &Held| Replica { id: it.info.replica.replica, node: it.holder };
        match action(facts) {
            Action::Continue => Decision::Continue,
            Action::Expect => Decision::Wait(Reason::Expected(absent)),
            Action::Retire => {
                let replicas = live.into_iter().map(replica).collect();
                Decision::Retire { replicas, is_stalled: facts.quorum == Quorum::Stalled }
            }
            Action::RecoverFromAll => self.recover(best),
            Action::RecoverFromFinals => self.recover(self.survivor(|it| self.is_final(it))),
            Action::ExpectWrites => Decision::Wait(Reason::ExpectedWithWrites(absent)),
            Action::RetireAll => {
                let voting = self.running().filter(|it| it.info.replica.votes);
                Decision::Retire { replicas: voting.map(replica).collect(), is_stalled: false }
            }
            Action::RecoverWithLoss => match self.recover(best) {
                Decision::Recover(survivor) => Decision::RecoverWithLoss(survivor),
                waiting => waiting,
            },
            Action::AskAboutAbsent
                if facts.over != Proof::TooFew && self.has_choice() && !facts.has_doubt =>
            {
                Decision::AskOperator(Reason::LostMajority(absent))
            }
            Action::AskAboutAbsent => Decision::AskOperator(Reason::Absent(absent)),
            Action::AskAboutDoubt => Decision::AskOperator(doubt.expect("the facts have it")),
        }
    }

    fn recover(&self, survivor: Option<Survivor<'_>>) -> Decision {
        let Some(Survivor { node, .. }) = survivor else { return Decision::Recover(None) };
        if self.map.removed_members.contains_key(&node) {
            Decision::AskOperator(Reason::NotMember(node))
        } else if self.map.members.contains_key(&node) || self.group == GroupId::Controller {
            // A process that recovers the controller becomes a member by that.
            Decision::Recover(Some(node))
        } else {
            Decision::Wait(Reason::NotMember(node))
        }
    }

    /// Checks the rules that keep acknowledged writes, independently of the table.
    fn assert_safe(&self, decision: &Decision) {
        match decision {
            Decision::Continue | Decision::Wait(_) | Decision::AskOperator(_) => return,
            Decision::Retire { replicas, is_stalled } => {
                assert!(self.map.versions.allows(Feature::Retiring), "all members can retire");
                assert!(!replicas.is_empty(), "retiring makes progress");
                assert!(
                    *is_stalled || self.is_divided() || !self.elects(|_| true),
                    "a working quorum never retires"
                );
            }
            Decision::RecoverWithLoss(_) => {
                assert!(self.running().all(|it| !it.info.replica.votes), "only absent nodes vote");
                assert!(self.group != GroupId::Controller, "the controller gives up no entry");
                assert!(!self.syncs_each(), "the mode always gives up no write");
            }
            Decision::Recover(survivor) => {
                assert!(!self.elects(|_| true), "a generation with a quorum is never replaced");
                let is_proof = |it: &Held| {
                    Some(it.holder) == *survivor
                        && self.is_final(it)
                        && self.has_share(&it.info, |it| self.is_final(it), Share::Half)
                };
                assert!(
                    self.absent().is_empty() || self.copies.iter().any(is_proof),
                    "absent nodes can never commit, and have no commit that the survivor lacks"
                );
                let has_data =
                    |it: &Held| it.info.replica.position.is_some() && it.info.damage.is_none();
                assert!(
                    survivor.is_some() || !self.copies.iter().any(has_data),
                    "a generation starts empty only if no copy is left"
                );
            }
        }
        assert!(!self.is_starting(), "a generation that can still begin to serve is left alone");
    }

    fn is_current(&self, copy: &Held) -> bool {
        (copy.info.replica.group, copy.info.replica.generation) == (self.group, self.generation)
    }

    /// The replicas of the current generation that nodes have open.
    fn running(&self) -> impl Iterator<Item = &Held> {
        self.copies.iter().filter(|it| it.info.file.is_none() && self.is_current(it))
    }

    /// The memberships that these replicas know.
    fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.running().flat_map(|it| &it.info.replica.configurations)
    }

    fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.configurations().flat_map(Configuration::nodes)
    }

    /// Returns true if each commit needs the files of a majority.
    fn syncs_each(&self) -> bool {
        let promised = self.map.persistence.promised;
        promised == PersistenceMode::Always
            || self.group == GroupId::Controller && promised != PersistenceMode::Off
    }

    fn replace_after(&self) -> Duration {
        Duration::from_millis(self.map.settings.replace_after_ms.into())
    }

    // The quorum.

    fn quorum(&self) -> Quorum {
        let has_later_generation =
            self.copies.iter().any(|it| it.info.replica.generation > self.generation);
        if has_later_generation || self.is_starting() {
            // In the first case, this map is too old to decide.
            return Quorum::Present;
        } else if !self.elects(|_| true) {
            return Quorum::Missing;
        }
        let can_write = |node| !self.evidence.has_failed_disk(node);
        // Such a node can continue in place of the voters that cannot write.
        let has_successor =
            self.survivor(|it| self.is_current(it)).is_some_and(|it| can_write(it.node));
        let lacks_voter = self.placement.nodes().any(|node| self.voters().all(|it| it != node));
        let needs_voter = (self.voters().any(|node| self.has_ended(node))
            || lacks_voter && has_successor)
            && self.has_most_members(can_write);
        let would_help = needs_voter || has_successor && self.has_working_target();
        if self.syncs_each() && !self.elects(can_write) && would_help {
            Quorum::Stalled
        } else if self.is_divided() {
            Quorum::Divided
        } else {
            Quorum::Present
        }
    }

    /// Returns true if the voters are to change, and enough disks work for the new ones and for a recovery.
    ///
    /// A and B vote, and the disk of B fails. Neither the removal of B nor the promotion of C commits without it.
    fn has_working_target(&self) -> bool {
        let can_write = |node| !self.evidence.has_failed_disk(node);
        let can_commit_recovery = || match self.group {
            GroupId::Controller => self.has_most_members(can_write),
            GroupId::Partition(_) => Case::new(self.map, GroupId::Controller, self.evidence)
                .is_some_and(|it| it.elects(can_write)),
        };
        let works = |node: &NodeId| self.evidence.replicas.contains_key(node) && can_write(*node);
        let working_count = self.placement.nodes().filter(works).count();
        let mut halves = self.running().flat_map(|it| it.info.halves());
        halves.any(|half| !half.keys().copied().eq(self.placement.ids()))
            && Share::Majority.is_reached(working_count, self.placement.replicas.len())
            && can_commit_recovery()
    }

    /// The link between A and B is cut. C reaches both, but has no vote, or has lost it in a restart. The time is only a hint: A
    /// and B retire, which is the proof. Without C, no other placement would help.
    fn is_divided(&self) -> bool {
        let needs_all = |half: &BTreeMap<ReplicaId, NodeId>| {
            let count = self.count(half, |it| self.can_retire(it));
            count > 1 && !Share::Majority.is_reached(count - 1, half.len())
        };
        self.map.versions.allows(Feature::RecoveryRecords)
            && self.group != GroupId::Controller
            && self.evidence.leaderless_for >= self.replace_after()
            && self.evidence.replicas.len() > 2
            && self.running().any(|it| it.info.halves().iter().any(needs_all))
    }

    /// Returns true if a replica on these nodes can be elected by them: in its newest membership, committed or not, each
    /// half has a majority of voters whose logs are not ahead of its own.
    fn elects(&self, takes_part: impl Fn(NodeId) -> bool) -> bool {
        let live = || {
            let live = self.running().filter(|it| it.info.replica.votes && takes_part(it.holder));
            live.map(|it| &it.info)
        };
        live().any(|candidate| {
            let grants = |half: &BTreeMap<ReplicaId, NodeId>| {
                let voters = live().map(|it| &it.replica).filter(|voter| {
                    half.contains_key(&voter.replica)
                        && voter.position <= candidate.replica.position
                });
                Share::Majority.is_reached(voters.count(), half.len())
            };
            !candidate.replica.configurations.is_empty() && candidate.halves().iter().all(grants)
        })
    }

    /// Returns true if the node of the initial replica has answered before it has created the group.
    fn is_starting(&self) -> bool {
        let GroupId::Partition(id) = self.group else { return false };
        let initial = self.placement.node_of(self.map.partitions[&id].initial_replica);
        // The answers have different ages: a learner may know the group, although that node had not opened it yet.
        let is_unopened =
            |initial: Replica| self.running().all(|it| it.info.replica.replica != initial.id);
        initial.is_some_and(|node| self.evidence.replicas.contains_key(&node))
            && (self.configurations().next().is_none()
                || self.map.recovering_replica(self.group).is_some_and(is_unopened))
    }

    // The absent nodes.

    fn has_ended(&self, node: NodeId) -> bool {
        // A newer membership than the placement is from a map that was lost with its controller, and had other members.
        let knows_all_members = self.configurations().all(|it| it.epoch <= self.placement.epoch);
        self.evidence.ended.contains(&node) || knows_all_members && !self.map.lists(node)
    }

    /// The nodes that may still vote and have not answered, and those whose folders may have a copy and are not back.
    fn absent(&self) -> BTreeSet<NodeId> {
        let (map, evidence) = (self.map, self.evidence);
        let mut nodes = BTreeSet::from_iter(self.voters().chain(self.placement.nodes()));
        // A group changes only to its placement, so there were no other voters after a membership with that epoch. The
        // placement of the controller is from its own map, which may be old.
        let known_epoch = self.configurations().map(|it| it.epoch).max();
        if known_epoch != Some(self.placement.epoch) || self.group == GroupId::Controller {
            nodes.extend(map.members.keys().chain(map.removed_members.keys()));
        }
        let may_vote = |node| !evidence.replicas.contains_key(&node) && !self.has_ended(node);
        let lacks_folder = |node| {
            map.persistence.is_on()
                && !evidence.has_folder_of(node)
                && !evidence.given_up.contains(&node)
        };
        nodes.retain(|&node| may_vote(node) || map.lists(node) && lacks_folder(node));
        // The membership in a file can be newer than every saved map, and name nodes that this one lacks.
        let all = self.copies.iter().flat_map(|it| &it.info.replica.configurations);
        let newer = all.filter(|it| it.epoch > map.epoch).flat_map(Configuration::nodes);
        nodes.extend(newer.filter(|&node| lacks_folder(node)));
        nodes
    }

    /// Returns true if most members, or their folders, are at such nodes. An old copy of the folder of a first voter, who
    /// was the only one, must not start a cluster alone.
    fn has_most_members(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let Evidence { replicas, folders, .. } = self.evidence;
        let is_present = |&&member: &&NodeId| {
            replicas.contains_key(&member) && counts(member)
                || self.last_positions(member).is_some()
                || folders.iter().any(|(&at, it)| it.processes.contains(&member) && counts(at))
        };
        let members = &self.map.members;
        Share::Majority.is_reached(members.keys().filter(is_present).count(), members.len())
    }

    // The final copies.

    fn is_final(&self, copy: &Held) -> bool {
        let CopyInfo { replica, node, file, damage, is_final, .. } = &copy.info;
        let has_ended = self.evidence.ended.contains(node)
            || !self.map.lists(*node) && self.map.has_placed(replica.replica);
        self.is_current(copy)
            && damage.is_none()
            && match file {
                // Earlier releases report this while they may still acknowledge.
                None => !replica.votes && self.map.versions.allows(Feature::Retiring),
                Some(_) if *is_final => has_ended || *node == copy.holder,
                // B has crashed. An entry that A and B have committed is in its file only if each commit waits for that.
                Some(_) if self.map.versions.allows(Feature::RecoveryRecords) => {
                    has_ended && self.syncs_each()
                }
                Some(_) => has_ended && self.map.persistence.promised == PersistenceMode::Always,
            }
    }

    fn can_retire(&self, copy: &Held) -> bool {
        let ReplicaInfo { votes, position, .. } = copy.info.replica;
        self.map.versions.allows(Feature::Retiring)
            && self.is_current(copy)
            && copy.info.file.is_none()
            && votes
            && position.is_some()
    }

    /// The best of the copies that are final or can become so, if they are enough for a recovery without the absent nodes.
    fn finalist(&self) -> Option<Survivor<'_>> {
        let counts = |it: &Held| self.is_final(it) || self.can_retire(it);
        // A and B vote, and each has all commits. Only the one with the promise of the removed C continues.
        if self.breaks_tie()
            && let Some(finalist) = self.with_all_commits(counts, Share::Half)
            && matches!(finalist.parts[0].0.halves(), [voters] if voters.len() == 2)
        {
            return Some(finalist);
        }
        let has_lasting_promises =
            self.map.persistence.is_on() || !self.evidence.last_positions.is_empty();
        let share = match self.group {
            // The controller orders the recoveries of a partition.
            GroupId::Partition(_) => Share::Half,
            // Its own recoveries, by A and B or by B and C, meet only in B, which must keep its promise.
            GroupId::Controller if has_lasting_promises => Share::Majority,
            GroupId::Controller => return None,
        };
        self.with_all_commits(counts, share).filter(|_| self.has_most_members(|_| true))
    }

    fn breaks_tie(&self) -> bool {
        self.group == GroupId::Controller
            && self.evidence.has_tie_breaker
            && self.map.members.keys().any(|&it| self.evidence.has_folder_of(it))
    }

    /// Returns true if the absent nodes are not waited for any longer. They get `--replace-after` at a cold start, and if
    /// nothing but their silence is wrong. They get no time in a running cluster if none is a voter, or if another voter is gone: the
    /// outage has begun with that.
    fn is_due(&self, finalist: &Survivor<'_>, absent: &BTreeSet<NodeId>) -> bool {
        let wait = self.replace_after();
        let halves = finalist.parts[0].0.halves();
        let lacks_voter = halves.iter().flat_map(BTreeMap::values).any(|it| absent.contains(it));
        if !lacks_voter && !self.evidence.replicas.is_empty() {
            true
        } else if !self.running().any(|it| self.is_final(it) || self.can_retire(it)) {
            self.evidence.folders.get(&finalist.node).is_some_and(|it| it.uptime >= wait)
        } else {
            halves.iter().any(|half| self.count(half, |it| self.is_final(it)) > 0)
                || self.voters().any(|node| self.stands_in_for(finalist.parts[0].0, node))
                || self.breaks_tie()
                || self.evidence.leaderless_for >= wait
        }
    }

    /// The best of these copies of the current generation, if they have this share of its newest membership. It has every
    /// committed entry, provided that each has all that its replica has acknowledged.
    fn with_all_commits(
        &self,
        counts: impl Fn(&Held) -> bool,
        share: Share,
    ) -> Option<Survivor<'_>> {
        let counts = |it: &Held| self.is_current(it) && counts(it);
        let best = self.best(counts)?;
        let (winner, halves) = (&best.parts[0].0.replica, best.parts[0].0.halves());
        // The winner may be in an old copy of a folder.
        let has_later_voters = |it: &Held| {
            self.is_current(it)
                && it.info.replica.position > winner.position
                && it.info.halves() != halves
        };
        let is_complete = !halves.is_empty()
            && !self.copies.iter().any(has_later_voters)
            && self.has_share(best.parts[0].0, counts, share);
        is_complete.then_some(best)
    }

    /// Returns true if this share of the winner's voters has such a copy, or needs none.
    fn has_share(&self, winner: &CopyInfo, counts: impl Fn(&Held) -> bool, share: Share) -> bool {
        winner.halves().iter().all(|half| {
            let mut others = half.clone();
            others.retain(|_, &mut node| !self.stands_in_for(winner, node));
            share.is_reached(half.len() - others.len() + self.count(&others, &counts), half.len())
        })
    }

    /// The number of voters that have such a copy with whole data, and no damaged one. Clones count once.
    fn count(&self, voters: &BTreeMap<ReplicaId, NodeId>, counts: impl Fn(&Held) -> bool) -> usize {
        let has_copy = |id: &&ReplicaId| {
            let own = || self.copies.iter().filter(|it| it.info.replica.replica == **id);
            own().all(|it| it.info.damage.is_none())
                && own().any(|it| it.info.is_whole() && counts(it))
        };
        voters.keys().filter(has_copy).count()
    }

    // The survivor.

    /// Returns false if the node may be unable to start a generation, or to add voters to it. All nodes must agree on the
    /// survivor of the controller, so hints do not count for that.
    fn is_able(&self, node: NodeId) -> bool {
        !self.evidence.has_failed_disk(node)
            && (self.group == GroupId::Controller || !self.evidence.mute.contains(&node))
    }

    /// The node with the best of these copies. If it is not [able](Self::is_able), another one with all commits is preferred.
    fn survivor(&self, is_usable: impl Fn(&Held) -> bool) -> Option<Survivor<'_>> {
        let best = self.best(&is_usable)?;
        if self.is_able(best.node) {
            return Some(best);
        }
        let is_substitute = |it: &Held| {
            let has_all_acknowledged =
                it.info.file.is_none() || it.info.is_final || self.syncs_each();
            is_usable(it) && has_all_acknowledged && self.is_able(it.holder)
        };
        self.with_all_commits(is_substitute, Share::Half).or(Some(best))
    }

    fn best(&self, is_usable: impl Fn(&Held) -> bool) -> Option<Survivor<'_>> {
        let usable = Vec::from_iter(self.copies.iter().filter(|it| is_usable(it)));
        let ideal = best_copies(self.slots, usable.iter().map(|it| &it.info));
        let holders = BTreeSet::from_iter(usable.iter().map(|it| it.holder));
        let candidates = holders.into_iter().map(|node| {
            let own = usable.iter().filter(|it| it.holder == node).map(|it| &it.info);
            Survivor { node, parts: best_copies(self.slots, own) }
        });
        let is_saved = |it: &Held| it.info.file.is_some() && self.is_current(it);
        candidates.filter(|it| !it.parts.is_empty()).max_by_key(|Survivor { node, parts }| {
            let as_good = parts.iter().flat_map(|(own, slots)| {
                let equal = ideal.iter().filter(|(best, _)| best.rank() == own.rank());
                equal.filter_map(|(_, best_slots)| best_slots.intersection(*slots))
            });
            let best_slots_count = as_good.map(SlotRange::len).sum();
            let mut own = self.copies.iter().filter(|it| it.holder == *node);
            let is_best_for_all_slots = best_slots_count == slots_count(&ideal);
            Fitness {
                is_best_for_all_slots,
                slots_count: slots_count(parts),
                has_no_damage: is_best_for_all_slots || own.all(|it| it.info.damage.is_none()),
                best_slots_count,
                is_able: self.is_able(*node),
                has_file: self.copies.iter().any(|it| it.holder == *node && is_saved(it)),
                is_planned_leader: self.placement.leader_node() == Some(*node),
                is_member: self.map.members.contains_key(node),
                node: Reverse(*node),
            }
        })
    }

    /// A reason why even the best of all copies may lack commits, although nobody is absent.
    fn doubt(&self, best: Option<&Survivor<'_>>) -> Option<Reason> {
        let Evidence { accepts_damage, unwitnessed, promised_to, .. } = self.evidence;
        let parts = best.map_or(&[][..], |it| &it.parts);
        let damaged = self.copies.iter().filter_map(|it| Some((it, it.info.damage.clone()?)));
        let needed = damaged.filter(|(it, _)| !accepts_damage && !self.is_covered(&it.info, parts));
        let files = Vec::from_iter(needed.map(|(it, damage)| (it.holder, damage)));
        if !files.is_empty() {
            return Some(Reason::Damaged(files));
        } else if let Some(best) = best.filter(|it| self.is_outdated(it.parts[0].0)) {
            return Some(Reason::Outdated(best.node));
        }
        // The node with the promise may have created the next generation.
        let voters = || self.voters().chain(self.placement.nodes()).chain(*promised_to);
        let is_known = |node| self.knows_decisions_of(parts.first().map(|it| it.0), node);
        let unwitnessed =
            voters().filter(|&node| unwitnessed.contains(&node) && !is_known(node)).min();
        // A forgotten change may have made any member a voter.
        let noted = self.evidence.binding.keys().copied().filter(|&node| self.map.lists(node));
        let ahead = voters()
            .chain(noted)
            .filter(|&node| self.has_later_epoch(node) && !is_known(node))
            .min();
        let reason = ahead.map(Reason::Ahead).or(unwitnessed.map(Reason::Unwitnessed));
        reason.filter(|_| self.group == GroupId::Controller)
    }

    /// Returns true if the copy would undo a whole generation: A pauses, B continues alone, deletes a key and crashes, and A
    /// resumes with that key. The map has each generation before its first write. With folders, so has a file.
    fn is_outdated(&self, copy: &CopyInfo) -> bool {
        self.map.versions.allows(Feature::RecoveryRecords)
            && self.map.recovery.lost_majority == LostMajority::Wait
            && !self.map.persistence.is_on()
            && matches!(self.group, GroupId::Partition(id) if self.map.partitions[&id].is_open)
            && copy.replica.generation < self.generation
    }

    /// Returns true if the parts have all commits that a damaged copy may have had: they are of a later generation, or
    /// every quorum of their voters includes one whose copy is intact.
    fn is_covered(&self, damaged: &CopyInfo, parts: &[(&CopyInfo, SlotRange)]) -> bool {
        let covers = |part: &CopyInfo| {
            let is_intact = |half: &BTreeMap<_, _>| {
                Share::Half.is_reached(self.count(half, |_| true), half.len())
            };
            part.replica.generation > damaged.replica.generation
                || part.replica.generation == damaged.replica.generation
                    && part.halves().iter().all(is_intact)
        };
        let shared = |slots: SlotRange| slots.intersection(damaged.slots).map_or(0, SlotRange::len);
        let covered =
            parts.iter().filter(|(part, _)| covers(part)).map(|&(_, slots)| shared(slots));
        covered.sum::<u16>() == shared(self.slots)
    }
}

fn slots_count(parts: &[(&CopyInfo, SlotRange)]) -> u16 {
    parts.iter().map(|(_, slots)| slots.len()).sum()
}
