mod payloads;

use std::borrow::Cow;

use proptest::prelude::*;
use scatterhoard_ring::{Slot, SlotRange};

use crate::collection::plain::plain_records;
use crate::collection::records::RecordBuffer;
use crate::collection::tree::Tree;
use crate::snapshot::encode_item;
use crate::table::item::{Item, ItemParts};
use crate::*;

const VALUE_BYTES_MAX: usize = 1 << 20;
const NOW: UnixMillis = UnixMillis::new(1_700_000_000_000);
const KEY: &[u8] = b"{s}1";
const OTHER_KEY: &[u8] = b"{s}2";
const GROUP: &[u8] = b"g";
const DELIVERY: Delivery<'_> =
    Delivery { consumer: b"c", count: u64::MAX, needs_acknowledgement: true };
const CLAIM: Claim<'_> = Claim { consumer: b"d", idle_ms_min: 0, only_ids: false };

/// A store with one slot, to which writes are applied as log entries.
struct Replica(Store);

impl Replica {
    fn new() -> Self {
        let slot = Slot::for_key(KEY).number();
        Self(Store::new(SlotRange::new(slot, slot + 1).unwrap(), 7, VALUE_BYTES_MAX))
    }

    /// Both keys have `count` entries with this value, and a group that has read none.
    fn with_entries(count: u64, value: &[u8]) -> Self {
        let mut replica = Self::new();
        for key in [KEY, OTHER_KEY] {
            replica.write(of_group(key, create()));
            (1..=count).for_each(|millis| {
                drop(replica.write(of_stream(key, add(millis, vec![b"f", value]))))
            });
        }
        replica
    }

    fn write(&mut self, write: Write<'_>) -> Reply<'static> {
        let (mut entry, mut replies) = (Vec::new(), Vec::new());
        encode_header(&mut entry, NOW);
        encode_step(&mut entry, &Step { slot: Slot::for_key(KEY), write });
        self.0.apply(self.0.applied_index() + 1, &entry, Some(&mut replies)).unwrap();
        assert_eq!(self.0.usage(), self.0.recount());
        replies.remove(0)
    }

    fn read(&self, key: &[u8], op: StreamRead<'_>) -> Reply<'_> {
        self.0.read(
            Slot::for_key(key),
            &Read::Collection { key, op: CollectionRead::Stream(op) },
            NOW,
        )
    }

    fn contents(&self) -> [Reply<'_>; 2] {
        [KEY, OTHER_KEY].map(|key| self.read(key, StreamRead::FullInfo { count: u64::MAX }))
    }

    fn undelivered(&self) -> [Supply; 2] {
        [KEY, OTHER_KEY]
            .map(|key| self.0.supply(key, &Awaited::UndeliveredEntry(GROUP.into()), NOW))
    }

    fn records(&self) -> Vec<Vec<u8>> {
        let reader = self.0.reader(crate::table::reader::Tables::Store(&self.0), NOW);
        let mut plain = Vec::new();
        if let Some(tree) = reader.find(KEY).and_then(Item::tree) {
            tree.put_plain(&mut plain, 0..tree.count(), usize::MAX);
        }
        plain_records(&plain).map(<[u8]>::to_vec).collect()
    }
}

const fn id(millis: u64) -> StreamId {
    StreamId { millis, sequence: 0 }
}

const fn add(millis: u64, fields: Vec<&[u8]>) -> StreamWrite<'_> {
    StreamWrite::Add {
        id: NewStreamId::Exact { id: id(millis) },
        fields,
        trim: None,
        only_if_exists: false,
    }
}

const fn create() -> GroupWrite<'static> {
    GroupWrite::Create { cursor: StreamCursor::Last, entries_read: None, creates_stream: true }
}

const fn of_stream<'a>(key: &'a [u8], op: StreamWrite<'a>) -> Write<'a> {
    Write::Collection { key, op: CollectionWrite::Stream { op } }
}

const fn of_group<'a>(key: &'a [u8], op: GroupWrite<'a>) -> Write<'a> {
    of_stream(key, StreamWrite::Group { group: GROUP, op })
}

