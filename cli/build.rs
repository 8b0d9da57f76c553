//! Passes the commit of the sources to `hoard version`: from the variable `HOARD_COMMIT`, or else from git.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=HOARD_COMMIT");
    for name in ["HEAD", "logs/HEAD"] {
        // cargo would run this script in every build for a file that does not exist.
        let path = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists());
        if let Some(path) = path {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let given = env::var("HOARD_COMMIT").ok().filter(|commit| !commit.is_empty());
    // A copy of the sources may lie inside of another repository.
    let from_git = || {
        git(&["ls-files", "--error-unmatch", "build.rs"])?;
        git(&["rev-parse", "--short=7", "HEAD"])
    };
    let commit = given.or_else(from_git).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=HOARD_COMMIT={commit}");
}

/// The output of a git command, if it succeeds.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
