//! The permissions that a request needs beside that for its command, and the denial if one is missing.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use scatterhoard_pending::{BucketName, BucketNumber};
use scatterhoard_resp::Args;
use scatterhoard_store::{MultiKeyWrite, SortBy, UnixMillis, Write};

use crate::arguments::{KeySpec, LastKey, key_specs};
use crate::error::{ECHO_CHARS_MAX, printable};
use crate::named_keys::keys_by_spec;
use crate::optional_keys::{Access, optional_key_specs};
use crate::{
    ClientCommand, Command, CommandError, CommandSpec, QueueCommand, ServerCommand, SessionCommand,
    commands, keys_in_transaction,
};

/// Bits of the access to a key. Without any, as for `EXISTS`, either permission is enough.
pub(super) type Rights = u8;
pub(super) const READ: Rights = 1;
pub(super) const WRITE: Rights = 2;

/// The positions of the keys of each command that has some, by the address of its row.
static KEY_SPECS: LazyLock<BTreeMap<usize, Vec<KeySpec>>> = LazyLock::new(|| {
    let all = commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    all.filter(|spec| !spec.access.is_empty())
        .map(|spec| (address(spec), key_specs(spec)))
        .collect()
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need<'a> {
    Key(&'a [u8], Rights),
    /// Its name counts as a key.
    Bucket(BucketName<'a>, Rights),
    /// The request reaches keys that it does not name.
    AllKeys(Rights),
    /// This option of `SORT` reads keys that it does not name.
    SortPattern(&'static str),
    Channel(&'a [u8]),
    /// A pattern must be allowed literally.
    ChannelPattern(&'a [u8]),
    /// The request contains other commands, which the node that sends it has checked.
    Everything,
    /// The request has the effect of `FLUSHDB`. It needs that command, or a rule that allows its own by name.
    Flush(&'static str),
    /// Its names are too many or too long to compare with the patterns of the user.
    TooMuchWork,
}

/// A request that a user may not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial<'a> {
    pub(super) command: &'static str,
    /// `None`: the command itself.
    pub(super) need: Option<Need<'a>>,
}

/// The kind of a missing permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in `ACL LOG`")]
pub enum Reason {
    Command,
    Key,
    Channel,
}

impl<'a> Denial<'a> {
    /// The kind and the name of the first thing that is not allowed.
    #[must_use]
    pub fn object(&self) -> (Reason, Cow<'a, [u8]>) {
        let (reason, name): (_, &[u8]) = match self.need {
            Some(Need::Bucket(name, _)) => {
                return (Reason::Key, name.to_string().into_bytes().into());
            }
            None | Some(Need::Everything | Need::TooMuchWork) => {
                (Reason::Command, self.command.as_bytes())
            }
            Some(Need::Flush(_)) => (Reason::Command, b"flushdb"),
            Some(Need::Key(key, _)) => (Reason::Key, key),
            Some(Need::AllKeys(_) | Need::SortPattern(_)) => (Reason::Key, b"*"),
            Some(Need::Channel(name) | Need::ChannelPattern(name)) => (Reason::Channel, name),
        };
        (reason, name.into())
    }

    /// The reply to `ACL DRYRUN`, which names the object.
    #[must_use]
    pub fn explanation(&self, user: &[u8]) -> String {
        let (reason, object) = self.object();
        let [user, object] = [user, &object].map(|name| printable(name, ECHO_CHARS_MAX));
        match reason {
            Reason::Command if object.starts_with('@') => {
                format!("User {user} needs the category {object} for this request")
            }
            Reason::Command => {
                format!("User {user} has no permissions to run the '{object}' command")
            }
            Reason::Key => format!("User {user} has no permissions to access the '{object}' key"),
            Reason::Channel => {
                format!("User {user} has no permissions to access the '{object}' channel")
            }
        }
    }

    /// The error for the client.
    #[must_use]
    pub fn error(&self, user: &[u8]) -> CommandError {
        self.error_after("NOPERM", user)
    }

    /// The error for a script.
    #[must_use]
    pub fn error_in_script(&self, user: &[u8]) -> CommandError {
        self.error_after("ERR ACL failure in script:", user)
    }

    fn error_after(&self, start: &str, user: &[u8]) -> CommandError {
        CommandError::Denied(match self.need {
            None | Some(Need::Everything) => format!("{start} {}", self.explanation(user)),
            Some(Need::Flush(_)) => format!("{start} {}, which an empty prefix needs", self.explanation(user)),
            Some(Need::TooMuchWork) => "ERR too many or too long names to compare with the patterns of this user; split the request".to_owned(),
            Some(Need::Key(..) | Need::Bucket(..)) => format!("{start} No permissions to access a key"),
            Some(Need::AllKeys(_)) => format!(
                "{start} No permissions to access all keys, which this '{}' command needs",
                self.command
            ),
            Some(Need::SortPattern(option)) => {
                format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
            }
            Some(Need::Channel(_) | Need::ChannelPattern(_)) => {
                format!("{start} No permissions to access a channel")
            }
        })
    }
}

/// The needs of a request with a valid number of words.
pub(super) fn needs_of<'a>(spec: &'static CommandSpec, args: Args<'a>) -> Vec<Need<'a>> {
    let rest = args.iter().skip(1);
    match spec.name {
        "publish" | "spublish" => rest.take(1).map(Need::Channel).collect(),
        "subscribe" | "ssubscribe" => rest.map(Need::Channel).collect(),
        "psubscribe" => rest.map(Need::ChannelPattern).collect(),
        "hoard.exec" | "hoard.route" => vec![Need::Everything],
        "hoard.invalidate"
            if args.get(2) == Some(b"") && args[1].eq_ignore_ascii_case(b"prefix") =>
        {
            vec![Need::AllKeys(WRITE), Need::Flush(spec.name)]
        }
        "hoard.invalidate" => vec![Need::AllKeys(WRITE)],
        "hoard.topkeys" | "hoard.sample" | "hoard.queues" | "hoard.export" | "sync" => {
            vec![Need::AllKeys(READ)]
        }
        // A load lease delays other clients, and a change of a bucket returns its rows.
        "hoard.get" | "hoard.pending" if args.len() > 2 => {
            rest.take(1).map(|key| Need::Key(key, READ | WRITE)).collect()
        }
        "hoard.write" | "hoard.written" | "hoard.row" => {
            bucket_needs(spec, args).unwrap_or_default()
        }
        "client|tracking" => {
            match spec.parse(args, UnixMillis::default()) {
                Ok(Command::Session(SessionCommand::Client(ClientCommand::TrackingOn(
                    options,
                )))) if options.broadcast => vec![Need::AllKeys(READ)],
                Ok(_) | Err(_) => Vec::new(),
            }
        }
        _ => KEY_SPECS
            .get(&address(spec))
            .map(|positions| key_needs(spec, positions, args))
            .unwrap_or_default(),
    }
}

/// `None`: the request is invalid.
fn bucket_needs<'a>(spec: &'static CommandSpec, args: Args<'a>) -> Option<Vec<Need<'a>>> {
    let queue = str::from_utf8(args.get(1)?).ok()?;
    let need = |number, rights| Some(Need::Bucket(BucketName::new(queue, number).ok()?, rights));
    match spec.parse(args, UnixMillis::default()).ok()? {
        Command::Write(write) => {
            Some(vec![need(BucketName::parse(write.bucket()?).ok()?.number(), WRITE)?])
        }
        Command::Server(ServerCommand::Queue(command)) => match *command {
            QueueCommand::Wait { .. } => BucketNumber::all().map(|it| need(it, READ)).collect(),
            QueueCommand::Bucket(bucket) | QueueCommand::Row { bucket, .. } => {
                Some(vec![Need::Bucket(bucket, READ)])
            }
        },
        _ => None,
    }
}

fn key_needs<'a>(
    spec: &'static CommandSpec,
    positions: &[KeySpec],
    args: Args<'a>,
) -> Vec<Need<'a>> {
    let named = keys_by_spec(spec, positions, &Vec::from_iter(args)).unwrap_or_default();
    let mut needs: Vec<_> =
        named.into_iter().map(|(key, access)| Need::Key(key, rights_for(access))).collect();
    // A keyword can be repeated, or be the value of another option. So only the parser knows these keys.
    let follow_keyword = positions.iter().find(|it| matches!(it.last, LastKey::HalfAfter(_)));
    if follow_keyword.is_none() && optional_key_specs(spec).is_empty() {
        return needs;
    }
    let Ok(command) = spec.parse(args, UnixMillis::default()) else { return needs };
    if let Some(KeySpec { access, .. }) = follow_keyword {
        return keys_in_transaction(&command)
            .map(|key| Need::Key(key, rights_for(access)))
            .collect();
    }
    if let Command::Write(Write::MultiKey(MultiKeyWrite::Store { to, .. })) = command {
        needs.push(Need::Key(to, WRITE));
    }
    let sort = match &command {
        Command::Read(read) => read.sort_with_patterns(),
        Command::Write(write) => write.sort_with_patterns(),
        _ => None,
    };
    needs.extend(sort.map(|sort| {
        Need::SortPattern(if matches!(sort.by, SortBy::Pattern { .. }) { "BY" } else { "GET" })
    }));
    needs
}

fn rights_for(access: Access) -> Rights {
    access.iter().fold(0, |rights, word| match *word {
        "access" => rights | READ,
        "update" | "insert" | "delete" => rights | WRITE,
        _ => rights,
    })
}

fn address(spec: &'static CommandSpec) -> usize {
    std::ptr::from_ref(spec).addr()
}
