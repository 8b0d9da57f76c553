//! Shows the state and the lag of a live import: in one line of a terminal, or as lines of a log.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::mirror::Mirror;
use crate::data::transfer::report::{HAS_WARNED, counted};
use crate::print_text;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_COLUMNS_COUNT: u16 = 80;

#[derive(Default)]
pub(super) struct Status {
    shown_at: Option<Instant>,
    /// True if the status has a line of the terminal, above the cursor.
    has_line: bool,
}

impl Status {
    /// `lag` is the age of the oldest change that the last round may have copied.
    pub(super) fn show(&mut self, mirror: &Mirror, lag: Duration, changed_count: usize) {
        let is_terminal = io::stdout().is_terminal();
        let interval = if is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        if self.shown_at.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        self.shown_at = Some(Instant::now());
        let text = describe(mirror, lag, changed_count);
        if !is_terminal {
            return print_text(&format!("{text}\n"));
        }
        // Not a progress bar, which would erase the word that the user is typing.
        let columns = rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| size.ws_col);
        let columns = columns.filter(|&it| it > 0).unwrap_or(DEFAULT_COLUMNS_COUNT);
        let text: String = crate::output::terminal::plain_line(&text)
            .chars()
            .take(usize::from(columns) - 1)
            .collect();
        self.has_line &= !HAS_WARNED.swap(false, Ordering::Relaxed);
        let line = match std::mem::replace(&mut self.has_line, true) {
            // Saves the cursor, rewrites the line above, and restores the cursor.
            true => format!("\x1b7\x1b[A\r{text}\x1b[K\x1b8"),
            false => format!("{text}\n"),
        };
        let _unread = io::stdout().write_all(line.as_bytes()).and_then(|()| io::stdout().flush());
    }

    pub(super) fn announce(&mut self, text: &str) {
        print_text(&format!("{text}\n"));
        self.has_line = false;
    }
}

fn describe(mirror: &Mirror, lag: Duration, changed_count: usize) -> String {
    if let Some(reason) = mirror.upstream.primaries.instability() {
        return format!("waiting: {reason}");
    }
    if mirror.is_scanning() {
        let sizes = mirror.upstream.primaries.nodes.iter().flat_map(|node| node.info.keyspace());
        let count: u64 =
            sizes.filter_map(|(it, count)| mirror.scope.route(it).and(Some(count))).sum();
        return format!("copying: {} of {count} keys", mirror.scanned_count.min(count));
    }
    let changed = counted(changed_count as u64, "changed key", "changed keys");
    let mut text = format!("lag {} ms, {changed}", lag.as_millis());
    if let (count @ 1.., time) = mirror.deferred() {
        let keys = counted(count, "large key adds", "large keys add");
        text += &format!("; {keys} {} ms to the pause", time.as_millis());
    }
    if let Some((what, _, reason)) = mirror.omissions().next() {
        text += &format!("; cannot copy {what}: {reason}");
    }
    text
}
