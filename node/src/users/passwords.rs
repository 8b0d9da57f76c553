//! The passwords in the settings of a node, before it knows the users of its cluster.

use scatterhoard_cluster::Secret;
use scatterhoard_command::acl::{DEFAULT_USER, PasswordHash, Passwords, UserTable};

/// The same users, with the value of `requirepass` instead of the reference to it.
pub(super) fn with_requirepass(file: &UserTable, requirepass: Option<PasswordHash>) -> UserTable {
    let mut table = file.clone();
    if file.default_user().passwords == Passwords::OF_NODE {
        let rule = requirepass.map_or_else(|| "nopass".to_owned(), |hash| format!("#{hash}"));
        // Fails only at the limit of rules, and then keeps the reference.
        let _unchanged = table.set(DEFAULT_USER, &[b"resetpass", rule.as_bytes()], None);
    }
    table
}

/// A peer can do everything, so it needs the password of a user who can; without such a user, those of all. Edits of other
/// users do not change it. All releases must derive the same value.
pub(super) fn for_peers(table: &UserTable) -> Option<Secret> {
    let enabled =
        || std::iter::once(table.default_user()).chain(table.iter()).filter(|it| it.is_enabled);
    let admin = enabled().find(|it| it.is_unrestricted() && it.passwords != Passwords::default());
    let hashes = match admin {
        Some(user) => user.passwords.texts().into_iter().next()?,
        None => enabled().flat_map(|it| it.passwords.texts()).collect(),
    };
    Secret::parse(hashes.as_bytes()).ok()
}
