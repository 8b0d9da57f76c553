//! Fuzz checks of arbitrary commands, from the parser through the log and the store to the encoded reply. For
//! tests and fuzzers only.

use std::collections::BTreeSet;
use std::sync::Arc;

use scatterhoard_pending::{Answer, Bucket, BucketName, Json, Query};
use scatterhoard_resp::{
    Args, AuthState, Decoded, Decoder, Encoder, Limits, Protocol, ReplyLimits, Value,
};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Bounds, CollectionRead, Compression, Compressor, Cursor, End, EvictionSlice, ForcedCompression,
    HashRead, LeaseToken, ListRead, LogEntry, LoggedStep, LookupMode, MultiKeyRead, OpError,
    Policy, Read, Reply, Selection, SetRead, SnapshotInstall, SortedSetRead, Step, Store,
    StreamRead, TtlForm, UnixMillis, Usage, Write, encode_flush, encode_header,
    encode_invalidate_prefix, encode_invalidate_tag, encode_step,
};

use crate::{
    Command, CommandError, CrossSlot, Glob, Invalidate, KeyspaceCommand, LeaseCommand,
    QueueCommand, ServerCommand, Split, encode_error, encode_reply, keys_of_read, keys_of_write,
    parse, resolve, split_read, split_write, write_help, write_query,
};

const SEED: u64 = 42;
const VALUE_BYTES_MAX: usize = 100_000;
/// A small number, so that most keys share a slot and snapshots are short.
const SLOTS: u16 = 4;
const START: UnixMillis = UnixMillis::new(1_700_000_000_000);

const LIMITS: Limits = Limits {
    bulk_bytes_max: VALUE_BYTES_MAX,
    args_count_max: 1024,
    inline_bytes_max: 4096,
    request_bytes_max: 1 << 20,
    auth_state: AuthState::Authenticated,
};

/// Executes a client's commands on a leader. An inline `@N` advances the clock by N milliseconds.
///
/// Checks that
///
/// * there is no panic;
/// * every reply is a single valid one, in both protocols;
/// * a rejected command changes nothing;
/// * after each write, the memory statistics match a recount;
/// * a store with every string compressed gives the same replies;
/// * all values are equal on the leader, on a follower with the same log, and on a follower that starts from
///   a snapshot taken during writes.
pub fn commands(input: &[u8]) {
    let mut decoder = Decoder::new(LIMITS);
    let mut partition = Partition::new();
    let mut start = 0;
    while let Ok(Decoded::Request(request)) = decoder.decode(&input[start..]) {
        let bytes = request.bytes_consumed();
        match request.args()[0].strip_prefix(b"@") {
            Some(millis) => partition.wait(millis),
            None => partition.run(request.args()),
        }
        start += bytes;
    }
    partition.finish();
}

/// A leader and its followers.
struct Partition {
    leader: Store,
    /// Runs active expiry at other times than the leader.
    follower: Store,
    compressed: Store,
    /// Receives a snapshot, one piece before each write, starting with the fifth write.
    receiver: Option<Receiver>,
    log: Vec<Vec<u8>>,
    now: UnixMillis,
}

struct Receiver {
    store: Store,
    install: SnapshotInstall,
    position: Option<u64>,
    /// Number of log entries that are included in the received slots.
    index: usize,
}

impl Partition {
    fn new() -> Self {
        let (leader, follower) = (store(), store());
        let compressor = Arc::new(Compressor::new(Some(ForcedCompression { one_in: 1, seed: 0 })));
        compressor.set_mode(Compression::Zstd);
        let mut compressed = store();
        compressed.follow_compressor(&compressor);
        Self { leader, follower, compressed, receiver: None, log: Vec::new(), now: START }
    }

    fn wait(&mut self, millis: &[u8]) {
        let millis = str::from_utf8(millis).ok().and_then(|text| text.parse::<u32>().ok());
        self.now = self.now.plus(millis.unwrap_or(1).into());
        self.leader.run_active_expiry(usize::MAX);
        self.compressed.run_active_expiry(usize::MAX);
    }

