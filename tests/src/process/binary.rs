//! Paths of the project's binaries, which are built on demand.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The node binary: the path in `HOARD_BIN`, or else the binary next to the running test. The latter is built
/// first, so that no test runs an outdated binary.
///
/// # Panics
/// If it cannot be built.
pub fn hoard_path() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| given_or_built("HOARD_BIN", "hoard"))
}

/// The fault injection program: the path in `HOARD_CHAOS_BIN`, or else it is built.
///
/// # Panics
/// If it cannot be built.
pub fn hoard_chaos_path() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| given_or_built("HOARD_CHAOS_BIN", "hoard-chaos"))
}

/// The program that writes pending operations to a database: the path in `HOARD_WRITER_BIN`, or else it is built.
///
/// # Panics
/// If it cannot be built.
pub fn hoard_writer_path() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| given_or_built("HOARD_WRITER_BIN", "hoard-writer"))
}

/// A program of an earlier release, built from the git history by `scripts/release-binary`.
///
/// # Panics
/// If it cannot be built.
#[must_use]
pub fn release_path(commit: &str, program: &str) -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/release-binary");
    let output = Command::new(script).args([commit, program]).output().expect("the script runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(String::from_utf8_lossy(&output.stdout).trim_end())
}

fn given_or_built(variable: &str, name: &str) -> PathBuf {
    env::var_os(variable).map_or_else(|| build(name), PathBuf::from)
}

/// Builds a program with the same options as the workspace's tests, so that most of it is already compiled.
/// It then contains the simulation hooks, which are inactive.
fn build(name: &str) -> PathBuf {
    let running = env::current_exe().expect("a running program has a path");
    let profile_dir = running
        .ancestors()
        .skip(1)
        .find(|dir| !dir.ends_with("deps"))
        .expect("an executable is in a directory");
    let target_dir =
        profile_dir.parent().expect("the profile directory is in the target directory");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "--workspace", "--bin", name])
        // With any test, dependencies get the same features as for all tests. Otherwise the server is compiled again.
        .args(["--test", "module_dependencies", "--target-dir"])
        .arg(target_dir)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    if profile_dir.ends_with("release") {
        cargo.arg("--release");
    }
    let status = cargo.status().expect("cargo runs");
    assert!(status.success(), "cannot build `{name}`");
    profile_dir.join(name)
}
