//! Decides which passwords admit a peer that has no secret.
//!
//! A peer can do everything, so a new node needs a current password of an administrator. Members also prove the *member key*,
//! which follows from the cluster map and is in the [record](super::record) of their last start. So they reach each other
//! while their passwords differ, and no change of a password splits a cluster.

use std::collections::BTreeMap;

use scatterhoard_cluster::{PeerPasswords, Secret};
use scatterhoard_command::acl::{PasswordHash, Passwords, User, UserTable};
use scatterhoard_command::resolve_name;
use scatterhoard_resp::Args;

use super::passwords::with_requirepass;

/// Something that a caller can prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Credential {
    /// A password of an administrator.
    Password(PasswordHash),
    /// The passwords of all users together.
    AllPasswords,
    MemberKey,
    /// The secret that follows from the settings with which this node was started.
    Initial,
}

/// The inputs that do not change with the users of the cluster.
pub(super) struct PeerAccess {
    /// The users in the settings of this node.
    own_users: UserTable,
    initial: Option<Secret>,
    member_key: Option<String>,
    /// False while the cluster has had no other member since the start, because backups can reveal the key.
    accepts_member_key: bool,
    secrets: Secrets,
}

/// The secrets of passwords, by their hashes. To derive them would be most of the work for a change among many users.
#[derive(Default)]
struct Secrets(BTreeMap<[u8; 32], Option<Secret>>);

impl Secrets {
    fn of(&mut self, hash: PasswordHash) -> Option<Secret> {
        self.0.entry(hash.into()).or_insert_with(|| secret(&hash.to_string())).clone()
    }
}

impl PeerAccess {
    pub(super) fn new(own_users: UserTable, requirepass: Option<PasswordHash>) -> Self {
        let initial = initial(&with_requirepass(&own_users, requirepass));
        Self {
            own_users,
            initial,
            member_key: None,
            accepts_member_key: false,
            secrets: Secrets::default(),
        }
    }

    pub(super) const fn accepts_member_key(&self) -> bool {
        self.accepts_member_key
    }

    /// Returns true if that is a change.
    pub(super) fn set_member_key(&mut self, key: String, is_accepted: bool) -> bool {
        let is_change =
            self.member_key.as_ref() != Some(&key) || self.accepts_member_key != is_accepted;
        (self.member_key, self.accepts_member_key) = (Some(key), is_accepted);
        is_change
    }

    /// `users` are those at this node. `None`: it has no map yet.
    pub(super) fn passwords(
        &mut self,
        users: Option<&UserTable>,
        requirepass: Option<PasswordHash>,
    ) -> PeerPasswords {
        let users = users.unwrap_or(&self.own_users);
        let key = self.member_key.as_deref().and_then(secret);
        let mut secrets_for = |users, accepts_member_key| {
            let credentials = admitting(users, requirepass, accepts_member_key);
            let secrets = Vec::from_iter(credentials.iter().filter_map(|it| match *it {
                Credential::Password(hash) => self.secrets.of(hash),
                Credential::AllPasswords => secret_of_all(users, requirepass),
                Credential::MemberKey => key.clone(),
                Credential::Initial => self.initial.clone(),
            }));
            // The digits of a hash are always a valid secret.
            assert_eq!(secrets.is_empty(), credentials.is_empty(), "an empty list admits anybody");
            secrets
        };
        let accepted = secrets_for(users, self.accepts_member_key);
        let own = secrets_for(&self.own_users, false);
        // The secrets of removed passwords must not accumulate.
        if self.secrets.0.len() > 2 * (accepted.len() + own.len()) {
            self.secrets.0.clear();
        }
        let proved =
            key.iter().chain(&self.initial).chain(&accepted).chain(&own).cloned().collect();
        PeerPasswords { proved, accepted }
    }
}

/// Returns true if a node with these users asks its peers for no password.
pub(super) fn is_open(users: &UserTable, requirepass: Option<PasswordHash>) -> bool {
    admitting(users, requirepass, false).is_empty()
}

