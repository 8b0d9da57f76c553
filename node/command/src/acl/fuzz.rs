//! Fuzz checks of rules, and of the keys that are checked for a request. For tests and fuzzers only.

use scatterhoard_resp::Args;
use scatterhoard_store::UnixMillis;

use super::needs::{Need, needs_of};
use super::{DEFAULT_USER, PasswordHash, UserTable};
use crate::{Command, ServerCommand, keys_in_transaction, resolve};

/// Reads the input as a file and as the users of a map, and each line as rules and as a request.
///
/// # Panics
/// If users change on their way through a map, an invalid change has an effect, or a key of a request is not checked.
pub fn rules(input: &[u8]) {
    UserTable::decode(input).iter().for_each(|user| drop(user.line()));
    let requirepass = input.len().is_multiple_of(2).then(|| PasswordHash::of(b"a"));
    let mut table = UserTable::parse_file(input, requirepass).unwrap_or_default();
    for line in input.split(|&byte| byte == b'\n').take(32) {
        let (words, before) = (line.split(|&byte| byte == b' ').collect::<Vec<_>>(), table.clone());
        if table.set(DEFAULT_USER, &words, requirepass).is_err() {
            assert_eq!(table, before);
        }
        if let Ok(encoded) = table.encode() {
            assert_eq!(UserTable::decode(&encoded), table);
        }
        let args = Args::from(&words);
        if let Ok(spec) = resolve(args) {
            assert!(
                table.iter().all(|user| user.check(spec, args).is_ok() || !user.is_unrestricted())
            );
        }
        check_keys(args);
    }
}

/// Asserts that each key that a request uses is among those that are checked.
pub(crate) fn check_keys(args: Args<'_>) {
    let Ok(spec) = resolve(args) else { return };
    let needs = needs_of(spec, args);
    let keys = match spec.parse(args, UnixMillis::default()) {
        Ok(Command::Server(ServerCommand::Migrate(migration))) => migration.keys,
        Ok(command) => keys_in_transaction(&command).collect(),
        Err(_) => return,
    };
    for key in keys {
        assert!(
            needs.iter().any(|need| matches!(need, Need::Key(it, _) if *it == key)),
            "{args:?}"
        );
    }
}
