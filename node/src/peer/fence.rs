//! The fence of a forwarded request: the terms in which its writes may be logged.

use scatterhoard_ring::{Generation, PartitionId};
use scatterhoard_store::RequestId;
use scatterhoard_wire::field::Counted;
use scatterhoard_wire::layout;

use crate::peer::foreign::Foreign;

layout! {
    /// The term of a partition's leader.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) struct LeaderTerm {
        pub(crate) generation: Generation,
        pub(crate) term: u64,
    }

    /// The id of a request, and for each partition the only term in which its writes may be logged. So a leader of a
    /// later term knows all of them that are ever applied, however long the request is delayed.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct Fence {
        pub(crate) request: RequestId as Foreign,
        pub(crate) terms: Vec<(PartitionId, LeaderTerm)> as Counted<u16>,
    }
}

impl Fence {
    pub(crate) fn term_of(&self, partition: PartitionId) -> Option<LeaderTerm> {
        self.terms.iter().find(|&&(id, _)| id == partition).map(|&(_, term)| term)
    }
}
