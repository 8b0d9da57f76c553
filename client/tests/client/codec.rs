//! Codec tests: encoded values can be decoded, and foreign data is rejected, never with a wrong value, a
//! panic, or a large allocation.

use std::collections::BTreeMap;
use std::thread;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use scatterhoard_client::cache::Key as _;
use scatterhoard_client::codec::{
    Bincode, Codec, CodecError, CodecId, Compression, Json, MessagePack, Raw, ValueFormat,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Article {
    title: String,
    stock: Option<u64>,
    tags: Vec<String>,
    prices: BTreeMap<String, i64>,
    state: State,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Draft,
    Sold { to: String },
}

fn article() -> impl Strategy<Value = Article> {
    let state = prop_oneof![Just(State::Draft), ".*".prop_map(|to| State::Sold { to })];
    let prices = btree_map(".{0,4}", any::<i64>(), 0..20);
    let parts = (".*", any::<Option<u64>>(), vec(".*", 0..20), prices, state);
    parts.prop_map(|(title, stock, tags, prices, state)| Article {
        title,
        stock,
        tags,
        prices,
        state,
    })
}

/// Each codec with each compression.
fn formats<V: Serialize + for<'a> Deserialize<'a> + 'static>() -> Vec<ValueFormat<V>> {
    let codecs = [ValueFormat::new(MessagePack), ValueFormat::new(Json), ValueFormat::new(Bincode)];
    codecs.into_iter().flat_map(compressed).collect()
}

fn compressed<V: 'static>(format: ValueFormat<V>) -> [ValueFormat<V>; 3] {
    let zstd = Compression::Zstd { level: 3 };
    [Compression::None, zstd, Compression::Lz4]
        .map(|compression| format.clone().compressed(compression).compressed_from(16))
}

proptest! {
    #[test]
    fn values_are_decoded_and_equal_values_have_equal_bytes(
        articles in vec(article(), 1..8),
    ) {
        for format in formats::<Article>() {
            let first: Vec<_> = articles.iter().map(|it| format.encode(it).unwrap()).collect();
            for (article, bytes) in articles.iter().zip(&first).rev() {
                // Again, after others, and in a thread that has encoded nothing before.
                prop_assert_eq!(&format.encode(article).unwrap(), bytes);
                prop_assert_eq!(&format.decode(bytes).unwrap(), article);
            }
            let elsewhere = thread::scope(|scope| {
                scope.spawn(|| format.encode(&articles[0]).unwrap()).join().unwrap()
            });
            prop_assert_eq!(&elsewhere, &first[0]);
        }
    }

    #[test]
    fn each_digit_of_a_float_is_kept(coordinates in vec(-180.0..180.0_f64, 20)) {
        for format in formats::<Vec<f64>>() {
            let encoded = format.encode(&coordinates).unwrap();
            prop_assert_eq!(&format.decode(&encoded).unwrap(), &coordinates);
        }
    }

    #[test]
    fn raw_bytes_and_text_are_unchanged(bytes in vec(any::<u8>(), 0..300), text in ".*") {
        for format in compressed(ValueFormat::<Bytes>::new(Raw)) {
            let bytes = Bytes::from(bytes.clone());
            prop_assert_eq!(format.decode(&format.encode(&bytes).unwrap()).unwrap(), bytes);
        }
        for format in compressed(ValueFormat::<Vec<u8>>::new(Raw)) {
            prop_assert_eq!(&format.decode(&format.encode(&bytes).unwrap()).unwrap(), &bytes);
        }
        for format in compressed(ValueFormat::<String>::new(Raw)) {
            prop_assert_eq!(&format.decode(&format.encode(&text).unwrap()).unwrap(), &text);
        }
    }

    #[test]
    fn decoding_any_bytes_does_not_panic(header in any::<u8>(), rest in vec(any::<u8>(), 0..200)) {
        let bytes = Bytes::from([vec![header], rest].concat());
        for format in formats::<Article>() {
            if let Ok(article) = format.decode(&bytes) {
                prop_assert_eq!(format.decode(&format.encode(&article).unwrap()).unwrap(), article);
            }
        }
        let _any = ValueFormat::<String>::new(Raw).decode(&bytes);
        let _any = ValueFormat::<Vec<Vec<u64>>>::new(Bincode).decode(&bytes);
        let _any = ValueFormat::<serde_json::Value>::new(MessagePack).decode(&bytes);
    }

    #[test]
    fn decoding_a_corrupt_value_does_not_panic(
        article in article(),
        at in any::<prop::sample::Index>(),
        flip in 1..=255u8,
        cut in any::<bool>(),
    ) {
        for format in formats::<Article>() {
            let mut bytes = format.encode(&article).unwrap().to_vec();
            let at = at.index(bytes.len());
            if cut { bytes.truncate(at) } else { bytes[at] ^= flip }
            let decoded = format.decode(&bytes.into());
            prop_assert!(!cut || decoded.is_err(), "a part of a value was taken for one");
        }
    }

    #[test]
    fn plain_text_is_never_decoded_as_a_value(text in ".+") {
        for format in formats::<String>() {
            prop_assert!(matches!(format.decode(&text.clone().into()), Err(CodecError::Foreign)));
        }
    }
}

