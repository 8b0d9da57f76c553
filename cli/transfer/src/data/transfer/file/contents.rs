//! Reads the files of an import, with progress, and explains their errors.

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Seek};
use std::os::unix::fs::FileExt;

use anyhow::{anyhow, ensure};
use indicatif::{ProgressBar, ProgressFinish};
use scatterhoard_import::{Item, Problem, RdbReader, ReadError, Replay, ReplayOptions, is_rdb};
use scatterhoard_store::UnixMillis;

use super::paths::{OpenFile, has_extension};
use super::{Selection, Survey};
use crate::data::transfer::report::{counted, quoted, warn};
use crate::output::progress;

/// A damaged name may be very long.
const KEY_BYTES_MAX: usize = 200;

type Each<'f> = &'f mut dyn FnMut(Item) -> anyhow::Result<()>;

#[derive(Clone, Copy)]
pub(super) struct LoadOptions<'a> {
    pub(super) allows_truncated: bool,
    /// In a node: a hidden bar, whose state it logs.
    pub(super) logged: Option<&'a ProgressBar>,
}

impl LoadOptions<'_> {
    fn bytes_bar(self, action: &str, bytes: Option<u64>) -> ProgressBar {
        let amount = bytes.map_or("{bytes}", |_| "{wide_bar} {bytes} of {total_bytes}");
        self.bar(&format!("{action} {amount}, {{elapsed}}"), bytes)
            .with_prefix(format!("{action} bytes"))
    }

    pub(super) fn keys_bar(self, action: &str, count: Option<u64>) -> ProgressBar {
        self.bar(&format!("{action} {{human_pos}} keys, {{elapsed}}"), count)
            .with_prefix(format!("{action} keys"))
    }

    fn bar(self, template: &str, length: Option<u64>) -> ProgressBar {
        let bar = self
            .logged
            .cloned()
            .inspect(ProgressBar::reset)
            .unwrap_or_else(|| progress::bar(template));
        match length {
            Some(length) => bar.set_length(length),
            None => bar.unset_length(),
        }
        bar.with_finish(ProgressFinish::AndClear)
    }

    pub(super) fn warn(self, text: &str) {
        match self.logged {
            Some(_) => tracing::warn!("import: {text}"),
            None => warn(text),
        }
    }
}

/// Data that was checked.
pub(super) enum Contents {
    /// It is read again, so its size does not matter.
    Dump(OpenFile),
    /// The result of append-only files, or of a pipe.
    Replayed(Box<Replay>),
}

impl Contents {
    /// Reads all bytes.
    pub(super) fn load(
        mut files: Vec<OpenFile>,
        selection: Selection,
        options: LoadOptions<'_>,
    ) -> anyhow::Result<(Self, Survey)> {
        // A base that was just rewritten needs no replay.
        while files.len() > 1 && files.pop_if(|it| it.bytes == Some(0)).is_some() {}
        if let [file] = &files[..]
            && starts_with_dump(file)
        {
            let (mut survey, bar) = (Survey::default(), options.bytes_bar("checking", file.bytes));
            let has_commands = read_dump(file, bar.wrap_read(&file.file), &mut |item| {
                survey.add(item, selection);
                Ok(())
            })?;
            (&file.file).rewind()?;
            if !has_commands {
                return Ok((Self::Dump(files.remove(0)), survey));
            }
        }
        let (replay, mut survey) = (replay(&files, selection, options)?, Survey::default());
        let bar = options.keys_bar("checking", None);
        for item in bar.wrap_iter(replay.items()) {
            survey.add(item?, selection);
        }
        Ok((Self::Replayed(Box::new(replay)), survey))
    }

    pub(super) fn visit(&self, each: Each<'_>) -> anyhow::Result<()> {
        match self {
            Self::Dump(file) => {
                (&file.file).rewind()?;
                read_dump(file, &file.file, each).map(drop)
            }
            Self::Replayed(replay) => replay.items().try_for_each(|item| each(item?)),
        }
    }
}

fn starts_with_dump(file: &OpenFile) -> bool {
    let mut first = [0];
    file.bytes.is_some() && file.file.read_exact_at(&mut first, 0).is_ok() && is_rdb(first[0])
}

/// Returns true if commands follow the dump.
fn read_dump(file: &OpenFile, reader: impl Read, each: Each<'_>) -> anyhow::Result<bool> {
    let explain = |error| explain(file, &error);
    let mut dump = RdbReader::new(reader).map_err(explain)?;
    while let Some(item) = dump.read().map_err(explain)? {
        each(item)?;
    }
    Ok(dump.finish().map_err(explain)?.is_some())
}

fn replay(
    files: &[OpenFile],
    selection: Selection,
    options: LoadOptions<'_>,
) -> anyhow::Result<Replay> {
    let limits =
        ReplayOptions::new(UnixMillis::new(selection.now_ms), RandomState::new().hash_one(0));
    let (mut replay, bar) = (
        Replay::new(limits),
        options.bytes_bar("replaying", files.iter().map(|it| it.bytes).sum()),
    );
    for (number, file) in (1..).zip(files) {
        let (name, start) = (file.path.display(), bar.position());
        let result = replay.load(bar.wrap_read(&file.file));
        let bytes = bar.position() - start;
        match result {
            Ok(()) => ensure!(
                bytes > 0 || has_extension(&file.path, "aof"),
                "{name} is empty, which a dump never is; copy it again, or create a new one"
            ),
            Err(error @ ReadError { problem: Problem::IncompleteCommand, .. })
                if number == files.len() =>
            {
                let rest = counted(bytes - error.offset, "byte", "bytes");
                let setting =
                    options.logged.map_or("--allow-truncated", |_| "`aof-load-truncated yes`");
                ensure!(
                    options.allows_truncated,
                    "{name}: {error}; after a crash of its server, {setting} imports it \
                     without the last {rest}"
                );
                bar.suspend(|| {
                    options.warn(&format!("ignored the incomplete end of the last file: {rest}"))
                });
            }
            Err(error) => return Err(explain(file, &error)),
        }
    }
    bar.finish_and_clear();
    replay
        .failed_commands()
        .for_each(|command| options.warn(&format!("failed in the replay, as in Redis: {command}")));
    Ok(replay)
}

fn explain(file: &OpenFile, error: &ReadError) -> anyhow::Error {
    let name = file.path.display();
    let way_out = match &error.problem {
        Problem::Io(error) => return anyhow!("cannot read {name}: {error}"),
        problem @ Problem::UnknownFormat => {
            return anyhow!("{name}: {problem}; a compressed file must be unpacked first");
        }
        Problem::DamagedCommand(_) => {
            "copy it again, or cut a copy at the damage with redis-check-aof --fix"
        }
        Problem::IncompleteCommand => {
            "the next file depends on the missing commands, so copy it again"
        }
        Problem::UnknownType { .. } | Problem::EarlyModule(_) => {
            "if its server loads it, import from that server"
        }
        _ => "copy it again, or create a new one",
    };
    let key = error
        .key
        .as_ref()
        .map(|key| format!(", key {}", quoted(&key[..key.len().min(KEY_BYTES_MAX)])));
    anyhow!("{name}{}: {error}; {way_out}", key.unwrap_or_default())
}
