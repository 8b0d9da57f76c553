//! References to cached values: values are shared, never cloned.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::{CachedCopy, Validity};
use crate::level::MonotonicNanos;

/// Reference to a cached value, returned by a [near level](super::NearLevel).
///
/// If several threads read one value, contention on its shared reference count is most of the cost. A level
/// can avoid that with one [`Handle`] for each thread; other levels return the shared value, by
/// [`CachedRef::from`].
pub struct CachedRef<V>(Inner<V>);

enum Inner<V> {
    Copy(Arc<CachedCopy<V>>),
    Handle(Arc<Handle<V>>),
}

/// Separate reference count of a cached value, for one thread.
#[derive(Debug)]
pub struct Handle<V>(Arc<CachedCopy<V>>);

impl<V> Handle<V> {
    /// Creates a handle of this cached value.
    #[must_use]
    pub fn of(cached: Arc<CachedCopy<V>>) -> Self {
        Self(cached)
    }
}

impl<V> CachedRef<V> {
    /// The cached value itself, the same for all threads.
    #[must_use]
    pub fn copy(&self) -> &Arc<CachedCopy<V>> {
        match &self.0 {
            Inner::Copy(cached) => cached,
            Inner::Handle(handle) => &handle.0,
        }
    }
}

impl<V> From<Arc<CachedCopy<V>>> for CachedRef<V> {
    fn from(cached: Arc<CachedCopy<V>>) -> Self {
        Self(Inner::Copy(cached))
    }
}

impl<V> From<Arc<Handle<V>>> for CachedRef<V> {
    fn from(handle: Arc<Handle<V>>) -> Self {
        Self(Inner::Handle(handle))
    }
}

impl<V> Deref for CachedRef<V> {
    type Target = CachedCopy<V>;

    fn deref(&self) -> &CachedCopy<V> {
        self.copy()
    }
}

impl<V> Clone for CachedRef<V> {
    fn clone(&self) -> Self {
        match &self.0 {
            Inner::Copy(cached) => Self(Inner::Copy(Arc::clone(cached))),
            Inner::Handle(handle) => Self(Inner::Handle(Arc::clone(handle))),
        }
    }
}

impl<V: fmt::Debug> fmt::Debug for CachedRef<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CachedRef").field(&**self).finish()
    }
}

/// A value from a cache, shared with all its readers. A clone does not copy the value.
///
/// ```
/// use scatterhoard_client::level::Cached;
///
/// let name = Cached::from("Ada".to_owned());
/// assert_eq!(name.len(), 3);
/// assert_eq!(*name, "Ada");
/// ```
pub struct Cached<V>(CachedRef<V>);

impl<V> Cached<V> {
    /// The value of a cache entry; `None` if the entry is negative.
    #[must_use]
    pub fn of(cached: CachedRef<V>) -> Option<Self> {
        cached.value.is_some().then(|| Self(cached))
    }

    /// Returns the value itself, if no near level and no other reader has a reference to it.
    ///
    /// # Errors
    /// `self`, unchanged, if there are other references.
    pub fn into_inner(self) -> Result<V, Self> {
        match self.0.0 {
            Inner::Copy(cached) => match Arc::try_unwrap(cached) {
                Ok(cached) => {
                    Ok(cached.value.expect("the constructor checks that there is a value"))
                }
                Err(cached) => Err(Self(CachedRef::from(cached))),
            },
            Inner::Handle(handle) => Err(Self(CachedRef::from(handle))),
        }
    }
}

impl<V> From<V> for Cached<V> {
    fn from(value: V) -> Self {
        let never = MonotonicNanos::default();
        let cached = CachedCopy {
            value: Some(value),
            weight: 0,
            soft: never,
            valid: Validity::Until(never),
        };
        Self(CachedRef::from(Arc::new(cached)))
    }
}

impl<V> Deref for Cached<V> {
    type Target = V;

    fn deref(&self) -> &V {
        self.0.value.as_ref().expect("the constructor checks that there is a value")
    }
}

impl<V> AsRef<V> for Cached<V> {
    fn as_ref(&self) -> &V {
        self
    }
}

impl<V> Clone for Cached<V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<V: fmt::Debug> fmt::Debug for Cached<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        V::fmt(self, f)
    }
}

impl<V: fmt::Display> fmt::Display for Cached<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        V::fmt(self, f)
    }
}

impl<V: PartialEq> PartialEq for Cached<V> {
    fn eq(&self, other: &Self) -> bool {
        V::eq(self, other)
    }
}

impl<V: Eq> Eq for Cached<V> {}

#[cfg(feature = "serde")]
impl<V: serde::Serialize> serde::Serialize for Cached<V> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        V::serialize(self, serializer)
    }
}
