//! `ACL …`: describes the only user, who has all permissions.
//!
//! Redis returns the SHA-256 of the password. It is hidden here, because a weak password can be found from it.

use scatterhoard_command::AclCommand;
use scatterhoard_resp::Encoder;

use super::ConnectionState;
use crate::runtime_config::{DEFAULT_USER, HIDDEN};

impl ConnectionState {
    pub(super) fn serve_acl(&self, command: AclCommand<'_>, reply: &mut Encoder<'_>) {
        let has_password = self.core.shared.settings.has_password();
        let (flags, passwords): (&[&str], &[&str]) = match has_password {
            true => (&["on", "sanitize-payload"], &[HIDDEN]),
            false => (&["on", "nopass", "sanitize-payload"], &[]),
        };
        match command {
            AclCommand::WhoAmI => reply.bulk(DEFAULT_USER),
            AclCommand::Users => {
                reply.array(1);
                reply.bulk(DEFAULT_USER);
            }
            AclCommand::List => {
                let (user, flags) = (DEFAULT_USER.escape_ascii(), flags.join(" "));
                let passwords: String = passwords.iter().map(|it| format!(" #{it}")).collect();
                reply.array(1);
                reply.bulk(format!("user {user} {flags}{passwords} ~* &* +@all").as_bytes());
            }
            AclCommand::GetUser(DEFAULT_USER) => {
                reply.map(6);
                reply.bulk(b"flags");
                reply.set(flags.len());
                put_words(reply, flags);
                reply.bulk(b"passwords");
                reply.array(passwords.len());
                put_words(reply, passwords);
                put_words(reply, &["commands", "+@all", "keys", "~*", "channels", "&*"]);
                reply.bulk(b"selectors");
                reply.array(0);
            }
            AclCommand::GetUser(_) => reply.null(),
        }
    }
}

fn put_words(reply: &mut Encoder<'_>, words: &[&str]) {
    words.iter().for_each(|word| reply.bulk(word.as_bytes()));
}
