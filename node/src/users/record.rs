//! The record of the settings that a node has last applied, and the edits that a comparison with it shows. A *file* is a
//! redis.conf, or else the flags together with `--acl-file`.
//!
//! Users and passwords appear only as fingerprints. Their key is the hash seed of the cluster, which the record lacks. So
//! the record alone helps no guess, and it is void in another cluster. All releases must derive the same fingerprints: a
//! difference is an edit, and would bring back the passwords of the file.
//!
//! The record and the cluster cannot change in one step. So a file is recorded as unconfirmed before the cluster gets it,
//! and a line is edited if it differs from that in any file that the cluster may have.

use std::collections::BTreeMap;
use std::ops::Not;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::hmac;
use scatterhoard_command::acl::{DEFAULT_USER, HIDDEN, PasswordHash, Passwords, UserTable};
use scatterhoard_ring::{ClusterMap, Epoch, PersistenceMode};
use serde::{Deserialize, Serialize};

use super::default_user::{Access, Edit};
use super::disabled::without_commands;
use super::passwords::with_requirepass;
use crate::config::Config;

/// The parts of a file that the cluster stores, too.
#[derive(Clone)]
pub(super) struct ConfFile {
    /// Without the rules for disabled commands.
    pub(super) users: UserTable,
    pub(super) requirepass: Option<PasswordHash>,
    /// The commands that the users of the cluster lose.
    pub(super) disabled: Vec<String>,
    pub(super) settings: RecordedSettings,
}

/// The settings of a file that the cluster stores, apart from users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedSettings {
    pub(crate) fsync: Option<PersistenceMode>,
    pub(crate) replicas_min: u8,
    pub(crate) event_bits: u16,
    /// True without a data folder.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) lacks_folder: bool,
    /// False for a redis.conf.
    #[serde(default, skip_serializing_if = "Not::not")]
    is_of_flags: bool,
}

impl RecordedSettings {
    pub(crate) const fn of(config: &Config) -> Self {
        let Config { fsync, replicas_min, keyspace_events, replaces_redis, .. } = *config;
        Self {
            fsync,
            replicas_min,
            event_bits: keyspace_events.bits(),
            lacks_folder: config.data_dir.is_none(),
            is_of_flags: !replaces_redis,
        }
    }

    /// Returns true if a single node applies a stronger mode, although it has no record that shows an edit. A flag may
    /// then be older than a command.
    pub(crate) fn raises_mode_of(self, map: &ClusterMap) -> bool {
        self.fsync > Some(map.persistence.mode)
            && map.members.len() == 1
            && !(self.is_of_flags && was_mode_changed(map))
    }

    /// Replaces the values that differ by ones that no file has, so that any value is an edit.
    fn common(self, other: Self) -> Self {
        Self {
            fsync: self.fsync.filter(|_| self.fsync == other.fsync),
            replicas_min: if self.replicas_min == other.replicas_min {
                self.replicas_min
            } else {
                0
            },
            event_bits: if self.event_bits == other.event_bits {
                self.event_bits
            } else {
                u16::MAX
            },
            lacks_folder: self.lacks_folder || other.lacks_folder,
            is_of_flags: other.is_of_flags,
        }
    }
}

/// A [`ConfFile`] without its secrets, and the key with which the node returns to its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    cluster: String,
    #[serde(flatten)]
    applied: Lines,
    /// The later files that the cluster may have: at most one for each edit since a file was applied completely.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unconfirmed: Vec<Lines>,
    pub(super) settings: RecordedSettings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) member_key: Option<String>,
}

/// The users, passwords and disabled commands of one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lines {
    /// The fingerprint of each line, by that of its name.
    users: BTreeMap<String, String>,
    default_passwords: String,
    disabled: Vec<String>,
}

impl Lines {
    fn of(file: &ConfFile, key: Key) -> Self {
        let lines = file.users.iter().map(|it| (key.of(&it.name), key.of(&it.line())));
        let resolved = with_requirepass(&file.users, file.requirepass);
        Self {
            users: lines.collect(),
            default_passwords: key.of_passwords(&resolved.default_user().passwords, file),
            disabled: file.disabled.clone(),
        }
    }
}

impl Record {
    fn of(file: &ConfFile, hash_seed: u64) -> Self {
        let key = Key(hash_seed);
        let applied = Lines::of(file, key);
        Self {
            cluster: key.of(b""),
            applied,
            unconfirmed: Vec::new(),
            settings: file.settings,
            member_key: Some(member_key(hash_seed)),
        }
    }

    /// The record of a node that is about to apply its file to this cluster.
    pub(super) fn at_start(file: &ConfFile, earlier: Option<&Self>, map: &ClusterMap) -> Self {
        let seed = map.settings.hash_seed;
        let Some(mut record) = earlier.cloned() else {
            let mut first = Self::of(file, seed);
            first.settings.fsync.take_if(|_| file.settings.raises_mode_of(map));
            return first;
        };
        record.add_unconfirmed(file, seed);
        record.member_key = Some(member_key(seed));
        record.settings = record.settings.common(file.settings);
        record
    }

