//! Every name that the last release documents still exists: subcommands, flags, variables, keys of the configuration file, routes,
//! JSON fields, metrics, fields of `INFO`, parameters of `CONFIG`, and features of the libraries.
//!
//! `released_names.txt` lists them. New names need no line. At a release, record its names:
//! `RECORD_NAMES=1 HOARD_BIN=$(scripts/release-binary COMMIT) cargo test --workspace --test process released_names`.
//! The names of the libraries and of `hoard-writer` come from the working tree.

mod served;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{hoard_path, hoard_writer_path};
use serde_json::Value;

const LIST: &str = "tests/tests/process/released_names.txt";

/// Lines of the list. Each starts with the kind of the name.
type Names = BTreeSet<String>;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn is_recording() -> bool {
    std::env::var_os("RECORD_NAMES").is_some()
}

#[test]
fn every_released_name_still_exists() {
    let list = repository().join(LIST);
    let text = fs::read_to_string(&list).expect("the list exists");
    let (header, names) = text.split_once("\n\n").expect("an empty line ends the header");
    let released: Names = names.lines().map(str::to_owned).collect();

    let mut current = Names::new();
    add_command_lines(&mut current);
    add_configuration_keys(&mut current);
    add_features(&mut current);
    add_names_in_sources(&released, &mut current);
    served::add_names(&released, &mut current);

    let missing: Vec<_> = released.difference(&current).collect();
    assert!(
        missing.is_empty(),
        "the last release documents these names. Keep them, unless users gain from the change: then delete their \
         lines, and add an upgrade step to the changelog. {missing:#?}"
    );
    if is_recording() {
        let lines: Vec<_> = current.into_iter().collect();
        fs::write(list, format!("{header}\n\n{}\n", lines.join("\n"))).expect("writable");
    }
}

/// The names of one kind, without the kind.
fn of_kind<'a>(names: &'a Names, kind: &'a str) -> impl Iterator<Item = &'a str> {
    names.iter().filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(' '))
}

/// Runs a command, such as `hoard node`, with `--help`.
fn help(command: &str) -> String {
    let mut words = command.split(' ');
    let program = match words.next() {
        Some("hoard-writer") => hoard_writer_path(),
        _ => hoard_path(),
    };
    run(program, words.chain(["--help"])).expect_success()
}

/// Adds the names in the help of all programs.
fn add_command_lines(names: &mut Names) {
    let mut commands = Vec::from(["hoard", "hoard-writer"].map(str::to_owned));
    while let Some(command) = commands.pop() {
        let text = help(&command);
        names.insert(format!("command {command}"));
        let subcommands =
            text.split("\n\n").filter(|it| it.starts_with("Commands")).flat_map(str::lines);
        let subcommands = subcommands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let subcommands = subcommands.filter(|name| !["", "help"].contains(name));
        commands.extend(subcommands.map(|name| format!("{command} {name}")));

        // A description can start with a flag, too, but it is indented further.
        let options = text.lines().filter(|it| it.starts_with("  -") || it.starts_with("      --"));
        for line in options {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            names.extend(flags.map(|it| format!("flag {command} {}", it.trim_end_matches(','))));
        }
        let variables = text.split("[env:").skip(1);
        let variables = variables.filter_map(|it| it.trim_start().split(['=', ']']).next());
        names.extend(variables.map(|name| format!("variable {command} {name}")));
    }
}

/// Adds the keys that the configuration file accepts, among the flags of `hoard node`.
fn add_configuration_keys(names: &mut Names) {
    let file = tempfile::NamedTempFile::new().expect("writable");
    let is_known = |key: &&str| {
        // The second key is an error in any case, so no node is started.
        fs::write(&file, format!("{key} = {{}}\nzz = 1\n")).expect("writable");
        let args = ["node".as_ref(), "--config".as_ref(), file.path().as_os_str()];
        !run(hoard_path(), args).stderr.contains(&format!("unknown key `{key}`"))
    };
    assert!(!is_known(&"no-such-key"));
    let flags = of_kind(names, "flag hoard node").filter_map(|flag| flag.strip_prefix("--"));
    let lines: Vec<_> = flags.filter(is_known).map(|key| format!("key {key}")).collect();
    names.extend(lines);
}

/// Adds the features of the libraries, and the features that each of them enables directly.
fn add_features(names: &mut Names) {
    let manifest = repository().join("Cargo.toml");
    let args = ["metadata", "--no-deps", "--offline", "--format-version=1", "--manifest-path"];
    let args = args.into_iter().chain(manifest.to_str());
    let metadata = run(env!("CARGO"), args).expect_success();
    let metadata: Value = serde_json::from_str(&metadata).expect("JSON");
    for package in metadata["packages"].as_array().expect("an array") {
        let name = package["name"].as_str().expect("a text");
        if !name.starts_with("scatterhoard-client") && name != "scatterhoard-writes" {
            continue;
        }
        let features = package["features"].as_object().expect("an object");
        for (feature, enabled) in features {
            names.insert(format!("feature {name} {feature}"));
            let enabled = enabled.as_array().into_iter().flatten().filter_map(Value::as_str);
            let enabled = enabled.filter(|other| features.contains_key(*other));
            names.extend(enabled.map(|other| format!("feature {name} {feature} enables {other}")));
        }
    }
}

/// Adds the released names that no process shows on demand, if their directory has them as string literals. The
/// names of `node/src/admin` may also be fields of its responses, which the generated OpenAPI document lists.
fn add_names_in_sources(released: &Names, names: &mut Names) {
    for line in of_kind(released, "source") {
        let (dir, name) = line.split_once(' ').expect("a directory and a name");
        let document = (dir == "node/src/admin").then_some("protocol/api/openapi.json");
        let paths: Vec<_> =
            [dir].into_iter().chain(document).map(|it| repository().join(it)).collect();
        let literal = format!("\"{name}\"");
        let options = ["-rqF", "--include=*.rs", "--include=openapi.json", &literal];
        let args = options.into_iter().chain(paths.iter().filter_map(|path| path.to_str()));
        if run("grep", args).status == Some(0) {
            names.insert(format!("source {line}"));
        }
    }
}
