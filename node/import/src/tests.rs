//! The encodings and commands that the Redis of the process tests cannot write.

use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_store::UnixMillis;
use scatterhoard_store::dump::export::Trailer;

use crate::fuzz::{elements, read_dump};
use crate::{Item, Problem, Replay, ReplayOptions, Value, parse_manifest};

/// A signature, records, and their description.
const DUMPS: &[(&str, &[u8], &str)] = &[
    ("REDIS0002", b"\xfd\x07\0\0\0\0\xc0\xfe\xc3\x04\x04\0a\x20\0", "0/-2@7000=aaaa"),
    ("REDIS0003", b"\x09\x01k\x09\x01\x01f\x01\x02v..\xff", "0/k=f:v"),
    ("REDIS0006", b"\x03\x01k\x02\x01a\x031.5\x01b\xff", "0/k=a:1.5,b:-inf"),
    ("REDIS0006", b"\x0d\x01k\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01f\x03\xf8\xff", "0/k=f:7"),
    ("REDIS0007", b"\x0e\x01k\x01\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01f\x03\xf8\xff", "0/k=f,7"),
    ("REDIS0007", b"\xfc\x07\0\0\0\0\0\0\0\x02\x05empty\0\0\x01k\x01v", "0/k=v"),
    ("REDIS0012", b"\xfe\x20\xfb\x01\0\xf4\x01\x02\x03\xf8\x09\xf9\xff\0\x01k\x01v", "32/k=v"),
    ("REDIS0012", b"\x16\x01k\x01\x09\x01f\x01v", "0/k=f:v@9"),
    ("REDIS0012", b"\x18\x01k\x09\0\0\0\0\0\0\0\x02\x02\x01f\x01v\0\x01g\x01w", "0/k=f:v@10,g:w"),
    (
        "REDIS0012",
        b"\x19\x01k\x09\0\0\0\0\0\0\0\x0d\x0d\0\0\0\x03\0\x01\x01\x02\x01\x09\x01\xff",
        "0/k=1:2@9",
    ),
    ("VALKEY080", b"\xf3\x01j\x01\x02\x03\x16\x01k\x01\x01f\x01v\x09\0\0\0\0\0\0\0", "0/k=f:v@9"),
    ("REDIS0014", b"\x1c\x01k\x01\x01\0\0\x03\x01x", "0/k=the type array of Redis 8.8"),
    (
        "REDIS0013",
        b"\xf3\x01abcd\x02\x05\0\0\x01k\x01v",
        "0/k=v; metadata that a module has attached to a key",
    ),
    (
        "REDIS0009",
        b"\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\0",
        "0/k=the module type ReJSON-RL (JSON)",
    ),
];

