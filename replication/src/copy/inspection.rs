//! Reads and verifies a data folder without changing it: at the start of a node, and for `hoard check`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::atomic::AtomicU64;

use scatterhoard_ring::ClusterMap;
use scatterhoard_ring::codec::{Versioned, decode};
use serde::de::DeserializeOwned;
use tracing::warn;

use super::Disk;
use super::format::{FileHeader, FormatError};
use super::node_file::{self, FileError, MAP_FILE, NODE_FILE, NodeFile};
use super::reader::{FileReader, FileSummary};
use super::statistics::Counted;

const REPLACE_FOLDER: &str = "put the file back, or start this node with an empty folder: it then gets its data from \
    the other nodes, or from `hoard restore`";

/// The content of a data folder.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The newest cluster map. `None` if no node has kept data here.
    pub map: Option<ClusterMap>,
    /// The data files by number, including absent ones.
    pub files: BTreeMap<u64, InspectedFile>,
    /// Defects that lose no data.
    pub warnings: Vec<FileError>,
    pub(super) node: NodeFile,
    pub(super) names: BTreeSet<String>,
}

/// A data file.
#[derive(Clone, Debug)]
pub struct InspectedFile {
    /// Its name in the folder.
    pub name: String,
    /// Its header.
    pub header: FileHeader,
    /// Its valid part.
    pub summary: FileSummary,
    /// Set if it has lost data that was synced.
    pub damage: Option<FileError>,
}

/// Reads all files of a folder, and adds their sizes to `read_bytes` meanwhile. Blocks.
///
/// # Errors
/// No node could start with this folder.
pub fn inspect(disk: &dyn Disk, read_bytes: &AtomicU64) -> Result<Inspection, FileError> {
    let mut inspection = Inspection::of_small_files(disk)?;
    inspection.add_data_files(disk, read_bytes)?;
    Ok(inspection)
}

/// The number at the start of the name of a data file, whatever follows its extension.
pub(super) fn file_number(name: &str) -> Option<u64> {
    let number = name.split_once('-').filter(|(_, rest)| rest.contains(".hoard"))?.0;
    number.parse().ok().filter(|&number| number < u64::MAX / 2)
}

fn describe(damage: &FormatError, valid: &FileSummary) -> String {
    let lost = match (valid.position, valid.is_complete) {
        (None, _) => "all its data",
        (Some(_), false) => "a part of its snapshot and all later writes",
        (Some(_), true) => "the writes from there on",
    };
    format!("{damage}, which loses {lost}")
}

impl Inspection {
    /// Checks that a new folder does not look as if a node would load its files.
    pub(super) fn check_foreign_files(&self, disk: &dyn Disk) -> Result<(), FileError> {
        let find = |ends: &[&str]| {
            self.names
                .iter()
                .find(|name| !self.is_data_folder() && ends.iter().any(|end| name.ends_with(end)))
        };
        if let Some(name) = find(&[".rdb", ".aof", "appendonlydir"]) {
            warn!(path = %disk.path(name).display(), "files of Redis in the data folder are loaded only with `--config redis.conf`, or by `hoard import`");
        }
        match find(&[".backup"]).and(find(&["manifest.json"])) {
            Some(_) => Err(FileError::new(
                disk,
                "",
                "this is a backup; start with an empty folder, and run `hoard restore`",
            )),
            None => Ok(()),
        }
    }

    /// Returns true if a node has used the folder.
    #[must_use]
    pub fn is_data_folder(&self) -> bool {
        self.names.contains(NODE_FILE)
    }

    /// Reads the map and the list of files, and no data file. Blocks.
    ///
    /// # Errors
    /// No node could start with this folder.
    pub fn of_small_files(disk: &dyn Disk) -> Result<Self, FileError> {
        let names = disk.list().map_err(|error| FileError::io(disk, "", &error))?;
        let mut this = Self { names: names.into_iter().collect(), ..Self::default() };
        let has_data = this.data_names().next().is_some();
        let needs_node = has_data || this.names.contains(MAP_FILE);
        this.node = this.read_small(disk, NODE_FILE, needs_node)?.unwrap_or_default();
        this.map = this.read_small(disk, MAP_FILE, has_data || !this.node.files.is_empty())?;
        let seed =
            this.map.as_ref().filter(|map| map.persistence.is_on()).map(|it| it.settings.hash_seed);
        if seed.is_some_and(|seed| this.node.files.values().any(|(it, _)| it.hash_seed != seed)) {
            let problem =
                format!("belongs to another cluster than the data files; {REPLACE_FOLDER}");
            return Err(FileError::new(disk, MAP_FILE, problem));
        }
        Ok(this)
    }

