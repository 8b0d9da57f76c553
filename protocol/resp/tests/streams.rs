//! Properties of the decoders for any stream: the result does not depend on how it is split, memory stays
//! within the limits, there are no panics, and encoded values are decoded unchanged.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use scatterhoard_resp::{
    Args, AuthState, Decoded, Decoder, Encoder, Limits, Protocol, ProtocolError, ReplyDecoder,
    ReplyError, ReplyLimits, Value,
};

type Command = Vec<Vec<u8>>;

/// Limits that random streams can reach.
const TIGHT: Limits = Limits {
    bulk_bytes_max: 40,
    args_count_max: 12,
    inline_bytes_max: 32,
    request_bytes_max: 120,
    auth_state: AuthState::Authenticated,
};

/// Decodes a stream like a session: in pieces of the given lengths (repeated as needed), and removes consumed
/// bytes.
fn requests(
    input: &[u8],
    pieces: &[usize],
    limits: Limits,
) -> (Vec<Command>, Result<Vec<u8>, ProtocolError>) {
    let mut decoder = Decoder::new(limits);
    let (mut commands, mut buffer) = (Vec::new(), Vec::new());
    for piece in cut(input, pieces) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&buffer) {
                Ok(Decoded::Request(request)) => {
                    assert!(!request.args().is_empty());
                    commands.push(request.args().iter().map(<[u8]>::to_vec).collect());
                    let bytes_consumed = request.bytes_consumed();
                    buffer.drain(..bytes_consumed);
                }
                Ok(Decoded::Incomplete { bytes_consumed, bytes_needed }) => {
                    buffer.drain(..bytes_consumed);
                    let bytes_max = limits.request_bytes_max + limits.inline_bytes_max;
                    assert!(buffer.len() <= bytes_max, "{} bytes are buffered", buffer.len());
                    assert!(bytes_needed >= 1 && bytes_needed <= limits.bulk_bytes_max + 2);
                    break;
                }
                Err(error) => return (commands, Err(error)),
            }
        }
    }
    (commands, Ok(buffer))
}

fn replies(input: &[u8], pieces: &[usize]) -> (Vec<Value>, Result<Vec<u8>, ReplyError>) {
    let limits = ReplyLimits { bulk_bytes_max: 40, reply_bytes_max: 400, ..ReplyLimits::DEFAULT };
    let mut decoder = ReplyDecoder::new(limits);
    let (mut values, mut buffer) = (Vec::new(), Vec::new());
    for piece in cut(input, pieces) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&buffer) {
                Ok(Some((value, bytes_consumed))) => {
                    values.push(value);
                    buffer.drain(..bytes_consumed);
                }
                Ok(None) => break,
                Err(error) => return (values, Err(error)),
            }
        }
    }
    (values, Ok(buffer))
}

fn cut<'a>(input: &'a [u8], pieces: &'a [usize]) -> impl Iterator<Item = &'a [u8]> {
    let mut rest = input;
    let mut lengths = pieces.iter().cycle();
    std::iter::from_fn(move || {
        let length = (*lengths.next()?).min(rest.len());
        let piece = rest.split_off(..length)?;
        (!piece.is_empty()).then_some(piece)
    })
}

fn encoded(command: &Command) -> Vec<u8> {
    let mut out = Vec::new();
    Encoder::new(&mut out, Protocol::Resp2).request(Args::from(command));
    out
}

/// A command as an array, as a quoted inline command, or as an empty command.
fn sent() -> impl Strategy<Value = (Option<Command>, Vec<u8>)> {
    let command = vec(vec(any::<u8>(), 0..12), 1..5);
    let line = command.clone().prop_map(|command| {
        let quoted = |arg: &Vec<u8>| {
            let escaped: String = arg.iter().map(|byte| format!("\\x{byte:02x}")).collect();
            format!("\"{escaped}\"")
        };
        let line = command.iter().map(quoted).collect::<Vec<_>>().join(" ");
        (Some(command), format!("{line}\r\n").into_bytes())
    });
    let empty = prop::sample::select(vec!["\r\n", "\n", " \t\r\n", "*0\r\n", "*-1\r\n"]);
    prop_oneof![
        3 => command.prop_map(|command| { let bytes = encoded(&command); (Some(command), bytes) }),
        1 => line,
        1 => empty.prop_map(|empty| (None, empty.as_bytes().to_vec())),
    ]
}

