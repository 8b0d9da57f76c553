//! Single cases, one per test.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_near::{
    BatchOutcome, ChangeCounters, FreshnessProver, Invalidated, InvalidationBatch, KeyHash,
    LeaderTerm, Limits, LogIndex, MonotonicNanos, PartitionFreshness, PollError, Registered,
    StreamId, SubscriberId, Subscribers, Subscription, Validator,
};
use scatterhoard_slots::{Generation, Slot, SlotRange};

const BOUND: Duration = Duration::from_millis(200);
const READER: SubscriberId = SubscriberId::new(7);
const OTHER: SubscriberId = SubscriberId::new(8);

fn at(millis: u64) -> MonotonicNanos {
    MonotonicNanos::default().after(Duration::from_millis(millis))
}

fn hash(key: &str) -> KeyHash {
    KeyHash::from_key(key.as_bytes(), 1)
}

fn slot(key: &str) -> Slot {
    Slot::for_key(key.as_bytes())
}

fn term(term: u64) -> LeaderTerm {
    LeaderTerm { generation: Generation::new(1), term }
}

fn freshness() -> Arc<PartitionFreshness> {
    Arc::new(PartitionFreshness::new(SlotRange::ALL, Arc::new(ChangeCounters::new(12))))
}

/// A cached value whose load begins and ends at `now`.
fn load(freshness: &PartitionFreshness, key: &str, now: MonotonicNanos) -> Validator {
    let load = freshness.begin_load(slot(key), hash(key), now).expect("the feed has all slots");
    freshness.complete_load(load, None).expect("nothing happens in between")
}

/// A follower with an answered probe that was sent at `now`.
fn proven(freshness: &Arc<PartitionFreshness>, now: MonotonicNanos) -> FreshnessProver {
    let mut prover = FreshnessProver::new(freshness.clone(), BOUND);
    let probe = prover.probe_sent(now);
    prover.probe_answered(probe, term(1), LogIndex::new(10));
    prover.reached(term(1), LogIndex::new(10));
    prover
}

fn leader(limits: Limits) -> Subscribers<KeyHash> {
    let mut leader = Subscribers::new(limits, 100);
    leader.become_leader(term(1), LogIndex::new(1));
    leader
}

fn roomy() -> Limits {
    Limits { subscribers_max: 2, keys_max: 100, queue_max: 100 }
}

fn keys(invalidations: &Invalidated<KeyHash>) -> Vec<KeyHash> {
    match invalidations {
        Invalidated::Changed { keys, slots } if slots.is_empty() => keys.clone(),
        Invalidated::Changed { .. } | Invalidated::Everything => {
            panic!("more than keys changed: {invalidations:?}")
        }
    }
}

#[test]
fn a_value_is_served_until_the_bound_after_the_probe_was_sent() {
    let freshness = freshness();
    let _follower = proven(&freshness, at(1000));
    let validator = load(&freshness, "k", at(1010));
    assert!(freshness.may_serve(&validator, at(1199)));
    assert!(!freshness.may_serve(&validator, at(1200)));
    assert!(!freshness.is_dead(&validator, at(1200)), "the next proof makes it good again");
}

#[test]
fn nothing_is_served_without_proof() {
    let freshness = freshness();
    let prover = FreshnessProver::new(freshness.clone(), BOUND);
    let _unanswered = prover.probe_sent(at(0));
    assert!(!freshness.may_serve(&load(&freshness, "k", at(0)), at(0)));
}

#[test]
fn a_probe_is_no_proof_before_the_stream_exists() {
    let freshness = freshness();
    let mut prover = proven(&freshness, at(0));
    let validator = load(&freshness, "k", at(1));
    let probe = prover.probe_sent(at(150));
    prover.probe_answered(probe, term(1), LogIndex::new(12));
    prover.reached(term(1), LogIndex::new(11));
    assert!(!freshness.may_serve(&validator, at(250)));
    prover.reached(term(1), LogIndex::new(12));
    assert!(freshness.may_serve(&validator, at(250)));
}

#[test]
fn a_constantly_late_stream_still_proves_freshness() {
    let freshness = freshness();
    let mut prover = proven(&freshness, at(0));
    let validator = load(&freshness, "k", at(1));
    for step in 1..50 {
        let probe = prover.probe_sent(at(step * 100));
        prover.probe_answered(probe, term(1), LogIndex::new(10 + step * 10));
        prover.reached(term(1), LogIndex::new(10 + step * 10 - 1));
        assert!(step < 3 || freshness.may_serve(&validator, at(step * 100 - 50)), "{step}");
    }
}