    /// Makes the folder of an unfinished import look empty, and returns the names of its data files. Its map stays on the
    /// disk until another one replaces it, so every start until then finds the mark.
    pub(super) fn discard_unfinished_import(&mut self) -> Option<Vec<String>> {
        self.map.take_if(|map| map.persistence.is_importing)?;
        self.node.files.clear();
        let names = Vec::from_iter(self.data_names().map(|(_, name)| name.clone()));
        self.names.retain(|name| !names.contains(name));
        Some(names)
    }

    fn data_names(&self) -> impl Iterator<Item = (u64, &String)> {
        let names = self.names.iter().filter(|name| name.ends_with(".hoard"));
        names.filter_map(|name| Some((file_number(name)?, name)))
    }

    fn read_small<T: Versioned + DeserializeOwned>(
        &mut self,
        disk: &dyn Disk,
        name: &str,
        is_needed: bool,
    ) -> Result<Option<T>, FileError> {
        let problem = match node_file::read(disk, name) {
            Ok((content, is_damaged)) => {
                let warning = "one of its two copies is damaged; the next start repairs it";
                self.warnings.extend(is_damaged.then(|| FileError::new(disk, name, warning)));
                match decode(&content) {
                    Ok(value) => return Ok(Some(value)),
                    Err(error) => format!("{error}; install the release that has written it"),
                }
            }
            Err(FormatError::Io(error)) if error.kind() != ErrorKind::NotFound => {
                return Err(FileError::io(disk, name, &error));
            }
            Err(FormatError::Io(_)) if !is_needed => return Ok(None),
            Err(FormatError::Io(_)) => {
                format!("missing, and the other files need it; {REPLACE_FOLDER}")
            }
            Err(error @ FormatError::LaterVersion(_)) => format!("{error}; install that release"),
            Err(error) => format!("{error}; {REPLACE_FOLDER}"),
        };
        Err(FileError::new(disk, name, problem))
    }

    pub(super) fn add_data_files(
        &mut self,
        disk: &dyn Disk,
        read_bytes: &AtomicU64,
    ) -> Result<(), FileError> {
        let listed =
            self.node.files.iter().map(|(&number, (it, _))| (number, it.file_name(number)));
        let present = self.data_names().map(|(number, name)| (number, name.clone()));
        // In the order of their numbers, so each base comes first.
        for (number, name) in BTreeSet::from_iter(listed.chain(present)) {
            let listed = self.node.files.get(&number);
            let (header, synced_bytes) =
                listed.filter(|it| it.0.file_name(number) == name).cloned().unzip();
            let input = disk.open(&name).map(|input| Counted(input, read_bytes));
            let reader = input.map_err(FormatError::from).and_then(FileReader::open);
            let problem = match reader {
                Ok(reader) => match self.check_header((number, &name), reader.header()) {
                    Ok(()) => {
                        let header = reader.header().clone();
                        let (summary, error) =
                            reader.read(synced_bytes.unwrap_or(0), &mut |_| Ok(()));
                        let damage = error
                            .map(|error| FileError::new(disk, &name, describe(&error, &summary)));
                        self.files.insert(number, InspectedFile { name, header, summary, damage });
                        continue;
                    }
                    Err(problem) => problem,
                },
                Err(error @ FormatError::LaterVersion(_)) => {
                    return Err(FileError::new(
                        disk,
                        &name,
                        format!("{error}; install that release"),
                    ));
                }
                Err(FormatError::Io(error)) if error.kind() == ErrorKind::PermissionDenied => {
                    return Err(FileError::io(disk, &name, &error));
                }
                Err(FormatError::Io(error)) if error.kind() == ErrorKind::NotFound => {
                    "missing".to_owned()
                }
                Err(error) => error.to_string(),
            };
            if let Some(header) = header {
                let (summary, damage) =
                    (FileSummary::default(), Some(FileError::new(disk, &name, problem)));
                self.files.insert(number, InspectedFile { name, header, summary, damage });
            } else {
                let problem = format!("{problem}; this folder does not use it, so move it away");
                self.warnings.push(FileError::new(disk, &name, problem));
            }
        }
        Ok(())
    }

    fn check_header(&self, (number, name): (u64, &str), header: &FileHeader) -> Result<(), String> {
        let is_own = match self.node.files.get(&number) {
            Some((listed, _)) => listed == header,
            // The power was cut between a change of the file's name and that of the list.
            None => self.node.processes.contains(&header.node),
        };
        if !is_own || header.file_name(number) != name {
            return Err("has the content of another file, or is from another folder".to_owned());
        }
        header.base_parts().iter().try_for_each(|part| match self.files.get(&part.file) {
            Some(base) if base.summary.is_complete && base.summary.bytes >= part.bytes => Ok(()),
            Some(base) => Err(format!("continues {}, which is damaged", base.name)),
            None => Err(format!("continues file number {}, which is missing", part.file)),
        })
    }
}
