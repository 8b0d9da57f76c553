//! The receiving side of streams: the local clients that depend on each other node, and the delivery of its events.
//!
//! Order of locks: [`Links`], the tracking table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_ring::{NodeId, PartitionId};
use tokio::time::Instant;

use super::PROOF_TIMEOUT;
use super::coverage::{Coverage, Leases, local_leases};
use super::message::{Event, EventBatch, Marker, Poll, Prefixes, Recipient};
use super::poller::{SentPoll, poll_now, poll_while_needed};
use crate::invalidation::context::InvalidationContext;
use crate::invalidation::tracking::outbox::Invalidation;
use crate::invalidation::tracking::table::TrackingTable;
use crate::invalidation::tracking::{Outbox, Requester, Tracking, TrackingClient, TrackingId};
use crate::partition::routing_table::RoutingTable;

/// The links to other nodes.
#[derive(Default)]
pub(in crate::invalidation::tracking) struct Links(pub(super) Mutex<LinkTable>);

#[derive(Default)]
pub(super) struct LinkTable {
    /// Each has a task, and only that task removes it.
    pub(super) links: BTreeMap<NodeId, Link>,
    last_stream: u64,
    prefixes: Prefixes,
    coverage: Coverage,
}

pub(super) struct Link {
    pub(super) stream: u64,
    received: u64,
    /// Send time of the last answered poll, or the start of the stream.
    proven_at: Instant,
    /// Time of the last poll for a probe.
    probed_at: Option<Instant>,
    /// The version of the prefixes that the node has confirmed.
    prefixes_version: u64,
    /// Set if `BCAST` clients and targets miss events until the node confirms this version. Then they drop everything.
    gap_until: Option<u64>,
    /// Clients that may have a proxy.
    clients: BTreeSet<TrackingId>,
    /// Those of them that may have values, by partition.
    readers: BTreeMap<PartitionId, BTreeSet<TrackingId>>,
    /// Clients whose proxies are still to be removed.
    ended: BTreeSet<TrackingId>,
    /// Local connections that clients of the node redirect to.
    targets: BTreeMap<u64, Arc<Outbox>>,
}

/// Returns the marker for a command that is about to be forwarded. Its session must send no pushes before the reply.
pub(crate) fn mark(
    core: &Arc<InvalidationContext>,
    (partition, node): (PartitionId, NodeId),
    Requester { reader, writer, .. }: Requester,
) -> Marker {
    let Some(client) = reader.or(writer) else { return Marker::default() };
    let mut links = core.tracking.links.0.lock();
    let link = links.link_to(core, node);
    link.clients.insert(client);
    link.readers.entry(partition).or_default().extend(reader);
    Marker { stream: link.stream, reader, writer }
}

/// Sends the prefixes of the `BCAST` clients to all members, and waits for those that are not known to fail.
pub(crate) async fn subscribe(core: &Arc<InvalidationContext>) {
    let routes = core.partitions.routing.load();
    let (version, nodes) = {
        let mut links = core.tracking.links.0.lock();
        if !links.has_prefixes() {
            links.coverage = Coverage::new(&routes, Instant::now());
        }
        links.link_to_members(core, &routes);
        links.update_prefixes(&core.tracking);
        let (version, mut nodes) = (links.prefixes.version, Vec::new());
        for (&node, link) in links.links.iter_mut().filter(|(_, it)| it.prefixes_version < version)
        {
            match &mut link.gap_until {
                Some(until) => *until = version,
                None if core.shared.peers.is_unresponsive(node) => {}
                None => nodes.push(node),
            }
        }
        (version, nodes)
    };
    join_all(nodes.into_iter().map(|node| poll_now(core, node))).await;
    let mut links = core.tracking.links.0.lock();
    for link in links.links.values_mut().filter(|it| it.prefixes_version < version) {
        link.gap_until = link.gap_until.max(Some(version));
    }
}

/// Starts to receive the invalidations that another node redirects to a local connection. Returns false if that node
/// does not respond.
pub(crate) async fn accept_redirect(
    core: &Arc<InvalidationContext>,
    node: NodeId,
    (client, outbox): (u64, Arc<Outbox>),
) -> bool {
    core.tracking.links.0.lock().link_to(core, node).targets.insert(client, outbox);
    poll_now(core, node).await.is_some()
}

