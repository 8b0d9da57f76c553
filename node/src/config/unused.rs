//! The settings of Redis that have no effect here. A redis.conf may have them all, with any value. `CONFIG SET` accepts
//! those that only tune Redis, and no value on which a user could rely for safety or access.

mod list;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use parking_lot::Mutex;

use self::list::GROUPS;
use super::format::{Format as _, OneOf, YesNo};
use crate::runtime_config::{SettingError, parse_bytes, parse_integer};

/// A text stays in memory, and is part of each reply to `CONFIG GET *`.
const TEXT_BYTES_MAX: usize = 1024;

/// Settings that have no effect for the same reason.
struct Group {
    reason: &'static str,
    /// True if clients can observe that the defaults apply. `CONFIG GET` then always shows these.
    is_fixed: bool,
    /// The name followed by its aliases, the default, and the values for `CONFIG SET`. With an empty default, `CONFIG GET`
    /// omits the setting until it is set.
    accepted: &'static [Accepted],
    /// The names that `CONFIG SET` refuses, separated by spaces.
    refused: &'static str,
}

type Accepted = (&'static str, &'static str, Values);

/// Each name and alias with its group. `None`: `CONFIG SET` refuses it.
static BY_NAME: LazyLock<BTreeMap<&str, (&Group, Option<&Accepted>)>> = LazyLock::new(|| {
    let names = |group: &'static Group| {
        let accepted = group.accepted.iter().map(|it| (it.0, Some(it)));
        accepted.chain([(group.refused, None)]).flat_map(move |(names, accepted)| {
            names.split_whitespace().map(move |name| (name, (group, accepted)))
        })
    };
    GROUPS.iter().flat_map(names).collect()
});

/// The values that `CONFIG SET` accepts.
#[derive(Clone, Copy)]
enum Values {
    Switch,
    Bytes,
    /// Minimum and maximum.
    Integer(i64, i64),
    Word(&'static [&'static str]),
    Text,
    /// The value that describes what a node does anyway. Any other would be a false promise.
    Only(&'static str),
}

impl Values {
    /// Returns the value as `CONFIG GET` shows it.
    fn parse(self, text: &[u8], reason: &'static str) -> Result<String, SettingError> {
        match self {
            Self::Switch => YesNo.parse_in_redis(text).map(|it| YesNo.show(&it)),
            Self::Bytes => parse_bytes(text).map(|it| it.to_string()),
            Self::Integer(min, max) => parse_integer(text, min, max).map(|it| it.to_string()),
            Self::Word(words) => OneOf(words, |it| it).parse_in_redis(text).map(str::to_owned),
            Self::Text if text.len() <= TEXT_BYTES_MAX => Ok(String::from_utf8_lossy(text).into()),
            Self::Text => {
                Err(SettingError::Syntax(format!("expected at most {TEXT_BYTES_MAX} bytes")))
            }
            Self::Only(word) if text.eq_ignore_ascii_case(word.as_bytes()) => Ok(word.to_owned()),
            Self::Only(_) => Err(SettingError::NoEffect(reason)),
        }
    }
}

/// The directives of a redis.conf that have no effect, each with the reason. Aliases are omitted.
pub fn unused_directives() -> impl Iterator<Item = (&'static str, &'static str)> {
    GROUPS.iter().flat_map(|group| {
        let accepted = group.accepted.iter().filter_map(|it| it.0.split(' ').next());
        accepted.chain(group.refused.split_whitespace()).map(|name| (name, group.reason))
    })
}

/// An accepted value.
pub(crate) struct UnusedSetting {
    names: &'static str,
    shown: String,
}

impl UnusedSetting {
    /// Parses a value for the setting with this lower-case name. `None`: it is none of these.
    pub(crate) fn parse(name: &str, text: &[u8]) -> Option<Result<Self, SettingError>> {
        let &(group, accepted) = BY_NAME.get(name)?;
        let Some(&(names, default, values)) = accepted else {
            return Some(Err(SettingError::NoEffect(group.reason)));
        };
        let shown = |value| if group.is_fixed { default.to_owned() } else { value };
        Some(values.parse(text, group.reason).map(|it| Self { names, shown: shown(it) }))
    }
}

/// The values that were set. Tools that provision a server read them back.
#[derive(Default)]
pub(crate) struct UnusedValues(Mutex<BTreeMap<&'static str, String>>);

impl UnusedValues {
    pub(crate) fn store(&self, setting: UnusedSetting) {
        self.0.lock().insert(setting.names, setting.shown);
    }

    /// The wanted names and their values for `CONFIG GET`, in alphabetical order.
    pub(crate) fn matching(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<(&'static str, String)> {
        let stored = self.0.lock();
        let wanted = BY_NAME.iter().filter_map(|(&name, &(_, accepted))| {
            let &(names, default, _) = accepted.filter(|_| is_wanted(name))?;
            let default = Some(default).filter(|it| !it.is_empty());
            Some((name, stored.get(names).map(String::as_str).or(default)?.to_owned()))
        });
        wanted.collect()
    }
}
