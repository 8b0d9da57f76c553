//! Pending writes to databases: next to the keys, and not affected by what happens to them.

use scatterhoard_pending::{
    Answer, Bucket, Change, ColumnChange, Identifier, Operation, Outcome, ProducerId, Query,
    Refusal, Reply as QueueReply, Request, Row, WorkerId,
};
use scatterhoard_ring::SlotRange;
use scatterhoard_store::{
    BucketQuery, EvictionSlice, PENDING_BUCKET_BYTES_MAX, Policy, Read, Reply, Store, UnixMillis,
    Write,
};

use crate::partition::{Partition, keys, set, slots_around};
use crate::receiver::Receiver;

const HOUR_MS: u64 = 3_600_000;

/// A producer and a worker of one bucket.
pub(crate) struct Queue {
    bucket: Vec<u8>,
    producer: ProducerId,
    sequence: u64,
}

impl Queue {
    pub(crate) fn register(partition: &mut Partition, bucket: &[u8]) -> Self {
        match request(partition, bucket, &Request::Register) {
            QueueReply::Registered(producer) => {
                Self { bucket: bucket.to_vec(), producer, sequence: 0 }
            }
            other => panic!("{other:?}"),
        }
    }

    /// Adds to a counter of a row.
    pub(crate) fn add(&mut self, partition: &mut Partition, row: i64, amount: i64) -> Outcome {
        self.sequence += 1;
        self.repeat_add(partition, row, amount)
    }

    /// Sends the last request again.
    fn repeat_add(&mut self, partition: &mut Partition, row: i64, amount: i64) -> Outcome {
        let operation = Operation::add(Identifier::new("likes").expect("valid"), amount);
        let write = Request::Write {
            producer: self.producer,
            sequence: self.sequence,
            operations: vec![(post(row), operation)],
        };
        match request(partition, &self.bucket, &write) {
            QueueReply::Written(outcomes) => outcomes.iter().next().expect("one operation"),
            other => panic!("{other:?}"),
        }
    }

    /// Takes the next batch and confirms it. Returns the number of its rows.
    pub(crate) fn write_batch(&self, partition: &mut Partition) -> usize {
        let take = Request::Take {
            worker: WorkerId(1),
            lease_ms: 5000,
            rows_max: 3,
            bytes_max: 1 << 20,
            error: "",
        };
        let QueueReply::Batch(batch) = request(partition, &self.bucket, &take) else { return 0 };
        let confirm = Request::Confirm { token: batch.token, number: batch.number };
        assert_eq!(request(partition, &self.bucket, &confirm), QueueReply::Confirmed);
        batch.rows.len()
    }
}

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

fn request(partition: &mut Partition, bucket: &[u8], request: &Request<'_>) -> QueueReply {
    request_within(partition, bucket, request, PENDING_BUCKET_BYTES_MAX)
}

fn request_within(
    partition: &mut Partition,
    bucket: &[u8],
    request: &Request<'_>,
    bytes_max: u32,
) -> QueueReply {
    let mut encoded = Vec::new();
    request.encode(&mut encoded);
    let reply = partition.write(Write::UpdatePending { bucket, request: &encoded, bytes_max });
    let Reply::Bulk(reply) = reply else { panic!("{reply:?}") };
    QueueReply::decode(&reply).expect("the store has encoded it")
}

/// The pending additions to the row.
fn likes(partition: &Partition, bucket: &[u8], row: i64) -> i64 {
    let read = Read::Pending { bucket, query: BucketQuery::Encoded(Query::Row(post(row))) };
    let Reply::Bulk(answer) = partition.read(bucket, read) else { panic!("not an answer") };
    let Ok(Answer::Row(row)) = Answer::decode(&answer) else { panic!("{answer:?}") };
    match row.newer_changes.as_slice() {
        [] => 0,
        [Change::Update(columns)] => match columns[..] {
            [(_, ColumnChange::Add(amount))] => amount,
            _ => panic!("{columns:?}"),
        },
        other => panic!("{other:?}"),
    }
}

/// The encoded buckets with their names.
pub(crate) fn pending_contents(store: &Store, now: UnixMillis) -> Vec<(Vec<u8>, Vec<u8>)> {
    let encoded = |bucket: &Bucket| {
        let mut out = Vec::new();
        bucket.encode(&mut out);
        out
    };
    store.pending_buckets(now).map(|(name, bucket)| (name.to_vec(), encoded(bucket))).collect()
}

#[test]
fn a_repeated_request_is_counted_once() {
    let mut p = Partition::new();
    let mut queue = Queue::register(&mut p, b"likes:1");
    assert_eq!(queue.add(&mut p, 7, 2), Outcome::Accepted);
    assert_eq!(queue.repeat_add(&mut p, 7, 2), Outcome::Accepted);
    assert_eq!(queue.add(&mut p, 7, 3), Outcome::Accepted);
    assert_eq!(likes(&p, b"likes:1", 7), 5);
    assert_eq!(queue.write_batch(&mut p), 1);
    assert_eq!(likes(&p, b"likes:1", 7), 0);
}

