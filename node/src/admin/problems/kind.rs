//! The kinds of problems, and the table of their effects on requests and readiness.

use scatterhoard_api::{Level, Problem};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Scope;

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
    RejectedWrites,
    MemoryFull,
    /// Another history accepts writes, too. It affects no readiness: a stray copy would take the original from its clients.
    Fork,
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
    /// The effect on requests, the readiness checks that fail, and a command that helps.
    #[rustfmt::skip]
    fn row(self) -> (Requests, &'static [Scope], Option<&'static str>) {
        use Requests::{Fail, MayFail, Served};
        use Scope::{Cluster, Node};
        const STATUS: Option<&str> = Some("hoard status");
        const JOIN: Option<&str> = Some("hoard node --join ADDRESS");
        const WAIT: Option<&str> = Some("hoard ready --wait 10m");
        const MAXMEMORY: Option<&str> = Some("redis-cli -p PORT config set maxmemory BYTES");
        const POLICY: Option<&str> = Some("redis-cli -p ANY_KEY_PORT config set maxmemory-policy POLICY");
        match self {
            Self::NotMember                       => (Fail,    &[Node, Cluster], None),
            Self::Loading | Self::HeldWrites      => (Fail,    &[Node, Cluster], WAIT),
            Self::NoLeader | Self::StalledReshape => (Fail,    &[Node, Cluster], STATUS),
            Self::TooFewMembers                   => (Fail,    &[Node, Cluster], JOIN),
            Self::Disconnected                    => (Fail,    &[Node],          STATUS),
            Self::LostQuorum                      => (Fail,    &[Cluster],       Some("hoard recover")),
            Self::Election                        => (Fail,    &[Cluster],       STATUS),
            Self::Unreachable
            | Self::RejectedWrites                => (Fail,    &[],              STATUS),
            Self::MemoryFull                      => (Fail,    &[],              MAXMEMORY),
            Self::UnsyncedClock                   => (MayFail, &[Node, Cluster], None),
            Self::BrokenLink                      => (MayFail, &[Cluster],       None),
            Self::FailedDisk                      => (MayFail, &[Cluster],       STATUS),
            Self::DataFolder                      => (MayFail, &[],              STATUS),
            Self::NodeLeaving                     => (Served,  &[Node],          None),
            Self::FailedMember
            | Self::FailedReplica                 => (Served,  &[Cluster],       STATUS),
            Self::Incomplete                      => (Served,  &[Cluster],       Some("hoard ready --wait 60s")),
            Self::NoRoom | Self::MissingMembers   => (Served,  &[],              JOIN),
            Self::DifferingPolicies               => (Served,  &[],              POLICY),
            Self::ProtectedMemory
            | Self::LowerMaxmemory                => (Served,  &[],              MAXMEMORY),
            Self::Compression                     => (Served,  &[],              Some("hoard compression")),
            Self::Queue                           => (Served,  &[],              Some("hoard queues")),
            Self::FailedDump                      => (Served,  &[],              Some("redis-cli -p PORT save")),
            Self::NodeWarning | Self::SwappedPorts | Self::BlockedUdp | Self::TimeAhead
            | Self::MemberLeaving | Self::MissingReplicas | Self::Slow
            | Self::PartitionIds | Self::Fork     => (Served,  &[],              None),
        }
    }

    pub(super) fn of(problem: &Problem) -> Self {
        Self::deserialize(json!(problem.kind)).unwrap_or(Self::NodeWarning)
    }

    pub(super) fn requests(self) -> Requests {
        self.row().0
    }

    pub(super) fn problem(self, text: String) -> Problem {
        let (requests, scopes, command) = self.row();
        Problem {
            kind: json!(self).as_str().expect("a unit variant is a string").to_owned(),
            level: if requests == Requests::Fail || self == Self::Fork {
                Level::Critical
            } else {
                Level::Warning
            },
            text,
            command: command.map(str::to_owned),
            affects_ready: scopes.contains(&Scope::Cluster),
            affects_node_ready: scopes.contains(&Scope::Node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_releases_remain() {
        let paths = ["0.1.4/problem-kinds.txt", "0.1.5/problem-kinds.txt"];
        let texts = paths.map(|it| std::fs::read_to_string(scatterhoard_recorded::path(it)));
        for word in texts.iter().flat_map(|it| it.as_ref().unwrap().lines()) {
            assert_eq!(json!(Kind::deserialize(json!(word)).unwrap()), json!(word));
        }
    }
}
