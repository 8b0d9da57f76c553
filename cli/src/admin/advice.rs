//! Problems with the advice of their node, and commands that reach that node when they are pasted.

use std::borrow::Cow;
use std::fmt::Write as _;

use scatterhoard_api::{Level, Problem};

use crate::args::{AdminArgs, TlsArgs};

/// The commands in the texts of nodes that take no address, or that of another node.
const UNCHANGED: [&str; 3] = ["hoard node", "hoard check", "hoard upgrade"];

/// A line for each problem. Those with the same advice stand together, and it follows them once.
pub(super) fn describe_problems(problems: &[Problem]) -> String {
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
        lines.extend(command.filter(|it| it != "hoard status").map(|it| format!("    `{it}`\n")));
    }
    lines
}

fn describe_problem(problem: &Problem) -> String {
    let level = if problem.level == Level::Critical { "critical" } else { "warning" };
    let readiness =
        if problem.affects_ready || problem.affects_node_ready { ", not ready" } else { "" };
    format!("{level}{readiness}: {}\n", problem.text)
}

/// Adds the flags of this run to the commands between backticks, except for the password. A command on a line of its own
/// loses its backticks, which a shell would interpret.
pub(super) fn complete_commands(text: &str, args: &AdminArgs) -> String {
    let files = tls_flags(&args.tls);
    let scheme = if args.http.has_tls || args.tls.tls { "https://" } else { "" };
    let mut flags = format!(" --http {}{files}", quoted(&format!("{scheme}{}", args.http.addr)));
    flags.extend(args.user.as_deref().map(|it| format!(" --user {}", quoted(it))));
    let complete = |part: &str| {
        let is_unchanged = UNCHANGED.iter().any(|it| part.starts_with(it))
            || part.ends_with(" --ended")
            || part.contains(" --http ");
        match part.starts_with("hoard ") && !is_unchanged {
            true => format!("{part}{flags}"),
            false => part.replace("redis-cli --tls", &format!("redis-cli --tls{files}")),
        }
    };
    let lines = text.split_inclusive('\n').map(|line| {
        let parts = line.split('`').enumerate();
        let parts = parts.map(|(at, it)| if at % 2 == 1 { complete(it) } else { it.to_owned() });
        Vec::from_iter(parts).join(if line.starts_with("    `") { "" } else { "`" })
    });
    lines.collect()
}

/// `redis-cli` has the same flags.
fn tls_flags(TlsArgs { cacert, cert, key, sni, .. }: &TlsArgs) -> String {
    let mut flags = String::new();
    for (flag, path) in [("cacert", cacert), ("cert", cert), ("key", key)] {
        if let Some(path) = path {
            let _infallible = write!(flags, " --{flag} {}", quoted(&path.to_string_lossy()));
        }
    }
    flags.extend(sni.as_deref().map(|it| format!(" --sni {}", quoted(it))));
    flags
}

fn quoted(word: &str) -> Cow<'_, str> {
    shlex::try_quote(word).expect("neither an argument nor a variable has a null byte")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        admin: AdminArgs,
    }

    #[test]
    fn commands_get_the_address_and_the_files_but_no_password() {
        let line = ["hoard", "--http", "https://a:1", "--cacert", "my ca", "--password", "secret"];
        let args = Line::parse_from(line).admin;
        for (text, expected) in [
            (
                "run `hoard recover --ended n1`",
                "run `hoard recover --ended n1 --http https://a:1 --cacert 'my ca'`",
            ),
            ("    `hoard queues`\n", "    hoard queues --http https://a:1 --cacert 'my ca'\n"),
            (
                "    `redis-cli --tls -p 2 save`\n",
                "    redis-cli --tls --cacert 'my ca' -p 2 save\n",
            ),
            (
                "see `hoard recover --ended`, `hoard node`",
                "see `hoard recover --ended`, `hoard node`",
            ),
        ] {
            assert_eq!(complete_commands(text, &args), expected);
        }
    }
}
