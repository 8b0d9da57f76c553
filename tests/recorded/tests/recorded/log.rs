//! Logs of partitions: each recorded entry has the same replies and the same effect as in its release.
//!
//! | input | meaning |
//! |---|---|
//! | a command | a read, or an entry with the step of a write |
//! | `checked COMMAND` | a write to a range of names, as a leader logs it from cluster version 2 on |
//! | `budgeted COMMAND` | a request to a bucket of 4,000 bytes, as a leader logs it from cluster version 5 on |
//! | `sized COMMAND` | a write that trims a stream, as a leader logs it from cluster version 5 on |
//! | `derived COMMAND` | the result of a write replaces its destination in another slot, in an entry of version 2 |
//! | `repeat COUNT INPUT` | one entry with these steps many times; `####` in them becomes `0000`, `0001`, … |
//! | `entry DESCRIPTION` | the recorded entry, for steps that no single command produces |
//! | `replace FROM TO` | the image of one key replaces another key, as in a `COPY` between two slots |
//! | `advance MILLISECONDS` | later entries have a later time |
//! | `version 2` | later commands are in entries of this version |
//! | `child FIRST END` | a reshape: the log continues in a child with these slots |
//! | `piece` | the next piece of a snapshot; after the last one, its receiver applies the log as well |
//! | `receipts TIME NONCE` | the recorded replies to a forwarded request |
//!
//! In a command, `ab*3` is `abbb`, and `0x` starts hexadecimal groups that are separated by `_`.

mod coverage;
mod digest;
mod encoding;

use std::fs;
use std::path::PathBuf;

use scatterhoard_command::{Command, keys_of_write, parse};
use scatterhoard_recorded::{Block, Transcript, from_hex, to_hex};
use scatterhoard_resp::Args;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    EntryVersion, LeaseToken, LogEntry, LoggedStep, RecordedReply, Reply, RequestId,
    SnapshotInstall, Store, UnixMillis, Write,
};

use self::digest::{Keys, digest, read, summary};

const START: UnixMillis = UnixMillis::new(1_800_000_000_000);
const HASH_SEED: u64 = 0x5eed;
const VALUE_BYTES_MAX: usize = 1 << 20;
const TOKEN: LeaseToken = LeaseToken(77);
const HEADER_BYTES: usize = 9;

#[test]
fn entries_have_the_recorded_bytes_replies_and_effects() {
    for file in files() {
        let (mut transcript, mut replicas) = (Transcript::open(file), Replicas::new());
        transcript.blocks().for_each(|block| replicas.run(block));
        assert!(replicas.install.is_none(), "a snapshot lacks its last piece");
    }
}

/// The logs of all releases.
fn files() -> Vec<PathBuf> {
    let entries = |folder| fs::read_dir(folder).into_iter().flatten();
    let path = |entry: std::io::Result<fs::DirEntry>| entry.expect("readable").path();
    let releases = entries(scatterhoard_recorded::path("")).map(path);
    let mut files: Vec<_> = releases.flat_map(|it| entries(it.join("log"))).map(path).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "txt"));
    files.sort();
    assert!(!files.is_empty());
    files
}

/// A piece of this build, with what the release has also recorded for a slot that an invalidation did not concern. That
/// has no effect on a receiver. Each such value has the recorded bytes, and those of this build.
fn with_skipped_parts(piece: &[u8], block: &Block) -> Vec<u8> {
    let mut text = to_hex(piece);
    for part in ["skipped-index", "skipped-tag"].into_iter().filter_map(|label| block.get(label)) {
        let (recorded, own) = part.split_once(' ').expect("a part has two forms");
        assert_eq!(text.matches(own).count(), 1, "{}: {own}", block.place());
        text = text.replace(own, recorded);
    }
    from_hex(&text)
}