#[test]
fn late_answers_do_not_shorten_the_serving_time() {
    let freshness = freshness();
    let mut prover = proven(&freshness, at(0));
    let validator = load(&freshness, "k", at(1));
    let (early, late) = (prover.probe_sent(at(100)), prover.probe_sent(at(150)));
    prover.probe_answered(late, term(1), LogIndex::new(10));
    prover.probe_answered(early, term(1), LogIndex::new(10));
    assert!(freshness.may_serve(&validator, at(349)));
    assert!(!freshness.may_serve(&validator, at(350)));
}

#[test]
fn an_answer_from_before_a_reset_is_ignored() {
    let freshness = freshness();
    let mut prover = proven(&freshness, at(0));
    let probe = prover.probe_sent(at(150));
    prover.reset();
    let validator = load(&freshness, "k", at(160));
    prover.probe_answered(probe, term(1), LogIndex::new(10));
    prover.reached(term(2), LogIndex::new(10));
    assert_eq!(prover.leader_term(), Some(term(2)));
    assert!(!freshness.may_serve(&validator, at(200)));
}

#[test]
fn a_new_leader_invalidates_all_values_and_loads() {
    let freshness = freshness();
    let mut prover = proven(&freshness, at(0));
    let validator = load(&freshness, "k", at(1));
    let load = freshness.begin_load(slot("l"), hash("l"), at(2)).unwrap();
    let probe = prover.probe_sent(at(3));
    prover.probe_answered(probe, term(2), LogIndex::new(0));
    assert!(freshness.is_dead(&validator, at(4)));
    assert!(freshness.complete_load(load, None).is_none());
}

#[test]
fn a_load_overtaken_by_an_invalidation_is_not_cached() {
    let freshness = freshness();
    let load = freshness.begin_load(slot("k"), hash("k"), at(0)).unwrap();
    freshness.invalidate_key(hash("k"));
    assert!(freshness.complete_load(load, None).is_none());
    let of_the_slot = freshness.begin_load(slot("k"), hash("k"), at(0)).unwrap();
    freshness.invalidate_slot(slot("k"));
    assert!(freshness.complete_load(of_the_slot, None).is_none());
    let of_another = freshness.begin_load(slot("k"), hash("k"), at(0)).unwrap();
    freshness.invalidate_key(hash("another"));
    freshness.invalidate_slot(slot("another"));
    assert!(freshness.complete_load(of_another, None).is_some());
}

#[test]
fn a_value_stored_after_its_invalidation_is_never_served() {
    let freshness = freshness();
    let _follower = proven(&freshness, at(0));
    let load = freshness.begin_load(slot("k"), hash("k"), at(1)).unwrap();
    let validator = freshness.complete_load(load, None).unwrap();
    freshness.invalidate_key(hash("k"));
    // The caller stores the value only now, with this validator.
    assert!(!freshness.may_serve(&validator, at(2)));
}

#[test]
fn the_time_to_live_counts_from_the_request() {
    let freshness = freshness();
    let _follower = proven(&freshness, at(100));
    let load = freshness.begin_load(slot("k"), hash("k"), at(100)).unwrap();
    let validator = freshness.complete_load(load, Some(Duration::from_millis(30))).unwrap();
    assert_eq!(validator.expires(), at(130));
    assert!(freshness.may_serve(&validator, at(129)));
    assert!(!freshness.may_serve(&validator, at(130)));
    assert_eq!(load.deadline(Duration::MAX), MonotonicNanos::NEVER);
}

#[test]
fn slots_of_other_partitions_are_ignored() {
    let freshness = PartitionFreshness::new(
        SlotRange::new(100, 200).unwrap(),
        Arc::new(ChangeCounters::new(4)),
    );
    for number in [99, 200, 0, 16_383] {
        let slot = Slot::new(number).unwrap();
        assert!(freshness.begin_load(slot, hash("k"), at(0)).is_none(), "{slot}");
        freshness.invalidate_slot(slot);
    }
    assert!(freshness.begin_load(Slot::new(100).unwrap(), hash("k"), at(0)).is_some());
    assert!(freshness.begin_load(Slot::new(199).unwrap(), hash("k"), at(0)).is_some());
}

