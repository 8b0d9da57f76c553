//! Live updates for web pages, as server-sent events (HTML standard, "Server-sent events").

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use scatterhoard_api::{LiveUpdate, Sample};
use serde::Deserialize as _;
use tokio::time::Instant;

use super::{Body, json_text};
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
        let samples = history.iter().filter_map(|it| Vec::<Sample>::deserialize(it.report()?).ok());
        let times = samples.filter_map(|samples| Some(samples.last()?.time_ms));
        let newest_ms = times.min().unwrap_or(after_ms).max(after_ms);
        let update =
            json_text(&LiveUpdate { status: inspect::complete_status(&core).await, history });
        let frame = Frame::data(Bytes::from(format!("data: {update}\n\n")));
        Some((Ok::<_, Infallible>(frame), (core, next_at, newest_ms)))
    });
    StreamBody::new(updates).boxed_unsync()
}
