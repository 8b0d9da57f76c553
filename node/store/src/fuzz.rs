//! Fuzz targets: invariants that must hold for arbitrary bytes as log entries or snapshot pieces. For tests
//! and fuzzers only.

use scatterhoard_ring::SlotRange;

use crate::collection::plain::encode_value;
use crate::table::item::ItemParts;
use crate::{
    LogEntry, LoggedStep, LongDouble, SnapshotInstall, Store, UnixMillis, encode_flush,
    encode_header, encode_invalidate_prefix, encode_invalidate_prefix_in, encode_invalidate_tag,
    encode_step,
};

const SEED: u64 = 42;
/// No value grows beyond this limit. A value that is set as a whole may be longer.
const VALUE_BYTES_MAX: usize = 10_000;

/// Applies log entries in order. Each is preceded by its length in two bytes, little-endian.
///
/// Checks: no panic; a decodable entry is the same after encoding and decoding; after every entry the memory
/// accounting equals a recount and no value exceeds its limit; and a snapshot creates a store with the same
/// contents.
pub fn entries(input: &[u8]) {
    let mut store = store();
    for (index, entry) in (1..).zip(records(input)) {
        check_round_trip(entry);
        if store.apply(index, entry, Some(&mut Vec::new())).is_err() {
            break;
        }
        check_invariants(&mut store, VALUE_BYTES_MAX.max(entry.len()));
    }
    check_snapshot_copy(&mut store);
}

/// Installs snapshot pieces in order. Each is preceded by its length in two bytes, little-endian.
///
/// Checks: no panic; after every piece the memory accounting equals a recount; and a snapshot of the result
/// creates a store with the same contents.
pub fn snapshots(input: &[u8]) {
    let (mut store, mut install) = (store(), SnapshotInstall::default());
    for piece in records(input) {
        let installed = store.install_piece(&mut install, 1, piece);
        check_invariants(&mut store, input.len());
        if installed.is_err() {
            return;
        }
    }
    store.finish_install(install, 1);
    check_snapshot_copy(&mut store);
}

fn store() -> Store {
    Store::new(SlotRange::new(0, 4).expect("within the range of slots"), SEED, VALUE_BYTES_MAX)
}

/// The records of an input; the last may be shorter than its length prefix.
fn records(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let (record, rest) = rest.split_at(length);
        input = rest;
        Some(record)
    })
}

/// Checks that a decodable entry is the same after encoding and decoding. Compares bytes, since not every
/// number equals itself.
fn check_round_trip(bytes: &[u8]) {
    let Some(once) = reencode(bytes) else { return };
    assert_eq!(reencode(&once), Some(once.clone()));
}

fn reencode(bytes: &[u8]) -> Option<Vec<u8>> {
    let entry = LogEntry::parse(bytes).ok()?;
    let mut out = Vec::new();
    encode_header(&mut out, entry.timestamp());
    for step in entry.steps() {
        match step.ok()? {
            LoggedStep::Write(step) => encode_step(&mut out, &step),
            LoggedStep::Receipt(receipt) => crate::encode_receipt(&mut out, &receipt),
            LoggedStep::Flush { slots } => encode_flush(&mut out, slots),
            LoggedStep::InvalidateTag { slots, tag } => encode_invalidate_tag(&mut out, slots, tag),
            LoggedStep::InvalidatePrefix { slots, part, prefix } => {
                encode_invalidate_prefix_in(&mut out, slots, part, prefix);
            }
        }
    }
    Some(out)
}

fn check_invariants(store: &mut Store, value_bytes_max: usize) {
    assert_eq!(store.usage(), store.recount(), "tally differs from a recount");
    let strings = contents(store).into_iter().filter(|(_, parts)| !parts.kind.is_collection());
    let lengths = strings.map(|(_, parts)| parts.value.expand().len());
    assert!(lengths.max().unwrap_or(0) <= value_bytes_max, "value exceeds the limit");
    store.run_active_expiry(1);
    assert_eq!(store.usage(), store.recount(), "tally differs from a recount after active expiry");
    let is_empty = store.slots.iter().all(|slot| slot.is_empty());
    assert!(
        !is_empty || !store.is_expiry_due(store.stamp()),
        "an empty store must have no expired entries"
    );
}

