//! The kinds of problems, and the table of their effects on requests and readiness.

use scatterhoard_api::{Level, Problem};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Scope, advice};

/// In the order of the list: causes come before their effects. The names are part of the HTTP interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    NotMember,
    LostQuorum,
    Loading,
    /// This node lacks the connections that clients need. They should use another one.
    Disconnected,
    /// A leader or a majority does not answer, but it is not known yet which side has the fault.
    Unreachable,
    NoLeader,
    /// No leader, but not for longer than an election takes.
    Election,
    StalledReshape,
    TooFewMembers,
    HeldWrites,
    /// `CLIENT PAUSE` is in effect.
    Paused,
    RejectedWrites,
    MemoryFull,
    /// Another history accepts writes, too. It affects no readiness: a stray copy would take the original from its clients.
    Fork,
    ClientLimit,
    BrokenLink,
    UnsyncedClock,
    FailedMember,
    FailedDisk,
    DataFolder,
    FailedReplica,
    /// A warning of a node about itself, whose text has the advice. Also any kind of a later release.
    NodeWarning,
    SwappedPorts,
    BlockedUdp,
    TimeAhead,
    Compression,
    NoRoom,
    ProtectedMemory,
    DifferingPolicies,
    LowerMaxmemory,
    NodeLeaving,
    MemberLeaving,
    MissingMembers,
    MissingReplicas,
    Slow,
    Queue,
    FailedDump,
    PartitionIds,
    /// A difference from the plan, which the cluster normally removes by itself.
    Incomplete,
}

/// The effect of a problem on requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requests {
    Fail,
    MayFail,
    Served,
}

impl Kind {
    /// The effect on requests, and the readiness checks that fail.
    #[rustfmt::skip]
    fn row(self) -> (Requests, &'static [Scope]) {
        use Requests::{Fail, MayFail, Served};
        use Scope::{Cluster, Node};
        match self {
            Self::NotMember | Self::Loading | Self::HeldWrites | Self::NoLeader
            | Self::StalledReshape | Self::TooFewMembers                => (Fail,    &[Node, Cluster]),
            Self::Disconnected                                          => (Fail,    &[Node]),
            Self::LostQuorum | Self::Election                           => (Fail,    &[Cluster]),
            Self::Unreachable | Self::RejectedWrites | Self::MemoryFull
            | Self::Paused                                              => (Fail,    &[]),
            Self::UnsyncedClock                                         => (MayFail, &[Node, Cluster]),
            Self::BrokenLink | Self::FailedDisk                         => (MayFail, &[Cluster]),
            Self::DataFolder | Self::ClientLimit                        => (MayFail, &[]),
            Self::NodeLeaving                                           => (Served,  &[Node]),
            Self::FailedMember | Self::FailedReplica | Self::Incomplete => (Served,  &[Cluster]),
            Self::NoRoom | Self::MissingMembers | Self::DifferingPolicies
            | Self::ProtectedMemory | Self::LowerMaxmemory | Self::Compression
            | Self::Queue | Self::FailedDump | Self::NodeWarning | Self::SwappedPorts
            | Self::BlockedUdp | Self::TimeAhead | Self::MemberLeaving | Self::Slow
            | Self::MissingReplicas | Self::PartitionIds | Self::Fork   => (Served,  &[]),
        }
    }

    pub(super) fn of(problem: &Problem) -> Self {
        Self::deserialize(json!(problem.kind)).unwrap_or(Self::NodeWarning)
    }

    pub(super) fn requests(self) -> Requests {
        self.row().0
    }

    pub(super) fn problem(self, text: String) -> Problem {
        let (requests, scopes) = self.row();
        advice::general(self).attach(Problem {
            kind: json!(self).as_str().expect("a unit variant is a string").to_owned(),
            level: if requests == Requests::Fail || self == Self::Fork {
                Level::Critical
            } else {
                Level::Warning
            },
            text,
            member: None,
            advice: None,
            command: None,
            affects_ready: scopes.contains(&Scope::Cluster),
            affects_node_ready: scopes.contains(&Scope::Node),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_releases_remain() {
        let paths =
            ["0.1.4/problem-kinds.txt", "0.1.5/problem-kinds.txt", "0.1.6/problem-kinds.txt"];
        let texts = paths.map(|it| std::fs::read_to_string(scatterhoard_recorded::path(it)));
        for word in texts.iter().flat_map(|it| it.as_ref().unwrap().lines()) {
            assert_eq!(json!(Kind::deserialize(json!(word)).unwrap()), json!(word));
        }
    }
}
