//! Arguments of `hoard queues`.

use std::str::FromStr;

use clap::{Args, Subcommand};

use super::admin::AdminArgs;
use crate::remote::databases::DatabaseName;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub(crate) struct QueuesArgs {
    #[command(subcommand)]
    pub(crate) command: Option<QueuesCommand>,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Subcommand)]
pub(crate) enum QueuesCommand {
    /// List the rows of a queue that the database rejected, with their changes and errors
    ///
    /// A dead letter has all operations that were merged for its row, also the valid ones.
    DeadLetters(QueueArgs),
    /// Write rejected rows again, for example after a correction in the database
    ///
    /// Their operations are written after those that were written meanwhile, and can overwrite newer values.
    Retry(RetryArgs),
    /// Delete rejected rows. All their operations are lost, also the valid ones
    Drop(SelectionArgs),
}

#[derive(Args)]
pub(crate) struct QueueArgs {
    /// Name of the queue, as shown by `hoard queues`
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: String,

    /// Only the queue in this database of the cluster, as shown by `hoard queues dead-letters` [default: any]
    #[arg(long, value_name = "DB")]
    pub(crate) database: Option<DatabaseName>,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Args)]
pub(crate) struct SelectionArgs {
    #[command(flatten)]
    pub(crate) queue: QueueArgs,

    /// Ids of the rows, as shown by `hoard queues dead-letters` [default: all]
    #[arg(value_name = "ID", help_heading = None)]
    pub(crate) ids: Vec<DeadLetterName>,

    /// The queues of this name in all databases. If several have dead letters, this, --database or ids are required
    #[arg(long, conflicts_with_all = ["database", "ids"], help_heading = None)]
    pub(crate) all_databases: bool,
}

#[derive(Args)]
pub(crate) struct RetryArgs {
    /// Also the rows that are marked "possibly written". Check first that the database lacks their operations
    #[arg(long)]
    pub(crate) possibly_written: bool,

    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
}

/// A dead letter: its bucket, `-`, and its id in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeadLetterName {
    pub(crate) bucket: u8,
    pub(crate) id: u64,
}

impl FromStr for DeadLetterName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('-');
        let name = parts.and_then(|(bucket, id)| {
            // An id is never 0, which would select all dead letters.
            let id = id.parse().ok().filter(|&id| id > 0)?;
            Some(Self { bucket: bucket.parse().ok()?, id })
        });
        name.ok_or_else(|| "expected an id of `hoard queues dead-letters`".to_owned())
    }
}
