//! Replay of fallback files.

mod crashes;
mod files;
mod floats;
