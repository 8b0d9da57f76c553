//! `CLIENT LIST`, `KILL`, `UNBLOCK`, `PAUSE` and `UNPAUSE` as requests to one node, and their execution there.

use std::time::Duration;

use scatterhoard_command::{ClientFilter, ClientKind, ClientMatch, PauseScope, UnblockMode};
use scatterhoard_ring::NodeId;
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Client, Signal, ids};
use crate::peer::request::requests;
use crate::server::context::ServerContext;

/// A response takes no further lines at this size, so that it is made in about a millisecond.
const PAGE_BYTES: usize = 256 << 10;

/// Maximum wait for a blocking command that is asking its leader. Well below the timeout of the request.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(250);

/// Maximum duration of a pause. A longer one is a mistake.
const PAUSE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// An action for the clients that meet all conditions. A pause is for all clients.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ClientsRequest {
    pub(crate) action: Action,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Action {
    List { after_id: u64 },
    Kill,
    Unblock { with_error: bool },
    Pause { timeout_ms: u64, only_writes: bool },
    Unpause,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// One of these ids, which are sorted.
    Ids(Vec<u64>),
    OtherThan(u64),
    Address(Vec<u8>),
    LocalAddress(Vec<u8>),
    Subscribed(bool),
    AgeSecsMin(u64),
    User(Vec<u8>),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClientsResponse {
    /// Number of killed or unblocked clients.
    pub(crate) count: u32,
    /// The ids and lines of the listed clients.
    pub(crate) lines: Vec<(u64, String)>,
    pub(crate) has_more_lines: bool,
}

impl Versioned for ClientsRequest {}
impl Versioned for ClientsResponse {}

requests! { Clients on Bulk: ClientsRequest as Bincode => ClientsResponse as Bincode; }

impl Condition {
    pub(crate) const NO_CLIENT: Self = Self::Ids(Vec::new());

    pub(crate) fn of_list(filter: &ClientFilter) -> Option<Self> {
        match filter {
            ClientFilter::All => None,
            ClientFilter::Kind(kind) => Some(Self::of_kind(*kind)),
            ClientFilter::Ids(ids) => {
                let mut ids = ids.clone();
                ids.sort_unstable();
                Some(Self::Ids(ids))
            }
        }
    }

    pub(crate) fn of_kill(filter: &ClientMatch<'_>) -> Self {
        match *filter {
            ClientMatch::Id(id) => Self::Ids(vec![id]),
            ClientMatch::Address(addr) => Self::Address(addr.to_vec()),
            ClientMatch::LocalAddress(addr) => Self::LocalAddress(addr.to_vec()),
            ClientMatch::Kind(kind) => Self::of_kind(kind),
            ClientMatch::MaxAge(secs) => Self::AgeSecsMin(secs),
            ClientMatch::User(user) => Self::User(user.to_vec()),
        }
    }

    fn of_kind(kind: ClientKind) -> Self {
        match kind {
            ClientKind::Normal => Self::Subscribed(false),
            ClientKind::PubSub => Self::Subscribed(true),
            ClientKind::Master | ClientKind::Replica => Self::NO_CLIENT,
        }
    }
}

impl ClientsRequest {
    pub(crate) fn matches(&self, client: &Client) -> bool {
        self.conditions.iter().all(|condition| match condition {
            Condition::Ids(ids) => ids.binary_search(&client.id).is_ok(),
            Condition::OtherThan(id) => client.id != *id,
            Condition::Address(addr) => client.address_text(client.addr).as_bytes() == addr,
            Condition::LocalAddress(addr) => client.address_text(client.local).as_bytes() == addr,
            Condition::Subscribed(is) => client.is_subscribed() == *is,
            Condition::AgeSecsMin(secs) => client.connected.elapsed().as_secs() >= *secs,
            Condition::User(user) => *user == client.login.user().name,
        })
    }

    /// Returns false if no client of this node can match.
    pub(super) fn concerns(&self, node: NodeId) -> bool {
        self.conditions.iter().all(|condition| {
            let Condition::Ids(wanted) = condition else { return true };
            let first = wanted.get(wanted.partition_point(|&id| id <= ids::base_of(node)));
            first.is_some_and(|&id| ids::may_have(node, id))
        })
    }

    /// Returns true if the request names a single connection. The clients of a Unix socket share an address.
    pub(crate) fn names_one_client(&self) -> bool {
        self.conditions.iter().any(|condition| {
            matches!(condition, Condition::Ids(_))
                || matches!(condition, Condition::Address(addr) if !addr.ends_with(b":0"))
        })
    }

    /// Executes the request on this node. A killed client is gone, even if its session has not run since.
    pub(crate) async fn execute(&self, core: &ServerContext) -> ClientsResponse {
        let mut range = match self.action {
            Action::List { after_id } => after_id.saturating_add(1)..=u64::MAX,
            Action::Kill | Action::Unblock { .. } => 0..=u64::MAX,
            Action::Pause { timeout_ms, only_writes } => {
                let scope = if only_writes { PauseScope::Writes } else { PauseScope::All };
                let length = Duration::from_millis(timeout_ms).min(PAUSE_MAX);
                core.clients.pause(scope, Instant::now() + length);
                return ClientsResponse::default();
            }
            Action::Unpause => {
                core.clients.unpause();
                return ClientsResponse::default();
            }
        };
        if let Some(Condition::Ids(ids)) = self.conditions.first()
            && let [id] = ids[..]
        {
            range = id..=id;
        }
        let (mut response, mut bytes, now) = (ClientsResponse::default(), 0, Instant::now());
        let connected = core.clients.in_range(range).filter(|it| !it.killed.is_cancelled());
        for client in connected.filter(|client| self.matches(client)) {
            match self.action {
                Action::List { .. } if bytes >= PAGE_BYTES => {
                    response.has_more_lines = true;
                    break;
                }
                Action::List { .. } => {
                    let line = client.line(&core.shared.stats, now);
                    bytes += line.len();
                    response.lines.push((client.id, line));
                }
                Action::Kill => {
                    client.killed.cancel();
                    response.count += 1;
                }
                Action::Unblock { with_error } => {
                    let mode = if with_error { UnblockMode::Error } else { UnblockMode::Timeout };
                    settle(&client).await;
                    response.count += u32::from(client.signal(Signal::Unblock(mode)));
                }
                Action::Pause { .. } | Action::Unpause => unreachable!("they select no clients"),
            }
        }
        response
    }
}

/// Waits until a blocking command waits or has ended. Redis has no state in between, so programs unblock a client as soon as
/// `CLIENT LIST` shows its command.
async fn settle(client: &Client) {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while client.is_about_to_block() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
