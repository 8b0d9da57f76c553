//! Compression saves memory without tuning, and changes nothing else. `node/command/src/fuzz.rs` compares all commands.

use std::ops::Range;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Compression, Compressor, DefragCounts, DefragCursor, Expiry, ForcedCompression, OpError, Read,
    Reply, SetCondition, SetReply, Store, Write,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::partition::{Partition, contents, set, slots_around};
use crate::receiver::Receiver;

/// A compressor, and the task of a node that runs it.
struct Node {
    compressor: Arc<Compressor>,
    now_ms: u64,
}

impl Node {
    fn new(store: &mut Store, mode: Compression, forced: Option<ForcedCompression>) -> Self {
        let compressor = Arc::new(Compressor::new(forced));
        compressor.set_mode(mode);
        store.follow_compressor(&compressor);
        Self { compressor, now_ms: 0 }
    }

    fn run(&mut self, store: &mut Store, ms: u64) {
        for _ in 0..ms / 100 {
            self.now_ms += 100;
            store.follow_compressor(&self.compressor);
            while store.compress_slice(self.now_ms) {}
            if let Some(review) = self.compressor.due_review() {
                self.compressor.review(review);
            }
        }
    }

    /// Writes values, and waits until they are compressed.
    fn fill(&mut self, p: &mut Partition, numbers: Range<usize>, value: impl Fn(usize) -> Vec<u8>) {
        for number in numbers {
            p.set(&key(number), &value(number));
            p.store.catch_up_compression();
        }
        self.run(&mut p.store, 2000);
        assert!(!p.store.is_compressing());
        assert_eq!(p.store.usage(), p.store.recount());
    }
}

fn start(mode: Compression) -> (Partition, Node) {
    let mut p = Partition::of(slots_around(b"t"));
    let node = Node::new(&mut p.store, mode, None);
    (p, node)
}

fn key(number: usize) -> Vec<u8> {
    format!("{{t}}{number}").into_bytes()
}

fn noise(seed: usize, bytes: usize) -> Vec<u8> {
    let word = |at: usize| xxh3_64(&(seed << 20 | at).to_le_bytes()).to_le_bytes();
    (0..).flat_map(word).take(bytes).collect()
}

/// Values of one kind have most of their bytes in common, but none shrinks alone.
fn record(kind: usize) -> impl Fn(usize) -> Vec<u8> {
    move |number| [noise(kind, 400), noise(1000 + number, 50)].concat()
}

fn zeros(_: usize) -> Vec<u8> {
    vec![0; 64 << 10]
}

fn ratio(store: &Store) -> f64 {
    store.expanded_bytes() as f64 / store.bytes() as f64
}

fn pieces(store: &mut Store) -> Vec<Vec<u8>> {
    let mut next = Some(0);
    let all = std::iter::from_fn(|| {
        let mut piece = Vec::new();
        next = store.snapshot_piece(next?, &mut piece);
        Some(piece)
    });
    all.collect()
}

#[test]
fn a_dictionary_is_trained_for_existing_values_and_again_when_they_change() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..1000, record(1));
    assert_eq!(p.store.usage().saved_bytes, 0);
    node.compressor.set_mode(Compression::Dictionary);
    node.run(&mut p.store, 1000);
    assert!(ratio(&p.store) > 3.0, "{}", ratio(&p.store));

    node.fill(&mut p, 1000..11_000, record(2));
    assert!(ratio(&p.store) > 3.0, "{}", ratio(&p.store));
    assert_eq!(p.get(&key(0)), Some(record(1)(0)));
    assert_eq!(node.compressor.dictionaries_count(), 2);

    let bytes = p.store.bytes();
    (0..3).for_each(|_| drop(p.get(&key(0))));
    node.run(&mut p.store, 100);
    assert!(p.store.bytes() > bytes);
    node.run(&mut p.store, 31_000);
    assert_eq!(p.store.bytes(), bytes, "a hot value returns to the earlier dictionary");
}

