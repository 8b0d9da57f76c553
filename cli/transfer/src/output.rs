//! Output for terminals: safe text, short numbers, and progress.

pub mod numbers;
pub mod progress;
pub mod terminal;
