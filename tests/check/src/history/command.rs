//! The Redis command of an action.

use bytes::Bytes;

use super::{Action, When};

impl Action {
    /// Returns the name and the arguments of the Redis command. Times of the history must be in nanoseconds:
    /// a TTL is converted to milliseconds.
    #[must_use]
    pub fn command(&self) -> Vec<Bytes> {
        let word = |text: &'static str| Bytes::from_static(text.as_bytes());
        match self {
            Self::Get { key } => vec![word("GET"), key.clone()],
            Self::GetMany { keys } => {
                std::iter::once(word("MGET")).chain(keys.iter().cloned()).collect()
            }
            Self::Set { key, value, when, ttl } => {
                let mut words = vec![word("SET"), key.clone(), value.clone()];
                match when {
                    When::Always => {}
                    When::Absent => words.push(word("NX")),
                    When::Present => words.push(word("XX")),
                    When::Equal(expected) => words.extend([word("IFEQ"), expected.clone()]),
                }
                if let Some(ttl) = ttl {
                    words.extend([word("PX"), (ttl / 1_000_000).to_string().into()]);
                }
                words
            }
            Self::SetMany { pairs } => {
                let words = pairs.iter().flat_map(|(key, value)| [key.clone(), value.clone()]);
                std::iter::once(word("MSET")).chain(words).collect()
            }
            Self::Swap { key, value } => {
                vec![word("SET"), key.clone(), value.clone(), word("GET")]
            }
            Self::Incr { key, by } => vec![word("INCRBY"), key.clone(), by.to_string().into()],
            Self::Append { key, value } => vec![word("APPEND"), key.clone(), value.clone()],
            Self::Delete { key } => vec![word("DEL"), key.clone()],
            Self::GetDelete { key } => vec![word("GETDEL"), key.clone()],
            Self::Flush { .. } => vec![word("FLUSHALL")],
            Self::Rename { source, target } => vec![word("RENAME"), source.clone(), target.clone()],
            Self::Copy { source, target } => {
                vec![word("COPY"), source.clone(), target.clone(), word("REPLACE")]
            }
            Self::Collection { key, command } => command.words(key),
        }
    }
}
