//! Admin commands: queries and changes over a node's HTTP interface.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scatterhoard_api::Status;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;
use ureq::RequestBuilder;

use crate::args::{AdminArgs, DrainArgs, HttpAddr, LeaveArgs, ReadyArgs, RecoverArgs};
use crate::print_text;
use crate::progress::{self, LeaveObserver, Leaving};
use crate::terminal;
use crate::units::HumanDuration;

/// Timeout for a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a change. Longer, because a leave request needs the controller.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for a query that a node has to compute, possibly after those of other clients.
const COMPUTATION_TIMEOUT: Duration = Duration::from_mins(4);

/// Interval between two checks if a cluster is ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `Host` header that every node accepts. Nodes reject unknown names to protect browsers, and a node may be
/// reachable under other names than `--advertise`.
const HOST: &str = "localhost";

/// HTTP response of a node: status and text.
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) text: String,
}

/// Gets `http://addr/path`. Sends no password.
pub(crate) fn get(addr: &HttpAddr, path: &str) -> anyhow::Result<HttpResponse> {
    get_within(addr, path, QUERY_TIMEOUT)
}

/// As [`get`], for a response that takes long in a large cluster.
pub(crate) fn get_computed(addr: &HttpAddr, path: &str) -> anyhow::Result<HttpResponse> {
    get_within(addr, path, COMPUTATION_TIMEOUT)
}

fn get_within(addr: &HttpAddr, path: &str, timeout: Duration) -> anyhow::Result<HttpResponse> {
    let request = http_agent(timeout).get(format!("http://{addr}{path}"));
    read_response(addr, request.header("Host", HOST).call())
}

/// Gets the status at a path. Sends no password, so `addr` may be an address that another node has named.
pub(crate) fn get_status(addr: &HttpAddr, path: &str) -> anyhow::Result<Status> {
    read_json(addr, &get(addr, path)?)
}

/// Gets a JSON document. Sends the password, which data of clients needs.
pub(crate) fn get_json<T: DeserializeOwned>(admin: &AdminArgs, path: &str) -> anyhow::Result<T> {
    let addr = &admin.http;
    let request = http_agent(QUERY_TIMEOUT).get(format!("http://{addr}{path}"));
    read_json(addr, &read_response(addr, authorize(request, admin).call())?)
}

fn read_json<T: DeserializeOwned>(addr: &HttpAddr, response: &HttpResponse) -> anyhow::Result<T> {
    if response.status != 200 {
        return response_error(addr, response);
    }
    decode(&response.text, |_| {})
}

/// Decodes a JSON document, after `prepare` has changed it.
pub(crate) fn decode<T: DeserializeOwned>(
    text: &str,
    prepare: fn(&mut Value),
) -> anyhow::Result<T> {
    let mut document =
        serde_json::from_str(text).context("not a response of a Scatterhoard node")?;
    prepare(&mut document);
    T::deserialize(document).context("unsupported response format: the node has another version")
}

/// Requests a change from a node.
pub(crate) fn post(admin: &AdminArgs, path: &str) -> anyhow::Result<HttpResponse> {
    let addr = &admin.http;
    let request = http_agent(CHANGE_TIMEOUT).post(format!("http://{addr}{path}"));
    read_response(addr, authorize(request, admin).header("X-Hoard", "1").send_empty())
}

fn authorize<B>(request: RequestBuilder<B>, admin: &AdminArgs) -> RequestBuilder<B> {
    let request = request.header("Host", HOST);
    match admin.password.as_deref().filter(|password| !password.is_empty()) {
        Some(password) => {
            let credentials = STANDARD.encode(format!("default:{password}"));
            request.header("Authorization", format!("Basic {credentials}"))
        }
        None => request,
    }
}

fn http_agent(timeout: Duration) -> ureq::Agent {
    ureq::Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        // Connect directly: a web proxy usually cannot reach the nodes.
        .proxy(None)
        .build()
        .into()
}

