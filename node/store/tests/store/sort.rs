//! Tests of `SORT` with keys in several slots, and of its limits.

use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    CollectionWrite, End, KeyPattern, ListWrite, MultiKeyRead, OpError, Overlay, Read, Reply, Sort,
    SortBy, SortOutput, Write,
};

use crate::partition::{Partition, VALUE_BYTES_MAX};

const KEY: &[u8] = b"l";

fn push(partition: &mut Partition, values: Vec<&[u8]>) {
    let op = ListWrite::Push { end: End::Back, values, only_if_exists: false };
    partition.write(Write::Collection { key: KEY, op: CollectionWrite::List { op } });
}

fn sort_by(pattern: &[u8]) -> Sort<'_> {
    Sort {
        key: KEY,
        by: KeyPattern::parse(pattern)
            .map_or(SortBy::Position, |pattern| SortBy::Pattern { pattern }),
        is_alphabetic: true,
        from: End::Front,
        offset: 0,
        limit: None,
        outputs: vec![SortOutput::Element],
    }
}

fn read(partition: &Partition, sort: Sort<'_>) -> Reply<'static> {
    let overlay = Overlay::new(&partition.store, partition.now);
    overlay.read(&partition.store, &Read::MultiKey(MultiKeyRead::Sort(Box::new(sort)))).into_owned()
}

fn elements(names: &[&'static [u8]]) -> Reply<'static> {
    Reply::Tuple(names.iter().map(|&name| Reply::Bulk(name.into())).collect())
}

#[test]
fn an_evaluated_sort_is_stored_by_a_write_to_one_key() {
    let mut partition = Partition::new();
    push(&mut partition, vec![b"a", b"b", b"c"]);
    partition.set(b"wa", b"2");
    partition.set(b"wb", b"1");
    partition.set_until(b"wc", b"3", 5);
    partition.wait(5);
    let overlay = Overlay::new(&partition.store, partition.now);
    let list = overlay.evaluate(&partition.store, &sort_by(b"w*")).unwrap();
    partition.store.record_events("El".parse().unwrap());
    assert_eq!(partition.write(list.expect("it is short").store_to(b"d")), Reply::Int(3));
    assert!(partition.store.take_events().iter().map(|event| event.name).eq(["sortstore"]));
    assert_eq!(read(&partition, Sort { key: b"d", ..sort_by(b"") }), elements(&[b"c", b"b", b"a"]));
}

#[test]
fn a_store_with_some_slots_rejects_patterns_for_others() {
    let slot = Slot::for_key(KEY).number();
    let mut partition = Partition::of(SlotRange::new(slot, slot + 1).unwrap());
    push(&mut partition, vec![b"a"]);
    assert_eq!(read(&partition, sort_by(b"w*")), Reply::Error(OpError::SortByDenied));
    assert_eq!(read(&partition, sort_by(b"{l}*")), elements(&[b"a"]));
}

#[test]
fn a_short_request_cannot_cause_much_work() {
    let mut partition = Partition::new();
    let long = vec![b'*'; VALUE_BYTES_MAX];
    partition.set(b"wa", &long);
    push(&mut partition, vec![b"a"; 1001]);
    assert_eq!(read(&partition, sort_by(b"w*")), Reply::Error(OpError::SortTooLarge));
    assert_eq!(read(&partition, sort_by(&long)), Reply::Error(OpError::SortTooLarge));
    let wide = Sort { outputs: vec![SortOutput::Nil; 1000], ..sort_by(b"") };
    assert_eq!(read(&partition, wide), Reply::Error(OpError::TooManyElements));
    let pattern = KeyPattern::parse(b"w*").unwrap();
    let large = Sort { outputs: vec![SortOutput::Pattern { pattern }], ..sort_by(b"") };
    let stored = Overlay::new(&partition.store, partition.now).evaluate(&partition.store, &large);
    assert_eq!(stored.err(), Some(OpError::ResultTooLarge));
}
