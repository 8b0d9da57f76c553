//! Requests about keys. They are executed like the commands of a Redis client on the any-key port.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, percent_encode};
use scatterhoard_api::{Invalidation, Key, Queues, TopKeys};
use scatterhoard_resp::Value as Reply;
use scatterhoard_ring::Database;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;

use super::{Body, json_response, text_response, typed_response};
use crate::admin::context::{AdminContext, CommandExecutor, CommandFailure, DatabaseChoice};
use crate::outcome::ErrorKind;

type Response = hyper::Response<Body>;

/// Maximum size of a value in a request. Larger ones need a Redis client.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// Time that a request waits for the transfers of other values.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Type, size, time to live and location of a key, or why it is missing.
pub(super) async fn inspect(commands: &dyn CommandExecutor, query: &str) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let Some(key) = query_bytes(query, "key") else { return missing_key() };
    json_reply::<Key>(&commands.execute(database, &[b"HOARD.INSPECT", &key]).await)
}

/// The largest and the most used keys.
pub(super) async fn top_keys(commands: &dyn CommandExecutor, query: &str) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let count = query_bytes(query, "count").unwrap_or_else(|| b"20".to_vec());
    let mut reply = commands.execute(database, &[b"HOARD.TOPKEYS", &count]).await;
    reply.iter_mut().for_each(add_encoded_keys);
    json_reply::<TopKeys>(&reply)
}

/// Adds each key in its form for a query, because JSON cannot hold all bytes.
fn add_encoded_keys(reply: &mut Reply) {
    match reply {
        Reply::Array(values) => values.iter_mut().for_each(add_encoded_keys),
        Reply::Map(fields) => {
            fields.iter_mut().for_each(|(_, value)| add_encoded_keys(value));
            let key = fields.iter().find(|(name, _)| to_json(name) == "key");
            if let Some((_, Reply::Bulk(key))) = key {
                let encoded = percent_encode(key, NON_ALPHANUMERIC).to_string();
                fields.push((Reply::Bulk("encoded-key".into()), Reply::Bulk(encoded.into())));
            }
        }
        _ => {}
    }
}

/// Statistics of the queues of pending writes to databases.
pub(super) async fn queues(commands: &dyn CommandExecutor) -> Response {
    json_reply::<Queues>(&commands.execute(DatabaseChoice::Sharded, &[b"HOARD.QUEUES"]).await)
}

/// The body of a response, which keeps its permit until it is sent.
struct SentValue {
    value: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for SentValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

async fn value_permit(core: &AdminContext) -> Option<OwnedSemaphorePermit> {
    let permit = Arc::clone(&core.value_permits).acquire_owned();
    tokio::time::timeout(PERMIT_TIMEOUT, permit).await.ok()?.ok()
}

fn too_many_values() -> Response {
    let text = "too many values are being transferred; try again\n";
    text_response(StatusCode::SERVICE_UNAVAILABLE, text.to_owned())
}

pub(super) async fn value(
    core: &AdminContext,
    commands: &dyn CommandExecutor,
    query: &str,
) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let Some(key) = query_bytes(query, "key") else { return missing_key() };
    let Some(permit) = value_permit(core).await else { return too_many_values() };
    match commands.execute(database, &[b"GET", &key]).await {
        Ok(Reply::Bulk(value)) => {
            let body = Bytes::from_owner(SentValue { value, _permit: permit });
            typed_response(StatusCode::OK, "application/octet-stream", body)
        }
        Ok(Reply::Null) => no_such_key(),
        Err(CommandFailure { kind: ErrorKind::WrongType, .. }) => {
            let text = "the value is not a string: /api/key shows its type, and a Redis client can read it\n";
            text_response(StatusCode::BAD_REQUEST, text.to_owned())
        }
        other => error_response(&other),
    }
}

