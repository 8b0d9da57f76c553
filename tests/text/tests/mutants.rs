//! Checks that the mutation patches in `tests/mutants` still apply to the source. `scripts/mutants` checks
//! that the simulation detects them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The guarantees to users that a mutant may break.
const GUARANTEES: [&str; 5] =
    ["durability", "consistency", "clear outcomes", "no split brain", "availability"];

#[test]
fn all_mutants_apply_to_the_source_together() {
    let copy = tempfile::tempdir().expect("a temporary directory");
    for file in patches().iter().flat_map(|patch| changed_files(patch)) {
        let path = copy.path().join(&file);
        fs::create_dir_all(path.parent().expect("a file is in a folder")).unwrap();
        // git reports a missing file below, with the name of its mutant.
        let _missing = fs::copy(root().join(file), path);
    }
    let mut failed = Vec::new();
    for patch in patches() {
        // If the copy is inside a repository, git must not resolve the paths relative to that one.
        let applied = Command::new("git")
            .arg("apply")
            .arg(&patch)
            .current_dir(&copy)
            .env("GIT_CEILING_DIRECTORIES", copy.path().parent().expect("it is not the root"))
            .output()
            .expect("git is installed");
        if !applied.status.success() {
            failed.push(format!("{}: {}", name(&patch), String::from_utf8_lossy(&applied.stderr)));
        }
    }
    assert!(
        failed.is_empty(),
        "these mutants do not fit the source or each other; create each again, with the bug that it \
         describes, and with less context next to another mutant:\n{}",
        failed.join("\n")
    );
}

#[test]
fn every_mutant_is_enabled_by_its_name() {
    for patch in patches() {
        let (name, text) = (name(&patch), fs::read_to_string(&patch).expect("a patch is text"));
        let is_gate = |line: &str| line.starts_with('+') && line.contains(&format!("\"{name}\""));
        assert!(text.lines().any(is_gate), "{name} must check `crate::is_mutant(\"{name}\")`");
    }
}

#[test]
fn every_mutant_has_a_complete_header() {
    for patch in patches() {
        let name = name(&patch);
        let text = fs::read_to_string(&patch).expect("a patch is text");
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
        for file in changed_files(&patch) {
            let of_the_product =
                ["ring/", "protocol/", "cluster/", "replication/", "node/", "client/"];
            let is_source = of_the_product.iter().any(|folder| file.starts_with(folder));
            assert!(is_source && file.ends_with(".rs"), "{}: {file}", name(&patch));
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the tests lie in the workspace")
}

fn patches() -> Vec<PathBuf> {
    let folder = fs::read_dir(root().join("tests/mutants")).expect("there are mutants");
    let mut patches: Vec<_> = folder
        .map(|entry| entry.expect("the corpus directory is readable").path())
        .filter(|path| path.extension().is_some_and(|it| it == "patch"))
        .collect();
    patches.sort();
    assert!(patches.len() > 10, "there are mutants");
    patches
}

fn changed_files(patch: &Path) -> Vec<String> {
    let text = fs::read_to_string(patch).expect("a patch is text");
    text.lines().filter_map(|line| line.strip_prefix("+++ b/")).map(str::to_owned).collect()
}

fn name(patch: &Path) -> String {
    patch.file_stem().expect("a patch has a name").to_string_lossy().into_owned()
}
