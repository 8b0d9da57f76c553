//! Messages of the near cache: loads of values, and polls for their invalidations.

use std::time::Duration;

use bytes::Bytes;
use scatterhoard_near::{Invalidated, InvalidationBatch, KeyHash, LeaderTerm, LogIndex, StreamId};
use scatterhoard_ring::{Database, Generation, PartitionId, Slot};
use scatterhoard_wire::field::{Counted, Optional, Plain, Rest};
use scatterhoard_wire::{encode_as, layout};

use crate::peer::foreign::Foreign;
use crate::peer::request::requests;

const VERSION: u8 = 1;

/// Maximum number of keys in a message.
pub(super) const KEYS_COUNT_MAX: usize = 16_384;

/// Marks an entry without expiry.
const NO_EXPIRY: u64 = u64::MAX;

requests! {
    Load on Bulk: LoadRequest as Layout => LoadResponse as Layout;
    Hits on Bulk: HitReport as Layout => LoadResponse as Layout;
    PollInvalidations on Control: PollMessage as Layout => PollResponse as Layout;
}

layout! {
    /// Requests the values of keys, and registers the sender for their invalidations.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct LoadRequest (version VERSION) {
        /// Larger values are not sent. 0: see [`LoadRequest::report`].
        pub(super) value_bytes_max: u32,
        pub(super) keys: Vec<Bytes> as Rest<Plain, KEYS_COUNT_MAX>,
    }

    /// A [report](LoadRequest::report) for an unsharded database.
    pub(crate) struct HitReport (version VERSION) {
        pub(super) database: Database,
        pub(super) load: LoadRequest,
    }

    /// Answer to a [`LoadRequest`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct LoadResponse (version VERSION) {
        /// One for each key, in the order of the request.
        pub(super) values: Vec<LoadedValue> as Rest<Plain, KEYS_COUNT_MAX>,
    }

    /// The response for one key.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(super) enum LoadedValue {
        /// Not available from this node, or not now.
        Unavailable = 0,
        Absent = 1,
        /// Not a string, or larger than requested.
        Uncacheable = 2,
        Value {
            /// Remaining time to live; `None`: no expiry.
            ttl: Option<Duration> as TtlMillis,
            value: Bytes,
        } = 3,
    }

    /// A poll for invalidations, from a subscriber to a leader.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct PollMessage (version VERSION) {
        /// Maximum time that the response may wait for invalidations, in milliseconds.
        pub(super) hold_ms: u16,
        pub(super) partitions: Vec<PollPosition> as Rest,
    }

    /// Poll position in one partition: everything after the received batches of a stream, or a new stream.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) struct PollPosition {
        pub(super) partition: PartitionId,
        pub(super) stream: Option<StreamId> as Optional<Foreign>,
        pub(super) received: u64,
    }

    /// Answer to a [`PollMessage`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct PollResponse (version VERSION) {
        /// In the order of the request.
        pub(super) partitions: Vec<PolledPartition> as Rest,
    }

    /// The response for one partition.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(super) struct PolledPartition {
        pub(super) partition: PartitionId,
        /// `None`: the subscriber has to be reset.
        pub(super) batch: Option<InvalidationBatch<KeyHash>> as Optional<Foreign>,
    }

    impl struct InvalidationBatch<KeyHash> as Foreign {
        stream: StreamId as Foreign,
        number: u64,
        leader_term: LeaderTerm as Foreign,
        log_index: LogIndex as Foreign,
        invalidations: Invalidated<KeyHash> as Foreign,
    }

    impl struct LeaderTerm as Foreign { generation: Generation, term: u64 }

    impl enum Invalidated<KeyHash> as Foreign {
        Changed { keys: Vec<KeyHash> as Counted<u32, Foreign>, slots: Vec<Slot> as Counted<u16> } = 0,
        Everything = 1,
    }
}

/// The format of a time to live: milliseconds, or [`NO_EXPIRY`].
enum TtlMillis {}

encode_as! {
    Option<Duration> as TtlMillis => u64,
        |ttl| ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok()).unwrap_or(NO_EXPIRY),
        |millis| (millis != NO_EXPIRY).then(|| Duration::from_millis(millis));
    KeyHash as Foreign => u64, KeyHash::bits, KeyHash::new;
    LogIndex as Foreign => u64, LogIndex::index, LogIndex::new;
    StreamId as Foreign => u64, StreamId::number, StreamId::new;
}

impl LoadRequest {
    /// A report of hits: a load of no values, which only counts as a use of the keys. Every release understands it, but
    /// earlier ones also register the keys, and count them in their statistics.
    pub(super) fn report(keys: Vec<Bytes>) -> Self {
        Self { value_bytes_max: 0, keys }
    }