    pub(super) fn add_unconfirmed(&mut self, file: &ConfFile, hash_seed: u64) {
        let lines = Lines::of(file, Key(hash_seed));
        if self.possible().all(|it| *it != lines) {
            self.unconfirmed.push(lines);
        }
    }

    /// Notes that the cluster has the users of this file.
    pub(super) fn confirm(&mut self, file: &ConfFile, hash_seed: u64) {
        *self = Self { settings: self.settings, ..Self::of(file, hash_seed) };
    }

    /// The files of which the cluster has one.
    fn possible(&self) -> impl Iterator<Item = &Lines> {
        std::iter::once(&self.applied).chain(&self.unconfirmed)
    }

    pub(super) fn belongs_to(&self, hash_seed: u64) -> bool {
        self.cluster == Key(hash_seed).of(b"")
    }

    /// Returns false after a change between a redis.conf and flags. That is no edit of each user.
    pub(super) const fn has_kind_of(&self, file: &ConfFile) -> bool {
        self.settings.is_of_flags == file.settings.is_of_flags
    }
}

/// Returns false while the cluster has had only the mode of persistence with which it was created.
pub(crate) fn was_mode_changed(map: &ClusterMap) -> bool {
    map.persistence.changed != Epoch::default()
}

/// See [`super::peer_access`]. All releases must derive the same value. No fingerprint equals it, because names have no spaces.
pub(super) fn member_key(hash_seed: u64) -> String {
    Key(hash_seed).of(b"member key")
}

#[derive(Clone, Copy)]
struct Key(u64);

impl Key {
    fn of(self, bytes: &[u8]) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0.to_be_bytes());
        STANDARD_NO_PAD.encode(&hmac::sign(&key, bytes).as_ref()[..12])
    }

    fn of_passwords(self, passwords: &Passwords, file: &ConfFile) -> String {
        let requirepass = file.requirepass.map(|it| it.to_string()).unwrap_or_default();
        let hashes = passwords.texts().join(" ").replace(HIDDEN, &requirepass);
        self.of(if *passwords == Passwords::ANY { b"nopass" } else { hashes.as_bytes() })
    }
}

/// The differences between the users of a file and those of its record.
pub(super) struct Edits {
    file: ConfFile,
    key: Key,
    earlier: Record,
    current: Lines,
    /// The id of added users. It must not change, or their connections would be closed.
    new_id: u64,
}

impl Edits {
    /// `None`: there are no differences.
    pub(super) fn find(
        file: &ConfFile,
        earlier: &Record,
        hash_seed: u64,
        new_id: u64,
    ) -> Option<Self> {
        let current = Lines::of(file, Key(hash_seed));
        let differs = earlier.possible().any(|it| *it != current);
        differs.then(|| Self {
            file: file.clone(),
            key: Key(hash_seed),
            earlier: earlier.clone(),
            current,
            new_id,
        })
    }

    fn has_line_of(&self, name: &[u8]) -> bool {
        let name = self.key.of(name);
        self.earlier.possible().any(|it| it.users.get(&name) != self.current.users.get(&name))
    }

    /// The edit of the default user, if any. `may_be_rotated`: a password that a command has set must outlast that of the file.
    pub(super) fn of_default(&self, cluster: &Passwords, may_be_rotated: bool) -> Option<Edit> {
        let is_of_line = self.has_line_of(DEFAULT_USER);
        let earlier = || self.earlier.possible().map(|it| &it.default_passwords);
        let stored = self.key.of_passwords(cluster, &self.file);
        let may_revive = may_be_rotated && earlier().all(|it| *it != stored);
        (is_of_line || earlier().any(|it| *it != self.current.default_passwords))
            .then_some(Edit { is_of_line, may_revive })
    }

