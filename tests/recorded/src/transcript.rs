//! Files of inputs, each with the values that a release produced for it.
//!
//! ```text
//! # A comment.
//! > input
//!   label value
//! ```
//! A recorded value is never replaced. If values are missing, the test fails and writes a completed copy of the file.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{Pattern, from_hex, to_hex};

/// A file of recordings. When it is dropped, it checks that it was complete, and that each block was used.
pub struct Transcript {
    path: PathBuf,
    blocks: Vec<Block>,
}

/// One input with its values.
pub struct Block {
    /// File and line, for messages.
    place: String,
    /// The lines before the input.
    comments: String,
    input: String,
    values: Vec<(String, String)>,
    is_used: bool,
    has_new_values: bool,
}

impl Transcript {
    /// Reads a file of this crate, such as `5078941/values.txt`.
    ///
    /// # Panics
    /// If it is missing, or has another form.
    #[must_use]
    pub fn open(name: impl AsRef<Path>) -> Self {
        let path = crate::path(name);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let (mut blocks, mut comments) = (Vec::<Block>::new(), String::new());
        for (number, line) in (1..).zip(text.lines()) {
            let place = format!("{}:{number}", path.display());
            if let Some(input) = line.strip_prefix("> ") {
                blocks.push(Block {
                    place,
                    comments: std::mem::take(&mut comments),
                    input: input.to_owned(),
                    values: Vec::new(),
                    is_used: false,
                    has_new_values: false,
                });
            } else if let (Some(line), Some(block)) = (line.strip_prefix("  "), blocks.last_mut()) {
                let (label, value) = line.split_once(' ').unwrap_or((line, ""));
                block.values.push((label.to_owned(), value.to_owned()));
            } else {
                assert!(line.is_empty() || line.starts_with('#'), "{place}: unknown kind of line");
                comments.extend([line, "\n"]);
            }
        }
        assert!(!blocks.is_empty(), "{path:?} is empty");
        Self { path, blocks }
    }

    /// All blocks, in order.
    pub fn blocks(&mut self) -> impl Iterator<Item = &mut Block> {
        self.blocks.iter_mut().map(Block::used)
    }

    /// The block with this input.
    ///
    /// # Panics
    /// If there is none.
    pub fn block(&mut self, input: &str) -> &mut Block {
        let found = self.blocks.iter_mut().find(|block| block.input == input);
        found.unwrap_or_else(|| panic!("{:?} has no line `> {input}`", self.path)).used()
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for block in &self.blocks {
            text.extend([&*block.comments, "> ", &block.input, "\n"]);
            for (label, value) in &block.values {
                text.extend([format!("  {label} {value}").trim_end(), "\n"]);
            }
        }
        text
    }
}

impl Drop for Transcript {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        if self.blocks.iter().any(|block| block.has_new_values) {
            let copy = self.path.with_extension("new");
            fs::write(&copy, self.text()).expect("the folder is writable");
            panic!("{:?} lacks values; {copy:?} has those of this build", self.path);
        }
        let unused = self.blocks.iter().find(|block| !block.is_used);
        assert_eq!(unused.map(|block| &block.place), None, "no test uses this block");
    }
}

impl Block {
    fn used(&mut self) -> &mut Self {
        self.is_used = true;
        self
    }

    /// The text after `>`.
    #[must_use]
    pub fn input(&self) -> &str {
        &self.input
    }

    /// File, line and input, for messages.
    #[must_use]
    pub fn place(&self) -> String {
        format!("{}: {}", self.place, self.input)
    }

    /// The value with this label, if there is one.
    #[must_use]
    pub fn get(&self, label: &str) -> Option<&str> {
        self.values.iter().find(|(own, _)| own == label).map(|(_, value)| &**value)
    }

    /// The bytes with this label.
    ///
    /// # Panics
    /// If there are none.
    #[must_use]
    pub fn bytes(&self, label: &str) -> Vec<u8> {
        from_hex(self.required(label))
    }

    /// The pattern with this label.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn pattern(&self, label: &str) -> Pattern {
        Pattern::new(self.required(label))
    }

    fn required(&self, label: &str) -> &str {
        self.get(label).unwrap_or_else(|| panic!("{} has no `{label}`", self.place()))
    }

    /// Compares a text of this build with the recorded one.
    ///
    /// # Panics
    /// If they differ.
    pub fn check(&mut self, label: &str, actual: &str) {
        self.record_if_missing(label, actual);
        let (recorded, actual) = (self.required(label), actual.trim_end());
        assert!(recorded == actual, "{}", self.difference(label, actual));
    }

    /// Compares bytes of this build with the recorded bytes or [`Pattern`].
    ///
    /// # Panics
    /// If they differ.
    pub fn check_bytes(&mut self, label: &str, actual: &[u8]) {
        self.record_if_missing(label, &to_hex(actual));
        assert!(self.pattern(label).matches(actual), "{}", self.difference(label, &to_hex(actual)));
    }

    /// Records a value that later builds must read, but need not write in the same way.
    pub fn record_if_missing(&mut self, label: &str, value: &str) {
        if self.get(label).is_none() {
            self.values.push((label.to_owned(), value.trim_end().to_owned()));
            self.has_new_values = true;
        }
    }

    fn difference(&self, label: &str, actual: &str) -> String {
        let (place, recorded) = (self.place(), self.required(label));
        format!("{place}\n`{label}` differs\n  recorded: {recorded}\nthis build: {actual}")
    }
}