/// Checks that a snapshot creates a store with the same contents and the same applied indexes.
fn check_snapshot_copy(store: &mut Store) {
    let (mut copy, mut install) = (self::store(), SnapshotInstall::default());
    let mut position = Some(0);
    while let Some(at) = position {
        let mut piece = Vec::new();
        position = store.snapshot_piece(at, &mut piece);
        copy.install_piece(&mut install, u64::MAX, &piece).expect("the snapshot was encoded above");
    }
    copy.finish_install(install, u64::MAX);
    let state_text = |store: &Store| {
        let mut state_text: Vec<_> = contents(store)
            .into_iter()
            .map(|(slot, it)| {
                let deadline = it.deadline.map(UnixMillis::millis);
                let kind = format!("{:?}", it.kind);
                let records = it.tree.map(|tree| {
                    let mut plain = Vec::new();
                    tree.put_plain(&mut plain, 0..tree.count(), usize::MAX);
                    plain
                });
                let is_packed = it.tree.is_none() && it.kind.is_collection();
                let value = if is_packed {
                    encode_value(it.kind, &it.value.expand())
                } else {
                    it.value.expand().into_owned()
                };
                (slot, it.key, value, records, deadline, kind, it.meta.as_bytes())
            })
            .collect();
        state_text.sort_unstable();
        let slot_metas = store.slots.iter().filter_map(|slot| slot.slot_meta());
        let leases: Vec<_> = slot_metas.flat_map(|slot_meta| slot_meta.leases()).collect();
        let mut pending = Vec::new();
        store.slots.iter().filter_map(|slot| slot.pending()).for_each(|it| it.encode(&mut pending));
        format!("{state_text:?} {leases:?} {pending:?}")
    };
    assert_eq!(state_text(&copy), state_text(store));
    assert_eq!(copy.stamp(), store.stamp());
    assert_eq!(copy.usage(), copy.recount(), "usage of the copy differs from a recount");
    let applied =
        |store: &Store| store.slots.iter().map(|slot| slot.applied_index).collect::<Vec<_>>();
    assert_eq!(applied(&copy), applied(store));
}

