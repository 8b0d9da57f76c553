//! `GET /api/backup`: the plan of a backup, and the data file of each partition from its leader.
//!
//! A file is produced as fast as its reader accepts it. Only copies of large collections between slots wait for it. A
//! reader that is too slow loses its connection.

use std::convert::Infallible;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::{Response, StatusCode};
use scatterhoard_api::{BackupPartition, BackupPlan, ESTIMATED_BYTES_HEADER};
use scatterhoard_command::acl::{User, UserTable};
use scatterhoard_replication::copy::{Interrupted, SnapshotStream};
use scatterhoard_ring::{ClusterMap, GroupId, PartitionId, Sharding};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tracing::{info, warn};

use super::limits::Limits;
use super::{Body, json_response, query_value, response, text_response};
use crate::admin::context::AdminContext;
use crate::clock::WallClock as _;
use crate::control::metadata;

/// Time to confirm that the cluster map or the leadership is current.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// A reader must accept a frame of this size within this time. A file as a whole has no time limit.
const FRAME_BYTES_MAX: usize = 256 << 10;
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn respond(core: &AdminContext, limits: &Limits, query: &str) -> Response<Body> {
    let result = match query_value(query, "partition").map(|text| text.parse()) {
        None => current_plan(core).await,
        Some(Ok(number)) => file(core, limits, PartitionId::new(number)).await,
        Some(Err(_)) => {
            return text_response(StatusCode::BAD_REQUEST, "partition is not an id\n".to_owned());
        }
    };
    result.unwrap_or_else(|reason| text_response(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"))
}

/// An old map could lack a whole database.
async fn current_plan(core: &AdminContext) -> Result<Response<Body>, String> {
    core.shared.cluster_map.newest().ok_or_else(|| core.control.bootstrap.not_member_text())?;
    let map = metadata::current_map(&core.control, Instant::now() + CONFIRM_TIMEOUT).await;
    let map = map.ok_or("the controller has no leader that this node reaches")?;
    Ok(json_response(&plan(core, &map)))
}

fn plan(core: &AdminContext, map: &ClusterMap) -> BackupPlan {
    let routes = core.partitions.routing.load();
    let http_of = |node| Some(map.members.get(&node)?.endpoints.http.to_string());
    let open = map.partitions.iter().filter(|(_, partition)| partition.is_open);
    let partitions = open.map(|(&id, partition)| BackupPartition {
        id: id.number(),
        first_slot: partition.slots.first().number(),
        last_slot: partition.slots.last().number(),
        leader: routes.leader_of(GroupId::Partition(id)).and_then(http_of),
    });
    BackupPlan {
        cluster: map.cluster.to_string(),
        time_ms: core.shared.wall.now().millis(),
        hash_seed: format!("{:016x}", map.settings.hash_seed),
        has_unsharded_database_0: map.settings.any_key_database_0 == Sharding::Unsharded,
        http: http_of(core.shared.node).unwrap_or_default(),
        members: map.members.keys().copied().filter_map(http_of).collect(),
        partitions: partitions.collect(),
        functions: map.libraries.sources.iter().map(|code| STANDARD.encode(code)).collect(),
        users: users(map),
    }
}

fn users(map: &ClusterMap) -> Vec<Vec<String>> {
    let (table, initial) = (UserTable::decode(&map.users.encoded), User::initial());
    let words = |user: &User| {
        let words = std::iter::once(user.name.clone()).chain(user.words());
        words.map(|word| STANDARD.encode(word)).collect()
    };
    table.iter().filter(|user| ***user != initial).map(|user| words(user)).collect()
}

async fn file(
    core: &AdminContext,
    limits: &Limits,
    id: PartitionId,
) -> Result<Response<Body>, String> {
    let not_leader = || format!("this node does not lead partition {}", id.number());
    let routes = core.partitions.routing.load();
    let (partition, map) = routes.led(id).zip(routes.cluster_map()).ok_or_else(not_leader)?;
    let permit = limits.file_permit().ok_or("this node sends too many files of other backups")?;
    // After this read, the store has every write that was acknowledged before the request.
    let bytes = partition.read(Instant::now() + CONFIRM_TIMEOUT, |store, _| store.bytes()).await;
    let estimated_bytes = bytes.ok_or_else(not_leader)?;
    info!(partition = %id, estimated_bytes, "backup started");
    let source = SnapshotStream::begin(&partition.group, partition.slots, map);
    let file = SentFile { id, source, rest: Bytes::new(), limits: limits.clone(), _permit: permit };
    let frames = stream::unfold(file, async |mut file| {
        Some((Ok::<_, Infallible>(Frame::data(file.next_frame().await?)), file))
    });
    let body = StreamBody::new(frames).boxed_unsync();
    let mut response = response(StatusCode::OK, "application/octet-stream", body);
    response.headers_mut().insert(ESTIMATED_BYTES_HEADER, estimated_bytes.into());
    Ok(response)
}

struct SentFile {
    id: PartitionId,
    source: SnapshotStream,
    /// Bytes of the source that are not sent yet.
    rest: Bytes,
    limits: Limits,
    _permit: OwnedSemaphorePermit,
}

impl SentFile {
    async fn next_frame(&mut self) -> Option<Bytes> {
        self.limits.close_after(FRAME_TIMEOUT);
        while self.rest.is_empty() {
            let log =
                |reason: &Interrupted| warn!(partition = %self.id, %reason, "backup interrupted");
            let Ok(bytes) = self.source.next().await.inspect_err(log) else {
                // The body must not end, or the client would take it as complete.
                self.limits.close_after(Duration::ZERO);
                return std::future::pending().await;
            };
            self.rest = bytes?;
        }
        Some(self.rest.split_to(self.rest.len().min(FRAME_BYTES_MAX)))
    }
}
