//! Requests for hashes, lists, sets and sorted sets. Does no I/O.

/// Number of elements that [`Target::NewKeys`] writes to each key.
pub const SMALL_ELEMENTS_COUNT: usize = 10;

/// The key of [`Target::OneKey`].
const LARGE_KEY: &[u8] = b"collection";

/// The score of `ZADD`. Its digits are replaced for each request, so that the member moves.
pub(crate) const SCORE: &[u8] = b"1000000";

/// A command for a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CollectionCommand {
    /// `HGET`.
    HashGet,
    /// `HSET`.
    HashSet,
    /// `LPUSH`.
    Push,
    /// `LPUSH` and `RPOP`, sent together; complete when both replies have arrived.
    PushAndPop,
    /// `SADD`.
    SetAdd,
    /// `ZADD`.
    SortedSetAdd,
}

/// The meaning of the workload's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Each key is a collection, and a request has [`SMALL_ELEMENTS_COUNT`] elements.
    NewKeys,
    /// Each key is a collection, and a request has one of these elements.
    Keys,
    /// Each key is an element of one collection. Only for a single server.
    OneKey,
}

impl CollectionCommand {
    /// The commands of one request, as words. They contain `key` as it is.
    pub(crate) fn words(self, target: Target, key: &[u8], value: &[u8]) -> Vec<Vec<Vec<u8>>> {
        let small = |number| format!("element:{number}").into_bytes();
        let (key, elements) = match target {
            Target::NewKeys => (key, (0..SMALL_ELEMENTS_COUNT).map(small).collect()),
            Target::Keys => (key, vec![small(SMALL_ELEMENTS_COUNT / 2)]),
            Target::OneKey => (LARGE_KEY, vec![key.to_vec()]),
        };
        let command = |name: &str, before: Option<&[u8]>, after: Option<&[u8]>| {
            let arguments =
                elements.iter().flat_map(|element| [before, Some(element), after]).flatten();
            [name.as_bytes(), key].into_iter().chain(arguments).map(<[u8]>::to_vec).collect()
        };
        match self {
            Self::HashGet => vec![command("HGET", None, None)],
            Self::HashSet => vec![command("HSET", None, Some(value))],
            Self::Push => vec![command("LPUSH", None, None)],
            Self::PushAndPop => {
                vec![command("LPUSH", None, None), vec![b"RPOP".to_vec(), key.to_vec()]]
            }
            Self::SetAdd => vec![command("SADD", None, None)],
            Self::SortedSetAdd => vec![command("ZADD", Some(SCORE), None)],
        }
    }
}