/// Replicas of one partition.
struct Replicas {
    /// Serves the reads, and runs active expiry after each entry.
    leader: Store,
    /// Does neither, and sends the snapshot.
    sender: Store,
    position: u64,
    /// Installs the recorded snapshot.
    install: Option<(Store, SnapshotInstall)>,
    /// Has installed it.
    receiver: Option<Store>,
    keys: Keys,
    index: u64,
    now: UnixMillis,
    version: EntryVersion,
}

fn store() -> Store {
    Store::new(SlotRange::ALL, HASH_SEED, VALUE_BYTES_MAX)
}

impl Replicas {
    fn new() -> Self {
        Self {
            leader: store(),
            sender: store(),
            position: 0,
            install: None,
            receiver: None,
            keys: Keys::new(),
            index: 0,
            now: START,
            version: EntryVersion::V1,
        }
    }

    fn run(&mut self, block: &mut Block) {
        let input = block.input().to_owned();
        let number = |word: &str| word.parse::<u64>().expect("a number");
        match input.split(' ').collect::<Vec<_>>()[..] {
            ["advance", millis] => self.now = self.now.plus(number(millis)),
            ["version", "2"] => self.version = EntryVersion::V2,
            ["child", first, end] => {
                let slots = SlotRange::new(number(first) as u16, number(end) as u16);
                self.start_child(block, slots.expect("a range"));
            }
            ["piece"] => self.send_piece(block),
            ["receipts", time, nonce] => {
                let time = UnixMillis::new(number(time));
                self.check_receipts(block, RequestId { time, nonce: number(nonce) });
            }
            ["repeat", count, ref words @ ..] => self.execute(block, words, number(count)),
            ref words => self.execute(block, words, 1),
        }
    }

    fn execute(&mut self, block: &mut Block, words: &[&str], count: u64) {
        let (is_checked, is_derived) = (words[0] == "checked", words[0] == "derived");
        let is_budgeted = words[0] == "budgeted";
        let is_sized = words[0] == "sized";
        let words = &words[usize::from(is_checked || is_derived || is_budgeted || is_sized)..];
        let arguments: Vec<_> = words.iter().map(|word| argument(word)).collect();
        let entry = match words {
            ["entry", ..] => block.bytes("entry"),
            ["replace", from, to] => encoding::replace(&self.sender, self.now, from, to),
            _ => {
                let write = match parse(Args::from(&arguments), self.now) {
                    Ok(Command::Write(write)) if is_checked => {
                        write.with_checked_bounds().expect("it has a range of names")
                    }
                    Ok(Command::Write(Write::UpdatePending { bucket, request, .. }))
                        if is_budgeted =>
                    {
                        Write::UpdatePendingV5 { bucket, request, bytes_max: 4000 }
                    }
                    Ok(Command::Write(write)) if is_sized => write.with_sized_blocks(),
                    Ok(Command::Write(write)) => write.with_nonce(|| self.index),
                    Ok(Command::Lease(lease)) => lease.write(TOKEN).expect("it takes a lease"),
                    Ok(Command::Read(_)) => {
                        let reply = read(&self.leader, &arguments);
                        return block.check("reply", &summary(&[reply]));
                    }
                    other => panic!("{}: {other:?}", block.place()),
                };
                if is_derived {
                    encoding::derived(self.now, &write)
                } else {
                    encoding::entry(self.version, self.now, write)
                }
            }
        };
        block.check_bytes("entry", &entry);
        let entry = repeated(&entry, count);
        let replies = self.apply(block, &entry);
        assert!(encoding::encoded_again(&entry, &replies) == entry, "{}", block.place());
        block.check("reply", &summary(&replies));
        self.check_digests(block);
    }

