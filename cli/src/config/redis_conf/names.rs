//! Names of directives in Redis 5 to 8.8 and Valkey 9.1: aliases, those without meaning here, and typos.

use scatterhoard_node::settings::{Config, unused_directives};

use super::directives::Directives;
use super::syntax::{self, Word};

/// Longer than the name of any directive.
const NAME_BYTES_MAX: usize = 64;

/// The directives without meaning that take several values.
const LISTS: [&str; 7] = [
    "cluster-slot-stats-enabled",
    "ignore-warnings",
    "latency-tracking-info-percentiles",
    "oom-score-adj-values",
    "rdma-bind",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
];

/// The name under which the other modules ask for a directive.
pub(super) fn current(name: &str) -> String {
    match name {
        "lua-time-limit" => "busy-reply-threshold".to_owned(),
        "commandlog-execution-slower-than" => "slowlog-log-slower-than".to_owned(),
        "commandlog-slow-execution-max-len" => "slowlog-max-len".to_owned(),
        _ if name.ends_with("_cpulist") => name.replace('_', "-"),
        _ => name.replace("slave", "replica").replace("ziplist", "listpack"),
    }
}

/// Only the number of values is checked, so that a lost line break cannot hide another directive.
/// Returns the values that `CONFIG SET` would accept, so that `CONFIG GET` shows them.
pub(super) fn mark_unused(conf: &mut Directives) -> Vec<(String, String)> {
    let mut shown = Vec::new();
    for (name, reason) in unused_directives() {
        let read = |args: &[Word]| match LISTS.contains(&name) {
            true => syntax::list(args).map(|words| words.join(" ")),
            false => syntax::word(args).map(|word| String::from_utf8_lossy(&word).into_owned()),
        };
        for (at, value) in conf.all(name, read) {
            conf.unused(at, reason);
            if Config::check_initial_setting(name, &value) == Some(Ok(())) {
                shown.push((name.to_owned(), value));
            }
        }
    }
    shown
}

/// The number of typos, and the known name that was probably meant.
pub(super) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<(usize, &'a str)> {
    let wanted = current(&name.replace('_', "-"));
    let nearest = known.iter().map(|&it| (strsim::osa_distance(&wanted, it), it)).min();
    nearest.filter(|&(distance, _)| distance <= 1 + name.len() / 6)
}

/// The error for an unknown name. A word that stands alone, or has unusual characters, may be a password, and is not shown.
pub(super) fn explain_unknown(name: &str, args: &[Word], known: &[&str]) -> String {
    let is_usual = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    if name.len() > NAME_BYTES_MAX || !name.chars().all(is_usual) {
        return "unknown directive: expected a name, an ordinary space and a value, or # before a comment".to_owned();
    }
    let advice = match nearest(name, known) {
        Some((_, nearest)) => format!("did you mean `{nearest}`?"),
        None if args.is_empty() => return "unknown directive without a value".to_owned(),
        None => "correct or remove it; settings of modules are not supported".to_owned(),
    };
    format!("unknown directive `{name}`: {advice}")
}