/// The credentials of which a caller must prove one. If there is none, the node admits every caller.
fn admitting(
    users: &UserTable,
    requirepass: Option<PasswordHash>,
    accepts_member_key: bool,
) -> Vec<Credential> {
    let has_password = |it: &User| it.passwords.hashes(requirepass).next().is_some();
    let mut credentials = match administrators(users, requirepass).as_slice() {
        // Without an administrator, a caller needs all passwords. A new node cannot know those that were set at run time, so it
        // is also admitted if it has the settings with which this node was started.
        [] if enabled(users).any(has_password) => {
            vec![Credential::AllPasswords, Credential::Initial]
        }
        all @ [first, ..] if has_password(first) => {
            let hashes = all.iter().flat_map(|it| it.passwords.hashes(requirepass));
            hashes.map(Credential::Password).collect()
        }
        _ => return Vec::new(),
    };
    credentials.extend(accepts_member_key.then_some(Credential::MemberKey));
    credentials
}

/// The users who can log in and give themselves every permission, or the only user who can log in. `default` comes first.
fn administrators(users: &UserTable, requirepass: Option<PasswordHash>) -> Vec<&User> {
    let words: [&[u8]; 3] = [b"acl", b"setuser", b"any"];
    let spec = resolve_name(Args::from(&words)).expect("a known command");
    let can_log_in = |it: &&User| {
        it.passwords.hashes(requirepass).next().is_some()
            || it.passwords.without_requirepass() == Passwords::ANY
    };
    let mut found = Vec::from_iter(enabled(users).filter(can_log_in));
    if found.iter().any(|it| it.name != found[0].name) {
        found.retain(|it| it.check(spec, Args::from(&words)).is_ok());
    }
    found
}

/// Begins with the default user, which may then occur twice.
fn enabled(users: &UserTable) -> impl Iterator<Item = &User> {
    std::iter::once(users.default_user())
        .chain(users.iter())
        .map(|it| &**it)
        .filter(|it| it.is_enabled)
}

fn secret_of_all(users: &UserTable, requirepass: Option<PasswordHash>) -> Option<Secret> {
    let hashes = enabled(users).flat_map(|it| it.passwords.hashes(requirepass));
    secret(&String::from_iter(hashes.map(|hash| hash.to_string())))
}

/// A secret that the last release derives, too: the first password of an unrestricted user, or else those of all.
fn initial(users: &UserTable) -> Option<Secret> {
    let admin =
        enabled(users).find(|it| it.is_unrestricted() && it.passwords != Passwords::default());
    match admin {
        Some(user) => secret(&user.passwords.hashes(None).next()?.to_string()),
        None => secret_of_all(users, None),
    }
}

fn secret(text: &str) -> Option<Secret> {
    Secret::parse(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::Credential::{AllPasswords, Initial, MemberKey, Password};
    use super::*;

    #[test]
    fn each_set_of_users_has_the_credentials_that_admit_a_peer() {
        let password = |text: &str| Password(PasswordHash::of(text.as_bytes()));
        for (lines, requirepass, expected) in [
            ("", None, vec![]),
            ("", Some("a"), vec![password("a")]),
            // Any client can become an administrator, so a password would protect nothing.
            ("admin on >a +@all", None, vec![]),
            ("default off;admin on >a +@all;reader on >r +get", None, vec![password("a")]),
            ("default on nopass +get;admin on >a +@all", None, vec![password("a")]),
            ("default off;x on >x +@all;y on >y +acl", None, vec![password("x"), password("y")]),
            ("default off;x on >x +@all;y off >y +@all", None, vec![password("x")]),
            ("default off;reader on >r +get", None, vec![password("r")]),
            ("default off;x on >x +get;y on >y +get", None, vec![AllPasswords, Initial]),
            ("default off;x on nopass +get;y on nopass +get", None, vec![]),
        ] {
            let requirepass = requirepass.map(|it: &str| PasswordHash::of(it.as_bytes()));
            let file =
                String::from_iter(lines.split_terminator(';').map(|it| format!("user {it}\n")));
            let users = UserTable::parse_file(file.as_bytes(), requirepass).unwrap();
            let admitting = |accepts_member_key| {
                let mut credentials = admitting(&users, requirepass, accepts_member_key);
                // The default user occurs twice.
                credentials.dedup();
                credentials
            };
            assert_eq!(admitting(false), expected, "{lines}");
            // The member key admits further callers, and never closes an open node.
            let mut with_key = expected.clone();
            with_key.extend((!expected.is_empty()).then_some(MemberKey));
            assert_eq!(admitting(true), with_key, "{lines}");
        }
    }
}
