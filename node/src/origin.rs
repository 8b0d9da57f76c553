//! Origin of commands.

use scatterhoard_ring::{ClusterMap, Database};

/// The port that received a command. It decides how commands for keys of other nodes are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The cluster port: clients are redirected.
    Cluster,
    /// The any-key port: commands are forwarded to the other node. A connection to the cluster port has this origin
    /// while it has selected a database from 1 to 15.
    AnyKey,
    /// A request from a peer: it gets no result for keys that this node does not lead, and retries elsewhere.
    Peer,
}

impl Origin {
    /// The origin of the commands of a client of this port that has selected a database. Redis Cluster has only
    /// database 0, so a client that selects another one expects a single server.
    pub(crate) fn in_database(self, selected: Database) -> Self {
        if self == Self::Cluster && selected != Database::ZERO { Self::AnyKey } else { self }
    }

    /// The database that a client of this port uses after it has selected one. A peer has resolved it already.
    pub(crate) fn database(self, map: &ClusterMap, selected: Database) -> Database {
        match self {
            Self::AnyKey => map.any_key_database(selected),
            Self::Cluster => map.cluster_port_database(selected),
            Self::Peer => selected,
        }
    }
}
