//! Problems with the advice of their node, and commands that reach that node when they are pasted.
//!
//! Only the field `command` of a problem is completed. The sentences of a node are printed as they are.

use std::borrow::Cow;

use scatterhoard_api::{Level, Problem};

use crate::args::{AdminArgs, TlsArgs};

/// The flags with which this run reaches its node, except for the password. They are quoted for a shell, each after a space.
#[derive(Clone)]
pub(super) struct Flags {
    of_hoard: String,
    /// `redis-cli` has the same flags for TLS.
    of_tls: String,
}

impl Flags {
    pub(super) fn new(args: &AdminArgs) -> Self {
        let TlsArgs { tls, cacert, cert, key, sni, .. } = &args.tls;
        let mut of_tls = String::new();
        for (name, path) in [("cacert", cacert), ("cert", cert), ("key", key)] {
            of_tls.extend(path.as_ref().map(|it| flag(name, &it.to_string_lossy())));
        }
        of_tls.extend(sni.as_deref().map(|it| flag("sni", it)));
        let scheme = if args.http.has_tls || *tls { "https://" } else { "" };
        let mut of_hoard = flag("http", &format!("{scheme}{}", args.http.addr)) + &of_tls;
        of_hoard.extend(args.user.as_deref().map(|it| flag("user", it)));
        Self { of_hoard, of_tls }
    }

    /// The line for a [`Problem::command`].
    pub(super) fn command_line(&self, command: &str) -> String {
        let Self { of_hoard, of_tls } = self;
        match command.starts_with("hoard ") {
            true => format!("    {command}{of_hoard}\n"),
            false => format!("    {command}\n").replace("--tls ", &format!("--tls{of_tls} ")),
        }
    }

    /// The sentence that follows the reasons for a wait. These name commands such as `hoard recover --ended`, which must not
    /// go to another cluster at the default address.
    pub(super) fn reminder(&self) -> String {
        format!("To run a command of hoard from this text, add:{}", self.of_hoard)
    }
}

fn flag(name: &str, value: &str) -> String {
    // shlex refuses only a null byte, which neither arguments nor variables can have.
    format!(" --{name} {}", shlex::try_quote(value).unwrap_or(Cow::Borrowed("''")))
}

/// A line for each problem. Those with the same advice stand together, and it follows them once.
pub(super) fn describe_problems(problems: &[Problem], flags: &Flags) -> String {
    let remedy = |it: &Problem| (it.advice.clone(), it.command.clone());
    let mut groups = Vec::<Vec<&Problem>>::new();
    for problem in problems {
        let has_same = |group: &&mut Vec<&Problem>| {
            problem.advice.is_some() && remedy(group[0]) == remedy(problem)
        };
        match groups.iter_mut().find(has_same) {
            Some(group) => group.push(problem),
            None => groups.push(vec![problem]),
        }
    }
    let mut lines = String::new();
    for group in groups {
        lines.extend(group.iter().map(|it| describe_problem(it)));
        let (advice, command) = remedy(group[0]);
        lines.extend(advice.map(|it| format!("  {it}\n")));
        lines.extend(command.filter(|it| it != "hoard status").map(|it| flags.command_line(&it)));
    }
    lines
}

fn describe_problem(problem: &Problem) -> String {
    let level = if problem.level == Level::Critical { "critical" } else { "warning" };
    let readiness =
        if problem.affects_ready || problem.affects_node_ready { ", not ready" } else { "" };
    format!("{level}{readiness}: {}\n", problem.text)
}

#[cfg(test)]
pub(super) mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        admin: AdminArgs,
    }

    pub(in crate::admin) fn flags(words: &[&str]) -> Flags {
        Flags::new(&Line::parse_from([&["hoard"], words].concat()).admin)
    }

    #[test]
    fn commands_get_the_address_and_the_files_but_no_password() {
        let flags = flags(&["--http", "https://a:1", "--cacert", "my ca", "--password", "secret"]);
        for (command, expected) in [
            ("hoard queues", "hoard queues --http https://a:1 --cacert 'my ca'"),
            ("redis-cli --tls -p 2 save", "redis-cli --tls --cacert 'my ca' -p 2 save"),
            ("redis-cli -p 2 save", "redis-cli -p 2 save"),
            ("ping -c 5 10.0.0.1", "ping -c 5 10.0.0.1"),
        ] {
            assert_eq!(flags.command_line(command), format!("    {expected}\n"));
        }
        assert!(flags.reminder().ends_with("add: --http https://a:1 --cacert 'my ca'"));
    }

    #[test]
    fn a_shell_reads_each_value_as_one_word() {
        let flags = flags(&["--http", "[::1]:1", "--cacert", "~/it's", "--user", "$ü"]);
        assert_eq!(flags.of_hoard, r#" --http '[::1]:1' --cacert "~/it's" --user '$ü'"#);
    }
}
