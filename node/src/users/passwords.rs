//! The passwords in the settings of a node.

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
