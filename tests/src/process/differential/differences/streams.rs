//! Rules for the differences of streams.

use scatterhoard_resp::Value;

use super::{AfterDifference, Exchange, continue_if, diverged_if};

/// Fields of `XINFO` with times, with the size of the index, or with estimates that Redis 7.2 has corrected.
const VARYING_FIELDS: [&str; 8] = [
    "idle",
    "inactive",
    "seen-time",
    "active-time",
    "radix-tree-keys",
    "radix-tree-nodes",
    "entries-read",
    "lag",
];

/// Equal except for the varying fields.
pub(super) fn stream_details(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (redis, hoard) = it.values();
    let is_list = matches!(redis, Value::Array(_) | Value::Map(_));
    continue_if(it.is_one_of("xinfo xpending") && is_list && timeless(redis) == timeless(hoard))
}

/// Removes the varying fields, and the times of pending entries.
fn timeless(value: &Value) -> Value {
    use Value::{Array, Bulk, Integer, Map};
    let is_kept =
        |name: &Value| !VARYING_FIELDS.iter().any(|it| *name == Bulk(it.as_bytes().into()));
    match value {
        Map(pairs) => {
            let kept = pairs.iter().filter(|(name, _)| is_kept(name));
            Map(kept.map(|(name, value)| (name.clone(), timeless(value))).collect())
        }
        Array(items) => match &items[..] {
            // An ID, perhaps a consumer, a time, and the number of deliveries.
            [names @ .., Integer(_), count @ Integer(_)] => {
                Array(names.iter().chain([count]).cloned().collect())
            }
            _ => Array(
                items.chunks(2).filter(|it| is_kept(&it[0])).flatten().map(timeless).collect(),
            ),
        },
        other => other.clone(),
    }
}

pub(super) fn stream_errors(it: &Exchange<'_>) -> Option<AfterDifference> {
    if it.redis.bytes == b"+OK\r\n" {
        return diverged_if(it.error_reply()?.ends_with("current max_deleted_entry_id"));
    }
    let (redis, hoard) = it.both_errors()?;
    let starts = ["ERR Unbalanced ", "ERR The ID specified in XSETID is smaller than "];
    continue_if(starts.iter().any(|start| redis.starts_with(start) && hoard.starts_with(start)))
}
