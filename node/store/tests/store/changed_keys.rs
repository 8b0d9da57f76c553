//! The keys that count as changed after the reply to a write.

use std::borrow::Cow;

use scatterhoard_store::{
    End, Expiry, FilterArity, MultiKeyWrite, OpError, Reply, SetCondition, SetReply, Write,
};

#[track_caller]
fn check(write: &Write<'_>, reply: &Reply<'_>, keys: &[&str]) {
    let changed: Vec<_> = write.changed_keys(reply).map(String::from_utf8_lossy).collect();
    assert_eq!(changed, keys, "{write:?} with reply {reply:?}");
}

fn set(when: SetCondition<'static>, reply: SetReply) -> Write<'static> {
    Write::Set { key: b"k", value: b"v", expiry: Expiry::Clear, when, reply }
}

#[test]
fn writes_to_hyperloglogs_change_only_their_destination() {
    let add = Write::AddToHyperLogLog { key: b"k", elements: vec![b"e"] };
    check(&add, &Reply::Int(0), &[]);
    check(&add, &Reply::Int(1), &["k"]);
    check(&Write::MergeHyperLogLogs { to: b"k", sources: vec![b"s"] }, &Reply::Ok, &["k"]);
}

#[test]
fn a_write_whose_condition_failed_changes_no_key() {
    let value = Reply::Bulk(Cow::Borrowed(b"old"));
    check(&set(SetCondition::Absent, SetReply::Done), &Reply::Nil, &[]);
    check(&set(SetCondition::Absent, SetReply::Done), &Reply::Ok, &["k"]);
    check(&set(SetCondition::Absent, SetReply::Count), &Reply::Int(0), &[]);
    check(&set(SetCondition::Absent, SetReply::OldValue), &value, &[]);
    check(&set(SetCondition::Absent, SetReply::OldValue), &Reply::Nil, &["k"]);
    check(&set(SetCondition::Present, SetReply::OldValue), &Reply::Nil, &[]);
    check(&set(SetCondition::Always, SetReply::OldValue), &Reply::Nil, &["k"]);
    check(&Write::Add { key: b"k", delta: 1 }, &Reply::Error(OpError::Overflow), &[]);
    let expire = Write::GetExpire { key: b"k", expiry: Expiry::Clear };
    check(&expire, &Reply::Nil, &[]);
}

#[test]
fn a_write_that_may_have_been_applied_changes_its_keys() {
    let in_doubt = Reply::Error(OpError::InDoubt);
    check(&set(SetCondition::Absent, SetReply::Done), &in_doubt, &["k"]);
    check(&Write::Delete { keys: vec![b"a", b"b"] }, &Reply::Int(0), &["a", "b"]);
    check(&Write::GetDelete { key: b"k" }, &Reply::Nil, &["k"]);
}

#[test]
fn adding_a_known_item_does_not_change_a_filter() {
    let add = |form| Write::AddToFilter { key: b"f", items: vec![b"a"], arity: form };
    check(&add(FilterArity::One), &Reply::Bool(false), &[]);
    check(&add(FilterArity::One), &Reply::Bool(true), &["f"]);
    // The reply is not searched for new items.
    check(&add(FilterArity::Many), &Reply::Tuple(vec![Reply::Bool(false)]), &["f"]);
}

#[test]
fn a_copy_changes_its_target_and_a_rename_changes_both_keys() {
    let copy = Write::Copy { from: b"a", to: b"b", replace: false };
    check(&copy, &Reply::Int(1), &["b"]);
    let rename = Write::Rename { from: b"a", to: b"b", only_if_absent: false };
    check(&rename, &Reply::Ok, &["a", "b"]);
}

#[test]
fn a_pop_from_the_first_of_several_lists_changes_only_the_list_in_its_reply() {
    let pop = Write::MultiKey(MultiKeyWrite::PopFirstList {
        keys: vec![b"a", b"b"],
        end: End::Front,
        count: None,
    });
    let bulk = |text: &'static str| Reply::Bulk(Cow::Borrowed(text.as_bytes()));
    check(&pop, &Reply::Tuple(vec![bulk("b"), bulk("element")]), &["b"]);
    check(&pop, &Reply::NilArray, &[]);
    check(&pop, &Reply::Error(OpError::InDoubt), &["a", "b"]);
}
