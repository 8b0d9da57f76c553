//! A complete data file, as its folder lists it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use scatterhoard_ring::{CopyInfo, ReplicaInfo, SlotRange};

use super::{BasePart, FileError, FileHeader, FileSummary};

/// A data file. It is not deleted while a reference to it exists.
#[derive(Debug)]
pub struct DataFile {
    /// Its number in the folder.
    pub number: u64,
    /// Its name.
    pub name: String,
    /// Its header.
    pub header: FileHeader,
    /// Set if it has lost data that was synced.
    pub damage: Option<FileError>,
    /// The files that the header refers to, as far as they exist.
    pub bases: Vec<Arc<Self>>,
    /// The synced part.
    pub(super) summary: Mutex<FileSummary>,
    pub(super) is_obsolete: AtomicBool,
    /// Its writer still withdraws it if a write fails.
    pub(super) is_provisional: AtomicBool,
    /// Somebody else has deleted it.
    pub(super) is_gone: AtomicBool,
    /// See [`CopyInfo::is_final`].
    pub(super) is_final: AtomicBool,
}

impl FileHeader {
    /// The file with this header as a copy that is not final.
    #[doc(hidden)]
    pub fn describe(
        &self,
        number: u64,
        summary: FileSummary,
        damage: Option<&FileError>,
    ) -> CopyInfo {
        let Self { group, generation, replica, node, slots, .. } = *self;
        let replica = ReplicaInfo {
            group,
            generation,
            replica,
            votes: false,
            position: summary.position,
            configurations: vec![summary.configuration],
            is_partial: !summary.is_complete,
        };
        let damage = damage.map(ToString::to_string);
        CopyInfo { replica, slots, node, file: Some(number), damage, is_final: false }
    }
}

impl DataFile {
    /// The synced length.
    pub fn bytes(&self) -> u64 {
        self.summary.lock().bytes
    }

    /// A reference to these slots of the synced part.
    pub fn part(&self, slots: SlotRange) -> BasePart {
        BasePart { file: self.number, bytes: self.bytes(), slots }
    }

    /// The description for a recovery.
    pub fn info(&self) -> CopyInfo {
        let mut info =
            self.header.describe(self.number, self.summary.lock().clone(), self.damage.as_ref());
        if info.damage.is_none() && self.is_gone() {
            (info.replica.position, info.damage) = (None, Some(format!("{}: deleted", self.name)));
        }
        CopyInfo { is_final: self.is_final(), ..info }
    }

    /// Returns true if it is intact, and stays until a better file has replaced it.
    pub fn is_reliable(&self) -> bool {
        !self.is_provisional.load(Ordering::SeqCst) && self.damage.is_none() && !self.is_gone()
    }

    /// Records that other files have replaced this one.
    pub fn set_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::SeqCst);
    }

    pub(super) fn set_final(&self) {
        self.is_final.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_final(&self) -> bool {
        self.is_final.load(Ordering::SeqCst)
    }

    pub(super) fn is_obsolete(&self) -> bool {
        self.is_obsolete.load(Ordering::SeqCst)
    }

    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::SeqCst) || self.bases.iter().any(|base| base.is_gone())
    }
}
