//! Every change of the voters passes through a joint configuration, which openraft would skip if the old and the new
//! majorities intersect.
//!
//! A recovery relies on it: the copies of half of the voters must meet the quorums of the previous and the next
//! membership, too. Otherwise, A could remove B and continue alone, while the file of B still counts as one of two.

use std::fmt;

use openraft::errors::{ClientWriteError, MembershipError, RaftError};
use openraft::membership::{RaftMembership, RaftMembershipEdit};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition};
use scatterhoard_ring::ReplicaId;

use crate::raft::{LogId, Membership, Raft, ReplicaNode, Types};

pub(crate) type Changes = ChangeMembers<ReplicaId, ReplicaNode>;

/// The next entry towards the changed membership. It is the only edit that a [`Raft`] accepts.
#[derive(Debug)]
pub(crate) struct NextMembership(Changes);

impl fmt::Display for NextMembership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftMembershipEdit<Membership> for NextMembership {
    type Error = <Changes as RaftMembershipEdit<Membership>>::Error;

    fn apply(
        self,
        current: &Membership,
        retain: bool,
    ) -> Result<Membership, MembershipError<ReplicaId, Self::Error>> {
        let goal = self.0.apply(current, retain)?;
        let has_voters = current.get_joint_config().ends_with(goal.get_joint_config());
        Ok(if has_voters { goal } else { current.joint_with(&goal) })
    }
}

/// Commits the changes, if the newest membership has the log id `guard`. An error may leave a joint configuration.
pub(crate) async fn commit(
    raft: &Raft,
    changes: Changes,
    guard: Option<LogId>,
) -> Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>> {
    let append = |changes, last_membership_log_id| {
        let guard = Precondition::LastMembershipLogId { last_membership_log_id };
        raft.change_membership_if(NextMembership(changes), false, [guard])
    };
    let first = append(changes, guard).await?;
    match first.membership.as_ref().map(|it| it.get_joint_config().as_slice()) {
        Some([_, voters]) => {
            append(Changes::ReplaceAllVoters(voters.clone()), Some(first.log_id)).await
        }
        _ => Ok(first),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn replicas(bits: u64) -> BTreeSet<ReplicaId> {
        (0..6).filter(|at| bits >> at & 1 == 1).map(ReplicaId::new).collect()
    }

    #[test]
    fn any_other_voters_are_reached_through_a_joint_configuration() {
        let all = replicas(u64::MAX);
        let nodes = BTreeMap::from_iter(all.iter().map(|&id| (id, ReplicaNode::default())));
        for old in (1..64).map(replicas) {
            let before = Membership::new(vec![old.clone()], nodes.clone()).unwrap();
            for new in (1..64).map(replicas) {
                let edit = || NextMembership(Changes::ReplaceAllVoters(new.clone()));
                let first = edit().apply(&before, false).unwrap();
                let mut halves = vec![old.clone(), new.clone()];
                halves.dedup();
                assert_eq!(*first.get_joint_config(), halves);

                let second = edit().apply(&first, false).unwrap();
                let kept = BTreeSet::from_iter(second.nodes().map(|(&id, _)| id));
                assert_eq!(kept, &all - &(&old - &new));
                assert_eq!(*second.get_joint_config(), [new]);
            }
        }
    }
}
