use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

struct Foreign;

crate::layout! {
    #[derive(Debug, PartialEq)]
    struct Request<'a> (version 7) {
        partition: PartitionId,
        range: std::ops::Range<u8> as Foreign,
        actions: Vec<Action<'a>> as Counted<u16, Plain, 3>,
        limit: Option<u32> as Optional,
    }

    #[derive(Debug, PartialEq)]
    enum Action<'a> {
        Delete { key: &'a [u8] } = 5,
        Flush = 2,
    }

    #[derive(Debug, PartialEq)]
    struct Response {
        values: Vec<Bytes> as Rest<Plain, 2>,
    }

    #[derive(Debug, PartialEq)]
    struct Extended {
        slot: Slot,
        added: Option<u16> as Trailing,
    }

    impl struct std::ops::Range<u8> as Foreign { end: u8, start: u8 }

    impl enum std::cmp::Ordering as Foreign { Less = 9, Equal = 0, Greater = 1 }
}

const REQUEST: &[u8] = b"\x07\x01\x02\x04\x03\0\x02\x05\0\0\0\x01k\x02\x01\0\0\0\x09";

fn request(actions: Vec<Action<'_>>) -> Request<'_> {
    Request { partition: PartitionId::new(0x0102), range: 3..4, actions, limit: Some(9) }
}

#[test]
fn fields_are_encoded_in_their_order_and_variants_by_their_number() {
    let request = request(vec![Action::Delete { key: b"k" }, Action::Flush]);
    assert_eq!(request.encode(), REQUEST);
    assert_eq!(Request::decode(REQUEST), Some(request));
    assert_eq!(std::cmp::Ordering::Less.encode(), [9][..]);
    assert_eq!(std::cmp::Ordering::decode(&[1][..]), Some(std::cmp::Ordering::Greater));
}

#[test]
fn unknown_versions_variants_and_ids_are_rejected() {
    for (field, at) in [("version", 0), ("variant", 13), ("option", 14)] {
        let mut bytes = REQUEST.to_vec();
        bytes[at] = 3;
        assert_eq!(Request::decode(&bytes[..]), None, "{field}");
    }
    assert_eq!(Slot::decode(&[0x40, 0][..]), None);
}

#[test]
fn only_exact_decoding_rejects_trailing_bytes() {
    let longer = [REQUEST, &[0]].concat();
    assert!(Request::decode(&longer[..]).is_some());
    assert!(Request::decode_exact(&longer[..]).is_none());
    assert!(Request::decode_exact(REQUEST).is_some());
}

#[test]
fn lists_above_their_limit_are_rejected() {
    for count in 0..6 {
        let counted = request((0..count).map(|_| Action::Flush).collect()).encode();
        assert_eq!(Request::decode(&counted).is_some(), count <= 3);
        let rest = Response { values: vec![Bytes::new(); count] }.encode();
        assert_eq!(Response::decode(&rest).is_some(), count <= 2);
    }
}

#[test]
fn a_count_or_length_beyond_the_input_is_rejected() {
    let input = &[0xff; 40][..];
    assert_eq!(<Vec<u64> as Field<'_, Counted<u64>>>::decode(input), None);
    assert_eq!(<Bytes as Field<'_>>::decode(input), None);
}

#[test]
fn a_trailing_option_is_absent_in_the_shorter_message() {
    let slot = Slot::new(1).unwrap();
    for (added, bytes) in [(None, &[0, 1][..]), (Some(2), &[0, 1, 0, 2])] {
        assert_eq!(Extended { slot, added }.encode(), bytes);
        assert_eq!(Extended::decode(bytes), Some(Extended { slot, added }));
    }
    assert_eq!(Extended::decode(&[0, 1, 0][..]), None);
}

#[test]
fn byte_strings_share_the_memory_of_the_message() {
    let message = Response { values: vec!["value".into()] }.encode();
    assert_eq!(Response::decode(&message).unwrap().values[0].as_ptr(), message[4..].as_ptr());
    assert_eq!(<Bytes as Field<'_, Rest>>::decode(&message).unwrap().as_ptr(), message.as_ptr());
}

proptest! {
    #[test]
    fn a_message_is_decoded_and_none_of_its_prefixes(
        keys in vec(any::<Option<Vec<u8>>>(), 0..4),
        limit in any::<Option<u32>>(),
    ) {
        let actions = keys.iter().map(|key| key.as_ref().map_or(Action::Flush, |key| Action::Delete { key }));
        let request = Request { limit, ..request(actions.collect()) };
        let bytes = request.encode();
        prop_assert!((0..bytes.len()).all(|end| Request::decode(&bytes[..end]).is_none()));
        prop_assert_eq!(&Request::decode_exact(&bytes).unwrap(), &request);
    }

    #[test]
    fn changed_bytes_are_rejected_or_encoded_to_themselves(
        changes in vec((0..REQUEST.len(), prop_oneof![0..8u8, any::<u8>()]), 1..4),
    ) {
        let mut bytes = REQUEST.to_vec();
        changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        if let Some(request) = Request::decode(&bytes[..]) {
            prop_assert!(bytes.starts_with(&request.encode()));
        }
    }
}