/// Random bytes that resemble the protocol, so that they reach all branches of a decoder.
fn noise() -> impl Strategy<Value = Vec<u8>> {
    let scraps = [
        "*",
        "$",
        "\r\n",
        "\r",
        "\n",
        "1",
        "2",
        "3",
        "0",
        "-1",
        "9",
        "*1\r\n",
        "*2\r\n",
        "$1\r\n",
        "$3\r\nGET\r\n",
        "x",
        " ",
        "\"",
        "'",
        "\\",
        "\\x4",
        "\0",
        "$40\r\n",
        "xxxxxxxxxxxxxxxx",
        "+",
        "-",
        ":",
        "_\r\n",
        "%1\r\n",
        "~2\r\n",
        ">1\r\n",
        "#t\r\n",
        ",1\r\n",
        "(1\r\n",
        "=5\r\ntxt:x\r\n",
        "*-1\r\n",
        "+OK\r\n",
        ":1\r\n",
        "$1\r\nx\r\n",
    ];
    let scrap = prop::sample::select(scraps.to_vec()).prop_map(|scrap| scrap.as_bytes().to_vec());
    let byte = any::<u8>().prop_map(|byte| vec![byte]);
    vec(prop_oneof![9 => scrap, 1 => byte], 0..40).prop_map(|scraps| scraps.concat())
}

fn pieces() -> impl Strategy<Value = Vec<usize>> {
    vec(1..9_usize, 1..20)
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        "[ -~]{0,12}".prop_map(Value::Simple),
        "[A-Z]{1,8} [ -~]{0,12}".prop_map(Value::Error),
        any::<i64>().prop_map(Value::Integer),
        vec(any::<u8>(), 0..20).prop_map(Value::Bulk),
        Just(Value::Null),
        any::<f64>()
            .prop_filter("equal to itself", |number| !number.is_nan())
            .prop_map(Value::Double),
        any::<bool>().prop_map(Value::Boolean),
        "-?[1-9][0-9]{0,40}".prop_map(Value::BigNumber),
        "[ -~]{0,20}".prop_map(|text| Value::Verbatim { format: *b"txt", text: text.into_bytes() }),
    ];
    leaf.prop_recursive(5, 60, 6, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Value::Array),
            vec((inner.clone(), inner.clone()), 0..4).prop_map(Value::Map),
            vec(inner.clone(), 0..6).prop_map(Value::Set),
            vec(inner, 0..6).prop_map(Value::Push),
        ]
    })
}

fn write(value: &Value, out: &mut Vec<u8>, protocol: Protocol) {
    let mut encoder = Encoder::new(out, protocol);
    match value {
        Value::Simple(text) => encoder.simple(text),
        Value::Error(text) => {
            let (code, text) = text.split_once(' ').expect("a code and a text");
            encoder.error(code, text);
        }
        Value::Integer(number) => encoder.integer(*number),
        Value::Bulk(bytes) => encoder.bulk(bytes),
        Value::Null => encoder.null(),
        Value::Double(number) => encoder.double(*number),
        Value::Boolean(truth) => encoder.boolean(*truth),
        // Only other servers send these.
        Value::BigNumber(digits) => out.extend_from_slice(format!("({digits}\r\n").as_bytes()),
        Value::Verbatim { text, .. } => {
            encoder.verbatim(str::from_utf8(text).expect("the strategy makes text"));
        }
        Value::Map(pairs) => {
            encoder.map(pairs.len());
            for (key, value) in pairs {
                write(key, out, protocol);
                write(value, out, protocol);
            }
        }
        Value::Array(values) => {
            encoder.array(values.len());
            values.iter().for_each(|value| write(value, out, protocol));
        }
        Value::Set(values) => {
            encoder.set(values.len());
            values.iter().for_each(|value| write(value, out, protocol));
        }
        Value::Push(values) => {
            encoder.push(values.len());
            values.iter().for_each(|value| write(value, out, protocol));
        }
    }
}

