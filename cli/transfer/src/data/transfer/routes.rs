//! Decides which databases of a source are copied, and to which ones of the target.

use std::collections::BTreeMap;

use anyhow::bail;

use super::key_writer::Route;
use super::report::{counted, warn};

pub(super) const HIGH_DATABASE_HINT: &str =
    "the target has the databases 0 to 15; use --from-database, and end --to with one of them";

/// `keys_counts` has the databases of the source with keys. Warns of those without a route: many URLs end with `/0` out of
/// habit.
pub(super) fn plan_routes(
    keys_counts: &BTreeMap<u32, u64>,
    from: Option<u32>,
    to: Option<u32>,
) -> anyhow::Result<Vec<Route>> {
    let mut databases: Vec<u32> = match from {
        Some(database) => vec![database],
        None => keys_counts.keys().copied().collect(),
    };
    if databases.is_empty() {
        // The counts of a cluster are not from one instant, and may miss keys that move.
        databases.push(0);
    }
    if to.is_some() && databases.len() > 1 {
        let names: Vec<_> = databases.iter().map(u32::to_string).collect();
        bail!(
            "--to names one database, but the source has keys in the databases {}; \
             name one with --from-database, or none in --to",
            names.join(", ")
        );
    }
    for (database, &count) in
        keys_counts.iter().filter(|(it, _)| from.is_some_and(|from| from != **it))
    {
        let keys = counted(count, "key", "keys");
        warn(&format!("database {database} with {keys} is not copied: another one was selected"));
    }
    Ok(databases.into_iter().map(|from| Route { from, to: to.unwrap_or(from) }).collect())
}
