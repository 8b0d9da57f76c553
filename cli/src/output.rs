//! Output for terminals: safe text, short numbers, and progress.

pub(crate) mod numbers;
pub(crate) mod progress;
pub(crate) mod terminal;
