//! Progress of long operations, on a terminal.

use std::time::Duration;

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Deserialize;
use tokio::time::Instant;

use crate::admin::{get, response_error};
use crate::args::HttpAddr;

/// Interval between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The fields of `/api/status` that show how far a member is.
#[derive(Deserialize)]
struct Status {
    #[serde(default)]
    name: String,
    #[serde(default)]
    members: Vec<Member>,
    #[serde(default)]
    partitions: Vec<Partition>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    http: String,
}

#[derive(Deserialize)]
struct Partition {
    voters: Vec<String>,
}

/// State of a leaving member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// It has handed over everything.
    Done,
    /// Number of replicas that it still has.
    Pending(u64),
}

/// A bar on standard error; hidden if that is not a terminal.
pub(crate) fn bar(template: &str) -> ProgressBar {
    let bar = ProgressBar::new(0);
    bar.set_style(ProgressStyle::with_template(template).expect("a valid template"));
    bar
}

/// Observes a member that leaves.
pub(crate) struct LeaveObserver {
    name: String,
    /// The nodes that stay. Only they can tell a member that has left from one that has failed.
    others: Vec<HttpAddr>,
    contacted: HttpAddr,
}

impl LeaveObserver {
    /// Must be called before the member starts to leave. `None`: the contacted node itself.
    pub(crate) fn new(addr: &HttpAddr, name: Option<&str>) -> anyhow::Result<Self> {
        let status = load_status(addr)?;
        let name = name.unwrap_or(&status.name).to_owned();
        let others = status.members.iter().filter(|member| member.name != name);
        let others = others.filter_map(|member| member.http.parse().ok()).collect();
        Ok(Self { name, others, contacted: addr.clone() })
    }

    /// Waits until the member has left the cluster, and shows its progress.
    pub(crate) fn wait(&self, timeout: Duration) -> anyhow::Result<Leaving> {
        let deadline = Instant::now() + timeout;
        let bar = bar("handing over {wide_bar} {pos} of {len} replicas, {elapsed}");
        loop {
            let state = self.query();
            match state {
                Ok(Leaving::Done) => return state,
                Ok(Leaving::Pending(count)) => {
                    let all = bar.length().unwrap_or(0).max(count);
                    bar.set_length(all);
                    bar.set_position(all - count);
                }
                Err(_) => bar.tick(),
            }
            if Instant::now() + POLL_INTERVAL > deadline {
                bar.abandon();
                return state
                    .with_context(|| format!("it is unknown whether {} has left", self.name));
            }
            pause(POLL_INTERVAL);
        }
    }

    fn query(&self) -> anyhow::Result<Leaving> {
        let status = match load_status(&self.contacted) {
            Ok(status) => status,
            // The only member has stopped.
            Err(_) if self.others.is_empty() => return Ok(Leaving::Done),
            Err(error) => {
                self.others.iter().find_map(|addr| load_status(addr).ok()).ok_or(error)?
            }
        };
        if status.members.iter().all(|member| member.name != self.name) {
            return Ok(Leaving::Done);
        }
        let held = status.partitions.iter().filter(|it| it.voters.contains(&self.name));
        Ok(Leaving::Pending(held.count() as u64))
    }
}

fn load_status(addr: &HttpAddr) -> anyhow::Result<Status> {
    let response = get(addr, "/api/status?cluster")?;
    if response.status != 200 {
        return response_error(addr, &response);
    }
    let status: Status = serde_json::from_str(&response.text)?;
    anyhow::ensure!(!status.members.is_empty(), "{addr} is not a member of a cluster");
    Ok(status)
}

/// Pauses this thread.
#[expect(clippy::disallowed_methods, reason = "no async runtime is running here")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}
