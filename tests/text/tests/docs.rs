//! Compares the documentation with the repository: its links, the constants and files that it names, and the
//! flags of `hoard node`. It reads the Markdown files in the root folder and in `docs/`.
#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// Constants of other projects that a page names.
const FOREIGN_CONSTANTS: &[&str] = &[
    "ATOMIC_REQUESTS",
    "FAILOVER_DISTRIBUTE_SLAVES",
    "LAST_INSERT_ID",
    "PROMETHEUS_MULTIPROC_DIR",
];

/// The parts of a Markdown page that are checked. Code blocks are not among them.
#[derive(Default)]
struct Page {
    anchors: BTreeSet<String>,
    /// Targets of links and images.
    links: Vec<String>,
    /// Texts between backticks.
    code_spans: Vec<String>,
}

impl Page {
    fn read(path: &Path) -> Self {
        Self::parse(&fs::read_to_string(path).unwrap())
    }

    fn parse(markdown: &str) -> Self {
        let mut page = Self::default();
        let mut text = String::new();
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::Text(part) => text.push_str(&part),
                Event::Code(code) => {
                    text.push_str(&code);
                    page.code_spans.push(code.into_string());
                }
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                _ => {}
            }
        }
        page
    }

    /// Follows GitHub: lower case, hyphens for spaces, no punctuation, and a number for a repeated heading.
    fn add_anchor(&mut self, heading: &str) {
        let mut base = heading.to_lowercase().replace(' ', "-");
        base.retain(|it| it.is_alphanumeric() || matches!(it, '-' | '_'));
        let mut anchor = base.clone();
        let mut repetitions = 0;
        while !self.anchors.insert(anchor) {
            repetitions += 1;
            anchor = format!("{base}-{repetitions}");
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the paths of the project's files, relative to the root. A source archive has no git to list them.
fn files() -> Vec<String> {
    let mut files = Vec::new();
    let mut folders = vec![PathBuf::from(root())];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_generated = matches!(name.as_str(), "target" | "node_modules" | "corpus");
            if name.starts_with('.') || is_generated {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                folders.push(path);
            } else {
                files.push(path.strip_prefix(root()).unwrap().to_string_lossy().into_owned());
            }
        }
    }
    files
}

fn pages() -> BTreeMap<String, Page> {
    let is_page =
        |it: &String| it.ends_with(".md") && (it.starts_with("docs/") || !it.contains('/'));
    let paths = files().into_iter().filter(is_page);
    let pages: BTreeMap<_, _> =
        paths.map(|it| (it.clone(), Page::read(&root().join(it)))).collect();
    assert!(pages.contains_key("README.md") && pages.contains_key("docs/monitoring/metrics.md"));
    pages
}

/// Returns the path and the text of each text file that is no page, except this one.
fn sources() -> Vec<(String, String)> {
    let paths = files().into_iter().filter(|it| !it.ends_with(".md") && it != file!());
    paths.filter_map(|it| Some((it.clone(), fs::read_to_string(root().join(it)).ok()?))).collect()
}

/// Splits a text into runs of ASCII letters, digits and these characters.
fn words<'a>(text: &'a str, inner: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(move |it: char| !it.is_ascii_alphanumeric() && !inner.contains(it))
}

/// Returns true for words such as `MEMBERS_MAX`. Without an underscore, they look like Redis commands.
fn is_constant(word: &str) -> bool {
    word.starts_with(|it: char| it.is_ascii_uppercase())
        && word.contains('_')
        && !word.ends_with('_')
        && !word.contains(|it: char| it.is_ascii_lowercase())
}

