//! Messages of keyspace commands between nodes, encoded by [`scatterhoard_wire`].
//!
//! They borrow keys and patterns, which may be as long as values.

use std::mem::discriminant;

use bytes::Bytes;
use scatterhoard_command::KeyspaceCommand;
use scatterhoard_pending::{Answer, Statistics};
use scatterhoard_ring::{PartitionId, SlotRange};
use scatterhoard_store::{Cursor, ValueType};
use scatterhoard_wire::{DecodeError, Versioned, decode_up_to, encode};
use serde::{Deserialize, Serialize, Serializer};

use super::inspect::{Fields, TopKeys};
use super::sample::{Sample, Share};
use super::{InvalidateScope, KeyFilter, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::admin::info::DatabaseSize;
use crate::peer::format::{Format, invalid_fields};
use crate::peer::request::requests;

/// Maximum length of a message. Connections have a lower limit, which depends on the largest value.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

requests! { Keyspace on Bulk: PartitionRequest as Self => Bytes as Raw; }

/// A request to the leader of a partition. Its response is for [`decode_response`].
pub(crate) struct PartitionRequest {
    pub(super) partition: PartitionId,
    pub(super) remaining_ms: u32,
    pub(super) request: KeyspaceRequest,
}

impl Format<Self> for PartitionRequest {
    fn to_body(message: &Self) -> Bytes {
        encode_request(message.partition, message.remaining_ms, &message.request)
    }

    fn from_body(body: &Bytes) -> Result<Self, DecodeError> {
        let (partition, remaining_ms, request) =
            decode_request(body.clone()).ok_or_else(invalid_fields)?;
        Ok(Self { partition, remaining_ms, request })
    }
}

#[derive(Serialize, Deserialize)]
struct Request<'a> {
    partition: PartitionId,
    remaining_ms: u32,
    #[serde(borrow)]
    command: Command<'a>,
}

impl Versioned for Request<'_> {
    const VERSION: u8 = 2;
}