#[test]
fn keys_keep_their_dictionary_if_all_of_them_are_hot_or_replaced() {
    let (mut p, mut node) = start(Compression::Dictionary);
    node.fill(&mut p, 0..200, record(1));
    node.fill(&mut p, 200..11_000, record(2));
    let bytes = p.store.bytes();
    (0..600).for_each(|it| drop(p.get(&key(it / 3))));
    node.run(&mut p.store, 31_000);
    assert_eq!(p.store.bytes(), bytes);
    node.fill(&mut p, 0..200, record(1));
    assert_eq!(p.store.bytes(), bytes);

    node.fill(&mut p, 11_000..22_000, record(1));
    assert!(ratio(&p.store) > 3.0, "{}", ratio(&p.store));
    assert_eq!(node.compressor.dictionaries_count(), 2, "one for each kind");
}

#[test]
fn compressed_values_train_a_dictionary_that_ends_with_them_and_the_mode() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..1000, |it| record(1)(it).repeat(3));
    let bytes = p.store.bytes();
    node.compressor.set_mode(Compression::Dictionary);
    node.run(&mut p.store, 1000);
    assert!(p.store.bytes() < bytes / 2);
    node.compressor.set_mode(Compression::No);
    node.fill(&mut p, 0..1000, record(1));
    assert_eq!(node.compressor.dictionaries_count(), 0);
}

#[test]
fn a_node_that_evicts_nothing_does_not_rely_on_its_first_dictionary() {
    for is_strict in [false, true] {
        let (mut p, node) = start(Compression::Dictionary);
        node.compressor.set_strict_limit(is_strict);
        for number in 0..1000 {
            p.set(&key(number), &noise(number, 900));
            p.store.catch_up_compression();
        }
        assert_eq!(p.store.uncounted_bytes() < p.store.bytes() / 10, is_strict);
    }
}

#[test]
fn a_large_store_gets_no_new_dictionary_before_writes_have_paid_for_the_last_pass() {
    let mut p = Partition::of(slots_around(b"t"));
    let forced = Some(ForcedCompression { one_in: 1, seed: 0 });
    let mut node = Node::new(&mut p.store, Compression::Dictionary, forced);
    node.fill(&mut p, 0..1000, zeros);
    for (count, is_due) in [(10, false), (500, true)] {
        (0..count).for_each(|it| drop(p.set(&key(it), &zeros(it))));
        assert_eq!(node.compressor.due_review().is_some(), is_due);
    }
}

#[test]
fn a_review_of_the_contents_finds_the_values_that_no_dictionary_has_seen() {
    let (mut p, mut node) = start(Compression::Dictionary);
    node.fill(&mut p, 0..1000, record(1));
    node.fill(&mut p, 1000..13_000, |it| record(2 + it / 7000)(it).repeat(2));
    assert_eq!(node.compressor.dictionaries_count(), 2);
    let bytes = p.store.bytes();
    node.compressor.review_contents(&p.store);
    node.run(&mut p.store, 500);
    assert!(p.store.bytes() < bytes / 2, "{} of {bytes}", p.store.bytes());
}

#[test]
fn dictionaries_are_bounded_and_outlive_their_values_and_the_copies_of_those() {
    let mut p = Partition::of(slots_around(b"t"));
    let forced = Some(ForcedCompression { one_in: 1, seed: 0 });
    let mut node = Node::new(&mut p.store, Compression::Dictionary, forced);
    node.fill(&mut p, 0..100, record(0));
    let (first, mut count_max) = (key(0), 0);
    let read = Read::Get { key: &first };
    let copy = p.store.detach(&read, p.now);
    for kind in 1..70 {
        node.fill(&mut p, 5 * kind..5 * kind + 100, record(kind));
        count_max = count_max.max(node.compressor.dictionaries_count());
        assert!(kind >= 64 || ratio(&p.store) > 3.0, "{kind}: {}", ratio(&p.store));
    }
    assert_eq!(count_max, 64);
    assert!((0..350).all(|it| p.get(&key(it)) == Some(record(it / 5)(it))));
    drop(p);
    assert_eq!(node.compressor.dictionaries_count(), 2, "the current one, and that of the copy");
    drop(node);
    assert_eq!(copy.read(&read).0, Reply::Bulk(record(0)(0).into()));
}

