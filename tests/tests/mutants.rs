//! Checks that the mutation patches in `tests/mutants` still apply to the source. `scripts/mutants` checks
//! that the simulation detects them.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The guarantees to users that a mutant may break.
const GUARANTEES: [&str; 5] =
    ["durability", "consistency", "clear outcomes", "no split brain", "availability"];

#[test]
fn every_mutant_still_applies_to_the_source() {
    let mut failed = Vec::new();
    for patch in patches() {
        // If the root is inside another repository, git must not resolve the paths relative to that one.
        let check = Command::new("git")
            .args(["apply", "--check"])
            .arg(&patch)
            .current_dir(root())
            .env("GIT_CEILING_DIRECTORIES", root().parent().expect("a folder lies in another"))
            .output()
            .expect("git is installed");
        if !check.status.success() {
            failed.push(format!("{}: {}", name(&patch), String::from_utf8_lossy(&check.stderr)));
        }
    }
    assert!(
        failed.is_empty(),
        "these mutants do not fit the source any more; create each again, with the bug that it describes \
         of:\n{}",
        failed.join("\n")
    );
}

#[test]
fn every_mutant_has_a_complete_header() {
    for patch in patches() {
        let name = name(&patch);
        let text = std::fs::read_to_string(&patch).expect("a patch is text");
        let (header, _) = text.split_once("\ndiff --git ").expect("a patch has a diff");
        let field = |field: &str| {
            let line = header.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
            line.unwrap_or_else(|| panic!("{name} has no line {field}:"))
        };
        assert_eq!(field("Mutant"), name);
        assert!(GUARANTEES.contains(&field("Breaks")), "{name} breaks no promise");
        assert!(field("Bug").ends_with('.'), "{name} says what its bug is");
    }
}

#[test]
fn mutants_change_only_sources_of_the_product() {
    for patch in patches() {
        let text = std::fs::read_to_string(&patch).expect("a patch is text");
        for file in text.lines().filter_map(|line| line.strip_prefix("+++ b/")) {
            let of_the_product =
                ["ring/", "protocol/", "cluster/", "replication/", "node/", "client/"];
            let is_source = of_the_product.iter().any(|folder| file.starts_with(folder));
            assert!(is_source && file.ends_with(".rs"), "{}: {file}", name(&patch));
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests lie in the workspace")
}

fn patches() -> Vec<PathBuf> {
    let folder = std::fs::read_dir(root().join("tests/mutants")).expect("there are mutants");
    let mut patches: Vec<_> = folder
        .map(|entry| entry.expect("the corpus directory is readable").path())
        .filter(|path| path.extension().is_some_and(|it| it == "patch"))
        .collect();
    patches.sort();
    assert!(patches.len() > 10, "there are mutants");
    patches
}

fn name(patch: &Path) -> String {
    patch.file_stem().expect("a patch has a name").to_string_lossy().into_owned()
}
