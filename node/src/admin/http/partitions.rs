//! Operations on the distribution of slots: the number of partitions, the preview, and the ring.

use std::sync::Arc;
use std::time::Duration;

use hyper::{Response, StatusCode};
use scatterhoard_ring::{ClusterMap, Feature, PartitionCount};
use tokio::time::Instant;

use super::{Body, json_response, query_value, text_response};
use crate::admin::context::AdminContext;
use crate::admin::{partitioning, preview};
use crate::config::parse_partition_count;
use crate::control::messages::MetadataAction;
use crate::control::metadata::{self, MetadataError};
use crate::partition::long_work::off_loop;

/// Time for which a change waits for the controller. `hoard` waits longer for the response.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// An error response: its status, and the reason.
type Failure = (StatusCode, String);

/// `POST /api/partitions`.
pub(super) async fn set_count(core: &Arc<AdminContext>, query: &str) -> Response<Body> {
    request_count(core, query).await.map_or_else(error_response, |count| {
        text_response(StatusCode::ACCEPTED, format!("the number of partitions is set to {count}\n"))
    })
}

/// `GET /api/rebalance`.
pub(super) async fn preview(core: &Arc<AdminContext>, query: &str) -> Response<Body> {
    let computed = async {
        let (assumed, map) = (count_parameter(query, "partitions")?, known_map(core)?);
        if let Some(count) = assumed.filter(|&count| count != map.partitioning.count) {
            check_count(&map, count)?;
        }
        preview::compute(core, assumed).await.map_err(|reason| (StatusCode::CONFLICT, reason))
    };
    computed.await.map_or_else(error_response, |preview| json_response(&preview))
}

/// `GET /api/ring`.
pub(super) async fn ring(core: &AdminContext) -> Response<Body> {
    let turn = Arc::clone(&core.ring_turn).lock_owned().await;
    let map = match known_map(core) {
        Ok(map) => map,
        Err(failure) => return error_response(failure),
    };
    let computed = off_loop(move || {
        let _turn = turn;
        partitioning::ring(&map)
    });
    json_response(&computed.await)
}

fn error_response((status, reason): Failure) -> Response<Body> {
    text_response(status, format!("{reason}\n"))
}

async fn request_count(core: &Arc<AdminContext>, query: &str) -> Result<PartitionCount, Failure> {
    let missing = || (StatusCode::BAD_REQUEST, "missing parameter: ?count=auto or ?count=N".into());
    let count = count_parameter(query, "count")?.ok_or_else(missing)?;
    let unavailable = |reason: &str| (StatusCode::SERVICE_UNAVAILABLE, reason.to_owned());
    let no_leader = || unavailable("the controller has no leader; nothing was changed");
    known_map(core)?;
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let map = metadata::current_map(&core.control, deadline).await.ok_or_else(no_leader)?;
    if map.partitioning.count == count {
        return Ok(count);
    }
    check_count(&map, count)?;
    let action = MetadataAction::SetPartitionCount(count);
    match metadata::request(&core.control, &action, deadline).await {
        Ok(()) => Ok(count),
        Err(MetadataError::NotDone) => Err(no_leader()),
        Err(MetadataError::Conflict) => Err(unavailable("the controller rejected the change")),
        Err(MetadataError::InDoubt) => {
            Err(unavailable("the controller has not confirmed the change; repeat the request"))
        }
    }
}

fn count_parameter(query: &str, name: &str) -> Result<Option<PartitionCount>, Failure> {
    let count = query_value(query, name).map(|text| parse_partition_count(&text));
    count.transpose().map_err(|expected| (StatusCode::BAD_REQUEST, format!("{name}: {expected}")))
}

fn known_map(core: &AdminContext) -> Result<Arc<ClusterMap>, Failure> {
    let not_member = || (StatusCode::SERVICE_UNAVAILABLE, core.control.bootstrap.not_member_text());
    core.member_map().ok_or_else(not_member)
}

/// Checks that the cluster can change to this number of partitions.
fn check_count(map: &ClusterMap, count: PartitionCount) -> Result<(), Failure> {
    let (needed, active) = (Feature::Reshapes.version(), map.versions.active);
    let left = map.partitioning.ids_left();
    let reason = match count {
        _ if !map.versions.allows(Feature::Reshapes) => format!(
            "{} needs cluster version {needed}, and {active} is active: install this release on all nodes, \
             then run `hoard upgrade`",
            Feature::Reshapes.name()
        ),
        PartitionCount::Fixed(count) if usize::from(count) > left => {
            format!("{count} partitions need new ids, and only {left} are left")
        }
        PartitionCount::Auto | PartitionCount::Fixed(_) => return Ok(()),
    };
    Err((StatusCode::CONFLICT, reason))
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{ClusterVersion, Versions};

    use super::*;
    use crate::admin::fixture::map;

    #[test]
    fn a_change_before_the_upgrade_names_the_upgrade() {
        let mut map = map(&[100], 8);
        assert_eq!(check_count(&map, PartitionCount::Auto), Ok(()));
        map.versions = Versions::at(ClusterVersion::FIRST);
        let (status, reason) = check_count(&map, PartitionCount::Auto).unwrap_err();
        assert_eq!(status, StatusCode::CONFLICT);
        assert!(reason.ends_with("then run `hoard upgrade`"), "{reason}");
    }
}