fn read_groups(keys: &[&'static [u8]]) -> MultiKeyWrite<'static> {
    let cursors = vec![GroupCursor::Undelivered; keys.len()];
    MultiKeyWrite::ReadGroups { keys: keys.to_vec(), cursors, group: GROUP, delivery: DELIVERY }
}

fn claim(ids: impl Iterator<Item = u64>) -> GroupWrite<'static> {
    GroupWrite::Claim {
        claim: CLAIM,
        ids: ids.map(id).collect(),
        options: Box::new(ClaimOptions::NONE),
    }
}

fn trim(count: u64, approximate_limit: Option<u64>) -> Write<'static> {
    let threshold = TrimThreshold::Newest { count };
    of_stream(
        KEY,
        StreamWrite::Trim { trim: Trim { threshold, approximate_limit, block_entries_count: 100 } },
    )
}

#[test]
fn automatic_ids_have_the_time_of_the_write_and_never_decrease() {
    let mut replica = Replica::new();
    let mut check = |id, expected: &str| {
        let op =
            StreamWrite::Add { id, fields: vec![b"f", b"v"], trim: None, only_if_exists: false };
        assert_eq!(
            replica.write(of_stream(KEY, op)),
            Reply::Bulk(Cow::Borrowed(expected.as_bytes()))
        );
    };
    check(NewStreamId::Automatic, "1700000000000-0");
    check(NewStreamId::Automatic, "1700000000000-1");
    check(NewStreamId::NextAt { millis: 1_800_000_000_000 }, "1800000000000-0");
    check(NewStreamId::Automatic, "1800000000000-1");
}

#[test]
fn approximate_trimming_removes_hundreds_or_everything() {
    let mut replica = Replica::with_entries(450, b"v");
    for (kept_count, limit, removed_count) in
        [(351, u64::MAX, 0), (0, 99, 0), (0, 199, 100), (1, u64::MAX, 300), (0, 49, 0), (0, 50, 50)]
    {
        assert_eq!(replica.write(trim(kept_count, Some(limit))), Reply::Int(removed_count));
    }
    assert_eq!(replica.0.value_type(KEY, NOW), Some(ValueType::Stream));
}

#[test]
fn exact_trimming_does_not_move_the_ends_of_blocks() {
    let mut replica = Replica::with_entries(400, b"v");
    assert_eq!(replica.write(trim(255, None)), Reply::Int(145));
    assert_eq!(replica.write(trim(201, Some(u64::MAX))), Reply::Int(0));
    assert_eq!(replica.write(trim(144, Some(u64::MAX))), Reply::Int(55));
}

#[test]
fn waiting_readers_can_count_their_entries() {
    let mut replica = Replica::with_entries(5, b"v");
    let counts = [id(0), id(2), id(5), StreamId::MAX]
        .map(|id| replica.0.supply(KEY, &Awaited::EntryAfter(id), NOW));
    assert_eq!(counts, [Supply::ForAll, Supply::ForAll, Supply::Elements(0), Supply::Elements(0)]);
    replica.write(Write::MultiKey(read_groups(&[KEY])));
    assert_eq!(replica.undelivered(), [0, 5].map(Supply::Elements));
    replica.write(of_group(KEY, GroupWrite::Destroy));
    replica.write(Write::SetMany { pairs: vec![(OTHER_KEY, b"v")] });
    assert_eq!(replica.undelivered(), [Supply::ForAll; 2]);
    assert_eq!(replica.0.supply(OTHER_KEY, &Awaited::EntryAfter(id(0)), NOW), Supply::WrongType);
}

#[test]
fn removed_consumers_and_groups_leave_no_records() {
    let mut replica = Replica::with_entries(300, b"v");
    let count = replica.records().len();
    replica.write(Write::MultiKey(read_groups(&[KEY])));
    replica.write(of_group(KEY, claim((1..=300).step_by(3))));
    for (consumer, pending_count) in [(b"c", 200), (b"d", 100)] {
        assert_eq!(
            replica.write(of_group(KEY, GroupWrite::DeleteConsumer { consumer })),
            Reply::Int(pending_count)
        );
    }
    assert_eq!(replica.records().len(), count);
    replica.write(of_group(
        KEY,
        GroupWrite::SetId { cursor: StreamCursor::After { id: id(0) }, entries_read: None },
    ));
    replica.write(Write::MultiKey(read_groups(&[KEY])));
    replica.write(of_group(KEY, GroupWrite::Destroy));
    replica.write(trim(0, None));
    assert_eq!(replica.records().len(), 1, "only the header is left");
}

