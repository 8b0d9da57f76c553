//! Writes that depend on the current values: comparisons, digests, compare-and-delete and `MSETEX`.

use xxhash_rust::xxh3::xxh3_64;

use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::{Expiry, OpError, Reply, SetCondition};

const DIGEST_DIGITS: usize = 16;

/// XXH3 of a value, in hexadecimal. Redis 8.4, `DIGEST`.
fn digest(value: &[u8]) -> Vec<u8> {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(value)).into_bytes()
}

pub(crate) fn digest_reply<'r>(value: Option<&[u8]>) -> Reply<'r> {
    value.map_or(Reply::Nil, |value| Reply::Bulk(digest(value).into()))
}

/// As in Redis, the length of the digest is checked only if there is a value.
pub(crate) fn has_digest(value: Option<&[u8]>, expected: &[u8]) -> Result<bool, OpError> {
    match value {
        None => Ok(false),
        Some(_) if expected.len() != DIGEST_DIGITS => Err(OpError::DigestLength),
        Some(value) => Ok(digest(value).eq_ignore_ascii_case(expected)),
    }
}

impl Writer<'_> {
    /// `wrong_type` is the error for a value that is not a string; Redis and Valkey have different texts.
    pub(crate) fn delete_if(
        &mut self,
        key: &[u8],
        when: SetCondition<'_>,
        wrong_type: OpError,
    ) -> Outcome {
        let key_slot = self.find_key(key);
        let exists = self.string_at(key_slot).map_err(|_| wrong_type)?.is_some();
        let is_met = exists && self.is_condition_met(key_slot, when)?;
        if is_met {
            self.remove(key_slot);
        }
        Ok(Reply::Int(is_met.into()))
    }

    pub(crate) fn set_many_with_expiry(
        &mut self,
        pairs: &[(&[u8], &[u8])],
        expiry: Expiry,
        when: SetCondition<'_>,
    ) -> Outcome {
        for (key, _) in pairs {
            let key_slot = self.find_key(key);
            if !self.is_condition_met(key_slot, when)? {
                return Ok(Reply::Int(0));
            }
        }
        for (key, value) in pairs {
            let key_slot = self.find_key(key);
            // The error does not depend on the key, so it comes before the first change.
            let deadline = self.deadline_after(key_slot, expiry)?;
            self.put(key_slot, NewEntry::plain(value, deadline));
        }
        Ok(Reply::Int(1))
    }
}
