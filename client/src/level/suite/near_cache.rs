//! Validity of cached values.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    LONG, Pair, TIMEOUT, ends_within_the_bound, eventually, fill, plain, served_validator, set,
    tagged, value,
};
use crate::Clock;
use crate::level::{Entry, Invalidation, LookupMode, LookupOutcome, SetCondition, Validator};

/// After any write by another process, no cached value is older than the staleness bound, and an invalidated
/// one is never served again.
pub(super) async fn a_write_by_another_process_invalidates_the_cached_value(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    for round in 0..3 {
        let key = format!("copy:{round}");
        set(&**theirs, &key, &plain("v")).await;
        let validator = served_validator(&**ours, &key).await;
        match round {
            0 => set(&**theirs, &key, &plain("w")).await,
            1 => assert!(theirs.remove(key.as_bytes()).await.unwrap()),
            _ => {
                let condition = SetCondition::Equal(Bytes::from_static(b"v"));
                assert!(theirs.set(key.as_bytes(), &plain("w"), &condition).await.unwrap());
            }
        }
        ends_within_the_bound(pair, &validator).await;
        eventually("the cached value is known to be invalid", || async {
            ours.is_dead(&validator, Clock::new().now())
        })
        .await;
        assert!(!ours.may_serve(&validator, Clock::new().now()));
    }
}

/// Immediately, not only within the staleness bound.
pub(super) async fn an_own_write_invalidates_the_cached_value_at_once(pair: &Pair) {
    let ours = &*pair.ours;
    let assert_invalid = |validator: Validator| {
        assert!(!ours.may_serve(&validator, Clock::new().now()), "our own write is not seen");
    };
    set(ours, "own:{k}", &tagged("v", &["{k}own"])).await;
    let validator = served_validator(ours, "own:{k}").await;
    set(ours, "own:{k}", &tagged("w", &["{k}own"])).await;
    assert_invalid(validator);
    let validator = served_validator(ours, "own:{k}").await;
    let many = [(Bytes::from_static(b"own:{k}"), tagged("x", &["{k}own"]))];
    assert!(ours.set_many(&many).await.into_iter().all(|outcome| outcome.is_ok()));
    assert_invalid(validator);
    let validator = served_validator(ours, "own:{k}").await;
    ours.invalidate_tags(&[Bytes::from_static(b"{k}own")]).await.unwrap();
    assert_invalid(validator);
    let (soft, hard) = (Some(Duration::from_millis(1)), Some(LONG));
    set(ours, "own:{k}", &Entry { soft, hard, ..plain("y") }).await;
    let validator = served_validator(ours, "own:{k}").await;
    let refresh = parking_lot::Mutex::new(None);
    eventually("the soft deadline has passed", || async {
        let mode = LookupMode::Lease { lasts: LONG, stale: true };
        if let LookupOutcome::Value(stored) = ours.lookup(b"own:{k}", mode).await.unwrap().found {
            *refresh.lock() = stored.refresh;
        }
        refresh.lock().is_some()
    })
    .await;
    let token = refresh.into_inner().unwrap().token;
    assert!(fill(ours, "own:{k}", token, &plain("z")).await);
    assert_invalid(validator);
    let validator = served_validator(ours, "own:{k}").await;
    assert!(ours.remove(b"own:{k}").await.unwrap());
    assert_invalid(validator);
}

/// The time to live counts from before the request, so the cached value never expires late.
pub(super) async fn a_cached_value_expires_with_its_entry(pair: &Pair) {
    let hard = Some(Duration::from_millis(400));
    set(&*pair.theirs, "copy:time", &Entry { hard, ..plain("v") }).await;
    let set_at = Instant::now();
    let result = pair.ours.lookup(b"copy:time", LookupMode::Peek).await.unwrap();
    if let Some(validator) = result.validator {
        sleep_until(set_at + Duration::from_millis(400)).await;
        assert!(!pair.ours.may_serve(&validator, Clock::new().now()));
        assert!(pair.ours.is_dead(&validator, Clock::new().now()));
    }
}

