//! Changed keys of a write, derived from its reply.
//!
//! The reply of a delete counts only values. But a delete may also remove a cached absence ("the source has
//! no value"), which clients cache too, or a load lease that others wait for. So a delete always counts as a
//! change, and so does a fill.

use scatterhoard_command::keys_of_write;
use scatterhoard_store::{MultiKeyWrite, OpError, Reply, SetCondition, SetReply, Write};

/// Keys that have changed or may have changed. As in Redis, a write whose condition failed changed nothing; a
/// write that was executed but left the value as it was counts as a change.
pub(crate) fn changed_keys<'a>(
    write: &Write<'a>,
    reply: &Reply<'_>,
) -> impl Iterator<Item = &'a [u8]> {
    let changed = has_changed(write, reply);
    // A pop from the first of several keys names that key.
    let only_key = match (write, reply) {
        (
            Write::MultiKey(
                MultiKeyWrite::PopFirstList { keys, .. }
                | MultiKeyWrite::PopFirstSortedSet { keys, .. },
            ),
            Reply::Tuple(items),
        ) if let Some(Reply::Bulk(popped)) = items.first() => {
            keys.iter().copied().find(|key| key == &&**popped)
        }
        _ => None,
    };
    // The source of a copy does not change.
    let unchanged_count = usize::from(matches!(write, Write::Copy { .. }));
    // Neither do the sources of `BITOP` or `SINTERSTORE`, which follow the destination.
    let has_sources = matches!(
        write,
        Write::CombineBits { .. }
            | Write::MergeHyperLogLogs { .. }
            | Write::MultiKey(MultiKeyWrite::Store { .. })
    );
    let keys =
        keys_of_write(write).skip(unchanged_count).take(if has_sources { 1 } else { usize::MAX });
    keys.filter(move |&key| changed && only_key.is_none_or(|only| only == key))
}

fn has_changed(write: &Write<'_>, reply: &Reply<'_>) -> bool {
    if reply.is_error() {
        // All other errors mean that the write was not executed.
        return *reply == Reply::Error(OpError::InDoubt);
    }
    let is_not_nil = *reply != Reply::Nil;
    match write {
        Write::Set { reply: SetReply::Done | SetReply::Version, .. }
        | Write::SetWithOptions { reply: SetReply::Done | SetReply::Version, .. } => is_not_nil,
        Write::Set { reply: SetReply::Count, .. }
        | Write::SetWithOptions { reply: SetReply::Count, .. }
        // Changes no value, but the sessions that wait for the load must be notified.
        | Write::ReleaseLease { .. }
        | Write::SetManyIfAbsent { .. }
        | Write::Expire { .. }
        | Write::Persist { .. }
        | Write::SetTags { .. }
        | Write::Copy { .. }
        | Write::DeleteIfEqual { .. }
        | Write::DeleteIf { .. }
        | Write::SetManyWithExpiry { .. }
        | Write::AddToHyperLogLog { .. }
        | Write::Rename { only_if_absent: true, .. } => *reply != Reply::Int(0),
        Write::Set { reply: SetReply::OldValue, when, .. }
        | Write::SetWithOptions { reply: SetReply::OldValue, when, .. } => match when {
            SetCondition::Always => true,
            SetCondition::Absent => !is_not_nil,
            SetCondition::Present => is_not_nil,
            SetCondition::Equal(value) => matches!(reply, Reply::Bulk(before) if before == value),
            SetCondition::NotEqual(value) => !matches!(reply, Reply::Bulk(old) if old == value),
            // An unnecessary invalidation is cheaper than a second digest.
            SetCondition::DigestEqual(_) | SetCondition::DigestNotEqual(_) => true,
        },
        Write::GetExpire { .. } => is_not_nil,
        Write::Collection { op, .. } => op.may_have_changed(reply),
        Write::MultiKey(MultiKeyWrite::Store { .. }) => true,
        Write::MultiKey(_) => !matches!(reply, Reply::Nil | Reply::NilArray | Reply::Int(0)),
        Write::SetRange { value, .. } => !value.is_empty(),
        // A load lease does not change the value.
        Write::AcquireLease { .. } | Write::UpdatePending { .. } => false,
        Write::AddToFilter { .. } => *reply != Reply::Bool(false),
        Write::SetMany { .. }
        // A fill that is rejected because of its tags still ends the load.
        | Write::Fill { .. }
        | Write::Delete { .. }
        | Write::GetDelete { .. }
        | Write::Evict { .. }
        | Write::Replace { .. }
        | Write::Add { .. }
        | Write::AddFloat { .. }
        | Write::Append { .. }
        | Write::Restore { .. }
        | Write::SetBit { .. }
        | Write::UpdateFields { .. }
        | Write::CombineBits { .. }
        | Write::MergeHyperLogLogs { .. }
        | Write::ReserveFilter { .. }
        | Write::Rename { only_if_absent: false, .. } => true,
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use scatterhoard_store::{Expiry, FilterArity};

    use super::*;

    #[track_caller]
    fn check(write: &Write<'_>, reply: &Reply<'_>, keys: &[&str]) {
        let changed: Vec<_> = changed_keys(write, reply).map(String::from_utf8_lossy).collect();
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
}
