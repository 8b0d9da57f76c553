//! Finds the files that `--from` stands for.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use scatterhoard_import::parse_manifest;
use scatterhoard_url::Url;

use crate::data::transfer::report::warn;

const MANIFEST_EXTENSION: &str = "manifest";
/// Thousands of lines. A server has a few.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// A file that stays readable if its server replaces it.
pub(super) struct OpenFile {
    pub(super) path: PathBuf,
    pub(super) file: File,
    /// `None` for a pipe, which can be read only once.
    pub(super) bytes: Option<u64>,
}

/// Returns true if the value of `--from` is a path. A host or a port keeps its meaning although a folder has its name. A
/// mistyped URL is no path, because errors repeat a path, and a URL may contain a password.
pub(in crate::data::transfer) fn names_file(text: &str) -> bool {
    let path = Path::new(text);
    if text.starts_with(['/', '.']) && !text.starts_with("//") || text == "-" {
        return true;
    }
    let is_plain = !text.is_empty() && !text.contains([':', '@', '?']);
    match text.parse::<Url>() {
        Ok(_) if !is_plain || text.parse::<u16>().is_ok() => false,
        Ok(_) => {
            ["rdb", "aof", MANIFEST_EXTENSION].iter().any(|it| has_extension(path, it))
                || path.is_file()
                || manifests_in(path).is_ok_and(|found| !found.is_empty())
        }
        Err(_) => path.exists() || is_plain && text.contains(['/', '.']),
    }
}

/// Opens a file, or those of a manifest or its folder. Returns at least one, in the order of their replay.
pub(super) fn open(path: &Path) -> anyhow::Result<Vec<OpenFile>> {
    if path.is_dir() {
        let folder = path.display();
        return match &manifests_in(path).with_context(|| format!("cannot read {folder}"))?[..] {
            [manifest] => open_listed(manifest),
            [] => bail!(
                "{folder} has no file *.manifest: name an RDB file, or the folder with the append-only \
                 files (appendonlydir); for a folder of `hoard backup`, use `hoard restore`"
            ),
            _ => bail!("{folder} has several manifests: name one of them"),
        };
    }
    if has_extension(path, MANIFEST_EXTENSION) {
        return open_listed(path);
    }
    let file = open_file(if path == "-" { Path::new("/dev/stdin") } else { path })?;
    if ["base", "incr"].iter().any(|it| has_extension(&path.with_extension(""), it)) {
        warn("this is only one of a server's append-only files; to import all, name their folder");
    }
    Ok(vec![file])
}

fn open_listed(manifest: &Path) -> anyhow::Result<Vec<OpenFile>> {
    let (name, mut text) = (manifest.display(), Vec::new());
    let read = open_file(manifest)?.file.take(MANIFEST_BYTES_MAX).read_to_end(&mut text);
    let bytes = read.with_context(|| format!("cannot read {name}"))? as u64;
    ensure!(bytes < MANIFEST_BYTES_MAX, "{name} is too large for a manifest");
    let names = parse_manifest(&text).with_context(|| name.to_string())?;
    let files = names.iter().map(|it| open_file(&manifest.with_file_name(OsStr::from_bytes(it))));
    files
        .collect::<anyhow::Result<_>>()
        .with_context(|| format!("all files that {name} lists are needed"))
}

fn open_file(path: &Path) -> anyhow::Result<OpenFile> {
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
    let (metadata, file) = opened.with_context(|| format!("cannot open {}", path.display()))?;
    Ok(OpenFile {
        path: path.to_owned(),
        file,
        bytes: metadata.is_file().then_some(metadata.len()),
    })
}

/// Without the one that a server is writing, and without hidden files.
fn manifests_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let is_ignored = ["temp-", "."].iter().any(|it| name.as_bytes().starts_with(it.as_bytes()));
        paths.extend(
            Some(folder.join(name))
                .filter(|it| !is_ignored && has_extension(it, MANIFEST_EXTENSION)),
        );
    }
    Ok(paths)
}

pub(super) fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

#[cfg(test)]
mod tests {
    use super::names_file;

    #[test]
    fn paths_are_distinguished_from_servers_and_mistyped_urls() {
        for path in ["dump.rdb", "a.aof", "./6379", "/a:b/c", "backups/monday", "-", "Cargo.toml"] {
            assert!(names_file(path), "{path}");
        }
        for url in [
            "6379",
            "99999",
            "src",
            "old.example/1",
            "a.rdb:6379",
            "redis://a.rdb",
            "user:secret@old/x",
            "",
        ] {
            assert!(!names_file(url), "{url}");
        }
    }
}
