//! `hoard check`: verifies a data folder or a backup, and changes nothing.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use scatterhoard_node::storage::{self, InspectedFile, Inspection, SystemDisk};

use crate::data::backup;
use crate::output::format::format_table;
use crate::output::numbers::format_bytes;
use crate::output::progress;
use crate::output::terminal::plain_line;
use crate::print_text;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

const WAY_OUT: &str = "Start the node: it gets intact copies from the other nodes. If they have none, put the files \
    back, use `hoard restore` on a new cluster, or continue with the intact parts: `hoard recover --accept-damage`";

pub(crate) fn run(dir: &Path) -> anyhow::Result<ExitCode> {
    if backup::is_backup(dir) {
        return backup::check(dir).map(|()| ExitCode::SUCCESS);
    }
    if dir.is_file() {
        bail!(
            "{} is a file; name the whole --data-dir or backup. `hoard import` checks files of Redis",
            dir.display()
        );
    }
    let inspection = inspect(dir)?;
    if !inspection.is_data_folder() {
        bail!("{} is neither the --data-dir of a node nor a backup", dir.display());
    }
    print_text(&render(&inspection));
    let count = inspection.files.len();
    match inspection.files.values().filter(|file| file.damage.is_some()).count() {
        0 => print_text(&format!("no damage in {count} data files\n")),
        damaged => bail!("damage in {damaged} of {count} data files. {WAY_OUT}"),
    }
    Ok(ExitCode::SUCCESS)
}

fn inspect(dir: &Path) -> anyhow::Result<Inspection> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    // The lock ends at once, so that a node can start during the check.
    if File::open(dir).is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    {
        print_text(
            "A node is running on this folder. A file that it replaces during the check appears as missing.\n",
        );
    }
    let bar = progress::bar("verifying {wide_bar} {bytes} of {total_bytes}, {eta}");
    bar.set_length(entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum());
    let (disk, read_bytes) = (SystemDisk::new(dir.to_owned()), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| storage::inspect(&disk, &read_bytes));
        while !reader.is_finished() {
            bar.set_position(read_bytes.load(Ordering::Relaxed));
            progress::pause(PROGRESS_INTERVAL);
        }
        Ok(reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

fn render(inspection: &Inspection) -> String {
    let mut text = inspection.map.as_ref().map_or_else(String::new, |map| {
        let mut names = Vec::from_iter(map.members.values().map(|it| plain_line(&it.name)));
        names.sort();
        let (mode, names) = (map.persistence.mode, names.join(" "));
        format!(
            "cluster {}, epoch {}, persistence {mode}, members {names}\n",
            map.cluster, map.epoch
        )
    });
    if !inspection.files.is_empty() {
        text += &format_table(&["FILE", "VALID SIZE", "STATE"], inspection.files.values().map(row));
    }
    let warnings = inspection.warnings.iter().map(|it| format!("warning: {it}"));
    let damage = inspection.files.values().filter_map(|it| Some(it.damage.as_ref()?.to_string()));
    text.extend(warnings.chain(damage).map(|line| plain_line(&line) + "\n"));
    text
}

fn row(file: &InspectedFile) -> Vec<String> {
    let state = match file.damage {
        Some(_) => "damaged",
        None if file.summary.has_torn_end => "ok; its end was not synced, and is ignored",
        None => "ok",
    };
    let size = format_bytes(file.summary.bytes as f64);
    vec![file.name.clone(), size, state.to_owned()]
}