#[test]
fn a_slot_that_moves_to_another_partition_is_invalidated() {
    let cells = Arc::new(ChangeCounters::new(4));
    let freshness = || Arc::new(PartitionFreshness::new(SlotRange::ALL, Arc::clone(&cells)));
    let (first, second) = (freshness(), freshness());
    let mut prover = FreshnessProver::new(Arc::clone(&second), Duration::from_millis(200));
    let validator =
        first.complete_load(first.begin_load(slot("k"), hash("k"), at(0)).unwrap(), None).unwrap();
    assert_eq!(validator.slot(), slot("k"));
    second.invalidate_slot(slot("k"));
    let probe = prover.probe_sent(at(1));
    prover.probe_answered(probe, LeaderTerm::default(), LogIndex::default());
    let newer = second
        .complete_load(second.begin_load(slot("k"), hash("k"), at(2)).unwrap(), None)
        .unwrap();
    assert!(second.may_serve(&newer, at(3)));
    assert!(second.is_dead(&validator, at(3)), "it was loaded from another");
}

#[test]
fn a_change_is_reported_once_to_the_readers_of_the_key() {
    let mut leader = leader(roomy());
    let stream = leader.open_stream(READER).unwrap();
    leader.open_stream(OTHER).unwrap();
    assert_eq!(leader.register(READER, slot("k"), &hash("k")), Registered::Key);
    assert_eq!(leader.key_changed(slot("k"), &hash("k")), [READER]);
    assert_eq!(
        leader.key_changed(slot("k"), &hash("k")),
        [],
        "it is forgotten until it is read again"
    );
    assert_eq!(leader.register(READER, slot("k"), &hash("k")), Registered::Key);
    assert_eq!(leader.key_changed(slot("k"), &hash("k")), [], "the reader has been woken already");
    leader.applied(LogIndex::new(4));
    assert!(leader.has_invalidations(READER));
    assert!(!leader.has_invalidations(OTHER));
    let batch = leader.answer_poll(READER, stream, 0).unwrap();
    assert_eq!((batch.number, batch.log_index), (1, LogIndex::new(4)));
    assert_eq!(keys(&batch.invalidations), [hash("k")], "the same key twice is once");
    assert_eq!(keys(&leader.answer_poll(READER, stream, 1).unwrap().invalidations), []);
}

#[test]
fn a_log_that_is_applied_again_changes_no_index() {
    let mut leader = leader(roomy());
    let stream = leader.open_stream(READER).unwrap();
    leader.applied(LogIndex::new(4));
    leader.applied(LogIndex::new(1));
    assert_eq!(leader.answer_poll(READER, stream, 0).unwrap().log_index, LogIndex::new(4));
}

#[test]
fn beyond_the_limit_subscriptions_are_for_slots() {
    let mut leader = leader(Limits { keys_max: 1, ..roomy() });
    let stream = leader.open_stream(READER).unwrap();
    assert_eq!(leader.register(READER, slot("{s}a"), &hash("{s}a")), Registered::Key);
    assert_eq!(leader.register(READER, slot("{s}b"), &hash("{s}b")), Registered::Slot);
    assert_eq!(leader.register(READER, slot("{s}a"), &hash("{s}a")), Registered::Slot);
    assert_eq!(leader.key_changed(slot("{s}c"), &hash("{s}c")), [READER]);
    assert_eq!(leader.key_changed(slot("{s}a"), &hash("{s}a")), []);
    let invalidations = leader.answer_poll(READER, stream, 0).unwrap().invalidations;
    assert_eq!(invalidations, Invalidated::Changed { keys: vec![], slots: vec![slot("{s}")] });
}

#[test]
fn a_full_queue_invalidates_everything() {
    let mut leader = leader(Limits { queue_max: 2, ..roomy() });
    let stream = leader.open_stream(READER).unwrap();
    for key in ["a", "b", "c", "d"] {
        leader.register(READER, slot(key), &hash(key));
    }
    for key in ["a", "b", "c"] {
        leader.key_changed(slot(key), &hash(key));
    }
    assert_eq!(
        leader.answer_poll(READER, stream, 0).unwrap().invalidations,
        Invalidated::Everything
    );
    leader.key_changed(slot("d"), &hash("d"));
    assert_eq!(
        keys(&leader.answer_poll(READER, stream, 1).unwrap().invalidations),
        [],
        "it was told of d, too"
    );
}

#[test]
fn a_flush_is_reported_to_all_subscribers() {
    let mut leader = leader(roomy());
    let stream = leader.open_stream(READER).unwrap();
    assert_eq!(leader.everything_changed(), [READER]);
    assert_eq!(leader.everything_changed(), []);
    assert_eq!(
        leader.answer_poll(READER, stream, 0).unwrap().invalidations,
        Invalidated::Everything
    );
}

