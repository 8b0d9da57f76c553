//! Output of a transfer: its progress, the list of what was left out, and the counts at the end.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use indicatif::ProgressBar;

use super::reply::has_refusal;
use crate::output::progress;
use crate::print_text;

/// Keeps the elapsed time moving while a server is not available.
const TICK_INTERVAL: Duration = Duration::from_millis(500);

/// Set by each warning, so that a status line on the terminal does not overwrite it.
pub(super) static HAS_WARNED: AtomicBool = AtomicBool::new(false);

/// The kind of reason why something was left out.
#[derive(Clone, Copy)]
pub(crate) enum Omission {
    /// `--skip-unsupported` accepts it.
    Unsupported,
    Rejected,
}

pub(crate) struct Report {
    bar: ProgressBar,
    /// Copied keys by their database in the source.
    keys_counts: BTreeMap<u32, u64>,
    libraries_count: u64,
    pub(crate) unsupported_count: u64,
    pub(crate) rejected_count: u64,
    pub(crate) first_omission: Option<String>,
    /// The first key that was left out because a server refuses a command, with the reason.
    pub(super) first_refusal: Option<String>,
    lists_omissions: bool,
}

impl Report {
    /// Starts the progress bar.
    pub(crate) fn new(expected_keys_count: u64) -> Self {
        let bar =
            progress::bar("copying {wide_bar} {human_pos} of {human_len} keys, {elapsed}{msg}");
        bar.set_length(expected_keys_count);
        bar.enable_steady_tick(TICK_INTERVAL);
        Self { lists_omissions: true, ..Self::silent(bar) }
    }

    /// Advances this bar, and does not print what is left out.
    pub(crate) fn silent(bar: ProgressBar) -> Self {
        Self {
            bar,
            keys_counts: BTreeMap::new(),
            libraries_count: 0,
            unsupported_count: 0,
            rejected_count: 0,
            first_omission: None,
            first_refusal: None,
            lists_omissions: false,
        }
    }

    /// Has no progress bar.
    pub(super) fn hidden() -> Self {
        Self { lists_omissions: true, ..Self::silent(ProgressBar::hidden()) }
    }

    pub(crate) fn count_key(&mut self, database: u32) {
        *self.keys_counts.entry(database).or_default() += 1;
        self.advance();
    }

    pub(crate) fn count_library(&mut self) {
        self.libraries_count += 1;
    }

    /// Shows the progress within a large key.
    pub(crate) fn show_elements(&self, read_count: u64, count: u64) {
        self.bar.set_message(format!(", element {read_count} of {count}"));
    }

    pub(crate) fn hide_elements(&self) {
        self.bar.set_message("");
    }

    pub(crate) fn leave_out_key(
        &mut self,
        database: u32,
        key: &[u8],
        kind: Omission,
        reason: &str,
    ) {
        let what = format!("key {} of database {database}", quoted(key));
        if self.first_refusal.is_none() && has_refusal(reason) {
            self.first_refusal = Some(format!("{what}: {reason}"));
        }
        self.leave_out(&what, kind, reason);
        self.advance();
    }

    /// Prints the line at once: there may be millions.
    pub(crate) fn leave_out(&mut self, what: &str, kind: Omission, reason: &str) {
        match kind {
            Omission::Unsupported => self.unsupported_count += 1,
            Omission::Rejected => self.rejected_count += 1,
        }
        self.first_omission.get_or_insert_with(|| format!("{what}: {reason}"));
        if self.lists_omissions {
            self.bar.suspend(|| print_text(&format!("left out: {what}: {reason}\n")));
        }
    }

    /// The source may get keys during the transfer.
    fn advance(&self) {
        self.bar.inc(1);
        if self.bar.length() < Some(self.bar.position()) {
            self.bar.inc_length(1);
        }
    }

    /// Removes the bar, and prints the counts.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
        let mut text =
            format!("copied {}", counted(self.keys_counts.values().sum(), "key", "keys"));
        if self.keys_counts.len() > 1 {
            let each = self.keys_counts.iter().map(|(it, count)| format!("database {it}: {count}"));
            text += &format!(" ({})", each.collect::<Vec<_>>().join(", "));
        }
        if self.libraries_count > 0 {
            let libraries = counted(self.libraries_count, "function library", "function libraries");
            text += &format!(" and {libraries}");
        }
        print_text(&format!("{text} in {:.1} s\n", self.bar.elapsed().as_secs_f64()));
    }
}

/// Prints a fact that does not make the transfer fail.
pub(crate) fn warn(text: &str) {
    HAS_WARNED.store(true, Ordering::Relaxed);
    // A panic because of a closed pipe could leave a source fenced.
    let _unread = writeln!(io::stderr(), "hoard: warning: {text}");
}

pub(crate) fn counted(count: u64, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// A name as `redis-cli` reads it.
pub(crate) fn quoted(name: &[u8]) -> String {
    format!("\"{}\"", printable(name).replace('"', "\\\""))
}

/// Bytes from a server as one line that a terminal does not interpret. Printable characters stay as they are.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    let escape = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("a String accepts all writes");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' | '\'' => text.push(character),
                _ if character.escape_debug().len() == 1 => text.push(character),
                _ => escape(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_control_a_terminal() {
        assert_eq!(quoted("größe 'a' \"b\" \\".as_bytes()), r#""größe 'a' \"b\" \\""#);
        assert_eq!(quoted(b"\x1b[2J\n\xff"), r#""\x1b[2J\x0a\xff""#);
        assert_eq!(quoted("\u{9b}\u{202e}".as_bytes()), r#""\xc2\x9b\xe2\x80\xae""#);
    }
}
