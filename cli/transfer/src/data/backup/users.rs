//! Restores the users of a backup.

use anyhow::Context as _;

use super::manifest::User;
use crate::data::transfer::report::{counted, quoted};
use crate::data::transfer::{Target, reply};
use crate::print_text;

/// The rule of the default user that stands for `--requirepass`, which is not in a backup.
const REQUIREPASS_RULE: &[u8] = b"#********";

/// The user of the connection comes last, because it may lose its permissions.
pub(super) fn restore(target: &mut Target, mut users: Vec<User>) -> anyhow::Result<()> {
    let own = reply::bytes(target.call(&[b"ACL", b"WHOAMI"])?).context("ACL WHOAMI failed")?;
    users.sort_by_key(|user| user.name == own);
    for user in &users {
        reply::success(target.call(&command(user))?)
            .with_context(|| format!("the target rejected the user {}", quoted(&user.name)))?;
    }
    print_text(&format!("restored {}\n", counted(users.len() as u64, "user", "users")));
    Ok(())
}

fn command(user: &User) -> Vec<&[u8]> {
    let rules = || user.rules.iter().map(Vec::as_slice);
    let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", &user.name];
    // Such a user keeps the passwords that it has in the target. Without `--requirepass`, the rule would lock it out.
    if rules().any(|rule| rule == REQUIREPASS_RULE) {
        words.extend(["resetkeys", "resetchannels", "clearselectors", "-@all"].map(str::as_bytes));
    } else {
        words.push(b"reset");
    }
    words.extend(rules().filter(|&rule| rule != REQUIREPASS_RULE));
    words
}
