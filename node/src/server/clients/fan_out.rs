//! Sends `CLIENT LIST`, `KILL`, `UNBLOCK`, `PAUSE` and `UNPAUSE` to all members at once, and merges their responses.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_ring::Member;
use tokio::time::Instant;

use super::message::{Action, ClientsRequest, Condition};
use crate::control::map::metadata;
use crate::peer::request::{Encoded, Request as _, member_target};
use crate::pubsub::Scope;
use crate::server::buffer::BudgetShare;
use crate::server::context::ServerContext;

/// Maximum wait for a member: the time after which it counts as unresponsive.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The effect of a request that is no listing.
pub(crate) struct Affected {
    pub(crate) clients_count: u64,
    /// Names of the members that may be running, and have not answered. They may still execute the request.
    pub(crate) silent_members: Vec<String>,
}

/// The other members in a scope.
pub(crate) fn other_members(core: &ServerContext, scope: Scope) -> Vec<Member> {
    if scope == Scope::Cluster { metadata::other_members(&core.control) } else { Vec::new() }
}

/// The lines of the clients by their ids, without members that do not answer. `None`: they take too much memory.
pub(crate) async fn list(
    core: &ServerContext,
    scope: Scope,
    conditions: Vec<Condition>,
) -> Option<BTreeMap<u64, String>> {
    let request = ClientsRequest { action: Action::List { after_id: 0 }, conditions };
    let mut members = other_members(core, scope);
    members.retain(|it| request.concerns(it.node) && !core.shared.peers.is_unresponsive(it.node));
    let share = BudgetShare::new(&core.clients.buffers);
    let listing = Mutex::new(Listing { lines: BTreeMap::new(), bytes: 0, share });
    let nodes = members.iter().map(Some).chain([None]);
    let lists: Vec<_> = nodes.map(|it| list_node(core, it, request.clone(), &listing)).collect();
    let fits = join_all(lists).await.iter().all(Option::is_some);
    fits.then(|| listing.into_inner().lines)
}

struct Listing {
    lines: BTreeMap<u64, String>,
    bytes: usize,
    share: BudgetShare,
}

impl Listing {
    fn add(&mut self, lines: Vec<(u64, String)>) -> Option<()> {
        self.bytes += lines.iter().map(|(_, line)| line.len()).sum::<usize>();
        self.lines.extend(lines);
        self.share.resize(self.bytes).ok()
    }
}

/// Adds the pages of a member, or else of this node. `None`: they take too much memory.
async fn list_node(
    core: &ServerContext,
    member: Option<&Member>,
    mut request: ClientsRequest,
    listing: &Mutex<Listing>,
) -> Option<()> {
    loop {
        let page = match member {
            Some(member) => {
                let deadline = Instant::now() + ANSWER_TIMEOUT;
                let call = request.call(&core.shared.peers, member_target(member), deadline);
                call.await.unwrap_or_default()
            }
            None => request.execute(core).await,
        };
        let next = page.lines.last().filter(|_| page.has_more_lines).map(|&(id, _)| id);
        listing.lock().add(page.lines)?;
        let Some(after_id) = next else { return Some(()) };
        request.action = Action::List { after_id };
        tokio::task::yield_now().await;
    }
}

/// Kills, unblocks or pauses clients. No request is repeated: it could hit a later connection or command.
pub(crate) async fn apply(
    core: &ServerContext,
    scope: Scope,
    request: &ClientsRequest,
) -> Affected {
    let mut affected = Affected {
        clients_count: request.execute(core).await.count.into(),
        silent_members: Vec::new(),
    };
    if affected.clients_count > 0 && request.names_one_client() {
        return affected;
    }
    let (mut members, encoded) = (other_members(core, scope), Encoded::new(request));
    members.retain(|member| request.concerns(member.node));
    let calls: Vec<_> = members.iter().map(|member| apply_at(core, member, &encoded)).collect();
    for (count, member) in join_all(calls).await.into_iter().zip(&members) {
        match count {
            Some(count) => affected.clients_count += u64::from(count),
            None => affected.silent_members.push(member.name.clone()),
        }
    }
    affected
}

/// The number of affected clients of a member. A process that has ended has none.
async fn apply_at(
    core: &ServerContext,
    at: &Member,
    request: &Encoded<ClientsRequest>,
) -> Option<u32> {
    let (peers, deadline) = (&core.shared.peers, Instant::now() + ANSWER_TIMEOUT);
    if let Ok(response) = request.call(peers, member_target(at), deadline).await {
        return Some(response.count);
    }
    has_ended(core, at, deadline).await.then_some(0)
}

/// The names of those among some silent members whose processes may be running.
pub(crate) async fn names_of_running(core: &ServerContext, silent: &[Member]) -> Vec<String> {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let probes: Vec<_> = silent.iter().map(|member| has_ended(core, member, deadline)).collect();
    let results = silent.iter().zip(join_all(probes).await);
    results.filter(|(_, has_ended)| !has_ended).map(|(member, _)| member.name.clone()).collect()
}

async fn has_ended(core: &ServerContext, member: &Member, deadline: Instant) -> bool {
    // Only a new connection shows that the port is closed.
    let probe = ClientsRequest { action: Action::Kill, conditions: vec![Condition::NO_CLIENT] };
    let _ignored = probe.call_once(&core.shared.peers, member_target(member), deadline).await;
    core.shared.peers.is_refusing(member.endpoints.peer)
}
