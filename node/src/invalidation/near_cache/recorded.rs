//! The messages of 5078941 for near caches are decoded to the same values, and encoded to the same bytes. The tests in
//! `message.rs` have the bytes of the other forms.

use scatterhoard_near::{Invalidated, KeyHash};
use scatterhoard_recorded::Transcript;

use super::message::*;

#[test]
fn responses_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/near-cache.txt");
    let block = transcript.block("loaded value without expiry");
    let loaded = [LoadedValue::Value { ttl: None, value: "v".into() }];
    block.check_bytes("response", &encode_load_response(&loaded));
    assert_eq!(decode_load_response(block.bytes("response").into(), 1), Some(loaded.into()));

    let block = transcript.block("invalidation of everything");
    let responses = decode_poll_response(block.bytes("response").into()).unwrap();
    block.check_bytes("response", &encode_poll_response(&responses));
    let [(_, Some(batch))] = &responses[..] else { panic!("{responses:?}") };
    assert_eq!((batch.number, &batch.invalidations), (3, &Invalidated::<KeyHash>::Everything));

    let block = transcript.block("hash of the key user:1 with the seed 9, in invalidations");
    block.check_bytes("hash", &KeyHash::from_key(b"user:1", 9).bits().to_be_bytes());
}
