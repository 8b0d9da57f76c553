//! `DUMP` and `RESTORE` of streams.

use proptest::collection::vec;
use proptest::sample::Index;
use scatterhoard_rdb::compact::ListpackWriter;

use super::*;
use crate::dump::{convert, put_length, put_string, seal};

/// Recorded from Redis 7.2.11: two nodes, of which one is compressed, a deleted entry, and two groups.
const REDIS_7_2: &str = "\
    150210000000000000000100000000000000054042420000001800020101010101816602000102010001000181610204\
    0103010101dffb02816202040100010201dffb020201817802f178ec03817902823037030801ff100000000000000004\
    0000000000000000c322404407440000000a00010120020601816602000102200a030001a861e01e0003290401ff0304\
    0001050200040201670300030300000000000000010000000000000005e8030000000000000700000000000000020000\
    0000000000000998aab1a201000001000000000000000300000000000000000998aab1a2010000010301630998aab1a2\
    0100000998aab1a2010000010000000000000002000000000000000001640998aab1a20100000998aab1a20100000200\
    0000000000000100000000000000050000000000000003000000000000000001650998aab1a2010000ffffffffffffff\
    ff000168000081ffffffffffffffff00000b0008670a4e5d73df79";

/// The same commands in Redis 7.0.15, 3 ms later.
const REDIS_7_0: &str = "\
    130210000000000000000100000000000000054042420000001800020101010101816602000102010001000181610204\
    0103010101dffb02816202040100010201dffb020201817802f178ec03817902823037030801ff100000000000000004\
    0000000000000000c322404407440000000a00010120020601816602000102200a030001a861e01e0003290401ff0304\
    0001050200040201670300030300000000000000010000000000000005e8030000000000000700000000000000020000\
    0000000000000c98aab1a201000001000000000000000300000000000000000c98aab1a2010000010301630c98aab1a2\
    010000010000000000000002000000000000000001640c98aab1a2010000020000000000000001000000000000000500\
    00000000000003000000000000000001650c98aab1a2010000000168000081ffffffffffffffff00000a005167ba68a7\
    d0c7b1";

/// Recorded from Redis 8.8.0: two idempotent producers, and two pending entries that `XNACK` has released.
const REDIS_8_8: &str = "\
    1b011000000000000000010000000000000001c3404b406d116d0000002300060100010101816602000102200a050001\
    81760204200a0001400a0077600a4017a00a0cf4b0c01bb4a201000009dfff02a029e001132026803ce00112205a2012\
    0101ff0681000001a2b41bc0b10201010000060101670301030300000000000000010000000000000001000000000000\
    0000817fffffffffffffff00000000000000020000000000000001b0c01bb4a201000001000000000000000300000000\
    00000001000000000000000001010163b0c01bb4a2010000b0c01bb4a201000001000000000000000200000000000000\
    0102000000000000000300000000000000010000000000000001000000000000000132070202703201016981000001a2\
    b41bc0b1020470726f6402046969643181000001a2b41bc0b100046969643281000001a2b41bc0b10103000e00a3c3c2\
    0896819390";

/// `XINFO STREAM … FULL` of Redis 7.2 for [`REDIS_7_2`], without the names and the size of its index.
const INFO: &str = "3 4-0 2-0 4 1-5 1-5 f a 3-0 x -5000 y 07 4-0 f aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa \
    g 3-0 3 1 3 1-5 d 1000 7 2-0 c T 1 3-0 d T 1 c T T 1 2-0 T 1 d T T 2 1-5 1000 7 3-0 T 1 e T -1 0 \
    h 0-0 nil nil 0";

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

fn words(reply: &Reply<'_>) -> Vec<String> {
    match reply {
        Reply::BulkMap(fields) => {
            let fields = fields.iter().filter(|it| !it.0.starts_with("radix"));
            fields.flat_map(|it| words(&it.1)).collect()
        }
        Reply::Tuple(items) => items.iter().flat_map(words).collect(),
        Reply::Bulk(bytes) => vec![bytes.escape_ascii().to_string()],
        Reply::Int(number) => vec![number.to_string()],
        Reply::Nil => vec!["nil".into()],
        other => panic!("unexpected reply {other:?}"),
    }
}