    /// Adds, replaces and deletes the users with edited lines. The others of the file follow an edit of the disabled
    /// commands, unless a command has changed their permissions.
    pub(super) fn apply(&self, table: &mut UserTable) {
        let before = table.clone();
        let restricted = |it: &Lines| without_commands(self.file.users.clone(), &it.disabled);
        let earlier = Vec::from_iter(self.earlier.possible().map(restricted));
        let new = restricted(&self.current);
        for user in new.iter() {
            let mut old = earlier.iter().filter_map(|it| it.get(&user.name));
            if self.has_line_of(&user.name) {
                table.insert((**user).clone());
            } else if let Some(present) = before.get(&user.name)
                && old.any(|old| old != user && old.selectors() == present.selectors())
            {
                table.insert(Access::of(present).given_to(user));
            }
        }
        let names = before.iter().map(|it| it.name.as_slice());
        let removed =
            Vec::from_iter(names.filter(|it| new.get(it).is_none() && self.has_line_of(it)));
        table.delete(&removed).expect("each file has the default user");
        table.assign_ids(&before, self.new_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines are separated by `;`.
    fn users(lines: &str) -> UserTable {
        let lines = lines.split(';').filter(|it| !it.is_empty()).map(|it| format!("user {it}\n"));
        UserTable::parse_file(String::from_iter(lines).as_bytes(), None).unwrap()
    }

    /// A disabled command follows a `|`.
    fn file(text: &str, requirepass: &str) -> ConfFile {
        let mut parts = text.split('|');
        ConfFile {
            users: users(parts.next().unwrap()),
            requirepass: super::super::hash_of(requirepass.as_bytes()),
            disabled: parts.map(str::to_owned).collect(),
            settings: RecordedSettings::of(&Config {
                replaces_redis: true,
                data_dir: Some("data".into()),
                ..Config::default()
            }),
        }
    }

    #[test]
    fn the_record_of_0_1_3_keeps_its_unconfirmed_file() {
        let path = scatterhoard_recorded::path("0.1.3/records/redis-conf.json");
        let text = std::fs::read_to_string(path).unwrap();
        let record: Record = serde_json::from_str(&text).unwrap();
        assert_eq!(record.possible().count(), 2);
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn the_record_of_0_1_6_has_the_kind_of_its_settings_and_the_member_key() {
        let path = scatterhoard_recorded::path("0.1.6/records/flags.json");
        let text = std::fs::read_to_string(path).unwrap();
        let record: Record = serde_json::from_str(&text).unwrap();
        assert!(record.settings.is_of_flags && record.settings.lacks_folder);
        assert!(record.member_key.is_some());
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn only_edited_lines_change_the_users_of_the_cluster() {
        // The earlier file, the edited one, the users of the cluster, and the result.
        for (earlier, edited, cluster, expected) in [
            ("a >1;b >1", "b  >1;a >1", "a >2", "a >2"),
            ("a >1;b >1", "a >3;b >1", "a >2 +get;b >2;c", "a >3;b >2;c"),
            ("a >1;b >1", "a >1 +get;b >1", "", "a >1 +get"),
            ("a;b", "b;d", "a >2;b >2;c", "b >2;c;d"),
            ("a", "", "a;c", "c"),
            (
                "a +@all;b +@all;default|del",
                "a +@all;b +@all;default|keys",
                "a >2 +@all -del;b +@all -del -get;c -del",
                "a >2 +@all -keys;b +@all -del -get;c -del",
            ),
        ] {
            let (record, mut table) = (Record::of(&file(earlier, ""), 7), users(cluster));
            if let Some(edits) = Edits::find(&file(edited, ""), &record, 7, 0) {
                edits.apply(&mut table);
            }
            assert_eq!(table, users(expected), "{earlier} to {edited}");
        }
    }

    #[test]
    fn a_line_is_edited_if_any_unconfirmed_file_has_another() {
        let mut record = Record::of(&file("a >1;b >1", ""), 7);
        for text in ["a >2;b >1;c", "a >1;b >1;d", "a >1;b >1;d"] {
            record.add_unconfirmed(&file(text, ""), 7);
        }
        assert_eq!(record.unconfirmed.len(), 2);
        let mut table = users("a >2;b >rotated;c;d;e");
        Edits::find(&file("a >1;b >1", ""), &record, 7, 0).unwrap().apply(&mut table);
        assert_eq!(table, users("a >1;b >rotated;e"));
    }

    #[test]
    fn requirepass_is_an_edit_unless_a_line_hides_it() {
        let rotated = users("default >2").default_user().passwords.clone();
        for (earlier, edited, expected) in [
            (("", "1"), ("a", "1"), None),
            (("default >x", "1"), ("default >x", "3"), None),
            (("", "1"), ("", "3"), Some((false, true))),
            (("", "2"), ("", ""), Some((false, false))),
            (("default >2", ""), ("", "2"), Some((true, false))),
        ] {
            let record = Record::of(&file(earlier.0, earlier.1), 7);
            let edits = Edits::find(&file(edited.0, edited.1), &record, 7, 0);
            let edit = edits.and_then(|it| it.of_default(&rotated, true));
            assert_eq!(edit.map(|it| (it.is_of_line, it.may_revive)), expected, "{edited:?}");
        }
    }

    #[test]
    fn a_record_keeps_its_form_and_has_only_fingerprints_for_one_cluster() {
        let text = r#"{
            "cluster": "AOCq0Ee5M6sDStLS",
            "users": {"D2M0ZfihooDgvg7d": "T/JLznj6DeHhTx6e", "sq3SDYT2jjXfeiF2": "9S902KTlqFdGmXWY"},
            "default_passwords": "jpyaEzuXzWZCtXE+",
            "disabled": ["del"],
            "settings": {"fsync": null, "replicas_min": 1, "event_bits": 0},
            "member_key": "bExXFTaRal+wfik4"
        }"#;
        let record = Record::of(&file("app on >secret ~a +get|del", "hunter2"), 7);
        assert_eq!(serde_json::from_str::<Record>(text).unwrap(), record);
        assert!(record.belongs_to(7) && !record.belongs_to(8));
    }
}
