//! Warnings about variables that look like settings of a node, but are none. They never show a value, which may be a password.

use std::collections::BTreeSet;
use std::env;

use clap::{Command, CommandFactory as _};

use crate::args::Cli;

const PREFIX: &str = "HOARD_";

/// The names of settings in other servers, without underscores, which are unlike ours.
const SYNONYMS: [(&str, &str); 7] = [
    ("HOARDAPPENDONLY", "HOARD_FSYNC"),
    ("HOARDBIND", "HOARD_LISTEN"),
    ("HOARDDIR", "HOARD_DATA_DIR"),
    ("HOARDHOST", "HOARD_LISTEN"),
    ("HOARDLOGLEVEL", "HOARD_LOG"),
    ("HOARDPASSWORD", "HOARD_REQUIREPASS"),
    ("HOARDPORT", "HOARD_LISTEN"),
];

/// One warning for each such variable of this process.
pub(crate) fn warnings() -> Vec<String> {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    warnings_about(env::vars_os().map(|(name, value)| (text(name), text(value))))
}

fn warnings_about(variables: impl Iterator<Item = (String, String)>) -> Vec<String> {
    let cli = Cli::command();
    let known = variables_of(&cli);
    let settings = variables_of(cli.find_subcommand("node").expect("a subcommand"));
    let unknown = variables.filter(|(name, value)| {
        name.to_ascii_uppercase().starts_with(PREFIX)
            && !value.is_empty()
            && !known.contains(name)
            && !is_for_others(name, value)
    });
    let warning = |(name, _): (String, _)| {
        format!(
            "the variable {name} is no setting, and is ignored; the nearest is {}",
            nearest(&name, &settings)
        )
    };
    unknown.map(warning).collect()
}

/// The variables of a command and of its subcommands.
fn variables_of(command: &Command) -> BTreeSet<String> {
    let own = command.get_arguments().filter_map(|it| Some(it.get_env()?.to_str()?.to_owned()));
    own.chain(command.get_subcommands().flat_map(variables_of)).collect()
}

/// Returns true for the variables of `hoard-writer` and of the chart, and for those that Kubernetes sets for each Service whose
/// name begins with `hoard`.
fn is_for_others(name: &str, value: &str) -> bool {
    let is_of_port = |(at, word): (usize, &str)| {
        name[at + word.len()..].starts_with(|it: char| it.is_ascii_digit())
    };
    name.starts_with("HOARD_WRITER_")
        || name == "HOARD_POD_NAMESPACE"
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.match_indices("_PORT_").any(is_of_port)
        || name.ends_with("_PORT") && value.contains("://")
}

fn nearest<'a>(name: &str, settings: &'a BTreeSet<String>) -> &'a str {
    let letters = |name: &str| name.to_ascii_uppercase().replace(['_', '-'], "");
    let wanted = letters(name);
    if let Some((_, setting)) = SYNONYMS.iter().find(|it| it.0 == wanted) {
        return setting;
    }
    let similarity =
        |setting: &&String| strsim::normalized_damerau_levenshtein(&wanted, &letters(setting));
    settings
        .iter()
        .max_by(|one, other| similarity(one).total_cmp(&similarity(other)))
        .expect("a node has settings")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_about(variable: &str) -> Option<String> {
        let (name, value) = variable.split_once('=').unwrap();
        warnings_about([(name.to_owned(), value.to_owned())].into_iter()).pop()
    }

    #[test]
    fn a_misspelt_variable_is_named_with_the_nearest_one_and_without_its_value() {
        for (name, nearest) in [
            ("HOARD_DATADIR", "HOARD_DATA_DIR"),
            ("HOARD_MAX_MEMORY", "HOARD_MAXMEMORY"),
            ("HOARD_MAXCLIENTS", "HOARD_MAX_CLIENTS"),
            ("HOARD_REQUIRE_PASS", "HOARD_REQUIREPASS"),
            ("HOARD_PASSWORD", "HOARD_REQUIREPASS"),
            ("HOARD_PORT", "HOARD_LISTEN"),
            ("HOARD_REPLICA", "HOARD_REPLICAS"),
            ("hoard_data-dir", "HOARD_DATA_DIR"),
        ] {
            let warning = warning_about(&format!("{name}=hunter2")).unwrap();
            assert!(warning.contains(name) && warning.ends_with(nearest), "{warning}");
            assert!(!warning.contains("hunter2"), "{warning}");
        }
    }

    #[test]
    fn settings_and_the_variables_of_other_programs_get_no_warning() {
        for variable in [
            "HOARD_MAXMEMORY=1gb",
            "HOARD_CONFIG=a.toml",
            "HOARD_CACERT=ca.pem",
            "HOARD_DATADIR=",
            "HOARDING=yes",
            "HOARD_WRITER_DATABASE=postgres://db",
            "HOARD_SERVICE_HOST=10.0.0.1",
            "HOARD_SERVICE_PORT=6379",
            "HOARD_SERVICE_PORT_ANY_KEY=7379",
            "HOARD_PORT=tcp://10.0.0.1:6379",
            "HOARD_PORT_6379_TCP=tcp://10.0.0.1:6379",
            "HOARD_CACHE_PORT_16379_UDP_PROTO=udp",
            "HOARD_CACHE_PORT=tcp://10.0.0.1:6379",
        ] {
            assert_eq!(warning_about(variable), None);
        }
    }
}
