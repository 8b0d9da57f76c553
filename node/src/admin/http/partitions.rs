//! Operations on the distribution of slots: the number of partitions, the preview, and the ring.

use std::sync::Arc;

use hyper::{Response, StatusCode};
use scatterhoard_ring::{ClusterMap, MapChange, PartitionCount};

use super::settings::{self, Failure, error_response, known_map};
use super::{Body, json_response, query_value};
use crate::admin::context::AdminContext;
use crate::admin::{partitioning, preview};
use crate::config::parse_partition_count;
use crate::control::messages::MetadataAction;
use crate::partition::long_work::off_loop;

/// `POST /api/partitions`.
pub(super) async fn set_count(core: &Arc<AdminContext>, query: &str) -> Response<Body> {
    settings::response(request_count(core, query).await)
}

/// `GET /api/rebalance`.
pub(super) async fn preview(core: &Arc<AdminContext>, query: &str) -> Response<Body> {
    let computed = async {
        let (assumed, map) = (count_parameter(query, "partitions")?, known_map(core)?);
        let assumed = assumed.filter(|&count| count != map.partitioning.count);
        if let Some(count) = assumed {
            check_count(&map, count)?;
        }
        let assumed = Vec::from_iter(assumed.map(|count| MapChange::SetPartitionCount { count }));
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

async fn request_count(core: &Arc<AdminContext>, query: &str) -> Result<String, Failure> {
    let missing = || (StatusCode::BAD_REQUEST, "missing parameter: ?count=auto or ?count=N".into());
    let count = count_parameter(query, "count")?.ok_or_else(missing)?;
    let map = settings::current_map(core).await?;
    let mut text = format!("the number of partitions is set to {count}");
    if map.partitioning.count != count {
        check_count(&map, count)?;
        text += &preview::eviction_warning(core, MapChange::SetPartitionCount { count }).await;
        settings::change(core, &MetadataAction::SetPartitionCount(count)).await?;
    }
    Ok(text)
}

fn count_parameter(query: &str, name: &str) -> Result<Option<PartitionCount>, Failure> {
    let count = query_value(query, name).map(|text| parse_partition_count(&text));
    count.transpose().map_err(|expected| (StatusCode::BAD_REQUEST, format!("{name}: {expected}")))
}

/// Checks that the cluster can change to this number of partitions.
fn check_count(map: &ClusterMap, count: PartitionCount) -> Result<(), Failure> {
    let left = map.partitioning.ids_left();
    match count {
        PartitionCount::Fixed(count) if usize::from(count) > left => {
            let reason = format!("{count} partitions need new ids, and only {left} are left");
            Err((StatusCode::CONFLICT, reason))
        }
        PartitionCount::Auto | PartitionCount::Fixed(_) => Ok(()),
    }
}
