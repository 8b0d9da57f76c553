//! Rules for the differences of collections.

use std::mem::discriminant;

use scatterhoard_resp::Value;

use super::{AfterDifference, Exchange, continue_if, diverged_if};

/// The node reports an invalid argument, and Redis that the key, a group or a member is missing, or another type.
pub(super) fn options_first(it: &Exchange<'_>) -> Option<AfterDifference> {
    let names = "lindex lset hscan sscan zscan zunion zinter zdiff zintercard zunionstore zinterstore \
        zdiffstore sort sort_ro incrbyfloat";
    let is_affected = it.is_one_of(names) || it.has_prefix("x") || it.has_prefix("geo");
    let texts = ["WRONGTYPE", "NOGROUP", "no such key", "requires the key", "could not decode"];
    let is_about_key = |error: &str| texts.iter().any(|text| error.contains(text));
    let is_lookup_result = match &it.redis.value {
        // For a missing key, Redis skips the radius and checks the later options.
        Value::Error(text) if text == "ERR syntax error" || text.starts_with("ERR COUNT") => {
            it.has_prefix("georadiusbymember")
        }
        Value::Error(text) => is_about_key(text),
        Value::Null => it.is_command(b"lindex"),
        Value::Integer(0) => it.is_one_of("xdel xack georadiusbymember"),
        Value::Array(items) if items.is_empty() => it.has_prefix("georadiusbymember"),
        _ => it.redis.bytes == b"*2\r\n$1\r\n0\r\n*0\r\n",
    };
    let error = it.error_reply().filter(|error| error.starts_with("ERR ") && !is_about_key(error));
    continue_if(is_affected && is_lookup_result && error.is_some())
}

/// The same elements in another order. Batches of an incomplete scan may differ.
pub(super) fn order_of_elements(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (redis, hoard) = it.values();
    let width = if it.is_one_of("hgetall hscan zscan") { 2 } else { 1 };
    if it.is_one_of("hgetall hkeys hvals smembers sinter sunion sdiff spop") {
        return continue_if(has_same_elements(redis, hoard, width));
    }
    let (Value::Array(redis), Value::Array(hoard)) = (redis, hoard) else { return None };
    let ([at, redis], [other_at, hoard]) = (&redis[..], &hoard[..]) else { return None };
    let is_over = |cursor: &Value| *cursor == Value::Bulk(b"0".to_vec());
    let is_same = if it.is_command(b"zscan") {
        has_same_elements(&with_doubles(redis), &with_doubles(hoard), width)
    } else {
        has_same_elements(redis, hoard, width)
    };
    continue_if(
        it.is_one_of("hscan sscan zscan") && (is_same || !is_over(at) || !is_over(other_at)),
    )
}

/// Returns true if both are aggregates of the same kind with the same groups of `width` values, in any order.
fn has_same_elements(redis: &Value, hoard: &Value, width: usize) -> bool {
    let sorted = |value: &Value| {
        let items = match value {
            Value::Array(items) | Value::Set(items) => items.iter().collect::<Vec<_>>(),
            Value::Map(pairs) => pairs.iter().flat_map(|(name, value)| [name, value]).collect(),
            _ => return None,
        };
        let mut groups: Vec<_> = items.chunks(width).map(|group| format!("{group:?}")).collect();
        groups.sort_unstable();
        Some(groups)
    };
    let is_same_kind = discriminant(redis) == discriminant(hoard);
    is_same_kind && sorted(redis).is_some_and(|groups| Some(groups) == sorted(hoard))
}

pub(super) fn random_elements(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (redis, hoard) = it.values();
    continue_if(it.is_one_of("srandmember hrandfield zrandmember") && has_same_shape(redis, hoard))
}

pub(super) fn random_pop(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (redis, hoard) = it.values();
    diverged_if(it.is_command(b"spop") && has_same_shape(redis, hoard))
}

/// Returns true if the replies differ only in the contents of strings and doubles.
fn has_same_shape(redis: &Value, hoard: &Value) -> bool {
    match (redis, hoard) {
        (Value::Array(redis), Value::Array(hoard)) | (Value::Set(redis), Value::Set(hoard)) => {
            redis.len() == hoard.len() && redis.iter().zip(hoard).all(|(a, b)| has_same_shape(a, b))
        }
        (Value::Bulk(_), Value::Bulk(_)) | (Value::Double(_), Value::Double(_)) => true,
        _ => false,
    }
}

pub(super) fn listpack(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (Value::Bulk(redis), Value::Bulk(hoard)) = it.values() else { return None };
    let is_large = redis == b"quicklist" || redis == b"hashtable";
    continue_if(it.is_command(b"object encoding") && is_large && hoard == b"listpack")
}

/// Equal if doubles are compared by value.
pub(super) fn shortest_doubles(it: &Exchange<'_>) -> Option<AfterDifference> {
    let has_scores = it.has_prefix("z") || it.has_prefix("bz");
    let (redis, hoard) = it.values();
    // The two null values of RESP2 are decoded alike, but must not differ.
    continue_if(has_scores && *redis != Value::Null && with_doubles(redis) == with_doubles(hoard))
}

/// Replaces each string that is a number by one spelling of its value.
fn with_doubles(value: &Value) -> Value {
    match value {
        Value::Array(items) => Value::Array(items.iter().map(with_doubles).collect()),
        Value::Bulk(text) => {
            let number = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
            number.map_or_else(|| value.clone(), |it| Value::Bulk(it.to_string().into_bytes()))
        }
        other => other.clone(),
    }
}

pub(super) fn rank_withscore(it: &Exchange<'_>) -> Option<AfterDifference> {
    let Value::Error(redis) = &it.redis.value else { return None };
    let is_arity = redis.to_ascii_lowercase().contains("wrong number of arg");
    // Only Redis aborts the transaction.
    let after = if it.hoard.is_queued() { diverged_if } else { continue_if };
    after(it.is_one_of("zrank zrevrank") && it.words.len() > 3 && is_arity)
}

pub(super) fn blocking_in_scripts(it: &Exchange<'_>) -> Option<AfterDifference> {
    let names = "blpop brpop blmove brpoplpush bzpopmin bzpopmax xread xreadgroup wait";
    let Value::Error(redis) = &it.redis.value else { return None };
    diverged_if(
        it.is_one_of(names) && redis.contains("not allowed") && redis.contains("from script"),
    )
}

/// Two payloads whose type is not that of a string.
pub(super) fn dump_collections(it: &Exchange<'_>) -> Option<AfterDifference> {
    let (Value::Bulk(redis), Value::Bulk(hoard)) = it.values() else { return None };
    continue_if(it.is_command(b"dump") && *redis.first()? != 0 && *hoard.first()? != 0)
}
