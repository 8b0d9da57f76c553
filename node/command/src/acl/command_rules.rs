//! The rules of a selector about commands, such as `+@read -keys`. The last one that matches decides.

use super::{RuleError, Source, later_names};
use crate::CommandSpec;
use crate::lookup::{find, find_full, subcommand};
use crate::parse::{unsupported_command, unsupported_subcommand};
use crate::spec::AclCategory;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CommandRules {
    /// The result if no rule matches.
    allows_others: bool,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    allows: bool,
    /// In lower case: `@read`, `get`, `client|kill`, `select|0`.
    name: Vec<u8>,
    category: Option<AclCategory>,
}

impl CommandRules {
    pub(super) fn all(allows_others: bool) -> Self {
        Self { allows_others, rules: Vec::new() }
    }

    /// Adds a rule, and removes the earlier ones for the same name and its subcommands.
    pub(super) fn add(
        &mut self,
        allows: bool,
        name: &[u8],
        source: Source,
    ) -> Result<(), RuleError> {
        let category = AclCategory::ALL.iter().copied().find(|it| it.name().as_bytes() == name);
        if category.is_none() && !matches!(source, Source::Map) {
            check_name(allows, name)?;
        }
        self.rules.retain(|rule| !is_within(&rule.name, name));
        self.rules.push(Rule { allows, name: name.to_vec(), category });
        Ok(())
    }

    pub(super) fn allows(&self, spec: &CommandSpec, first_argument: Option<&[u8]>) -> bool {
        let name = spec.name.as_bytes();
        let matches = |rule: &&Rule| match (rule.category, rule.name.strip_prefix(name)) {
            (Some(category), _) => spec.is_in(category),
            (None, Some([b'|', argument @ ..])) => {
                first_argument.is_some_and(|it| it.eq_ignore_ascii_case(argument))
            }
            (None, _) => is_within(name, &rule.name) || later_names::is_in(spec.name, &rule.name),
        };
        self.rules.iter().rfind(matches).map_or(self.allows_others, |rule| rule.allows)
    }

    /// Returns true if a rule allows the command, or one of its first arguments, other than through a category.
    pub(super) fn allows_by_name(&self, command: &str) -> bool {
        self.rules.iter().any(|rule| rule.allows && is_within(&rule.name, command.as_bytes()))
    }

    /// The later commands and subcommands that a rule allows by name, and that the table lacks.
    pub(super) fn absent_commands(&self) -> impl Iterator<Item = &[u8]> {
        let allowed = self.rules.iter().filter(|rule| rule.allows).map(|rule| rule.name.as_slice());
        allowed.filter(|name| later_names::is_command(name) && find_full(name).is_none())
    }

    pub(super) fn allows_all(&self) -> bool {
        self.allows_others && self.rules.iter().all(|rule| rule.allows)
    }

    pub(super) fn words(&self) -> Vec<Vec<u8>> {
        let word = |allows, name: &[u8]| [if allows { b"+" } else { b"-" }, name].concat();
        let rules = self.rules.iter().map(|rule| word(rule.allows, &rule.name));
        std::iter::once(word(self.allows_others, b"@all")).chain(rules).collect()
    }
}

/// Returns true if `name` is the command, or one of its subcommands.
fn is_within(name: &[u8], command: &[u8]) -> bool {
    matches!(name.strip_prefix(command), Some([] | [b'|', ..]))
}

/// Also accepts the commands of Redis that are not supported here, because existing files name them.
fn check_name(allows: bool, name: &[u8]) -> Result<(), RuleError> {
    let is_known = match name.iter().rposition(|&byte| byte == b'|') {
        _ if later_names::contains(name) => true,
        None => find(name).is_some() || unsupported_command(name).is_some(),
        Some(bar) => match (find_full(&name[..bar]), &name[bar + 1..]) {
            (None, word) if later_names::is_command(&name[..bar]) => {
                return check_argument_of_later(allows, &name[..bar], word);
            }
            (None, _) => unsupported_command(&name[..bar]).is_some(),
            (Some(spec), _) if allows && spec.name.contains('|') => {
                return Err(RuleError::ArgumentOfSubcommand);
            }
            (Some(_), []) if allows => return Err(RuleError::Syntax),
            // In Redis, DEBUG has no subcommands.
            (Some(spec), _) if spec.subcommands.is_empty() || spec.name == "debug" => allows,
            (Some(spec), word) => {
                subcommand(spec, word).is_some() || unsupported_subcommand(spec, word).is_some()
            }
        },
    };
    is_known.then_some(()).ok_or(RuleError::UnknownName)
}

/// Checks `command|word` as if the table had the command. The word is none of its subcommands.
fn check_argument_of_later(allows: bool, command: &[u8], word: &[u8]) -> Result<(), RuleError> {
    match word {
        _ if !allows => Err(RuleError::UnknownName),
        _ if command.contains(&b'|') => Err(RuleError::ArgumentOfSubcommand),
        [] => Err(RuleError::Syntax),
        _ if later_names::has_subcommands(command) => Err(RuleError::UnknownName),
        _ => Ok(()),
    }
}
