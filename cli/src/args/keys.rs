//! Arguments of `hoard keys`.

use clap::Args;

use super::{AdminArgs, BoundedInt};
use crate::remote::databases::DatabaseName;
use crate::units::HumanDuration;

#[derive(Args)]
pub(crate) struct KeysArgs {
    /// Only this database: a number, or sharded for database 0 of the cluster port [default: all]
    #[arg(long, value_name = "N")]
    pub(crate) database: Option<DatabaseName>,

    /// Number of rows in each table
    #[arg(long, value_name = "N", default_value = "20")]
    pub(crate) count: BoundedInt<1, 1000>,

    /// Maximum number of segments in a prefix. Within that, a prefix ends where the keys begin to differ by an id
    #[arg(long, value_name = "N", default_value = "8")]
    pub(crate) depth: BoundedInt<1, 64>,

    /// The characters that end a segment, in ASCII
    #[arg(long, value_name = "CHARACTERS", default_value = ":/|#._-", allow_hyphen_values = true)]
    pub(crate) separators: String,

    /// Time for which commands are watched for the hottest keys; 0s leaves them out
    #[arg(long, value_name = "TIME", default_value = "2s")]
    pub(crate) watch: HumanDuration,

    /// Print the results as JSON
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
