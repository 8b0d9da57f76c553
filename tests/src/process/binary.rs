//! Paths of the project's binaries, which are built on demand.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

/// Beginnings of the variables with which cargo describes a package to its tests.
const PACKAGE_VARIABLES: [&str; 2] = ["CARGO_MANIFEST_", "CARGO_PKG_"];

/// The node binary: the path in `HOARD_BIN`, or else it is built, so that no test runs an outdated binary.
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
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "--workspace", "--bin", name])
        .args((!cfg!(debug_assertions)).then_some("--release"))
        .arg("--message-format=json-render-diagnostics")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .stderr(Stdio::inherit());
    // Cargo has set these for the test. The build script of ring watches them, so it would be built again, with the server.
    for (variable, _) in env::vars_os() {
        if variable.to_str().is_some_and(|it| PACKAGE_VARIABLES.iter().any(|p| it.starts_with(p))) {
            cargo.env_remove(variable);
        }
    }
    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "cannot build `{name}`");
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut messages = messages.map(|message| message.expect("cargo prints JSON"));
    let path = messages.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    path.expect("cargo names the program that it has built")
}
