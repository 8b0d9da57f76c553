//! Tests of the reads and writes that a store reports to the estimator of the hit ratio.

use scatterhoard_ring::{Database, Slot, SlotRange};
use scatterhoard_store::{
    Content, EntryOptions, Expiry, LeaseToken, LookupMode, Policy, Read, ReadCounts, SetCondition,
    SetReply, SharedEstimator, Write,
};

use crate::partition::Partition;

fn sampled(estimator: &SharedEstimator) -> Partition {
    let mut p = Partition::new();
    p.store.start_sampling(estimator, Database::new(0).expect("it exists"), Policy::AllKeysLru);
    p
}

fn tagged<'a>(key: &'a [u8], content: Content<'a>) -> Write<'a> {
    let options = EntryOptions { expiry: Expiry::After(5000), soft_ttl_ms: None, tags: vec![b"t"] };
    let (when, reply) = (SetCondition::Always, SetReply::Done);
    Write::SetWithOptions { when, reply, key, content, options }
}

#[test]
fn only_misses_that_an_eviction_has_caused_are_gains() {
    type Later = fn(&mut Partition, &[Vec<u8>]);
    let cases: [(&str, Later, f64); 8] = [
        ("nothing", |_, _| {}, 1.0),
        ("another tag", |p, _| drop(p.invalidate_tag(b"u")), 1.0),
        ("another prefix", |p, _| drop(p.invalidate_prefix(b"j")), 1.0),
        ("expiry", |p, _| p.wait(5000), 0.0),
        ("tag", |p, _| drop(p.invalidate_tag(b"t")), 0.0),
        ("prefix", |p, _| drop(p.invalidate_prefix(b"k")), 0.0),
        ("flush", |p, _| drop(p.flush(SlotRange::ALL)), 0.0),
        ("delete", |p, keys| drop(p.write_all(each(keys, |keys| Write::Delete { keys }))), 0.0),
    ];
    let keys: Vec<_> = (0..1200).map(|number| format!("k{number}").into_bytes()).collect();
    for (name, later, expected) in cases {
        let estimator = SharedEstimator::default();
        estimator.lock().set_memory(u64::MAX, 0);
        let mut p = sampled(&estimator);
        p.write_all(keys.iter().map(|key| tagged(key, Content::Value(&[7; 100]))).collect());
        estimator.lock().set_memory(p.store.bytes() / 3, 0);
        p.write_all(each(&keys, |keys| Write::Evict { keys }));
        later(&mut p, &keys);
        assert!(keys.iter().all(|key| p.get(key).is_none()));
        let reads = p.store.stop_sampling();
        estimator.lock().update(reads, p.now.millis());
        let [_, current, twice, four_times] = estimator.lock().curve().ratios.expect(name);
        // Of the keys, a third fit into the current memory, and only the others are gained.
        assert_eq!(current, 0.0, "{name}");
        assert!((twice - expected / 3.0).abs() < 0.03, "{name}: {twice}");
        assert!((four_times - expected * 2.0 / 3.0).abs() < 0.03, "{name}: {four_times}");
    }
}

/// One write for each key.
fn each<'a>(keys: &'a [Vec<u8>], write: fn(Vec<&'a [u8]>) -> Write<'a>) -> Vec<Write<'a>> {
    keys.iter().map(|key| write(vec![key])).collect()
}

#[test]
fn each_read_of_a_value_counts_once() {
    let mut p = sampled(&SharedEstimator::default());
    let (key, negative, missing): (&[u8], &[u8], &[u8]) = (b"{a}1", b"{a}2", b"{a}3");
    p.write_all(vec![tagged(key, Content::Value(b"v")), tagged(negative, Content::Negative)]);
    let reads = [
        Read::Get { key },
        Read::GetMany { keys: vec![key, missing] },
        Read::Lookup { key: negative, mode: LookupMode::Peek },
        Read::Lookup { key: missing, mode: LookupMode::Peek },
        Read::Lookup { key: missing, mode: LookupMode::Wait },
        Read::Touch { keys: vec![key, missing] },
        Read::Exists { keys: vec![key, missing] },
    ];
    for read in reads {
        p.read(key, read);
    }
    let _before_a_lease = p.store.lookup(Slot::for_key(missing), missing, p.now);
    let (mode, token) = (LookupMode::Lease, LeaseToken(1));
    p.write(Write::AcquireLease { mode, token, lease_ms: 1000, key: missing });
    p.write(Write::GetExpire { expiry: Expiry::Clear, key });
    assert_eq!(p.store.stop_sampling(), ReadCounts { hits: 4, misses: 3 });
}
