//! `CLIENT …`: commands about this connection and others.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_command::{
    ClientAttribute, ClientCommand, ClientFilter, ClientKind, ClientMatch, CommandError, ReplyMode,
};
use scatterhoard_resp::Encoder;
use tokio::time::Instant;

use super::{ConnectionState, SuppressedReplies};
use crate::config::AnyKeyReads;
use crate::origin::Origin;
use crate::server::clients::Client;
use crate::server::clients::Signal;
use crate::server::context::ServerContext;
use crate::server::session::NextAction;

/// Maximum duration of a pause. A longer one is a mistake.
const PAUSE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

const NO_TOUCH: &str = "CLIENT NO-TOUCH is not supported: every read counts as a use of its key";

const NEAR_WRONG_PORT: &str = "CLIENT NEAR is for the any-key port: on this one every read is \
    served by the leader of its key";

const NEAR_DISABLED: &str = "CLIENT NEAR ON is not possible: the near cache of this node is disabled \
    (--near-cache-bytes 0)";

/// Returns true if a client reads from the near cache by default, before it sends `CLIENT NEAR`.
pub(super) fn uses_near_cache(core: &ServerContext, origin: Origin) -> bool {
    let reads_near = match core.shared.config.any_key_reads {
        AnyKeyReads::Near => true,
        AnyKeyReads::Leader => false,
    };
    reads_near && origin == Origin::AnyKey && core.invalidation.near.is_enabled()
}

impl ConnectionState {
    #[expect(clippy::too_many_lines, reason = "one short arm per subcommand")]
    pub(super) fn serve_client(
        &mut self,
        command: ClientCommand<'_>,
        out: &mut Vec<u8>,
    ) -> NextAction {
        let mut reply = Encoder::new(out, self.protocol);
        match command {
            ClientCommand::Id => reply.integer(i64::try_from(self.client.id).unwrap_or(i64::MAX)),
            ClientCommand::Info => {
                let lines = self.lines(&[Arc::clone(&self.client)]);
                reply.verbatim(&lines);
            }
            ClientCommand::List(filter) => {
                let lines = self.lines(&self.filter_clients(&filter));
                reply.verbatim(&lines);
            }
            ClientCommand::KillAddress { address } => {
                return self.kill_address(address, &mut reply);
            }
            ClientCommand::Kill { filters, skip_me } => {
                return self.kill(&filters, skip_me, &mut reply);
            }
            ClientCommand::Unblock { id, mode } => {
                let client = self.core.clients.with_id(id);
                reply.integer(
                    client.is_some_and(|client| client.signal(Signal::Unblock(mode))).into(),
                );
            }
            ClientCommand::SetName { name } => {
                self.set_name(name);
                reply.ok();
            }
            ClientCommand::GetName => match self.client.details().name {
                name if name.is_empty() => reply.null(),
                name => reply.bulk(name.as_bytes()),
            },
            ClientCommand::SetInfo { attribute, value } => {
                self.set_info(attribute, value);
                reply.ok();
            }
            // Only shown in `CLIENT LIST`. It does not protect a client whose unread replies exceed the
            // memory budget.
            ClientCommand::NoEvict { on } => {
                self.client.set_no_evict(on);
                reply.ok();
            }
            ClientCommand::NoTouch { on: false } => reply.ok(),
            ClientCommand::NoTouch { on: true } => {
                self.put_error(&mut reply, &CommandError::Unsupported(NO_TOUCH));
            }
            ClientCommand::Reply(mode) => self.set_reply_mode(mode, &mut reply),
            ClientCommand::Pause { timeout_ms, scope } => {
                let length = Duration::from_millis(timeout_ms).min(PAUSE_MAX);
                self.core.clients.pause(scope, Instant::now() + length);
                reply.ok();
            }
            ClientCommand::Unpause => {
                self.core.clients.unpause();
                reply.ok();
            }
            ClientCommand::TrackingOn(options) => self.enable_tracking(&options, &mut reply),
            ClientCommand::TrackingOff => {
                self.disable_tracking();
                reply.ok();
            }
            ClientCommand::Caching { yes } => self.set_caching(yes, &mut reply),
            ClientCommand::TrackingInfo => self.put_tracking(&mut reply),
            ClientCommand::Near { on } => self.set_near(on, &mut reply),
            ClientCommand::GetRedirect => {
                reply.integer(self.tracker.as_ref().map_or(-1, |it| it.redirect_id()));
            }
        }
        NextAction::Continue
    }

    fn set_near(&mut self, on: bool, reply: &mut Encoder<'_>) {
        let error = match (self.origin, on) {
            (Origin::AnyKey, true) if !self.core.invalidation.near.is_enabled() => {
                Some(NEAR_DISABLED)
            }
            (Origin::AnyKey, _) => None,
            (Origin::Cluster | Origin::Peer, _) => Some(NEAR_WRONG_PORT),
        };
        match error {
            Some(error) => self.put_error(reply, &CommandError::Unsupported(error)),
            None => {
                self.near = on;
                reply.ok();
            }
        }
    }

