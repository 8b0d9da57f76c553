//! Recovery with a loss: the proof that a generation is over without its last writes, and the settings that permit that.
//!
//! The copies may lack the last changes of the voters, too. So these rules use the
//! [possible voters](super::records::PossibleVoters) in the map. The controller has none: it never gives up an entry.

use super::{Case, Held, LostMajority, Proof, best_copies};
use crate::{FolderInfo, GroupId, NodeId, PersistenceMode, Replica};

impl Case<'_> {
    /// The replicas that may vote, and the size of the smallest membership.
    fn possible_voters(&self) -> Option<(impl Iterator<Item = Replica> + Clone, usize)> {
        let GroupId::Partition(id) = self.group else { return None };
        let voters = self.map.recovery.voters.get(&id)?;
        Some((voters.former.iter().chain(&self.placement.replicas).copied(), voters.count_min))
    }

    fn open(&self, replica: Replica) -> Option<&Held> {
        self.running().find(|it| it.info.replica.replica == replica.id)
    }

    fn has_stopped(&self, replica: Replica) -> bool {
        self.open(replica).is_none() && self.has_ended(replica.node)
    }

    /// Returns true if these replicas meet every quorum of every possible membership.
    fn meet_all_quorums(&self, counts: impl Fn(Replica) -> bool) -> bool {
        self.possible_voters()
            .is_some_and(|(all, count_min)| 2 * all.filter(|&it| !counts(it)).count() <= count_min)
    }

    /// The first proof: the voters that have retired or ended meet every quorum. Silence never counts.
    ///
    /// A is silent, and B and C have crashed. Their files name three voters. But if the placement was only A for a moment,
    /// A may be serving alone. Empty replicas retire, too: their answers may be older than their promotion.
    pub(super) fn over(&self) -> Proof {
        let can_be_over = |it| self.open(it).is_some() || self.has_stopped(it);
        if !self.meet_all_quorums(can_be_over) || !self.has_most_members(|_| true) {
            Proof::TooFew
        } else if self.running().any(|it| it.info.replica.votes) {
            Proof::EnoughAfterRetiring
        } else {
            Proof::Enough
        }
    }

    /// Returns true if the setting decides about writes that only absent nodes have.
    pub(super) fn has_choice(&self) -> bool {
        self.map.persistence.promised != PersistenceMode::Always
    }

    pub(super) fn permits_loss(&self) -> bool {
        self.has_choice()
            && (self.map.recovery.lost_majority == LostMajority::Continue || self.is_loss_of_mode())
    }

    /// Returns true if a majority has stopped, and the present copies have all that any majority has synced.
    ///
    /// A is silent, and B and C have crashed: one of their folders has each synced write. If C still runs, A and C may be a live
    /// majority, which loses nothing. If the disk of C is empty, a write that A and C have synced would be lost.
    fn is_loss_of_mode(&self) -> bool {
        let Some((all, _)) = self.possible_voters() else { return false };
        let is_empty = |it: &Held| it.info.replica.position.is_none();
        let may_run = |it| !self.has_stopped(it) && !self.open(it).is_some_and(is_empty);
        let stopped_count = all.clone().filter(|&it| self.has_stopped(it)).count();
        let has_majority_stopped = self.meet_all_quorums(|it| !may_run(it))
            && stopped_count > all.filter(|&it| may_run(it)).count();
        let is_present = |replica| match self.open(replica) {
            Some(copy) => is_empty(copy) || copy.info.is_whole(),
            None => {
                self.has_stopped(replica)
                    && self.folders_of(replica).any(|(&at, it)| self.has_all_files(at, it))
            }
        };
        self.map.persistence.promised != PersistenceMode::Off
            && has_majority_stopped
            && self.has_one_best_node()
            && self.meet_all_quorums(is_present)
    }

    fn folders_of(&self, replica: Replica) -> impl Iterator<Item = (&NodeId, &FolderInfo)> {
        self.evidence.folders.iter().filter(move |(_, it)| it.processes.contains(&replica.node))
    }

    /// A folder without a file has synced nothing, unless it has handed that over.
    fn has_all_files(&self, node: NodeId, folder: &FolderInfo) -> bool {
        let GroupId::Partition(id) = self.group else { return false };
        let files = || self.copies.iter().filter(|it| it.holder == node && it.info.file.is_some());
        files().all(|it| it.info.damage.is_none())
            && (files().any(|it| self.is_current(it) && it.info.is_whole())
                || self.map.recovery.voters[&id].moved_from.is_disjoint(&folder.processes))
    }

    /// Just after a merge, B may have the synced writes of one parent, and C those of the other.
    fn has_one_best_node(&self) -> bool {
        let is_intact = |it: &Held| it.info.damage.is_none();
        let intact = self.copies.iter().filter(|it| is_intact(it)).map(|it| &it.info);
        self.best(is_intact).is_some_and(|best| {
            best_copies(self.slots, intact).iter().all(|(ideal, slots)| {
                best.parts
                    .iter()
                    .any(|(own, part)| own.rank() == ideal.rank() && part.overlaps(*slots))
            })
        })
    }

    /// Returns true if the absent nodes have had `--replace-after`. After a stop of the majority, it counts from the last start.
    pub(super) fn is_loss_due(&self) -> bool {
        let all = self.possible_voters().into_iter().flat_map(|(all, _)| all);
        let folders = all.filter(|&it| self.has_stopped(it)).flat_map(|it| self.folders_of(it));
        let uptime = folders.map(|(_, it)| it.uptime).min().filter(|_| self.is_loss_of_mode());
        self.evidence.leaderless_for.max(uptime.unwrap_or_default()) >= self.replace_after()
    }
}
