//! Decides which passwords the default user has. The sources are the cluster map, the file of this node with its
//! edits, and `requirepass`.
//!
//! No edit puts `nopass` into the map of a cluster that has a password. It returns to [`Passwords::OF_NODE`] instead, so
//! each node stays closed until its own file has no password either.

use scatterhoard_command::acl::{Passwords, User};

/// The part of a user that decides who can log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) is_enabled: bool,
    pub(super) passwords: Passwords,
}

impl Access {
    pub(super) fn of(user: &User) -> Self {
        Self { is_enabled: user.is_enabled, passwords: user.passwords.clone() }
    }

    /// The same user with this access.
    pub(super) fn given_to(self, user: &User) -> User {
        let mut user = user.clone();
        (user.is_enabled, user.passwords) = (self.is_enabled, self.passwords);
        user
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_enabled && self.passwords == Passwords::ANY
    }
}

/// The last change of the users of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Changed {
    /// They are those with which it was created.
    Never,
    BeforeStart,
    SinceStart,
}

/// An edit of the default user in the settings of this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edit {
    /// False: only `requirepass` was edited.
    pub(super) is_of_line: bool,
    /// True if the files of other nodes may have a password that a command has replaced.
    pub(super) may_revive: bool,
}

/// The inputs of [`decide`].
pub(super) struct Facts<'a> {
    pub(super) cluster: &'a Access,
    pub(super) changed: Changed,
    /// The default user of [`Config::users`](crate::config::Config::users), if that has any line, or of `--acl-file`.
    pub(super) lines: Option<&'a Access>,
    /// The default user in the settings, with the value of `requirepass` instead of the reference.
    pub(super) file: &'a Access,
    /// True with a redis.conf or `--acl-file`. Otherwise `file` counts only after an edit.
    pub(super) has_file: bool,
    pub(super) edit: Option<Edit>,
    pub(super) has_requirepass: bool,
    pub(super) is_protected: bool,
}

/// The access of the default user.
pub(super) struct Decision {
    /// The base of a change that this node proposes.
    pub(super) shared: Access,
    /// For the clients of this node.
    pub(super) local: Access,
}

pub(super) fn decide(facts: &Facts<'_>) -> Decision {
    let stored = facts.lines.filter(|_| facts.changed == Changed::Never).unwrap_or(facts.cluster);
    let shared = match facts.edit {
        Some(edit) => Access {
            is_enabled: if edit.is_of_line { facts.file.is_enabled } else { stored.is_enabled },
            passwords: edited_passwords(facts, edit),
        },
        None => file_instead_of(stored, facts).unwrap_or(stored).clone(),
    };
    Decision { local: at_this_node(&shared, facts), shared }
}

fn edited_passwords(facts: &Facts<'_>, edit: Edit) -> Passwords {
    let (file, stored) = (facts.file, &facts.cluster.passwords);
    if file.passwords == Passwords::ANY && !facts.cluster.is_open() {
        let must_stay = edit.may_revive && *stored != Passwords::ANY;
        return if must_stay { stored.clone() } else { Passwords::OF_NODE };
    }
    let has_only_requirepass = facts.lines.is_none_or(|it| it.passwords == Passwords::OF_NODE);
    let stays_with_nodes =
        *stored == Passwords::OF_NODE && has_only_requirepass && facts.has_requirepass;
    if stays_with_nodes { Passwords::OF_NODE } else { file.passwords.clone() }
}

/// At a start, the password of a file replaces that of an earlier file, and closes a user that a command has opened.
fn file_instead_of<'a>(stored: &Access, facts: &Facts<'a>) -> Option<&'a Access> {
    let is_outdated = if stored.passwords == Passwords::OF_NODE {
        facts.lines.is_some() && !facts.has_requirepass
    } else {
        facts.changed == Changed::Never || stored.is_open()
    };
    let applies = is_outdated && stored.is_enabled && facts.changed != Changed::SinceStart;
    (applies && facts.has_file && !facts.file.is_open()).then_some(facts.file)
}

fn at_this_node(shared: &Access, facts: &Facts<'_>) -> Access {
    let resolved = |it: &Access| Access { passwords: it.passwords.without_requirepass(), ..*it };
    if facts.has_requirepass {
        let must_close = facts.is_protected && shared.is_open();
        let passwords = if must_close { Passwords::OF_NODE } else { shared.passwords.clone() };
        return Access { passwords, ..*shared };
    }
    // The lines stand in for `requirepass`.
    let is_own = facts.is_protected || facts.has_file && shared.passwords == Passwords::OF_NODE;
    resolved(facts.lines.filter(|_| is_own && resolved(shared).is_open()).unwrap_or(shared))
}