    fn run(&mut self, args: Args<'_>) {
        crate::acl::fuzz::check_keys(args);
        let known = resolve(args);
        match parse(args, self.now) {
            Ok(command) => {
                assert!(known.is_ok(), "every parsed command has a name");
                self.execute(command);
            }
            Err(error) => check_error(&error),
        }
    }

    fn execute(&mut self, command: Command<'_>) {
        match command {
            Command::Read(read) => self.read(read),
            // Leaders log either form, depending on the cluster version.
            Command::Write(write) if self.log.len().is_multiple_of(2) => {
                self.write(write.with_sized_blocks());
            }
            Command::Write(write) => self.write(write),
            Command::Lease(load) => self.lease(load),
            Command::Keyspace(span) => self.keyspace(&span),
            Command::Server(ServerCommand::Command(query)) => {
                check_reply(|encoder| write_query(encoder, &query));
            }
            Command::Server(ServerCommand::Help(topic)) => {
                check_reply(|encoder| write_help(encoder, topic));
            }
            Command::Server(ServerCommand::Queue(command)) => self.read_row(*command),
            Command::Atomic(_)
            | Command::Server(_)
            | Command::Session(_)
            | Command::Transaction(_)
            | Command::Database(_) => {}
        }
    }

    fn read(&self, read: Read<'_>) {
        let keys: BTreeSet<_> = keys_of_read(&read).map(<[u8]>::to_vec).collect();
        let answer = |slot, read: &Read<'_>| {
            assert!(keys_of_read(read).all(|key| Slot::for_key(key) == slot && keys.contains(key)));
            let [reply, other] =
                [&self.leader, &self.compressed].map(|it| it.read(folded(slot), read, self.now));
            let needs_copies =
                read.sort_with_patterns().is_some() && other == Reply::Error(OpError::Interrupted);
            // The checks use only the keys of the leader.
            if !needs_copies && !matches!(read, Read::IdleTime { .. } | Read::Frequency { .. }) {
                assert_eq!(reply, other, "read of compressed strings");
            }
            reply.into_owned()
        };
        let Ok(split) = split_read(read) else { return };
        let reply = match split {
            Split::Single { slot, op } => answer(slot, &op),
            Split::Parts { parts, merge } => {
                merge.merge(parts.iter().map(|(slot, op)| answer(*slot, op)).collect())
            }
        };
        check_reply(|encoder| encode_reply(encoder, &reply));
    }

    fn read_row(&self, command: QueueCommand<'_>) {
        let QueueCommand::Row { row, written, selected, .. } = command else { return };
        for (_, bucket) in self.leader.pending_buckets(self.now) {
            if let Answer::Row(pending) = bucket.read(&Query::Row(row.borrowed()))
                && let Ok(json) = selected.combine(&pending, written)
            {
                let is_deep =
                    json.matches(['[', '{']).count() > scatterhoard_pending::JSON_DEPTH_MAX;
                assert!(is_deep || Json::new(&*json).is_ok(), "{json}");
            }
        }
    }

    fn write(&mut self, write: Write<'_>) {
        // A leader logs only the result of such a sort.
        if let Some(sort) = write.sort_with_patterns() {
            return self.read(Read::MultiKey(MultiKeyRead::Sort(Box::new(sort.clone()))));
        }
        let keys: BTreeSet<_> = keys_of_write(&write).map(<[u8]>::to_vec).collect();
        let reply = match split_write(write) {
            Err(CrossSlot) => return,
            Ok(Split::Single { slot, op }) => self.apply(slot, op),
            Ok(Split::Parts { parts, merge }) => {
                let apply = |(slot, op): (Slot, Write<'_>)| {
                    assert!(keys_of_write(&op).all(|key| keys.contains(key)));
                    self.apply(slot, op)
                };
                merge.merge(parts.into_iter().map(apply).collect())
            }
        };
        check_reply(|encoder| encode_reply(encoder, &reply));
    }

    /// Reads, and writes only if the read returns no answer. Tokens are derived from the length of the log.
    fn lease(&mut self, load: LeaseCommand<'_>) {
        let slot = folded(Slot::for_key(load.key()));
        let lookup = self.leader.lookup(slot, load.key(), self.now);
        let answer = lookup.reply(load.mode());
        let is_answered = answer.is_some();
        self.read(load.read());
        if let (false, Some(write)) = (is_answered, load.write(LeaseToken(self.log.len() as u64))) {
            self.write(write);
        }
    }

    fn apply(&mut self, slot: Slot, write: Write<'_>) -> Reply<'static> {
        assert!(keys_of_write(&write).all(|key| Slot::for_key(key) == slot));
        let step = Step { slot: folded(slot), write };
        let mut entry = self.entry();
        encode_step(&mut entry, &step);
        let steps: Vec<_> = LogEntry::parse(&entry).expect("we wrote it").steps().collect();
        assert_eq!(steps, [Ok(LoggedStep::Write(step))], "decoding returns the encoded step");
        self.log(entry)
    }

    fn log(&mut self, entry: Vec<u8>) -> Reply<'static> {
        self.send_piece();
        let before = contents(&self.leader, self.now);
        let index = self.log.len() as u64 + 1;
        let mut replies = Vec::new();
        self.leader.apply(index, &entry, Some(&mut replies)).expect("we wrote it");
        assert_eq!(self.leader.usage(), self.leader.recount(), "counters of the leader");
        let mut others = Vec::new();
        self.compressed.apply(index, &entry, Some(&mut others)).expect("we wrote it");
        assert_eq!(replies, others, "write to compressed strings");
        assert_eq!(self.compressed.usage(), self.compressed.recount(), "counters with compression");
        self.follower.apply(index, &entry, None).expect("we wrote it");
        self.follower.run_active_expiry(1);
        assert_eq!(self.follower.usage(), self.follower.recount(), "counters of the follower");
        self.log.push(entry);
        let [reply] = <[_; 1]>::try_from(replies).expect("one step has one reply");
        if reply.is_error() {
            assert_eq!(
                contents(&self.leader, self.now),
                before,
                "a rejected write has no effect: {reply:?}"
            );
        }
        reply
    }

    fn entry(&self) -> Vec<u8> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        entry
    }

    fn keyspace(&mut self, span: &KeyspaceCommand<'_>) {
        match span {
            KeyspaceCommand::Count => {
                assert_eq!(self.leader.keys_count(), self.leader.recount().keys_count)
            }
            KeyspaceCommand::Keys { pattern } => self.check_scan(pattern, 1),
            KeyspaceCommand::Scan(scan) => {
                let everything = Glob::new(b"*");
                let count = usize::try_from(scan.count).unwrap_or(usize::MAX);
                self.check_scan(scan.pattern.as_ref().unwrap_or(&everything), count);
            }
            KeyspaceCommand::RandomKey => {
                let key = self.leader.random_key(self.now.millis(), self.now);
                let all = keys(&self.leader, &|_| true, self.now);
                assert!(key.is_none_or(|key| all.contains(&key)));
            }
            KeyspaceCommand::Flush(_) | KeyspaceCommand::FlushAll(_) => {
                let mut entry = self.entry();
                encode_flush(&mut entry, range());
                assert_eq!(self.log(entry), Reply::Ok);
                let pending_bytes = self.leader.usage().pending_bytes;
                let expected = Usage { pending_bytes, ..Usage::default() };
                assert_eq!(self.leader.usage(), expected, "only pending writes are left");
            }
            KeyspaceCommand::Invalidate(Invalidate::Tags { tags }) => {
                for tag in tags {
                    let mut entry = self.entry();
                    encode_invalidate_tag(&mut entry, range(), tag);
                    assert_eq!(self.log(entry), Reply::Ok);
                }
            }
            KeyspaceCommand::Invalidate(Invalidate::Prefix { prefix }) => {
                let mut entry = self.entry();
                encode_invalidate_prefix(&mut entry, range(), prefix);
                let begins = |key: &[u8]| key.starts_with(prefix);
                let there = keys(&self.leader, &begins, self.now).len();
                assert_eq!(self.log(entry), Reply::Int(there as i64));
                assert!(keys(&self.leader, &begins, self.now).is_empty());
            }
            KeyspaceCommand::Queues { .. } => {
                let mut names = self.leader.pending_buckets(self.now).map(|(name, _)| name);
                assert!(names.all(|name| BucketName::parse(name).is_ok()));
            }
            KeyspaceCommand::Inspect { key } => {
                let info = self.leader.key_info(folded(Slot::for_key(key)), key, self.now);
                let found = keys(&self.leader, &|it| it == *key, self.now).len();
                assert_eq!(info.is_ok_and(|it| it.kind != "negative"), found == 1);
            }
            KeyspaceCommand::TopKeys { .. } | KeyspaceCommand::Sample { .. } => {
                let mut found = 0;
                let mut cursor = Cursor::START;
                loop {
                    cursor = self.leader.visit_keys(cursor, 100, self.now, |_, _| found += 1);
                    if cursor == Cursor::START {
                        break;
                    }
                }
                assert_eq!(found, keys(&self.leader, &|_| true, self.now).len());
            }
        }
    }

    /// Checks that a complete scan returns the same keys as `KEYS`.
    fn check_scan(&self, pattern: &Glob<'_>, count: usize) {
        let matches = |key: &[u8]| pattern.matches(key);
        let all: BTreeSet<_> = keys(&self.leader, &matches, self.now).into_iter().collect();
        let (mut scanned, mut cursor) = (BTreeSet::new(), Cursor::START);
        loop {
            let page = self.leader.scan(cursor, count, &matches, self.now);
            scanned.extend(page.keys);
            cursor = page.next;
            if cursor == Cursor::START {
                break;
            }
        }
        assert_eq!(scanned, all);
    }

    fn send_piece(&mut self) {
        if self.log.len() == 4 {
            let (install, index) = (SnapshotInstall::default(), self.log.len());
            self.receiver = Some(Receiver { store: store(), install, position: Some(0), index });
        }
        let Some(receiver) = &mut self.receiver else { return };
        if let Some(position) = receiver.position {
            let mut piece = Vec::new();
            receiver.position = self.leader.snapshot_piece(position, &mut piece);
            let Receiver { store, install, .. } = receiver;
            for (at, entry) in self.log.iter().enumerate().skip(receiver.index) {
                store.install_entry(install, at as u64 + 1, entry).expect("we wrote it");
            }
            receiver.index = self.log.len();
            store.install_piece(install, receiver.index as u64, &piece).expect("we wrote it");
        }
    }

    fn finish(mut self) {
        self.evict();
        let expected = contents(&self.leader, self.now);
        assert_eq!(contents(&self.compressed, self.now), expected, "compressed values");
        let pending = pending(&self.leader, self.now);
        assert_eq!(contents(&self.follower, self.now), expected, "values of the follower");
        assert_eq!(self::pending(&self.follower, self.now), pending, "queues of the follower");
        while self.receiver.as_ref().is_some_and(|receiver| receiver.position.is_some()) {
            self.send_piece();
        }
        if let Some(Receiver { store: mut received, install, index, .. }) = self.receiver {
            received.finish_install(install, index as u64);
            for (index, entry) in self.log.iter().enumerate().skip(index) {
                received.apply(index as u64 + 1, entry, None).expect("we wrote it");
            }
            assert_eq!(contents(&received, self.now), expected, "values of the receiver");
            assert_eq!(self::pending(&received, self.now), pending, "queues of the receiver");
            assert_eq!(received.usage(), received.recount(), "counters of the receiver");
            assert_eq!(received.stamp(), self.leader.stamp());
        }
    }

    /// Evicts all keys that may be evicted.
    fn evict(&mut self) {
        let mut roll = self.log.len() as u64;
        let mut rolls = || {
            roll = roll.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            roll.rotate_left(32)
        };
        let bytes = self.leader.bytes() / 2;
        let slice = EvictionSlice { bytes, bytes_min: bytes, keys_count_max: 0 };
        let victims = self.leader.select_victims(Policy::VolatileTtl, slice, &mut rolls, self.now);
        for victim in victims {
            let mut entry = self.entry();
            let write = Write::Evict { keys: vec![&victim.key] };
            encode_step(&mut entry, &Step { slot: victim.slot, write });
            let entries = |store: &Store| store.usage().keys_count + store.usage().negatives_count;
            let held = entries(&self.leader);
            self.log(entry);
            assert_eq!(entries(&self.leader), held - 1, "the evicted key existed");
        }
    }
}

