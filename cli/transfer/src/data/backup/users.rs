//! Restores the users of a backup.

use anyhow::Context as _;

use super::manifest::User;
use crate::data::transfer::report::counted;
use crate::data::transfer::{Target, reply};
use crate::print_text;

/// The rule of the default user that stands for `--requirepass`, which is not in a backup.
const REQUIREPASS_RULE: &[u8] = b"#********";

/// Sends all users in one command, because each change of the cluster carries all its users.
pub(super) fn restore(target: &mut Target, users: &[User]) -> anyhow::Result<()> {
    let count = users.len() as u64;
    if count > 0 {
        reply::success(target.call(&command(users))?).context("the target rejected the users")?;
    }
    print_text(&format!("restored {}\n", counted(count, "user", "users")));
    Ok(())
}

fn command(users: &[User]) -> Vec<&[u8]> {
    let mut words = vec![b"ACL".as_slice()];
    for (number, user) in users.iter().enumerate() {
        let keyword = if number == 0 { "SETUSER" } else { "USER" };
        words.push(keyword.as_bytes());
        words.extend(name_and_rules(user));
    }
    words
}

fn name_and_rules(user: &User) -> Vec<&[u8]> {
    let rules = || user.rules.iter().map(Vec::as_slice);
    let mut words = vec![user.name.as_slice()];
    // Such a user keeps the passwords that it has in the target. Without `--requirepass`, the rule would lock it out.
    if rules().any(|rule| rule == REQUIREPASS_RULE) {
        words.extend(["resetkeys", "resetchannels", "clearselectors", "-@all"].map(str::as_bytes));
    } else {
        words.push(b"reset");
    }
    words.extend(rules().filter(|&rule| rule != REQUIREPASS_RULE));
    words
}
