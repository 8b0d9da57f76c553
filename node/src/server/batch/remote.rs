//! Commands for keys that another node leads: redirected (`MOVED`), answered from the near cache, or grouped
//! by node.

use std::ops::Range;

use scatterhoard_command::{Command, keys_of_write};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{DatabaseSlot, NodeId, PartitionId, Slot};

use super::{Batch, Effect, PartKind, Queued};
use crate::invalidation::near_cache::WriteBarrier;
use crate::origin::Origin;
use crate::server::context::{Route, ServerContext};
use crate::server::errors::put_error_reply;
use crate::server::forwarding::Pipeline;

impl Batch {
    pub(super) fn add_nonlocal(
        &mut self,
        args: Args<'_>,
        slot: DatabaseSlot,
        command: &Command<'_>,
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
        if let Command::Read(read) = command
            && self.requester.near
            && slot.database.is_sharded()
            && !self.forwarded_writes.contains(&partition)
            && let Some(queued) = self.add_near(partition, slot, read, request.clone())
        {
            return queued;
        }
        let route = match self.origin {
            Origin::Cluster | Origin::Peer => self.core.route(slot),
            Origin::AnyKey => self.core.route_to_forward(slot),
        };
        match (route, self.origin) {
            (Route::Remote { node, .. }, Origin::Cluster) => {
                let error = self.core.moved(slot.slot, node);
                self.put_ready(request, |out| put_error_reply(out, &error));
            }
            (Route::Remote { node, .. }, Origin::AnyKey) => {
                if !keeps_order(&mut self.forwarded, partition, node) {
                    return Queued::FinishFirst;
                }
                self.add_remote((partition, node), args, command, request);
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
        args: Args<'_>,
        command: &Command<'_>,
        request: Range<usize>,
    ) {
        let effect = Effect::of(command);
        if effect == Effect::Writes
            && self.requester.near
            && !self.forwarded_writes.contains(&partition)
        {
            self.forward_near_reads(partition, node);
            self.forwarded_writes.push(partition);
        }
        self.write_barriers.extend(begin_near_write(&self.core, partition, command));
        let (batch, index) = self.push_remote((partition, node), args, effect);
        if let Command::Atomic(atomic) = command {
            self.core.scripts.load_sources(atomic);
            self.remotes[batch].has_atomic = true;
        }
        self.push(request, PartKind::Remote { batch, index });
    }

    /// Adds a request to a node. Returns the position of its response.
    pub(super) fn push_remote(
        &mut self,
        (partition, node): (PartitionId, NodeId),
        args: Args<'_>,
        effect: Effect,
    ) -> (usize, usize) {
        let batch = match self.remotes.iter().position(|remote| remote.node == node) {
            Some(batch) => batch,
            None => {
                let (requests, commands) = (Vec::new(), Vec::new());
                self.remotes.push(Pipeline { node, requests, commands, has_atomic: false });
                self.remotes.len() - 1
            }
        };
        let remote = &mut self.remotes[batch];
        let before = remote.requests.len();
        Encoder::new(&mut remote.requests, Protocol::Resp2).request(args);
        remote.commands.push((partition, effect));
        self.writes_bytes += remote.requests.len() - before;
        (batch, remote.commands.len() - 1)
    }
}

/// Invalidates the cached values of keys that are about to be written on another node.
pub(in crate::server) fn begin_near_write(
    core: &ServerContext,
    partition: PartitionId,
    command: &Command<'_>,
) -> Option<WriteBarrier> {
    match command {
        _ if !core.invalidation.near.is_enabled() || !partition.database().is_sharded() => None,
        Command::Write(write) => {
            Some(core.invalidation.near.begin_write(partition, keys_of_write(write)))
        }
        Command::Atomic(atomic) if !atomic.is_read_only() => Some(
            core.invalidation
                .near
                .begin_slot_write(partition, atomic.keys().first().map(|key| Slot::for_key(key))),
        ),
        _ => None,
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
