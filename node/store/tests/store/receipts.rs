//! Receipts of forwarded writes.

use scatterhoard_ring::Slot;
use scatterhoard_store::{
    Receipt, RecordedReply, Reply, RequestId, Step, Store, UnixMillis, Write, encode_header,
    encode_receipt, encode_step,
};

use crate::partition::Partition;
use crate::receiver::Receiver;

fn request(millis: u64) -> RequestId {
    RequestId { time: UnixMillis::new(millis), nonce: 7 }
}

/// Logs a receipt, and then these writes to the key `k`.
fn log(partition: &mut Partition, receipt: &Receipt<'_>, writes: &[Write<'_>]) {
    let mut entry = Vec::new();
    encode_header(&mut entry, partition.now);
    encode_receipt(&mut entry, receipt);
    for write in writes {
        encode_step(&mut entry, &Step { slot: Slot::for_key(b"k"), write: write.clone() });
    }
    partition.log(entry);
}

fn recorded(store: &Store, millis: u64) -> (Vec<(u32, RecordedReply)>, bool) {
    let recorded = store.recorded_replies(request(millis));
    let replies = recorded.replies.iter().map(|&(position, reply)| (position, reply.clone()));
    (replies.collect(), recorded.is_complete)
}

const APPEND: Write<'static> = Write::Append { key: b"k", value: b"x" };

#[test]
fn a_follower_records_the_replies_to_the_announced_steps() {
    let mut partition = Partition::new();
    log(&mut partition, &Receipt::for_next_steps(request(10), &[1, 4]), &[APPEND; 3]);
    let follower = Receiver::behind(&partition, 1).store;
    let step = |length| RecordedReply::Step(Reply::Int(length));
    assert_eq!(recorded(&follower, 10), (vec![(1, step(1)), (4, step(2))], true));
    assert_eq!(recorded(&follower, 9), (vec![], true));
}

#[test]
fn a_long_reply_is_recorded_as_unknown() {
    let (mut partition, long) = (Partition::new(), vec![b'v'; 300 << 10]);
    partition.set(b"k", &long);
    let take = [Write::GetDelete { key: b"k" }];
    log(&mut partition, &Receipt::for_next_steps(request(10), &[0]), &take);
    assert_eq!(recorded(&partition.store, 10), (vec![(0, RecordedReply::Unknown)], true));
    let replies = [&long[..], b":1\r\n"].into_iter();
    log(&mut partition, &Receipt::with_replies(request(11), &[0, 1, 2], replies), &[]);
    let short = RecordedReply::Encoded(b":1\r\n"[..].into());
    assert_eq!(recorded(&partition.store, 11).0, [(0, RecordedReply::Unknown), (1, short)]);
}

#[test]
fn a_discarded_receipt_is_never_reported_as_absent() {
    let (mut partition, reply) = (Partition::new(), vec![b'v'; 100 << 10]);
    // The clocks of the senders differ.
    let times: Vec<_> = (0..30).map(|number| 100 + number + number % 2 * 1000).collect();
    for &time in &times {
        let receipt = Receipt::with_replies(request(time), &[0], [&reply[..]].into_iter());
        log(&mut partition, &receipt, &[]);
    }
    let kept = times.iter().map(|&time| recorded(&partition.store, time));
    let kept: Vec<_> =
        kept.filter(|(replies, is_complete)| !replies.is_empty() || *is_complete).collect();
    assert_eq!(kept.len(), 10);
    assert!(kept.iter().all(|(replies, _)| replies.len() == 1));
    assert_eq!(recorded(&partition.store, 2000), (vec![], true));
}

#[test]
fn a_write_from_a_snapshot_is_never_reported_as_absent() {
    let mut partition = Partition::new();
    for number in 0..10 {
        partition.set(&[number], &vec![b'v'; 100 << 10]);
    }
    log(&mut partition, &Receipt::for_next_steps(request(10), &[0]), &[APPEND]);
    let mut receiver = Receiver::of(&partition);
    receiver.receive(&mut partition);
    log(&mut partition, &Receipt::for_next_steps(request(20), &[0]), &[APPEND]);
    let mut second = Partition { store: receiver.complete(&mut partition), ..partition };
    assert_eq!(recorded(&second.store, 10), (vec![], false));
    assert_eq!(recorded(&second.store, 20), (vec![(0, RecordedReply::Unknown)], true));
    let third = Receiver::of(&second).complete(&mut second);
    assert_eq!(recorded(&third, 20), (vec![], false));
    assert_eq!(recorded(&third, 21), (vec![], true));
}
