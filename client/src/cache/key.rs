//! Cache keys, and their encoding as names in a store.
//!
//! A name is `prefix`, a separator, and the key: `user:42`. **Different keys of one type never have the same
//! name**: numbers are written in decimal, text as it is, and the parts of a tuple are separated by `:`. A
//! `:` or a `\` inside a part is escaped with `\`. Two caches with different prefixes and the same separator
//! have no name in common, because a prefix must not contain the separator.

use std::borrow::Cow;
use std::fmt::Display;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use crate::level::near::Borrowed;

/// Separator between the parts of a key.
const SEPARATOR: u8 = b':';

/// Escapes the next byte.
const ESCAPE: u8 = b'\\';

/// A key of a [`crate::Cache`]: numbers, text, bytes, tuples of them, types with a unique `Display` form
/// ([`Displayed`]), and your own types.
///
/// ```
/// use scatterhoard_client::cache::Key;
///
/// #[derive(Clone, PartialEq, Eq, Hash)]
/// struct Seat {
///     row: u16,
///     letter: char,
/// }
///
/// impl Key for Seat {
///     fn write(&self, name: &mut Vec<u8>) {
///         (self.row, self.letter).write(name);
///     }
/// }
///
/// assert_eq!(Seat { row: 12, letter: 'C' }.name(), "12:C");
/// assert_eq!(("a:b", 7).name(), "a\\:b:7");
/// ```
pub trait Key: Clone + Eq + Hash + Send + Sync + 'static {
    /// Appends the key. Different keys must append different bytes; equal keys must append the same bytes.
    fn write(&self, name: &mut Vec<u8>);

    /// Appends the key as a part of a larger one.
    fn write_part(&self, name: &mut Vec<u8>) {
        let begin = name.len();
        self.write(name);
        if name[begin..].iter().any(|&byte| is_special(byte)) {
            let plain = name.split_off(begin);
            for byte in plain {
                if is_special(byte) {
                    name.push(ESCAPE);
                }
                name.push(byte);
            }
        }
    }

    /// The encoded key without a prefix.
    fn name(&self) -> Bytes {
        let mut name = Vec::new();
        self.write(&mut name);
        name.into()
    }
}

/// Lookup of a key by a borrowed form `Q`: every key by itself, `String` by `str`, `Vec<u8>` by `[u8]`. So
/// `cache.get("ada")` allocates no `String` if the near level has the value.
///
/// You need to implement it only for borrowed forms of your own key types.
///
/// ```
/// use std::hash::{Hash, Hasher};
/// use scatterhoard_client::Cache;
/// use scatterhoard_client::cache::{Key, LookupBy};
///
/// #[derive(Clone, PartialEq, Eq, Hash)]
/// struct Name(String);
///
/// impl Key for Name {
///     fn write(&self, name: &mut Vec<u8>) {
///         self.0.write(name);
///     }
/// }
///
/// impl LookupBy<str> for Name {
///     fn to_key(query: &str) -> Self {
///         Self(query.to_owned())
///     }
///
///     fn matches(&self, query: &str) -> bool {
///         self.0 == query
///     }
///
///     fn hash_query(query: &str, mut state: &mut dyn Hasher) {
///         query.hash(&mut state);
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let ages = Cache::<Name, u8>::builder("age").near_bytes(1 << 20).build()?;
/// ages.set("ada", 36).await?;
/// assert_eq!(ages.get("ada").await?.as_deref(), Some(&36));
/// # Ok(())
/// # }
/// ```
pub trait LookupBy<Q: ?Sized>: Key {
    /// Creates the key for a query.
    fn to_key(query: &Q) -> Self;

    /// Returns true if this is the key for the query.
    fn matches(&self, query: &Q) -> bool;

    /// Hashes a query exactly as its key is hashed.
    fn hash_query(query: &Q, state: &mut dyn Hasher);

    /// Appends the key for a query, as [`Key::write`] does. The default creates the key, which a hit in the near level
    /// then does about once per second.
    fn write_query(query: &Q, name: &mut Vec<u8>) {
        key_for::<Self, Q>(query).write(name);
    }

    /// Returns the query itself if it is already a key.
    fn as_key(query: &Q) -> Option<&Self> {
        let _ = query;
        None
    }
}

impl<K: Key> LookupBy<K> for K {
    fn to_key(query: &K) -> K {
        query.clone()
    }

    fn matches(&self, query: &K) -> bool {
        self == query
    }

    fn hash_query(query: &K, mut state: &mut dyn Hasher) {
        query.hash(&mut state);
    }

    fn as_key(query: &K) -> Option<&K> {
        Some(query)
    }
}

macro_rules! borrowed_keys {
    ($($key:ty: $query:ty),*) => {
        $(impl LookupBy<$query> for $key {
            fn to_key(query: &$query) -> Self {
                query.to_owned().into()
            }

            fn matches(&self, query: &$query) -> bool {
                **self == *query
            }

            fn hash_query(query: &$query, mut state: &mut dyn Hasher) {
                query.hash(&mut state);
            }

            fn write_query(query: &$query, name: &mut Vec<u8>) {
                name.extend_from_slice(query.as_ref());
            }
        })*
    };
}

borrowed_keys!(String: str, Box<str>: str, Arc<str>: str, Vec<u8>: [u8], Bytes: [u8]);

/// Returns the key for a query. Allocates only if the query is not a key itself.
pub(crate) fn key_for<K: LookupBy<Q>, Q: ?Sized>(query: &Q) -> Cow<'_, K> {
    K::as_key(query).map_or_else(|| Cow::Owned(K::to_key(query)), Cow::Borrowed)
}

