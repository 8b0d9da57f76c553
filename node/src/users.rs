//! The users at this node: those of the cluster map, combined with its own `requirepass`.
//!
//! Before its first map, a node has only a provisional default user. A named user may have been deleted meanwhile, so
//! `--acl-file` cannot stand in for the map.
//!
//! The lines of [`Config::users`] stand in for the users with which the cluster was created, until a command changes those.
//! So an edited redis.conf applies after a restart, as in Redis, although the data folder has the earlier users.

mod disabled;
mod log;
mod passwords;

use std::io::Read as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use scatterhoard_cluster::Secret;
use scatterhoard_command::acl::{PasswordHash, Passwords, User, UserTable};
use scatterhoard_replication::ClusterMapWatch;
use scatterhoard_ring::{Epoch, UserRules};
use tracing::warn;

use self::disabled::without_commands;
pub(crate) use self::log::{Context, DenialLog, Denied};
use crate::config::Config;

/// Time that a named user waits for the first map of a node.
const FIRST_MAP_TIMEOUT: Duration = Duration::from_secs(2);

/// A file may have comments in addition to its rules.
const FILE_BYTES_MAX: usize = 4 * UserRules::BYTES_MAX;

pub(crate) struct Users {
    /// The users of a cluster that this node creates.
    pub(crate) seed: UserRules,
    /// True if protected mode forbids a default user without a password.
    pub(crate) is_protected: bool,
    pub(crate) log: DenialLog,
    /// The password for peers that have a redis.conf and no secret.
    pub(crate) peer_password: Option<Secret>,
    /// The default user of a redis.conf.
    file_default: Option<User>,
    /// The users of the cluster at the start of this node.
    first_epoch: OnceLock<Epoch>,
    /// True if `seed` comes from [`Config::users`].
    has_lines: bool,
    disabled_commands: Vec<String>,
    maps: ClusterMapWatch,
    state: RwLock<State>,
}

struct State {
    /// `None` before the first map.
    epoch: Option<Epoch>,
    requirepass: Option<PasswordHash>,
    /// The default user as the cluster has it.
    shared_default: Arc<User>,
    /// With the passwords that the default user has at this node.
    table: Arc<UserTable>,
}

/// The effect of a map on the existing connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Adoption {
    Unchanged,
    Changed,
    /// The first map has another default user than the provisional one, with which commands may be waiting for it.
    DefaultWasWrong,
}

impl Users {
    /// Reads `--acl-file`. The error names the file and the cause.
    pub(crate) fn new(config: &Config, maps: ClusterMapWatch) -> Result<Self, String> {
        let requirepass = hash_of(config.requirepass.as_deref().unwrap_or_default().as_bytes());
        let has_lines = !config.users.is_empty();
        let file = match config.acl_file.as_deref().filter(|_| !has_lines) {
            Some(path) => read_file(path, requirepass)?,
            None => UserTable::parse_file(config.users.join("\n").as_bytes(), requirepass)
                .map_err(|error| format!("users:{error}"))?,
        };
        let explicit = passwords::with_requirepass(&file, requirepass);
        let disabled_commands = config.disabled_commands.clone();
        disabled::check(&disabled_commands)?;
        // Nodes that join refuse these commands, too. But without ACL, nobody could ever allow them again.
        let shared = disabled_commands.iter().filter(|it| !it.eq_ignore_ascii_case("acl"));
        let file = without_commands(file, &Vec::from_iter(shared.cloned()));
        let seed = UserRules {
            epoch: Epoch::default(),
            encoded: file.encode().map_err(|error| error.to_string())?,
        };
        let shared_default = Arc::clone(file.default_user());
        let state =
            RwLock::new(State { epoch: None, requirepass, shared_default, table: Arc::default() });
        let is_protected =
            config.protected_mode && config.client_address_beyond_loopback().is_some();
        let users = Self {
            seed,
            is_protected,
            log: DenialLog::default(),
            peer_password: passwords::for_peers(&explicit),
            file_default: config.replaces_redis.then(|| User::clone(explicit.default_user())),
            first_epoch: OnceLock::new(),
            has_lines,
            disabled_commands,
            maps,
            state,
        };
        users.update(|_| {});
        if has_lines && is_protected && users.is_open() {
            return Err(
                "protected mode: other machines can reach this node, so the user default needs \
                        a password, or `off`"
                    .to_owned(),
            );
        }
        Ok(users)
    }

    /// The users of [`Config::users`], if it has any.
    pub(crate) fn of_lines(&self) -> Option<UserTable> {
        self.has_lines.then(|| UserTable::decode(&self.seed.encoded))
    }

    /// The users that these rules of a map stand for at this node.
    pub(crate) fn in_effect(&self, rules: &UserRules) -> UserTable {
        let own = self.of_lines().filter(|_| rules.epoch == self.seed.epoch);
        let mut table = own.unwrap_or_else(|| UserTable::decode(&rules.encoded));
        if self.first_epoch.get() == Some(&rules.epoch) {
            self.protect_default(&mut table, rules.epoch == self.seed.epoch);
        }
        table
    }

