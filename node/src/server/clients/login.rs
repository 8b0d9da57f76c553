//! The user of a connection, which follows the changes of the cluster map.
//!
//! Only the node of a client checks its requests, before routing and before its near cache. Replicas never do: with
//! different maps, they would diverge. A change reaches all connections before anything else sees its map, so the
//! acknowledgement of a map means that its rules hold.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use scatterhoard_command::acl::{DEFAULT_USER, Denial, User, UserTable};
use scatterhoard_command::{CommandError, CommandSpec, resolve};
use scatterhoard_resp::Args;
use scatterhoard_ring::ClusterMap;
use tokio::time::Instant;

use super::Client;
use crate::server::context::ServerContext;
use crate::users::{Adoption, Context, Denied};

pub(crate) struct Login {
    state: Mutex<State>,
    /// True if requests need no check. Read without the lock.
    is_unrestricted: AtomicBool,
}

struct State {
    user: Arc<User>,
    /// The connection must be closed. Until then, its user has no permissions.
    is_revoked: bool,
    /// The connection changes users. It is closed only after the reply.
    is_changing: bool,
    import: ImportRole,
}

/// The relation of a connection to the first import of its cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ImportRole {
    /// Its next request checks if an import is in progress. None begins later, so further requests need no check.
    Waiting,
    Admitted,
    /// It writes the keys. Its user is not one of the cluster.
    Importer,
}

impl Default for Login {
    fn default() -> Self {
        let state = State {
            user: Arc::new(User::new(DEFAULT_USER, 0)),
            is_revoked: false,
            is_changing: false,
            import: ImportRole::Waiting,
        };
        Self { state: Mutex::new(state), is_unrestricted: AtomicBool::new(false) }
    }
}

impl Login {
    pub(crate) fn user(&self) -> Arc<User> {
        Arc::clone(&self.state.lock().user)
    }

    #[inline]
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_unrestricted.load(Ordering::Relaxed)
    }

    /// Changes to the user that `find` returns, if any. It runs under the lock, so that no change of that user is missed.
    pub(crate) fn change_to(&self, find: impl FnOnce() -> Option<Arc<User>>) -> bool {
        let mut state = self.state.lock();
        let may_change = !state.is_revoked && state.import != ImportRole::Importer;
        find().filter(|_| may_change).map(|user| self.set(&mut state, user)).is_some()
    }

    /// Changes to the user with this name, if it exists and is enabled.
    pub(crate) fn change_to_named(&self, core: &ServerContext, name: &[u8]) -> bool {
        self.change_to(|| core.shared.users.table().get(name).filter(|it| it.is_enabled).cloned())
    }

    fn set(&self, state: &mut State, user: Arc<User>) {
        let is_unrestricted = user.is_unrestricted() && state.import != ImportRole::Waiting;
        self.is_unrestricted.store(is_unrestricted, Ordering::Relaxed);
        state.user = user;
    }

    pub(crate) fn become_importer(&self) {
        let mut state = self.state.lock();
        state.import = ImportRole::Importer;
        self.set(&mut state, Arc::new(User::initial()));
    }

    pub(crate) fn is_importer(&self) -> bool {
        self.state.lock().import == ImportRole::Importer
    }

    /// The user for a request, unless this has to wait for the first import.
    fn admit(&self, core: &ServerContext, spec: &CommandSpec) -> Result<Arc<User>, CommandError> {
        let mut state = self.state.lock();
        let user = Arc::clone(&state.user);
        if state.import == ImportRole::Waiting {
            if !core.shared.settings.is_importing() {
                state.import = ImportRole::Admitted;
                self.set(&mut state, Arc::clone(&user));
            } else if !spec.is_allowed_when_loading() {
                return Err(CommandError::Loading);
            }
        }
        Ok(user)
    }

    /// Keeps the connection open until [`Self::end_change`].
    pub(crate) fn begin_change(&self) {
        self.state.lock().is_changing = true;
    }

    /// Returns true if the connection must be closed after its reply.
    pub(crate) fn end_change(&self) -> bool {
        let mut state = self.state.lock();
        state.is_changing = false;
        state.is_revoked
    }
}

impl Client {
    /// Checks a request with a valid number of words, and logs a denial.
    #[inline(never)]
    pub(crate) fn authorize(
        &self,
        core: &ServerContext,
        (spec, args): (&'static CommandSpec, Args<'_>),
        context: Context,
    ) -> Result<(), CommandError> {
        let user = self.login.admit(core, spec)?;
        user.check(spec, args).map_err(|denial| {
            if context == Context::TopLevel {
                self.record_command(core.shared.stats.number(spec));
            }
            self.log_denied(core, &user.name, Some(denial), context);
            denial.error(&user.name)
        })
    }

    /// Checks a request again that has waited, because the rules may have changed.
    pub(crate) fn authorize_again(
        &self,
        core: &ServerContext,
        args: Args<'_>,
        context: Context,
    ) -> Result<(), CommandError> {
        if self.login.is_unrestricted() {
            return Ok(());
        }
        self.authorize(core, (resolve(args)?, args), context)
    }

    pub(crate) fn log_denied(
        &self,
        core: &ServerContext,
        user: &[u8],
        denial: Option<Denial<'_>>,
        context: Context,
    ) {
        let client = &self.line(&core.shared.stats, Instant::now());
        core.shared.log_denied(&Denied { denial, context, user, client });
    }

    /// Takes the new rules of its user. Returns true if the connection must be closed now.
    fn follow(&self, table: &UserTable, adoption: Adoption) -> bool {
        let mut state = self.login.state.lock();
        let user = table.get(&state.user.name).filter(|user| {
            let may = |words: &[&[u8]]| {
                resolve(words.into()).is_ok_and(|spec| user.check(spec, words.into()).is_ok())
            };
            user.id == state.user.id
                && !state.is_revoked
                && adoption != Adoption::DefaultWasWrong
                && (!self.is_monitor() || may(&[b"MONITOR"]))
                && (!self.tracks_all_keys() || may(&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"]))
        });
        state.is_revoked = user.is_none();
        let user = user.cloned().unwrap_or_else(|| Arc::new(User::new(&state.user.name, 0)));
        self.login.set(&mut state, user);
        if !self.login.is_unrestricted() {
            self.subscriber.request_check();
        }
        state.is_revoked && !state.is_changing
    }
}

/// Applies the users of each new map to the node and its connections.
pub(crate) fn watch_users(core: &Arc<ServerContext>) {
    let weak = Arc::downgrade(core);
    core.shared.cluster_map.set_listener(move |map| {
        if let Some(core) = weak.upgrade() {
            follow_map(&core, map);
        }
    });
}

/// Applies the users of the present map again, if they now stand for others at this node.
pub(crate) fn refresh_users(core: &ServerContext) {
    let maps = core.shared.cluster_map.subscribe();
    // The borrow keeps a newer map from overtaking this one.
    if let Some(map) = maps.borrow().as_deref() {
        follow_map(core, map);
    }
}

fn follow_map(core: &ServerContext, map: &ClusterMap) {
    let (adoption, table) = (core.shared.users.adopt(map), core.shared.users.table());
    if adoption == Adoption::Unchanged {
        return;
    }
    for client in core.clients.all().iter().filter(|client| client.follow(&table, adoption)) {
        client.killed.cancel();
        core.clients.remove(client.id);
    }
}
