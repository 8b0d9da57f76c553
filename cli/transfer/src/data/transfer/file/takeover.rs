//! The import with which a node takes over from a Redis: all data or an error, and no output but the log.

use std::path::Path;

use anyhow::{bail, ensure};
use indicatif::ProgressBar;

use super::contents::{Contents, LoadOptions};
use super::{Selection, paths, write};
use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::key_writer::KeyWriter;
use crate::data::transfer::report::Report;
use crate::data::transfer::sink::Sink;

const WAY_OUT: &str = "Remove it in Redis; or move the files away, start the node, and run `hoard import --skip-unsupported`";
const MODULE_DATA_WAY_OUT: &str =
    "No key is affected; start the node with --skip-module-data to import the rest";

/// The contents of the files.
pub struct Counts {
    /// Keys that were written.
    pub keys: u64,
    /// Keys that had expired.
    pub expired: u64,
    /// Function libraries.
    pub libraries: usize,
}

/// The losses that the user accepts.
#[derive(Clone, Copy)]
pub struct Tolerance {
    /// The incomplete end of the last append-only file.
    pub allows_truncated: bool,
    /// Auxiliary data of modules.
    pub skips_module_data: bool,
}

/// Writes all data into an empty node. Blocks. The prefix of `progress` names the current step.
pub fn import(
    path: &Path,
    node: Endpoint,
    Tolerance { allows_truncated, skips_module_data }: Tolerance,
    progress: &ProgressBar,
) -> anyhow::Result<Counts> {
    let connection = Connection::open(&node)?;
    let mut sink = Sink::new(vec![node], connection)?;
    let now_ms = sink.time_ms()?;
    let selection = Selection {
        from_database: None,
        to_database: None,
        now_ms,
        skips_module_data,
        drops_tags: false,
    };
    let options = LoadOptions { allows_truncated, logged: Some(progress) };
    let (contents, survey) = Contents::load(paths::open(path)?, selection, options)?;
    ensure!(
        survey.unsupported.is_empty(),
        "it has unsupported data: {}. {}",
        survey.describe_unsupported(),
        if survey.has_only_module_data() { MODULE_DATA_WAY_OUT } else { WAY_OUT }
    );
    survey.warn_of_module_data(selection, options);

    let keys = survey.keys_counts.values().sum();
    let mut writer = KeyWriter::new(sink, Report::silent(options.keys_bar("writing", Some(keys))))?;
    survey.libraries.iter().try_for_each(|library| writer.load_library(library))?;
    contents.visit(&mut |item| {
        write(item, selection, &mut writer).and_then(|()| check_complete(&writer))
    })?;
    writer.flush()?;
    check_complete(&writer)?;
    writer.sink.verify()?;
    // The statistics are about clients.
    writer.sink.call(&[b"SLOWLOG", b"RESET"])?;
    writer.sink.call(&[b"CONFIG", b"RESETSTAT"])?;
    Ok(Counts { keys, expired: survey.expired_count, libraries: survey.libraries.len() })
}

fn check_complete(writer: &KeyWriter) -> anyhow::Result<()> {
    match &writer.report.first_omission {
        Some(omission) => bail!("{omission}. {WAY_OUT}"),
        None => Ok(()),
    }
}
