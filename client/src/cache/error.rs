//! Error types of the cache.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use crate::Error;
use crate::codec::CodecError;

/// Any error of a loader.
pub type Reason = Box<dyn StdError + Send + Sync>;

/// Error of a load without a stale value to serve instead. Errors are not cached: the next call loads again.
/// All callers that waited for the same load get the same error.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The loader returned an error.
    #[error("the source failed: {0}")]
    Source(#[source] Arc<dyn StdError + Send + Sync>),
    /// The loader panicked, or another part of the load: a codec, a near level.
    #[error("the load panicked: {0}")]
    Panicked(Arc<str>),
    /// The loader exceeded its timeout and was aborted.
    #[error("the load was aborted after {0:?}")]
    TimedOut(Duration),
    /// The load was not started, to protect the source while the cluster level is unavailable: the source has
    /// failed several times in a row, or the maximum number of concurrent loads did not finish in time.
    #[error("the load was rejected to protect the source: {0}")]
    Rejected(&'static str),
}

impl LoadError {
    pub(crate) fn source(reason: impl Into<Reason>) -> Self {
        Self::Source(reason.into().into())
    }
}

/// Error of a write. The write may have been executed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// Error of the cluster level. It shows if the write was done, was not done, or has an unknown outcome.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The value could not be encoded. Nothing was written.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Other writers changed the key between each read and the write that followed. Nothing was written.
    #[error("not written: the key changed during each of {0} attempts")]
    Contended(u32),
}

/// Error of a write to a source and its caches.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError<E> {
    /// The source returned an error. Cached values are unchanged, unless [`super::DataSource::in_doubt`]
    /// reports that the write may have been executed: then all cached values of the key are removed.
    #[error("the source failed: {0}")]
    Source(#[source] E),
    /// The key could not be added to the Bloom filter of the cache, and no retry is possible: the cluster refuses it, the limit of
    /// pending invalidations is reached, or the cache has no cluster level. Nothing was written.
    #[error("not written, because the Bloom filter is unavailable: {0}")]
    Filter(#[source] Error),
    /// The source panicked; the write may have been executed. All cached values of the key are removed.
    #[error("the source panicked")]
    Panicked,
    /// The source was written, but the cluster did not confirm the removal of the old value. Other processes
    /// may serve the old value until the removal succeeds. It is retried in the background; see
    /// [`super::Cache::remove`].
    #[error("written, but other processes may still serve the old value: {0}")]
    StillCached(#[source] Error),
}

/// Invalid configuration of a cache.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// Neither a near level nor a cluster level.
    #[error("a cache needs a near level or a cluster level")]
    NoLevel,
    /// The prefix contains the separator, so that keys of another cache might get the same names.
    #[error("the prefix {0:?} contains the separator")]
    Prefix(String),
    /// A duration is zero but must not be, or a load lease is shorter than the timeout of the load.
    #[error("{0}")]
    Setting(&'static str),
}
