//! Reads the recordings of earlier releases, which are in the folders of this crate. `README.md` has their rules.

mod notation;
mod transcript;

use std::path::{Path, PathBuf};

pub use notation::{Pattern, from_hex, to_hex};
pub use transcript::{Block, Transcript};

/// The path of a recording, such as `5078941/values.txt`.
#[must_use]
pub fn path(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}