#[test]
fn a_subscriber_without_a_stream_is_not_registered() {
    let mut leader = leader(Limits { subscribers_max: 1, ..roomy() });
    assert_eq!(leader.register(READER, slot("k"), &hash("k")), Registered::Nothing);
    leader.open_stream(READER).unwrap();
    assert_eq!(leader.open_stream(OTHER), None, "there are too many");
    leader.close_stream(READER);
    assert!(leader.open_stream(OTHER).is_some());
    leader.step_down();
    assert_eq!(leader.open_stream(READER), None, "it does not lead");
}

#[test]
fn a_poll_of_a_closed_stream_is_rejected() {
    let mut leader = leader(roomy());
    let old = leader.open_stream(READER).unwrap();
    let new = leader.open_stream(READER).unwrap();
    assert_eq!(leader.answer_poll(READER, old, 0), Err(PollError::NoStream));
    assert!(leader.answer_poll(READER, new, 0).is_ok());
    assert_eq!(leader.answer_poll(READER, new, 0), Err(PollError::Behind { received: 0, sent: 1 }));
    leader.become_leader(term(2), LogIndex::new(0));
    assert_eq!(leader.answer_poll(READER, new, 1), Err(PollError::NoStream));
    leader.step_down();
    assert_eq!(leader.answer_poll(READER, new, 1), Err(PollError::NotLeader));
}

fn batch(stream: u64, number: u64) -> InvalidationBatch<KeyHash> {
    let batch = Invalidated::Changed { keys: vec![], slots: vec![] };
    let (stream, position) = (StreamId::new(stream), LogIndex::new(number));
    InvalidationBatch {
        stream,
        number,
        leader_term: term(1),
        log_index: position,
        invalidations: batch,
    }
}

#[test]
fn batches_are_applied_in_order_or_not_at_all() {
    let freshness = freshness();
    let mut subscription = Subscription::new(freshness.clone(), BOUND);
    let early = subscription.next_poll(at(0));
    assert_eq!((early.stream, early.received), (None, 0));
    assert_eq!(subscription.process_response(early, &batch(5, 1)), BatchOutcome::NewStream);
    let loaded = load(&freshness, "k", at(10));
    let question = subscription.next_poll(at(100));
    assert_eq!((question.stream, question.received), (Some(StreamId::new(5)), 1));
    assert_eq!(subscription.process_response(question, &batch(5, 2)), BatchOutcome::Applied);
    assert!(freshness.may_serve(&loaded, at(299)));
    let again = subscription.next_poll(at(200));
    assert_eq!(subscription.process_response(again, &batch(5, 2)), BatchOutcome::Duplicate);
    assert!(!freshness.may_serve(&loaded, at(300)), "an old answer proves nothing new");
    assert_eq!(subscription.process_response(early, &batch(5, 3)), BatchOutcome::Outdated);
    assert_eq!(subscription.process_response(again, &batch(5, 4)), BatchOutcome::Gap);
    assert!(freshness.is_dead(&loaded, at(201)));
    assert_eq!(subscription.next_poll(at(202)).stream, None, "it wants a new stream");
}

#[test]
fn another_stream_invalidates_all_values() {
    let freshness = freshness();
    let mut subscription = Subscription::new(freshness.clone(), BOUND);
    subscription.process_response(subscription.next_poll(at(0)), &batch(5, 1));
    let loaded = load(&freshness, "k", at(10));
    assert_eq!(
        subscription.process_response(subscription.next_poll(at(20)), &batch(6, 2)),
        BatchOutcome::OtherStream
    );
    assert!(freshness.is_dead(&loaded, at(21)));
}

#[test]
fn a_stream_begins_with_its_first_batch_and_a_reset() {
    let freshness = freshness();
    let mut subscription = Subscription::new(freshness.clone(), BOUND);
    let loaded = load(&freshness, "k", at(0));
    assert_eq!(
        subscription.process_response(subscription.next_poll(at(1)), &batch(5, 2)),
        BatchOutcome::Gap
    );
    assert_eq!(
        subscription.process_response(subscription.next_poll(at(2)), &batch(5, 1)),
        BatchOutcome::NewStream
    );
    assert!(freshness.is_dead(&loaded, at(3)), "nobody knows whether it was registered");
    assert!(freshness.may_serve(&load(&freshness, "k", at(3)), at(201)));
}