fn read_response(
    addr: &HttpAddr,
    result: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> anyhow::Result<HttpResponse> {
    let mut response = result.with_context(|| format!("no answer from a node at {addr}"))?;
    let text = response.body_mut().read_to_string();
    let text = text.with_context(|| format!("incomplete response from {addr}"))?;
    Ok(HttpResponse { status: response.status().as_u16(), text })
}

/// `hoard ready`.
pub(crate) fn ready(args: &ReadyArgs) -> anyhow::Result<ExitCode> {
    let deadline = args.wait.map(|wait| Instant::now() + wait.0);
    let exceptions = args.except.iter().map(|name| ("except", name));
    let query =
        form_urlencoded::Serializer::new("cluster".to_owned()).extend_pairs(exceptions).finish();
    let spinner = progress::bar("{spinner} {elapsed} {wide_msg}");
    loop {
        let response = get(&args.admin.http, &format!("/ready?{query}"));
        if response.as_ref().is_ok_and(|response| response.status == 200) {
            spinner.finish_and_clear();
            print_text("ready\n");
            return Ok(ExitCode::SUCCESS);
        }
        if deadline.is_none_or(|deadline| Instant::now() + READY_POLL_INTERVAL > deadline) {
            spinner.finish_and_clear();
            return report_not_ready(&args.admin.http, &response?);
        }
        spinner.set_message(match &response {
            Ok(response) => terminal::plain_line(response.text.lines().next().unwrap_or_default()),
            Err(error) => error.to_string(),
        });
        spinner.tick();
        progress::pause(READY_POLL_INTERVAL);
    }
}

fn report_not_ready(addr: &HttpAddr, response: &HttpResponse) -> anyhow::Result<ExitCode> {
    match response.status {
        503 => {
            print_text("not ready\n");
            for reason in response.text.lines() {
                print_text(&format!("  {reason}\n"));
            }
            Ok(ExitCode::FAILURE)
        }
        _ => response_error(addr, response),
    }
}

/// `hoard drain`.
pub(crate) fn drain(args: &DrainArgs) -> anyhow::Result<ExitCode> {
    let query =
        form_urlencoded::Serializer::new(String::new()).append_pair("node", &args.node).finish();
    request_leave(&args.admin, &format!("/api/drain?{query}"), Some(&args.node), args.wait)
}

/// `hoard leave`.
pub(crate) fn leave(args: &LeaveArgs) -> anyhow::Result<ExitCode> {
    request_leave(&args.admin, "/api/leave", None, args.wait)
}

/// `hoard recover`.
pub(crate) fn recover(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let addr = &args.admin.http;
    for node in &args.ended {
        let query =
            form_urlencoded::Serializer::new(String::new()).append_pair("node", node).finish();
        let response = post(&args.admin, &format!("/api/node-ended?{query}"))?;
        if !(200..300).contains(&response.status) {
            return response_error(addr, &response);
        }
        print_text(&response.text);
    }
    let response = get(addr, "/api/lost-groups")?;
    match (response.status, response.text.is_empty()) {
        (200, true) => {
            print_text("every partition and the controller have a quorum\n");
            Ok(ExitCode::SUCCESS)
        }
        (200, false) => {
            print_text(&response.text);
            Ok(ExitCode::FAILURE)
        }
        _ => response_error(addr, &response),
    }
}

/// `hoard bootstrap`.
pub(crate) fn create_cluster(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    let response = post(args, "/api/bootstrap")?;
    if (200..300).contains(&response.status) {
        print_text(&response.text);
        return Ok(ExitCode::SUCCESS);
    }
    response_error(&args.http, &response)
}

/// `hoard upgrade`.
pub(crate) fn upgrade(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    let response = post(args, "/api/upgrade")?;
    match response.status {
        200 => {
            print_text(&response.text);
            Ok(ExitCode::SUCCESS)
        }
        404 => bail!(
            "the node at {} runs an earlier release. If that has the command `hoard bootstrap`, install \
             the new one node by node; otherwise copy its keys to a new cluster with `hoard import`",
            args.http
        ),
        _ => response_error(&args.http, &response),
    }
}

/// Requests that a node leaves, and optionally waits until it has left. `None`: the contacted node.
fn request_leave(
    admin: &AdminArgs,
    path: &str,
    name: Option<&str>,
    wait: Option<HumanDuration>,
) -> anyhow::Result<ExitCode> {
    let addr = &admin.http;
    let observer = wait.map(|_| LeaveObserver::new(addr, name)).transpose()?;
    let response = post(admin, path)?;
    if !(200..300).contains(&response.status) {
        return response_error(addr, &response);
    }
    let node = name.map_or_else(|| format!("the node at {addr}"), str::to_owned);
    let Some((observer, wait)) = observer.zip(wait) else {
        print_text(&format!("{node} is leaving; `hoard status` shows the progress\n"));
        return Ok(ExitCode::SUCCESS);
    };
    match observer.wait(wait.0)? {
        Leaving::Done => {
            print_text(&format!("{node} has left\n"));
            Ok(ExitCode::SUCCESS)
        }
        Leaving::Pending(count) => {
            print_text(&format!("{node} has not left yet: it has {count} replicas\n"));
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Converts an error response to an error of one line.
pub(crate) fn response_error<T>(addr: &HttpAddr, response: &HttpResponse) -> anyhow::Result<T> {
    if response.status == 401 {
        bail!(
            "{addr} requires a password or its admin token (--password or HOARD_REQUIREPASS): it is missing or wrong"
        );
    }
    let reason = response.text.lines().collect::<Vec<_>>().join("; ");
    bail!("{addr} returned {}: {reason}", response.status)
}
