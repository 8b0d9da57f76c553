//! Deprecated subcommands of release e9a73d1: `found` and `prove`.
//!
//! They are handled before the command line is parsed, because clap puts hidden subcommands into completions.

use std::convert::Infallible;
use std::env;
use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{ErrorKind, IsTerminal as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use clap::Parser;

const CHAOS: &str = "hoard-chaos";

/// Deprecated: runs hoard-chaos on a temporary cluster of this program. `hoard-chaos --help` explains the options
#[derive(Parser)]
#[command(name = "hoard prove", bin_name = "hoard prove", args_override_self = true)]
struct ProveArgs {
    #[arg(long, value_name = "M")]
    minutes: Option<String>,
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    #[arg(long, value_name = "LIST")]
    faults: Vec<String>,
    #[arg(long, value_name = "N")]
    nodes: Option<String>,
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[arg(long)]
    loopback: bool,
}

/// The command line, with `bootstrap` instead of `found`.
pub(crate) fn translated_args() -> Vec<OsString> {
    let mut args: Vec<_> = env::args_os().collect();
    if let Some(command) = args.get_mut(1).filter(|command| *command == "found") {
        warn("found", "hoard bootstrap");
        *command = "bootstrap".into();
    }
    args
}

/// Replaces this process by `hoard-chaos` if the subcommand is `prove`. Returns the exit code if that does not happen,
/// and `None` for other subcommands.
pub(crate) fn run_prove() -> Option<ExitCode> {
    env::args_os().nth(1).filter(|command| command == "prove")?;
    let args = match ProveArgs::try_parse_from(env::args_os().skip(1)) {
        Ok(args) => args,
        Err(error) => return Some(crate::print_usage_error(&error, &[])),
    };
    warn("prove", CHAOS);
    let Err(error) = exec_chaos(args);
    eprintln!("hoard: {error:#}");
    Some(ExitCode::FAILURE)
}

fn exec_chaos(args: ProveArgs) -> anyhow::Result<Infallible> {
    let hoard = env::current_exe().context("cannot find the path of this program")?;
    let sibling = hoard.with_file_name(CHAOS);
    let mut command = Command::new(if sibling.exists() { sibling } else { CHAOS.into() });
    // Chosen here, because it is a part of the default directory.
    let seed = args.seed.unwrap_or_else(|| RandomState::new().hash_one(()) % 1_000_000);
    let out = args.out.unwrap_or_else(|| format!("hoard-proof-{seed}").into());
    command
        .args(["--hoard".as_ref(), hoard.as_os_str(), "--out".as_ref(), out.as_os_str()])
        .arg(format!("--seed={seed}"))
        .args(args.minutes.map(|minutes| format!("--minutes={minutes}")))
        .args(args.faults.iter().map(|faults| format!("--faults={faults}")))
        .args(args.nodes.map(|nodes| format!("--nodes={nodes}")))
        .args(args.loopback.then_some("--loopback"));
    let error = command.exec();
    if error.kind() == ErrorKind::NotFound {
        bail!(
            "`hoard prove` needs the program {CHAOS} in the directory of {} or in PATH; build it with `cargo build \
             --release -p scatterhoard-chaos`",
            hoard.display()
        );
    }
    Err(error).with_context(|| format!("cannot run {}", command.get_program().display()))
}

/// Only in a terminal: a script may treat any output on stderr as a failure.
fn warn(old: &str, new: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("hoard: `hoard {old}` is deprecated; use `{new}`");
    }
}
