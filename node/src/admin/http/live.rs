//! Live updates for web pages, as server-sent events (HTML standard, "Server-sent events").

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tokio::time::Instant;

use super::Body;
use crate::admin::context::AdminContext;
use crate::admin::inspect;
use crate::control::messages::InspectRequest;

/// Interval between two updates.
const INTERVAL: Duration = Duration::from_secs(2);

/// An endless response: every two seconds, the status, and the new samples of all members.
pub(super) fn body(core: &Arc<AdminContext>) -> Body {
    let start = (Arc::clone(core), Instant::now(), 0);
    let updates = stream::unfold(start, async |(core, at, after_ms)| {
        tokio::time::sleep_until(at).await;
        let next_at = Instant::now() + INTERVAL;
        let request = InspectRequest::History { after_ms };
        let history = inspect::collect(&core, &request).await;
        let samples = history.as_array().into_iter().flatten();
        let times =
            samples.filter_map(|member| member["report"].as_array()?.last()?["time_ms"].as_u64());
        let newest_ms = times.min().unwrap_or(after_ms).max(after_ms);
        let update = json!({ "status": inspect::complete_status(&core).await, "history": history });
        let frame = Frame::data(Bytes::from(format!("data: {update}\n\n")));
        Some((Ok::<_, Infallible>(frame), (core, next_at, newest_ms)))
    });
    StreamBody::new(updates).boxed_unsync()
}