#[test]
fn a_read_of_several_groups_changes_nothing_if_one_is_missing() {
    let [mut replica, unchanged] = [(); 2].map(|()| Replica::with_entries(2, b"v"));
    let text = "NOGROUP No such key '{s}  ' or consumer group 'g' in XREADGROUP with GROUP option";
    let read = read_groups(&[KEY, b"{s}\r\n"]);
    let reply = replica.write(Write::MultiKey(read.clone()));
    assert_eq!(reply, Reply::ErrorText(text.to_owned()));
    assert_eq!(read.effects(&reply), Some(Vec::new()));
    assert_eq!(replica.contents(), unchanged.contents());
}

#[test]
fn a_full_reply_delivers_fewer_entries_and_has_the_same_effects() {
    let value = vec![b'v'; VALUE_BYTES_MAX];
    let [mut replica, mut by_effects] = [(); 2].map(|()| Replica::with_entries(3, &value));
    let read = read_groups(&[KEY, KEY, OTHER_KEY]);
    for undelivered in [2, 0, 0] {
        let reply = replica.write(Write::MultiKey(read.clone()));
        assert_eq!(replica.undelivered(), [0, undelivered].map(Supply::Elements));
        read.effects(&reply).unwrap().into_iter().for_each(|effect| drop(by_effects.write(effect)));
        assert!(replica.contents() == by_effects.contents());
    }
}

#[test]
fn claims_and_entries_are_limited_by_the_size_of_a_reply() {
    let value = vec![b'v'; VALUE_BYTES_MAX];
    let mut replica = Replica::with_entries(6, &value);
    (0..2).for_each(|_| drop(replica.write(Write::MultiKey(read_groups(&[KEY])))));
    assert_eq!(replica.write(of_group(KEY, claim(1..=6))), Reply::Error(OpError::ReplyTooLarge));
    let scan = GroupWrite::AutoClaim { claim: CLAIM, first: StreamId::MIN, count: 100 };
    let Reply::Tuple(parts) = replica.write(of_group(KEY, scan)) else { panic!("not a tuple") };
    assert_eq!(parts[0], id(5).reply());
    let reply = replica.write(of_stream(KEY, add(7, vec![&value; 6])));
    assert_eq!(reply, Reply::Error(OpError::EntryTooLarge));
}

#[test]
fn writes_have_the_events_of_redis() {
    let mut replica = Replica::new();
    let trim = Some(Trim {
        threshold: TrimThreshold::Newest { count: 1 },
        approximate_limit: None,
        block_entries_count: 100,
    });
    let add = StreamWrite::Add {
        id: NewStreamId::Automatic,
        fields: vec![b"f", b"v"],
        trim,
        only_if_exists: true,
    };
    let newest = StreamId { millis: NOW.millis(), sequence: 1 };
    let set_id = StreamWrite::SetId { id: newest, entries_added: None, max_deleted: None };
    for (write, names) in [
        (of_stream(KEY, add.clone()), ""),
        (of_group(KEY, create()), "new xgroup-create"),
        (of_stream(KEY, add.clone()), "xadd"),
        (of_stream(KEY, add), "xadd xtrim"),
        (Write::MultiKey(read_groups(&[KEY])), "xgroup-createconsumer"),
        (of_group(KEY, GroupWrite::Acknowledge { ids: vec![newest] }), ""),
        (of_stream(KEY, StreamWrite::Delete { ids: vec![newest] }), "xdel"),
        (of_stream(KEY, set_id), "xsetid"),
        (
            of_group(KEY, GroupWrite::SetId { cursor: StreamCursor::Last, entries_read: None }),
            "xgroup-setid",
        ),
        (of_group(KEY, GroupWrite::DeleteConsumer { consumer: b"c" }), "xgroup-delconsumer"),
        (of_group(KEY, GroupWrite::Destroy), "xgroup-destroy"),
    ] {
        replica.0.record_events("Etn".parse().unwrap());
        replica.write(write);
        assert_eq!(
            replica.0.take_events().iter().map(|it| it.name).collect::<Vec<_>>().join(" "),
            names
        );
    }
}

