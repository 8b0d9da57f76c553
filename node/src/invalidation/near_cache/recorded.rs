//! The messages of 5078941 for near caches are decoded to the same values, and encoded to the same bytes. The tests in
//! `message.rs` have the bytes of the other forms.

use scatterhoard_near::{Invalidated, KeyHash};
use scatterhoard_recorded::Transcript;
use scatterhoard_wire::field::Field;

use super::message::*;

#[test]
fn responses_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/near-cache.txt");
    let block = transcript.block("loaded value without expiry");
    let loaded = LoadResponse { values: vec![LoadedValue::Value { ttl: None, value: "v".into() }] };
    block.check_bytes("response", &loaded.encode());
    assert_eq!(LoadResponse::decode(&block.bytes("response")[..]), Some(loaded));

    let block = transcript.block("invalidation of everything");
    let response = PollResponse::decode(&block.bytes("response")[..]).unwrap();
    block.check_bytes("response", &response.encode());
    let [PolledPartition { batch: Some(batch), .. }] = &response.partitions[..] else {
        panic!("{response:?}")
    };
    assert_eq!((batch.number, &batch.invalidations), (3, &Invalidated::<KeyHash>::Everything));

    let block = transcript.block("hash of the key user:1 with the seed 9, in invalidations");
    block.check_bytes("hash", &KeyHash::from_key(b"user:1", 9).bits().to_be_bytes());
}