    fn apply(&mut self, block: &Block, entry: &[u8]) -> Vec<Reply<'static>> {
        self.index += 1;
        let (index, place) = (self.index, block.place());
        let apply = |store: &mut Store| {
            let mut replies = Vec::new();
            store.apply(index, entry, Some(&mut replies)).expect(&place);
            replies
        };
        let replies = apply(&mut self.leader);
        self.leader.run_active_expiry(1 << 20);
        for store in [Some(&mut self.sender), self.receiver.as_mut()].into_iter().flatten() {
            assert_eq!(summary(&apply(store)), summary(&replies), "{place}: replicas differ");
        }
        if let Some((store, install)) = &mut self.install {
            store.install_entry(install, index, entry).expect(&place);
        }
        for step in LogEntry::parse(entry).expect("applied above").steps() {
            if let Ok(LoggedStep::Write(step)) = step {
                self.keys.extend(keys_of_write(&step.write).map(<[u8]>::to_vec));
            }
        }
        replies
    }

    fn start_child(&mut self, block: &mut Block, slots: SlotRange) {
        self.index += 1;
        for store in [&mut self.leader, &mut self.sender].into_iter().chain(&mut self.receiver) {
            *store = Store::from_parents(slots, self.index, &mut [&mut *store]);
        }
        self.keys.retain(|key| slots.contains(Slot::for_key(key)));
        self.check_digests(block);
    }

    fn check_digests(&self, block: &mut Block) {
        for store in [Some(&self.leader), self.receiver.as_ref()].into_iter().flatten() {
            block.check("digest", &digest(store, &self.keys));
            if store.seal().is_some() || block.get("seal").is_some() {
                let attempt = store.seal().unwrap_or_default();
                block.check("seal", &format!("{} {}", attempt.generation.number(), attempt.index));
            }
        }
    }

    /// A build may split a snapshot in other places, so only one with a single piece must have the same bytes.
    fn send_piece(&mut self, block: &mut Block) {
        let mut piece = Vec::new();
        let next = self.sender.snapshot_piece(self.position, &mut piece);
        self.position = next.unwrap_or(0);
        block.record_if_missing("last", &next.is_none().to_string());
        block.record_if_missing("piece", &to_hex(&piece));
        let is_last = block.get("last") == Some("true");
        if is_last && self.install.is_none() {
            block.check_bytes("piece", &with_skipped_parts(&piece, block));
        }
        let (mut receiver, mut install) =
            self.install.take().unwrap_or_else(|| (store(), SnapshotInstall::default()));
        let installed = receiver.install_piece(&mut install, self.index, &block.bytes("piece"));
        assert_eq!(installed, Ok(()), "{}", block.place());
        if is_last {
            receiver.finish_install(install, self.index);
            self.receiver = Some(receiver);
            self.check_digests(block);
        } else {
            self.install = Some((receiver, install));
        }
    }

    fn check_receipts(&self, block: &mut Block, request: RequestId) {
        let recorded = self.leader.recorded_replies(request);
        let replies = recorded.replies.iter().map(|(position, reply)| match reply {
            RecordedReply::Step(reply) => {
                format!("{position}: {}", summary(std::slice::from_ref(reply)))
            }
            RecordedReply::Encoded(reply) => format!("{position}: {}", reply.escape_ascii()),
            RecordedReply::Unknown => format!("{position}: unknown"),
        });
        block.check("replies", &replies.collect::<Vec<_>>().join(", "));
        block.check("complete", &recorded.is_complete.to_string());
    }
}

fn argument(word: &str) -> Vec<u8> {
    if let Some(groups) = word.strip_prefix("0x") {
        return from_hex(&groups.replace('_', " "));
    }
    let repeated = word.rsplit_once('*').and_then(|(start, count)| {
        let (last, start) = start.as_bytes().split_last()?;
        Some([start, &vec![*last; count.parse().ok()?]].concat())
    });
    repeated.unwrap_or_else(|| word.into())
}

/// The entry with its steps `count` times.
fn repeated(entry: &[u8], count: u64) -> Vec<u8> {
    let (header, steps) = entry.split_at(HEADER_BYTES);
    let marks: Vec<_> = (0..steps.len()).filter(|&at| steps[at..].starts_with(b"####")).collect();
    let mut entry = header.to_vec();
    for number in 0..count {
        let start = entry.len();
        entry.extend(steps);
        for at in &marks {
            entry[start + at..][..4].copy_from_slice(format!("{number:04}").as_bytes());
        }
    }
    entry
}