/// Every item with its slot, including keys that belong to another slot, which reads would not find.
fn contents(store: &Store) -> Vec<(usize, ItemParts<'_>)> {
    let slots = store.slots.iter().enumerate();
    let buckets =
        slots.flat_map(|(at, table)| table.buckets_from(0).map(move |(_, bucket)| (at, bucket)));
    buckets.flat_map(|(at, bucket)| bucket.iter().map(move |item| (at, item.parts()))).collect()
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::{joined, run_bounded};
    use scatterhoard_pending::{Identifier, Operation, ProducerId, Request, Row, WorkerId};
    use scatterhoard_ring::Slot;

    use super::*;
    use crate::{
        BitField, BitOperator, Bounds, CollectionWrite as Op, Content, Derivation, End,
        EntryOptions, ExpireCondition, Expiry, FieldOp, FieldOverflow, FieldType, FilterArity,
        FilterLayout, HashWrite, InitialAccess, LeaseToken, ListWrite, LookupMode, MultiKeyWrite,
        Presence, ScoreCondition, SetCondition, SetOperator, SetReply, SetWrite, SortedSetWrite,
        Step, Write,
    };

    fn writes() -> Vec<Write<'static>> {
        let (a, b): (&[u8], &[u8]) = (b"a", b"b");
        let set = |key, value, expiry| {
            let (when, reply) = (SetCondition::Always, SetReply::OldValue);
            Write::Set { key, value, expiry, when, reply }
        };
        vec![
            set(a, b"12", Expiry::After(5)),
            set(b, &[7; 200], Expiry::At(UnixMillis::new(99))),
            Write::SetMany { pairs: vec![(a, b"1"), (b, b"2")] },
            Write::SetManyIfAbsent { pairs: vec![(b"c", b"3"), (b"d", b"")] },
            Write::GetExpire { key: a, expiry: Expiry::After(1000) },
            Write::GetDelete { key: b },
            Write::Add { key: a, delta: -5 },
            Write::AddFloat { key: a, delta: LongDouble::parse(b"1.5").expect("a number") },
            Write::Append { key: a, value: b"xyz" },
            Write::SetRange { key: a, offset: 9000, value: b"end" },
            Write::Expire { key: a, expiry: Expiry::After(70), when: ExpireCondition::Later },
            Write::Persist { key: a },
            Write::Rename { from: a, to: b, only_if_absent: false },
            Write::Copy { from: b, to: a, replace: true },
            Write::Delete { keys: vec![a, b] },
            Write::Evict { keys: vec![b"c"] },
            load_write(b"a", Content::Value(b"loaded"), vec![b"t", b"u"]),
            load_write(b"b", Content::Negative, vec![b"t"]),
            Write::AcquireLease {
                key: a,
                token: LeaseToken(5),
                lease_ms: 9,
                mode: LookupMode::LeaseOrStale,
            },
            Write::AcquireLease {
                key: b"e",
                token: LeaseToken(6),
                lease_ms: 900,
                mode: LookupMode::Lease,
            },
            Write::Fill {
                key: b"e",
                token: LeaseToken(6),
                content: Content::Value(b"filled"),
                options: EntryOptions {
                    expiry: Expiry::Clear,
                    soft_ttl_ms: None,
                    tags: vec![b"u"],
                },
            },
            Write::ReleaseLease { key: a, token: LeaseToken(5) },
            Write::ReserveFilter {
                key: b"f",
                layout: FilterLayout { capacity: 2, error_bits: 3, expansion: 1 },
            },
            Write::AddToFilter {
                key: b"f",
                items: vec![b"1", b"2", b"3", b"4", b"5"],
                arity: FilterArity::Many,
            },
            Write::AddToFilter { key: b"g", items: vec![b"1"], arity: FilterArity::One },
        ]
    }

    /// A log entry with conditional writes, a restored value and writes to bitmaps and HyperLogLogs.
    fn strings_entry() -> Vec<u8> {
        let (key, expiry) = (&b"a"[..], Expiry::After(5));
        let field = BitField { offset: 9, kind: FieldType::signed(64).expect("a width") };
        let payload = b"\x00\x01v\x0e\x00\xe3S\x16\xcdJ\x0b\x9e\xbf";
        let mut entry = Vec::new();
        encode_header(&mut entry, UnixMillis::new(50));
        for write in [
            Write::SetManyWithExpiry {
                pairs: vec![(key, b"1")],
                expiry,
                when: SetCondition::Absent,
            },
            Write::Restore {
                key,
                payload,
                expiry,
                replace: true,
                access: InitialAccess::IdleSecs(9),
            },
            Write::SetBit { key, offset: 70, bit: true },
            Write::UpdateFields { key, ops: vec![(field, FieldOp::Add(-1, FieldOverflow::Fail))] },
            Write::CombineBits { operator: BitOperator::One, to: b"b", sources: vec![key, b"b"] },
            Write::AddToHyperLogLog { key: b"h", elements: vec![b"1", b"an element"] },
            Write::SetMany {
                pairs: vec![(b"i", b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xfa\x85\x02")],
            },
            Write::MergeHyperLogLogs { to: b"i", sources: vec![b"h", b"j"] },
            Write::DeleteIfEqual { key, value: b"v" },
            Write::DeleteIf { key, when: SetCondition::DigestNotEqual(&[b'0'; 16]) },
        ] {
            encode_step(&mut entry, &Step { slot: Slot::new(0).expect("a slot"), write });
        }
        entry
    }

    /// Log entries with writes to collections, which leave some of them packed and some as trees.
    fn collection_entries() -> Vec<Vec<u8>> {
        let (names, end): (Vec<&[u8]>, _) = (vec![b"1", b"b", &[7; 70]], End::Back);
        let write = |key, op| Write::Collection { key, op };
        let pairs = names.iter().map(|&name| (name, name)).collect();
        let members = names.iter().map(|&name| (1.5, name)).collect();
        let source = Box::new(Derivation::CombineSets {
            operator: SetOperator::Union,
            keys: vec![b"s", b"t"],
        });
        let writes = [
            write(
                b"h",
                Op::Hash {
                    op: HashWrite::SetWithExpiry {
                        pairs,
                        expiry: Expiry::After(3),
                        when: Presence::Any,
                    },
                },
            ),
            write(
                b"l",
                Op::List {
                    op: ListWrite::Push { end, values: names.clone(), only_if_exists: false },
                },
            ),
            write(b"s", Op::Set { op: SetWrite::Add { members: names } }),
            write(
                b"z",
                Op::SortedSet {
                    op: SortedSetWrite::Add {
                        members,
                        when: ScoreCondition::ALWAYS,
                        counts_changed: true,
                    },
                },
            ),
            write(b"h", Op::Hash { op: HashWrite::Add { field: b"n", delta: 1 } }),
            write(b"s", Op::Set { op: SetWrite::Pop { count: Some(1), nonce: 2 } }),
            write(
                b"z",
                Op::SortedSet {
                    op: SortedSetWrite::RemoveRange { bounds: Bounds::Rank { first: 1, last: 1 } },
                },
            ),
            Write::MultiKey(MultiKeyWrite::MoveElement {
                from: b"l",
                to: b"m",
                from_end: end,
                to_end: end,
            }),
            Write::MultiKey(MultiKeyWrite::Store { to: b"t", source }),
        ];
        let entry = |(stamp, write)| {
            let mut entry = Vec::new();
            encode_header(&mut entry, UnixMillis::new(stamp));
            encode_step(&mut entry, &Step { slot: Slot::FIRST, write });
            entry
        };
        (50..).zip(writes).map(entry).collect()
    }

    /// Requests to a queue, after the other writes.
    fn pending_writes() -> Vec<Write<'static>> {
        vec![
            update_pending(&Request::Register),
            update_pending(&Request::Register),
            // The writes are alternately in two slots, so this is the next one after the first registration.
            update_pending(&Request::Write {
                producer: ProducerId((50 + 25) << 11),
                sequence: 1,
                operations: vec![(
                    Row::new("t", [("id", 7)]).expect("a valid row"),
                    Operation::add(Identifier::new("n").expect("a valid name"), 1),
                )],
            }),
            update_pending(&take()),
            update_pending(&take()),
        ]
    }

    fn take() -> Request<'static> {
        let (lease_ms, rows_max, bytes_max) = (9, 10, 1000);
        Request::Take { worker: WorkerId(1), lease_ms, rows_max, bytes_max, error: "e" }
    }

    fn update_pending(request: &Request<'_>) -> Write<'static> {
        let mut encoded = Vec::new();
        request.encode(&mut encoded);
        Write::UpdatePending { bucket: b"q:1", request: encoded.leak(), bytes_max: 5000 }
    }

    fn load_write<'a>(key: &'a [u8], content: Content<'a>, tags: Vec<&'a [u8]>) -> Write<'a> {
        let terms = EntryOptions { expiry: Expiry::After(500), soft_ttl_ms: Some(3), tags };
        Write::SetWithOptions {
            key,
            content,
            options: terms,
            when: SetCondition::Always,
            reply: SetReply::Done,
        }
    }

    /// One log entry per write, and one with all writes.
    fn log() -> Vec<Vec<u8>> {
        // Their requests are never freed, and the sanitizer reports those that no static can reach.
        static PENDING: std::sync::LazyLock<Vec<Write<'static>>> =
            std::sync::LazyLock::new(pending_writes);
        let step = |(at, write): (u16, _)| Step { slot: Slot::new(at % 2).expect("a slot"), write };
        let steps: Vec<Step<'_>> =
            (0..).zip([writes(), PENDING.clone()].concat()).map(step).collect();
        let entry = |stamp, steps: &[Step<'_>]| {
            let mut entry = Vec::new();
            encode_header(&mut entry, UnixMillis::new(stamp));
            steps.iter().for_each(|step| encode_step(&mut entry, step));
            entry
        };
        let mut log: Vec<_> = (50..).zip(steps.chunks(1)).map(|(at, it)| entry(at, it)).collect();
        log.push(entry(100, &steps));
        let mut invalidate = entry(150, &steps[16..18]);
        encode_invalidate_tag(&mut invalidate, SlotRange::new(0, 4).expect("a range"), b"t");
        encode_invalidate_prefix(&mut invalidate, SlotRange::new(0, 2).expect("a range"), b"f");
        log.push(invalidate);
        let mut flush = entry(200, &[]);
        encode_flush(&mut flush, SlotRange::new(1, 3).expect("a range"));
        log.push(flush);
        log
    }

    fn seed(records: &[Vec<u8>]) -> Vec<u8> {
        joined(records.iter().map(Vec::as_slice))
    }

    #[test]
    fn any_entries_leave_a_valid_store() {
        let log = log();
        let mut seeds: Vec<_> = log.chunks(4).map(seed).collect();
        seeds.push(seed(&log[16..]));
        let load: Vec<_> = log[16..].iter().take(5).chain([&log[31]]).cloned().collect();
        seeds.push(seed(&load));
        seeds.push(seed(&[strings_entry()]));
        seeds.push(seed(&collection_entries()));
        run_bounded("entries", &seeds, entries);
    }

    #[test]
    fn any_pieces_leave_a_valid_store() {
        let mut seeds = Vec::new();
        let logs = [1, 3, 12, 20, 25, 30].map(|count| log()[..count].to_vec());
        for log in logs.into_iter().chain([collection_entries()]) {
            let mut store = store();
            for (index, entry) in (1..).zip(&log) {
                store.apply(index, entry, None).expect("the entry was encoded above");
            }
            let mut piece = Vec::new();
            store.snapshot_piece(0, &mut piece);
            seeds.push(seed(&[piece]));
        }
        run_bounded("snapshots", &seeds, snapshots);
    }
}
