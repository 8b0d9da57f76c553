//! Directives about users and their commands: `user`, `aclfile`, `rename-command`.

use std::collections::BTreeSet;
use std::path::Path;

use scatterhoard_command::acl::{PasswordHash, Passwords, UserTable};
use scatterhoard_command::resolve_name;
use scatterhoard_node::settings::Config;

use super::directives::{At, Directives};
use super::files;
use super::syntax::{self, Word};

/// The value of [`Config::users`].
pub(super) fn lines(conf: &mut Directives) -> Vec<String> {
    let choice = |args: &[Word]| syntax::one_of(args, &["allchannels", "resetchannels"]);
    let (_, channels) = conf.last_or("acl-pubsub-default", choice, "resetchannels");
    let (mut lines, mut names) = (Vec::new(), BTreeSet::new());
    let users = conf.all("user", |args| user_line(args, channels));
    let file = conf.path("aclfile");
    for (at, (name, line)) in users {
        if conf.flags.has("acl-file") {
            conf.applied(at, "overridden by --acl-file");
        } else if file.is_some() {
            conf.error(
                at,
                "as in Redis, this does not go with aclfile; move the line into that file",
            );
        } else if names.insert(name.clone()) {
            conf.applied(at, format!("the user {name}"));
            lines.push(line);
        } else {
            conf.error(at, format!("an earlier line defines the user {name}; join their rules"));
        }
    }
    if let Some((at, path)) = file {
        conf.flag(at, "acl-file", &path);
        if !conf.flags.has("acl-file") {
            lines = read_file(&path, channels).map_err(|it| conf.error(at, it)).unwrap_or_default();
        }
    }
    if let Some(Err(error)) = table(&lines).map(|it| it.encode()) {
        conf.error(At::default(), error.to_string());
    }
    remark_on_absent_commands(conf, &lines);
    lines
}

/// The value of [`Config::users_start_with_channels`].
pub(super) fn start_with_channels(conf: &Directives) -> bool {
    let value = conf.peek("acl-pubsub-default").pop().and_then(|(_, args)| args.first());
    value.is_some_and(|it| it.eq_ignore_ascii_case(b"allchannels"))
}

fn remark_on_absent_commands(conf: &mut Directives, lines: &[String]) {
    let Some(table) = table(lines) else { return };
    for user in table.iter().filter(|it| it.is_enabled) {
        let names = Vec::from_iter(user.absent_commands().map(String::from_utf8_lossy)).join(", ");
        if !names.is_empty() {
            let user = String::from_utf8_lossy(&user.name);
            let text = format!("the user {user} may run commands that a node lacks: {names}");
            conf.unavailable(At::default(), text);
        }
    }
}

fn table(lines: &[String]) -> Option<UserTable> {
    UserTable::parse_file(lines.join("\n").as_bytes(), None).ok()
}

/// Returns true if a client needs no password at a node in protected mode.
pub(super) fn is_open(config: &Config) -> bool {
    let has_open_default = |table: UserTable| {
        let user = table.default_user();
        user.is_enabled && user.passwords.without_requirepass() == Passwords::ANY
    };
    config.requirepass.is_none() && table(&config.users).is_none_or(has_open_default)
}

/// `CONFIG REWRITE` leaves a line for the default user, which hides a later change of `requirepass`.
pub(super) fn remark_on_requirepass(conf: &mut Directives, config: &Config) {
    let Some(password) = &config.requirepass else { return };
    let hash = PasswordHash::of(password.as_bytes());
    let is_hidden = table(&config.users).is_some_and(|table| {
        let passwords = &table.default_user().passwords;
        *passwords == Passwords::ANY || !passwords.accepts(hash, Some(hash))
    });
    if is_hidden {
        let text =
            "requirepass and the line `user default` disagree; set the password in that line";
        conf.differs(At::default(), text);
    }
}

