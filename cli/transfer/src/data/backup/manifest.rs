//! The manifest of a backup: its files with their slots and checksums, and the data that is in no partition.
//!
//! Every later release must read each version. Any change that an earlier release must not ignore needs a new one.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scatterhoard_api::DatabaseSettings;
use scatterhoard_slots::{Database, PartitionId, Slot, SlotRange};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::checksum;
use crate::data::transfer::record::Library;

const FORMAT: &str = "scatterhoard-backup";

/// The latest version. Only a backup with a protected database, or with a sharded one other than 0, needs it.
const VERSION: u64 = 2;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) cluster: String,
    /// Unix time of the start. The backup has every write that was acknowledged before.
    pub(super) time_ms: u64,
    pub(super) hash_seed: String,
    pub(super) has_unsharded_database_0: bool,
    #[serde(default)]
    pub(super) database_settings: DatabaseSettings,
    pub(super) files: Vec<DataFile>,
    /// As in [`scatterhoard_api::BackupPlan`].
    pub(super) functions: Vec<String>,
    pub(super) users: Vec<Vec<String>>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DataFile {
    /// Determines the name and the database.
    pub(super) partition: u16,
    /// First and last slot of each range that counts. After a merge, an earlier file may provide the other slots.
    pub(super) slots: Vec<[u16; 2]>,
    pub(super) bytes: u64,
    pub(super) checksum: String,
}

impl DataFile {
    pub(super) fn database(&self) -> Database {
        PartitionId::new(self.partition).database()
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().flat_map(|&[first, last]| first..=last).filter_map(Slot::new)
    }
}

impl Manifest {
    pub(super) fn encode(&self) -> anyhow::Result<String> {
        self.check()?;
        let mut content = json!(self);
        let checksum = checksum_of(&mut content);
        let is_plain = self.number_of(Database::ZERO) == 0
            && self.database_settings.noeviction_databases.is_empty();
        let version = if is_plain { 1 } else { VERSION };
        let document = json!({ "format": FORMAT, "version": version, "checksum": checksum, "content": content });
        Ok(format!("{document:#}\n"))
    }

    pub(super) fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let mut document: Value = serde_json::from_slice(bytes).context("it is damaged")?;
        ensure!(document["format"] == FORMAT, "it is not the manifest of a backup");
        match document["version"].as_u64() {
            Some(1..=VERSION) => {}
            Some(version) if version > VERSION => bail!(
                "it has version {version}, and this release reads only versions up to {VERSION}; use a later release of hoard"
            ),
            _ => bail!("it is damaged: it has no version"),
        }
        let checksum = checksum_of(&mut document["content"]);
        ensure!(
            document["checksum"] == checksum,
            "it is damaged or was edited: its checksum is wrong"
        );
        let manifest = Self::deserialize(&document["content"]).context("it is damaged")?;
        manifest.check().map(|()| manifest)
    }

    /// The number under which the keys of a database are restored.
    pub(super) fn number_of(&self, database: Database) -> u8 {
        let sharded = self.database_settings.sharded_database;
        sharded.filter(|_| database.is_sharded()).unwrap_or(database.index())
    }

    fn check(&self) -> anyhow::Result<()> {
        let sharded = self.number_of(Database::ZERO);
        let is_unique =
            sharded == 0 || self.files.iter().all(|it| it.database().index() != sharded);
        ensure!(
            sharded < Database::COUNT && is_unique,
            "the sharded database cannot have the number {sharded}"
        );
        let databases = self.files.iter().map(DataFile::database).chain([Database::ZERO]);
        for database in databases.collect::<BTreeSet<_>>() {
            let (mut next, index) = (0, self.number_of(database));
            for [first, last] in self.ranges(database) {
                ensure!(first <= last && last < Slot::COUNT, "{first}-{last} is no range of slots");
                ensure!(first >= next, "slot {first} of database {index} is in two files");
                ensure!(first == next, "slot {next} of database {index} is in no file");
                next = last + 1;
            }
            ensure!(next == Slot::COUNT, "slot {next} of database {index} is in no file");
        }
        self.libraries()?;
        self.users().map(drop)
    }

    /// The ranges of all files of a database, in order.
    fn ranges(&self, database: Database) -> Vec<[u16; 2]> {
        let files = self.files.iter().filter(|file| file.database() == database);
        let mut ranges: Vec<_> = files.flat_map(|file| &file.slots).copied().collect();
        ranges.sort_unstable();
        ranges
    }

    /// The parts of a range that are in no file yet.
    pub(super) fn missing(&self, database: Database, range: SlotRange) -> Vec<[u16; 2]> {
        let (mut next, end) = (range.first().number(), range.last().number() + 1);
        let mut missing = Vec::new();
        for [first, last] in self.ranges(database).into_iter().chain([[end, end]]) {
            if next < first.min(end) {
                missing.push([next, first.min(end) - 1]);
            }
            next = next.max(last + 1);
        }
        missing
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add)
    }

    pub(super) fn libraries(&self) -> anyhow::Result<Vec<Library>> {
        let library = |encoded| {
            let code = STANDARD.decode(encoded).context("a function library is damaged")?;
            Ok(Library { name: library_name(&code), code })
        };
        self.functions.iter().map(library).collect()
    }

    pub(super) fn users(&self) -> anyhow::Result<Vec<User>> {
        let user = |words: &Vec<String>| {
            let mut words = words.iter().map(|word| STANDARD.decode(word).ok());
            Some(User { name: words.next()??, rules: words.collect::<Option<_>>()? })
        };
        self.users.iter().map(|words| user(words).context("a user is damaged")).collect()
    }
}