#[test]
fn values_that_do_not_shrink_are_rarely_tried_until_others_arrive() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..100, |it| noise(it, 900));
    (0..1000).for_each(|it| drop(p.set(&key(it), &noise(it, 900))));
    assert_eq!(p.store.uncounted_bytes(), 0, "none is queued");
    node.fill(&mut p, 0..1000, |_| vec![7; 900]);
    assert!(ratio(&p.store) > 4.0);
}

#[test]
fn a_dictionary_learns_all_kinds_that_alternate() {
    let (mut p, mut node) = start(Compression::Dictionary);
    node.fill(&mut p, 0..2000, |it| record(it % 8)(it));
    assert!(ratio(&p.store) > 3.0, "{}", ratio(&p.store));
}

#[test]
fn random_values_do_not_delay_the_dictionary_for_the_next_ones() {
    let (mut p, mut node) = start(Compression::Dictionary);
    node.fill(&mut p, 0..1000, |it| noise(it, 1350));
    node.fill(&mut p, 0..2000, |it| record(1)(it).repeat(3));
    assert_eq!(node.compressor.dictionaries_count(), 1);
}

#[test]
fn values_stay_plain_while_they_are_hot_and_after_a_partial_change() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..100, zeros);
    let (bytes, plain_count) = (p.store.bytes(), |store: &Store| store.bytes() / (80 << 10));
    (0..100).chain([99, 99]).for_each(|it| drop(p.get(&key(it))));
    node.run(&mut p.store, 100);
    assert_eq!((plain_count(&p.store), p.store.bytes() - p.store.uncounted_bytes()), (1, bytes));
    (0..300).for_each(|it| drop(p.get(&key(it / 3))));
    node.run(&mut p.store, 100);
    assert_eq!(plain_count(&p.store), 4, "the memory for hot values is limited");
    let first = key(0);
    let many = Read::GetMany { keys: vec![&first; 100] };
    let is_plain =
        |p: &Partition| p.store.try_read(Some(Slot::for_key(b"t")), &many, p.now).is_some();
    assert!(!is_plain(&p));
    (0..100).for_each(|_| drop(p.get(&first)));
    node.run(&mut p.store, 100);
    assert!(is_plain(&p) && plain_count(&p.store) == 4, "a new hot value replaces an old one");
    node.run(&mut p.store, 31_000);
    assert_eq!(p.store.bytes(), bytes);

    let append = Write::Append { key: b"{t}1", value: b"x" };
    assert_eq!(p.store.expansion_bytes(&append), 64 << 10);
    p.write(append);
    node.run(&mut p.store, 2000);
    assert_eq!((plain_count(&p.store), p.store.uncounted_bytes()), (1, 0));

    for _ in 0..20 {
        p.set(b"{t}replaced", &[0; 1000]);
        node.run(&mut p.store, 100);
        assert_eq!(p.store.uncounted_bytes(), 1024);
    }
}

#[test]
fn the_mode_no_only_stops_new_compression() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..10, zeros);
    let saved_bytes = p.store.usage().saved_bytes;
    node.compressor.set_mode(Compression::No);
    node.fill(&mut p, 10..20, zeros);
    assert!(saved_bytes > 600_000 && p.store.usage().saved_bytes == saved_bytes);
    assert_eq!(p.get(&key(0)), Some(zeros(0)));
}

#[test]
fn limits_and_reported_sizes_count_plain_bytes() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..200, zeros);
    assert!(p.store.bytes() < 32 << 10);
    assert!(pieces(&mut p.store).iter().all(|piece| piece.len() < 300 << 10));
    assert!(p.store.unsent_bytes(0) > 200 * (64 << 10));
    let (key, slot) = (&key(0)[..], Slot::for_key(b"t"));
    assert!(matches!(p.read(key, Read::MemoryUsage { key }), Reply::Int(65_536..)));
    assert!(p.store.key_info(slot, key, p.now).unwrap().memory_bytes > 65_536);
    let many = |count| Read::GetMany { keys: vec![key; count] };
    assert!(p.store.try_read(Some(slot), &many(10), p.now).is_some());
    assert!(p.store.try_read(Some(slot), &many(100), p.now).is_none());
    assert_eq!(p.read(key, many(16_000)), Reply::Error(OpError::ReplyTooLarge));
}

