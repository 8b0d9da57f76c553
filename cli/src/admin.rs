//! Admin commands: queries and changes over a node's HTTP interface.

mod advice;
pub(crate) mod balancing;
pub(crate) mod compression;
mod follow;
mod hit_ratio;
pub(crate) mod keys;
pub(crate) mod moves;
pub(crate) mod persistence;
pub(crate) mod queues;
pub(crate) mod replicas;
pub(crate) mod shard;
pub(crate) mod status;
pub(crate) mod top;

use std::cmp::Ordering;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use scatterhoard_api::Status;
use scatterhoard_node::{LAST_RELEASE, cmp_last_release};
use tokio::time::Instant;

use crate::args::{AdminArgs, DrainArgs, LeaveArgs, ReadyArgs, RecoverArgs};
use crate::output::progress::{self, LeaveObserver, Leaving};
use crate::output::terminal;
use crate::print_text;
use crate::remote::http_client::{HttpClient, HttpResponse};
pub(crate) use crate::remote::queries::{decode, get, get_json, response_error};
use crate::units::HumanDuration;

/// Timeout for a change. Longer, because it needs the controller, and may need an estimate of its evictions.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for a query that a node has to compute, possibly after those of other clients.
const COMPUTATION_TIMEOUT: Duration = Duration::from_mins(4);

/// Time for the recoveries after `--accept-damage`, before the remaining ones are reported.
const RECOVERY_WAIT: Duration = Duration::from_secs(15);

/// Interval between two checks if a cluster is ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The error for a response without a field that all releases since [`LAST_RELEASE`] send.
const MISSING_FIELD: &str = "unsupported response format: a field is missing";

/// The client of a node whose release is at least [`LAST_RELEASE`]. A node that is no member yet names no release.
fn connect(args: &AdminArgs) -> anyhow::Result<HttpClient> {
    let client = HttpClient::new(args)?;
    let response = get(&client, "/api/status?local")?;
    if response.status != 200 {
        return response_error(&client, &response);
    }
    let status: serde_json::Value =
        decode(&response.text, terminal::make_plain).with_context(|| client.to_string())?;
    if let Some(release) = status["version"].as_str() {
        ensure!(
            !cmp_last_release(release).is_some_and(Ordering::is_lt),
            "the node at {client} runs release {release}, and this command needs {LAST_RELEASE} or later: \
             upgrade the cluster to {LAST_RELEASE} first, with the `hoard` of that release"
        );
    }
    Ok(client)
}

/// As [`get`], for a response that takes long in a large cluster.
pub(crate) fn get_computed(client: &HttpClient, path: &str) -> anyhow::Result<HttpResponse> {
    client.get(path, COMPUTATION_TIMEOUT)
}

/// Requests a change from a node.
pub(crate) fn post(client: &HttpClient, path: &str) -> anyhow::Result<HttpResponse> {
    client.post(path, CHANGE_TIMEOUT)
}

/// As [`post`], for a change that is checked with a preview.
pub(crate) fn post_computed(client: &HttpClient, path: &str) -> anyhow::Result<HttpResponse> {
    client.post(path, COMPUTATION_TIMEOUT)
}

/// The error for a node that is not a member, from its reasons.
fn not_member(reasons: &[String]) -> anyhow::Error {
    match reasons {
        [] => anyhow::anyhow!("this node is not a member of a cluster yet"),
        reasons => anyhow::anyhow!("this node is {}", reasons.join("; ")),
    }
}

/// `hoard ready`.
pub(crate) fn ready(args: &ReadyArgs) -> anyhow::Result<ExitCode> {
    let client = &HttpClient::new(&args.admin)?;
    let deadline = args.wait.map(|wait| Instant::now() + wait.0);
    let exceptions = args.except.iter().map(|name| ("except", name));
    let query =
        form_urlencoded::Serializer::new("cluster".to_owned()).extend_pairs(exceptions).finish();
    let spinner = progress::bar("{spinner} {elapsed} {wide_msg}");
    loop {
        let response = get(client, &format!("/ready?{query}"));
        if response.as_ref().is_ok_and(|response| response.status == 200) {
            spinner.finish_and_clear();
            print_text("ready\n");
            return Ok(ExitCode::SUCCESS);
        }
        if deadline.is_none_or(|deadline| Instant::now() + READY_POLL_INTERVAL > deadline) {
            spinner.finish_and_clear();
            return report_not_ready(client, &response?, &args.admin);
        }
        spinner.set_message(match &response {
            Ok(response) => terminal::plain_line(response.text.lines().next().unwrap_or_default()),
            Err(error) => terminal::plain_line(&format!("{error:#}")),
        });
        spinner.tick();
        progress::pause(READY_POLL_INTERVAL);
    }
}

