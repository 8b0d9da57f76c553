//! Shell completions and man pages, generated from the command line arguments.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;
use clap_complete::Shell;

use crate::args::Cli;
use crate::print_text;

/// `hoard completions`.
pub(crate) fn print_completions(shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "hoard", &mut script);
    print_text(&String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}

/// `hoard man`: writes `hoard.1`, and a page such as `hoard-node.1` for each command.
pub(crate) fn write_man_pages(dir: &Path) -> anyhow::Result<ExitCode> {
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| format!("cannot write to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}