#[test]
fn a_list_of_names_is_replaced_only_after_its_entries_are_gone() {
    let (mut replica, mut model) = (Replica::new(), Vec::new());
    let bytes_per_record = |replica: &Replica| {
        let item = replica
            .0
            .reader(crate::table::reader::Tables::Store(&replica.0), NOW)
            .find(KEY)
            .unwrap();
        let records = crate::collection::sequence::Sequence::Tree(item.tree().unwrap()).all();
        records.last().unwrap().len()
    };
    for (kept_count, millis) in [4, 2, 0].into_iter().flat_map(|it| [it; 40]).zip(1..) {
        let name = format!("{:x<50}", millis / 2 % 7);
        replica.write(of_stream(KEY, add(millis, vec![name.as_bytes(), b"7"])));
        assert!(kept_count == 4 || bytes_per_record(&replica) < 10, "{millis}");
        let fields = [name.into_bytes(), b"7".to_vec()].map(|it| Reply::Bulk(it.into()));
        model.push(Reply::Tuple(vec![id(millis).reply(), Reply::Tuple(fields.to_vec())]));
        let (first, last) = (StreamId::MIN, StreamId::MAX);
        let all = StreamRead::Range { first, last, from: End::Front, count: u64::MAX };
        assert_eq!(replica.read(KEY, all), Reply::Tuple(model.clone()));
        // With seven entries, more names are in use than can be shared.
        let kept_count = if kept_count == 4 && millis < 30 { 7 } else { kept_count.min(2) };
        replica.write(trim(kept_count, None));
        model.drain(..model.len().saturating_sub(kept_count as usize));
    }
}

/// Replaces the records of the stream, as a snapshot could.
fn install(replica: &mut Replica, records: &[Vec<u8>]) {
    let records: RecordBuffer = records.iter().map(Vec::as_slice).collect();
    let (tree, mut image) = (Tree::new(records.records()), Vec::new());
    let item =
        replica.0.reader(crate::table::reader::Tables::Store(&replica.0), NOW).find(KEY).unwrap();
    encode_item(&mut image, ItemParts { tree: Some(&tree), ..item.parts() });
    replica.write(Write::Replace { key: KEY, image: &image, cause: ReplaceCause::Copy });
}

fn run_every_operation(replica: &mut Replica) {
    let (first, last, count) = (StreamId::MIN, StreamId::MAX, u64::MAX);
    let range = PendingRange { first, last, count, idle_ms_min: 0, consumer: Some(b"c") };
    for read in [
        StreamRead::Range { first, last, from: End::Back, count },
        StreamRead::Pending { group: GROUP, range: None },
        StreamRead::Pending { group: GROUP, range: Some(range) },
        StreamRead::Info,
        StreamRead::FullInfo { count },
        StreamRead::Groups,
        StreamRead::Consumers { group: GROUP },
    ] {
        replica.read(KEY, read);
    }
    for write in [
        of_stream(KEY, add(9, vec![b"f", b"v"])),
        Write::MultiKey(read_groups(&[KEY])),
        of_group(
            KEY,
            GroupWrite::Read {
                cursor: GroupCursor::PendingAfter { id: first },
                delivery: DELIVERY,
            },
        ),
        of_stream(KEY, StreamWrite::Delete { ids: vec![id(2)] }),
        of_group(KEY, claim(1..3)),
        of_group(KEY, GroupWrite::Acknowledge { ids: vec![id(3)] }),
        of_group(KEY, GroupWrite::AutoClaim { claim: CLAIM, first, count }),
        of_group(KEY, GroupWrite::DeleteConsumer { consumer: b"d" }),
        trim(2, Some(u64::MAX)).with_sized_blocks(),
        trim(1, None),
        of_group(KEY, GroupWrite::Destroy),
        of_group(KEY, create()),
    ] {
        replica.write(write);
    }
}

proptest! {
    #[test]
    fn defective_records_cause_no_panic(defects in prop::collection::vec(any::<(u8, usize, usize, u8)>(), 1..6)) {
        let mut replica = Replica::with_entries(4, b"v");
        replica.write(Write::MultiKey(read_groups(&[KEY])));
        let mut records = replica.records();
        let count = records.len();
        for (kind, at, other, byte) in defects {
            let record = &mut records[at % count];
            let offset = other % (record.len() + 1);
            match kind % 4 {
                0 => record.truncate(offset),
                1 => record.insert(offset, byte),
                2 => record[offset..].fill(u8::MAX),
                _ => records.swap(at % count, other % count),
            }
        }
        install(&mut replica, &records);
        run_every_operation(&mut replica);
    }
}
