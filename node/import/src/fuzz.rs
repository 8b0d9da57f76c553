//! Oracle of the fuzz target `redis_file`.

use std::io::{self, Read};

use scatterhoard_store::UnixMillis;

use crate::{
    Item, Key, Payload, Problem, RdbReader, ReadError, Replay, ReplayOptions, Value, parse_manifest,
};

/// Returns one byte at a time.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

/// Reads the input as a dump, as an append-only file, and as a manifest.
///
/// # Panics
/// If the result depends on the size of reads, a conversion changes elements, a replay creates a key that cannot be
/// read, or a manifest names a file outside of its folder.
pub fn redis_file(input: &[u8]) {
    assert_eq!(format!("{:?}", read_dump(input)), format!("{:?}", read_dump(Trickle(input))));
    let options = ReplayOptions::new(UnixMillis::new(1 << 40), 7);
    let mut replay =
        Replay::new(ReplayOptions { value_bytes_max: 100_000, script_steps_max: 50, ..options });
    if let Err(error) = replay.load(input) {
        assert!(error.offset <= input.len() as u64);
    }
    replay.items().for_each(|item| check(&item.expect("the store writes valid keys")));
    assert!(parse_manifest(input).unwrap_or_default().iter().all(|name| !name.contains(&b'/')));
}

pub(crate) fn read_dump(input: impl Read) -> Result<Vec<Item>, ReadError> {
    let (mut reader, mut items) = (RdbReader::new(input)?, Vec::new());
    while let Some(item) = reader.read()? {
        check(&item);
        items.push(item);
    }
    reader.finish().map(|_| items)
}

fn check(item: &Item) {
    match item {
        Item::Key(Key { value: Value::Collection(payload), .. }) => {
            let converted = Payload::from_dump(&payload.to_dump()).expect("a conversion is valid");
            assert_eq!(elements(payload), elements(&converted));
            if let Some(groups) = payload.groups_to_dump() {
                assert_eq!(
                    Payload::from_dump(&groups).expect("groups need no entries").elements_count(),
                    0
                );
            }
        }
        Item::Unsupported(text) | Item::Key(Key { value: Value::Unsupported(text), .. }) => {
            assert!(!text.contains(char::is_control));
        }
        Item::Key(_) | Item::Library(_) | Item::Property { .. } => {}
    }
}

pub(crate) fn elements(payload: &Payload) -> Vec<String> {
    use crate::Element::{Entry, Field, Listed, Member, Scored};
    let mut texts = Vec::new();
    let visited = payload.visit::<Problem>(&mut |element| {
        texts.push(match element {
            Listed(name) | Member(name) => name.escape_ascii().to_string(),
            Scored(name, score) => format!("{}:{score}", name.escape_ascii()),
            Field(name, value, deadline) => {
                let deadline = deadline.map(|it| format!("@{it}")).unwrap_or_default();
                format!("{}:{}{deadline}", name.escape_ascii(), value.escape_ascii())
            }
            Entry(id, fields) => format!("{id}:{}", fields.concat().escape_ascii()),
        });
        Ok(())
    });
    visited.expect("a payload is valid");
    assert_eq!(texts.len() as u64, payload.elements_count());
    texts
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_file_violates_the_invariants() {
        scatterhoard_fuzz::run_bounded("redis_file", &crate::tests::seeds(), super::redis_file);
    }
}
