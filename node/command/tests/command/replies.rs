//! Tests of the encoding of store replies.

use scatterhoard_command::{CommandError, encode_error, encode_reply};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::{OpError, Reply};

fn written(protocol: Protocol, write: impl Fn(&mut Encoder<'_>)) -> String {
    let mut out = Vec::new();
    write(&mut Encoder::new(&mut out, protocol));
    String::from_utf8(out).expect("the answers here are text")
}

#[test]
fn every_shape_in_both_protocols() {
    let check = |reply: Reply<'_>, resp2: &str, resp3: &str| {
        assert_eq!(written(Protocol::Resp2, |out| encode_reply(out, &reply)), resp2);
        assert_eq!(written(Protocol::Resp3, |out| encode_reply(out, &reply)), resp3);
    };
    let same = |reply: Reply<'_>, both: &str| check(reply, both, both);
    same(Reply::Ok, "+OK\r\n");
    same(Reply::Int(-2), ":-2\r\n");
    same(Reply::Bulk(b"v\r\n".into()), "$3\r\nv\r\n\r\n");
    same(Reply::Status("string"), "+string\r\n");
    same(Reply::Array(vec![]), "*0\r\n");
    check(Reply::Nil, "$-1\r\n", "_\r\n");
    let values = vec![Reply::Bulk(b"v".into()), Reply::Nil];
    check(Reply::Array(values), "*2\r\n$1\r\nv\r\n$-1\r\n", "*2\r\n$1\r\nv\r\n_\r\n");
}

#[test]
fn errors_begin_with_their_code() {
    let check = |error: OpError, text: &str| {
        assert_eq!(written(Protocol::Resp2, |out| encode_reply(out, &Reply::Error(error))), text);
    };
    check(OpError::NotAnInteger, "-ERR value is not an integer or out of range\r\n");
    check(
        OpError::WrongType,
        "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n",
    );
    assert_eq!(
        written(Protocol::Resp3, |out| encode_error(out, &CommandError::ProtocolUnsupported)),
        "-NOPROTO unsupported protocol version\r\n"
    );
}

/// The text of a score, from the shortest digits of `std`.
fn score_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').expect("it has an exponent");
    let exponent: i32 = exponent.parse().expect("it is an integer");
    let decimals = mantissa.split_once('.').map_or(0, |it| it.1.len() as i32) - exponent;
    if number.fract() == 0.0 && number.abs() <= 2_f64.powi(62) {
        format!("{number:.0}")
    } else if decimals < -7 || decimals >= 7 && exponent.abs() >= 4 {
        format!("{mantissa}e{exponent:+}")
    } else {
        number.to_string()
    }
}

#[test]
fn a_score_has_the_shortest_digits_whatever_their_number_and_magnitude() {
    let mut random = 1_u64;
    let mut patterns = vec![0, 10_u64.pow(17), 10_u64.pow(18) - 1];
    patterns.extend((0..100).map(|_| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        random
    }));
    for pattern in patterns.iter().map(|it| format!("{it:017}")) {
        for (length, exponent) in (1..=17).flat_map(|it| (-34..26).map(move |at| (it, at))) {
            let near: f64 = format!("{}e{exponent}", &pattern[..length]).parse().unwrap();
            for number in [near, -near, near.next_up(), near.next_down()] {
                let text = score_text(number);
                let encoded = |reply| written(Protocol::Resp3, |out| encode_reply(out, &reply));
                assert_eq!(encoded(Reply::Double(number)), format!(",{text}\r\n"));
                let bulk = format!("${}\r\n{text}\r\n", text.len());
                assert_eq!(encoded(Reply::DoubleText(number)), bulk);
            }
        }
    }
}

#[test]
fn a_header_has_its_number_with_any_count_of_digits() {
    for number in 0..1100 {
        assert_eq!(written(Protocol::Resp2, |out| out.integer(number)), format!(":{number}\r\n"));
    }
}
