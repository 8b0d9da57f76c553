//! The files of one folder, and the part of them that a power cut may undo.
//!
//! Only syncs order anything, as in the weakest model of Pillai et al., "All File Systems Are Not Created Equal", 2014.
//! A rename is atomic.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use rand::RngExt;
use rand::rngs::StdRng;

/// Unit in which data is lost. Smaller than a sector, so that the short batches of a simulation are torn, too.
const BLOCK_BYTES: usize = 32;

/// Identifies a file, whatever its name is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Inode(usize);

#[derive(Clone, Default)]
pub(super) struct File {
    pub(super) bytes: Vec<u8>,
    synced_length: usize,
}

impl File {
    pub(super) fn sync(&mut self) {
        self.synced_length = self.bytes.len();
    }

    /// Leaves a hole instead of the unsynced data. A later sync succeeds, as on Linux.
    pub(super) fn drop_unsynced(&mut self) {
        self.bytes[self.synced_length..].fill(0);
    }

    fn tear(&mut self, rng: &mut StdRng) {
        let (start, end) = (self.synced_length, self.bytes.len());
        let lengths = [start, end, rng.random_range(start..=end)];
        self.bytes.truncate(lengths[rng.random_range(0..lengths.len())]);
        if rng.random() {
            for block in self.bytes[start..].chunks_mut(BLOCK_BYTES) {
                match rng.random_range(0..8) {
                    0 => block.fill(0),
                    1 => block.fill_with(|| rng.random()),
                    _ => {}
                }
            }
        }
        self.sync();
    }
}

/// A creation, rename or removal.
#[derive(Clone)]
struct NameChange {
    inode: Inode,
    from: Option<String>,
    to: Option<String>,
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, Inode>) {
        if self.from.is_some() {
            names.retain(|_, inode| *inode != self.inode);
        }
        names.extend(self.to.clone().map(|name| (name, self.inode)));
    }
}

#[derive(Clone, Default)]
pub(super) struct Files {
    /// Also the removed ones, which may be open or return.
    files: Vec<File>,
    names: BTreeMap<String, Inode>,
    synced_names: BTreeMap<String, Inode>,
    unsynced_changes: Vec<NameChange>,
}

impl Files {
    pub(super) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    pub(super) fn contains(&self, part: &[u8]) -> bool {
        let mut contents = self.names.values().map(|inode| &self.files[inode.0].bytes);
        contents.any(|bytes| bytes.windows(part.len()).any(|it| it == part))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.names.values().map(|inode| self.files[inode.0].bytes.len() as u64).sum()
    }

    pub(super) fn file(&mut self, inode: Inode) -> &mut File {
        &mut self.files[inode.0]
    }

    pub(super) fn named(&mut self, name: &str) -> io::Result<&mut File> {
        Ok(self.file(self.find(name)?))
    }

    pub(super) fn create(&mut self, name: &str) -> Inode {
        if let Ok(inode) = self.find(name) {
            *self.file(inode) = File::default();
            return inode;
        }
        let inode = Inode(self.files.len());
        self.files.push(File::default());
        self.change(NameChange { inode, from: None, to: Some(name.to_owned()) });
        inode
    }

    /// Without a new name, removes the file.
    pub(super) fn rename(&mut self, from: &str, to: Option<&str>) -> io::Result<()> {
        let inode = self.find(from)?;
        self.change(NameChange { inode, from: Some(from.to_owned()), to: to.map(str::to_owned) });
        Ok(())
    }

    pub(super) fn sync_names(&mut self) {
        self.synced_names.clone_from(&self.names);
        self.unsynced_changes.clear();
    }

    pub(super) fn synced_part(&self) -> Self {
        let mut part = Self::default();
        for (name, inode) in &self.synced_names {
            let File { bytes, synced_length } = &self.files[inode.0];
            let copy = part.create(name);
            part.file(copy).bytes = bytes[..*synced_length].to_vec();
        }
        part
    }

    /// Keeps a random part of everything that is not synced. Returns true if there was any such thing.
    pub(super) fn lose_power(&mut self, rng: &mut StdRng) -> bool {
        let mut had_unsynced = !self.unsynced_changes.is_empty();
        self.names.clone_from(&self.synced_names);
        for change in self.unsynced_changes.iter().filter(|_| rng.random()) {
            change.apply(&mut self.names);
        }
        self.sync_names();
        for inode in self.names.values() {
            let file = &mut self.files[inode.0];
            had_unsynced |= file.synced_length < file.bytes.len();
            file.tear(rng);
        }
        had_unsynced
    }

    fn find(&self, name: &str) -> io::Result<Inode> {
        self.names.get(name).copied().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced_changes.push(change);
    }
}
