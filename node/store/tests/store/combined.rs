//! `BITOP` and `PFMERGE` with keys in several slots, compared with their execution on copies.

use scatterhoard_ring::Slot;
use scatterhoard_store::{
    BitOperator, CollectionWrite, Content, End, EntryOptions, Expiry, ListWrite, Overlay, Reply,
    SetCondition, SetReply, Write, keys_of_write,
};

use crate::partition::{Partition, contents};

const KEYS: [&[u8]; 12] = [
    b"missing",
    b"empty",
    b"short",
    b"long",
    b"expiring",
    b"expired",
    b"sparse",
    b"dense",
    b"corrupt",
    b"tagged",
    b"negative",
    b"list",
];

fn filled() -> Partition {
    let mut partition = Partition::new();
    let elements = Vec::from_iter((0..5000_u32).map(u32::to_le_bytes));
    for (key, count) in [(&b"sparse"[..], 50), (b"dense", 5000)] {
        let elements = elements[..count].iter().map(|it| &it[..]).collect();
        partition.write(Write::AddToHyperLogLog { key, elements });
    }
    let sparse = partition.get(b"sparse").expect("it was written");
    partition.set(b"empty", b"");
    partition.set(b"short", b"abc");
    partition.set(b"long", &[0x5a; 9000]);
    partition.set(b"corrupt", &sparse[..20]);
    partition.set_until(b"expiring", &sparse, 60_000);
    partition.set_until(b"expired", &sparse, 10);
    for (key, content) in
        [(&b"tagged"[..], Content::Value(&sparse)), (b"negative", Content::Negative)]
    {
        let options =
            EntryOptions { expiry: Expiry::After(60_000), soft_ttl_ms: None, tags: vec![b"tag"] };
        let when = SetCondition::Always;
        let reply = SetReply::Done;
        partition.write(Write::SetWithOptions { key, content, options, when, reply });
    }
    let op = ListWrite::Push { end: End::Back, values: vec![b"a"], only_if_exists: false };
    partition.write(Write::Collection { key: b"list", op: CollectionWrite::List { op } });
    partition.wait(2000);
    partition
}

fn writes() -> impl Iterator<Item = Write<'static>> {
    let pairs = KEYS.into_iter().flat_map(|to| KEYS.map(|source| (to, source)));
    pairs.flat_map(|(to, source)| {
        [
            Write::CombineBits { operator: BitOperator::Not, to, sources: vec![source] },
            Write::CombineBits {
                operator: BitOperator::Xor,
                to,
                sources: vec![source, b"short", to],
            },
            Write::MergeHyperLogLogs { to, sources: vec![source, b"sparse"] },
        ]
    })
}

/// The reply, and the image of the destination.
fn on_copies(partition: &Partition, write: &Write<'_>) -> (Reply<'static>, Option<Vec<u8>>) {
    let mut overlay = Overlay::new(&partition.store, partition.now);
    keys_of_write(write).for_each(|key| overlay.prepare(&partition.store, key, write));
    let reply = overlay.write(write, 0);
    (
        reply,
        keys_of_write(write)
            .find_map(|key| overlay.image_after(key, 0).expect("no large collection")),
    )
}

#[test]
fn reading_the_sources_in_place_gives_the_same_step_as_copying_them() {
    let partition = filled();
    let overlay = Overlay::new(&partition.store, partition.now);
    for write in writes() {
        let combined = overlay.combine_strings(&partition.store, &write).unwrap();
        let image = combined.step().map(|step| match step {
            Write::Replace { image, .. } => image.to_vec(),
            other => panic!("{other:?}"),
        });
        assert!((combined.reply, image) == on_copies(&partition, &write), "{write:?}");
    }
}

#[test]
fn a_sole_replica_combines_strings_as_an_entry_does() {
    for write in writes().step_by(7) {
        let mut logged = filled();
        let mut sole = filled();
        let (reply, image) = on_copies(&logged, &write);
        let (Write::CombineBits { to: key, .. } | Write::MergeHyperLogLogs { to: key, .. }) = write
        else {
            unreachable!()
        };
        if let Some(image) = &image {
            logged.write(Write::Replace { key, image, cause: write.replace_cause() });
        }
        let slots = Vec::from_iter(keys_of_write(&write).map(Slot::for_key));
        assert_eq!(sole.store.write_unlogged_across_slots(&slots, &write, sole.now), Ok(reply));
        assert!(
            contents(&sole.store, sole.now) == contents(&logged.store, logged.now),
            "{write:?}"
        );
    }
}
