//! The keys of a read or a write.

use crate::{Read, Write};

/// The keys of a read or a write, in the order of the request. Duplicates are kept.
#[derive(Clone, Debug)]
pub struct Keys<'r, 'a>(Source<'r, 'a>);

#[derive(Clone, Debug)]
enum Source<'r, 'a> {
    /// At most two keys, the next one first.
    Few(Option<&'a [u8]>, Option<&'a [u8]>),
    Listed(std::slice::Iter<'r, &'a [u8]>),
    OneAndListed(Option<&'a [u8]>, std::slice::Iter<'r, &'a [u8]>),
    Paired(std::slice::Iter<'r, (&'a [u8], &'a [u8])>),
}

impl<'a> Iterator for Keys<'_, 'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        match &mut self.0 {
            Source::Few(first, second) => std::mem::replace(first, second.take()),
            Source::Listed(keys) => keys.next().copied(),
            Source::OneAndListed(first, keys) => first.take().or_else(|| keys.next().copied()),
            Source::Paired(pairs) => pairs.next().map(|&(key, _)| key),
        }
    }
}

/// The keys of a read.
#[must_use]
#[inline]
pub fn keys_of_read<'r, 'a>(read: &'r Read<'a>) -> Keys<'r, 'a> {
    Keys(match read {
        Read::Get { key }
        | Read::Length { key }
        | Read::GetRange { key, .. }
        | Read::Digest { key }
        | Read::Dump { key }
        | Read::GetBit { key, .. }
        | Read::GetFields { key, .. }
        | Read::CountBits { key, .. }
        | Read::FindBit { key, .. }
        | Read::Type { key }
        | Read::Deadline { key, .. }
        | Read::Encoding { key }
        | Read::IdleTime { key }
        | Read::Frequency { key }
        | Read::RefCount { key }
        | Read::MemoryUsage { key }
        | Read::Lookup { key, .. }
        | Read::Collection { key, .. }
        | Read::FilterContains { key, .. }
        | Read::FilterInfo { key, .. } => Source::Few(Some(key), None),
        Read::Lcs { keys, .. } => Source::Listed(keys.iter()),
        Read::MultiKey(op) => Source::Listed(op.keys().iter()),
        Read::Pending { .. } => Source::Few(None, None),
        Read::CountDistinct { keys } => Source::Listed(keys.iter()),
        Read::GetMany { keys } | Read::Exists { keys } | Read::Touch { keys } => {
            Source::Listed(keys.iter())
        }
    })
}

/// The keys of a write.
#[must_use]
#[inline]
pub fn keys_of_write<'r, 'a>(write: &'r Write<'a>) -> Keys<'r, 'a> {
    Keys(match write {
        Write::Set { key, .. }
        | Write::GetExpire { key, .. }
        | Write::GetDelete { key }
        | Write::Add { key, .. }
        | Write::AddFloat { key, .. }
        | Write::Append { key, .. }
        | Write::SetRange { key, .. }
        | Write::DeleteIfEqual { key, .. }
        | Write::DeleteIf { key, .. }
        | Write::Restore { key, .. }
        | Write::SetBit { key, .. }
        | Write::UpdateFields { key, .. }
        | Write::AddToHyperLogLog { key, .. }
        | Write::Expire { key, .. }
        | Write::Persist { key }
        | Write::Collection { key, .. }
        | Write::SetWithOptions { key, .. }
        | Write::AcquireLease { key, .. }
        | Write::Fill { key, .. }
        | Write::Replace { key, .. }
        | Write::ReleaseLease { key, .. }
        | Write::SetTags { key, .. }
        | Write::ReserveFilter { key, .. }
        | Write::AddToFilter { key, .. } => Source::Few(Some(key), None),
        Write::MultiKey(op) => {
            let (first, others) = op.keys();
            Source::OneAndListed(first, others.iter())
        }
        Write::UpdatePending { .. } => Source::Few(None, None),
        Write::CombineBits { to, sources, .. } | Write::MergeHyperLogLogs { to, sources } => {
            Source::OneAndListed(Some(to), sources.iter())
        }
        Write::Rename { from, to, .. } | Write::Copy { from, to, .. } => {
            Source::Few(Some(from), Some(to))
        }
        Write::SetMany { pairs }
        | Write::SetManyIfAbsent { pairs }
        | Write::SetManyWithExpiry { pairs, .. } => Source::Paired(pairs.iter()),
        Write::Delete { keys } | Write::Evict { keys } => Source::Listed(keys.iter()),
    })
}