/// A query for near levels.
pub(crate) struct Query<'a, Q: ?Sized>(pub(crate) &'a Q);

impl<K: LookupBy<Q>, Q: ?Sized> Borrowed<K> for Query<'_, Q> {
    fn hash_key(&self, state: &mut dyn Hasher) {
        K::hash_query(self.0, state);
    }

    fn equals(&self, key: &K) -> bool {
        key.matches(self.0)
    }

    fn to_key(&self) -> K {
        K::to_key(self.0)
    }
}

fn is_special(byte: u8) -> bool {
    byte == SEPARATOR || byte == ESCAPE
}

macro_rules! display_keys {
    ($($type:ty),*) => {
        $(impl Key for $type {
            fn write(&self, name: &mut Vec<u8>) {
                write_display(self, name);
            }
        })*
    };
}

macro_rules! byte_keys {
    ($($type:ty),*) => {
        $(impl Key for $type {
            fn write(&self, name: &mut Vec<u8>) {
                name.extend_from_slice(<Self as AsRef<[u8]>>::as_ref(self));
            }
        })*
    };
}

macro_rules! str_keys {
    ($($type:ty),*) => {
        $(impl Key for $type {
            fn write(&self, name: &mut Vec<u8>) {
                name.extend_from_slice(self.as_bytes());
            }
        })*
    };
}

macro_rules! tuple_keys {
    ($($first:ident $($other:ident)*),*) => {
        $(impl<$first: Key, $($other: Key),*> Key for ($first, $($other),*) {
            #[expect(non_snake_case, reason = "each variable is named after its type parameter")]
            fn write(&self, name: &mut Vec<u8>) {
                let ($first, $($other),*) = self;
                $first.write_part(name);
                $(name.push(SEPARATOR); $other.write_part(name);)*
            }
        })*
    };
}

display_keys!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, bool, char);
byte_keys!(String, Bytes, Vec<u8>);
str_keys!(&'static str, Box<str>, Arc<str>);
tuple_keys!(A B, A B C, A B C D, A B C D E, A B C D E F);

fn write_display(value: &impl Display, name: &mut Vec<u8>) {
    use std::io::Write as _;
    write!(name, "{value}").expect("a Vec accepts all writes");
}

/// A key that is encoded with its `Display` form. For identifiers such as UUIDs, whose `Display` form is
/// unique.
///
/// ```
/// use std::net::Ipv4Addr;
/// use scatterhoard_client::cache::{Key, Displayed};
///
/// assert_eq!(Displayed(Ipv4Addr::LOCALHOST).name(), "127.0.0.1");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Displayed<T>(pub T);

impl<T: Display + Clone + Eq + Hash + Send + Sync + 'static> Key for Displayed<T> {
    fn write(&self, name: &mut Vec<u8>) {
        write_display(&self.0, name);
    }
}

impl<T: PartialEq> PartialEq for Displayed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T: Eq> Eq for Displayed<T> {}

impl<T: Hash> Hash for Displayed<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl<T> Deref for Displayed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> From<T> for Displayed<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

/// Common prefix of all names of one cache.
#[derive(Clone, Debug)]
pub(crate) struct Prefix(Vec<u8>);

impl Prefix {
    /// `None` if the prefix contains the separator: another cache could then have the same names.
    pub(crate) fn parse(prefix: &str, separator: char) -> Option<Self> {
        let valid = !prefix.contains(separator);
        valid.then(|| Self(format!("{prefix}{separator}").into_bytes()))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn name(&self, key: &impl Key) -> Bytes {
        let mut name = Vec::with_capacity(self.0.len() + 20);
        name.extend_from_slice(&self.0);
        key.write(&mut name);
        name.into()
    }

    /// Appends the name of the key for a query.
    pub(crate) fn write_name<K: LookupBy<Q>, Q: ?Sized>(&self, query: &Q, name: &mut Vec<u8>) {
        name.extend_from_slice(&self.0);
        K::write_query(query, name);
    }

    /// Removes the prefix from a name; `None` if the name belongs to another cache.
    pub(crate) fn strip(&self, name: &Bytes) -> Option<Bytes> {
        name.starts_with(&self.0).then(|| name.slice(self.0.len()..))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Short text with characters that need escaping.
    fn text() -> impl Strategy<Value = String> {
        proptest::collection::vec(prop_oneof![Just(':'), Just('\\'), Just('a'), Just('1')], 0..5)
            .prop_map(|chars| chars.into_iter().collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]
        #[test]
        fn different_keys_have_different_names(
            one in (text(), (text(), text())),
            other in (text(), (text(), text())),
        ) {
            prop_assert_eq!(one == other, one.name() == other.name());
        }
    }

    #[test]
    fn names_are_readable() {
        let prefix = Prefix::parse("user", ':').expect("a prefix");
        assert_eq!(prefix.name(&42_u64), "user:42");
        assert_eq!(prefix.name(&"a:b"), "user:a:b");
        assert_eq!(prefix.name(&(-1, "de", 'x')), "user:-1:de:x");
        assert_eq!(prefix.strip(&"user:42".into()), Some("42".into()));
        assert_eq!(prefix.strip(&"users:42".into()), None);
    }

    #[test]
    fn a_prefix_with_the_separator_is_invalid() {
        assert!(Prefix::parse("a:b", ':').is_none());
        assert!(Prefix::parse("a:b", '/').is_some());
    }
}
