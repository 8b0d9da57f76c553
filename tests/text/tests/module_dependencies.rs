//! The modules of the server depend on each other in one direction only (ARCHITECTURE.md, "Modules of the
//! server"). To print the dependencies:
//! `cargo test --test module_dependencies -- --nocapture`

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// From the highest layer to the lowest. A module may use those after it.
const LAYERS: [&str; 21] = [
    "node",
    "server",
    "admin",
    "control",
    "invalidation",
    "partition",
    "pubsub",
    "peer",
    "shared",
    // Single files that any layer may use.
    "storage",
    "tls",
    "users",
    "bind",
    "start_error",
    "stats",
    "config",
    "runtime_config",
    "clock",
    "rng",
    "origin",
    "outcome",
];

/// The same for the folders of `server`. Its other modules are below them; only `context` has the state of all.
const SERVER_LAYERS: [&str; 5] = ["connection", "commands", "dispatch", "forward", "execute"];

/// The same for `control`. Each folder has its state in the field with its name.
const CONTROL_LAYERS: [&str; 9] = [
    "maintenance",
    "admission",
    "controller",
    "recovery",
    "settings",
    "map",
    "observation",
    "discovery",
    "messages",
];

#[test]
fn folders_of_the_server_depend_in_one_direction() {
    assert_order("server", &SERVER_LAYERS, &["crate::server::"]);
}

#[test]
fn folders_of_the_control_plane_depend_in_one_direction() {
    assert_order("control", &CONTROL_LAYERS, &["crate::control::", "core."]);
}

/// Checks the names that the modules of a folder have after these prefixes, or in relative paths.
fn assert_order(folder: &str, layers: &[&str], prefixes: &[&str]) {
    let place = |module: &str| layers.iter().take_while(|&&layer| layer != module).count();
    let (mut errors, mut imports_count) = (Vec::new(), 0);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/src").join(folder);
    for entry in fs::read_dir(source).expect("the sources exist") {
        let (path, mut used) = (entry.expect("readable").path(), BTreeSet::new());
        let module = path.file_stem().expect("a name").to_string_lossy().into_owned();
        if module == "context" || module == "recorded" {
            continue;
        }
        let parent = if path.is_file() { "super::" } else { "super::super::" };
        for prefix in prefixes.iter().chain([&parent]) {
            add_dependencies(&path, prefix, &mut used);
        }
        imports_count += used.len();
        let upwards = used.iter().filter(|used| place(used) < place(&module));
        errors.extend(upwards.map(|used| format!("{module} must not use {used}")));
    }
    assert!(imports_count > 0 && errors.is_empty(), "{errors:#?}");
}

#[test]
fn modules_depend_in_one_direction() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/src");
    let mut dependencies = BTreeMap::<String, BTreeSet<String>>::new();
    for entry in fs::read_dir(&source).expect("the sources exist") {
        let path = entry.expect("readable").path();
        let module = path.file_stem().expect("a name").to_string_lossy().into_owned();
        if module != "lib" {
            add_dependencies(&path, "crate::", dependencies.entry(module).or_default());
        }
    }
    let place = |module: &str| {
        let place = LAYERS.iter().position(|layer| *layer == module);
        place.unwrap_or_else(|| panic!("{module} has no place in LAYERS"))
    };
    let mut errors = Vec::new();
    for module in LAYERS {
        let Some(used) = dependencies.get(module) else { continue };
        let used: Vec<_> = used.iter().map(String::as_str).filter(|&it| it != module).collect();
        println!("{module} -> {}", used.join(", "));
        let upwards = used.iter().filter(|used| place(used) < place(module));
        errors.extend(upwards.map(|used| format!("{module} must not use {used}")));
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

/// Adds the modules that a file, or the files of a folder, name after this prefix outside of tests.
fn add_dependencies(path: &Path, prefix: &str, used: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("readable") {
            add_dependencies(&entry.expect("readable").path(), prefix, used);
        }
        return;
    }
    if path.file_name().is_some_and(|name| name == "tests.rs") {
        return;
    }
    let text = fs::read_to_string(path).expect("a source file is text");
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    // A chain of fields may span several lines.
    for line in Vec::from_iter(lines).join("\n").replace("\n.", ".").lines() {
        for after in line.split(prefix).skip(1) {
            let end = after.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
            let name = &after[..end.unwrap_or(after.len())];
            assert!(!name.is_empty(), "grouped imports hide modules: {line}");
            used.insert(name.to_owned());
        }
    }
}
