//! The fence of a forwarded request: the terms in which its writes may be logged.

use bytes::{Buf, BufMut, Bytes};
use scatterhoard_ring::{Generation, PartitionId};
use scatterhoard_store::{RequestId, UnixMillis};

/// The term of a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTerm {
    pub(crate) generation: Generation,
    pub(crate) term: u64,
}

/// The id of a request, and for each partition the only term in which its writes may be logged. So a leader of a later
/// term knows all of them that are ever applied, however long the request is delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fence {
    pub(crate) request: RequestId,
    pub(crate) terms: Vec<(PartitionId, LeaderTerm)>,
}

impl Fence {
    pub(crate) fn term_of(&self, partition: PartitionId) -> Option<LeaderTerm> {
        self.terms.iter().find(|&&(id, _)| id == partition).map(|&(_, term)| term)
    }

    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64(self.request.time.millis());
        out.put_u64(self.request.nonce);
        out.put_u16(u16::try_from(self.terms.len()).expect("partition ids have 16 bits"));
        for (partition, LeaderTerm { generation, term }) in &self.terms {
            out.put_u16(partition.number());
            out.put_u32(generation.number());
            out.put_u64(*term);
        }
    }

    pub(crate) fn decode(body: &mut Bytes) -> Option<Self> {
        let time = UnixMillis::new(body.try_get_u64().ok()?);
        let request = RequestId { time, nonce: body.try_get_u64().ok()? };
        let terms = (0..body.try_get_u16().ok()?).map(|_| {
            let partition = PartitionId::new(body.try_get_u16().ok()?);
            let generation = Generation::new(body.try_get_u32().ok()?);
            Some((partition, LeaderTerm { generation, term: body.try_get_u64().ok()? }))
        });
        Some(Self { request, terms: terms.collect::<Option<_>>()? })
    }
}
