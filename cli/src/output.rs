//! Output for terminals: safe text, tables, short numbers, and progress.

pub(crate) mod format;
pub(crate) mod progress;
pub(crate) mod terminal;

pub(crate) use scatterhoard_transfer::output::numbers;