/// Commands at the time 5000, and the description of their result.
const LOGS: &[(&str, &str)] = &[
    ("set a 1 pxat 9|incr a|persist a|setex b 2 v", "0/a=2; 0/b@7000=v"),
    ("increx a byint 5 ubound 3 saturate px 2000|increx a ubound 3", "0/a@7000=3"),
    ("hsetex h nx pxat 9 fields 1 f 1|hsetex h nx fields 1 g 1|hincrby h f 1", "0/h=f:2@9"),
    ("set a 1|copy a b db 20|move a 1|swapdb 1 2|set c 1|flushdb", "2/a=1; 20/b=1"),
    ("rpush l 1 2|set w1 9 pxat 9|set w2 3|sort l by w* store l|del w1 w2", "0/l=2,1"),
    ("mset a 1 b 2 c 3|trimslots ranges 1 15000 16000|cluster flushslot 3300", "0/c=3"),
    (
        "zadd a 5 x 6 y|sadd b y|zunionstore a 2 a b weights 1 3 aggregate count|del b",
        "0/a=x:1,y:4",
    ),
    (
        "geoadd g 1 1 in 4 4 out|geosearchstore g g bypolygon 3 0 0 0 5 5 0",
        "0/g=in:3377822707026402",
    ),
    ("xadd s idmp p i 1 f v|xadd s idmp p i * f v|xadd s maxlen = 1 limit 9 2 f w", "0/s=2-0:fw"),
    (
        "STREAM|pexpireat s 9|xclaim s g d 0 1 time 4500 justid|xtrim s maxlen 0 acked",
        "0/s@9=1-0:fv,2-0:fv,2-0>c@4000*3,1-0>d@4500*3",
    ),
    (
        "STREAM|xtrim s minid 2 delref|xdelex s ids 1 2|xnack s g silent ids 1 2",
        "0/s=3-0:fv,2-0>@0*2",
    ),
    ("STREAM|xackdel s g acked ids 2 1 3|xdelex s acked ids 1 2", "0/s=2-0:fv,3-0:fv,2-0>c@4000*3"),
    (
        "sadd s b c a|eval redis.call('rpush','l',unpack(redis.call('smembers','s'))) 0|del s",
        "0/l=a,b,c",
    ),
    (
        "eval redis.call('select',1);redis.call('set','r',math.random(1000)) 0|set k v",
        "0/k=v; 1/r=171",
    ),
    (
        "json.set a $ 1|rename a b|bf.add c x|del c|arset d 0 x|ardel d 0|sadd d x",
        "0/b=a type of the module JSON; 0/d=x",
    ),
    (
        "ft.create i|ft.create j",
        "the command FT.CREATE (it is unknown, or belongs to a module), 2 times",
    ),
];
const STREAM: &str = "xadd s 1 f v|xadd s 2 f v|xadd s 3 f v|xgroup create s g 3|xclaim s g c 0 1 2 time 4000 retrycount 3 force";

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let dumps = DUMPS.iter().map(|(signature, records, _)| dump(signature, records));
    dumps.chain(LOGS.iter().map(|(lines, _)| commands(lines))).collect()
}

/// A dump without a checksum.
fn dump(signature: &str, records: &[u8]) -> Vec<u8> {
    let checksum: &[u8] = if signature < "REDIS0005" { &[] } else { &[0; 8] };
    [signature.as_bytes(), records, b"\xff", checksum].concat()
}

fn commands(lines: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines.replace("STREAM", STREAM).split('|') {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        Encoder::new(&mut bytes, Protocol::Resp2).request(Args::from(&words));
    }
    bytes
}

fn describe(items: impl IntoIterator<Item = Item>) -> String {
    let describe = |item| {
        let key = match item {
            Item::Key(key) => key,
            Item::Unsupported(text) => return text,
            other => return format!("{other:?}"),
        };
        let value = match key.value {
            Value::String(value) => value.escape_ascii().to_string(),
            Value::Unsupported(text) => text,
            Value::Collection(payload) => {
                let mut texts = elements(&payload);
                if texts.iter().all(|it| it.contains(':')) {
                    texts.sort();
                }
                let groups = payload.stream_state().into_iter().flat_map(|it| &it.groups);
                texts.extend(groups.flat_map(|it| &it.pending).map(|it| {
                    let consumer = it.consumer.escape_ascii();
                    format!("{}>{consumer}@{}*{}", it.id, it.delivered_at_ms, it.deliveries_count)
                }));
                texts.join(",")
            }
        };
        let deadline = key.deadline_ms.map(|it| format!("@{it}")).unwrap_or_default();
        format!("{}/{}{deadline}={value}", key.database, key.name.escape_ascii())
    };
    let mut lines: Vec<_> = items.into_iter().map(describe).collect();
    lines.sort();
    lines.join("; ")
}

fn replay(bytes: &[u8]) -> (String, Option<Problem>) {
    let mut replay = Replay::new(ReplayOptions::new(UnixMillis::new(5000), 1));
    let problem = replay.load(bytes).err().map(|error| error.problem);
    assert_eq!(replay.failed_commands().next(), None);
    (describe(replay.items().map(Result::unwrap)), problem)
}

#[test]
fn encodings_of_all_releases_are_read_as_a_dump_and_as_a_preamble() {
    for &(signature, records, expected) in DUMPS {
        let bytes = dump(signature, records);
        assert_eq!(describe(read_dump(&bytes[..]).unwrap()), expected);
        assert_eq!(replay(&bytes).0, expected);
    }
}

