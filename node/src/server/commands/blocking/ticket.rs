//! The ticket of a blocked client at the leader, and the messages for it between nodes.
//!
//! The leader does not wait for an element before it responds. A request that it kept for each client would use up the
//! limits of the connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::Target;
use scatterhoard_command::{Command, parse};
use scatterhoard_resp::{Args, Decoded, Encoder, Protocol};
use scatterhoard_ring::{Database, DatabaseSlot, NodeId, Slot};
use scatterhoard_store::{MultiKeyWrite, Write};
use scatterhoard_wire::field::Rest;
use scatterhoard_wire::layout;
use tokio::time::Instant;

use super::awaited_keys;
use crate::clock::WallClock as _;
use crate::partition::Partition;
use crate::partition::wait_queue::{Hold, RENEWAL_INTERVAL, Stage, Turn, Waiter, WaiterId};
use crate::peer::forward::target_of;
use crate::peer::incoming::Reply;
use crate::peer::request::{Request as _, requests};
use crate::server::clients::Signal;
use crate::server::context::{Route, ServerContext};
use crate::server::dispatch::plan::{Plan, plan};
use crate::server::request::decoder;

// It uses the same connection as forwarded commands.
requests! { Blocking on Bulk: TicketRequest as Layout => Turn as Layout; }

layout! {
    pub(crate) struct TicketRequest (version 1) {
        /// The id of the client at its node.
        client: u64,
        action: Action,
    }

    enum Action {
        /// Asks for the client's turn, which is the response.
        Enter {
            database: Database,
            stage: Stage,
            waited_micros: u64,
            /// The command, in RESP.
            command: Bytes as Rest,
        } = 0,
        /// One-way.
        Leave { database: Database, slot: Slot } = 1,
        /// One-way, from the leader.
        Wake = 2,
    }

    impl enum Stage { First = 0, Renewal = 1, Last = 2 }

    impl enum Turn { Ready = 0, Wait = 1 }
}

/// The leader of a partition.
#[derive(Clone)]
pub(super) enum Leader {
    Local(Arc<Partition>),
    Remote(Target),
}

impl Leader {
    pub(super) fn of(route: &Route) -> Option<Self> {
        match route {
            Route::Local(partition) => Some(Self::Local(Arc::clone(partition))),
            Route::Remote { node, endpoints } => {
                Some(Self::Remote(Target { node: *node, addr: endpoints.peer }))
            }
            Route::Electing | Route::Down | Route::Absent => None,
        }
    }
}

impl PartialEq for Leader {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local(one), Self::Local(other)) => Arc::ptr_eq(one, other),
            (Self::Remote(one), Self::Remote(other)) => one == other,
            (Self::Local(_), Self::Remote(_)) | (Self::Remote(_), Self::Local(_)) => false,
        }
    }
}

/// The place of a local client in the queue of a leader. It is given up when this is dropped.
pub(super) struct Ticket<'a> {
    core: &'a Arc<ServerContext>,
    id: WaiterId,
    args: Args<'a>,
    since: Instant,
    /// The leader that may have the ticket.
    held_by: Option<(Leader, DatabaseSlot)>,
}

impl<'a> Ticket<'a> {
    pub(super) fn new(
        core: &'a Arc<ServerContext>,
        client: u64,
        args: Args<'a>,
        since: Instant,
    ) -> Self {
        Self { core, id: WaiterId { node: core.shared.node, client }, args, since, held_by: None }
    }

    /// Asks a leader for the client's turn. `None`: there is no answer, or the node does not lead.
    pub(super) async fn enter(
        &mut self,
        leader: Leader,
        location: DatabaseSlot,
        stage: Stage,
    ) -> Option<Turn> {
        if self.held_by.as_ref().is_some_and(|(holder, _)| *holder != leader) {
            self.leave();
        }
        self.held_by = Some((leader.clone(), location));
        let turn = match leader {
            Leader::Local(partition) => {
                let command = parse(self.args, self.core.shared.wall.now()).ok()?;
                let waiter = waiter(self.core, self.id, self.since, &command);
                if let Some(hold) = hold_of(&partition, &waiter, stage) {
                    partition.hold_if_needed(&hold, None).await;
                }
                partition.enter_wait_queue(waiter, stage)?
            }
            Leader::Remote(target) => {
                let mut command = Vec::new();
                Encoder::new(&mut command, Protocol::Resp2).request(self.args);
                let action = Action::Enter {
                    database: location.database,
                    stage,
                    waited_micros: self.since.elapsed().as_micros().try_into().unwrap_or(u64::MAX),
                    command: command.into(),
                };
                let (peers, client) = (&self.core.shared.peers, self.id.client);
                let deadline = Instant::now() + RENEWAL_INTERVAL;
                let call = TicketRequest { client, action }.call(peers, target, deadline);
                call.await.ok()?
            }
        };
        if let (Stage::First, Turn::Ready) | (Stage::Last, _) = (stage, turn) {
            self.held_by = None;
        }
        Some(turn)
    }

