//! Reads the recordings of earlier releases, which are in the folders of this crate. `README.md` has their rules.

mod messages;
mod notation;
mod transcript;
mod variants;

use std::path::{Path, PathBuf};

pub use notation::{Pattern, from_hex, to_hex};
pub use transcript::{Block, Transcript};
pub use variants::Variants;

/// The path of a recording, such as `5078941/values.txt`.
#[must_use]
pub fn path(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// The files with this name, of all releases.
#[must_use]
pub fn of_all_releases(name: &str) -> Vec<Transcript> {
    let folders = path("").read_dir().expect("the crate exists");
    let files = folders.map(|folder| folder.expect("readable").path().join(name));
    files.filter(|file| file.exists()).map(Transcript::open).collect()
}

/// The kinds of the requests in the files with this name, of all releases.
#[must_use]
pub fn kinds_in(name: &str) -> Vec<u8> {
    let mut files = of_all_releases(name);
    let blocks = files.iter_mut().flat_map(Transcript::blocks);
    blocks.filter_map(|block| block.get("kind").map(from_hex)).flatten().collect()
}
