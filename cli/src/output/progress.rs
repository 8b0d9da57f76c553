//! Progress of long operations, on a terminal.

use std::time::Duration;

use anyhow::Context as _;
pub(crate) use scatterhoard_transfer::output::progress::{bar, pause};
use tokio::time::Instant;

use crate::remote::http_client::HttpClient;
pub(crate) use crate::remote::queries::load_status;

/// Interval between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// State of a leaving member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// It has handed over everything.
    Done,
    /// Number of replicas that it still has.
    Pending(u64),
}

/// Observes a member that leaves.
pub(crate) struct LeaveObserver {
    name: String,
    /// The nodes that stay. Only they can tell a member that has left from one that has failed.
    others: Vec<HttpClient>,
    contacted: HttpClient,
}

impl LeaveObserver {
    /// Must be called before the member starts to leave. `None`: the contacted node itself.
    pub(crate) fn new(client: &HttpClient, name: Option<&str>) -> anyhow::Result<Self> {
        let (contacted_name, status) = load_status(client)?;
        let name = name.unwrap_or(&contacted_name).to_owned();
        let others = status.members.iter().filter(|member| member.name != name);
        let others = others.filter_map(|member| client.for_member(&member.http)).collect();
        Ok(Self { name, others, contacted: client.clone() })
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
        let (_, status) = match load_status(&self.contacted) {
            Ok(loaded) => loaded,
            // The only member has stopped.
            Err(_) if self.others.is_empty() => return Ok(Leaving::Done),
            Err(error) => {
                self.others.iter().find_map(|client| load_status(client).ok()).ok_or(error)?
            }
        };
        if status.members.iter().all(|member| member.name != self.name) {
            return Ok(Leaving::Done);
        }
        let held = status.partitions.iter().filter(|it| it.voters.contains(&self.name));
        Ok(Leaving::Pending(held.count() as u64))
    }
}
