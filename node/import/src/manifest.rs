//! Parses the list of append-only files that Redis 7 and Valkey keep. A line has pairs of words:
//! `file NAME seq NUMBER type b|h|i`, for the base, an obsolete file, or an increment.

use scatterhoard_resp::{Decoded, Decoder, Limits};

use crate::input::parse;

/// The reason why a manifest is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the manifest is damaged: {reason} (line {line})")]
pub struct ManifestError {
    line: usize,
    reason: &'static str,
}

/// The names of the files in the order of their replay: at least one, and all in the folder of the manifest.
///
/// # Errors
/// A server would not accept the manifest.
pub fn parse_manifest(text: &[u8]) -> Result<Vec<Vec<u8>>, ManifestError> {
    let (mut base, mut increments, mut last_number) = (None, Vec::new(), 0_u64);
    let lines = (1..).zip(text.split_inclusive(|&byte| byte == b'\n'));
    for (line, text) in lines.filter(|(_, it)| !it.starts_with(b"#") && !it.trim_ascii().is_empty())
    {
        let invalid = |reason| Err(ManifestError { line, reason });
        // Names are quoted like the words of an inline command.
        let mut decoder = Decoder::new(Limits::DEFAULT);
        let Ok(Decoded::Request(request)) = decoder.decode(text) else {
            return invalid("a line is incomplete");
        };
        let words: Vec<_> = request.args().iter().collect();
        let value = |name: &[u8]| {
            words
                .as_chunks()
                .0
                .iter()
                .find_map(|&[it, value]| it.eq_ignore_ascii_case(name).then_some(value))
        };
        let (Some(name), Some(number), Some(kind)) =
            (value(b"file"), value(b"seq").and_then(parse), value(b"type"))
        else {
            return invalid("a line lacks file, seq or type");
        };
        if name.contains(&b'/') || matches!(name, b"" | b"." | b"..") {
            return invalid("a file is not in its folder");
        }
        match kind {
            b"b" if base.is_none() => base = Some(name.to_vec()),
            b"b" => return invalid("it has two base files"),
            b"i" if number > last_number => {
                increments.push(name.to_vec());
                last_number = number;
            }
            b"i" => return invalid("its files are not in order"),
            b"h" => {}
            _ => return invalid("a file has an unknown type"),
        }
    }
    let names: Vec<_> = base.into_iter().chain(increments).collect();
    if names.is_empty() {
        Err(ManifestError { line: 1, reason: "it lists no file" })
    } else {
        Ok(names)
    }
}