impl Replica {
    fn restore(&mut self, key: &[u8], payload: &[u8]) -> Reply<'static> {
        let (expiry, access) = (Expiry::Clear, InitialAccess::IdleSecs(0));
        self.write(Write::Restore { key, payload, expiry, replace: true, access })
    }

    fn dump(&self, key: &[u8]) -> Result<Vec<u8>, OpError> {
        match self.0.read(Slot::for_key(key), &Read::Dump { key }, NOW) {
            Reply::Bulk(payload) => Ok(payload.into_owned()),
            Reply::Error(error) => Err(error),
            other => panic!("unexpected reply {other:?}"),
        }
    }

    fn info(&self) -> String {
        words(&self.contents()[0]).join(" ")
    }

    /// Copies the first key to the second one.
    fn check_round_trip(&mut self) {
        let payload = self.dump(KEY).unwrap();
        assert_eq!(self.restore(OTHER_KEY, &payload), Reply::Ok);
        let [original, copy] = self.contents();
        assert_eq!(original, copy);
        assert_eq!(self.dump(OTHER_KEY), Ok(payload));
    }
}

/// The name of a consumer, and its pending IDs.
type Owner = (&'static [u8], Vec<u64>);

/// A stream in the format of Redis 5, with one node. IDs are times without a sequence number.
struct Sample {
    name: Vec<u8>,
    /// Each entry has the field `name`.
    ids: Vec<u64>,
    names_count: u64,
    live_count: u64,
    length: u64,
    last_id: u64,
    /// Each has the same pending entries and consumers.
    groups: Vec<&'static [u8]>,
    pending: Vec<u64>,
    consumers: Vec<Owner>,
}

impl Sample {
    fn new() -> Self {
        Self {
            name: b"f".to_vec(),
            ids: vec![1, 2],
            names_count: 1,
            live_count: 2,
            length: 2,
            last_id: 2,
            groups: vec![GROUP],
            pending: vec![1, 2],
            consumers: vec![(b"d", vec![2]), (b"c", vec![1])],
        }
    }

    fn node(&self) -> Vec<u8> {
        let mut node = ListpackWriter::default();
        [self.live_count, 0, self.names_count].into_iter().for_each(|it| node.push_number(it));
        (0..self.names_count).for_each(|_| node.push_string(&self.name));
        node.push_number(0);
        for &millis in &self.ids {
            [2, millis, 0].into_iter().for_each(|it| node.push_number(it));
            (0..self.names_count).for_each(|_| node.push_string(b"v"));
            node.push_number(3 + self.names_count);
        }
        node.finish().unwrap()
    }

    fn payload(&self) -> Vec<u8> {
        let raw = |millis: &u64| (u128::from(*millis) << 64).to_be_bytes();
        let mut out = vec![15, 1];
        put_string(&mut out, &raw(&0));
        put_string(&mut out, &self.node());
        for number in [self.length, self.last_id, 0, self.groups.len() as u64] {
            put_length(&mut out, number);
        }
        for name in &self.groups {
            put_string(&mut out, name);
            out.extend([2, 0, self.pending.len() as u8]);
            for id in &self.pending {
                out.extend([&raw(id)[..], &70_u64.to_le_bytes(), &[1]].concat());
            }
            out.push(self.consumers.len() as u8);
            for (name, ids) in &self.consumers {
                put_string(&mut out, name);
                out.extend(80_u64.to_le_bytes());
                out.push(ids.len() as u8);
                out.extend(ids.iter().flat_map(raw));
            }
        }
        seal(out, 9)
    }
}

#[test]
fn payloads_of_redis_are_restored() {
    let mut replica = Replica::new();
    assert_eq!(replica.restore(KEY, &from_hex(REDIS_7_2)), Reply::Ok);
    assert_eq!(replica.info(), INFO.replace('T', "1798277077001"));
    replica.check_round_trip();
    assert_eq!(replica.restore(KEY, &from_hex(REDIS_7_0)), Reply::Ok);
    assert_eq!(replica.info(), INFO.replace("T -1", "T T").replace('T', "1798277077004"));
}

#[test]
fn released_entries_of_redis_8_8_stay_pending() {
    let mut replica = Replica::new();
    assert_eq!(replica.restore(KEY, &convert(&from_hex(REDIS_8_8)).unwrap()), Reply::Ok);
    let expected = "6 U-2 0-0 6 1-1 1-1 f v 2-1 f w 3-1 f w U-0 f v U-1 f v U-2 f v \
        g 3-1 3 3 3 1-1  0 MAX 2-1 c T 1 3-1  0 1  0 -1 2 1-1 0 MAX 3-1 0 1 c T T 1 2-1 T 1";
    let expected = expected.replace('T', "1798318047408").replace('U', "1798318047409");
    assert_eq!(replica.info(), expected.replace("MAX", &i64::MAX.to_string()));
    replica.check_round_trip();
}

#[test]
fn counters_that_redis_5_does_not_have_are_derived() {
    let mut replica = Replica::new();
    assert_eq!(replica.restore(KEY, &Sample::new().payload()), Reply::Ok);
    let group = "g 2-0 2 0 2 1-0 c 70 1 2-0 d 70 1 c 80 80 1 1-0 70 1 d 80 80 1 2-0 70 1";
    assert_eq!(replica.info(), format!("2 2-0 0-0 2 1-0 1-0 f v 2-0 f v {group}"));
}

#[test]
fn a_restored_stream_behaves_like_its_original() {
    for (count, length) in [(0, 0), (250, 1), (3, 64), (3, 4096), (2, 16_378), (2, VALUE_BYTES_MAX)]
    {
        let mut replica = Replica::with_entries(count, &vec![b'v'; length]);
        replica.write(of_stream(KEY, add(1 << 63, vec![b"other", b"1", b"", b"-1"])));
        replica.write(of_stream(KEY, StreamWrite::Delete { ids: vec![id(1 << 63)] }));
        replica.write(Write::MultiKey(read_groups(&[KEY])));
        replica.check_round_trip();
        for key in [KEY, OTHER_KEY] {
            replica.write(of_stream(key, add(u64::MAX, vec![b"a", b"b", b"c", b"d"])));
            replica.write(of_group(key, claim(2..4)));
            replica.write(of_stream(key, StreamWrite::Group { group: b"\0", op: create() }));
        }
        assert_eq!(replica.dump(KEY), replica.dump(OTHER_KEY));
        replica.check_round_trip();
    }
}

#[test]
fn a_length_that_redis_encodes_in_two_ways_is_dumped_only_for_redis_8_8() {
    for (length, expected_version, encoded_length) in [
        (16_377, 11, &[0x7f, 0xfe][..]),
        (16_378, 14, &[0x7f, 0xff]),
        (16_379, 11, &[0x01, 0x80, 0x80]),
    ] {
        let payload = Replica::with_entries(1, &vec![b'v'; length]).dump(KEY).unwrap();
        let end = payload.iter().rposition(|&byte| byte == b'v').unwrap() + 1;
        assert!(payload[end..].starts_with(encoded_length), "{length}");
        assert_eq!(payload[payload.len() - 10], expected_version, "{length}");
    }
    for (length, expected) in [(125, false), (2_097_145, false), (2_097_146, true)] {
        let mut node = ListpackWriter::default();
        node.push_string(&vec![0; length]);
        assert_eq!(node.needs_redis_8_8(), expected, "{length}");
    }
}

#[test]
fn a_length_with_a_leading_zero_is_restored() {
    let name = vec![b'f'; 16_378];
    let mut node = Sample { name: name.clone(), ..Sample::new() }.node();
    node.insert(node.iter().rposition(|&byte| byte == b'f').unwrap() + 1, 0);
    let (at, size) = (node.iter().position(|&byte| byte == 0x7f).unwrap(), node.len() as u32);
    node[at] = 0xff;
    node[..4].copy_from_slice(&size.to_le_bytes());
    let mut body = [&[15, 1, 16][..], &[0; 16]].concat();
    put_string(&mut body, &node);
    body.extend([2, 2, 0, 0]);
    let mut replica = Replica::new();
    assert_eq!(replica.restore(KEY, &seal(body, 9)), Reply::Ok);
    assert_eq!(replica.info().matches(str::from_utf8(&name).unwrap()).count(), 2);
}

#[test]
fn an_invalid_payload_changes_nothing() {
    type Defect = fn(&mut Sample);
    let defects: [(&str, Defect); 15] = [
        ("descending IDs", |it| it.ids = vec![2, 1]),
        ("repeated ID", |it| it.ids = vec![2, 2]),
        ("ID 0-0", |it| it.ids = vec![0, 2]),
        ("no fields", |it| it.names_count = 0),
        ("too few entries in a node", |it| it.live_count = 3),
        ("too many entries in a node", |it| (it.live_count, it.length) = (1, 1)),
        ("wrong length", |it| it.length = 1),
        ("low last ID", |it| it.last_id = 1),
        ("repeated group", |it| it.groups.push(GROUP)),
        ("repeated consumer", |it| it.consumers.push((b"c", vec![]))),
        ("repeated pending entry", |it| it.pending.push(2)),
        ("no owner", |it| it.pending.push(3)),
        ("two owners", |it| it.consumers.push((b"e", vec![1]))),
        ("owned twice", |it| it.consumers[0].1.push(2)),
        ("owned, but not pending", |it| it.consumers[0].1.push(3)),
    ];
    let mut replica = Replica::with_entries(1, b"v");
    let before = replica.records();
    for (name, defect) in defects {
        let mut sample = Sample::new();
        defect(&mut sample);
        assert_eq!(
            replica.restore(KEY, &sample.payload()),
            Reply::Error(OpError::DumpFormat),
            "{name}"
        );
        assert_eq!(replica.records(), before, "{name}");
    }
}

#[test]
fn payloads_have_the_limits_of_collections_and_entries() {
    let long = || Sample { name: vec![b'f'; VALUE_BYTES_MAX], ..Sample::new() };
    let repeated = Sample { ids: (1..=70).collect(), live_count: 70, ..long() };
    let many_groups = seal(b"\x0f\0\0\0\0\x80\0\x0f\x42\x41".to_vec(), 9);
    for (payload, error) in [
        (Sample { name: vec![b'f'; VALUE_BYTES_MAX + 1], ..long() }.payload(), OpError::TooLong),
        (Sample { names_count: 6, ..long() }.payload(), OpError::EntryTooLarge),
        (repeated.payload(), OpError::ResultTooLarge),
        (many_groups, OpError::TooManyElements),
    ] {
        assert_eq!(Replica::new().restore(KEY, &payload), Reply::Error(error));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    /// A fuzzer does not find valid checksums.
    #[test]
    fn a_changed_payload_is_rejected_or_results_in_a_usable_stream(
        source in 0..3_usize,
        changes in vec((any::<Index>(), prop_oneof![0..4_u8, Just(0xff), any::<u8>()]), 1..4),
    ) {
        let payloads = [from_hex(REDIS_7_2), from_hex(REDIS_7_0), Sample::new().payload()];
        let mut body = payloads[source].split_last_chunk::<10>().unwrap().0.to_vec();
        for (index, byte) in changes {
            *index.get_mut(&mut body[1..]) = byte;
        }
        let mut replica = Replica::new();
        if replica.restore(KEY, &seal(body, 11)) == Reply::Ok {
            prop_assert!(replica.records().is_sorted());
            replica.check_round_trip();
            replica.write(Write::MultiKey(read_groups(&[KEY])));
            replica.write(of_group(KEY, claim(1..5)));
            replica.check_round_trip();
        } else {
            prop_assert!(replica.records().is_empty());
        }
    }
}
