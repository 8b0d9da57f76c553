//! The users at this node: those of the cluster map, combined with its own `requirepass`.
//!
//! Before its first map, a node has only a provisional default user. A named user may have been deleted meanwhile, so
//! `--acl-file` cannot stand in for the map.

mod log;

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use scatterhoard_command::acl::{PasswordHash, Passwords, User, UserTable};
use scatterhoard_replication::ClusterMapWatch;
use scatterhoard_ring::{Epoch, UserRules};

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
        let file = config
            .acl_file
            .as_deref()
            .map(|path| read_file(path, requirepass))
            .transpose()?
            .unwrap_or_default();
        let seed = UserRules {
            epoch: Epoch::default(),
            encoded: file.encode().map_err(|error| error.to_string())?,
        };
        let shared_default = Arc::clone(file.default_user());
        let state =
            RwLock::new(State { epoch: None, requirepass, shared_default, table: Arc::default() });
        let is_protected =
            config.protected_mode && config.client_address_beyond_loopback().is_some();
        let users = Self { seed, is_protected, log: DenialLog::default(), maps, state };
        users.update(|_| {});
        Ok(users)
    }

    /// Takes the users of a new map.
    pub(crate) fn adopt(&self, rules: &UserRules) -> Adoption {
        if self.epoch() == Some(rules.epoch) {
            return Adoption::Unchanged;
        }
        let (table, mut adoption) = (UserTable::decode(&rules.encoded), Adoption::Changed);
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
        } else if self.is_protected && default.is_open() {
            default.passwords = Passwords::OF_NODE;
        }
        Arc::make_mut(&mut state.table).insert(default);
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