#[test]
fn commands_on_keys_do_not_affect_pending_writes() {
    let mut p = Partition::new();
    let (bucket, other): (&[u8], &[u8]) = (b"likes:1", b"{likes:1}other");
    let mut queue = Queue::register(&mut p, bucket);
    queue.add(&mut p, 7, 1);
    assert_eq!((p.store.keys_count(), p.store.bytes()), (0, 0));
    assert!(p.store.usage().pending_bytes > 0);
    assert_eq!(keys(&p.store, p.now), Vec::<&[u8]>::new());
    assert_eq!(p.get(bucket), None);
    // A key with the same name is something else.
    p.set(bucket, b"v");
    p.write(Write::Copy { from: bucket, to: other, replace: true });
    p.write(Write::Rename { from: bucket, to: other, only_if_absent: false });
    p.write(Write::Delete { keys: vec![bucket] });
    p.write(set(bucket, b"v"));
    let slice = EvictionSlice { bytes: u64::MAX, bytes_min: 0, keys_count_max: 9 };
    let (mut random, now) = (0_u64, p.now);
    let mut next = || {
        random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        random
    };
    let victims = p.store.select_victims(Policy::AllKeysRandom, slice, &mut next, now);
    assert_eq!(victims.len(), 2);
    p.write(Write::Evict { keys: vec![bucket, other] });
    p.invalidate_tag(b"likes:1");
    p.invalidate_prefix(b"");
    p.set(bucket, b"v");
    p.flush(SlotRange::ALL);
    p.wait(1000);
    p.stamp();
    p.store.run_active_expiry(usize::MAX);
    assert_eq!((p.store.keys_count(), p.store.bytes()), (0, 0));
    assert_eq!(likes(&p, bucket, 7), 1);
    assert_eq!(p.store.usage(), p.store.recount());
    p.store.clear();
    assert_eq!(p.store.usage(), Default::default());
}

#[test]
fn a_full_node_accepts_only_what_needs_no_memory() {
    let mut p = Partition::new();
    let bucket: &[u8] = b"likes:1";
    let mut queue = Queue::register(&mut p, bucket);
    queue.add(&mut p, 7, 1);
    let add = |row, sequence| Request::Write {
        producer: queue.producer,
        sequence,
        operations: vec![(post(row), Operation::add(Identifier::new("likes").expect("valid"), 1))],
    };
    let outcome = |reply| match reply {
        QueueReply::Written(outcomes) => outcomes.iter().next(),
        other => panic!("{other:?}"),
    };
    assert_eq!(outcome(request_within(&mut p, bucket, &add(7, 2), 0)), Some(Outcome::Accepted));
    assert_eq!(outcome(request_within(&mut p, bucket, &add(8, 3), 0)), Some(Outcome::Full));
    // A repeated request gets the recorded outcome, even if there is memory again.
    assert_eq!(outcome(request(&mut p, bucket, &add(8, 3))), Some(Outcome::Full));
    let refused = QueueReply::Refused(Refusal::TooManyProducers);
    for bucket in [bucket, b"likes:2"] {
        assert_eq!(request_within(&mut p, bucket, &Request::Register, 0), refused);
    }
    assert_eq!(likes(&p, bucket, 7), 2);
    assert_eq!(queue.write_batch(&mut p), 1);
}

#[test]
fn the_buckets_of_one_slot_share_a_limit() {
    let mut p = Partition::of(slots_around(b"tag"));
    let names = (0..8).map(|number| format!("{{tag}}{number}"));
    let mut queues: Vec<_> = names.map(|name| Queue::register(&mut p, name.as_bytes())).collect();
    let mut full_count = 0;
    for queue in &mut queues {
        let outcomes = (0..3000).map(|row| queue.add(&mut p, row, 1));
        full_count += outcomes.filter(|outcome| *outcome == Outcome::Full).count();
    }
    assert!(full_count > 8 * 100, "{full_count}");
    let used_bytes = p.store.usage().pending_bytes;
    assert!(used_bytes < 5 * PENDING_BUCKET_BYTES_MAX as usize, "{used_bytes}");
    assert_eq!(p.store.usage(), p.store.recount());
}

#[test]
fn an_unused_bucket_is_removed_but_never_one_with_content() {
    let mut p = Partition::new();
    let mut full = Queue::register(&mut p, b"likes:1");
    full.add(&mut p, 7, 1);
    let mut emptied = Queue::register(&mut p, b"likes:2");
    emptied.add(&mut p, 7, 1);
    assert_eq!(emptied.write_batch(&mut p), 1);
    for _ in 0..3 {
        p.wait(HOUR_MS);
        assert!(p.store.is_expiry_due(p.now));
        p.stamp();
        p.store.run_active_expiry(usize::MAX);
        assert!(!p.store.may_reclaim());
    }
    let names: Vec<_> = p.store.pending_buckets(p.now).map(|(name, _)| name).collect();
    assert_eq!(names, [b"likes:1"]);
    assert_eq!(likes(&p, b"likes:1", 7), 1);
    assert_eq!(p.store.usage(), p.store.recount());
}

#[test]
fn a_new_log_keeps_pending_writes_and_a_snapshot_of_it_contains_them() {
    let mut p = Partition::new();
    Queue::register(&mut p, b"likes:1").add(&mut p, 7, 1);
    p.store.begin_log();
    p.log.clear();
    p.stamp();
    let store = Receiver::of(&p).complete(&mut p);
    assert_eq!(pending_contents(&store, p.now), pending_contents(&p.store, p.now));
    assert_eq!(store.usage().pending_bytes, p.store.usage().pending_bytes);
}