pub(super) async fn set_value(
    core: &AdminContext,
    commands: &dyn CommandExecutor,
    query: &str,
    body: Incoming,
) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let Some(key) = query_bytes(query, "key") else { return missing_key() };
    let Some(_permit) = value_permit(core).await else { return too_many_values() };
    let bytes_max = VALUE_BYTES_MAX.min(core.shared.value_bytes_max());
    let Ok(value) = Limited::new(body, bytes_max).collect().await else {
        let text = format!("the value is incomplete, or longer than {bytes_max} bytes\n");
        return text_response(StatusCode::PAYLOAD_TOO_LARGE, text);
    };
    let (value, ttl_ms) = (value.to_bytes(), query_bytes(query, "ttl_ms"));
    let mut words: Vec<&[u8]> = vec![&b"SET"[..], &key, &value];
    if let Some(ttl_ms) = &ttl_ms {
        words.extend([&b"PX"[..], ttl_ms]);
    }
    match commands.execute(database, &words).await {
        Ok(Reply::Simple(_)) => text_response(StatusCode::OK, "ok\n".to_owned()),
        other => error_response(&other),
    }
}

pub(super) async fn delete_value(commands: &dyn CommandExecutor, query: &str) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let Some(key) = query_bytes(query, "key") else { return missing_key() };
    match commands.execute(database, &[b"DEL", &key]).await {
        Ok(Reply::Integer(0)) => no_such_key(),
        Ok(Reply::Integer(_)) => text_response(StatusCode::OK, "deleted\n".to_owned()),
        other => error_response(&other),
    }
}

/// Invalidates a key, all keys with a prefix, or all values with a tag. Values with a tag are counted before, because
/// their invalidation does not examine them.
pub(super) async fn invalidate(commands: &dyn CommandExecutor, query: &str) -> Response {
    let Some(database) = query_database(query) else { return invalid_database() };
    let parameters = ["key", "prefix", "tag"].map(|name| query_bytes(query, name));
    let mut tagged_count = None;
    let reply = match &parameters {
        [Some(key), None, None] => commands.execute(database, &[b"DEL", key]).await,
        [None, Some(prefix), None] if !prefix.is_empty() => {
            commands.execute(database, &[b"HOARD.INVALIDATE", b"PREFIX", prefix]).await
        }
        [None, None, Some(tag)] => {
            tagged_count = commands.count_tagged(database, tag).await;
            commands.execute(database, &[b"HOARD.INVALIDATE", b"TAG", tag]).await
        }
        _ => {
            let text = "expected one parameter: ?key=KEY, ?prefix=PREFIX or ?tag=TAG\n";
            return text_response(StatusCode::BAD_REQUEST, text.to_owned());
        }
    };
    match reply {
        Ok(Reply::Integer(count)) => {
            json_response(&Invalidation { removed_count: count.try_into().ok() })
        }
        Ok(Reply::Simple(_)) => json_response(&Invalidation { removed_count: tagged_count }),
        other => error_response(&other),
    }
}

/// The parameter `db`; `None` if it is invalid.
fn query_database(query: &str) -> Option<DatabaseChoice> {
    match super::query_value(query, "db").as_deref().unwrap_or("0") {
        "sharded" => Some(DatabaseChoice::Sharded),
        index => Database::with_index(index.parse().ok()?).map(DatabaseChoice::Selected),
    }
}

fn invalid_database() -> Response {
    let text = format!("db must be a number from 0 to {}, or sharded\n", Database::COUNT - 1);
    text_response(StatusCode::BAD_REQUEST, text)
}

fn missing_key() -> Response {
    text_response(StatusCode::BAD_REQUEST, "missing parameter: ?key=KEY\n".to_owned())
}

fn no_such_key() -> Response {
    text_response(StatusCode::NOT_FOUND, "no such key\n".to_owned())
}

/// The first parameter with this name. Unlike [`super::query_value`], it may have any bytes.
pub(super) fn query_bytes(query: &str, name: &str) -> Option<Vec<u8>> {
    let decode = |text: &str| percent_decode(text.replace('+', " ").as_bytes()).collect::<Vec<_>>();
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find(|(found, _)| decode(found) == name.as_bytes()).map(|(_, value)| decode(value))
}

