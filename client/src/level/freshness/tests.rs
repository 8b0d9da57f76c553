//! Freshness map tests: each covers one connection event.

use super::*;

const BOUND: Duration = Duration::from_millis(200);

fn at(millis: u64) -> MonotonicNanos {
    MonotonicNanos::default().after(Duration::from_millis(millis))
}

fn node(name: &str) -> NodeAddr {
    NodeAddr::new(&format!("{name}:7001"))
}

fn leads(term: u64) -> LeaderClaim {
    let leader_term = LeaderTerm { generation: Generation::new(1), term };
    LeaderClaim { slots: SlotRange::ALL, leader_term, log_index: LogIndex::new(5) }
}

/// Loads a key over a connection.
fn load(freshness: &FreshnessMap, connection_id: ConnectionId, millis: u64) -> Option<Validator> {
    freshness.complete_load(&freshness.begin_load(b"k", at(millis))?, connection_id, None)
}

/// Connects to a Redis server that is tracked and has just answered a probe.
fn server(freshness: &FreshnessMap, name: &str, millis: u64) -> ConnectionId {
    let connection_id = ConnectionId::next();
    freshness.server_connected(&node(name), connection_id);
    let probe = freshness.probe_sent(at(millis));
    freshness.server_probe_answered(&probe, connection_id);
    connection_id
}

fn load_from(
    freshness: &FreshnessMap,
    name: &str,
    connection_id: ConnectionId,
    millis: u64,
) -> Option<Validator> {
    freshness.complete_load(
        &freshness.begin_load_from(&node(name), b"k", at(millis))?,
        connection_id,
        None,
    )
}

#[test]
fn a_cached_value_is_served_for_the_bound_after_a_probe_was_sent() {
    let freshness = FreshnessMap::new(BOUND);
    let connection_id = server(&freshness, "a", 0);
    let validator = load_from(&freshness, "a", connection_id, 1).unwrap();
    assert!(freshness.may_serve(&validator, at(199)));
    assert!(!freshness.may_serve(&validator, at(200)));
    let probe = freshness.probe_sent(at(150));
    freshness.server_probe_answered(&probe, connection_id);
    assert!(freshness.may_serve(&validator, at(349)));
    freshness.key_changed(Bytes::from_static(b"k"));
    assert!(!freshness.may_serve(&validator, at(201)));
    assert!(freshness.is_dead(&validator, at(201)));
}

#[test]
fn a_reply_over_another_connection_is_not_cached() {
    let freshness = FreshnessMap::new(BOUND);
    let connection_id = server(&freshness, "a", 0);
    let ticket = freshness.begin_load_from(&node("a"), b"k", at(1)).unwrap();
    assert!(freshness.complete_load(&ticket, ConnectionId::next(), None).is_none());
    assert!(freshness.complete_load(&ticket, connection_id, None).is_some());
    assert!(
        freshness.begin_load_from(&node("b"), b"k", at(1)).is_none(),
        "there is no connection to it"
    );
}

#[test]
fn a_lost_connection_invalidates_the_values_loaded_over_it() {
    let freshness = FreshnessMap::new(BOUND);
    let mut changes = freshness.changes();
    let first = server(&freshness, "a", 0);
    let validator = load_from(&freshness, "a", first, 1).unwrap();
    let ticket = freshness.begin_load_from(&node("a"), b"k", at(2)).unwrap();
    freshness.connection_lost(first);
    assert!(freshness.is_dead(&validator, at(3)));
    assert!(freshness.complete_load(&ticket, first, None).is_none());
    assert!(freshness.begin_load_from(&node("a"), b"k", at(3)).is_none());
    let second = server(&freshness, "a", 4);
    let validator = load_from(&freshness, "a", second, 5).unwrap();
    freshness.connection_lost(first);
    assert!(freshness.may_serve(&validator, at(6)), "that one was lost before");
    assert_eq!(changes.try_recv(), Ok(Invalidation::Everything));
}