#[test]
fn slots_with_one_large_value_each_do_not_share_a_piece() {
    let mut p = Partition::of(SlotRange::ALL);
    let mut node = Node::new(&mut p.store, Compression::Zstd, None);
    (0..20).for_each(|it| drop(p.set(&[it], &vec![0; 200_000])));
    node.run(&mut p.store, 1000);
    assert_eq!(pieces(&mut p.store).len(), 20);
}

#[test]
fn short_writes_cause_no_long_expansion() {
    let (mut p, mut node) = start(Compression::Zstd);
    node.fill(&mut p, 0..800, zeros);
    let mut position = 0;
    for _ in 0..200 {
        position = p.store.snapshot_piece(position, &mut Vec::new()).expect("more follow");
    }
    assert!(!p.store.needs_compression_pause());
    for number in 0..800 {
        p.write(Write::GetExpire { key: &key(number), expiry: Expiry::After(9000) });
    }
    assert!(p.store.needs_compression_pause() && !p.store.needs_compression_pause());
    let mut piece = Vec::new();
    p.store.snapshot_piece(position, &mut piece);
    assert!(piece.len() < 300 << 10, "{}", piece.len());
}

#[test]
fn a_snapshot_is_compressed_while_it_arrives_and_counts_after_its_dictionary() {
    let (mut p, mut sender) = start(Compression::Dictionary);
    sender.fill(&mut p, 0..2000, |it| if it % 100 == 0 { zeros(it) } else { record(1)(it) });
    let mut receiver = Receiver::of(&p);
    let mut node = Node::new(&mut receiver.store, Compression::Dictionary, None);
    let mut store = receiver.complete(&mut p);
    assert!(store.usage().saved_bytes > 20 * (64 << 10) && store.bytes() > 2 * p.store.bytes());
    for _ in 0..10 {
        assert!(store.bytes() - store.uncounted_bytes() < p.store.bytes() / 10 * 11);
        node.run(&mut store, 100);
    }
    assert_eq!(store.uncounted_bytes(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn one_log_gives_a_plain_and_a_compressing_store_equal_replies_and_snapshots(
        steps in vec((0..12_u8, 0..6_usize, prop::sample::select(&[0, 3, 200, 9000, 65_535, 70_000][..])), 150),
        (one_in, seed) in (1..4_u64, any::<u64>()),
    ) {
        let [mut plain, mut p] = [(); 2].map(|()| Partition::of(slots_around(b"t")));
        let mut node = Node::new(&mut p.store, Compression::Dictionary, Some(ForcedCompression { one_in, seed }));
        for (kind, number, length) in steps {
            let (key, to, value) = (&key(number)[..], &key(length % 7)[..], &vec![b'1'; length][..]);
            let when = SetCondition::Equal(value);
            let write = match kind {
                0 => Write::Append { key, value },
                1 => Write::Set { key, value: key, expiry: Expiry::After(900), when, reply: SetReply::OldValue },
                2 => Write::Rename { from: key, to, only_if_absent: false },
                3 => Write::Copy { from: key, to, replace: true },
                4 => Write::GetExpire { key, expiry: Expiry::After(2000) },
                5 => Write::SetBit { key, offset: length as u64, bit: true },
                6 => Write::Add { key, delta: 1 },
                _ => set(key, value),
            };
            prop_assert!(p.write(write.clone()) == plain.write(write));
            node.run(&mut p.store, 100);
            p.store.defragment(DefragCursor::default(), 1000, &mut DefragCounts::default(), &mut |_| true);
            for it in [&mut p, &mut plain] {
                it.wait(100);
            }
            prop_assert_eq!((p.store.usage(), p.store.expanded_bytes()), (p.store.recount(), plain.store.bytes()));
            if kind == 11 {
                prop_assert!(contents(&p.store, p.now) == contents(&plain.store, p.now));
                prop_assert!(pieces(&mut p.store) == pieces(&mut plain.store));
            }
        }
        prop_assert!(node.compressor.dictionaries_count() > 0);
    }
}