/// The response for a command whose reply has the fields of `T`.
fn json_reply<T: DeserializeOwned + Serialize>(reply: &Result<Reply, CommandFailure>) -> Response {
    match reply.as_ref().map(|reply| T::deserialize(to_json(reply))) {
        Ok(Ok(fields)) => json_response(&fields),
        Ok(Err(_)) | Err(_) => error_response(reply),
    }
}

/// The response for a reply that is not the result of its command.
fn error_response(reply: &Result<Reply, CommandFailure>) -> Response {
    let Err(CommandFailure { kind, text }) = reply else {
        return text_response(StatusCode::INTERNAL_SERVER_ERROR, "unexpected reply\n".to_owned());
    };
    let status = match kind {
        ErrorKind::Unavailable | ErrorKind::TooFewReplicas => StatusCode::SERVICE_UNAVAILABLE,
        // Not 5xx: proxies and HTTP clients would repeat the request.
        ErrorKind::InDoubt => StatusCode::CONFLICT,
        ErrorKind::OutOfMemory => StatusCode::INSUFFICIENT_STORAGE,
        ErrorKind::Other
        | ErrorKind::WrongType
        | ErrorKind::KeyExists
        | ErrorKind::Moved
        | ErrorKind::Busy => StatusCode::BAD_REQUEST,
    };
    text_response(status, format!("{text}\n"))
}

fn to_json(reply: &Reply) -> Value {
    let text = |bytes: &[u8]| Value::String(String::from_utf8_lossy(bytes).into_owned());
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::BigNumber(text) => json!(text),
        Reply::Integer(number) => json!(number),
        Reply::Bulk(bytes) | Reply::Verbatim { text: bytes, .. } => text(bytes),
        Reply::Null => Value::Null,
        Reply::Array(values) | Reply::Set(values) | Reply::Push(values) => {
            values.iter().map(to_json).collect()
        }
        // Names of fields in replies have hyphens. Names of queues cannot be confused with them: they remain as they are.
        Reply::Map(pairs) => Value::Object(
            pairs
                .iter()
                .map(|(name, value)| {
                    let name = to_json(name).as_str().unwrap_or_default().to_owned();
                    let is_field = !matches!(value, Reply::Map(_));
                    (if is_field { name.replace('-', "_") } else { name }, to_json(value))
                })
                .collect(),
        ),
        Reply::Double(number) => json!(number),
        Reply::Boolean(value) => json!(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_may_have_any_bytes() {
        let check =
            |query, key: Option<&[u8]>| assert_eq!(query_bytes(query, "key").as_deref(), key);
        check("key=user:1", Some(b"user:1"));
        check("count=1&key=a+b%26%ff%00", Some(b"a b&\xff\0"));
        check("key", Some(b""));
        check("%6bey=a", Some(b"a"));
        check("keys=a", None);
    }

    #[test]
    fn an_unknown_outcome_has_a_status_that_clients_do_not_retry() {
        use ErrorKind::{InDoubt, Other, OutOfMemory, Unavailable};
        let failure = |kind| Err(CommandFailure { kind, text: String::new() });
        let status = |kind| json_reply::<Key>(&failure(kind)).status().as_u16();
        assert_eq!([InDoubt, Unavailable, OutOfMemory, Other].map(status), [409, 503, 507, 400]);
    }

    #[test]
    fn field_names_have_underscores_and_queue_names_remain() {
        let bulk = |text: &str| Reply::Bulk(text.into());
        let fields = Reply::Map(vec![(bulk("oldest-age-ms"), Reply::Integer(5))]);
        let queues = Reply::Map(vec![(bulk("new-likes"), fields)]);
        assert_eq!(to_json(&queues), json!({ "new-likes": { "oldest_age_ms": 5 } }));
    }
}