    pub(super) fn is_report(&self) -> bool {
        self.value_bytes_max == 0
    }
}

impl LoadResponse {
    /// The values. `None`: there is not exactly one for each key of the request.
    pub(super) fn values_for(self, request: &LoadRequest) -> Option<Vec<LoadedValue>> {
        (self.values.len() == request.keys.len()).then_some(self.values)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use scatterhoard_wire::field::Field;

    use super::*;

    fn load() -> LoadRequest {
        let keys = vec![Bytes::from_static(b"a"), Bytes::new(), Bytes::from(vec![7; 300])];
        LoadRequest { value_bytes_max: 1 << 20, keys }
    }

    fn loaded() -> Vec<LoadedValue> {
        let value = Bytes::from_static(b"v");
        let ttl = Some(Duration::from_millis(1500));
        vec![
            LoadedValue::Unavailable,
            LoadedValue::Absent,
            LoadedValue::Uncacheable,
            LoadedValue::Value { ttl, value: value.clone() },
            LoadedValue::Value { ttl: None, value },
        ]
    }

    fn request() -> PollMessage {
        let position = |partition, stream: Option<u64>| PollPosition {
            partition: PartitionId::new(partition),
            stream: stream.map(StreamId::new),
            received: 9,
        };
        PollMessage {
            hold_ms: 50,
            partitions: vec![position(0, None), position(513, Some(1 << 40))],
        }
    }

    fn polled() -> Vec<PolledPartition> {
        let batch = |invalidations| InvalidationBatch {
            stream: StreamId::new(0x0102_0304_0506_0708),
            number: 3,
            leader_term: LeaderTerm { generation: Generation::new(2), term: 5 },
            log_index: LogIndex::new(77),
            invalidations,
        };
        let slots = vec![Slot::new(16_383).expect("16,383 is the last slot")];
        let keys = vec![KeyHash::new(1), KeyHash::new(u64::MAX)];
        let polled = |id, batch| PolledPartition { partition: PartitionId::new(id), batch };
        vec![
            polled(1, None),
            polled(2, Some(batch(Invalidated::Changed { keys, slots }))),
            polled(3, Some(batch(Invalidated::Everything))),
        ]
    }

    #[test]
    fn decoding_returns_the_encoded_message() {
        assert_eq!(LoadRequest::decode(&load().encode()), Some(load()));
        let response = LoadResponse { values: loaded() };
        assert_eq!(LoadResponse::decode(&response.encode()), Some(response));
        assert_eq!(PollMessage::decode(&request().encode()), Some(request()));
        let response = PollResponse { partitions: polled() };
        assert_eq!(PollResponse::decode(&response.encode()), Some(response));
    }

    #[test]
    fn a_response_must_have_one_value_for_each_key() {
        for count in 0..=loaded().len() {
            let response = LoadResponse { values: loaded()[..count].to_vec() };
            assert_eq!(response.values_for(&load()).is_some(), count == load().keys.len());
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        #[track_caller]
        fn check(body: &Bytes, golden: &str) {
            assert_eq!(body.escape_ascii().to_string(), golden);
        }
        let keys = vec![Bytes::from_static(b"key")];
        check(
            &LoadRequest { value_bytes_max: 1 << 20, keys }.encode(),
            r"\x01\x00\x10\x00\x00\x00\x00\x00\x03key",
        );
        check(
            &LoadResponse { values: loaded()[..4].to_vec() }.encode(),
            r"\x01\x00\x01\x02\x03\x00\x00\x00\x00\x00\x00\x05\xdc\x00\x00\x00\x01v",
        );
        check(
            &request().encode(),
            concat!(
                r"\x01\x002\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\t",
                r"\x02\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\t",
            )
            .replace(r"\t", "\\t")
            .as_str(),
        );
        check(
            &PollResponse { partitions: polled()[..2].to_vec() }.encode(),
            concat!(
                r"\x01\x00\x01\x00\x00\x02\x01\x01\x02\x03\x04\x05\x06\x07\x08",
                r"\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x05",
                r"\x00\x00\x00\x00\x00\x00\x00M\x00\x00\x00\x00\x02",
                r"\x00\x00\x00\x00\x00\x00\x00\x01\xff\xff\xff\xff\xff\xff\xff\xff\x00\x01?\xff",
            ),
        );
    }

    proptest! {
        #[test]
        fn invalid_bytes_never_cause_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..96),
            version in any::<bool>(),
        ) {
            let mut body = bytes;
            if version && let Some(first) = body.first_mut() {
                *first = VERSION;
            }
            let body = Bytes::from(body);
            let _any = LoadRequest::decode(&body);
            let _any = LoadResponse::decode(&body);
            let _any = PollMessage::decode(&body);
            let _any = PollResponse::decode(&body);
        }
    }
}