/// Invalidates the values from replaced leaders, which may be unable to report that, and checks the proofs for `BCAST`.
pub(in crate::invalidation::tracking) fn check_links(core: &Arc<InvalidationContext>) {
    let (routes, now) = (core.partitions.routing.load(), Instant::now());
    let leases = local_leases(&routes, now);
    let mut links = core.tracking.links.0.lock();
    for (&node, link) in &mut links.links {
        link.readers.retain(|&partition, readers| {
            let is_replaced = routes.leadership_of(partition).is_some_and(|it| it.0 != node)
                || routes.cluster_map().is_some_and(|map| map.is_replaced(partition));
            if is_replaced {
                invalidate_all(&core.tracking.table.lock(), readers.iter());
            }
            !is_replaced
        });
    }
    if links.has_prefixes() {
        links.link_to_members(core, &routes);
        let LinkTable { links, coverage, .. } = &mut *links;
        if coverage.record(&leases, now, || has_gap(links)) || coverage.take_expired(&routes, now) {
            core.tracking.table.lock().relay_broadcast(&Invalidation::All, None);
        }
    }
}

impl Links {
    /// Ends the proxies and prefixes of a client that was removed from the tracking table.
    pub(in crate::invalidation::tracking) fn remove_client(
        &self,
        tracking: &Tracking,
        client: &TrackingClient,
    ) {
        let mut links = self.0.lock();
        for link in links.links.values_mut() {
            link.ended.extend(link.clients.take(&client.id));
            link.readers.values_mut().for_each(|readers| _ = readers.remove(&client.id));
        }
        if client.is_broadcast() {
            links.update_prefixes(tracking);
        }
    }
}

impl LinkTable {
    fn has_prefixes(&self) -> bool {
        !self.prefixes.all.is_empty()
    }

    fn update_prefixes(&mut self, tracking: &Tracking) {
        let table = tracking.table.lock();
        let all: Vec<_> =
            table.relayed_prefixes().into_iter().map(Bytes::copy_from_slice).collect();
        if all != self.prefixes.all {
            self.prefixes = Prefixes { version: self.prefixes.version + 1, all };
        }
    }

    fn link_to(&mut self, core: &Arc<InvalidationContext>, node: NodeId) -> &mut Link {
        let gap_until = self.has_prefixes().then_some(self.prefixes.version);
        self.links.entry(node).or_insert_with(|| {
            core.shared.tasks.spawn(poll_while_needed(Arc::clone(core), node));
            self.last_stream += 1;
            Link::new(self.last_stream, gap_until)
        })
    }

    fn link_to_members(&mut self, core: &Arc<InvalidationContext>, routes: &RoutingTable) {
        for &node in routes.cluster_map().iter().flat_map(|map| map.members.keys()) {
            if node != core.shared.node {
                self.link_to(core, node);
            }
        }
    }

    /// A client probes before its first read, so it may have no link yet.
    pub(super) fn keep_for_probes(&mut self, core: &Arc<InvalidationContext>, node: NodeId) {
        self.link_to(core, node).probed_at = Some(Instant::now());
    }

    pub(super) fn is_needed(&self, node: NodeId) -> bool {
        let has_clients = |link: &Link| {
            let is_probed = link.probed_at.is_some_and(|at| at.elapsed() < PROOF_TIMEOUT);
            is_probed || !link.clients.is_empty() || !link.targets.is_empty()
        };
        self.has_prefixes() || self.links.get(&node).is_some_and(has_clients)
    }

    /// Replaces a stream that may have lost events. All clients that depend on it drop everything.
    pub(super) fn restart(&mut self, tracking: &Tracking, node: NodeId) {
        let Some(link) = self.links.get_mut(&node) else { return };
        let table = tracking.table.lock();
        invalidate_all(&table, link.readers.values().flatten());
        link.invalidate_targets();
        if link.gap_until.is_none() {
            table.relay_broadcast(&Invalidation::All, None);
        }
        self.last_stream += 1;
        let new = Link::new(self.last_stream, Some(self.prefixes.version));
        *link =
            Link { targets: std::mem::take(&mut link.targets), probed_at: link.probed_at, ..new };
    }

