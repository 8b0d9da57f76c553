//! The users at this node: those of the cluster map, combined with its own `requirepass`.
//!
//! Before its first map, a node has only a provisional default user. A named user may have been deleted meanwhile, so
//! `--acl-file` cannot stand in for the map.
//!
//! The lines of [`Config::users`] or `--acl-file` stand in for the users with which the cluster was created, until those
//! change. The edits that the [`record`] of the settings shows apply on top of each map, until the cluster has them.

mod default_user;
mod disabled;
mod log;
mod passwords;
mod peer_access;
mod record;

use std::io::Read as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use scatterhoard_cluster::Peers;
use scatterhoard_command::acl::{PasswordHash, Passwords, User, UserDecoder, UserTable};
use scatterhoard_replication::ClusterMapWatch;
use scatterhoard_ring::{ClusterMap, Epoch, UserRules};
use tokio::sync::Semaphore;
use tracing::warn;

use self::default_user::{Access, Changed, Decision, Edit, Facts};
use self::disabled::{decode_without_commands, without_commands};
pub(crate) use self::log::{Context, DenialLog, Denied};
use self::peer_access::PeerAccess;
use self::record::{ConfFile, Edits};
pub(crate) use self::record::{Record, RecordedSettings, was_mode_changed};
use crate::config::Config;

/// Time that a named user waits for the first map of a node.
const FIRST_MAP_TIMEOUT: Duration = Duration::from_secs(2);

/// A file may have comments in addition to its rules.
const FILE_BYTES_MAX: usize = 4 * UserRules::BYTES_MAX;

/// Returns the present value of [`Config::users`], and blocks meanwhile.
pub(crate) type LineReader = Arc<dyn Fn() -> Result<Vec<String>, String> + Send + Sync>;

pub(crate) struct Users {
    /// The users of a cluster that this node creates.
    pub(crate) seed: UserRules,
    /// True if protected mode forbids a default user without a password.
    pub(crate) is_protected: bool,
    pub(crate) log: DenialLog,
    /// For `ACL LOAD` with a redis.conf.
    pub(crate) line_reader: OnceLock<LineReader>,
    /// Permits one task to commit the edits, or to load the file.
    pub(crate) file_lock: Semaphore,
    /// Permits one task to write the record.
    pub(crate) record_lock: Arc<Semaphore>,
    /// The default user in the settings.
    file_default: Access,
    /// True with a redis.conf or `--acl-file`.
    has_file: bool,
    replaces_redis: bool,
    /// The default user of [`Config::users`] or `--acl-file`, if `seed` comes from there.
    lines_default: Option<Access>,
    /// Never locked while `state` is.
    file: Mutex<FileState>,
    /// For the users of maps. No other lock is taken while it is locked.
    decoder: Mutex<UserDecoder>,
    disabled_commands: Vec<String>,
    maps: ClusterMapWatch,
    peers: Peers,
    state: RwLock<State>,
}

struct FileState {
    /// As this node has last read it.
    content: ConfFile,
    /// Those of earlier processes, the preferred one first. After the first map, only those of its cluster.
    records: Vec<Record>,
    /// That of this process. `None` before the first map.
    record: Option<Record>,
    /// The one that the next start would read.
    saved: Option<Record>,
    /// That of the cluster, from the first map on.
    hash_seed: u64,
    /// Those that the cluster may still lack.
    edits: Option<Edits>,
    /// The users of the cluster at the start of this node, or with its edits.
    start_epoch: Option<Epoch>,
    /// True if the users of the present map must be derived again.
    is_stale: bool,
}

impl FileState {
    const fn new(content: ConfFile) -> Self {
        Self {
            content,
            records: Vec::new(),
            record: None,
            saved: None,
            hash_seed: 0,
            edits: None,
            start_epoch: None,
            is_stale: false,
        }
    }

    fn record_with(&self, loading: Option<&UserTable>) -> Option<Record> {
        let mut record = self.record.clone()?;
        if let Some(users) = loading.cloned() {
            record.add_unconfirmed(&ConfFile { users, ..self.content.clone() }, self.hash_seed);
        }
        Some(record)
    }