fn report_not_ready(
    client: &HttpClient,
    response: &HttpResponse,
    args: &AdminArgs,
) -> anyhow::Result<ExitCode> {
    match response.status {
        503 => {
            print_text("not ready\n");
            for reason in advice::complete_commands(&response.text, args).lines() {
                print_text(&format!("  {reason}\n"));
            }
            Ok(ExitCode::FAILURE)
        }
        _ => response_error(client, response),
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
    let client = &connect(&args.admin)?;
    let ended = args.ended.iter().map(|node| {
        let query =
            form_urlencoded::Serializer::new(String::new()).append_pair("node", node).finish();
        format!("/api/node-ended?{query}")
    });
    for path in ended.chain(args.accept_damage.then(|| "/api/accept-damage".to_owned())) {
        let response = post(client, &path)?;
        if !(200..300).contains(&response.status) {
            return response_error(client, &response);
        }
        print_text(&response.text);
    }
    let mut response = get(client, "/api/lost-groups")?;
    // Shorter for `--ended`, which is often given for one node after the other.
    let deadline = Instant::now() + RECOVERY_WAIT / if args.accept_damage { 1 } else { 3 };
    let has_decided = args.accept_damage || !args.ended.is_empty();
    while has_decided && !response.text.is_empty() && Instant::now() < deadline {
        progress::pause(5 * READY_POLL_INTERVAL);
        response = get(client, "/api/lost-groups")?;
    }
    let (text, code) = match (response.status, response.text.as_str()) {
        (200, "") => ("every partition and the controller have a quorum\n", ExitCode::SUCCESS),
        (200, text) => (text, ExitCode::FAILURE),
        _ => {
            let text = other_problems(client).unwrap_or_default();
            print_text(&advice::complete_commands(&text, &args.admin));
            return response_error(client, &response);
        }
    };
    let text = text.to_owned() + &other_problems(client).unwrap_or_default();
    print_text(&advice::complete_commands(&text, &args.admin));
    Ok(code)
}

/// The problems in the status, except for lost quorums: `/api/lost-groups` has newer decisions about those.
fn other_problems(client: &HttpClient) -> Option<String> {
    let status: Status =
        decode(&get(client, "/api/status").ok()?.text, terminal::make_plain).ok()?;
    let mut problems = status.problems?;
    problems.retain(|it| it.kind != "lost_quorum");
    Some(advice::describe_problems(&problems))
}

/// `hoard bootstrap`.
pub(crate) fn create_cluster(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    let client = &HttpClient::new(args)?;
    let response = post(client, "/api/bootstrap")?;
    if (200..300).contains(&response.status) {
        print_text(&response.text);
        return Ok(ExitCode::SUCCESS);
    }
    response_error(client, &response)
}

/// `hoard upgrade`.
pub(crate) fn upgrade(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    let client = &connect(args)?;
    let response = post(client, "/api/upgrade")?;
    match response.status {
        200 => {
            print_text(&response.text);
            Ok(ExitCode::SUCCESS)
        }
        _ => response_error(client, &response),
    }
}

/// Requests that a node leaves, and optionally waits until it has left. `None`: the contacted node.
fn request_leave(
    admin: &AdminArgs,
    path: &str,
    name: Option<&str>,
    wait: Option<HumanDuration>,
) -> anyhow::Result<ExitCode> {
    let client = &HttpClient::new(admin)?;
    let observer = wait.map(|_| LeaveObserver::new(client, name)).transpose()?;
    let response = post(client, path)?;
    if !(200..300).contains(&response.status) {
        return response_error(client, &response);
    }
    // The further lines are warnings.
    print_text(response.text.split_once('\n').map_or("", |(_, rest)| rest));
    let node = name.map_or_else(|| format!("the node at {client}"), str::to_owned);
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
