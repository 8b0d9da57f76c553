//! Waits for work of the controller, and shows its progress.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use tokio::time::Instant;

use crate::output::{progress, terminal};
use crate::print_text;
use crate::units::HumanDuration;

/// Minimum interval between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Time without an answer after which a command stops waiting. A restart of the node takes less.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Interval between two lines about the progress, without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the work that a command waits for.
pub(super) enum Progress {
    /// With the text for the user.
    Reached(String),
    /// With the remaining work.
    Pending(String),
    /// With the reason why it will not be reached.
    Abandoned(String),
}

/// Waits for a goal, and shows the progress: on a terminal in one line, otherwise as lines on standard error.
pub(super) fn follow(
    wait: Option<HumanDuration>,
    query: impl Fn() -> anyhow::Result<Progress>,
) -> anyhow::Result<ExitCode> {
    let deadline = wait.map(|wait| Instant::now() + wait.0);
    let spinner = progress::bar("{spinner} {elapsed} {wide_msg}");
    let [mut answered_at, mut printed_at] = [Instant::now(); 2];
    let last = loop {
        let start = Instant::now();
        let state = query();
        match &state {
            Ok(Progress::Reached(_) | Progress::Abandoned(_)) => break state,
            Ok(Progress::Pending(work)) => {
                answered_at = Instant::now();
                if spinner.is_hidden() && printed_at.elapsed() >= LINE_INTERVAL {
                    printed_at = Instant::now();
                    eprintln!("{}", terminal::plain_line(work));
                }
                spinner.set_message(terminal::plain_line(work));
            }
            Err(_) if answered_at.elapsed() > SILENCE_MAX => break state,
            Err(error) => spinner.set_message(terminal::plain_line(&error.to_string())),
        }
        if deadline.is_some_and(|deadline| Instant::now() + POLL_INTERVAL > deadline) {
            break state;
        }
        // A preview can take seconds, and must not occupy the node all the time.
        let left = deadline.map_or(Duration::MAX, |deadline| deadline - Instant::now());
        progress::pause(start.elapsed().max(POLL_INTERVAL).min(left));
    };
    spinner.finish_and_clear();
    match last? {
        Progress::Reached(text) => {
            print_text(&text);
            Ok(ExitCode::SUCCESS)
        }
        Progress::Pending(work) => {
            print_text(&format!("not finished yet, and the cluster continues: {work}\n"));
            Ok(ExitCode::FAILURE)
        }
        Progress::Abandoned(reason) => bail!(reason),
    }
}
