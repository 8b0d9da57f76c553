//! Encodes replies for the client's protocol version. Types that RESP2 lacks are encoded like in Redis.

use std::fmt;
use std::io::Write as _;

use crate::Args;

/// Protocol version of a connection. `HELLO` changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The initial version of every connection.
    #[default]
    Resp2,
    /// Adds maps, sets, pushes, doubles, booleans and a single null.
    Resp3,
}

/// Appends replies to a buffer. It has no state, and is created for each reply or batch.
#[derive(Debug)]
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// The protocol of the replies.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// `+OK`.
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// A status. Line breaks are replaced with spaces.
    #[inline]
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', |out| out.extend_from_slice(text.as_bytes()));
    }

    /// An error: an uppercase code for clients, such as `ERR`, and a text for users. Line breaks are replaced
    /// with spaces.
    pub fn error(&mut self, code: &str, text: impl fmt::Display) {
        self.line(b'-', |out| {
            write!(out, "{code} {text}")
                .expect("a Vec accepts all writes, and the formatted values do not fail");
        });
    }

    /// An integer.
    pub fn integer(&mut self, number: i64) {
        match u64::try_from(number) {
            Ok(number) => self.header(b':', number),
            Err(_) => self.signed(number),
        }
    }

    /// A count or a size. Clients read signed integers, so a larger one becomes [`i64::MAX`].
    pub fn unsigned(&mut self, number: u64) {
        self.header(b':', number.min(i64::MAX.unsigned_abs()));
    }

    /// Pairs of a name and an [unsigned](Self::unsigned) number, without the header of their map.
    pub fn named_numbers(&mut self, pairs: &[(&str, u64)]) {
        for &(name, number) in pairs {
            self.bulk(name.as_bytes());
            self.unsigned(number);
        }
    }

    /// A binary string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + HEADER_BYTES_MAX + 2);
        self.header(b'$', bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// A binary string, or a [null](Self::null).
    pub fn bulk_or_null(&mut self, bytes: Option<impl AsRef<[u8]>>) {
        match bytes {
            Some(bytes) => self.bulk(bytes.as_ref()),
            None => self.null(),
        }
    }

    /// Binary strings, without a header.
    pub fn bulks(&mut self, strings: impl IntoIterator<Item: AsRef<[u8]>>) {
        strings.into_iter().for_each(|bytes| self.bulk(bytes.as_ref()));
    }

    /// An array of binary strings.
    pub fn bulk_array(
        &mut self,
        strings: impl IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>,
    ) {
        let strings = strings.into_iter();
        self.array(strings.len());
        self.bulks(strings);
    }

    /// A null. RESP2: the null string, `$-1`.
    pub fn null(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n".as_slice(),
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// A null in place of an array. RESP2: `*-1`.
    pub fn null_array(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n".as_slice(),
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Header of an array; `count` values must follow.
    pub fn array(&mut self, count: usize) {
        self.header(b'*', count as u64);
    }

    /// Header of a map; `count` pairs of a key and a value must follow. RESP2: an array of twice as many
    /// values.
    pub fn map(&mut self, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', 2 * count as u64),
            Protocol::Resp3 => self.header(b'%', count as u64),
        }
    }

    /// Header of a set; `count` distinct values must follow. RESP2: an array.
    pub fn set(&mut self, count: usize) {
        self.aggregate(b'~', count);
    }

    /// Header of a push message, which is not a reply; `count` values must follow. RESP2: an array, which
    /// only a connection with a subscription expects.
    pub fn push(&mut self, count: usize) {
        self.aggregate(b'>', count);
    }

    /// A floating-point number, in the format of [`Double`]. RESP2: a string.
    pub fn double(&mut self, number: f64) {
        self.double_digits(Double(number).text().as_bytes());
    }

    /// As [`Self::double`], but a string in both protocols.
    pub fn double_text(&mut self, number: f64) {
        self.bulk(Double(number).text().as_bytes());
    }

    /// A floating-point number with 17 decimal places, without zeros at the end. RESP2: a string.
    pub fn fixed_double(&mut self, number: f64) {
        self.formatted_double(format!("{number:.17}").trim_end_matches('0').trim_end_matches('.'));
    }

    /// A floating-point number that is already text, without CR or LF. RESP2: a string.
    pub fn formatted_double(&mut self, text: &str) {
        self.double_digits(text.as_bytes());
    }

    fn double_digits(&mut self, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.out.push(b',');
                self.out.extend_from_slice(text);
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// A boolean. RESP2: 1 or 0.
    pub fn boolean(&mut self, value: bool) {
        self.out.extend_from_slice(match (self.protocol, value) {
            (Protocol::Resp2, false) => b":0\r\n".as_slice(),
            (Protocol::Resp2, true) => b":1\r\n",
            (Protocol::Resp3, false) => b"#f\r\n",
            (Protocol::Resp3, true) => b"#t\r\n",
        });
    }

    /// Text that clients show unchanged, such as `INFO`. RESP2: a string.
    pub fn verbatim(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => {
                self.header(b'=', "txt:".len() as u64 + text.len() as u64);
                self.out.extend_from_slice(b"txt:");
                self.out.extend_from_slice(text.as_bytes());
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// A command, as sent by a client. Identical in both protocols.
    pub fn request(&mut self, args: Args<'_>) {
        self.array(args.len());
        for arg in args {
            self.bulk(arg);
        }
    }

    fn aggregate(&mut self, kind: u8, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(count),
            Protocol::Resp3 => self.header(kind, count as u64),
        }
    }

    fn line(&mut self, kind: u8, put_text: impl FnOnce(&mut Vec<u8>)) {
        self.out.push(kind);
        let start = self.out.len();
        put_text(self.out);
        for byte in &mut self.out[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.out.extend_from_slice(b"\r\n");
    }

    /// A type byte and a number. Most numbers are lengths below 1000 and need only one write.
    #[inline]
    fn header(&mut self, kind: u8, number: u64) {
        match number {
            0..=9 => self.out.extend_from_slice(&[kind, b'0' + number as u8, b'\r', b'\n']),
            10..=99 => {
                let (tens, ones) = (number as u8 / 10, number as u8 % 10);
                self.out.extend_from_slice(&[kind, b'0' + tens, b'0' + ones, b'\r', b'\n']);
            }
            100..=999 => {
                let digit = |divisor| b'0' + (number / divisor % 10) as u8;
                self.out.extend_from_slice(&[kind, digit(100), digit(10), digit(1), b'\r', b'\n']);
            }
            1000.. => {
                self.out.push(kind);
                self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    fn signed(&mut self, number: i64) {
        self.out.push(b':');
        self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }
}

/// A type byte, twenty digits and a line end.
const HEADER_BYTES_MAX: usize = 23;

/// A floating-point number, displayed like a score in Redis 7.2.
///
/// Integers up to 2^62 are exact. Other numbers have the fewest digits that identify them, and an exponent
/// instead of many zeros or decimals: `0.00001`, `1e-7`, `1.234e-5`, `5e+18`. Redis finds the digits with Grisu2,
/// which for a few numbers returns other digits with the same value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Double(pub f64);

/// Room for the text of any [`Double`]. The longest has a sign, 17 digits and 7 zeros.
const DOUBLE_BYTES_MAX: usize = 32;

impl Double {
    /// The number, if it is displayed as an exact integer.
    fn integer(self) -> Option<i64> {
        let integer = self.0 as i64;
        // Compares bits, so that -0 keeps its sign.
        let is_exact = (integer as f64).to_bits() == self.0.to_bits();
        (is_exact && integer.unsigned_abs() <= 1 << 62).then_some(integer)
    }

    /// The text, without the formatting machinery of `std` for most numbers.
    fn text(self) -> DoubleText {
        const ZEROS: &[u8] = b"0000000";
        let number = self.0;
        let mut text = DoubleText::default();
        let mut buffer = itoa::Buffer::new();
        if let Some(integer) = self.integer() {
            text.push(&[buffer.format(integer).as_bytes()]);
            return text;
        }
        if number.is_sign_negative() && !number.is_nan() {
            text.push(&[b"-"]);
        }
        if !number.is_finite() {
            text.push(&[if number.is_nan() { b"nan" } else { b"inf" }]);
            return text;
        }
        let (digits, decimals) =
            short_decimal(number.abs()).unwrap_or_else(|| shortest_decimal(number.abs()));
        let digits = buffer.format(digits).as_bytes();
        let exponent = digits.len() as isize - 1 - decimals;
        if decimals < -7 || decimals >= 7 && exponent.abs() >= 4 {
            let (first, rest) = digits.split_at(1);
            let point: &[u8] = if rest.is_empty() { b"" } else { b"." };
            text.push(&[first, point, rest, if exponent < 0 { b"e" } else { b"e+" }]);
            text.push(&[itoa::Buffer::new().format(exponent).as_bytes()]);
        } else if decimals <= 0 {
            text.push(&[digits, &ZEROS[..decimals.unsigned_abs()]]);
        } else if exponent < 0 {
            text.push(&[b"0.", &ZEROS[1..exponent.unsigned_abs()], digits]);
        } else {
            let (integer, fraction) = digits.split_at(1 + exponent.unsigned_abs());
            text.push(&[integer, b".", fraction]);
        }
        text
    }
}

impl fmt::Display for Double {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(self.text().as_bytes()).expect("a number is ASCII"))
    }
}

/// The text of a [`Double`].
#[derive(Default)]
struct DoubleText {
    bytes: [u8; DOUBLE_BYTES_MAX],
    length: usize,
}

impl DoubleText {
    #[inline(always)]
    fn push(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.bytes[self.length..][..part.len()].copy_from_slice(part);
            self.length += part.len();
        }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The fewest digits that identify a finite number that is not negative, and how many of them are decimals. That
/// count is negative if zeros follow the digits.
fn shortest_decimal(number: f64) -> (u64, isize) {
    let mut buffer = [0; DOUBLE_BYTES_MAX];
    let scientific = format_in(&mut buffer, format_args!("{number:e}"));
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: isize = exponent.parse().expect("an exponent is an integer");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let (digits, count) =
        digits.fold((0, 0), |(sum, count), digit| (sum * 10 + u64::from(digit - b'0'), count + 1));
    (digits, count - 1 - exponent)
}

/// As [`shortest_decimal`], if the number can be written with 15 digits and no exponent, like most that clients send.
///
/// Two such texts never have the same `f64` (C, `DBL_DIG`), so the one that has this value is the shortest. The division
/// rounds like a parser, because both of its operands are exact.
fn short_decimal(number: f64) -> Option<(u64, isize)> {
    let integer_digits_count = (number as u64).checked_ilog10().map_or(0, |log| log + 1);
    let mut decimals = f64::DIGITS.checked_sub(integer_digits_count)?;
    let scale = 10_i64.pow(decimals) as f64;
    let mut digits = (number * scale + 0.5) as i64;
    if digits == 0 || (digits as f64 / scale).to_bits() != number.to_bits() {
        return None;
    }
    for (zeros_count, power) in [(8, 100_000_000), (4, 10_000), (2, 100), (1, 10)] {
        if digits % power == 0 && decimals >= zeros_count {
            (digits, decimals) = (digits / power, decimals - zeros_count);
        }
    }
    Some((digits.unsigned_abs(), decimals as isize))
}

/// Formats a number without an allocation.
fn format_in<'b>(buffer: &'b mut [u8; DOUBLE_BYTES_MAX], number: fmt::Arguments<'_>) -> &'b str {
    let mut free = &mut buffer[..];
    free.write_fmt(number).expect("the buffer has room for any number");
    let length = DOUBLE_BYTES_MAX - free.len();
    str::from_utf8(&buffer[..length]).expect("formatted text is UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_encoded_in_both_protocols() {
        let check = |write: &dyn Fn(&mut Encoder<'_>), resp2: &str, resp3: &str| {
            for (protocol, expected) in [(Protocol::Resp2, resp2), (Protocol::Resp3, resp3)] {
                let mut out = Vec::new();
                write(&mut Encoder::new(&mut out, protocol));
                assert_eq!(out.escape_ascii().to_string(), expected.escape_default().to_string());
            }
        };
        let same =
            |write: &dyn Fn(&mut Encoder<'_>), expected: &str| check(write, expected, expected);

        same(&|e| e.ok(), "+OK\r\n");
        same(&|e| e.simple("PO\r\nNG"), "+PO  NG\r\n");
        same(&|e| e.error("ERR", "no\nsuch\rthing"), "-ERR no such thing\r\n");
        same(
            &|e| e.error("MOVED", format_args!("{} {}", 7, "h:1")), //
            "-MOVED 7 h:1\r\n",
        );
        same(&|e| e.integer(0), ":0\r\n");
        same(&|e| e.integer(42), ":42\r\n");
        same(&|e| e.integer(-1), ":-1\r\n");
        same(&|e| e.unsigned(u64::MAX), ":9223372036854775807\r\n");
        same(&|e| e.named_numbers(&[("a", 1), ("b", 0)]), "$1\r\na\r\n:1\r\n$1\r\nb\r\n:0\r\n");
        same(&|e| e.bulks(["a", ""]), "$1\r\na\r\n$0\r\n\r\n");
        same(&|e| e.bulk_array(["a", ""]), "*2\r\n$1\r\na\r\n$0\r\n\r\n");
        same(&|e| e.bulk_or_null(Some("a")), "$1\r\na\r\n");
        check(&|e| e.bulk_or_null(None::<&str>), "$-1\r\n", "_\r\n");
        same(&|e| e.integer(i64::MIN), ":-9223372036854775808\r\n");
        same(&|e| e.integer(i64::MAX), ":9223372036854775807\r\n");
        same(&|e| e.bulk(b""), "$0\r\n\r\n");
        same(&|e| e.bulk(&[b'x'; 100]), &format!("$100\r\n{}\r\n", "x".repeat(100)));
        same(&|e| e.array(12), "*12\r\n");
        same(
            &|e| e.request(Args::from(&[b"GET".as_slice(), b"k"])),
            "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        );
        check(&|e| e.null(), "$-1\r\n", "_\r\n");
        check(&|e| e.map(3), "*6\r\n", "%3\r\n");
        check(&|e| e.set(3), "*3\r\n", "~3\r\n");
        check(&|e| e.push(2), "*2\r\n", ">2\r\n");
        check(&|e| e.boolean(true), ":1\r\n", "#t\r\n");
        check(&|e| e.boolean(false), ":0\r\n", "#f\r\n");
        check(&|e| e.verbatim("hi"), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n");
        check(&|e| e.double(0.1), "$3\r\n0.1\r\n", ",0.1\r\n");
        check(&|e| e.double(3.0), "$1\r\n3\r\n", ",3\r\n");
        check(&|e| e.double(-2.5e300), "$9\r\n-2.5e+300\r\n", ",-2.5e+300\r\n");
        check(&|e| e.double(1e-7), "$4\r\n1e-7\r\n", ",1e-7\r\n");
        check(&|e| e.double(f64::INFINITY), "$3\r\ninf\r\n", ",inf\r\n");
        check(&|e| e.double(f64::NEG_INFINITY), "$4\r\n-inf\r\n", ",-inf\r\n");
        check(&|e| e.double(f64::NAN), "$3\r\nnan\r\n", ",nan\r\n");
    }

    #[test]
    fn doubles_are_displayed_as_in_redis() {
        // Recorded from redis-server 7.2.11.
        let recorded = "0 -0 -17 0.5 -1.25 0.000001 1e-7 0.001234 1.234e-4 0.0012345678901234567 \
            9999.1234567 1.00001234567e+4 1700000000.123456 1.7000000001234567e+9 \
            1000000000000000000 123456789012345664 -4611686018427387904 4611686018427389000 5e+18 \
            -123456789012345670000000 1.2345678901234566e+25 1.5e+300 5e-324 \
            -2.2250738585072014e-308 1.7976931348623157e+308 inf -inf";
        for text in recorded.split(' ') {
            assert_eq!(Double(text.parse().unwrap()).to_string(), text);
        }
    }

    #[test]
    fn a_displayed_double_has_the_same_value() {
        for exponent in -325..=308 {
            for length in 1..=17 {
                let digits = &"-1.2345678901234567"[..2 + length];
                let number: f64 = format!("{digits}e{exponent}").parse().unwrap();
                let mut out = Vec::new();
                Encoder::new(&mut out, Protocol::Resp3).double(number);
                assert_eq!(str::from_utf8(&out[1..]).unwrap().trim_end().parse(), Ok(number));
            }
        }
    }
}
