//! Commands for keys that another node leads: redirected (`MOVED`), answered from the near cache, or grouped
//! by node.

use std::ops::Range;

use scatterhoard_command::{Command, keys_of_write};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_ring::{DatabaseSlot, NodeId, PartitionId, Slot};

use super::{Batch, BatchRequest, Effect, PartKind, Queued};
use crate::invalidation::write_guard::WriteGuard;
use crate::origin::Origin;
use crate::peer::forward::Senders;
use crate::server::context::Route;
use crate::server::execute::job_request::JobRequest;
use crate::server::forward::{Pipeline, combined};

impl Batch {
    pub(super) fn add_nonlocal(
        &mut self,
        command: BatchRequest<'_>,
        slot: DatabaseSlot,
        request: Range<usize>,
    ) -> Queued {
        let Some(partition) = self.routes.partition_of(slot).map(|partition| partition.id) else {
            if self.routes.cluster_map().is_some() {
                // The database may be created by this command, and the next ones can then share a batch.
                return Queued::FinishFirst;
            }
            self.push(request, PartKind::Slow);
            return Queued::Added;
        };
        if self.postponed.contains(&partition) {
            self.push(request, PartKind::Slow);
            return Queued::Added;
        }
        if self.writes.iter().any(|writes| writes.partition.id == partition)
            || self.leases.iter().any(|(read, _)| read.id == partition)
        {
            // This node was the leader a moment ago. An earlier read may have to be served again before the
            // next command.
            return Queued::FinishFirst;
        }
        if let BatchRequest::Command(_, Command::Read(read)) = command
            && self.context.requester.near
            && slot.database.is_sharded()
            && !self.forwarded_writes.contains(&partition)
            && let Some(queued) = self.add_near(partition, slot, read, request.clone())
        {
            return queued;
        }
        if self.context.origin == Origin::AnyKey
            && let Some(&(_, node)) = self.forwarded.iter().find(|&&(id, _)| id == partition)
        {
            // Even if the leader has changed since: at another node, this command could arrive first.
            self.add_remote((partition, node), command, request);
            return Queued::Added;
        }
        let route = self.core.route_for(self.context.origin, slot);
        match (route, self.context.origin) {
            (Route::Remote { node, .. }, Origin::Cluster) => {
                let error = self.core.moved(slot.slot, node);
                self.put_rejection(request, &error);
            }
            (Route::Remote { node, .. }, Origin::AnyKey) => {
                self.forwarded.push((partition, node));
                self.add_remote((partition, node), command, request);
            }
            // This node has just become the leader, or no leader is known.
            (
                Route::Local(_)
                | Route::Electing
                | Route::Down
                | Route::Absent
                | Route::Remote { .. },
                _,
            ) => {
                self.postpone(partition, request);
            }
        }
        Queued::Added
    }

    fn add_remote(
        &mut self,
        (partition, node): (PartitionId, NodeId),
        command: BatchRequest<'_>,
        request: Range<usize>,
    ) {
        let effect = match command {
            BatchRequest::Command(_, command) => Effect::of(command),
            BatchRequest::Atomic(atomic) => atomic.effect(),
        };
        if effect == Effect::Writes
            && self.context.requester.near
            && !self.forwarded_writes.contains(&partition)
        {
            self.forward_near_reads(partition, node);
            self.forwarded_writes.push(partition);
        }
        guard_writes(&mut self.guard, partition, command);
        let (batch, index) = match command {
            BatchRequest::Command(args, command) => {
                let request = (effect, combined::is_short(command));
                self.push_remote((partition, node), request, None, |out| out.request(args))
            }
            BatchRequest::Atomic(atomic) => {
                self.core.scripts.load_sources(atomic);
                let pushed =
                    self.push_remote((partition, node), (effect, false), Some(atomic), |out| {
                        atomic.encode(out)
                    });
                self.remotes[pushed.0].has_atomic = true;
                pushed
            }
        };
        self.push(request, PartKind::Remote { batch, index });
    }

    /// Adds a request to a node. Returns the position of its response.
    pub(super) fn push_remote(
        &mut self,
        (partition, node): (PartitionId, NodeId),
        (effect, is_short): (Effect, bool),
        job: Option<&JobRequest>,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) -> (usize, usize) {
        let batch = match self.remotes.iter().position(|remote| remote.node == node) {
            Some(batch) => batch,
            None => {
                self.remotes.push(Pipeline::new(node, self.database, self.context.protocol));
                self.remotes.len() - 1
            }
        };
        let remote = &mut self.remotes[batch];
        let before = remote.requests.len();
        remote.put_options(&self.core, &self.context, partition, job);
        encode(&mut Encoder::new(&mut remote.requests, Protocol::Resp2));
        remote.commands.push((partition, effect));
        if !is_short
            || (partition, effect) != remote.commands[0]
            || remote.requests.len() > combined::PIPELINE_BYTES_MAX
        {
            remote.senders = Senders::One;
        }
        self.writes_bytes += remote.requests.len() - before;
        (batch, remote.commands.len() - 1)
    }
}

/// Adds the keys that a request may write. A script may write any key of its slot.
pub(crate) fn guard_writes(
    guard: &mut WriteGuard,
    partition: PartitionId,
    request: BatchRequest<'_>,
) {
    match request {
        BatchRequest::Command(_, Command::Write(write)) => {
            guard.add_keys(partition, keys_of_write(write))
        }
        BatchRequest::Atomic(job) if let Some((_, Command::Write(write))) = job.single() => {
            guard.add_keys(partition, keys_of_write(write));
        }
        BatchRequest::Atomic(job) if job.effect() == Effect::Writes => {
            guard.add_slot(partition, || job.keys().first().map(|key| Slot::for_key(key)));
        }
        BatchRequest::Command(..) | BatchRequest::Atomic(_) => {}
    }
}

/// Records that a command for a partition is forwarded to a node. Returns false if an earlier one was
/// forwarded to another node, because this one could arrive first.
pub(super) fn keeps_order(
    forwarded: &mut Vec<(PartitionId, NodeId)>,
    partition: PartitionId,
    node: NodeId,
) -> bool {
    match forwarded.iter().find(|&&(id, _)| id == partition) {
        Some(&(_, previous)) => previous == node,
        None => {
            forwarded.push((partition, node));
            true
        }
    }
}
