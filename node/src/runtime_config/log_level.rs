//! The setting `loglevel`. The log belongs to the program around the node, which registers a function to change it.

use parking_lot::Mutex;
use tracing::Level;
use tracing::level_filters::LevelFilter;

use super::SettingError;

/// The levels of Redis.
const NAMES: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

type Listener = Box<dyn Fn(&str) + Send>;

#[derive(Default)]
pub(crate) struct LogLevel(Mutex<State>);

#[derive(Default)]
struct State {
    /// The value of the last `CONFIG SET`.
    name: Option<&'static str>,
    listener: Option<Listener>,
}

impl LogLevel {
    pub(crate) fn set_listener(&self, listener: Listener) {
        self.0.lock().listener = Some(listener);
    }

    /// Before the first change: the most detailed level that the program logs.
    pub(crate) fn name(&self) -> &'static str {
        self.0.lock().name.unwrap_or_else(|| match LevelFilter::current().into_level() {
            None => "nothing",
            Some(Level::ERROR | Level::WARN) => "warning",
            Some(Level::INFO) => "notice",
            Some(_) => "debug",
        })
    }

    /// Checks a new value. The current one is always valid.
    pub(crate) fn parse(&self, text: &[u8]) -> Result<&'static str, SettingError> {
        let name = NAMES.into_iter().find(|name| text.eq_ignore_ascii_case(name.as_bytes()));
        let name = name.ok_or(SettingError::LogLevel)?;
        let can_change = self.0.lock().listener.is_some();
        (can_change || name == self.name()).then_some(name).ok_or(SettingError::FixedLog)
    }

    pub(crate) fn set(&self, name: &'static str) {
        let mut state = self.0.lock();
        state.name = Some(name);
        if let Some(listener) = &state.listener {
            listener(name);
        }
    }
}
