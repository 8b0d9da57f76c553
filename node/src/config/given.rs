//! The record of the settings that were given, which distinguishes an explicit default from an absent flag.

use std::collections::BTreeMap;

use super::{Config, Setting};

/// The way in which a setting got its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Given {
    Explicitly,
    /// It follows from another setting, or from a line that a redis.conf lacks.
    Implicitly,
}

/// The fields of a [`Config`] that a source of settings has set.
#[derive(Clone, Debug, Default)]
pub struct Marks(BTreeMap<&'static str, Given>);

impl Marks {
    pub(super) fn insert(&mut self, field: &'static str, given: Given) {
        self.0.insert(field, given);
    }
}

impl Setting {
    /// Records that the user has not chosen the value: it is the default under the other settings.
    pub fn mark_implied(&self, config: &mut Config) {
        config.marks.insert(self.field, Given::Implicitly);
    }

    /// `None`: nothing has set it. A program that assigns a field leaves no mark, so there only the value shows it.
    pub(crate) fn given(&self, config: &Config) -> Option<Given> {
        let mut initial = config.initial_settings.iter();
        let is_set = !(self.is_default)(config)
            || initial.any(|(name, _)| self.names().any(|it| it.eq_ignore_ascii_case(name)));
        config.marks.0.get(self.field).copied().or(is_set.then_some(Given::Explicitly))
    }
}

impl Config {
    /// Returns true if a flag, a variable, a file or a program has set the setting, even to its default.
    ///
    /// # Panics
    /// If no setting has this flag.
    #[must_use]
    pub fn is_given(&self, flag: &str) -> bool {
        Setting::named(flag).expect("a declared flag").given(self) == Some(Given::Explicitly)
    }

    /// Sets a setting as its flag does.
    ///
    /// # Errors
    /// The flag is unknown, or the text is invalid. The configuration is unchanged.
    pub fn set(&mut self, flag: &str, text: &str) -> Result<(), String> {
        Setting::named(flag).ok_or("expected the name of a setting")?.set(self, text)
    }
}
