//! Handles the requests of peers.

use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_cluster::{Caller, Responder, Service};
use scatterhoard_replication::MultiRaft;
use scatterhoard_ring::NodeId;
use scatterhoard_wire::{Versioned, encode};
use serde::de::DeserializeOwned;

use crate::admin::inspect;
use crate::control::clock_sync;
use crate::control::controller;
use crate::control::controller_client;
use crate::control::failed_replicas;
use crate::control::join_requests;
use crate::control::maintenance;
use crate::control::messages::NodeEndedRequest;
use crate::control::metadata;
use crate::control::recovery::answer::{self, AnswerWithFinals};
use crate::control::recovery::{ballot, ended, retire};
use crate::control::reshape;
use crate::invalidation::near_cache;
use crate::invalidation::tracking::relay;
use crate::partition::eviction::demand;
use crate::peer::forward::Senders;
use crate::peer::kind::RequestKind;
use crate::pubsub;
use crate::server::clients::message::ClientsRequest;
use crate::server::clients::monitoring;
use crate::server::commands::blocking;
use crate::server::commands::export;
use crate::server::commands::key_move;
use crate::server::commands::keyspace;
use crate::server::commands::persistence;
use crate::server::commands::scripts;
use crate::server::connection::sentinel;
use crate::server::context::ServerContext;
use crate::server::dispatch::forwarded;
use crate::server::forward;

/// Passes messages from peers to their handlers.
pub(crate) struct PeerService(pub(crate) Arc<ServerContext>);

impl Service for PeerService {
    fn handle(&self, caller: Caller, kind: u8, body: Bytes, reply: Responder) {
        if MultiRaft::accepts_kind(kind) {
            return self.0.partitions.groups.handle(caller, kind, body, reply);
        }
        let Some(kind) = RequestKind::from_number(kind) else {
            return reply.refuse("unknown message kind");
        };
        self.handle_request(caller.node, kind, body, reply);
    }

    fn connection_closed(&self, connection: u64) {
        self.0.partitions.groups.remove_connection(connection);
    }
}