#[derive(Serialize, Deserialize)]
enum Command<'a> {
    Count,
    Page {
        cursor: u64,
        count: u32,
        #[serde(borrow)]
        pattern: ByteString<'a>,
        /// The name of a type; empty: any.
        value_type: ByteString<'a>,
    },
    Random {
        random_number: u64,
    },
    Flush,
    InvalidateTags(Vec<ByteString<'a>>),
    InvalidatePrefix(ByteString<'a>),
    Queues(Option<ByteString<'a>>),
    Inspect(ByteString<'a>),
    TopKeys(u32),
    CountTagged(ByteString<'a>),
    /// Keeps the numbers of the later variants.
    Unused,
    /// Sent only after a reshape, so all members can read it.
    Limited(SlotRange, Option<Scope<'a>>),
    Sample(Share),
    Size,
}

/// The scope of an invalidation.
#[derive(Serialize, Deserialize)]
enum Scope<'a> {
    Tags(#[serde(borrow)] Vec<ByteString<'a>>),
    Prefix(ByteString<'a>),
}

impl<'a> Scope<'a> {
    fn of(scope: &'a InvalidateScope) -> Self {
        match scope {
            InvalidateScope::Tags(tags) => {
                Self::Tags(tags.iter().map(|it| ByteString(it)).collect())
            }
            InvalidateScope::Prefix(prefix) => Self::Prefix(ByteString(prefix)),
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Response<'a> {
    Count(u64),
    Page {
        next: u64,
        #[serde(borrow)]
        keys: Vec<ByteString<'a>>,
    },
    Random(Option<ByteString<'a>>),
    Flushed,
    Invalidated(u64),
    NotDone,
    TooFewReplicas,
    InDoubt,
    Cancelled,
    /// Names, and statistics as an encoded [`Answer`].
    Queues(Vec<(&'a str, ByteString<'a>)>),
    Fields(Fields),
    TopKeys(TopKeys),
    /// Sent only with persistence, so all members can read it.
    DisksBehind,
    Sample(Sample),
    Size(DatabaseSize),
}

impl Versioned for Response<'_> {}

/// A byte string that is encoded as a whole. serde encodes a slice one byte at a time.
#[derive(Deserialize)]
struct ByteString<'a>(&'a [u8]);

impl Serialize for ByteString<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

pub(super) fn encode_request(
    partition: PartitionId,
    remaining_ms: u32,
    request: &KeyspaceRequest,
) -> Bytes {
    let command = match request {
        KeyspaceRequest::Count => Command::Count,
        KeyspaceRequest::Size => Command::Size,
        KeyspaceRequest::Page { cursor, count, filter } => {
            let value_type = ByteString(filter.value_type.map_or("", ValueType::name).as_bytes());
            Command::Page {
                cursor: cursor.number(),
                count: *count,
                pattern: ByteString(&filter.pattern),
                value_type,
            }
        }
        KeyspaceRequest::Random { random_number } => {
            Command::Random { random_number: *random_number }
        }
        KeyspaceRequest::Flush => Command::Flush,
        KeyspaceRequest::Invalidate(scope) => match Scope::of(scope) {
            Scope::Tags(tags) => Command::InvalidateTags(tags),
            Scope::Prefix(prefix) => Command::InvalidatePrefix(prefix),
        },
        KeyspaceRequest::Queues { queue } => Command::Queues(queue.as_deref().map(ByteString)),
        KeyspaceRequest::Inspect { key } => Command::Inspect(ByteString(key)),
        KeyspaceRequest::TopKeys { count } => Command::TopKeys(*count),
        KeyspaceRequest::Sample(share) => Command::Sample(*share),
        KeyspaceRequest::CountTagged { tag } => Command::CountTagged(ByteString(tag)),
        KeyspaceRequest::Limited { slots, change } => match &**change {
            KeyspaceRequest::Invalidate(scope) => Command::Limited(*slots, Some(Scope::of(scope))),
            KeyspaceRequest::Flush => Command::Limited(*slots, None),
            _ => unreachable!("only changes are limited"),
        },
    };
    Bytes::from(encode(&Request { partition, remaining_ms, command }))
}

/// The partition, the remaining time in milliseconds, and the request. `None`: invalid request.
pub(super) fn decode_request(body: Bytes) -> Option<(PartitionId, u32, KeyspaceRequest)> {
    let Request { partition, remaining_ms, command } =
        decode_up_to::<_, MESSAGE_BYTES_MAX>(&body).ok()?;
    let owned = |bytes: ByteString<'_>| body.slice_ref(bytes.0);
    let invalidate = |scope: Scope<'_>| {
        KeyspaceRequest::Invalidate(match scope {
            Scope::Tags(tags) => InvalidateScope::Tags(tags.into_iter().map(owned).collect()),
            Scope::Prefix(prefix) => InvalidateScope::Prefix(owned(prefix)),
        })
    };
    let request = match command {
        Command::Count => KeyspaceRequest::Count,
        Command::Unused => return None,
        Command::Size => KeyspaceRequest::Size,
        Command::Page { cursor, count, pattern, value_type } => {
            let filter = KeyFilter {
                pattern: owned(pattern),
                value_type: ValueType::from_name(value_type.0),
            };
            KeyspaceRequest::Page { cursor: Cursor::new(cursor), count, filter }
        }
        Command::Random { random_number } => KeyspaceRequest::Random { random_number },
        Command::Flush => KeyspaceRequest::Flush,
        Command::InvalidateTags(tags) => invalidate(Scope::Tags(tags)),
        Command::InvalidatePrefix(prefix) => invalidate(Scope::Prefix(prefix)),
        Command::Queues(queue) => KeyspaceRequest::Queues { queue: queue.map(owned) },
        Command::Inspect(key) => KeyspaceRequest::Inspect { key: owned(key) },
        Command::TopKeys(count) if count > KeyspaceCommand::TOP_KEYS_COUNT_MAX => return None,
        Command::TopKeys(count) => KeyspaceRequest::TopKeys { count },
        Command::Sample(share) if share.count > KeyspaceCommand::SAMPLE_COUNT_MAX => return None,
        Command::Sample(share) => KeyspaceRequest::Sample(share),
        Command::CountTagged(tag) => KeyspaceRequest::CountTagged { tag: owned(tag) },
        Command::Limited(slots, scope) => {
            let change = Box::new(scope.map_or(KeyspaceRequest::Flush, invalidate));
            KeyspaceRequest::Limited { slots, change }
        }
    };
    Some((partition, remaining_ms, request))
}

pub(super) fn encode_response(result: &Result<KeyspaceReply, KeyspaceError>) -> Bytes {
    let encoded_queues: Vec<_> = match result {
        Ok(KeyspaceReply::Queues(queues)) => queues.iter().map(encode_queue).collect(),
        Ok(_) | Err(_) => Vec::new(),
    };
    let response = match result {
        Ok(KeyspaceReply::Count(count)) => Response::Count(*count),
        Ok(KeyspaceReply::Page { next, keys }) => {
            let keys = keys.iter().map(|key| ByteString(key)).collect();
            Response::Page { next: next.number(), keys }
        }
        Ok(KeyspaceReply::Random(key)) => Response::Random(key.as_deref().map(ByteString)),
        Ok(KeyspaceReply::Flushed) => Response::Flushed,
        Ok(KeyspaceReply::Invalidated(count)) => Response::Invalidated(*count),
        Ok(KeyspaceReply::Queues(_)) => {
            let queues = encoded_queues.iter().map(|(name, answer)| (*name, ByteString(answer)));
            Response::Queues(queues.collect())
        }
        Ok(KeyspaceReply::Fields(fields)) => Response::Fields(fields.clone()),
        Ok(KeyspaceReply::TopKeys(top)) => Response::TopKeys(top.clone()),
        Ok(KeyspaceReply::Sample(sample)) => Response::Sample(sample.clone()),
        Ok(KeyspaceReply::Size(size)) => Response::Size(*size),
        Err(
            KeyspaceError::NotDone
            | KeyspaceError::OtherLeader
            | KeyspaceError::Reshaped
            | KeyspaceError::Moved,
        ) => Response::NotDone,
        Err(KeyspaceError::TooFewReplicas) => Response::TooFewReplicas,
        Err(KeyspaceError::DisksBehind) => Response::DisksBehind,
        Err(KeyspaceError::InDoubt) => Response::InDoubt,
        Err(KeyspaceError::Cancelled) => Response::Cancelled,
    };
    Bytes::from(encode(&response))
}

fn encode_queue<'q>((name, statistics): (&'q String, &Statistics)) -> (&'q str, Vec<u8>) {
    let mut out = Vec::new();
    Answer::Statistics(statistics.clone()).encode(&mut out);
    (name, out)
}

fn decode_queue((name, answer): (&str, ByteString<'_>)) -> Option<(String, Statistics)> {
    match Answer::decode(answer.0).ok()? {
        Answer::Statistics(statistics) => Some((name.to_owned(), statistics)),
        Answer::Row(_) | Answer::DeadLetters(_) => None,
    }
}

/// `None`: not a valid response to this request.
pub(super) fn decode_response(
    body: Bytes,
    request: &KeyspaceRequest,
) -> Option<Result<KeyspaceReply, KeyspaceError>> {
    let reply = match decode_up_to::<_, MESSAGE_BYTES_MAX>(&body).ok()? {
        Response::Count(count) => KeyspaceReply::Count(count),
        Response::Page { next, keys } => {
            let keys = keys.iter().map(|key| key.0.to_vec()).collect();
            KeyspaceReply::Page { next: Cursor::new(next), keys }
        }
        Response::Random(key) => KeyspaceReply::Random(key.map(|key| key.0.to_vec())),
        Response::Flushed => KeyspaceReply::Flushed,
        Response::Invalidated(count) => KeyspaceReply::Invalidated(count),
        Response::Queues(queues) => {
            KeyspaceReply::Queues(queues.into_iter().map(decode_queue).collect::<Option<_>>()?)
        }
        Response::Fields(fields) => KeyspaceReply::Fields(fields),
        Response::TopKeys(top) => KeyspaceReply::TopKeys(top),
        Response::Sample(sample) => KeyspaceReply::Sample(sample),
        Response::Size(size) => KeyspaceReply::Size(size),
        Response::NotDone => return Some(Err(KeyspaceError::NotDone)),
        Response::TooFewReplicas => return Some(Err(KeyspaceError::TooFewReplicas)),
        Response::DisksBehind => return Some(Err(KeyspaceError::DisksBehind)),
        Response::InDoubt => return Some(Err(KeyspaceError::InDoubt)),
        Response::Cancelled => return Some(Err(KeyspaceError::Cancelled)),
    };
    // Each request has one kind of reply.
    (discriminant(&reply) == discriminant(&request.empty_reply())).then_some(Ok(reply))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::server::commands::keyspace::inspect::Field;

    fn requests() -> [KeyspaceRequest; 13] {
        let limited = |change| KeyspaceRequest::Limited {
            slots: SlotRange::new(7, 300).unwrap(),
            change: Box::new(change),
        };
        let cursor = Cursor::new(0x0123_4567_89ab_cdef);
        [
            KeyspaceRequest::Count,
            KeyspaceRequest::Page {
                cursor,
                count: 100,
                filter: KeyFilter {
                    pattern: Bytes::from_static(b"user:*"),
                    value_type: Some(ValueType::List),
                },
            },
            KeyspaceRequest::Random { random_number: 42 },
            KeyspaceRequest::Flush,
            KeyspaceRequest::Invalidate(InvalidateScope::Tags(vec![
                Bytes::from_static(b"t"),
                Bytes::new(),
            ])),
            KeyspaceRequest::Invalidate(InvalidateScope::Prefix(Bytes::from_static(b"user:"))),
            KeyspaceRequest::Queues { queue: None },
            KeyspaceRequest::Queues { queue: Some(Bytes::from_static(b"likes")) },
            KeyspaceRequest::Inspect { key: Bytes::from_static(b"k") },
            KeyspaceRequest::TopKeys { count: 20 },
            limited(KeyspaceRequest::Flush),
            limited(KeyspaceRequest::Invalidate(InvalidateScope::Tags(vec!["t".into()]))),
            limited(KeyspaceRequest::Invalidate(InvalidateScope::Prefix("user:".into()))),
        ]
    }

    #[test]
    fn requests_are_decoded_as_they_were_encoded() {
        for request in requests() {
            let body = encode_request(PartitionId::new(513), 1750, &request);
            assert_eq!(decode_request(body), Some((PartitionId::new(513), 1750, request)));
        }
    }

    #[test]
    fn responses_are_decoded_as_they_were_encoded() {
        let [count, page, random, flush, tags, prefix, queues, _, inspect, top, limited, ..] =
            requests();
        let statistics = Statistics { rows_count: 7, oldest_ms: Some(5), ..Statistics::default() };
        let statistics = [("likes".to_owned(), statistics)].into();
        let keys = vec![b"a".to_vec(), Vec::new(), vec![0; 300]];
        let responses = [
            (&count, Ok(KeyspaceReply::Count(7))),
            (&page, Ok(KeyspaceReply::Page { next: Cursor::START, keys })),
            (&limited, Ok(KeyspaceReply::Flushed)),
            (&random, Ok(KeyspaceReply::Random(None))),
            (&random, Ok(KeyspaceReply::Random(Some(Vec::new())))),
            (&random, Ok(KeyspaceReply::Random(Some(b"key".to_vec())))),
            (&flush, Ok(KeyspaceReply::Flushed)),
            (&tags, Ok(KeyspaceReply::Invalidated(0))),
            (&prefix, Ok(KeyspaceReply::Invalidated(300))),
            (&queues, Ok(KeyspaceReply::Queues(statistics))),
            (&inspect, Ok(KeyspaceReply::Fields(vec![("type".to_owned(), Field::Missing)]))),
            (&top, Ok(KeyspaceReply::TopKeys(TopKeys::default()))),
            (&count, Err(KeyspaceError::NotDone)),
            (&flush, Err(KeyspaceError::TooFewReplicas)),
            (&flush, Err(KeyspaceError::DisksBehind)),
            (&flush, Err(KeyspaceError::InDoubt)),
            (&flush, Err(KeyspaceError::Cancelled)),
        ];
        for (request, response) in responses {
            let body = encode_response(&response);
            assert_eq!(decode_response(body, request), Some(response));
        }
        let count_response = encode_response(&Ok(KeyspaceReply::Count(7)));
        assert_eq!(
            decode_response(count_response, &flush),
            None,
            "the response belongs to another request"
        );
    }

    #[test]
    fn the_encoding_of_a_request_does_not_change() {
        let [_, page, ..] = requests();
        let body = encode_request(PartitionId::new(513), 1750, &page);
        let golden =
            b"\x02\xfb\x01\x02\xfb\xd6\x06\x01\xfd\xef\xcd\xab\x89\x67\x45\x23\x01\x64\x06user:*\x04list";
        assert_eq!(body.escape_ascii().to_string(), golden.escape_ascii().to_string());
    }

    #[test]
    fn keys_may_be_longer_than_other_messages() {
        let keys = vec![vec![b'k'; scatterhoard_wire::ENCODED_BYTES_MAX + 1]];
        let response = Ok(KeyspaceReply::Page { next: Cursor::START, keys });
        let [_, page, ..] = requests();
        assert!(decode_response(encode_response(&response), &page) == Some(response));
    }

    #[test]
    fn truncated_requests_are_rejected() {
        for request in requests() {
            let body = encode_request(PartitionId::new(513), 1750, &request);
            assert!((0..body.len()).all(|end| decode_request(body.slice(..end)).is_none()));
        }
    }

    proptest! {
        #[test]
        fn no_message_is_accepted_with_a_byte_more(bytes in prop::collection::vec(any::<u8>(), 0..64), version in any::<bool>()) {
            let mut body = bytes;
            if version && let Some(first) = body.first_mut() {
                *first = 1 + *first % 2;
            }
            let (longer, body) = (Bytes::from([&body[..], &[0]].concat()), Bytes::from(body));
            prop_assert!(decode_request(body.clone()).and(decode_request(longer.clone())).is_none());
            for request in requests() {
                let [one, other] = [&body, &longer].map(|it| decode_response(it.clone(), &request));
                prop_assert!(one.and(other).is_none());
            }
        }
    }
}
