//! Deprecated routes, JSON fields, metrics and methods of release e9a73d1. They are not documented.
//!
//! Each is derived from its successor, so it has the same values and the same access control.

use std::convert::Infallible;
use std::fmt::Write as _;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, StatusCode, Uri};
use scatterhoard_api::Status;
use serde_json::{Value, json};

/// Old and new paths.
const ROUTES: [(&str, &str); 3] = [
    ("/api/losses", "/api/lost-groups"),
    ("/api/found", "/api/bootstrap"),
    ("/api/ended", "/api/node-ended"),
];

/// Old names, new names and types. None of these metrics has labels.
const METRICS: [(&str, &str, &str); 6] = [
    ("hoard_ready", "hoard_cluster_ready", "gauge"),
    ("hoard_table_epoch", "hoard_cluster_map_epoch", "gauge"),
    ("hoard_refounded_total", "hoard_partitions_recovered_total", "counter"),
    ("hoard_replicas_dead", "hoard_replicas_failed", "gauge"),
    ("hoard_replicas_died_total", "hoard_replica_failures_total", "counter"),
    ("hoard_near_copies", "hoard_near_entries", "gauge"),
];

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Passes a request to `respond`. One with an old path gets the new path first, and a response in the old form.
pub(crate) async fn with_old_routes<B, F: Future<Output = Response<Body>>>(
    mut request: Request<B>,
    respond: impl FnOnce(Request<B>) -> F,
) -> Result<Response<Body>, Infallible> {
    let route = ROUTES.iter().find(|(old, _)| *old == request.uri().path());
    let old_path = route.and_then(|&(old, new)| {
        *request.uri_mut() = with_path(request.uri(), new)?;
        Some(old)
    });
    let (mut head, mut body) = respond(request).await.into_parts();
    match (old_path, head.status) {
        (Some("/api/found"), StatusCode::OK) => head.status = StatusCode::ACCEPTED,
        (Some("/api/losses"), StatusCode::OK) => {
            let text = body.collect().await?.to_bytes();
            let text: String =
                String::from_utf8_lossy(&text).split_inclusive('\n').map(with_old_group).collect();
            body = Full::from(text).boxed_unsync();
        }
        _ => {}
    }
    Ok(Response::from_parts(head, body))
}

/// Replaces only the path: access control also checks the host of an absolute URI. `None` if the URI gets too long.
fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let query = uri.query().unwrap_or_default();
    parts.path_and_query = Some(format!("{path}?{query}").parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Converts a text that starts with the name of a Raft group.
fn with_old_group(text: &str) -> String {
    text.strip_prefix("controller").map_or_else(|| text.to_owned(), |rest| format!("council{rest}"))
}

/// Adds the old fields to a response of `/api/status`.
pub(crate) fn with_old_fields(status: &Status) -> Value {
    let mut status = json!(status);
    if let Some(lost) = status["lost_groups"].as_array() {
        let loss = |it: &Value| json!({ "group": it["group"].as_str().map(with_old_group), "why": it["reason"] });
        status["losses"] = lost.iter().map(loss).collect();
    }
    copy_field(&mut status, "controller", "council");
    copy_field(&mut status, "failed_replicas_count", "died");
    copy_field(&mut status, "failed_replicas", "dead");
    for replica in elements(&mut status, "dead") {
        replica["group"] = replica["group"].as_str().map(with_old_group).into();
    }
    for member in elements(&mut status, "members") {
        copy_field(member, "state", "standing");
    }
    for partition in elements(&mut status, "partitions") {
        copy_field(partition, "planned", "wanted");
        copy_field(partition, "under_replicated", "below_replicas");
    }
    status
}

fn copy_field(object: &mut Value, new: &str, old: &str) {
    if let Some(value) = object.get(new).cloned() {
        object[old] = value;
    }
}

fn elements<'a>(object: &'a mut Value, name: &str) -> impl Iterator<Item = &'a mut Value> {
    object.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Adds the old metrics to a page in the text format of Prometheus.
pub(crate) fn with_old_metrics(page: String) -> String {
    let mut added = String::new();
    for (name, value) in page.lines().filter_map(|line| line.split_once(' ')) {
        if let Some((old, _, kind)) = METRICS.iter().find(|(_, new, _)| *new == name) {
            writeln!(
                added,
                "# HELP {old} Deprecated: use {name}.\n# TYPE {old} {kind}\n{old} {value}"
            )
            .expect("a String accepts all writes");
        }
    }
    page + &added
}

/// Methods of `Node`. A macro, because the lower layers that use this module must not depend on `node`.
macro_rules! node_methods {
    () => {
        #[doc(hidden)]
        #[deprecated = "use `join_or_create`"]
        pub async fn enter(&self) -> Result<(), StartError> {
            self.join_or_create().await
        }

        #[doc(hidden)]
        #[deprecated = "use `leave_requested`"]
        pub async fn asked_to_leave(&self) {
            self.leave_requested().await;
        }
    };
}
pub(crate) use node_methods;