    fn leave(&mut self) {
        match self.held_by.take() {
            None => {}
            Some((Leader::Local(partition), _)) => partition.leave_wait_queue(self.id),
            Some((Leader::Remote(target), DatabaseSlot { database, slot })) => {
                let request = TicketRequest {
                    client: self.id.client,
                    action: Action::Leave { database, slot },
                };
                request.send(&self.core.shared.peers, target);
            }
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

/// The entry for the queue of a local leader.
fn waiter(core: &ServerContext, id: WaiterId, since: Instant, command: &Command<'_>) -> Waiter {
    let wake: Box<dyn Fn() -> bool + Send> = if id.node == core.shared.node {
        let client =
            core.clients.with_number(id.client).as_ref().map(Arc::downgrade).unwrap_or_default();
        Box::new(move || client.upgrade().is_some_and(|client| client.signal(Signal::Ready)))
    } else {
        let (target, peers) = (target_of(&core.shared, id.node), core.shared.peers.clone());
        let request = TicketRequest { client: id.client, action: Action::Wake };
        Box::new(move || {
            let is_reachable = peers.is_connected(id.node) && !peers.is_unresponsive(id.node);
            target.filter(|_| is_reachable).inspect(|&to| request.send(&peers, to)).is_some()
        })
    };
    let destination = match *command {
        Command::Write(Write::MultiKey(MultiKeyWrite::MoveElement { to, .. })) => Some(to.into()),
        _ => None,
    };
    Waiter { id, since, keys: awaited_keys(command), destination, wake }
}

/// The hold for a new client that would go ahead of woken ones. The queue leaves them enough elements, but it could
/// take those that they get in Redis.
fn hold_of(partition: &Partition, waiter: &Waiter, stage: Stage) -> Option<Hold> {
    let (mut hold, keys) = (Hold::default(), waiter.keys.iter().map(|(key, _)| &**key));
    let is_held = stage == Stage::First
        && partition.add_to_hold(&mut hold, keys)
        && partition.is_held(&hold, Instant::now());
    is_held.then_some(hold)
}

/// Handles a message of a peer.
pub(crate) fn handle_message(
    core: &ServerContext,
    node: NodeId,
    TicketRequest { client, action }: TicketRequest,
    reply: Reply<TicketRequest>,
) {
    const REFUSAL: &str = "not the leader, or a malformed message";
    let Some((partition, waiter, stage)) = receive(core, WaiterId { node, client }, action) else {
        return reply.refuse(REFUSAL);
    };
    let hold = hold_of(&partition, &waiter, stage);
    let enter =
        move |it: &Partition| reply.respond(it.enter_wait_queue(waiter, stage).ok_or(REFUSAL));
    let Some(hold) = hold else { return enter(&partition) };
    core.shared.tasks.spawn(async move {
        partition.hold_if_needed(&hold, None).await;
        enter(&partition);
    });
}

/// Executes a one-way message, or returns the waiter of a valid request for a turn.
fn receive(
    core: &ServerContext,
    id: WaiterId,
    action: Action,
) -> Option<(Arc<Partition>, Waiter, Stage)> {
    let led_partition = |database, slot| {
        core.partitions.routing.load().led_partition_of(DatabaseSlot { database, slot }).cloned()
    };
    match action {
        Action::Wake => {
            core.clients.with_number(id.client)?.signal(Signal::Ready);
            None
        }
        Action::Leave { database, slot } => {
            led_partition(database, slot)?.leave_wait_queue(id);
            None
        }
        Action::Enter { database, stage, waited_micros, command } => {
            let (waited, now) = (Duration::from_micros(waited_micros), Instant::now());
            let mut decoder = decoder();
            let Ok(Decoded::Request(request)) = decoder.decode(&command) else { return None };
            let command = parse(request.args(), core.shared.wall.now()).ok()?;
            let (Plan::Direct(slot) | Plan::Evaluated(slot)) = plan(&command, database)? else {
                return None;
            };
            let waiter = waiter(core, id, now.checked_sub(waited).unwrap_or(now), &command);
            Some((led_partition(database, slot)?, waiter, stage))
        }
    }
}