/// The value after encoding in RESP2, which has fewer types.
fn in_resp2(value: &Value) -> Value {
    let all = |values: &[Value]| Value::Array(values.iter().map(in_resp2).collect());
    match value {
        Value::Simple(_)
        | Value::Error(_)
        | Value::Integer(_)
        | Value::Bulk(_)
        | Value::Null
        | Value::BigNumber(_) => value.clone(),
        Value::Array(values) | Value::Set(values) | Value::Push(values) => all(values),
        Value::Map(pairs) => Value::Array(
            pairs.iter().flat_map(|(key, value)| [in_resp2(key), in_resp2(value)]).collect(),
        ),
        Value::Double(_) => {
            let mut out = Vec::new();
            write(value, &mut out, Protocol::Resp3);
            Value::Bulk(out[1..out.len() - 2].to_vec())
        }
        Value::Boolean(truth) => Value::Integer(i64::from(*truth)),
        Value::Verbatim { text, .. } => Value::Bulk(text.clone()),
    }
}

/// The same streams in each run, unless `PROPTEST_RNG_SEED` is set.
fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    match config.rng_seed {
        RngSeed::Random => ProptestConfig { rng_seed: RngSeed::Fixed(6379), ..config },
        RngSeed::Fixed(_) => config,
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn commands_are_read_as_sent_however_cut(sent in vec(sent(), 0..8), pieces in pieces()) {
        let stream: Vec<u8> = sent.iter().flat_map(|(_, bytes)| bytes).copied().collect();
        let commands: Vec<Command> = sent.into_iter().filter_map(|(command, _)| command).collect();
        prop_assert_eq!(requests(&stream, &pieces, Limits::DEFAULT), (commands, Ok(vec![])));
    }

    #[test]
    fn noise_gives_the_same_however_cut(noise in noise(), pieces in pieces()) {
        let whole = requests(&noise, &[usize::MAX], TIGHT);
        prop_assert_eq!(&requests(&noise, &pieces, TIGHT), &whole);
        prop_assert_eq!(&requests(&noise, &[1], TIGHT), &whole);
    }

    #[test]
    fn any_bytes_give_the_same_however_cut(bytes in vec(any::<u8>(), 0..200), pieces in pieces()) {
        let whole = requests(&bytes, &[usize::MAX], TIGHT);
        prop_assert_eq!(&requests(&bytes, &pieces, TIGHT), &whole);
    }

    #[test]
    fn noise_as_replies_gives_the_same_however_cut(noise in noise(), pieces in pieces()) {
        let whole = replies(&noise, &[usize::MAX]);
        prop_assert_eq!(&replies(&noise, &pieces), &whole);
        prop_assert_eq!(&replies(&noise, &[1]), &whole);
    }

    #[test]
    fn values_are_read_back_as_written(value in value()) {
        let mut out = Vec::new();
        write(&value, &mut out, Protocol::Resp3);
        let bytes = out.len();
        prop_assert_eq!(Value::decode(&out, ReplyLimits::DEFAULT), Ok(Some((value.clone(), bytes))));

        out.clear();
        write(&value, &mut out, Protocol::Resp2);
        let bytes = out.len();
        let expected = in_resp2(&value);
        prop_assert_eq!(Value::decode(&out, ReplyLimits::DEFAULT), Ok(Some((expected, bytes))));
    }
}
