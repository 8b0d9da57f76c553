//! Replacements for commands of the mixed pipelines, with keys of several slots. Each has the same effect as its command or
//! none, so the same history checks it.

use scatterhoard_chaos::resp::Value;

/// Fails in the sharded database, and must be rolled back there.
const CROSSING_SCRIPT: &str =
    "redis.call('APPEND',KEYS[1],ARGV[1]);return(redis.call('EXISTS','elsewhere'))";

/// Returns a script for `APPEND`, and a plain transaction for `MSET` and `MGET`, which needs `divide-plain-multi`.
pub(super) fn replace(command: &[String]) -> Option<Vec<Vec<String>>> {
    let lines = match Vec::from_iter(command.iter().map(String::as_str))[..] {
        // No read may see the states in between.
        ["MSET", a, x, b, y] => {
            format!("MULTI\nMSET {a} half {b} half\nDEL {a} {b}\nSET {b} {y}\nSET {a} {x}\nEXEC")
        }
        ["MGET", a, b, c, d] => format!("MULTI\nMGET {a} {b} {c}\nGET {d}\nEXEC"),
        ["APPEND", key, token] => format!("EVAL {CROSSING_SCRIPT} 1 {key} {token}"),
        _ => return None,
    };
    Some(lines.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect())
}

/// Converts the replies to a replacement into the reply to its command. Also returns an event of coverage.
pub(super) fn restore(replies: &[Value]) -> (Value, Option<&'static str>) {
    match replies {
        [Value::Error(text)] if text.starts_with("CROSSSLOT") => (
            Value::Error(format!("CLUSTERDOWN as no effect, after {text}")),
            Some("scripts rolled back"),
        ),
        [.., Value::Array(all)]
            if *all == [Value::ok(), Value::Integer(2), Value::ok(), Value::ok()] =>
        {
            (Value::ok(), Some("plain transactions that write"))
        }
        [.., Value::Array(all)] if let [Value::Array(first), last] = &all[..] => (
            Value::Array(first.iter().chain([last]).cloned().collect()),
            Some("plain transactions that read"),
        ),
        _ => (replies.last().expect("each command has a reply").clone(), None),
    }
}
