//! The rules of a user for HTTP requests. A request about keys or clients needs the permission for the command that does the
//! same. Any other change needs the category `@admin`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_api::Operation;
use scatterhoard_command::acl::{Denial, User};
use scatterhoard_command::resolve;
use scatterhoard_resp::Value;

use super::keys::query_bytes;
use crate::admin::context::{AdminContext, CommandExecutor, CommandFailure, DatabaseChoice};
use crate::outcome::ErrorKind;
use crate::users::{Context, Denied};

/// Executes the commands of one request, if its user may.
pub(super) struct Permissions<'a> {
    pub(super) core: &'a AdminContext,
    pub(super) commands: &'a dyn CommandExecutor,
    pub(super) from: SocketAddr,
    /// `None`: the request is public, or has the admin token.
    pub(super) user: Option<Arc<User>>,
    pub(super) has_denied: AtomicBool,
}

/// Returns true if an operation consists of commands, each of which is checked.
pub(super) fn has_commands(operation: Operation) -> bool {
    use Operation::{DeleteValue, Invalidate, Key, Queues, SetValue, TopKeys, Value};
    matches!(operation, Key | TopKeys | Queues | Value | SetValue | DeleteValue | Invalidate)
}

impl Permissions<'_> {
    /// Returns the text of the error if the user may not start an operation.
    pub(super) fn check_operation(&self, operation: Operation, query: &str) -> Result<(), String> {
        match operation {
            // Before its body takes one of the few permits for values.
            Operation::SetValue if let Some(key) = query_bytes(query, "key") => {
                self.check_command(&[b"SET", &key, b""])
            }
            _ if has_commands(operation) => Ok(()),
            Operation::SlowCommands => self.check_enabled_command(&[b"SLOWLOG", b"GET"]),
            Operation::Clients => self.check_enabled_command(&[b"CLIENT", b"LIST"]),
            // It reads any keys, and its result depends on their values.
            Operation::CompressionEstimate => self.check_enabled_command(&[b"HOARD.TOPKEYS"]),
            // It has all keys, and the hashes of all passwords.
            Operation::Backup => {
                self.check(User::check_admin)?;
                self.check_command(&[b"SYNC"])?;
                self.check_command(&[b"ACL", b"LIST"])
            }
            _ => self.check(User::check_admin),
        }
    }

    fn check_command(&self, words: &[&[u8]]) -> Result<(), String> {
        let spec = resolve(words.into()).map_err(|error| error.to_string())?;
        self.check(|user| user.check(spec, words.into()))
    }

    /// The rules of users contain the disabled commands, but the admin token has no rules.
    fn check_enabled_command(&self, words: &[&[u8]]) -> Result<(), String> {
        self.check_command(words)?;
        let mut disabled = self.core.shared.users.disabled_commands().iter();
        let Some(name) = disabled.find(|it| it.as_bytes().eq_ignore_ascii_case(words[0])) else {
            return Ok(());
        };
        self.has_denied.store(true, Ordering::Relaxed);
        Err(format!("NOPERM the '{name}' command is disabled at this node"))
    }

    fn check<'w>(&self, check: impl FnOnce(&User) -> Result<(), Denial<'w>>) -> Result<(), String> {
        let Some(User { name, id, .. }) = self.user.as_deref() else { return Ok(()) };
        // The rules may have changed while the body arrived.
        let user = self.core.shared.users.table().get(name).filter(|it| it.id == *id).cloned();
        check(&user.unwrap_or_else(|| Arc::new(User::new(name, 0)))).map_err(|denial| {
            if !self.has_denied.swap(true, Ordering::Relaxed) {
                log_denied(self.core, self.from, name, Some(denial));
            }
            denial.error(name).to_string()
        })
    }
}

pub(super) fn log_denied(
    core: &AdminContext,
    from: SocketAddr,
    user: &[u8],
    denial: Option<Denial<'_>>,
) {
    core.shared.log_denied(&Denied {
        denial,
        context: Context::Http,
        user,
        client: &format!("addr={from}"),
    });
}

impl CommandExecutor for Permissions<'_> {
    fn execute<'a>(
        &'a self,
        database: DatabaseChoice,
        words: &'a [&'a [u8]],
    ) -> BoxFuture<'a, Result<Value, CommandFailure>> {
        async move {
            let denied = |text| CommandFailure { kind: ErrorKind::Other, text };
            if let DatabaseChoice::Selected(selected) = database
                && selected.index() != 0
            {
                self.check_command(&[b"SELECT", selected.index().to_string().as_bytes()])
                    .map_err(denied)?;
            }
            self.check_enabled_command(words).map_err(denied)?;
            self.commands.execute(database, words).await
        }
        .boxed()
    }

    fn count_tagged<'a>(
        &'a self,
        database: DatabaseChoice,
        tag: &'a [u8],
    ) -> BoxFuture<'a, Option<u64>> {
        async move {
            self.check_command(&[b"HOARD.INVALIDATE", b"TAG", tag]).ok()?;
            self.commands.count_tagged(database, tag).await
        }
        .boxed()
    }
}
