//! Load leases, conditions, tags and deadlines.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{LONG, Pair, TIMEOUT, eventually, fill, lease, look, plain, set, tagged, value};
use crate::level::{
    ClusterLevel, Content, Entry, LeaseToken, LookupMode, LookupOutcome, SetCondition, StoredValue,
};

/// One caller at a time gets the load lease, and all see the loaded value.
pub(super) async fn one_client_gets_the_load_lease_and_the_others_wait(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    assert_eq!(value(&**ours, "one:k").await, None);
    let lease = lease(&**ours, "one:k").await;
    assert!(lease.lasts <= LONG);
    match look(&**theirs, "one:k").await.found {
        LookupOutcome::Wait { at_most } => assert!(at_most <= LONG + Duration::from_millis(1)),
        other => panic!("{other:?} while another loads"),
    }
    assert_eq!(value(&**theirs, "one:k").await, None, "a peek takes no lease");
    assert!(
        !fill(&**ours, "one:k", LeaseToken(lease.token.0 ^ 1), &plain("x")).await,
        "a wrong token"
    );
    assert!(fill(&**ours, "one:k", lease.token, &plain("v")).await);
    let found = look(&**theirs, "one:k").await.found;
    let LookupOutcome::Value(StoredValue { bytes, lives_for, refresh, .. }) = found else {
        panic!("{found:?}")
    };
    assert_eq!((&*bytes, lives_for, refresh), (&b"v"[..], None, None));
    assert!(
        !fill(&**ours, "one:k", lease.token, &plain("w")).await,
        "a token is valid for one fill"
    );
    assert_eq!(value(&**ours, "one:k").await.as_deref(), Some(&b"v"[..]));
}

/// After a failed load, the next caller can load at once.
pub(super) async fn a_released_lease_is_granted_to_the_next_client(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let first = lease(&**ours, "back:k").await;
    assert!(!theirs.release(b"back:k", LeaseToken(first.token.0 ^ 1)).await.unwrap());
    assert!(ours.release(b"back:k", first.token).await.unwrap());
    assert!(!ours.release(b"back:k", first.token).await.unwrap(), "already released");
    let second = lease(&**theirs, "back:k").await;
    assert!(!fill(&**ours, "back:k", first.token, &plain("late")).await);
    assert!(fill(&**theirs, "back:k", second.token, &plain("v")).await);
}

/// A dead loader blocks the others no longer than its lease.
pub(super) async fn a_lease_expires(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let mode = LookupMode::Lease { lasts: Duration::from_millis(50), stale: false };
    let LookupOutcome::Load(lost) = ours.lookup(b"ends:k", mode).await.unwrap().found else {
        panic!()
    };
    let next = parking_lot::Mutex::new(None);
    eventually("the next caller loads", || async {
        let found = theirs.lookup(b"ends:k", LookupMode::Lease { lasts: LONG, stale: false }).await;
        match found.unwrap().found {
            LookupOutcome::Load(lease) => *next.lock() = Some(lease),
            LookupOutcome::Wait { .. } => {}
            other => panic!("{other:?}"),
        }
        next.lock().is_some()
    })
    .await;
    assert!(!fill(&**ours, "ends:k", lost.token, &plain("late")).await);
    let next = next.into_inner().unwrap();
    assert!(fill(&**theirs, "ends:k", next.token, &plain("v")).await);
}

/// After a change of the source and then of the key, no earlier load can restore the old value.
pub(super) async fn every_write_invalidates_the_lease_token(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let token = lease(&**ours, "void:set").await.token;
    set(&**theirs, "void:set", &plain("new")).await;
    assert!(!fill(&**ours, "void:set", token, &plain("old")).await);
    assert_eq!(value(&**ours, "void:set").await.as_deref(), Some(&b"new"[..]));
    let token = lease(&**ours, "void:absent").await.token;
    assert!(theirs.set(b"void:absent", &plain("new"), &SetCondition::Absent).await.unwrap());
    assert!(!fill(&**ours, "void:absent", token, &plain("old")).await);
    let token = lease(&**ours, "void:many").await.token;
    let many = [(Bytes::from_static(b"void:many"), plain("new"))];
    assert!(theirs.set_many(&many).await.into_iter().all(|outcome| outcome.is_ok()));
    assert!(!fill(&**ours, "void:many", token, &plain("old")).await);
    let token = lease(&**ours, "void:remove").await.token;
    assert!(!theirs.remove(b"void:remove").await.unwrap(), "it is not there");
    assert!(!fill(&**ours, "void:remove", token, &plain("old")).await);
    assert_eq!(value(&**ours, "void:remove").await, None);
    let token = lease(&**ours, "void:both").await.token;
    set(&**theirs, "void:both", &plain("new")).await;
    assert!(theirs.remove(b"void:both").await.unwrap());
    assert!(!fill(&**ours, "void:both", token, &plain("old")).await);
    assert_eq!(value(&**ours, "void:both").await, None);
}