#[test]
fn an_answer_over_a_connection_that_is_lost_proves_nothing() {
    let freshness = FreshnessMap::new(BOUND);
    let first = server(&freshness, "a", 0);
    let probe = freshness.probe_sent(at(300));
    let second = ConnectionId::next();
    freshness.server_connected(&node("a"), second);
    let validator = load_from(&freshness, "a", second, 301).unwrap();
    freshness.server_probe_answered(&probe, first);
    freshness.server_probe_answered(&probe, second);
    assert!(
        !freshness.may_serve(&validator, at(302)),
        "it was asked before the new connection was there"
    );
    let probe = freshness.probe_sent(at(303));
    freshness.server_probe_answered(&probe, second);
    assert!(freshness.may_serve(&validator, at(304)));
}

#[test]
fn a_slot_that_moves_to_another_server_is_invalidated() {
    let freshness = FreshnessMap::new(BOUND);
    let (first, second) = (server(&freshness, "a", 0), server(&freshness, "b", 0));
    let old = load_from(&freshness, "a", first, 1).unwrap();
    let ticket = freshness.begin_load_from(&node("a"), b"k", at(2)).unwrap();
    let new = load_from(&freshness, "b", second, 3).unwrap();
    assert!(freshness.is_dead(&old, at(4)));
    assert!(freshness.complete_load(&ticket, first, None).is_none());
    assert!(freshness.may_serve(&new, at(4)));
}

#[test]
fn a_partition_is_tracked_over_the_connection_to_its_leader() {
    let freshness = FreshnessMap::new(BOUND);
    assert!(freshness.begin_load(b"k", at(0)).is_none(), "nobody leads yet");
    let connection_id = ConnectionId::next();
    freshness.connection_opened(&node("a"), connection_id);
    freshness.node_probe_answered(&freshness.probe_sent(at(0)), connection_id, &[leads(1)]);
    let validator = load(&freshness, connection_id, 1).unwrap();
    assert!(!freshness.may_serve(&validator, at(2)), "it was asked before it was followed");
    freshness.node_probe_answered(&freshness.probe_sent(at(3)), connection_id, &[leads(1)]);
    assert!(freshness.may_serve(&validator, at(4)));
    freshness.node_probe_answered(&freshness.probe_sent(at(5)), connection_id, &[]);
    assert!(freshness.is_dead(&validator, at(6)), "it leads no more");
    assert!(freshness.begin_load(b"k", at(6)).is_none());
}

#[test]
fn a_newer_leader_replaces_the_tracked_one_and_an_older_does_not() {
    let freshness = FreshnessMap::new(BOUND);
    let (first, second) = (ConnectionId::next(), ConnectionId::next());
    freshness.connection_opened(&node("a"), first);
    freshness.connection_opened(&node("b"), second);
    freshness.node_probe_answered(&freshness.probe_sent(at(0)), first, &[leads(1)]);
    let old = load(&freshness, first, 1).unwrap();
    let delayed = freshness.probe_sent(at(2));
    freshness.node_probe_answered(&freshness.probe_sent(at(3)), second, &[leads(2)]);
    assert!(freshness.is_dead(&old, at(4)));
    freshness.node_probe_answered(&freshness.probe_sent(at(4)), second, &[leads(2)]);
    let new = load(&freshness, second, 5).unwrap();
    freshness.node_probe_answered(&delayed, first, &[leads(1)]);
    assert!(freshness.may_serve(&new, at(6)));
    assert!(load(&freshness, first, 7).is_none());
}

#[test]
fn a_new_term_of_the_same_leader_invalidates_the_partition() {
    let freshness = FreshnessMap::new(BOUND);
    let connection_id = ConnectionId::next();
    freshness.connection_opened(&node("a"), connection_id);
    freshness.node_probe_answered(&freshness.probe_sent(at(0)), connection_id, &[leads(1)]);
    let validator = load(&freshness, connection_id, 1).unwrap();
    freshness.node_probe_answered(&freshness.probe_sent(at(2)), connection_id, &[leads(2)]);
    assert!(freshness.is_dead(&validator, at(3)));
    let validator = load(&freshness, connection_id, 4).unwrap();
    assert!(freshness.may_serve(&validator, at(5)));
}

#[test]
fn a_probe_answer_over_an_unknown_connection_is_ignored() {
    let freshness = FreshnessMap::new(BOUND);
    let connection_id = ConnectionId::next();
    freshness.connection_opened(&node("a"), connection_id);
    let probe = freshness.probe_sent(at(0));
    freshness.connection_lost(connection_id);
    freshness.node_probe_answered(&probe, connection_id, &[leads(1)]);
    assert!(freshness.begin_load(b"k", at(1)).is_none());
}