fn range() -> SlotRange {
    SlotRange::new(0, SLOTS).expect("within the range of slots")
}

fn store() -> Store {
    Store::new(range(), SEED, VALUE_BYTES_MAX)
}

/// Maps a slot to one of the few slots of the test stores.
fn folded(slot: Slot) -> Slot {
    Slot::new(slot.number() % SLOTS).expect("within the range of slots")
}

fn check_error(error: &CommandError) {
    check_reply(|encoder| encode_error(encoder, error));
}

/// Checks that the output is a single valid reply, in both protocols.
fn check_reply(write: impl Fn(&mut Encoder<'_>)) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut out = Vec::new();
        write(&mut Encoder::new(&mut out, protocol));
        let read = Value::decode(&out, ReplyLimits::DEFAULT).expect("a reply is well formed");
        assert_eq!(read.map(|(_, bytes)| bytes), Some(out.len()), "exactly one reply is encoded");
    }
}

/// The matching keys that have not expired, found without a scan.
fn keys<'s>(store: &'s Store, matches: &dyn Fn(&[u8]) -> bool, now: UnixMillis) -> Vec<&'s [u8]> {
    let live = range().iter().flat_map(|slot| store.keys_in_slot(slot, usize::MAX, now));
    live.filter(|key| matches(key)).collect()
}

