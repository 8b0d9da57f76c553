//! Executes commands for strings, bitmaps and HyperLogLogs from the parser through the log to the encoded reply.

use scatterhoard_command::{
    Command, ServerCommand, Split, encode_error, encode_reply, parse, split_read, split_write,
    write_query,
};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{Step, Store, UnixMillis, encode_header, encode_step};

const NOW: UnixMillis = UnixMillis::new(1_700_000_000_000);

/// A store that has all keys in one slot.
pub(crate) struct Server {
    store: Store,
    slot: Slot,
    index: u64,
}

impl Server {
    pub(crate) fn new(value_bytes_max: usize) -> Self {
        Self {
            store: Store::new(SlotRange::ALL, 1, value_bytes_max),
            slot: Slot::for_key(b"t"),
            index: 0,
        }
    }

    /// Checks lines in the notation of the recorded files.
    pub(crate) fn check(&mut self, transcript: &str) {
        for line in transcript.lines().filter(|line| !line.starts_with('#')) {
            let (request, expected) = line.trim_start().split_once(" => ").expect("two sides");
            let reply = self.execute(request).escape_ascii().to_string().replace("\\r\\n", " ");
            assert_eq!(reply.trim_end(), expected, "{request}");
        }
    }

    pub(crate) fn execute(&mut self, request: &str) -> Vec<u8> {
        let mut out = Vec::new();
        let encoder = &mut Encoder::new(&mut out, Protocol::Resp3);
        match parse(Args::from(&words(request)), NOW) {
            Ok(Command::Read(read)) => {
                encode_reply(encoder, &self.store.read(self.slot, &read, NOW))
            }
            Ok(Command::Write(write)) => {
                let (mut entry, mut replies) = (Vec::new(), Vec::new());
                encode_header(&mut entry, NOW);
                encode_step(&mut entry, &Step { slot: self.slot, write });
                self.index += 1;
                self.store.apply(self.index, &entry, Some(&mut replies)).expect("a valid entry");
                encode_reply(encoder, &replies[0]);
            }
            Ok(Command::Server(ServerCommand::Command(query))) => write_query(encoder, &query),
            Ok(other) => panic!("{other:?} needs a node"),
            Err(error) => encode_error(encoder, &error),
        }
        out
    }
}

fn words(request: &str) -> Vec<Vec<u8>> {
    let word = |word: &str| {
        let Some(hex) = word.strip_prefix("0x") else { return word.as_bytes().to_vec() };
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
        (0..hex.len()).step_by(2).map(byte).collect()
    };
    request.split(' ').map(word).collect()
}

#[test]
fn replies_are_those_of_redis_7() {
    Server::new(1 << 20).check(include_str!("redis-7.0.15-strings.txt"));
}

#[test]
fn replies_to_later_commands_are_those_of_redis_8() {
    Server::new(1 << 20).check(include_str!("redis-8.8.0-strings.txt"));
}

#[test]
fn replies_for_hyperloglogs_are_those_of_redis_7() {
    Server::new(1 << 20).check(include_str!("redis-7.2.11-hyperloglog.txt"));
}

#[test]
fn a_growing_hyperloglog_has_the_count_and_the_length_of_redis() {
    let (mut server, mut start) = (Server::new(1 << 20), 0);
    // Recorded from redis-server 7.2.11.
    for (end, count, length) in [
        (100, 100, 287),
        (1_000, 1_001, 1_923),
        (1_600, 1_611, 2_926),
        (1_700, 1_709, 12_304),
        (20_000, 19_891, 12_304),
        (300_000, 301_169, 12_304),
    ] {
        let elements: String = (start..end).map(|number| format!(" {number}")).collect();
        server.check(&format!(
            "pfadd h{elements} => :1
             pfadd h {start} => :0
             pfcount h => :{count}
             strlen h => :{length}
             pfmerge m h => +OK
             pfcount m h => :{count}
             strlen m => :{length}"
        ));
        start = end;
    }
}

#[test]
fn hyperloglogs_are_limited_in_length_and_in_number() {
    let elements: String = (0..5000).map(|number| format!(" {number}")).collect();
    Server::new(10_000).check(&format!(
        "pfadd h{elements} => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
         exists h => :0"
    ));
    let keys = " h".repeat(5500);
    let error = "-ERR the HyperLogLogs are too large, combine fewer keys at once with PFMERGE";
    Server::new(1 << 20).check(&format!(
        "pfadd h{elements} => :1
         pfcount{keys} => {error}
         pfmerge m{keys} => {error}
         exists m => :0"
    ));
}

