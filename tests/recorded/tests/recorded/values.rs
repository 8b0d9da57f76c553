//! Cached values and the names of their keys, as the client library stores them, and the buckets of rows.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use scatterhoard_client::cache::Key;
use scatterhoard_client::codec::{
    Bincode, Codec, CodecError, CodecId, Compression, Json, MessagePack, Raw, ValueFormat,
};
use scatterhoard_pending::{FormRequest, Row, Value};
use scatterhoard_recorded::{Transcript, to_hex};
use serde::{Deserialize, Serialize};

/// Has all kinds of types that serde distinguishes in practice.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Article {
    title: String,
    numbers: (u8, i16, u32, i64, u64),
    prices: (f32, f64),
    stock: [Option<bool>; 2],
    initial: char,
    picture: Vec<u8>,
    sizes: BTreeMap<String, u16>,
    states: Vec<State>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Draft,
    Reserved(u32),
    Moved(i8, i8),
    Sold { to: String },
}

fn article() -> Article {
    let sold = State::Sold { to: "a \"shop\"".to_owned() };
    Article {
        title: format!("Grü{}n", "e".repeat(200)),
        numbers: (200, -300, 70_000, i64::MIN, u64::MAX),
        prices: (0.1, -2.5e300),
        stock: [None, Some(true)],
        initial: 'ß',
        picture: vec![0, 127, 255],
        sizes: [("s".to_owned(), 1), ("xl".to_owned(), 300)].into(),
        states: vec![State::Draft, State::Reserved(7), State::Moved(-1, 1), sold],
    }
}

/// A codec of an application.
struct Reversed;

impl Codec<Vec<u8>> for Reversed {
    fn id(&self) -> CodecId {
        CodecId::YOURS[2]
    }

    fn encode(&self, value: &Vec<u8>, into: &mut Vec<u8>) -> Result<(), CodecError> {
        into.extend(value.iter().rev());
        Ok(())
    }

    fn decode(&self, body: Bytes) -> Result<Vec<u8>, CodecError> {
        Ok(body.iter().rev().copied().collect())
    }
}

/// A compressor may produce other bytes, but only after the same header and length.
fn check<V: Debug + PartialEq + 'static>(
    transcript: &mut Transcript,
    name: &str,
    format: ValueFormat<V>,
    value: &V,
) {
    let block = transcript.block(name);
    let zstd = Compression::Zstd { level: 3 };
    for (label, compression) in
        [("none", Compression::None), ("zstd", zstd), ("lz4", Compression::Lz4)]
    {
        let writer = format.clone().compressed(compression).compressed_from(16);
        let written = writer.encode(value).expect("it can be encoded");
        block.record_if_missing(label, &to_hex(&written));
        let recorded = Bytes::from(block.bytes(label));
        assert_eq!(format.decode(&recorded).expect(name), *value, "{name} with {label}");
        if compression == Compression::None {
            block.check_bytes(label, &written);
        } else {
            assert_eq!(written[..5], recorded[..5], "{name} with {label}");
        }
    }
}

#[test]
fn values_of_every_codec_and_compression_are_read_and_written() {
    let transcript = &mut Transcript::open("5078941/values.txt");
    check(transcript, "default", ValueFormat::default(), &article());
    check(transcript, "MessagePack", ValueFormat::new(MessagePack), &article());
    check(transcript, "JSON", ValueFormat::new(Json), &article());
    check(transcript, "bincode", ValueFormat::new(Bincode), &article());
    let (text, bytes) = (article().title, [vec![0, 255], vec![7; 200]].concat());
    check(transcript, "raw text", ValueFormat::new(Raw), &text);
    check(transcript, "raw bytes", ValueFormat::new(Raw), &bytes);
    check(transcript, "codec of an application", ValueFormat::new(Reversed), &bytes);
}

#[test]
fn keys_have_the_recorded_names() {
    let mut transcript = Transcript::open("5078941/keys.txt");
    for (input, name) in [
        ("integer", (-42_i64).name()),
        ("text", "a:b\\c".name()),
        ("bytes", vec![0_u8, b':', 255].name()),
        ("tuple", (7_u32, "a:b\\c", true, 'ß').name()),
        ("nested tuple", ((1_u8, 2_u8), "x").name()),
    ] {
        transcript.block(input).check("name", &name.escape_ascii().to_string());
    }
}

/// Otherwise producers of two releases would change the order of the operations on a row.
#[test]
fn rows_are_in_the_recorded_buckets() {
    let mut transcript = Transcript::open("5078941/buckets.txt");
    let row = |id| Row::new("app.posts", [("id", Value::Int(id)), ("kind", "a".into())]).unwrap();
    let buckets = |rows: [Row<'_>; 8]| format!("{:?}", rows.map(|row| row.bucket().number()));
    let ids = [1, 2, 3, 4, 5, 6, 7, 8];
    transcript.block("by key").check("buckets", &buckets(ids.map(row)));
    transcript.block("by group").check("buckets", &buckets(ids.map(|id| row(0).with_group(id))));
}

/// Queues store the forms, and nodes of two releases must look for them in the same bucket.
#[test]
fn keys_have_the_recorded_forms() {
    for block in Transcript::open("0.1.6/key-forms.txt").blocks() {
        let columns: BTreeMap<String, serde_json::Value> =
            serde_json::from_str(block.input()).unwrap();
        let key = columns.iter().map(|(name, value)| {
            (
                name.as_str(),
                value.as_i64().map_or_else(|| value.as_str().unwrap().into(), Value::Int),
            )
        });
        let form = Row::new("app.posts", key).unwrap().key_form();
        let mut request = Vec::new();
        if let Some(form) = form {
            FormRequest::Use(form).encode(&mut request);
        }
        block.check_bytes("request", &request);
        block.check("bucket", &format!("{:?}", form.map(|it| it.bucket().number())));
    }
}
