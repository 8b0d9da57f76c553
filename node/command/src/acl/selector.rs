//! One set of allowed commands, keys and channels.

use super::command_rules::CommandRules;
use super::needs::{Need, READ, Rights, WRITE};
use super::{RuleError, Source, is_separator};
use crate::Glob;
use crate::lookup::find;

/// The work of a comparison that ends early.
const COMPARISON_BYTES: usize = 8;

/// Permissions that are used together. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    pub(super) commands: CommandRules,
    keys: Vec<(Vec<u8>, Rights)>,
    channels: Vec<Vec<u8>>,
}

impl Selector {
    pub(super) fn unrestricted() -> Self {
        Self {
            commands: CommandRules::all(true),
            keys: vec![(b"*".into(), READ | WRITE)],
            channels: vec![b"*".into()],
        }
    }

    pub(super) fn apply(&mut self, rule: &[u8], source: Source) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            _ if rule.iter().any(is_separator) => return Err(RuleError::Syntax),
            b"allkeys" | b"~*" => self.keys = Self::unrestricted().keys,
            // Valkey writes it. Here, all users have all databases.
            b"alldbs" => {}
            b"resetkeys" => self.keys.clear(),
            b"allchannels" | b"&*" => self.channels = Self::unrestricted().channels,
            b"resetchannels" => self.channels.clear(),
            b"allcommands" | b"+@all" => self.commands = CommandRules::all(true),
            b"nocommands" | b"-@all" => self.commands = CommandRules::all(false),
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] if self.has_all_channels() => {
                return Err(RuleError::AfterAll("channels", "channels"));
            }
            [b'&', ..] if self.channels.iter().any(|it| *it == rule[1..]) => {}
            [b'&', ..] => self.channels.push(rule[1..].to_vec()),
            [sign @ (b'+' | b'-'), name @ ..] => self.commands.add(*sign == b'+', name, source)?,
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if self.has(Need::AllKeys(READ | WRITE)) {
            return Err(RuleError::AfterAll("keys", "patterns"));
        }
        let tilde = rule.iter().position(|&byte| byte == b'~').ok_or(RuleError::Syntax)?;
        let rights = match rule[..tilde].to_ascii_uppercase().as_slice() {
            b"" | b"%RW" | b"%WR" => READ | WRITE,
            b"%R" => READ,
            b"%W" => WRITE,
            _ => return Err(RuleError::Syntax),
        };
        let pattern = &rule[tilde + 1..];
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known |= rights,
            None => self.keys.push((pattern.to_vec(), rights)),
        }
        // It is written as `~*`, which no pattern may follow.
        if self.has(Need::AllKeys(READ | WRITE)) {
            self.keys = Self::unrestricted().keys;
        }
        Ok(())
    }

    pub(super) fn has(&self, need: Need<'_>) -> bool {
        let patterns =
            |rights| self.keys.iter().filter(move |it| it.1 & rights == rights).map(|it| &it.0);
        match need {
            Need::Key(key, rights) => patterns(rights).any(|it| Glob::new(it).matches(key)),
            Need::Bucket(name, rights) => self.has(Need::Key(name.to_string().as_bytes(), rights)),
            Need::AllKeys(rights) => patterns(rights).any(|it| it == b"*"),
            Need::TooMuchWork => false,
            Need::Flush(command) => {
                self.commands.allows_by_name(command)
                    || find(b"flushdb").is_some_and(|it| self.commands.allows(it, None))
            }
            Need::SortPattern(_) => self.has(Need::AllKeys(READ)),
            Need::Channel(name) => self.channels.iter().any(|it| Glob::new(it).matches(name)),
            Need::ChannelPattern(pattern) => {
                self.has_all_channels() || self.channels.iter().any(|it| it == pattern)
            }
            Need::Everything => {
                self.commands.allows_all()
                    && self.has_all_channels()
                    && self.has(Need::AllKeys(READ | WRITE))
            }
        }
    }

    /// The work to compare all patterns with these names, in bytes. Only a star before its end makes a pattern read a whole name.
    pub(super) fn work_bytes(&self, names_count: usize, names_bytes: usize) -> usize {
        let work = |pattern: &Vec<u8>| {
            let reads_all = pattern.split_last().is_some_and(|(_, start)| start.contains(&b'*'));
            names_count * COMPARISON_BYTES + if reads_all { names_bytes } else { 0 }
        };
        self.keys.iter().map(|it| &it.0).chain(&self.channels).map(work).sum()
    }

    fn has_all_channels(&self) -> bool {
        self.channels == [b"*"]
    }

    /// The fields of `ACL GETUSER`, each with its rules.
    #[must_use]
    pub fn fields(&self) -> [(&'static str, Vec<Vec<u8>>); 3] {
        let keys = self.keys.iter().map(|(pattern, rights)| match *rights {
            READ => [b"%R~", &pattern[..]].concat(),
            WRITE => [b"%W~", &pattern[..]].concat(),
            _ => [b"~", &pattern[..]].concat(),
        });
        let channels = self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat());
        [
            ("commands", self.commands.words()),
            ("keys", keys.collect()),
            ("channels", channels.collect()),
        ]
    }

    /// The rules that create this selector.
    pub(super) fn words(&self) -> Vec<Vec<u8>> {
        let [(_, commands), (_, keys), (_, channels)] = self.fields();
        let reset = (!self.has_all_channels()).then(|| b"resetchannels".to_vec());
        keys.into_iter().chain(reset).chain(channels).chain(commands).collect()
    }
}
