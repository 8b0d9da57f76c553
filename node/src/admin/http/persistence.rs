//! Operations on persistence: the mode, damaged files, and the readiness for the next restart.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::{Response, StatusCode};
use scatterhoard_ring::{NodeId, PersistenceMode};
use tracing::warn;

use super::{Body, query_value, text_response};
use crate::admin::context::AdminContext;
use crate::admin::inspect;
use crate::control::controller::persistence_mode::{self, ModeError};

/// `POST /api/persistence`.
pub(super) async fn set_mode(core: &AdminContext, query: &str) -> Response<Body> {
    let (status, text) =
        match query_value(query, "mode").unwrap_or_default().parse::<PersistenceMode>() {
            Err(reason) => (StatusCode::BAD_REQUEST, format!("mode: {reason}")),
            Ok(_) if !core.shared.is_admitted() => (
                StatusCode::SERVICE_UNAVAILABLE,
                core.control.discovery.bootstrap.not_member_text(),
            ),
            Ok(mode) => match persistence_mode::set_mode(&core.control, mode).await {
                Ok(()) => (StatusCode::ACCEPTED, format!("persistence is set to {mode}")),
                Err(error @ ModeError::NoDataDir(_)) => (StatusCode::CONFLICT, error.to_string()),
                Err(error @ ModeError::Unconfirmed) => {
                    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
                }
            },
        };
    text_response(status, text + "\n")
}

/// `POST /api/accept-damage`.
pub(super) fn accept_damage(core: &AdminContext) -> Response<Body> {
    let Some(storage) = &core.shared.storage else {
        return text_response(StatusCode::CONFLICT, "this node has no --data-dir\n".to_owned());
    };
    warn!("operator accepted the loss of the data after the damage in files");
    storage.accept_damage();
    text_response(
        StatusCode::ACCEPTED,
        "for a minute, recoveries use the intact parts of damaged files\n".to_owned(),
    )
}

/// The state of a node whose data folder has a cluster, until that admits it.
pub(super) fn restart_text(core: &AdminContext) -> Option<String> {
    let is_restarting = core.shared.is_persistent() && !core.shared.is_admitted();
    is_restarting.then(|| {
        format!(
            "this node starts from its data folder, and is {}\n",
            core.control.discovery.bootstrap.not_member_text()
        )
    })
}

/// The planned replicas that do not vote yet, according to their leaders. With persistence, a node stops without
/// handing over its replicas, so a rolling restart also depends on the partitions that this node does not have.
pub(super) async fn missing_voters(
    core: &Arc<AdminContext>,
    ignored: &BTreeSet<NodeId>,
) -> Vec<String> {
    let Some(map) = core.member_map().filter(|map| map.persistence.is_on()) else {
        return Vec::new();
    };
    if map.partitions.values().all(|it| it.placement.replica_on(core.shared.node).is_some()) {
        return Vec::new();
    }
    let is_awaited =
        |name: &&String| map.member_named(name).is_some_and(|it| !ignored.contains(&it.node));
    let partitions =
        inspect::complete_status(core).await.details.into_iter().flat_map(|it| it.partitions);
    let reasons = partitions.filter_map(|it| {
        let name = it.planned.iter().filter(is_awaited).find(|name| !it.voters.contains(name))?;
        Some(format!("partition p{} has no known voter on {name}", it.id))
    });
    reasons.collect()
}