#[test]
fn delifeq_deletes_only_the_expected_value() {
    Server::new(100).check(
        "set k v => +OK
         delifeq k w => :0
         delifeq k v => :1
         delifeq k v => :0",
    );
}

#[test]
fn restore_sets_the_deadline_and_the_access_statistics() {
    Server::new(100).check(
        "restore k 50 0x0001760e00e35316cd4a0b9ebf idletime 1000 => +OK
         object idletime k => :1000
         pttl k => :50
         restore k 0 0x0001760e00e35316cd4a0b9ebf replace freq 100 => +OK
         object freq k => :100",
    );
}

#[test]
fn an_insertion_applies_its_options_only_to_a_new_filter() {
    Server::new(1000).check(
        "bf.insert f nocreate items a => -ERR not found
         bf.insert f capacity 100000 items a => -ERR filter would be larger than a value may be (proto-max-bulk-len)
         bf.card f => :0
         bf.insert f capacity 2 error 1e-9 nonscaling items a a => *2 #t #f
         bf.insert f capacity 9 items b c d => *2 #t -ERR non scaling filter is full
         bf.insert f nocreate items b => *1 #f
         bf.card f => :2
         set k v => +OK
         bf.card k => -WRONGTYPE Operation against a key holding the wrong kind of value
         bf.insert k nocreate items a => -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn a_filter_is_not_a_string() {
    let mut server = Server::new(1000);
    server.check(
        "bf.add f a => #t
         dump f => -ERR DUMP and RESTORE support only strings, hashes, lists, sets, sorted sets and streams
         lcs k f => -ERR The specified keys must contain string values
         delex f ifne v => -ERR Key should be of string type if conditions are specified",
    );
    let requests = "setbit f 0 1,getbit f 0,bitcount f,bitpos f 1,bitop or k k f,bitfield f,\
        bitfield f set u8 0 1,digest f,delifeq f v,set f v ifne v,pfadd f,pfcount f,pfcount k f,pfmerge k f";
    for request in requests.split(',') {
        assert!(server.execute(request).starts_with(b"-WRONGTYPE"), "{request}");
    }
}

#[test]
fn the_work_of_a_short_request_is_limited_and_estimated() {
    let mut server = Server::new(32 << 20);
    server.check(
        "setrange {t}a 2046 x => :2047
         lcs {t}a {t}a len => :2047
         append {t}a x => :2048
         lcs {t}a {t}a => -ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len
         setbit {t}b 268435455 1 => :0
         bitfield {t}b set u2 268435455 1 => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
         bitop or {t}c {t}b {t}b {t}a => -ERR the sources of BITOP are too large, combine fewer keys at once",
    );
    let work = |request| match parse(Args::from(&words(request)), NOW) {
        Ok(Command::Read(read)) => server.store.read_work_bytes(&read),
        Ok(Command::Write(write)) => write.work_bytes(),
        other => panic!("{other:?}"),
    };
    for request in [
        "lcs {t}a {t}a",
        "bitcount {t}b",
        "digest {t}b",
        "bitop not {t}c {t}b",
        "setbit {t}c 99999999 1",
    ] {
        assert!(work(request) > 10 << 20, "{request}");
    }
    assert_eq!(["set {t}a {t}b", "setbit {t}c 1 1", "bitcount {t}c"].map(work), [0; 3]);
}

#[test]
fn commands_that_combine_keys_are_not_split() {
    let is_single = |request: &str| match parse(Args::from(&words(request)), NOW) {
        Ok(Command::Read(read)) => split_read(read).map(|it| matches!(it, Split::Single { .. })),
        Ok(Command::Write(write)) => {
            split_write(write).map(|it| matches!(it, Split::Single { .. }))
        }
        other => panic!("{other:?}"),
    };
    for request in [
        "lcs a B",
        "msetex 2 a 1 B 2",
        "bitop or B a a",
        "bitop or a a B",
        "pfcount a B",
        "pfmerge a B",
    ] {
        assert!(is_single(request).is_err(), "{request}");
        assert_eq!(is_single(&request.replace('B', "{a}b")), Ok(true), "{request}");
    }
}