/// Expiry has a precision of milliseconds, and an expired key can be loaded.
pub(super) async fn an_entry_expires_after_its_time_to_live(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let hard = Duration::from_millis(120);
    set(&**ours, "time:k", &Entry { hard: Some(hard), ..plain("v") }).await;
    if let LookupOutcome::Value(stored) = look(&**theirs, "time:k").await.found {
        assert!(stored.lives_for.is_some_and(|left| left <= hard), "{stored:?}");
    }
    eventually("the value has expired", || async { value(&**theirs, "time:k").await.is_none() })
        .await;
    let token = lease(&**theirs, "time:k").await.token;
    assert!(fill(&**theirs, "time:k", token, &plain("v")).await);
}

/// The stale value is returned while one caller refreshes it.
pub(super) async fn a_stale_value_is_returned_while_one_client_refreshes_it(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let (soft, hard) = (Some(Duration::from_millis(30)), Some(LONG));
    set(&**ours, "soft:k", &Entry { soft, hard, ..plain("v1") }).await;
    let stale = LookupMode::Lease { lasts: LONG, stale: true };
    let refresh = parking_lot::Mutex::new(None);
    eventually("a caller gets the load lease", || async {
        let found = ours.lookup(b"soft:k", stale).await.unwrap().found;
        let LookupOutcome::Value(stored) = found else { panic!("{found:?}") };
        assert_eq!(&*stored.bytes, b"v1");
        assert!(stored.lives_for.is_some_and(|left| left <= LONG));
        *refresh.lock() = stored.refresh;
        stored.refresh.is_some()
    })
    .await;
    let refresh = refresh.into_inner().unwrap();
    let found = theirs.lookup(b"soft:k", stale).await.unwrap().found;
    let LookupOutcome::Value(stored) = found else { panic!("{found:?}") };
    assert_eq!((&*stored.bytes, stored.fresh_for), (&b"v1"[..], Some(Duration::ZERO)));
    assert_eq!(stored.refresh, None, "another caller has the load lease");
    assert_eq!(value(&**theirs, "soft:k").await.as_deref(), Some(&b"v1"[..]));
    assert!(matches!(look(&**theirs, "soft:k").await.found, LookupOutcome::Wait { .. }));
    let fresh = Entry { soft: Some(LONG), hard: None, ..plain("v2") };
    assert!(fill(&**ours, "soft:k", refresh.token, &fresh).await);
    let found = theirs.lookup(b"soft:k", stale).await.unwrap().found;
    let LookupOutcome::Value(stored) = found else { panic!("{found:?}") };
    assert_eq!((&*stored.bytes, stored.lives_for), (&b"v2"[..], None));
    assert!(stored.fresh_for.is_some_and(|left| !left.is_zero() && left <= LONG));
    assert_eq!(stored.refresh, None);
}

/// A negative entry is an answer of the source; for conditions the key is absent.
pub(super) async fn a_negative_entry_counts_as_no_value(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let negative = Entry { content: Content::Negative, hard: Some(LONG), ..plain("") };
    let token = lease(&**ours, "neg:k").await.token;
    assert!(fill(&**ours, "neg:k", token, &negative).await);
    match look(&**theirs, "neg:k").await.found {
        LookupOutcome::Negative { lives_for } => {
            assert!(lives_for.is_some_and(|left| left <= LONG))
        }
        other => panic!("{other:?}"),
    }
    assert!(!theirs.set(b"neg:k", &plain("v"), &SetCondition::Present).await.unwrap());
    assert!(!theirs.set(b"neg:k", &plain("v"), &SetCondition::Equal(Bytes::new())).await.unwrap());
    assert!(theirs.set(b"neg:k", &plain("v"), &SetCondition::Absent).await.unwrap());
    assert_eq!(value(&**ours, "neg:k").await.as_deref(), Some(&b"v"[..]));
    set(&**ours, "neg:k", &negative).await;
    assert!(!ours.remove(b"neg:k").await.unwrap(), "there was no value");
    assert_eq!(ours.lookup(b"neg:k", LookupMode::Peek).await.unwrap().found, LookupOutcome::Absent);
}