/// Unlike a redis.conf, this file has no quotes.
fn read_file(path: &Path, channels: &str) -> Result<Vec<String>, String> {
    let file = path.display();
    let text = files::read(path).map_err(|error| format!("cannot read {file}: {error}"))?;
    let mut names = BTreeSet::new();
    let mut parse = |line: &[u8]| {
        let words = line.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
        match &Vec::from_iter(words.map(Vec::from))[..] {
            [keyword, args @ ..] if keyword.eq_ignore_ascii_case(b"user") => {
                let (name, line) = user_line(args, channels)?;
                names
                    .insert(name)
                    .then_some(line)
                    .ok_or("an earlier line defines this user".to_owned())
            }
            _ => Err("expected `user NAME RULE…`".to_owned()),
        }
    };
    let lines = syntax::lines(&text);
    lines.map(|(number, line)| parse(line).map_err(|it| format!("{file}:{number}: {it}"))).collect()
}

/// The name of a user, and its line without quotes. Passwords become hashes, because they may have any bytes.
fn user_line(args: &[Word], channels: &str) -> Result<(String, String), String> {
    let has_blank = |word: &[u8]| word.iter().any(|&byte| byte <= b' ');
    let (name, rules) = match args {
        [name, rules @ ..] if !matches!(name[..], [] | [b'>', ..]) && !has_blank(name) => {
            (syntax::utf8(name.clone())?, rules)
        }
        _ => return Err("needs a name without spaces".to_owned()),
    };
    let start = if channels == "allchannels" { channels } else { "" };
    let mut words = vec![format!("user {name} {start}")];
    for rule in rules {
        words.push(match rule.to_ascii_lowercase().as_slice() {
            [b'>', ..] => format!("#{}", PasswordHash::of(&rule[1..])),
            [b'<', ..] => format!("!{}", PasswordHash::of(&rule[1..])),
            b"reset" => format!("reset {start}"),
            [b'(', inner @ .., b')'] if !inner.iter().any(|it| b")\n\r".contains(it)) => {
                syntax::utf8(rule.clone())?
            }
            _ if has_blank(rule) => {
                return Err("only a password or a selector may have spaces".to_owned());
            }
            _ => syntax::utf8(rule.clone())?,
        });
    }
    let line = words.join(" ");
    match UserTable::parse_file(line.as_bytes(), None) {
        Ok(_) => Ok((name, line)),
        Err(error) => Err(error.to_string().trim_start_matches("1: ").to_owned()),
    }
}

/// The value of [`Config::disabled_commands`].
pub(super) fn disabled_commands(conf: &mut Directives) -> Vec<String> {
    let mut names = conf.all("rename-command", disabled_command);
    let choice = |args: &[Word]| syntax::one_of(args, &["yes", "no", "local"]);
    if let Some((at, "no" | "local")) = conf.last("enable-debug-command", choice) {
        names.push((at, "debug".to_owned()));
    }
    for (at, name) in &names {
        conf.applied(*at, format!("no user may run {}", name.to_ascii_uppercase()));
    }
    names.into_iter().map(|(_, name)| name).collect()
}

/// The new name is a secret, so no error shows it.
fn disabled_command(args: &[Word]) -> Result<String, String> {
    let [name, new_name] = args else {
        return Err("expected a command and \"\"; a comment needs a line of its own".to_owned());
    };
    let name = syntax::utf8(name.to_ascii_lowercase())?;
    let rule = format!("-{name}");
    if name.contains(['@', '|'])
        || UserTable::default().set(b"any", &[rule.as_bytes()], None).is_err()
    {
        return Err("a node has no such command; correct or remove this line".to_owned());
    }
    if resolve_name((&[name.as_bytes()]).into()).is_some_and(|it| it.is_allowed_before_auth()) {
        return Err(format!("every client may run {name}; remove this line to accept that"));
    }
    if !new_name.is_empty() {
        return Err(format!(
            "a command can be disabled with \"\", but not renamed. To reserve it for one user, write \
             `user default on >PASSWORD ~* &* +@all {rule}` and `user admin on >OTHER ~* &* +@all` instead"
        ));
    }
    Ok(name)
}
