//! Keeps the lists of commands in `docs/use/commands.md` in agreement with the command table.

use std::collections::BTreeSet;

use scatterhoard_command::{CommandError, commands, parse};
use scatterhoard_resp::Args;
use scatterhoard_store::UnixMillis;

const PAGE: &str = include_str!("../../../../docs/use/commands.md");

/// The cells of each row in the table of a section, without its header.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).expect(heading);
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    rows.skip(1).map(|row| row.split(" | ").collect()).collect()
}

/// The names in a cell, spelled as in the command table: `ACL LOG` is `acl|log`.
fn names(cell: &str) -> impl Iterator<Item = String> {
    cell.split('`').skip(1).step_by(2).map(|name| name.to_lowercase().replace(' ', "|"))
}

fn listed(heading: &str, column: usize) -> Vec<String> {
    rows(heading).into_iter().flat_map(|row| names(row[column])).collect()
}

fn names_of_redis() -> BTreeSet<&'static str> {
    let lines = include_str!("redis-7.2.11-names.txt").lines();
    lines.filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).collect()
}

fn names_in_table() -> BTreeSet<&'static str> {
    let specs = commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    specs.map(|spec| spec.name).collect()
}

#[test]
fn each_command_in_the_table_is_listed_once() {
    let mut shared = listed("Supported", 1);
    shared.extend(listed("Commands with differences", 0));
    shared.extend(listed("Commands that always fail", 0));
    let mut later = listed("Later commands", 0);
    shared.sort_unstable();
    later.sort_unstable();
    let redis = names_of_redis();
    let is_listed = |name: &&str| !name.contains(['|', '.']);
    let (expected_shared, expected_later): (Vec<_>, Vec<_>) =
        names_in_table().into_iter().filter(is_listed).partition(|name| redis.contains(name));
    assert_eq!(shared, expected_shared);
    assert_eq!(later, expected_later);
}

#[test]
fn each_other_command_of_redis_is_listed_as_rejected() {
    let mut rejected = listed("Rejected", 0);
    rejected.sort_unstable();
    assert_eq!(rejected, Vec::from_iter(&names_of_redis() - &names_in_table()));
}

#[test]
fn rejected_commands_name_the_listed_alternative() {
    for row in rows("Rejected") {
        let alternative = row[1].trim_matches('`');
        assert!(!alternative.is_empty(), "{row:?}");
        for name in names(row[0]) {
            let words: Vec<_> = name.split('|').map(|word| word.as_bytes().to_vec()).collect();
            let error = parse(Args::from(&words), UnixMillis::default()).expect_err(&name);
            assert!(matches!(error, CommandError::Unsupported(_)), "{name}: {error}");
            assert!(error.to_string().contains(alternative), "{name}: {error}");
        }
    }
}