/// One call invalidates any number of entries.
pub(super) async fn a_tag_invalidates_the_entries_written_before(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    set(&**ours, "tags:1", &tagged("1", &["tags:a"])).await;
    set(&**ours, "tags:2", &tagged("2", &["tags:a", "tags:b"])).await;
    set(&**ours, "tags:3", &tagged("3", &["tags:c"])).await;
    for key in ["tags:1", "tags:2", "tags:3"] {
        assert!(value(&**theirs, key).await.is_some(), "{key}");
    }
    theirs.invalidate_tags(&[Bytes::from_static(b"tags:a")]).await.unwrap();
    for level in [ours, theirs] {
        assert_eq!(value(&**level, "tags:1").await, None);
        assert_eq!(value(&**level, "tags:2").await, None);
        assert!(value(&**level, "tags:3").await.is_some());
    }
    assert!(!theirs.set(b"tags:1", &plain("x"), &SetCondition::Present).await.unwrap());
    assert!(
        theirs.set(b"tags:1", &tagged("new", &["tags:a"]), &SetCondition::Absent).await.unwrap()
    );
    assert!(value(&**ours, "tags:1").await.is_some(), "written after the invalidation");
    assert!(!ours.remove(b"tags:2").await.unwrap(), "invalidated by its tag");
    let token = lease(&**ours, "tags:2").await.token;
    assert!(fill(&**ours, "tags:2", token, &tagged("new", &["tags:a", "tags:b"])).await);
    let many = [Bytes::from_static(b"tags:b"), Bytes::from_static(b"tags:c")];
    ours.invalidate_tags(&many).await.unwrap();
    assert_eq!(value(&**theirs, "tags:2").await, None);
    assert_eq!(value(&**theirs, "tags:3").await, None);
    assert!(value(&**theirs, "tags:1").await.is_some());
}

/// A value that was read before the invalidation of its tag is not served afterwards.
pub(super) async fn a_fill_after_a_tag_invalidation_does_not_restore_the_old_value(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let token = lease(&**ours, "late:1").await.token;
    theirs.invalidate_tags(&[Bytes::from_static(b"late:t")]).await.unwrap();
    fill(&**ours, "late:1", token, &tagged("old", &["late:t"])).await;
    assert_eq!(value(&**theirs, "late:1").await, None);
    set(&**ours, "late:2", &tagged("v", &["late:t"])).await;
    theirs.invalidate_tags(&[Bytes::from_static(b"late:t")]).await.unwrap();
    let token = lease(&**ours, "late:2").await.token;
    theirs.invalidate_tags(&[Bytes::from_static(b"late:t")]).await.unwrap();
    fill(&**ours, "late:2", token, &tagged("old", &["late:t"])).await;
    assert_eq!(value(&**theirs, "late:2").await, None);
}

/// Conditional writes, such as compare-and-set.
pub(super) async fn a_conditional_write_needs_its_condition(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let equal = |value: &'static str| SetCondition::Equal(Bytes::from_static(value.as_bytes()));
    assert!(!ours.set(b"if:k", &plain("1"), &SetCondition::Present).await.unwrap());
    assert!(!ours.set(b"if:k", &plain("1"), &equal("")).await.unwrap());
    assert!(ours.set(b"if:k", &plain("1"), &SetCondition::Absent).await.unwrap());
    assert!(!theirs.set(b"if:k", &plain("2"), &SetCondition::Absent).await.unwrap());
    assert!(!theirs.set(b"if:k", &plain("2"), &equal("0")).await.unwrap());
    assert_eq!(value(&**ours, "if:k").await.as_deref(), Some(&b"1"[..]));
    // Deadlines and tags do not affect the comparison of values.
    let entry = Entry { soft: Some(LONG), hard: Some(LONG * 2), ..tagged("2", &["if:t"]) };
    assert!(theirs.set(b"if:k", &entry, &equal("1")).await.unwrap());
    assert!(ours.set(b"if:k", &plain("3"), &equal("2")).await.unwrap());
    assert!(ours.set(b"if:k", &plain("4"), &SetCondition::Present).await.unwrap());
    assert_eq!(value(&**theirs, "if:k").await.as_deref(), Some(&b"4"[..]));
}

/// Results are in the order of the keys.
pub(super) async fn results_have_the_order_of_the_keys(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let key = |number: usize| Bytes::from(format!("many:{number}"));
    let entries: Vec<_> =
        (0..60).filter(|n| n % 3 != 0).map(|n| (key(n), plain(&n.to_string()))).collect();
    assert!(ours.set_many(&entries).await.into_iter().all(|outcome| outcome.is_ok()));
    let keys: Vec<_> = (0..60).map(key).collect();
    let mode = LookupMode::Lease { lasts: LONG, stale: false };
    let results = theirs.lookup_many(&keys, mode).await;
    assert_eq!(results.len(), keys.len());
    for (number, result) in results.into_iter().enumerate() {
        match result.unwrap().found {
            LookupOutcome::Value(stored) => assert_eq!(stored.bytes, number.to_string().as_bytes()),
            LookupOutcome::Load(lease) => {
                assert_eq!(number % 3, 0);
                let filled = theirs.fill(&keys[number], lease.token, &plain("f")).await;
                assert!(filled.unwrap(), "{number}: each lease belongs to its key");
            }
            other => panic!("{number}: {other:?}"),
        }
    }
    assert!(theirs.lookup_many(&[], mode).await.is_empty());
    assert!(theirs.set_many(&[]).await.is_empty());
}