/// Every key that has not expired, with its value, deadline and metadata, in order.
fn contents(store: &Store, now: UnixMillis) -> Vec<(Vec<u8>, [Reply<'static>; 10])> {
    let mut keys = keys(store, &|_| true, now);
    keys.sort_unstable();
    let tell = |key: &[u8]| {
        let form = TtlForm::AtMilli;
        let bounds = Bounds::Rank { first: 0, last: -1 };
        let selection = Selection { bounds, from: End::Front, offset: 0, limit: -1 };
        let scored = SortedSetRead::Range { selection, with_scores: true };
        let reads = [
            Read::Get { key },
            Read::Deadline { key, form },
            Read::Encoding { key },
            Read::Lookup { key, mode: LookupMode::Peek },
            Read::FilterInfo { key, field: None },
            Read::Collection { key, op: CollectionRead::Hash(HashRead::All) },
            Read::Collection {
                key,
                op: CollectionRead::List(ListRead::Range { first: 0, last: -1 }),
            },
            Read::Collection { key, op: CollectionRead::Set(SetRead::Members) },
            Read::Collection { key, op: CollectionRead::SortedSet(scored) },
            Read::Collection {
                key,
                op: CollectionRead::Stream(StreamRead::FullInfo { count: u64::MAX }),
            },
        ];
        reads.map(|read| store.read(folded(Slot::for_key(key)), &read, now).into_owned())
    };
    keys.into_iter().map(|key| (key.to_vec(), tell(key))).collect()
}

/// The buckets of pending writes, with their names.
fn pending(store: &Store, now: UnixMillis) -> Vec<(Vec<u8>, Vec<u8>)> {
    let encoded = |(name, bucket): (&[u8], &Bucket)| {
        let mut out = Vec::new();
        bucket.encode(&mut out);
        (name.to_vec(), out)
    };
    store.pending_buckets(now).map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::run_bounded;
    use scatterhoard_pending::{Identifier, Operation, ProducerId, Request, Row, WorkerId};

    use super::*;
    use crate::commands as all_commands;

    /// Typical command lines; they cover most kinds of keys, values and options.
    const EXAMPLES: &[&str] = &[
        "XADD x 1-1 a 1\nXADD x 1-* b 2\nXADD x MAXLEN 2 * c 3\nXDEL x 1-2\nXREVRANGE x + (1 COUNT 2\nXLEN x\n",
        r#"HOARD.WRITE q t '{"id":1}' ID a 1 INIT '{"n":2,"b":{"$bytes":"00ff"}}' ADD n 1
           HOARD.WRITE q t '{"id":1}' ID a 1 MUL n 3
           HOARD.WRITE q t '{"id":1}' UPDATE '{"f":1.5e3,"at":{"$micros":1},"d":{"$json":"\n"}}'
           HOARD.ROW q t '{"id":1}' 0 null
           HOARD.WRITTEN q 1
        "#,
        r#"HOARD.WRITE q s.t '{"a":"x","b":true}' GROUP 7 PUSH l '[1,{"a":null}]'
           HOARD.WRITE q s.t '{"a":"x","b":true}' GROUP 7 MERGE m '{"k":1}'
           HOARD.WRITE q s.t '{"a":"x","b":true}' GROUP 7 UNSET m j
           HOARD.ROW q s.t '{"a":"x","b":true}' GROUP 7 5 '{"l":[],"m":"{}"}'
           HOARD.WRITE q s.t '{"a":"x","b":true}' DELETE
        "#,
        "XADD x 5 a 1\nXTRIM x MINID ~ 9 LIMIT 5\nXSETID x 7 ENTRIESADDED 3\nXREAD STREAMS x {x}2 0 $\n",
        "XGROUP CREATE x g $ MKSTREAM\nXADD x 1 a 1\nXREADGROUP GROUP g c STREAMS x x > 0\nXACK x g 1\nXINFO GROUPS x\n",
        "XADD x 1 a 1\nXGROUP CREATE x g 0\nXCLAIM x g c 0 1 FORCE IDLE 5\nXAUTOCLAIM x g d 5 -\nXPENDING x g - + 9\n",
        "XGROUP CREATE x g 0 MKSTREAM\nXGROUP SETID x h 0\nXGROUP CREATECONSUMER x g c\nXGROUP DELCONSUMER x g c\n",
        "RESTORE h 9 \"\\x04\\x01\\x01\\x61\\x01\\x62\\x0a\\x00\\x70\\xcd\\x45\\xb7\\xbc\\xe5\\x88\\x3a\"\nHSET h c 1\nDUMP h\n",
        "RPUSH l 3 1e1 2\nSORT l DESC LIMIT 1 -1 STORE {l}2\nSADD s b a\nSORT s BY nosort GET # GET x\nSORT s\n",
        "ZADD z 1 b 2 a\nSET {z}a 1\nHSET {z}b f x\nSORT z BY {z}* GET {z}*->f ALPHA STORE z\nSORT_RO z BY *\n",
        "GEOADD g 13 38 a 15 37 b 180 -85 c\nZADD g -1 d\nGEOPOS g a d z\nGEOHASH g c\nGEODIST g a b km\n\
         GEOSEARCH g FROMMEMBER a BYBOX 400 1e9 km DESC COUNT 2 ANY WITHCOORD WITHDIST WITHHASH\n",
        "GEOADD g NX CH 1 2 a 1 3 b\nGEOSEARCHSTORE {g}2 g FROMLONLAT 1 2 BYRADIUS inf mi STOREDIST\n\
         GEORADIUS g 1 2 0 m STORE g\nGEORADIUSBYMEMBER {g}2 a 9 ft COUNT 1\n",
        "HSET h a 1 b x\nHINCRBY h a 2\nHINCRBYFLOAT h a .5\nHSETNX h c 3\nHDEL h b\nHGETALL h\nGET h\n",
        "HMSET h a 1 b 2\nHRANDFIELD h -3 WITHVALUES\nHSCAN h 0 MATCH a* NOVALUES\nHMGET h a z\nDUMP h\n",
        "HSETEX h FNX PX 9 FIELDS 2 a 1 b 2\nHPERSIST h FIELDS 1 a\n@10\nHTTL h FIELDS 2 a b\nHLEN h\n",
        "HSET h a 1 b 2\nHEXPIRE h 5 NX FIELDS 1 a\nHGETEX h PX 1 FIELDS 1 b\nHGETDEL h FIELDS 1 a\n@2\n",
        "RPUSH l a b a 7\nLINSERT l AFTER b c\nLSET l -1 x\nLPOS l a RANK -1 COUNT 0\nLREM l -1 a\n",
        "LPUSH l a b c\nLMOVE l {l}2 LEFT RIGHT\nBLMPOP 0 2 {l}3 l RIGHT COUNT 5\nBLPOP l {l}2 1\n",
        "RPUSH l a b c d\nLTRIM l 1 -2\nLRANGE l -9 9\nRPOPLPUSH l l\nCOPY l {l}2\nRPOP l 3\nLLEN l\n",
        "SADD s 1 2 a\nSMOVE s {s}2 a\nSUNIONSTORE {s}3 s {s}2\nSINTERCARD 2 s {s}3\nSPOP s 1\nSREM s 1\n",
        "ZADD z 1 a 2 b inf c\nZADD z XX GT CH 3 a\nZINCRBY z -inf c\nZREVRANK z a WITHSCORE\nZPOPMIN z\n",
        "ZADD z 0 a 0 b 0 c\nZRANGE z + (a BYLEX REV LIMIT 1 2\nZREMRANGEBYLEX z [b +\nZSCAN z 0\n",
        "ZADD z 1 a 2 b\nZRANGESTORE {z}2 z (1 inf BYSCORE\nZCOUNT z -inf 2\nBZMPOP 0 1 z MAX COUNT 2\n",
        "SADD {z}s a\nZADD z 2 a\nZUNIONSTORE z 2 z {z}s WEIGHTS 0 inf AGGREGATE MAX\nZDIFF 2 z {z}s\n",
        "SETBIT k 70 1\nGETBIT k 70\nBITCOUNT k 3 -2 BIT\nBITPOS k 0 1 -1\nBITOP XOR {k}2 k {k}3\n",
        "BITFIELD k SET i64 3 -1 OVERFLOW SAT INCRBY u5 #2 99\nBITFIELD_RO k GET u63 9\nDUMP k\n",
        "MSETEX 2 k abc {k}2 axc NX PX 9\nLCS k {k}2 IDX\nDIGEST k\nDELEX k IFNE x\nDELIFEQ k v\n",
        "RESTORE k 9 \"\\x00\\x01v\\x0e\\x00\\xe3S\\x16\\xcdJ\\x0b\\x9e\\xbf\" REPLACE FREQ 7\n",
        "SET k 12 EX 5\nINCR k\n@2000\nTTL k\nGETEX k PERSIST\nAPPEND k 3\nGET k\nDEL k\n",
        "SET {t}a 1\nSET {t}b 2 NX GET\nRENAME {t}a {t}b\nCOPY {t}b {t}a REPLACE\nMGET {t}a b\n",
        "SETRANGE big 90000 x\nSETRANGE large 90000 y\nSETRANGE more 90000 z\nSET a 1\nSET b 2\n",
        "MSET a 1 b 2 c 3\nMSETNX d 1 e 2\nEXISTS a b c a\nTOUCH a z\nUNLINK a b\nDBSIZE\n",
        "INCRBYFLOAT f 1.5e2\nINCRBYFLOAT f -0.1\nSET f \"3.0e3\"\nINCRBYFLOAT f 1e400\nSTRLEN f\n",
        "PSETEX k 10 v\n@11\nGET k\nSETNX k w\nPEXPIREAT k 1700000000500\n@1000\nPTTL k\nKEYS *\n",
        "EXPIRE k 100\nSET k v\nEXPIRE k 100 NX\nEXPIRE k 50 GT\nEXPIRE k 10 LT\nEXPIRETIME k\n",
        "SCAN 0 MATCH [ab]* COUNT 1 TYPE string\nRANDOMKEY\nOBJECT ENCODING k\nFLUSHALL\nSET k v\n",
        "GETRANGE k -3 -1\nSUBSTR k 0 2\nGETSET k x\nGETDEL k\nDECRBY n 9223372036854775807\n",
        "COMMAND INFO get\nCOMMAND COUNT\nCOMMAND GETKEYS MSET a 1 b 2\nCONFIG HELP\nOBJECT HELP\n",
        "SET n 9223372036854775807\nINCR n\nDECR n\nINCRBY n -5\nSET m \" 1\"\nINCR m\nLCS a b\n",
        "HOARD.GET k LEASE 50\nHOARD.GET k LEASE 50\nHOARD.FILL k 0 v PX 9 SOFT 3 TAGS 2 t u\nGET k\n",
        "HOARD.SET k v TAGS 1 t\nHOARD.SET {k}2 \"\" NEGATIVE PX 5\nHOARD.INVALIDATE TAG t s\nDBSIZE\n",
        "SET a 1\nHOARD.GET b LEASE 9 STALE\nHOARD.RELEASE b 1\nHOARD.WAIT b 0\nHOARD.INVALIDATE PREFIX a\n",
        "BF.RESERVE f 0.3 1 EXPANSION 3\nBF.MADD f a b c d e\nBF.MEXISTS f a z\nBF.INFO f SIZE\nGET f\n",
        "BF.INSERT f CAPACITY 2 ERROR 0.1 NONSCALING ITEMS a b c\nBF.INSERT g NOCREATE ITEMS a\nBF.CARD f\n",
        "INCREX n BYINT 5 UBOUND 3 SATURATE PX 9 ENX\nINCREX n BYFLOAT -.5 LBOUND 0 PERSIST\nINCREX n PXAT 1\n",
        "XADD x 1 a 1\nXADD x 2 a 1\nXADD x 3 a 1\nXGROUP CREATE x g 0\nXREADGROUP GROUP g c STREAMS x >\n\
         XACKDEL x g ACKED IDS 2 2 9\nXADD x ACKED MAXLEN ~ 1 4 a 1\nXDELEX x DELREF IDS 1 3\nXTRIM x MINID 4 DELREF\n",
        "FOO bar\nGET\nSET k v EX 0\nSET k v PX -1 NX XX\nEXPIRE k abc\nCLIENT KILL x\nDEBUG SLEEP 0\n",
    ];

    /// A producer adds to a queue, and a worker takes the batch.
    fn pending_story() -> Vec<u8> {
        // The producer's id is the version of the first step: the time, and a sequence number of 11 bits.
        let (producer, sequence) = (ProducerId(START.millis() << 11), 1);
        let row = Row::new("t", [("id", 7)]).expect("a valid row");
        let add = Operation::add(Identifier::new("n").expect("a valid name"), 1);
        let (worker, lease_ms, rows_max, bytes_max) = (WorkerId(1), 9, 10, 1000);
        let requests = [
            Request::Register,
            Request::Write { producer, sequence, operations: vec![(row, add)] },
            Request::Take { worker, lease_ms, rows_max, bytes_max, error: "e" },
        ];
        let mut out = Vec::new();
        for request in requests {
            let mut encoded = Vec::new();
            request.encode(&mut encoded);
            let words = [b"HOARD.PENDING", &b"q:1"[..], &encoded];
            Encoder::new(&mut out, Protocol::Resp2).request(Args::from(&words));
        }
        out.extend_from_slice(b"FLUSHALL\nSET k v\nHOARD.QUEUES\n");
        out
    }

    #[test]
    fn any_commands_are_understood_and_executed_soundly() {
        let mut seeds = EXAMPLES.iter().map(|lines| lines.as_bytes().to_vec()).collect::<Vec<_>>();
        seeds.push(pending_story());
        // Each command once, with its minimum number of arguments.
        let lines = all_commands().map(|spec| {
            let rest = " 1".repeat(usize::from(spec.arity.unsigned_abs()) - 1);
            format!("{}{rest}\n", spec.name)
        });
        let lines: Vec<_> = lines.collect();
        seeds.extend(lines.chunks(20).map(|lines| lines.concat().into_bytes()));
        run_bounded("commands", &seeds, commands);
    }
}