#[test]
fn the_stored_format_is_stable() {
    fn check(format: ValueFormat<String>, value: &str, stored: &[u8]) {
        assert_eq!(format.encode(&value.to_owned()).unwrap(), stored);
        assert_eq!(format.decode(&Bytes::copy_from_slice(stored)).unwrap(), value);
    }
    check(ValueFormat::new(MessagePack), "hello", b"\x80\xa5hello");
    check(ValueFormat::new(Json), "hello", b"\x81\"hello\"");
    check(ValueFormat::new(Bincode), "hello", b"\x82\x05hello");
    check(ValueFormat::new(Raw), "hello", b"\x83hello");
    // Data compressed by other encoders can be decoded.
    let lz4 = Bytes::from_static(b"\xa3\x28\0\0\0\x1fa\x01\0\x0fPaaaaa");
    assert_eq!(ValueFormat::<String>::new(Raw).decode(&lz4).unwrap(), "a".repeat(40));
}

#[test]
fn values_of_another_codec_or_version_are_rejected() {
    let json = ValueFormat::<String>::new(Json).encode(&"hello".to_owned()).unwrap();
    let read = ValueFormat::<String>::new(MessagePack).decode(&json);
    let Err(CodecError::OtherCodec { found, expected }) = read else { panic!("{read:?}") };
    assert_eq!((found, expected), (CodecId::JSON, CodecId::MESSAGE_PACK));

    for header in [0, 0x7f, 0b1011_0011, 0b1100_0011] {
        let read = ValueFormat::<String>::new(Raw).decode(&Bytes::from(vec![header, 1, 2]));
        assert!(matches!(read, Err(CodecError::Foreign)), "{header:#b}: {read:?}");
    }
    let nothing = ValueFormat::<String>::new(Raw).decode(&Bytes::new());
    assert!(matches!(nothing, Err(CodecError::Foreign)), "{nothing:?}");
}

#[test]
fn an_incompressible_value_is_stored_uncompressed() {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut noise = Vec::new();
    while noise.len() < 4096 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend(state.to_le_bytes());
    }
    let [plain, short @ ..] = compressed(ValueFormat::<Vec<u8>>::new(Raw));
    let stored = plain.encode(&noise).unwrap();
    for format in short {
        assert_eq!(format.encode(&noise).unwrap(), stored, "{format:?}");
        assert!(format.encode(&vec![0; 4096]).unwrap().len() < 100, "{format:?}");
        assert_eq!(format.decode(&stored).unwrap(), noise);
    }
}

#[test]
fn a_wrong_length_field_causes_no_large_allocation() {
    for (header, packed) in [(0x93, &b"\x28\xb5\x2f\xfd"[..]), (0xa3, &b"\x1fa\x01\0"[..])] {
        for length in [0x0100_0000u32, u32::MAX] {
            let stored = [&[header], &length.to_le_bytes()[..], packed].concat();
            let read = ValueFormat::<Vec<u8>>::new(Raw).decode(&stored.into());
            let refused =
                matches!(read, Err(CodecError::Compressed(_) | CodecError::TooLong { .. }));
            assert!(refused, "{read:?}");
        }
    }
}

#[test]
fn codecs_do_not_trust_length_fields() {
    // Each contains a length greater than any memory.
    let message_pack = b"\x80\xdb\xff\xff\xff\xffhello";
    assert!(ValueFormat::<String>::default().decode(&Bytes::from_static(message_pack)).is_err());
    let bincode = Bytes::from_static(b"\x82\xfd\xff\xff\xff\xff\xff\xff\xff\x7fhello");
    assert!(ValueFormat::<String>::new(Bincode).decode(&bincode).is_err());
    assert!(ValueFormat::<Vec<u64>>::new(Bincode).decode(&bincode).is_err());
}