    fn confirm_users(&mut self) {
        if let Some(record) = &mut self.record {
            record.confirm(&self.content, self.hash_seed);
        }
    }
}

struct State {
    /// `None` before the first map.
    epoch: Option<Epoch>,
    requirepass: Option<PasswordHash>,
    /// The default user as the cluster has it.
    shared_default: Arc<User>,
    /// With the passwords that the default user has at this node.
    table: Arc<UserTable>,
    /// For `table`, if commands are disabled.
    decoder: UserDecoder,
    peer_access: PeerAccess,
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
    pub(crate) fn new(
        config: &Config,
        maps: ClusterMapWatch,
        peers: Peers,
    ) -> Result<Self, String> {
        let requirepass = hash_of(config.requirepass.as_deref().unwrap_or_default().as_bytes());
        let has_lines = !config.users.is_empty();
        let file = match config.acl_file.as_deref().filter(|_| !has_lines) {
            Some(path) => read_file(path, requirepass)?,
            None => parse_lines(&config.users, requirepass)?,
        };
        let explicit = passwords::with_requirepass(&file, requirepass);
        let peer_access = PeerAccess::new(file.clone(), requirepass);
        let disabled_commands = disabled::with_substitutes(&config.disabled_commands);
        disabled::check(&disabled_commands)?;
        // Nodes that join refuse these commands, too. But without ACL, nobody could ever allow them again.
        let shared = disabled_commands.iter().filter(|it| !it.eq_ignore_ascii_case("acl"));
        let (disabled, settings) = (Vec::from_iter(shared.cloned()), RecordedSettings::of(config));
        let content = ConfFile { users: file.clone(), requirepass, disabled, settings };
        let file = without_commands(file, &content.disabled);
        let seed = UserRules {
            epoch: Epoch::default(),
            encoded: file.encode().map_err(|error| error.to_string())?,
        };
        let shared_default = Arc::clone(file.default_user());
        let state = RwLock::new(State {
            epoch: None,
            requirepass,
            shared_default,
            table: Arc::default(),
            decoder: UserDecoder::default(),
            peer_access,
        });
        let is_protected =
            config.protected_mode && config.client_address_beyond_loopback().is_some();
        let users = Self {
            seed,
            is_protected,
            log: DenialLog::default(),
            line_reader: OnceLock::new(),
            file_lock: Semaphore::new(1),
            record_lock: Arc::new(Semaphore::new(1)),
            file_default: Access::of(explicit.default_user()),
            has_file: config.replaces_redis || config.acl_file.is_some(),
            replaces_redis: config.replaces_redis,
            lines_default: (has_lines || config.acl_file.is_some())
                .then(|| Access::of(file.default_user())),
            file: Mutex::new(FileState::new(content)),
            decoder: Mutex::default(),
            disabled_commands,
            maps,
            peers,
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

    /// The users of [`Config::users`], if it has any, or of `--acl-file`.
    fn of_lines(&self) -> Option<UserTable> {
        self.lines_default.is_some().then(|| UserTable::decode(&self.seed.encoded))
    }

    /// The users that a map stands for at this node.
    pub(crate) fn in_effect(&self, map: &ClusterMap) -> UserTable {
        let file = self.file.lock();
        let is_at_start = file.edits.is_some() || file.start_epoch == Some(map.users.epoch);
        let changed = if is_at_start { Changed::BeforeStart } else { Changed::SinceStart };
        self.derive(map, changed, file.edits.as_ref())
    }

    /// The users of a map with the edits, and without the effects that a start has only at this node.
    pub(crate) fn with_edits(&self, map: &ClusterMap) -> UserTable {
        self.derive(map, Changed::SinceStart, self.file.lock().edits.as_ref())
    }

    fn derive(&self, map: &ClusterMap, changed: Changed, edits: Option<&Edits>) -> UserTable {
        let stored = self.decoder.lock().decode(&map.users.encoded);
        let is_seed = map.users.epoch == self.seed.epoch;
        let cluster = Access::of(stored.default_user());
        let mut table = is_seed.then(|| self.of_lines()).flatten().unwrap_or(stored);
        let edit = edits.and_then(|edits| {
            edits.apply(&mut table);
            // Only a redis.conf says that a node has no password. A flag may be removed because a command has replaced it.
            let may_be_rotated = !is_seed && (map.members.len() > 1 || !self.replaces_redis);
            edits.of_default(&cluster.passwords, may_be_rotated)
        });
        let changed = if is_seed { Changed::Never } else { changed };
        let decision = self.decide(&cluster, changed, edit, self.requirepass());
        table.insert(decision.shared.given_to(table.default_user()));
        table
    }

    fn decide(
        &self,
        cluster: &Access,
        changed: Changed,
        edit: Option<Edit>,
        requirepass: Option<PasswordHash>,
    ) -> Decision {
        default_user::decide(&Facts {
            cluster,
            changed,
            lines: self.lines_default.as_ref(),
            file: &self.file_default,
            has_file: self.has_file,
            edit,
            has_requirepass: requirepass.is_some(),
            is_protected: self.is_protected,
        })
    }

    /// Takes the records of earlier processes, the preferred one first. Must precede the first map.
    pub(crate) fn set_records(&self, records: Vec<Record>) {
        if let Some(key) = records.first().and_then(|it| it.member_key.clone()) {
            self.set_member_key(key, true);
        }
        self.file.lock().records = records;
    }

    /// Admits the members of a cluster that this node is about to join.
    pub(crate) fn expect_members_of(&self, map: &ClusterMap) {
        self.set_member_key(record::member_key(map.settings.hash_seed), true);
    }

    fn set_member_key(&self, key: String, is_accepted: bool) {
        let mut state = self.state.write();
        if state.peer_access.set_member_key(key, is_accepted) {
            self.publish_peer_passwords(&mut state);
        }
    }

    fn publish_peer_passwords(&self, state: &mut State) {
        let users = state.epoch.map(|_| &*state.table);
        self.peers.set_passwords(state.peer_access.passwords(users, state.requirepass));
    }

    /// Returns true if this node would need no password as a member of this cluster.
    pub(crate) fn would_be_open_in(&self, map: &ClusterMap) -> bool {
        let (mut table, requirepass) =
            (self.derive(map, Changed::BeforeStart, None), self.requirepass());
        let shared = Access::of(table.default_user());
        let local = self.decide(&shared, Changed::SinceStart, None, requirepass).local;
        table.insert(local.given_to(table.default_user()));
        peer_access::is_open(&table, requirepass)
    }

    /// The settings of this node when it last applied them. `None` without a record. Needs a map.
    pub(crate) fn earlier_settings(&self) -> Option<RecordedSettings> {
        self.file.lock().records.first().map(|it| it.settings)
    }

    /// The same with a redis.conf, whose edits also change the settings that flags give only a new cluster or one node.
    pub(crate) fn earlier_redis_conf(&self) -> Option<RecordedSettings> {
        self.earlier_settings().filter(|_| self.replaces_redis)
    }

    /// The record of the settings, with the users that `ACL LOAD` is about to apply.
    pub(crate) fn record(&self, loading: Option<&UserTable>) -> Option<Record> {
        self.file.lock().record_with(loading)
    }

    /// Returns true if the next start would read [`Self::record`].
    pub(crate) fn is_record_saved(&self, loading: Option<&UserTable>) -> bool {
        let file = self.file.lock();
        file.saved == file.record_with(loading)
    }

    /// Notes that this result of [`Self::record`] is durable.
    pub(crate) fn set_record_saved(&self, record: Record, loading: Option<&UserTable>) {
        let mut file = self.file.lock();
        file.record = file.record_with(loading);
        file.saved = Some(record);
    }

    /// Notes that the cluster has the edited settings.
    pub(crate) fn confirm_settings(&self) {
        let file = &mut *self.file.lock();
        if let Some(record) = &mut file.record {
            record.settings = file.content.settings;
        }
    }

    pub(crate) fn has_edits(&self) -> bool {
        self.file.lock().edits.is_some()
    }

    /// Notes that the cluster has the edits. The present map must be adopted again.
    pub(crate) fn end_edits(&self) {
        let mut file = self.file.lock();
        (file.edits, file.start_epoch, file.is_stale) = (None, self.epoch(), true);
        file.confirm_users();
        if self.file_default.is_open() && !self.is_open() {
            warn!(
                "the settings of this node have no password, but the user default keeps that of the cluster; see ACL LIST"
            );
        }
    }

    /// The users of the cluster after `ACL LOAD` of these. `None`: only an absent line would remove the password of this
    /// node, as if `requirepass` had replaced it, which needs a restart.
    pub(crate) fn to_load(&self, loaded: &UserTable) -> Option<UserTable> {
        let loses_password = loaded.default_user().passwords == Passwords::OF_NODE
            && self.requirepass().is_none()
            && self.has_file
            && self
                .lines_default
                .as_ref()
                .is_some_and(|it| it.passwords != Passwords::OF_NODE && !it.is_open());
        (!loses_password)
            .then(|| without_commands(loaded.clone(), &self.file.lock().content.disabled))
    }

    /// Notes that `ACL LOAD` has applied these users of the file.
    pub(crate) fn set_loaded(&self, loaded: UserTable) {
        let mut file = self.file.lock();
        file.content.users = loaded;
        file.confirm_users();
    }

    /// Compares the file with its record, if this is the first map.
    pub(crate) fn compare_file(&self, map: &ClusterMap) {
        let file = &mut *self.file.lock();
        if file.start_epoch.is_none() {
            let (seed, start) = (map.settings.hash_seed, map.users.epoch);
            file.start_epoch = Some(start);
            file.records.retain(|it| it.belongs_to(seed) && it.has_kind_of(&file.content));
            file.hash_seed = seed;
            file.saved = file.records.first().cloned();
            file.record = Some(Record::at_start(&file.content, file.saved.as_ref(), map));
            match &file.saved {
                Some(earlier) => {
                    file.edits = Edits::find(&file.content, earlier, seed, seed ^ map.epoch.index)
                }
                None => self.warn_if_lines_differ(&map.users),
            }
        }
    }

    fn warn_if_lines_differ(&self, rules: &UserRules) {
        let Some(own) = self.of_lines() else {
            if self.replaces_redis && rules.encoded != self.seed.encoded {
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
    pub(crate) fn adopt(&self, map: &ClusterMap) -> Adoption {
        self.compare_file(map);
        let had_others =
            self.epoch().is_some() && self.state.read().peer_access.accepts_member_key();
        let has_others = map.members.len() + map.removed_members.len() > 1;
        self.set_member_key(record::member_key(map.settings.hash_seed), had_others || has_others);
        let is_stale = std::mem::take(&mut self.file.lock().is_stale);
        if !is_stale && self.epoch() == Some(map.users.epoch) {
            return Adoption::Unchanged;
        }
        let (table, mut adoption) = (self.in_effect(map), Adoption::Changed);
        self.update(|state| {
            if state.epoch.is_none() && state.shared_default != *table.default_user() {
                adoption = Adoption::DefaultWasWrong;
            }
            (state.epoch, state.shared_default) =
                (Some(map.users.epoch), Arc::clone(table.default_user()));
            state.table = Arc::new(table);
        });
        adoption
    }

    /// Changes `requirepass`.
    pub(crate) fn set_requirepass(&self, hash: Option<PasswordHash>) {
        self.update(|state| state.requirepass = hash);
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write();
        change(&mut state);
        let shared = Access::of(&state.shared_default);
        let decision = self.decide(&shared, Changed::SinceStart, None, state.requirepass);
        let mut table = UserTable::clone(&state.table);
        table.insert(decision.local.given_to(&state.shared_default));
        let table = decode_without_commands(table, &self.disabled_commands, &mut state.decoder);
        state.table = Arc::new(table);
        self.publish_peer_passwords(&mut state);
    }

    /// The commands that nobody may run at this node, in lower case.
    pub(crate) fn disabled_commands(&self) -> &[String] {
        &self.disabled_commands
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

/// Parses a value of [`Config::users`].
pub(crate) fn parse_lines(
    lines: &[String],
    requirepass: Option<PasswordHash>,
) -> Result<UserTable, String> {
    UserTable::parse_file(lines.join("\n").as_bytes(), requirepass)
        .map_err(|error| format!("users:{error}"))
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
