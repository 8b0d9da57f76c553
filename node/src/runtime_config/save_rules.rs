//! The setting `save` of Redis: pairs of seconds and changes.
//!
//! Any change counts as enough for a rule. Redis counts elements in all databases, and a node sees neither the elements nor
//! the partitions of other nodes, so a count of its own would make snapshots late.

use std::fmt;
use std::time::Duration;

use super::SettingError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SaveRules(Vec<Rule>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rule {
    seconds: u64,
    changes_count: u64,
}

impl SaveRules {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, SettingError> {
        let text = str::from_utf8(text).map_err(|_| SettingError::SaveRules)?;
        let words = Vec::from_iter(text.split_ascii_whitespace());
        let rule = |pair: &[&str]| {
            let seconds = pair[0].parse().ok().filter(|&seconds| seconds > 0)?;
            Some(Rule { seconds, changes_count: pair.get(1)?.parse().ok()? })
        };
        words.chunks(2).map(rule).collect::<Option<_>>().map(Self).ok_or(SettingError::SaveRules)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The earliest time after a snapshot at which a rule can ask for the next one.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.0.iter().map(|it| Duration::from_secs(it.seconds)).min()
    }
}

/// The value for `CONFIG GET`.
impl fmt::Display for SaveRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.0.iter().map(|it| format!("{} {}", it.seconds, it.changes_count));
        f.write_str(&Vec::from_iter(rules).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_rule_gives_the_pause() {
        for (text, shown, seconds) in [
            ("", "", None),
            ("1 1", "1 1", Some(1)),
            ("900 1  5 10000 60 0", "900 1 5 10000 60 0", Some(5)),
        ] {
            let rules = SaveRules::parse(text.as_bytes()).unwrap();
            assert_eq!(rules.to_string(), shown);
            assert_eq!(rules.pause(), seconds.map(Duration::from_secs));
        }
        for invalid in ["1", "1 1 1", "0 1", "1 -1", "x 1", "1.5 1"] {
            assert_eq!(SaveRules::parse(invalid.as_bytes()), Err(SettingError::SaveRules));
        }
    }
}