#[test]
fn only_auxiliary_data_counts_as_module_data() {
    let auxiliary = b"\xf7\x81\xb1\xc7\x6d\xca\x97\xb4\xd0\x02\x02\x02\x02\0\0";
    let others = DUMPS.iter().map(|&(signature, records, _)| (dump(signature, records), 0));
    for (bytes, count) in others.chain([(dump("REDIS0009", auxiliary), 1)]) {
        let mut replay = Replay::new(ReplayOptions::new(UnixMillis::new(5000), 1));
        replay.load(&bytes[..]).unwrap();
        for items in [read_dump(&bytes[..]).unwrap(), replay.items().map(Result::unwrap).collect()]
        {
            assert_eq!(items.iter().filter(|it| it.is_module_data()).count(), count, "{items:?}");
        }
    }
}

#[test]
fn every_truncation_and_every_flipped_bit_of_a_dump_is_detected() {
    let mut bytes = b"REDIS0012".to_vec();
    for (database, (_, records, _)) in (0..).zip(&DUMPS[..10]) {
        bytes.extend([&[0xfe, database], *records].concat());
    }
    let mut trailer = Trailer::default();
    trailer.update(&bytes);
    bytes.extend(trailer.finish());
    assert_eq!(read_dump(&bytes[..]).unwrap().len(), 10);
    for at in 0..bytes.len() {
        assert!(matches!(read_dump(&bytes[..at]).unwrap_err().problem, Problem::Truncated), "{at}");
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            assert!(read_dump(&damaged[..]).is_err(), "bit {bit} of byte {at}");
        }
    }
}

#[test]
fn inconsistent_dumps_are_rejected_without_a_checksum() {
    for (records, expected) in [
        (&b"\0\x01k\x01v\0\x01k\x01w"[..], "a key appears twice"),
        (b"\x02\x01k\x02\x011\xc0\x01", "a member or field appears twice"),
        (b"\x03\x01k\x01\x01a\xfd", "not a number"),
        (b"\0\x01k\x81\x01\0\0\0\0\0\0\0", "more than 2 GiB"),
        (b"\0\x01k\x80\x7f\0\0\0", "truncated"),
        (b"\0\x01k\xc3\x02\x80\x7f\0\0\0\0a", "invalid compressed string"),
        (b"\x01\x01k\x81\x7f\0\0\0\0\0\0\0", "invalid length"),
        (b"\xff\x01k\x01v", "bytes follow"),
        (b"\x40", "unknown type 64"),
    ] {
        let error = read_dump(&dump("REDIS0004", records)[..]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn commands_have_the_effects_that_they_have_in_a_loading_server() {
    for &(lines, expected) in LOGS {
        assert_eq!(replay(&commands(lines)).0, expected, "{lines}");
    }
}

#[test]
fn a_truncated_transaction_has_no_effect() {
    let start =
        [dump("REDIS0009", b"\0\x01a\x011"), b"#TS:1\r\n".to_vec(), commands("incr a")].concat();
    let bytes = [start.clone(), commands("multi|incr a|incr b|exec")].concat();
    assert_eq!(replay(&bytes).0, "0/a=3; 0/b=1");
    for length in start.len() + 1..bytes.len() {
        let (keys, problem) = replay(&bytes[..length]);
        assert!(keys == "0/a=2" && matches!(problem, Some(Problem::IncompleteCommand)), "{length}");
    }
    for damage in [&b"\0\0"[..], b"*0\r\n", b"*1\r\n$1\r\nab\r\n", b"*99999999999999999999999\r\n"]
    {
        assert!(matches!(replay(&[&start, damage].concat()).1, Some(Problem::DamagedCommand(_))));
    }
}

#[test]
fn a_manifest_lists_the_base_first_and_only_files_of_its_folder() {
    let text = b"# note\nfile i seq 2 type i startoffset 5\r\nfile h seq 1 type h\ntype b file \"a b\\xff\" seq 2\n";
    assert_eq!(parse_manifest(text).unwrap(), [&b"a b\xff"[..], b"i"]);
    for text in [
        "",
        "file a seq 1 type b",
        "file ../a seq 1 type b\n",
        "file a seq 2 type i\nfile b seq 1 type i\n",
    ] {
        assert!(parse_manifest(text.as_bytes()).is_err(), "{text}");
    }
}
