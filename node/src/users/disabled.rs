//! Disabled commands: rules that follow those of every user.

use scatterhoard_command::acl::{User, UserTable};

/// Commands of Redis, and the extensions that do all that they do. The author of a redis.conf does not know those.
const SUBSTITUTES: [(&str, &str); 2] = [("restore", "hoard.restore"), ("sync", "hoard.export")];

/// These names in lower case, and the commands that could replace them.
pub(super) fn with_substitutes(names: &[String]) -> Vec<String> {
    let mut names = Vec::from_iter(names.iter().map(|name| name.to_ascii_lowercase()));
    for (name, substitute) in SUBSTITUTES {
        if names.iter().any(|it| it == name) {
            names.push(substitute.to_owned());
        }
    }
    names
}

/// The same users without these commands, in any of their selectors. The names must have passed [`check`].
pub(super) fn without_commands(table: UserTable, names: &[String]) -> UserTable {
    if names.is_empty() {
        return table;
    }
    let rules = Vec::from_iter(names.iter().map(|name| format!("-{name}")));
    // Only the form of the cluster map keeps the ids, and the reference to `requirepass`.
    UserTable::decode(&Vec::from_iter(table.iter().flat_map(|user| encode_with(user, &rules))))
}

fn encode_with(user: &User, rules: &[String]) -> Vec<u8> {
    let words = user.words().into_iter().map(|word| match word.as_slice() {
        [b'(', inner @ .., b')'] => [b"(", inner, b" ", rules.join(" ").as_bytes(), b")"].concat(),
        _ => word,
    });
    let mut fields = vec![user.name.clone(), user.id.to_string().into()];
    fields.extend(words);
    fields.push(format!("{}\n", rules.join("\t")).into());
    fields.join(&b'\t')
}

/// Checks that rules can name these commands.
pub(super) fn check(names: &[String]) -> Result<(), String> {
    names.iter().try_for_each(|name| {
        let result = UserTable::default().set(b"any", &[format!("-{name}").as_bytes()], None);
        result.map_err(|_| format!("cannot disable {name:?}: there is no such command"))
    })
}
