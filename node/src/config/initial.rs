//! The values of [`Config::initial_settings`], which are checked without a running node.

use super::table::LIVE_PARAMETERS;
use super::{Config, Setter, Setting, UnusedSetting, parameters};
use crate::runtime_config::save_rules::SaveRules;
use crate::runtime_config::{OutputLimit, parse_integer, parse_output_limit};

/// A valid initial value.
pub(crate) enum InitialSetting {
    /// A setting of the table, and its encoded value.
    Declared(Setter, u64),
    OutputLimit(OutputLimit),
    SaveRules(SaveRules),
    TrackedKeysCount(u64),
    Unused(UnusedSetting),
    /// `CONFIG SET` accepts it without an effect.
    Ignored,
}

impl InitialSetting {
    fn parse(name: &str, value: &str) -> Option<Result<Self, String>> {
        let value = value.as_bytes();
        let parsed = match name.to_ascii_lowercase().as_str() {
            "client-output-buffer-limit" => {
                parse_output_limit(value).map(|it| it.map_or(Self::Ignored, Self::OutputLimit))
            }
            "save" => SaveRules::parse(value).map(Self::SaveRules),
            "tracking-table-max-keys" => parse_integer(value, 0, i64::MAX)
                .map(|count| Self::TrackedKeysCount(count.unsigned_abs())),
            name => match parameters().find(|it| it.0 == name).map(|it| it.1.set) {
                Some(setter) => (setter.parse)(value).map(|bits| Self::Declared(setter, bits)),
                None => UnusedSetting::parse(name, value)?.map(Self::Unused),
            },
        };
        Some(parsed.map_err(|error| error.to_string()))
    }
}

impl Config {
    /// The names for `initial_settings` that have an effect, one value and no flag, without aliases.
    pub fn names_without_flag() -> impl Iterator<Item = &'static str> {
        let declared = LIVE_PARAMETERS.iter().map(|it| it.names[0]);
        declared.filter(|name| Setting::named(name).is_none()).chain(["tracking-table-max-keys"])
    }

    /// Checks an entry for `initial_settings`. `None`: the name is not allowed there. The error is that of `CONFIG SET`.
    #[must_use]
    pub fn check_initial_setting(name: &str, value: &str) -> Option<Result<(), String>> {
        InitialSetting::parse(name, value).map(|parsed| parsed.map(drop))
    }

    /// Parses `initial_settings`. The error names the setting.
    pub(crate) fn parse_initial_settings(&self) -> Result<Vec<InitialSetting>, String> {
        let parse = |(name, value): &(String, String)| {
            InitialSetting::parse(name, value)
                .unwrap_or_else(|| Err("unknown, or it has a field in Config".to_owned()))
                .map_err(|reason| format!("initial setting {name:?}: {reason}"))
        };
        self.initial_settings.iter().map(parse).collect()
    }
}