#[test]
fn an_own_write_invalidates_concurrent_loads() {
    let freshness = FreshnessMap::new(BOUND);
    let connection_id = server(&freshness, "a", 0);
    let cached = load_from(&freshness, "a", connection_id, 1).unwrap();
    let write_barrier = freshness.begin_write(b"k");
    assert!(freshness.is_dead(&cached, at(2)));
    let concurrent = load_from(&freshness, "a", connection_id, 3).unwrap();
    drop(write_barrier);
    assert!(freshness.is_dead(&concurrent, at(4)));
    let after = load_from(&freshness, "a", connection_id, 5).unwrap();
    assert!(freshness.may_serve(&after, at(6)));
}

#[test]
fn regions_of_reshaped_partitions_are_reused_without_their_values_and_probes() {
    let (freshness, connection_id) = (FreshnessMap::new(BOUND), ConnectionId::next());
    freshness.connection_opened(&node("a"), connection_id);
    let mut earlier = None;
    for round in 1..20 {
        let (cut, now) = (round * 800, u64::from(round) * 1000);
        let claim =
            |first, end| LeaderClaim { slots: SlotRange::new(first, end).unwrap(), ..leads(1) };
        let claims = [claim(0, cut), claim(cut, Slot::COUNT)];
        freshness.node_probe_answered(&freshness.probe_sent(at(now)), connection_id, &claims);
        let validator = load(&freshness, connection_id, now).unwrap();
        assert!(!freshness.may_serve(&validator, at(now)), "nothing is proven for the new slots");
        freshness.node_probe_answered(&freshness.probe_sent(at(now)), connection_id, &claims);
        assert!(freshness.may_serve(&validator, at(now + 1)));
        assert!(earlier.replace(validator).is_none_or(|it| freshness.is_dead(&it, at(now))));
    }
    assert!(freshness.tracked.lock().regions.len() <= 4);
}

/// Connects to an any-key port that has answered two probes, and loads a key.
fn relayed(freshness: &FreshnessMap, name: &str) -> (ConnectionId, Validator) {
    let connection_id = ConnectionId::next();
    freshness.connection_opened(&node(name), connection_id);
    for _ in 0..2 {
        freshness.relay_probe_answered(&freshness.probe_sent(at(0)), connection_id, &[leads(1)]);
    }
    (connection_id, load(freshness, connection_id, 1).unwrap())
}

#[test]
fn a_partition_that_a_relay_leaves_out_is_served_again_only_with_the_same_slots_and_term() {
    let slot = Slot::for_key(b"k").number();
    let child = LeaderClaim { slots: SlotRange::new(slot, slot + 1).unwrap(), ..leads(1) };
    for (claim, is_served) in [(leads(1), true), (leads(2), false), (child, false)] {
        let freshness = FreshnessMap::new(BOUND);
        let (connection_id, validator) = relayed(&freshness, "a");
        freshness.relay_probe_answered(&freshness.probe_sent(at(150)), connection_id, &[]);
        assert!(!freshness.may_serve(&validator, at(200)));
        freshness.relay_probe_answered(&freshness.probe_sent(at(250)), connection_id, &[claim]);
        assert_eq!(freshness.may_serve(&validator, at(251)), is_served, "{claim:?}");
    }
}

#[test]
fn another_relay_takes_over_in_the_same_term() {
    let freshness = FreshnessMap::new(BOUND);
    let [(_, old), (_, new)] = ["a", "b"].map(|name| relayed(&freshness, name));
    assert!(freshness.is_dead(&old, at(2)) && freshness.may_serve(&new, at(2)));
}

#[test]
fn only_a_claim_with_the_same_term_confirms_that_invalidations_have_arrived() {
    for (claims, is_kept) in [(&[leads(1)][..], true), (&[leads(2)], false), (&[], false)] {
        let freshness = FreshnessMap::new(BOUND);
        let (connection_id, validator) = relayed(&freshness, "a");
        freshness.keep_only_confirmed(connection_id, claims);
        assert_eq!(freshness.may_serve(&validator, at(2)), is_kept, "{claims:?}");
    }
}