/// No byte sequence has a special meaning.
pub(super) async fn any_bytes_are_valid_as_key_and_value(pair: &Pair) {
    let Pair { ours, theirs, .. } = pair;
    let values = [&b""[..], b"\0\xff\r\n", b"*", b"-1", b"\x9aHOARD", &[0x80; 300]];
    for key in [&b"any:{}x"[..], b"any:}{", b"any:{a}{b}", b"any:\0\r\n", b"any:{", b"a}any"] {
        for value in values {
            let mode = LookupMode::Lease { lasts: LONG, stale: false };
            let LookupOutcome::Load(lease) = ours.lookup(key, mode).await.unwrap().found else {
                panic!()
            };
            let content = Content::Value(Bytes::copy_from_slice(value));
            let entry = Entry { content, ..plain("") };
            assert!(ours.fill(key, lease.token, &entry).await.unwrap());
            let found = theirs.lookup(key, mode).await.unwrap().found;
            let LookupOutcome::Value(stored) = found else { panic!("{found:?}") };
            assert_eq!(stored.bytes, value);
            assert!(theirs.remove(key).await.unwrap());
        }
    }
}

/// A waiter does not wait for the end of the lease.
pub(super) async fn a_waiter_is_woken_by_the_fill(pair: &Pair) {
    let token = lease(&*pair.ours, "wait:fill").await.token;
    let theirs = Arc::clone(&pair.theirs);
    let waiting = tokio::spawn(async move { theirs.wait(b"wait:fill", LONG).await });
    tokio::task::yield_now().await;
    assert!(fill(&*pair.ours, "wait:fill", token, &plain("v")).await);
    timeout(TIMEOUT, waiting).await.expect("it is woken").unwrap().unwrap();
    assert!(value(&*pair.theirs, "wait:fill").await.is_some());
    timeout(TIMEOUT, pair.theirs.wait(b"wait:nobody", LONG)).await.unwrap().unwrap();
}

/// The same, if nothing was loaded.
pub(super) async fn a_waiter_is_woken_by_the_release(pair: &Pair) {
    let token = lease(&*pair.ours, "wait:back").await.token;
    let theirs = Arc::clone(&pair.theirs);
    let waiting = tokio::spawn(async move { theirs.wait(b"wait:back", LONG).await });
    tokio::task::yield_now().await;
    assert!(pair.ours.release(b"wait:back", token).await.unwrap());
    timeout(TIMEOUT, waiting).await.expect("it is woken").unwrap().unwrap();
}

/// A waiter stops at its own timeout, while the load continues.
pub(super) async fn a_waiter_stops_at_its_timeout(pair: &Pair) {
    let token = lease(&*pair.ours, "wait:over").await.token;
    let waiting = pair.theirs.wait(b"wait:over", Duration::from_millis(30));
    timeout(TIMEOUT, waiting).await.expect("its time is over").unwrap();
    assert!(matches!(look(&*pair.theirs, "wait:over").await.found, LookupOutcome::Wait { .. }));
    assert!(pair.ours.release(b"wait:over", token).await.unwrap());
}

/// For any number of callers, in any number of processes.
pub(super) async fn concurrent_callers_load_once(pair: &Pair) {
    let loads_count = AtomicU64::new(0);
    let call = async |level: &Arc<dyn ClusterLevel>| loop {
        match look(&**level, "cold:k").await.found {
            LookupOutcome::Load(lease) => {
                loads_count.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                assert!(fill(&**level, "cold:k", lease.token, &plain("v")).await);
            }
            LookupOutcome::Wait { at_most } => level.wait(b"cold:k", at_most).await.unwrap(),
            LookupOutcome::Value(stored) => return assert_eq!(&*stored.bytes, b"v"),
            other => panic!("{other:?}"),
        }
    };
    let calls = (0..100).map(|number| call([&pair.ours, &pair.theirs][number % 2]));
    timeout(TIMEOUT, join_all(calls)).await.expect("all calls finish");
    assert_eq!(loads_count.into_inner(), 1);
}