impl PeerService {
    #[expect(clippy::too_many_lines, reason = "one short arm per kind")]
    fn handle_request(&self, from: NodeId, kind: RequestKind, body: Bytes, reply: Responder) {
        let core = Arc::clone(&self.0);
        match kind {
            RequestKind::Discover => {
                let handle =
                    |request| encode(&join_requests::handle_discover(&core.control, &request));
                respond(reply, decode(kind, &body).map(handle));
            }
            RequestKind::Join => self.respond_later(reply, async move {
                Ok(encode(&join_requests::handle_join(&core.control, decode(kind, &body)?).await))
            }),
            RequestKind::Leave => self.respond_later(reply, async move {
                controller_client::handle_leave(&core.control, decode(kind, &body)?).await?;
                Ok(Vec::new())
            }),
            RequestKind::ReplaceReplica => self.respond_later(reply, async move {
                failed_replicas::handle_request(&core.control, from, decode(kind, &body)?).await?;
                Ok(Vec::new())
            }),
            RequestKind::Metadata => self.respond_later(reply, async move {
                Ok(encode(&metadata::handle_request(&core.control, decode(kind, &body)?).await))
            }),
            RequestKind::Scripts => {
                let handle = |request| encode(&scripts::handle_request(&core, &request));
                respond(reply, decode(kind, &body).map(handle));
            }
            RequestKind::Clients => self.respond_later(reply, async move {
                let request: ClientsRequest = decode(kind, &body)?;
                Ok(encode(&request.execute(&core).await))
            }),
            RequestKind::Monitor => monitoring::handle_request(core, &body, reply),
            RequestKind::KeyMove => key_move::handle_request(&core, &body, reply),
            RequestKind::Sentinel => respond(reply, Ok(sentinel::handle_request(&core.shared))),
            RequestKind::PushMap => {
                let adopt = |map| maintenance::receive_map(&core.control, map);
                acknowledge(reply, decode(kind, &body).map(adopt));
            }
            RequestKind::FetchMap => {
                let map =
                    core.shared.cluster_map.newest().ok_or_else(|| "no cluster map yet".to_owned());
                respond(reply, map.map(|map| map.encode()));
            }
            RequestKind::Report => {
                let store = |request| controller::receive_reports(&core.control, request);
                acknowledge(reply, decode(kind, &body).map(store));
            }
            RequestKind::Seal => self.respond_later(reply, async move {
                reshape::receive_report(&core.control, decode(kind, &body)?).await;
                Ok(Vec::new())
            }),
            RequestKind::Clock => {
                respond(reply, Ok(encode(&clock_sync::handle_request(&core.control))))
            }
            // Its copies must not be chosen for a recovery: it would never start the next generation.
            RequestKind::ReplicaInfo | RequestKind::Folder | RequestKind::FolderWithFinals
                if core.partitions.groups_closed.is_cancelled() =>
            {
                reply.refuse("it is stopping");
            }
            RequestKind::ReplicaInfo => {
                respond(reply, Ok(encode(&answer::replica_info(&core.control))))
            }
            RequestKind::Folder => {
                let handle = |request| encode(&answer::handle_request(&core.control, &request));
                respond(reply, decode(kind, &body).map(handle));
            }
            RequestKind::FolderWithFinals => {
                let handle = |request| answer::handle_request(&core.control, &request).into();
                respond(
                    reply,
                    decode(kind, &body).map(|it| encode::<AnswerWithFinals>(&handle(it))),
                );
            }
            RequestKind::Retire => {
                let retire = |request| retire::handle_request(&core.control, &request);
                acknowledge(reply, decode(kind, &body).map(retire));
            }
            RequestKind::Promise => {
                let promise = |request| {
                    ballot::handle_request(&core.control, &request).map_err(|it| it.to_string())
                };
                acknowledge(reply, decode(kind, &body).and_then(promise));
            }
            RequestKind::SavedPromise => self.respond_later(reply, async move {
                let promised =
                    ballot::handle_saved_request(&core.control, &decode(kind, &body)?).await;
                promised.map(|()| Vec::new()).map_err(|it| it.to_string())
            }),
            RequestKind::Export => export::handle_request(&core, from, &body, reply),
            RequestKind::Disk => self.respond_later(reply, async move {
                Ok(persistence::handle_request(&core, decode(kind, &body)?).await)
            }),
            RequestKind::RecoverController => core.control.recovery.recovery_requested.notify_one(),
            RequestKind::Inspect => {
                let inspect =
                    |request| inspect::report(&core.admin, &request).to_string().into_bytes();
                respond(reply, decode(kind, &body).map(inspect));
            }
            RequestKind::NodeEnded => {
                let record =
                    |request: NodeEndedRequest| ended::record_ended(&core.control, request.node);
                acknowledge(reply, decode(kind, &body).map(record));
            }
            RequestKind::PubSub => {
                pubsub::tasks::handle_request(&core.partitions.pubsub, from, &body, reply)
            }
            RequestKind::Blocking => blocking::handle_message(&core, from, &body, reply),
            RequestKind::Forward => forwarded::start(&core, (from, Senders::One), body, reply),
            RequestKind::ForwardCombined => {
                forwarded::start(&core, (from, Senders::Several), body, reply);
            }
            RequestKind::CancelForward => core.forwarded.cancel(from, body),
            RequestKind::ContinueForward => core.continued.poll(from, body, reply),
            RequestKind::Receipts => respond(reply, forward::serve_receipts(&core, body)),
            RequestKind::Evict => {
                let handle =
                    |request| encode(&demand::handle_request(&core.partitions, from, &request));
                respond(reply, decode(kind, &body).map(handle));
            }
            RequestKind::Keyspace => {
                core.shared.tasks.clone().spawn(keyspace::serve(core, body, reply));
            }
            RequestKind::Tracking => relay::handle_request(&core.invalidation, from, &body, reply),
            RequestKind::RedirectTracking => {
                self.respond_later(reply, forward::tracked::serve_redirect(core, from, body));
            }
            RequestKind::Load => {
                core.shared.tasks.spawn(near_cache::serve_load(
                    Arc::clone(&core.invalidation),
                    from,
                    body,
                    reply,
                ));
            }
            RequestKind::PollInvalidations => {
                core.shared.tasks.spawn(near_cache::serve_poll(
                    Arc::clone(&core.invalidation),
                    from,
                    body,
                    reply,
                ));
            }
        }
    }

    /// Computes the response in a task: it may take until the controller has decided.
    fn respond_later(
        &self,
        reply: Responder,
        response: impl Future<Output = Result<Vec<u8>, String>> + Send + 'static,
    ) {
        self.0.shared.tasks.spawn(async move { respond(reply, response.await) });
    }
}

/// Sends a response, or the reason for rejecting the request.
fn respond(reply: Responder, response: Result<Vec<u8>, String>) {
    match response {
        Ok(body) => reply.send(Bytes::from(body)),
        Err(reason) => reply.refuse(&reason),
    }
}

fn acknowledge(reply: Responder, result: Result<(), String>) {
    respond(reply, result.map(|()| Vec::new()));
}

fn decode<T: Versioned + DeserializeOwned>(kind: RequestKind, body: &[u8]) -> Result<T, String> {
    scatterhoard_wire::decode(body).map_err(|error| format!("malformed {kind:?} request: {error}"))
}