/// A tag invalidates a cached value, although its entry was not written.
pub(super) async fn a_tag_invalidates_the_cached_value(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    // All in one slot: a level may not cache entries whose tags are on another node.
    set(&**theirs, "{copy:tag}", &tagged("v", &["{copy:tag}"])).await;
    set(&**theirs, "{copy:tag}2", &tagged("v", &["{copy:tag}2"])).await;
    let validator = served_validator(&**ours, "{copy:tag}").await;
    theirs.invalidate_tags(&[Bytes::from_static(b"{copy:tag}")]).await.unwrap();
    ends_within_the_bound(pair, &validator).await;
    assert_eq!(value(&**ours, "{copy:tag}").await, None);
    assert!(value(&**ours, "{copy:tag}2").await.is_some());
}

/// Values that were loaded together are invalidated separately.
pub(super) async fn values_cached_together_are_invalidated_separately(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let keys: Vec<_> = (0..40).map(|number| Bytes::from(format!("validators:{number}"))).collect();
    let entries: Vec<_> = keys.iter().map(|key| (key.clone(), plain("v"))).collect();
    assert!(theirs.set_many(&entries).await.into_iter().all(|outcome| outcome.is_ok()));
    let cached = parking_lot::Mutex::new(Vec::new());
    eventually("all cached values are served", || async {
        let results = ours.lookup_many(&keys, LookupMode::Peek).await;
        let validators = results.into_iter().map(|result| result.unwrap().validator);
        let Some(validators) = validators.collect::<Option<Vec<_>>>() else { return false };
        let serves = |validator: &Validator| ours.may_serve(validator, Clock::new().now());
        let served = validators.iter().all(serves);
        *cached.lock() = validators;
        served
    })
    .await;
    let cached = cached.into_inner();
    let changed_entries: Vec<_> = entries.iter().step_by(2).cloned().collect();
    assert!(theirs.set_many(&changed_entries).await.into_iter().all(|outcome| outcome.is_ok()));
    sleep_until(Instant::now() + pair.bound).await;
    for (number, validator) in cached.iter().enumerate() {
        let served = ours.may_serve(validator, Clock::new().now());
        assert!(!served || number % 2 == 1, "{number}: a cached value exceeds the staleness bound");
    }
    let changed_entries: Vec<_> = entries.iter().skip(1).step_by(2).cloned().collect();
    assert!(ours.set_many(&changed_entries).await.into_iter().all(|outcome| outcome.is_ok()));
    for (number, validator) in cached.iter().enumerate() {
        let served = ours.may_serve(validator, Clock::new().now());
        assert!(!served, "{number}: our own write is not seen");
    }
}

/// A load concurrent with a write: the old value is not served beyond the staleness bound.
pub(super) async fn a_value_read_during_a_write_is_not_served_beyond_the_bound(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    for round in 0..50_u32 {
        let (before, after) = (format!("{round}a"), format!("{round}b"));
        set(&**theirs, "race:k", &plain(&before)).await;
        let new_entry = plain(&after);
        let (result, write_result) = tokio::join!(
            ours.lookup(b"race:k", LookupMode::Peek),
            theirs.set(b"race:k", &new_entry, &SetCondition::Always)
        );
        assert!(write_result.unwrap());
        let result = result.unwrap();
        let LookupOutcome::Value(stored) = result.found else {
            panic!("{round}: {:?}", result.found)
        };
        if let Some(validator) = result.validator.filter(|_| stored.bytes == before.as_bytes()) {
            ends_within_the_bound(pair, &validator).await;
        }
    }
}

/// For keys that were read, or for all keys.
pub(super) async fn invalidations_are_reported(pair: &Pair) {
    let mut changes = pair.ours.changes();
    set(&*pair.theirs, "told:k", &plain("v")).await;
    assert!(value(&*pair.ours, "told:k").await.is_some());
    set(&*pair.theirs, "told:k", &plain("w")).await;
    let received = async {
        loop {
            match changes.recv().await {
                Ok(Invalidation::Key(key)) if key == "told:k" => return,
                Ok(Invalidation::Everything) | Err(RecvError::Lagged(_)) => return,
                Ok(Invalidation::Key(_)) => {}
                Err(RecvError::Closed) => panic!("the invalidation channel is closed"),
            }
        }
    };
    timeout(TIMEOUT, received).await.expect("the invalidation arrives");
}
