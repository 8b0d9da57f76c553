//! Writes to partitions that this node leads: executed at once, or collected as steps or as a job.

use std::ops::Range;
use std::sync::Arc;

use scatterhoard_command::Command;
use scatterhoard_ring::Slot;
use scatterhoard_store::{Read, Reply, Write};

use super::{Batch, BatchRequest, PartKind, Queued};
use crate::invalidation::tracking::TrackingId;
use crate::partition::admission::{Admitted, AdmittedSteps};
use crate::partition::{ForwardedWrites, Partition, weight};
use crate::server::execute::job_request::JobRequest;

/// The writes of a batch to one partition.
pub(super) struct PartitionWrites {
    pub(super) partition: Arc<Partition>,
    pub(super) content: Content,
    pub(super) writer: Option<TrackingId>,
    pub(super) forwarded: Option<ForwardedWrites>,
}

pub(super) enum Content {
    Steps(Steps),
    /// Requests for evaluation.
    Job(Vec<Arc<JobRequest>>),
}

/// Encoded steps of the log.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) admitted: AdmittedSteps,
    /// True if a step may create a collection that is much larger than the step.
    creates_collection: bool,
}

impl Steps {
    /// Returns true if the cost of a command cannot be estimated before these steps are applied.
    pub(super) fn hides_cost_of(&self, command: &Command<'_>) -> bool {
        self.creates_collection
            && matches!(command, Command::Write(write) if write.depends_on_size())
    }
}

impl Batch {
    /// Executes a short write at once, if that is possible.
    pub(super) fn write_unlogged(
        &self,
        partition: &Partition,
        slot: Slot,
        write: &Admitted<'_, '_>,
    ) -> Option<Reply<'static>> {
        // It must not overtake a queued write, or a read that may have to be repeated.
        let must_wait = self.writes.iter().any(|writes| writes.partition.id == partition.id)
            || self.leases.iter().any(|(leased, _)| leased.id == partition.id);
        if must_wait || weight(write.write()) > 0 {
            None
        } else {
            partition.write_unlogged(
                slot,
                write,
                (self.context.peer.as_ref().map(|it| &it.fence), self.now),
            )
        }
    }

    pub(super) fn add_to_job(
        &mut self,
        partition: &Arc<Partition>,
        request: BatchRequest<'_>,
        position: Range<usize>,
    ) -> Queued {
        if let Err(rejection) = partition.check_queue() {
            self.put_rejection(position, &rejection.into());
            return Queued::Added;
        }
        let request = match request {
            BatchRequest::Atomic(atomic) => Arc::clone(atomic),
            BatchRequest::Command(args, _) => {
                let copy = JobRequest::of_command(args, self.wall);
                self.writes_bytes += copy.held_bytes();
                copy
            }
        };
        let batch = self.join_writes(partition, || Content::Job(Vec::new()));
        let Content::Job(requests) = &mut self.writes[batch].content else {
            unreachable!("a job does not follow steps")
        };
        let index = requests.len();
        requests.push(request);
        self.push(position, PartKind::Evaluated { batch, index });
        Queued::Added
    }

    /// Assigns the next command to the writes to a partition, and returns their index.
    fn join_writes(
        &mut self,
        partition: &Arc<Partition>,
        empty: impl FnOnce() -> Content,
    ) -> usize {
        let known = self.writes.iter().position(|batch| batch.partition.id == partition.id);
        let batch = known.unwrap_or_else(|| {
            self.writes.push(PartitionWrites {
                partition: Arc::clone(partition),
                content: empty(),
                writer: self.context.requester.writer,
                forwarded: self
                    .context
                    .peer
                    .as_ref()
                    .map(|it| partition.forwarded_writes(&it.fence, Vec::new())),
            });
            self.writes.len() - 1
        });
        let position = self.context.peer.is_some().then(|| self.position_of(self.parts.len()));
        if let Some(forwarded) = &mut self.writes[batch].forwarded {
            forwarded.positions.extend(position);
        }
        batch
    }

    pub(super) fn add_write(
        &mut self,
        partition: &Arc<Partition>,
        slot: Slot,
        (write, admitted): (&Write<'_>, Admitted<'_, '_>),
        request: Range<usize>,
    ) {
        let empty = || Content::Steps(Steps::default());
        let batch = self.join_writes(partition, empty);
        let Content::Steps(writes) = &mut self.writes[batch].content else {
            unreachable!("steps do not follow a job")
        };
        let (index, before) = (writes.admitted.count(), writes.admitted.bytes());
        writes.admitted.push(slot, admitted, request.len());
        let (weight, reply_bytes) = partition.cost(write);
        // The estimate does not know the elements that earlier steps add.
        let weight = weight + if write.depends_on_size() { before / 8 } else { 0 };
        writes.admitted.add_weight(weight);
        self.ends_with_long_command = weight >= super::WRITES_BYTES_MAX;
        writes.creates_collection |= write.creates_collection();
        self.writes_bytes += writes.admitted.bytes() - before + weight + reply_bytes;
        if let Some(key) = write.replied_key() {
            let length = Read::Length { key };
            let reply =
                partition.store.lock().read(slot, &length, partition.time(self.now)).into_owned();
            if let Reply::Int(length) = reply {
                self.writes_bytes += usize::try_from(length).unwrap_or(0);
            }
        }
        if let Write::UpdatePending { request, .. } = write
            && scatterhoard_pending::Request::has_long_reply(request)
        {
            self.writes_bytes += partition.store.lock().slot_usage(slot).pending_bytes;
        }
        self.push(request, PartKind::Write { batch, index });
    }
}