    /// The password of a redis.conf replaces that of an earlier file, and closes a default user that a command has opened.
    fn protect_default(&self, table: &mut UserTable, is_seed: bool) {
        let Some(own) = self.file_default.as_ref().filter(|it| !it.is_open()) else { return };
        let mut default = User::clone(table.default_user());
        let is_outdated = if default.passwords == Passwords::OF_NODE {
            self.has_lines && self.requirepass().is_none()
        } else {
            is_seed || default.is_open()
        };
        if is_outdated && default.is_enabled {
            (default.is_enabled, default.passwords) = (own.is_enabled, own.passwords.clone());
            table.insert(default);
        }
    }

    fn warn_if_lines_differ(&self, rules: &UserRules) {
        let Some(own) = self.of_lines() else {
            if self.file_default.is_some() && rules.encoded != self.seed.encoded {
                warn!(
                    "the configuration file has no users, so those of the cluster apply; see ACL LIST"
                );
            }
            return;
        };
        let shared = UserTable::decode(&rules.encoded);
        if own.iter().map(|it| it.line()).eq(shared.iter().map(|it| it.line())) {
            return;
        }
        let effect = if rules.epoch == self.seed.epoch {
            "apply only at this node"
        } else {
            "do NOT apply, because a command has changed those of the cluster"
        };
        warn!("the users of the configuration file {effect}; ACL LOAD gives them to all nodes");
    }

    /// Takes the users of a new map.
    pub(crate) fn adopt(&self, rules: &UserRules) -> Adoption {
        if self.epoch() == Some(rules.epoch) {
            return Adoption::Unchanged;
        }
        if self.first_epoch.set(rules.epoch).is_ok() {
            self.warn_if_lines_differ(rules);
        }
        let (table, mut adoption) = (self.in_effect(rules), Adoption::Changed);
        self.update(|state| {
            if state.epoch.is_none() && state.shared_default != *table.default_user() {
                adoption = Adoption::DefaultWasWrong;
            }
            (state.epoch, state.shared_default) =
                (Some(rules.epoch), Arc::clone(table.default_user()));
            state.table = Arc::new(table);
        });
        adoption
    }

    /// Changes `requirepass`. Empty: there is none.
    pub(crate) fn set_requirepass(&self, password: &[u8]) {
        self.update(|state| state.requirepass = hash_of(password));
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write();
        change(&mut state);
        let mut default = User::clone(&state.shared_default);
        if state.requirepass.is_none() {
            default.passwords = default.passwords.without_requirepass();
            // Protected mode has accepted the lines instead of `requirepass`.
            if let Some(own) = self.of_lines().filter(|_| self.is_protected && default.is_open()) {
                default.is_enabled = own.default_user().is_enabled;
                default.passwords = own.default_user().passwords.without_requirepass();
            }
        } else if self.is_protected && default.is_open() {
            default.passwords = Passwords::OF_NODE;
        }
        let mut table = UserTable::clone(&state.table);
        table.insert(default);
        state.table = Arc::new(without_commands(table, &self.disabled_commands));
    }

    pub(crate) fn requirepass(&self) -> Option<PasswordHash> {
        self.state.read().requirepass
    }

    /// Returns true if rules have given the default user other passwords than the `requirepass` of each node.
    pub(crate) fn has_shared_default_passwords(&self) -> bool {
        self.state.read().shared_default.passwords != Passwords::OF_NODE
    }

    pub(crate) fn table(&self) -> Arc<UserTable> {
        Arc::clone(&self.state.read().table)
    }

    /// Epoch of the last change; `None` before the first map.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.state.read().epoch
    }

    /// Waits shortly for the first map. Returns false if there is still none.
    pub(crate) async fn wait_until_known(&self) -> bool {
        let mut maps = self.maps.subscribe();
        tokio::time::timeout(FIRST_MAP_TIMEOUT, maps.wait_for(Option::is_some)).await.is_ok()
    }

    /// Returns true if clients need not authenticate.
    pub(crate) fn is_open(&self) -> bool {
        self.state.read().table.default_user().is_open()
    }

    /// The user, if it is enabled and has this password.
    pub(crate) fn authenticate(&self, name: &[u8], password: PasswordHash) -> Option<Arc<User>> {
        let state = self.state.read();
        state
            .table
            .get(name)
            .filter(|it| it.is_enabled && it.passwords.accepts(password, state.requirepass))
            .cloned()
    }
}

fn hash_of(requirepass: &[u8]) -> Option<PasswordHash> {
    (!requirepass.is_empty()).then(|| PasswordHash::of(requirepass))
}

/// Reads the users of a file, and blocks meanwhile. The error names the file and the cause.
pub(crate) fn read_file(
    path: &Path,
    requirepass: Option<PasswordHash>,
) -> Result<UserTable, String> {
    let (name, mut text) = (format!("--acl-file {}", path.display()), Vec::new());
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text));
    if read.map_err(|error| format!("cannot read {name}: {error}"))? > FILE_BYTES_MAX {
        return Err(format!("{name}: larger than {FILE_BYTES_MAX} bytes"));
    }
    let table =
        UserTable::parse_file(&text, requirepass).map_err(|error| format!("{name}:{error}"))?;
    table.encode().map_err(|error| format!("{name}: {error}"))?;
    Ok(table)
}