pub(super) struct User {
    pub(super) name: Vec<u8>,
    pub(super) rules: Vec<Vec<u8>>,
}

/// Does not depend on white space or on the order of fields.
fn checksum_of(content: &mut Value) -> String {
    content.sort_all_objects();
    checksum::of(content.to_string().as_bytes())
}

/// The name in the first line, `#!lua name=NAME`. A node has accepted that line.
fn library_name(code: &[u8]) -> Vec<u8> {
    let start =
        code.windows(5).position(|it| it.eq_ignore_ascii_case(b"name=")).map_or(0, |at| at + 5);
    let word = code[start..].iter().take_while(|byte| !byte.is_ascii_whitespace());
    word.filter(|byte| !b"\"'".contains(byte)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_ranges(ranges: &[[u16; 2]]) -> Manifest {
        let file =
            |(partition, &range)| DataFile { partition, slots: vec![range], ..DataFile::default() };
        Manifest { files: (0..).zip(ranges).map(file).collect(), ..Manifest::default() }
    }

    #[test]
    fn each_slot_must_be_in_one_file() {
        let complete = with_ranges(&[[10, 16_383], [0, 9]]);
        assert_eq!(Manifest::decode(complete.encode().unwrap().as_bytes()).unwrap(), complete);
        for (ranges, error) in [
            (&[][..], "slot 0 of database 0 is in no file"),
            (&[[0, 8], [10, 16_383]], "slot 9 of database 0 is in no file"),
            (&[[0, 16_382]], "slot 16383 of database 0 is in no file"),
            (&[[0, 10], [10, 16_383]], "slot 10 of database 0 is in two files"),
            (&[[0, u16::MAX]], "0-65535 is no range of slots"),
        ] {
            assert_eq!(with_ranges(ranges).check().unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn a_merged_partition_provides_only_the_missing_slots() {
        let saved = with_ranges(&[[30, 39], [10, 19]]);
        let missing =
            |first, end| saved.missing(Database::ZERO, SlotRange::new(first, end).unwrap());
        assert_eq!(missing(0, Slot::COUNT), [[0, 9], [20, 29], [40, 16_383]]);
        assert_eq!(missing(15, 25), [[20, 24]]);
        assert!(missing(10, 20).is_empty());
    }
}