#[cfg(test)]
mod tests {
    use scatterhoard_command::acl::{DEFAULT_USER, PasswordHash, UserTable};

    use super::super::passwords::with_requirepass;
    use super::*;

    /// The initial default user after these rules, at a node with the `requirepass` r.
    fn table(rules: &str) -> UserTable {
        let (mut table, rules) =
            (UserTable::default(), Vec::from_iter(rules.split(' ').map(str::as_bytes)));
        table.set(DEFAULT_USER, &rules, Some(PasswordHash::of(b"r"))).unwrap();
        table
    }

    /// `*` is any password, and r the `requirepass`.
    fn accepted(access: &Access) -> String {
        let hash = |it: char| PasswordHash::of(&[it as u8]);
        let accepts = |it: &char| access.passwords.accepts(hash(*it), Some(hash('r')));
        match access {
            Access { is_enabled: false, .. } => "off".to_owned(),
            _ if access.is_open() => "*".to_owned(),
            _ if access.passwords == Passwords::OF_NODE => "node".to_owned(),
            _ => String::from_iter("cfr".chars().filter(accepts)),
        }
    }

    fn outcome(cluster: &str, line: &str, situation: &str) -> String {
        let has = |word| situation.split(' ').any(|it| it == word);
        let requirepass = has("requirepass").then(|| PasswordHash::of(b"r"));
        let file = Access::of(with_requirepass(&table(line), requirepass).default_user());
        let lines = Access::of(table(line).default_user());
        let Decision { shared, local } = decide(&Facts {
            cluster: &Access::of(table(cluster).default_user()),
            changed: match (has("new"), has("running")) {
                (true, _) => Changed::Never,
                (_, true) => Changed::SinceStart,
                _ => Changed::BeforeStart,
            },
            lines: (!line.is_empty()).then_some(&lines),
            file: &file,
            has_file: !has("flags"),
            edit: (has("edited") || has("line"))
                .then_some(Edit { is_of_line: has("line"), may_revive: has("revives") }),
            has_requirepass: requirepass.is_some(),
            is_protected: has("protected"),
        });
        format!("{} {}", accepted(&shared), accepted(&local))
    }

    #[test]
    fn edits_win_unchanged_lines_undo_nothing_and_other_nodes_stay_closed() {
        let (rotated, line) = ("resetpass >c", "resetpass >f");
        // The default user of the cluster, its line in the file, the situation; the passwords to share, and at the node.
        for (cluster, line, situation, expected) in [
            // No edit, or no record.
            ("", "", "new", "node *"),
            ("", "", "requirepass", "node node"),
            (rotated, "", "requirepass", "c c"),
            (rotated, line, "", "c c"),
            (rotated, line, "new", "f f"),
            (rotated, "", "requirepass new", "r r"),
            (rotated, "", "requirepass new flags", "c c"),
            ("off", "", "requirepass", "off off"),
            ("nopass", "", "requirepass", "r r"),
            ("nopass", "", "requirepass running", "* *"),
            // A new password.
            (rotated, "", "requirepass edited revives", "r r"),
            (rotated, "", "requirepass edited revives flags", "r r"),
            (">c", "", "requirepass edited", "r r"),
            ("nopass", "", "requirepass edited", "r r"),
            ("", "", "requirepass edited", "node node"),
            ("off", "", "requirepass edited", "off off"),
            (rotated, line, "line revives", "f f"),
            ("", line, "requirepass line", "f f"),
            ("off", line, "line", "f f"),
            (rotated, "nopass off", "line revives", "off off"),
            // A removed password.
            (rotated, "", "edited", "node *"),
            (rotated, "", "edited revives", "c c"),
            (rotated, "nopass", "line new", "node *"),
            ("nopass off", "nopass", "line revives", "node *"),
            // The other nodes after that, and protected mode.
            ("", line, "running", "node f"),
            ("", "off", "running", "node off"),
            ("", "", "requirepass running", "node node"),
            ("nopass", line, "running protected", "* f"),
            ("nopass", "", "requirepass running protected", "* node"),
            ("nopass", "nopass", "requirepass line protected", "* node"),
        ] {
            assert_eq!(outcome(cluster, line, situation), expected, "{cluster}/{line}/{situation}");
        }
    }
}
