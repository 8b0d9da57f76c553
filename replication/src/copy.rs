//! Copies of replicas on disk. The disk of a node acts as one more follower of each of its replicas.
//!
//! Raft itself stays in memory: a restarted node has new replicas, and its files never vote. They are read only by a
//! recovery, which compares all copies of a group. So a disk that has lost writes, or was cloned, cannot break an
//! election, and a slow or failed one delays no heartbeat.
//!
//! `writer` writes the files of one replica into a [`Folder`]. `durability` has their progress, with which a leader
//! delays commits, and `back_pressure` delays or rejects writes. `format`, `reader` and the `states` of the writer are pure.

mod back_pressure;
mod data_file;
mod disk;
pub(crate) mod durability;
mod excerpts;
mod final_marks;
mod folder;
mod format;
mod inspection;
mod node_file;
mod notes;
mod open_file;
mod reader;
mod save_policy;
mod set_aside;
mod snapshot;
mod stalls;
mod start_record;
mod states;
mod statistics;
pub(crate) mod tap;
pub(crate) mod writer;

pub use back_pressure::DiskPace;
pub use data_file::DataFile;
pub use disk::{Disk, DiskFile, DiskSpace, SystemDisk};
pub use durability::{DiskProblem, FileProgress};
pub use folder::Folder;
pub use format::{Base, BasePart, FileHeader, FormatError, file_with_records};
pub use inspection::{InspectedFile, Inspection, inspect};
pub use node_file::{FileError, SavedPromises};
pub use reader::{Content, FileReader, FileSummary};
pub use save_policy::SavePolicy;
pub use snapshot::{Interrupted, SnapshotStream};
pub use statistics::{DiskStatistics, SYNC_BUCKETS};
pub use writer::{FileStart, SNAPSHOT_PAUSE_MIN};
