//! The keyspace messages of earlier releases are decoded to the same values, and encoded to the same bytes.

use bytes::Bytes;
use scatterhoard_pending::Statistics;
use scatterhoard_recorded::Transcript;
use scatterhoard_ring::{PartitionId, SlotRange};
use scatterhoard_store::{Cursor, ValueType};

use super::inspect::Field;
use super::message::{decode_request, decode_response, encode_request, encode_response};
use super::sample::{Sample, SampledKey, Share};
use super::{InvalidateScope, KeyFilter, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::admin::info::DatabaseSize;

const PARTITION: PartitionId = PartitionId::new(513);

type Exchange = (&'static str, KeyspaceRequest, Result<KeyspaceReply, KeyspaceError>);

fn exchanges() -> Vec<Exchange> {
    use {KeyspaceReply as Reply, KeyspaceRequest as Request};
    let page = |value_type| Request::Page {
        cursor: Cursor::new(1 << 40),
        count: 100,
        filter: KeyFilter { pattern: "user:*".into(), value_type },
    };
    let keys = Reply::Page { next: Cursor::new(300), keys: vec![b"a".to_vec(), Vec::new()] };
    let tags = Request::Invalidate(InvalidateScope::Tags(vec!["t".into(), "u".into()]));
    let prefix = Request::Invalidate(InvalidateScope::Prefix("user:".into()));
    let statistics = Statistics {
        rows_count: 1,
        operations_count: 2,
        bytes: 3,
        oldest_ms: Some(4),
        dead_letters_count: 5,
        last_error: Some(("down".to_owned(), 6)),
    };
    let queues = Reply::Queues([("likes".to_owned(), statistics)].into());
    let texts = Field::Texts(vec!["n1".to_owned()]);
    let fields = [Field::Text("hash".to_owned()), Field::Number(300), texts, Field::Missing];
    let fields = Reply::Fields(fields.map(|field| ("f".to_owned(), field)).into());
    let random = || Request::Random { random_number: 42 };
    vec![
        ("count", Request::Count, Ok(Reply::Count(300))),
        ("count tagged", Request::CountTagged { tag: "t".into() }, Ok(Reply::Count(1))),
        ("page", page(None), Ok(keys)),
        (
            "page of one type, not done",
            page(Some(ValueType::SortedSet)),
            Err(KeyspaceError::NotDone),
        ),
        ("random key", random(), Ok(Reply::Random(Some(b"k".to_vec())))),
        ("no random key", random(), Ok(Reply::Random(None))),
        ("flush", Request::Flush, Ok(Reply::Flushed)),
        ("flush, too few replicas", Request::Flush, Err(KeyspaceError::TooFewReplicas)),
        ("flush, in doubt", Request::Flush, Err(KeyspaceError::InDoubt)),
        ("invalidate tags", tags, Ok(Reply::Invalidated(0))),
        ("invalidate prefix", prefix, Ok(Reply::Invalidated(7))),
        ("all queues", Request::Queues { queue: None }, Ok(queues)),
        (
            "one queue, cancelled",
            Request::Queues { queue: Some("likes".into()) },
            Err(KeyspaceError::Cancelled),
        ),
        ("inspect", Request::Inspect { key: "k".into() }, Ok(fields)),
    ]
}

fn check(transcript: &mut Transcript, exchanges: Vec<Exchange>) {
    for (name, request, response) in exchanges {
        let block = transcript.block(name);
        block.check_bytes("request", &encode_request(PARTITION, 1750, &request));
        block.check_bytes("response", &encode_response(&response));
        assert_eq!(decode_response(block.bytes("response").into(), &request), Some(response));
        assert_eq!(decode_request(block.bytes("request").into()), Some((PARTITION, 1750, request)));
    }
}

#[test]
fn keyspace_messages_are_those_of_0_1_6() {
    let size = DatabaseSize {
        keys_count: 9,
        expires_count: 8,
        mean_ttl_ms: 300,
        expiring_hashes_count: 2,
    };
    let exchanges = vec![("size", KeyspaceRequest::Size, Ok(KeyspaceReply::Size(size)))];
    check(&mut Transcript::open("0.1.6/keyspace.txt"), exchanges);
}

#[test]
fn keyspace_messages_are_those_of_0_1_5() {
    let key = SampledKey { key: b"k".to_vec(), memory_bytes: 300, has_deadline: true };
    let sample = Sample { keys_count: 9, evicted_count: 2, keys: vec![key] };
    let request = KeyspaceRequest::Sample(Share { count: 5, total: 70 });
    let exchanges = vec![("sample", request, Ok(KeyspaceReply::Sample(sample)))];
    check(&mut Transcript::open("0.1.5/keyspace.txt"), exchanges);
}

#[test]
fn keyspace_messages_are_those_of_0_1_1() {
    let slots = SlotRange::new(5, 300).unwrap();
    let limited = |change| KeyspaceRequest::Limited { slots, change: Box::new(change) };
    let [tags, prefix] =
        [InvalidateScope::Tags(vec!["t".into()]), InvalidateScope::Prefix("p".into())]
            .map(|scope| limited(KeyspaceRequest::Invalidate(scope)));
    let exchanges = vec![
        ("flush some slots", limited(KeyspaceRequest::Flush), Ok(KeyspaceReply::Flushed)),
        ("invalidate tags in some slots", tags, Ok(KeyspaceReply::Invalidated(0))),
        ("invalidate prefix in some slots", prefix, Ok(KeyspaceReply::Invalidated(7))),
        ("flush, disks behind", KeyspaceRequest::Flush, Err(KeyspaceError::DisksBehind)),
    ];
    check(&mut Transcript::open("0.1.1/keyspace.txt"), exchanges);
}

#[test]
fn keyspace_messages_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/keyspace.txt");
    check(&mut transcript, exchanges());
    assert_eq!(decode_request(transcript.block("count expiring").bytes("request").into()), None);

    // The fields of this response are private.
    let (block, request) = (transcript.block("top keys"), KeyspaceRequest::TopKeys { count: 20 });
    block.check_bytes("request", &encode_request(PARTITION, 1750, &request));
    let response = decode_response(Bytes::from(block.bytes("response")), &request).unwrap();
    block.check_bytes("response", &encode_response(&response));
    let text = format!("{response:?}");
    for part in
        ["keys_count: 9", "examined_count: 8", "largest: [TopKey { key: [97], memory_bytes: 300"]
    {
        assert!(text.contains(part), "{text}");
    }
}
