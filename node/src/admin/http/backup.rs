//! `GET /api/backup`: the plan of a backup, and the data file of each partition from its leader.
//!
//! A reader that is too slow loses its connection.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::{Response, StatusCode};
use scatterhoard_api::ESTIMATED_BYTES_HEADER;
use scatterhoard_ring::PartitionId;

use super::limits::Limits;
use super::{Body, json_response, query_value, response, text_response};
use crate::admin::backup::{BackupFile, current_plan};
use crate::admin::context::AdminContext;

/// A reader must accept each piece of a file within this time. A file as a whole has no time limit.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn respond(core: &AdminContext, limits: &Limits, query: &str) -> Response<Body> {
    let result = match query_value(query, "partition").map(|text| text.parse()) {
        None => current_plan(core, |it| it.http).await.map(|plan| json_response(&plan)),
        Some(Ok(number)) => file(core, limits, PartitionId::new(number)).await,
        Some(Err(_)) => {
            return text_response(StatusCode::BAD_REQUEST, "partition is not an id\n".to_owned());
        }
    };
    result.unwrap_or_else(|reason| text_response(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"))
}

async fn file(
    core: &AdminContext,
    limits: &Limits,
    id: PartitionId,
) -> Result<Response<Body>, String> {
    let file = BackupFile::open(core, id).await?;
    let estimated_bytes = file.estimated_bytes;
    let frames = stream::unfold((file, limits.clone()), async |(mut file, limits)| {
        let frame = Frame::data(next_frame(&mut file, &limits).await?);
        Some((Ok::<_, Infallible>(frame), (file, limits)))
    });
    let body = StreamBody::new(frames).boxed_unsync();
    let mut response = response(StatusCode::OK, "application/octet-stream", body);
    response.headers_mut().insert(ESTIMATED_BYTES_HEADER, estimated_bytes.into());
    Ok(response)
}

async fn next_frame(file: &mut BackupFile, limits: &Limits) -> Option<Bytes> {
    limits.close_after(FRAME_TIMEOUT);
    let Ok(piece) = file.next_piece().await else {
        // The body must not end, or the client would take it as complete.
        limits.close_after(Duration::ZERO);
        return std::future::pending().await;
    };
    piece
}
