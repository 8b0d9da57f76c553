//! Commands on lists, sets and sorted sets, and the answers that their replies stand for.

use bytes::Bytes;

use super::Answer;

/// A command on the collection at one key. A missing key counts as an empty collection.
///
/// All commands on a key must be for the same type, except `DEL` and `FLUSHALL`: the checker has no model of
/// `WRONGTYPE`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CollectionCommand {
    /// `LPUSH`: answers the new length as [`Answer::Number`].
    PushLeft(Bytes),
    /// `RPUSH`: answers the new length as [`Answer::Number`].
    PushRight(Bytes),
    /// `LPOP`: answers [`Answer::Value`].
    PopLeft,
    /// `RPOP`: answers [`Answer::Value`].
    PopRight,
    /// `BLPOP`: the same as `LPOP` at some time during the wait. So after a timeout, the list must have been empty
    /// at some time, and no element may be missing.
    BlockingPopLeft {
        /// Maximum duration of the wait.
        timeout_ms: u32,
    },
    /// `LRANGE key 0 -1`: answers [`Answer::Values`].
    ListRange,
    /// `SADD`: answers the number of new members as [`Answer::Number`].
    SetAdd(Bytes),
    /// `SREM`: answers the number of removed members as [`Answer::Number`].
    SetRemove(Bytes),
    /// `SISMEMBER`: answers 1 or 0 as [`Answer::Number`].
    SetContains(Bytes),
    /// `SMEMBERS`: answers the sorted members as [`Answer::Values`].
    SetMembers,
    /// `ZADD`: answers the number of new members as [`Answer::Number`].
    SortedAdd {
        /// The score.
        score: u32,
        /// The member.
        member: Bytes,
    },
    /// `ZREM`: answers the number of removed members as [`Answer::Number`].
    SortedRemove(Bytes),
    /// `ZSCORE`: answers the score in decimal digits as [`Answer::Value`].
    SortedScore(Bytes),
    /// `ZPOPMIN`: answers a member and its score, or nothing, as [`Answer::Values`].
    SortedPopMin,
    /// `ZRANGE key 0 -1 WITHSCORES`: answers members and scores in turn as [`Answer::Values`].
    SortedRange,
}

impl CollectionCommand {
    /// Returns the command that reads the whole collection.
    pub(crate) const fn read_all(&self) -> Self {
        match self {
            Self::PushLeft(_)
            | Self::PushRight(_)
            | Self::PopLeft
            | Self::PopRight
            | Self::BlockingPopLeft { .. }
            | Self::ListRange => Self::ListRange,
            Self::SetAdd(_) | Self::SetRemove(_) | Self::SetContains(_) | Self::SetMembers => {
                Self::SetMembers
            }
            Self::SortedAdd { .. }
            | Self::SortedRemove(_)
            | Self::SortedScore(_)
            | Self::SortedPopMin
            | Self::SortedRange => Self::SortedRange,
        }
    }

    /// Converts a reply other than an integer or an error. `strings` are its strings and scores in order, without
    /// nulls and nesting, so they are the same in RESP2 and RESP3. Returns `None` if the command has no such reply.
    #[must_use]
    pub fn answer(&self, key: &[u8], mut strings: Vec<Bytes>) -> Option<Answer> {
        if *self == Self::SetMembers {
            strings.sort_unstable();
        }
        match (self, strings.as_slice()) {
            (Self::PopLeft | Self::PopRight | Self::SortedScore(_), [] | [_])
            | (Self::BlockingPopLeft { .. }, []) => Some(Answer::Value(strings.pop())),
            (Self::BlockingPopLeft { .. }, [source, _]) if source == key => {
                Some(Answer::Value(strings.pop()))
            }
            (Self::ListRange | Self::SetMembers | Self::SortedPopMin | Self::SortedRange, _) => {
                Some(Answer::values(strings))
            }
            (_, _) => None,
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::SetContains(_) | Self::SortedScore(_)) || *self == self.read_all()
    }

    /// The element or member that the command adds.
    pub(crate) const fn added(&self) -> Option<&Bytes> {
        match self {
            Self::PushLeft(added)
            | Self::PushRight(added)
            | Self::SetAdd(added)
            | Self::SortedAdd { member: added, .. } => Some(added),
            _ => None,
        }
    }

    /// The name of the command, and its variable arguments after the key, as in a stored history.
    pub(crate) fn parts(&self) -> (&'static str, Vec<Bytes>) {
        match self {
            Self::PushLeft(element) => ("LPUSH", vec![element.clone()]),
            Self::PushRight(element) => ("RPUSH", vec![element.clone()]),
            Self::PopLeft => ("LPOP", Vec::new()),
            Self::PopRight => ("RPOP", Vec::new()),
            Self::BlockingPopLeft { timeout_ms } => ("BLPOP", vec![timeout_ms.to_string().into()]),
            Self::ListRange => ("LRANGE", Vec::new()),
            Self::SetAdd(member) => ("SADD", vec![member.clone()]),
            Self::SetRemove(member) => ("SREM", vec![member.clone()]),
            Self::SetContains(member) => ("SISMEMBER", vec![member.clone()]),
            Self::SetMembers => ("SMEMBERS", Vec::new()),
            Self::SortedAdd { score, member } => {
                ("ZADD", vec![score.to_string().into(), member.clone()])
            }
            Self::SortedRemove(member) => ("ZREM", vec![member.clone()]),
            Self::SortedScore(member) => ("ZSCORE", vec![member.clone()]),
            Self::SortedPopMin => ("ZPOPMIN", Vec::new()),
            Self::SortedRange => ("ZRANGE", Vec::new()),
        }
    }

    /// The name and all arguments of the Redis command.
    pub(super) fn words(&self, key: &Bytes) -> Vec<Bytes> {
        let (name, variable) = self.parts();
        let arguments = match self {
            Self::BlockingPopLeft { timeout_ms } => {
                vec![format!("{}.{:03}", timeout_ms / 1000, timeout_ms % 1000).into()]
            }
            Self::ListRange => vec!["0".into(), "-1".into()],
            Self::SortedRange => vec!["0".into(), "-1".into(), "WITHSCORES".into()],
            _ => variable,
        };
        [name.into(), key.clone()].into_iter().chain(arguments).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_pop_has_its_timeout_in_seconds_and_answers_only_for_its_key() {
        let pop = CollectionCommand::BlockingPopLeft { timeout_ms: 1050 };
        assert_eq!(pop.words(&"k".into()), ["BLPOP", "k", "1.050"]);
        assert_eq!(pop.answer(b"k", vec!["k".into(), "a".into()]), Some(Answer::value("a")));
        assert_eq!(pop.answer(b"k", Vec::new()), Some(Answer::nil()));
        assert_eq!(pop.answer(b"k", vec!["l".into(), "a".into()]), None);
    }

    #[test]
    fn only_the_order_of_a_set_is_ignored() {
        let answer =
            |command: CollectionCommand| command.answer(b"k", vec!["b".into(), "a".into()]);
        assert_eq!(answer(CollectionCommand::SetMembers), Some(Answer::values(["a", "b"])));
        assert_eq!(answer(CollectionCommand::ListRange), Some(Answer::values(["b", "a"])));
    }
}
