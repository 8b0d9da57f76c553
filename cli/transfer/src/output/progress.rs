//! Progress of long operations, on a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// A bar on standard error; hidden if that is not a terminal.
pub fn bar(template: &str) -> ProgressBar {
    let bar = ProgressBar::new(0);
    bar.set_style(ProgressStyle::with_template(template).expect("a valid template"));
    bar
}

/// Pauses this thread.
#[expect(clippy::disallowed_methods, reason = "no async runtime is running here")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
