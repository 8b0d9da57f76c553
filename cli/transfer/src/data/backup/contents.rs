//! Loads the files of a backup, verifies them, and counts what they contain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use chrono::{DateTime, Utc};
use indicatif::{HumanBytes, ProgressBar};
use scatterhoard_node::storage::{FileHeader, read_store};
use scatterhoard_pending::BucketName;
use scatterhoard_slots::{Database, GroupId, PartitionId, Slot};
use scatterhoard_store::{Store, UnixMillis};

use super::checksum::ChecksumReader;
use super::manifest::{DataFile, Manifest};
use super::{folder, keys};
use crate::data::transfer::report::{counted, quoted};
use crate::output::progress;
use crate::print_text;

/// The contents of a verified backup.
#[derive(Default)]
pub(super) struct Contents {
    /// For each database with keys, their number at the time of the backup.
    pub(super) keys_counts: BTreeMap<Database, u64>,
    /// Those that have expired since, by the clock of this machine.
    pub(super) expired_count: u64,
    /// Length of the longest key, string or element.
    pub(super) word_bytes_max: usize,
    pub(super) needs_hoard_restore: bool,
    queues: BTreeMap<String, Queue>,
}

#[derive(Default)]
struct Queue {
    rows_count: u64,
    dead_letters_count: u64,
}

/// Verifies a backup, and prints what it contains.
pub fn check(dir: &Path) -> anyhow::Result<()> {
    let manifest = folder::read_manifest(dir)?;
    Contents::verify(dir, &manifest)?.print(dir, &manifest);
    Ok(())
}

impl Contents {
    /// Loads every file. The error names the first one that is not intact, and the others are printed.
    pub(super) fn verify(dir: &Path, manifest: &Manifest) -> anyhow::Result<Self> {
        let bar = progress::bar("verifying {wide_bar} {bytes} of {total_bytes}, {elapsed}");
        bar.set_length(manifest.bytes());
        let (mut contents, mut first_error) = (Self::default(), None);
        for file in &manifest.files {
            match load(dir, manifest, file, &bar) {
                Ok(store) => contents.add(&store, file, UnixMillis::new(manifest.time_ms)),
                Err(error) if first_error.is_none() => first_error = Some(error),
                Err(error) => bar.suspend(|| print_text(&format!("{error:#}\n"))),
            }
        }
        bar.finish_and_clear();
        first_error.map_or(Ok(contents), Err)
    }

    fn add(&mut self, store: &Store, file: &DataFile, time: UnixMillis) {
        let now = UnixMillis::new(Utc::now().timestamp_millis().try_into().unwrap_or(0));
        for key in file.slots().flat_map(|slot| store.stored_keys(slot, time)) {
            *self.keys_counts.entry(file.database()).or_default() += 1;
            if key.attributes.deadline.is_some_and(|it| it <= now) {
                self.expired_count += 1;
            } else {
                self.word_bytes_max = keys::longest_word(&key, self.word_bytes_max);
                self.needs_hoard_restore |= keys::needs_hoard_restore(&key);
            }
        }
        let slots: BTreeSet<_> = file.slots().collect();
        for (name, bucket) in store.pending_buckets(time) {
            let statistics = bucket.statistics();
            if slots.contains(&Slot::for_key(name))
                && statistics.rows_count + statistics.dead_letters_count > 0
                && let Ok(name) = BucketName::parse(name)
            {
                let queue = self.queues.entry(name.queue().to_owned()).or_default();
                queue.rows_count += statistics.rows_count;
                queue.dead_letters_count += statistics.dead_letters_count;
            }
        }
    }

    pub(super) fn keys_count(&self) -> u64 {
        self.keys_counts.values().sum()
    }

    pub(super) fn print(&self, dir: &Path, manifest: &Manifest) {
        let time = DateTime::from_timestamp((manifest.time_ms / 1000).cast_signed(), 0)
            .unwrap_or_default();
        let expired = match self.expired_count {
            0 => String::new(),
            count => format!(" ({count} expired since)"),
        };
        print_text(&format!(
            "{} is a complete backup of cluster {} from {time}\n{} ({}): {}{expired}, {}, {}\n",
            dir.display(),
            manifest.cluster,
            counted(manifest.files.len() as u64, "partition", "partitions"),
            HumanBytes(manifest.bytes()),
            counted(self.keys_count(), "key", "keys"),
            counted(manifest.functions.len() as u64, "function library", "function libraries"),
            counted(manifest.users.len() as u64, "user", "users"),
        ));
        for (name, queue) in &self.queues {
            print_text(&format!(
                "queue {} had {} and {}; they are not restored, because they may have been written since\n",
                quoted(name.as_bytes()),
                counted(queue.rows_count, "pending row", "pending rows"),
                counted(queue.dead_letters_count, "dead letter", "dead letters"),
            ));
        }
    }
}

/// Loads one file, if it is exactly the one that the manifest describes.
pub(super) fn load(
    dir: &Path,
    manifest: &Manifest,
    file: &DataFile,
    bar: &ProgressBar,
) -> anyhow::Result<Store> {
    let path = folder::data_path(dir, file.partition);
    let unusable =
        |cause: &str| anyhow!("{} {cause}; copy it again, or use another backup", path.display());
    let unreadable = || format!("cannot read {}", path.display());
    ensure!(path.is_file(), unusable("is missing, so the backup is incomplete"));
    let bytes = fs::metadata(&path).with_context(unreadable)?.len();
    if bytes != file.bytes {
        return Err(unusable(&format!(
            "is damaged or another file: it has {bytes} bytes instead of {}",
            file.bytes
        )));
    }
    let source = bar.wrap_read(File::open(&path).with_context(unreadable)?);
    let mut reader = ChecksumReader::new(BufReader::new(source));
    let loaded = read_store(&mut reader);
    let (_, checksum) = reader.finish().with_context(unreadable)?;
    ensure!(
        checksum == file.checksum,
        unusable("is damaged or another file: its checksum is wrong")
    );
    let (header, store) = loaded.with_context(unreadable)?;
    check_header(&header, manifest, file).with_context(unreadable)?;
    Ok(store)
}

pub(super) fn check_header(
    header: &FileHeader,
    manifest: &Manifest,
    file: &DataFile,
) -> anyhow::Result<()> {
    ensure!(
        header.cluster.to_string() == manifest.cluster,
        "the data is of another cluster, {}",
        header.cluster
    );
    let is_expected = header.group == GroupId::Partition(PartitionId::new(file.partition))
        && file.slots().all(|slot| header.slots.contains(slot));
    ensure!(is_expected, "the data is of another partition, with the slots {}", header.slots);
    Ok(())
}
