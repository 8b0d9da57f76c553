//! Replays the recordings of earlier releases through the public interfaces of the crates.

mod connection;
mod controller;
mod fallback;
mod gossip;
mod handshake;
mod log;
mod map;
mod net;
mod traffic;
mod users;
mod values;
mod write_behind;

use std::fs;
use std::path::{Path, PathBuf};

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = folder.read_dir().expect("a folder").map(|it| it.expect("readable").path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Tests of private messages are next to their code, and could be deleted with it.
#[test]
fn every_transcript_has_a_test() {
    let path = |name: &str| scatterhoard_recorded::path(name);
    let folders =
        ["tests", "../tests", "../../cli", "../../client/redis", "../../node", "../../replication"];
    let files = folders.into_iter().flat_map(|folder| files_in(&path(folder)));
    let sources = files.filter(|file| file.extension().is_some_and(|it| it == "rs"));
    let code: String = sources.map(|file| fs::read_to_string(file).unwrap()).collect();
    for file in files_in(&path("")) {
        let name = file.strip_prefix(path("")).unwrap().to_str().unwrap();
        let is_transcript = name.ends_with(".txt") && name.split('/').count() == 2;
        assert!(!is_transcript || code.contains(name), "no test opens {name}");
    }
}
