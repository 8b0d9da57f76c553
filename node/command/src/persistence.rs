//! Commands that write data to disks, or send it to the client as an RDB file.

use scatterhoard_store::dump::export::RdbVersion;

/// A command for the files of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveCommand {
    /// `SAVE`: `+OK` when the new files are complete.
    Save,
    /// `BGSAVE`: fails during another save.
    Background,
    /// `BGSAVE SCHEDULE`: starts after another save.
    Scheduled,
    /// `BGREWRITEAOF`
    Rewrite,
}

/// The options of `SHUTDOWN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// No option, or only those without an effect: `NOW` and `FORCE`.
    Stop,
    /// `NOSAVE`: leaves the dump as it is.
    NoSave,
    /// `SAVE`: stops only after a save.
    Save,
    /// `SAVE FORCE`: also stops if the save fails.
    TrySave,
    /// `ABORT`
    Abort,
}

/// `WAITAOF numlocal numreplicas timeout`. The default waits for nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskWait {
    /// True if the leader must have the writes on its disk.
    pub needs_leader: bool,
    /// Number of followers that must have them on theirs.
    pub followers_count: u64,
    /// Milliseconds: `[0, 2^63)`. 0 means no timeout.
    pub timeout_ms: u64,
}

/// A command for an RDB file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportCommand {
    /// `REPLCONF option value…`: `+OK`. Options without an effect are omitted.
    Configure(Vec<SyncOption>),
    /// `REPLCONF ACK` and `GETACK`, which have no reply.
    Acknowledge,
    /// `SYNC`: the file, then the connection closes.
    Sync,
    /// `HOARD.EXPORT BEGIN`: `+OK`. It replaces an earlier export of the connection, and has the same keys as `SYNC`.
    Begin(ExportOptions),
    /// `HOARD.EXPORT PLAN`: the plan of a backup, as JSON, with the any-key addresses of the leaders.
    Plan,
    /// `HOARD.EXPORT PARTITION id`: begins the data file of a partition, and returns an estimate of its length.
    Partition(u16),
    /// `HOARD.EXPORT NEXT`: within a second, a map with these fields, or an error that ends the export.
    ///
    /// - `bytes`: the next bytes of the file; may be empty.
    /// - `last`: 1 if the file is complete.
    /// - `found`, `written`, `tagged`: keys since the previous reply: found by the survey, written, and with tags.
    /// - `sharded`: in the last reply, the number of keys of the cluster port, if the file lacks them.
    /// - `skipped`: a sentence for each key that was left out.
    Next,
}

/// An option of `REPLCONF` for a later `SYNC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncOption {
    /// `listening-port`: the client is a server.
    ListeningPort,
    /// `rdb-only`: true if the client expects no commands after the file.
    FileOnly(bool),
    /// `rdb-filter-only`
    Content(ExportContent),
}

/// The parts of the data in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExportContent {
    /// Keys and functions.
    #[default]
    All,
    /// No keys.
    Functions,
    /// An empty file.
    Nothing,
}

/// The options of `HOARD.EXPORT BEGIN`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExportOptions {
    /// `None`: the lowest one that holds the data, among those that both Redis and Valkey load.
    pub version: Option<RdbVersion>,
    /// Values that the file cannot hold are listed, instead of ending the export.
    pub skips_unsupported: bool,
}