#[test]
fn a_deeply_nested_value_is_an_error_without_stack_overflow() {
    fn check(codec: impl Codec<serde_json::Value>, header: u8, opened: u8) {
        let stored = [vec![header], vec![opened; 1_000_000]].concat();
        assert!(ValueFormat::new(codec).decode(&stored.into()).is_err());
    }
    check(MessagePack, 0x80, 0x91);
    check(Json, 0x81, b'[');
}

#[test]
fn a_value_beyond_the_maximum_length_is_rejected() {
    let text = "la ".repeat(100);
    for format in compressed(ValueFormat::<String>::new(Raw)) {
        let stored = format.encode(&text).unwrap();
        let short = format.bytes_max(299);
        let (encoded, decoded) = (short.encode(&text), short.decode(&stored));
        assert!(matches!(encoded, Err(CodecError::TooLong { bytes: 300, bytes_max: 299 })));
        assert!(matches!(decoded, Err(CodecError::TooLong { bytes: 300, bytes_max: 299 })));
    }
}

#[test]
fn fields_can_be_added_and_removed() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        name: String,
        gone: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        #[serde(default)]
        come: Vec<u8>,
        name: String,
    }
    let old = Old { name: "Ada".to_owned(), gone: 1 };
    let new = New { name: "Ada".to_owned(), come: Vec::new() };
    let stored = ValueFormat::<Old>::default().encode(&old).unwrap();
    assert_eq!(ValueFormat::<New>::default().decode(&stored).unwrap(), new);
    let stored = ValueFormat::<Old>::new(Json).encode(&old).unwrap();
    assert_eq!(ValueFormat::<New>::new(Json).decode(&stored).unwrap(), new);
}

#[test]
fn a_byte_vector_has_little_overhead() {
    let format = ValueFormat::<Vec<u8>>::default().compressed(Compression::None);
    for byte in [7, 200] {
        let value = vec![byte; 1000];
        let stored = format.encode(&value).expect("it can be encoded");
        assert!(stored.len() <= 1010, "{}", stored.len());
        assert_eq!(format.decode(&stored).expect("it can be decoded"), value);
    }
    // The earlier format: a list of numbers.
    let list = ValueFormat::<Vec<u16>>::default().encode(&vec![200; 3]).expect("it can be encoded");
    assert_eq!(format.decode(&list).expect("it can be decoded"), [200; 3]);
}

/// Returns the bytes of a line in the file that the tests of the Python package read, too.
fn shared(name: &str) -> Bytes {
    let mut lines = include_str!("../shared_values.txt").lines();
    let digits = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect("a line");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn values_and_keys_equal_those_of_the_python_package() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Offer {
        title: String,
        stock: u64,
        price: f64,
        tags: Vec<String>,
        state: State,
        note: Option<String>,
    }
    let offer = Offer {
        title: "Zoë".to_owned(),
        stock: u64::MAX,
        price: -1.5,
        tags: vec!["a".to_owned(), "b".to_owned()],
        state: State::Draft,
        note: None,
    };
    for (name, format) in
        [("offer", ValueFormat::default()), ("offer-json", ValueFormat::new(Json))]
    {
        assert_eq!(format.encode(&offer).unwrap(), shared(name));
        assert_eq!(format.decode(&shared(name)).unwrap(), offer);
    }
    let bytes = ValueFormat::<Vec<u8>>::default();
    assert_eq!(bytes.encode(&vec![0, 255]).unwrap(), shared("bytes"));
    assert_eq!(bytes.decode(&shared("bytes")).unwrap(), [0, 255]);

    let (text, long) = (ValueFormat::<String>::default(), "la ".repeat(1000));
    assert_eq!(text.decode(&shared("long-zstd")).unwrap(), long);
    assert_eq!(text.decode(&shared("long-lz4")).unwrap(), long);
    // Only the header and the length: the compressed bytes depend on the version of zstd.
    assert_eq!(text.encode(&long).unwrap()[..5], shared("long-zstd")[..5]);
    assert!(matches!(text.decode(&shared("pickle")), Err(CodecError::OtherCodec { .. })));

    assert_eq!((-1, true, "a:b\\", ("ü", 7)).name(), shared("key"));
}