#[track_caller]
fn assert_no_problems(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let mut problems = Vec::new();
    for (path, page) in pages() {
        let file = root().join(&path);
        for link in page.links.iter().filter(|it| !it.contains("://")) {
            let (name, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if name.is_empty() { file.clone() } else { file.with_file_name(name) };
            if !target.exists() {
                problems.push(format!("{path}: {link}: no such file"));
            } else if !anchor.is_empty() && !Page::read(&target).anchors.contains(anchor) {
                problems.push(format!("{path}: {link}: no such heading"));
            }
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn the_index_links_to_each_page() {
    let pages = pages();
    let links = &pages["docs/README.md"].links;
    let names = pages.keys().filter_map(|path| path.strip_prefix("docs/"));
    let missing = names.filter(|name| *name != "README.md" && !links.iter().any(|it| it == name));
    let problems = missing.map(|name| format!("docs/README.md has no link to {name}"));
    assert_no_problems(&Vec::from_iter(problems));
}

#[test]
fn constants_and_variables_in_pages_exist_in_the_code() {
    let sources = sources();
    let lines = sources.iter().flat_map(|(_, text)| text.lines());
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    // The variables of a node are derived from its flags.
    let help = node_help();
    let known: BTreeSet<_> = code.chain(help.lines()).flat_map(|line| words(line, "_")).collect();
    let mut problems = Vec::new();
    for (path, page) in pages() {
        let words = page.code_spans.iter().flat_map(|span| words(span, "_"));
        for name in words.filter(|it| is_constant(it)) {
            // The command table has `EVAL_RO` in lower case.
            let is_command = name.ends_with("_RO") && known.contains(name.to_lowercase().as_str());
            if !known.contains(name) && !is_command && !FOREIGN_CONSTANTS.contains(&name) {
                problems.push(format!("{path}: {name} is not in the code"));
            }
        }
    }
    assert_no_problems(&problems);
}

/// A page may leave out the first folders of a path.
#[test]
fn rust_files_in_pages_exist() {
    let files = files();
    let mut problems = Vec::new();
    for (path, page) in pages() {
        let words = page.code_spans.iter().flat_map(|span| words(span, "_-./"));
        for name in words.filter(|it| it.ends_with(".rs") && *it != ".rs") {
            if !files.iter().any(|file| Path::new(file).ends_with(name)) {
                problems.push(format!("{path}: {name}: no such file"));
            }
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn pages_that_the_code_names_exist() {
    let mut problems = Vec::new();
    for (path, text) in sources() {
        let words = words(&text, "_-./").map(|it| it.trim_matches(['.', '/']));
        for name in words.filter(|it| it.starts_with("docs/") && it.ends_with(".md")) {
            if !root().join(name).exists() {
                problems.push(format!("{path}: {name}: no such page"));
            }
        }
    }
    assert_no_problems(&problems);
}

/// The page with `hoard node --help`. `scripts/reference --check` compares it with the binary.
fn node_help() -> String {
    fs::read_to_string(root().join("docs/reference/node-flags.md")).unwrap()
}

/// Returns the flags in `hoard node --help`.
fn flags_in_help() -> BTreeSet<String> {
    let help = node_help();
    let flags = help.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    flags.filter(|flag| flag.starts_with("--")).map(str::to_owned).collect()
}

#[test]
fn the_configuration_page_names_the_flags_of_the_help() {
    let mut help = flags_in_help();
    assert!(help.contains("--replicas"), "{help:?}");
    let page = fs::read_to_string(root().join("docs/reference/configuration.md")).unwrap();
    let (_, section) = page.split_once("\n## Flags\n").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    let index = Page::parse(section);
    let mut problems = Vec::new();
    for flag in index.code_spans.iter().filter(|it| it.starts_with("--")) {
        if !help.remove(flag.as_str()) {
            problems.push(format!("{flag} is not in the help, or is listed twice"));
        }
    }
    problems.extend(help.iter().map(|flag| format!("{flag} is not listed")));
    assert_no_problems(&problems);
}

#[test]
fn headings_get_the_anchors_of_github() {
    let page = Page::parse(
        "# Web page and `hoard top`\n## Costs\n```sh\n# comment\n```\n## Costs\n## A, B?",
    );
    assert_eq!(Vec::from_iter(page.anchors), ["a-b", "costs", "costs-1", "web-page-and-hoard-top"]);
}