    /// Creates the next poll of a link; in a new stream, if its proof is too old.
    pub(super) fn next_poll(&mut self, tracking: &Tracking, node: NodeId) -> Option<SentPoll> {
        let at = Instant::now();
        if self.links.get(&node)?.proven_at + PROOF_TIMEOUT <= at {
            self.restart(tracking, node);
        }
        let link = self.links.get(&node)?;
        let closed = link.targets.iter().filter(|(_, outbox)| outbox.is_closed());
        let poll = Poll {
            received: link.received,
            may_wait: link.gap_until.is_none(),
            prefixes: (link.prefixes_version < self.prefixes.version)
                .then(|| self.prefixes.clone()),
            ended: link.ended.iter().copied().collect(),
            closed: closed.map(|(&client, _)| client).collect(),
        };
        Some(SentPoll {
            node,
            stream: link.stream,
            poll,
            at,
            deadline: link.proven_at + PROOF_TIMEOUT,
        })
    }

    /// Delivers the response to a poll. Returns the leases that it proves for all clients; `None` if its stream has ended.
    pub(super) fn receive(
        &mut self,
        tracking: &Tracking,
        sent: &SentPoll,
        batch: Option<EventBatch>,
    ) -> Option<Leases> {
        let link = self.links.get_mut(&sent.node).filter(|it| it.stream == sent.stream)?;
        // After a long pause, the node may have forgotten the stream, and started it again.
        let is_in_time = Instant::now() < link.proven_at + PROOF_TIMEOUT;
        let Some(batch) = batch.filter(|it| is_in_time && it.first <= link.received) else {
            self.restart(tracking, sent.node);
            return None;
        };
        link.confirm(sent);
        let table = tracking.table.lock();
        for (position, event) in (batch.first..).zip(&batch.events) {
            if position == link.received {
                link.received += 1;
                link.deliver(&table, event);
            }
        }
        let mut may_have_missed =
            link.gap_until.take_if(|it| *it <= link.prefixes_version).is_some();
        if may_have_missed {
            link.invalidate_targets();
        }
        let is_complete = link.gap_until.is_none();
        if is_complete && self.has_prefixes() {
            may_have_missed |=
                self.coverage.record(&batch.leases, sent.at, || has_gap(&self.links));
        }
        if may_have_missed {
            table.relay_broadcast(&Invalidation::All, None);
        }
        Some(if is_complete { batch.leases } else { Leases::new() })
    }
}

impl Link {
    fn new(stream: u64, gap_until: Option<u64>) -> Self {
        Self {
            stream,
            received: 0,
            proven_at: Instant::now(),
            probed_at: None,
            prefixes_version: 0,
            gap_until,
            clients: BTreeSet::new(),
            readers: BTreeMap::new(),
            ended: BTreeSet::new(),
            targets: BTreeMap::new(),
        }
    }

    /// Records that the node has applied a poll.
    fn confirm(&mut self, SentPoll { poll, at, .. }: &SentPoll) {
        self.proven_at = self.proven_at.max(*at);
        if let Some(prefixes) = &poll.prefixes {
            self.prefixes_version = self.prefixes_version.max(prefixes.version);
        }
        poll.ended.iter().for_each(|client| _ = self.ended.remove(client));
        poll.closed.iter().for_each(|client| _ = self.targets.remove(client));
    }

    fn deliver(&mut self, table: &TrackingTable, event: &Event) {
        match event {
            Event::NewProxy { client } if self.clients.contains(client) => {}
            Event::NewProxy { client } => _ = self.ended.insert(*client),
            Event::Invalidate { recipient, keys } => match *recipient {
                Recipient::Reader { client } => table.relay(client, &keys.invalidation()),
                Recipient::Broadcast { writer } => {
                    table.relay_broadcast(&keys.invalidation(), writer)
                }
                Recipient::Target { client } => {
                    if let Some(outbox) = self.targets.get(&client) {
                        outbox.put_redirected(&keys.invalidation());
                    }
                }
            },
        }
    }

    fn invalidate_targets(&self) {
        self.targets.values().for_each(|outbox| outbox.put_redirected(&Invalidation::All));
    }
}

fn has_gap(links: &BTreeMap<NodeId, Link>) -> bool {
    links.values().any(|link| link.gap_until.is_some())
}

fn invalidate_all<'a>(table: &TrackingTable, clients: impl Iterator<Item = &'a TrackingId>) {
    clients.for_each(|&client| table.relay(client, &Invalidation::All));
}