    pub(super) fn set_name(&self, name: &[u8]) {
        let name = String::from_utf8_lossy(name).into_owned();
        self.client.update_details(|details| details.name = name);
    }

    fn set_info(&self, attribute: ClientAttribute, value: &[u8]) {
        let value = String::from_utf8_lossy(value).into_owned();
        self.client.update_details(|details| match attribute {
            ClientAttribute::LibraryName => details.library = value,
            ClientAttribute::LibraryVersion => details.library_version = value,
        });
    }

    fn set_reply_mode(&mut self, mode: ReplyMode, reply: &mut Encoder<'_>) {
        match (mode, self.suppressed) {
            (ReplyMode::On, _) => {
                self.suppressed = SuppressedReplies::None;
                reply.ok();
            }
            (ReplyMode::Off, _) | (ReplyMode::Skip, SuppressedReplies::All) => {
                self.suppressed = SuppressedReplies::All
            }
            (
                ReplyMode::Skip,
                SuppressedReplies::None | SuppressedReplies::Next | SuppressedReplies::This,
            ) => self.suppressed = SuppressedReplies::Next,
        }
    }

    fn filter_clients(&self, filter: &ClientFilter) -> Vec<Arc<Client>> {
        match filter {
            ClientFilter::All => self.core.clients.all(),
            ClientFilter::Kind(kind) => {
                let mut clients = self.core.clients.all();
                clients.retain(|client| is_of_kind(client, *kind));
                clients
            }
            ClientFilter::Ids(ids) => {
                ids.iter().filter_map(|&id| self.core.clients.with_id(id)).collect()
            }
        }
    }

    fn lines(&self, clients: &[Arc<Client>]) -> String {
        let now = Instant::now();
        let line = |client: &Arc<Client>| client.line(&self.core.shared.stats, now) + "\n";
        clients.iter().map(line).collect()
    }

    fn kill_address(&self, address: &[u8], reply: &mut Encoder<'_>) -> NextAction {
        let filter = [ClientMatch::Address(address)];
        let client = self.core.clients.all().into_iter().find(|it| matches_all(it, &filter));
        let Some(client) = client else {
            self.put_error(reply, &CommandError::NoSuchClient);
            return NextAction::Continue;
        };
        reply.ok();
        self.kill_client(&client)
    }

    fn kill(
        &self,
        filters: &[ClientMatch<'_>],
        skip_me: bool,
        reply: &mut Encoder<'_>,
    ) -> NextAction {
        let unknown = filters.iter().find_map(|filter| match filter {
            ClientMatch::User(user) if self.core.shared.users.table().get(user).is_none() => {
                Some(CommandError::no_such_user(user))
            }
            ClientMatch::User(_)
            | ClientMatch::Id(_)
            | ClientMatch::Address(_)
            | ClientMatch::LocalAddress(_)
            | ClientMatch::Kind(_)
            | ClientMatch::MaxAge(_) => None,
        });
        if let Some(error) = unknown {
            self.put_error(reply, &error);
            return NextAction::Continue;
        }
        let mut clients = self.core.clients.all();
        clients.retain(|client| {
            matches_all(client, filters) && !(skip_me && client.id == self.client.id)
        });
        reply.integer(clients.len() as i64);
        let closes_self = clients
            .iter()
            .map(|client| self.kill_client(client))
            .filter(|&next| next == NextAction::Close);
        if closes_self.count() > 0 { NextAction::Close } else { NextAction::Continue }
    }

    /// Closes another session immediately, and this session after its reply.
    fn kill_client(&self, client: &Arc<Client>) -> NextAction {
        if client.id == self.client.id {
            return NextAction::Close;
        }
        client.killed.cancel();
        NextAction::Continue
    }
}

fn matches_all(client: &Client, filters: &[ClientMatch<'_>]) -> bool {
    filters.iter().all(|filter| match filter {
        ClientMatch::Id(id) => client.id == *id,
        ClientMatch::Address(addr) => client.addr.to_string().as_bytes() == *addr,
        ClientMatch::LocalAddress(addr) => client.local.to_string().as_bytes() == *addr,
        ClientMatch::Kind(kind) => is_of_kind(client, *kind),
        ClientMatch::MaxAge(secs) => client.connected.elapsed().as_secs() >= *secs,
        ClientMatch::User(user) => *user == client.login.user().name,
    })
}

fn is_of_kind(client: &Client, kind: ClientKind) -> bool {
    match kind {
        ClientKind::Normal => !client.is_subscribed(),
        ClientKind::PubSub => client.is_subscribed(),
        ClientKind::Master | ClientKind::Replica => false,
    }
}
