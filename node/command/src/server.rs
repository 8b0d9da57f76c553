//! Commands for a node or the cluster.

use scatterhoard_pending::json_values::SelectedRow;
use scatterhoard_pending::{BatchNumber, BucketName, Row};

use crate::{
    ClusterCommand, CommandSpec, Credentials, DiskWait, ExportCommand, FunctionCommand, Glob,
    SaveCommand, ScriptCommand, Shutdown,
};

/// A command for the node or the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum ServerCommand<'a> {
    /// `INFO [section…]`
    Info {
        /// As received, in any case. Empty: the default sections.
        sections: Vec<&'a [u8]>,
    },
    /// `CONFIG …`
    Config(ConfigCommand<'a>),
    /// `COMMAND …`. [`write_query`](crate::write_query) encodes the reply.
    Command(CommandQuery<'a>),
    /// `CLUSTER …`
    Cluster(ClusterCommand<'a>),
    /// `SCRIPT …`
    Script(ScriptCommand<'a>),
    /// `FUNCTION …`
    Function(FunctionCommand<'a>),
    /// `DEBUG SLEEP seconds`: `+OK` after this time.
    DebugSleep {
        /// Milliseconds, rounded: `[0, 2^63)`. The caller must limit it.
        duration_ms: u64,
    },
    /// `LATENCY …`
    Latency(LatencyCommand<'a>),
    /// `SLOWLOG …`
    SlowLog(SlowLogCommand),
    /// `MEMORY …`, except `MEMORY USAGE`, which is a read.
    Memory(MemoryCommand),
    /// `TIME`: seconds since the Unix epoch, and microseconds, as bulk strings.
    Time,
    /// `ROLE`: `master`, the replication offset, and no replicas.
    Role,
    /// `LASTSAVE`: the last save or the start of the node, in seconds since the Unix epoch.
    LastSave,
    /// `SAVE`, `BGSAVE` and `BGREWRITEAOF`
    Save(SaveCommand),
    /// `SHUTDOWN`: no reply, unless it fails.
    Shutdown(Shutdown),
    /// `WAITAOF` with a number above 0: how many leaders and followers have the earlier writes on disk.
    WaitForDisks(DiskWait),
    /// `HOARD.WRITTEN` and `HOARD.ROW`
    Queue(Box<QueueCommand<'a>>),
    /// `SYNC`, `REPLCONF` and `HOARD.EXPORT`
    Export(ExportCommand),
    /// `MODULE LIST`: an empty array.
    Modules,
    /// `ACL …`, except `ACL CAT`, which is a query of the command table.
    Acl(AclCommand<'a>),
    /// `… HELP` of a command with subcommands. [`write_help`](crate::write_help) encodes the reply.
    Help(&'static CommandSpec),
    /// `MIGRATE`: `+OK`, or `+NOKEY` if none of the keys exists.
    Migrate(Box<Migration<'a>>),
    /// `LOLWUT`: a picture and the version.
    Lolwut,
    /// `DEBUG ERROR text`: an error with this printable text, for tests of clients.
    DebugError(String),
}

/// The arguments of `MIGRATE`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Migration<'a> {
    /// Name or address of the target, as received.
    pub host: &'a [u8],
    /// Port of the target.
    pub port: u16,
    /// Database at the target, which checks its range.
    pub database: i64,
    /// Maximum time without progress on the connection to the target: `[1, 2^63)`.
    pub timeout_ms: u64,
    /// As received: maybe none, or with duplicates.
    pub keys: Vec<&'a [u8]>,
    /// `COPY`: the keys are not deleted.
    pub copy: bool,
    /// `REPLACE`: keys at the target are overwritten.
    pub replace: bool,
    /// `AUTH` or `AUTH2`, for the target.
    pub credentials: Option<Credentials<'a>>,
}

/// A command for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclCommand<'a> {
    /// `ACL WHOAMI`
    WhoAmI,
    /// `ACL USERS`
    Users,
    /// `ACL LIST`: one line of rules for each user.
    List,
    /// `ACL GETUSER name`: a map, or nil.
    GetUser(&'a [u8]),
    /// `ACL SETUSER name rule…`
    SetUser(&'a [u8], Vec<&'a [u8]>),
    /// `ACL DELUSER name…`: the number of deleted users.
    DeleteUsers(Vec<&'a [u8]>),
    /// `ACL LOAD`
    Load,
    /// `ACL DRYRUN name command…`: `+OK`, or the reason for a denial.
    DryRun(&'a [u8], Vec<&'a [u8]>),
    /// `ACL LOG [count]`: at most this many entries, newest first.
    Log(usize),
    /// `ACL LOG RESET`
    ResetLog,
    /// `ACL GENPASS [bits]`: this many random hexadecimal digits, from 1 to 1,024.
    GeneratePassword(usize),
}

/// A command for the configuration.
#[derive(Clone, Debug, PartialEq)]
pub enum ConfigCommand<'a> {
    /// `CONFIG GET pattern…`: a map of the settings that match any pattern.
    Get {
        /// At least one.
        patterns: Vec<Glob<'a>>,
    },
    /// `CONFIG SET name value…`: changes all settings or none.
    Set {
        /// At least one. Names are as received, in any case, and without duplicates.
        settings: Vec<(&'a [u8], &'a [u8])>,
    },
    /// `CONFIG RESETSTAT`
    ResetStat,
    /// `CONFIG REWRITE`
    Rewrite,
}

/// A query of the command table.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandQuery<'a> {
    /// `COMMAND`: all entries.
    All,
    /// `COMMAND COUNT`
    Count,
    /// `COMMAND INFO [name…]`: the entries, with nil for unknown names. Without names: all entries.
    Info {
        /// As received.
        names: Vec<&'a [u8]>,
    },
    /// `COMMAND DOCS [name…]`: a map; unknown names are omitted. Without names: all entries.
    Docs {
        /// As received.
        names: Vec<&'a [u8]>,
    },
    /// `COMMAND GETKEYS command…`: the keys of a command.
    GetKeys {
        /// A complete command: at least one word.
        words: Vec<&'a [u8]>,
    },
    /// `COMMAND GETKEYSANDFLAGS command…`: the keys of a command, each with the type of access.
    GetKeysAndFlags {
        /// A complete command: at least one word.
        words: Vec<&'a [u8]>,
    },
    /// `ACL CAT`: the names of the categories.
    Categories,
    /// `COMMAND LIST [FILTERBY …]`: names, including subcommands.
    List(CommandFilter<'a>),
}

/// Filter for `COMMAND LIST`.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandFilter<'a> {
    /// All.
    All,
    /// `MODULE name`: the commands of a module. There are no modules.
    Module,
    /// `ACLCAT category`: the commands in an ACL category.
    Category(&'a [u8]),
    /// `PATTERN pattern`: the commands with a matching name.
    Pattern(Glob<'a>),
}

/// A command for the latency monitor.
#[derive(Clone, Debug, PartialEq)]
pub enum LatencyCommand<'a> {
    /// `LATENCY LATEST`
    Latest,
    /// `LATENCY HISTORY event`
    History {
        /// As received.
        event: &'a [u8],
    },
    /// `LATENCY GRAPH event`
    Graph {
        /// As received.
        event: &'a [u8],
    },
    /// `LATENCY RESET [event…]`: the number of reset events. Without events: resets all.
    Reset {
        /// As received.
        events: Vec<&'a [u8]>,
    },
    /// `LATENCY DOCTOR`
    Doctor,
    /// `LATENCY HISTOGRAM [command…]`. Without commands: all of them.
    Histogram {
        /// Command names, as received.
        commands: Vec<&'a [u8]>,
    },
}

/// A command for the slow log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowLogCommand {
    /// `SLOWLOG GET [count]`
    Get {
        /// Maximum number of entries, newest first. `None`: all.
        count: Option<u64>,
    },
    /// `SLOWLOG LEN`
    Len,
    /// `SLOWLOG RESET`
    Reset,
}

/// A command for the memory of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryCommand {
    /// `MEMORY DOCTOR`
    Doctor,
    /// `MEMORY STATS`
    Stats,
    /// `MEMORY PURGE`
    Purge,
    /// `MEMORY MALLOC-STATS`
    MallocStats,
}

/// A read of a queue of pending writes.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum QueueCommand<'a> {
    /// `HOARD.WRITTEN`: the number of dead letters. A timeout of 0 has no limit.
    Wait { queue: &'a str, timeout_ms: u64 },
    /// `HOARD.ROW` without a receipt: this name.
    Bucket(BucketName<'a>),
    /// `HOARD.ROW`: the selected row with its pending operations.
    Row {
        bucket: BucketName<'a>,
        row: Row<'static>,
        written: BatchNumber,
        selected: SelectedRow<'a>,
    },
}
