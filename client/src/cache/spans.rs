//! Tracing spans around loaders and requests. They have no values and no messages of errors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::broadcast;
use tracing::field::Empty;
use tracing::{Instrument as _, Span, info_span};

use super::Key;
use super::error::Reason;
use super::key::Prefix;
use crate::Error;
use crate::level::{
    ClusterLevel, Entry, Invalidation, LeaseToken, LookupMode, LookupOutcome, LookupResult,
    MonotonicNanos, SetCondition, Validator,
};

/// Longer keys are cut.
const KEY_BYTES_MAX: usize = 256;

/// Settings of the spans of one cache.
pub(crate) struct Spans {
    pub(crate) cache: String,
    pub(crate) prefix: Prefix,
    pub(crate) has_keys: bool,
}

/// The span of a call, in which its loader runs.
#[derive(Clone)]
pub(crate) struct CallSpan {
    parent: Span,
    spans: Option<Arc<Spans>>,
}

/// A cluster level with a span around each request.
pub(crate) struct TracedLevel {
    pub(crate) level: Arc<dyn ClusterLevel>,
    pub(crate) spans: Arc<Spans>,
}

/// Records the outcome when it is dropped, so also after a timeout or a panic.
struct Outcome {
    span: Span,
    error_type: Option<&'static str>,
}

impl CallSpan {
    pub(crate) fn current(spans: Option<&Arc<Spans>>) -> Self {
        Self { parent: Span::current(), spans: spans.cloned() }
    }

    /// For periodic loads: their spans would extend the trace of one call without end.
    pub(crate) fn for_refreshes(&self) -> Self {
        let parent = if self.spans.is_some() { Span::none() } else { self.parent.clone() };
        Self { parent, spans: self.spans.clone() }
    }

    /// Wraps a loader that is about to start.
    pub(crate) fn load<T: 'static, E: Into<Reason>>(
        &self,
        keys: &[impl Key],
        loader: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Reason>> {
        let loader = async move { loader.await.map_err(Into::into) };
        let Some(spans) = &self.spans else {
            return loader.instrument(self.parent.clone()).boxed();
        };
        let span = info_span!(
            parent: &self.parent,
            "scatterhoard.load",
            scatterhoard.cache = spans.cache,
            scatterhoard.keys_count = keys.len() as i64,
            scatterhoard.key = Empty,
            "error.type" = Empty,
            otel.status_code = Empty,
        );
        if let (true, [key, ..]) = (spans.has_keys, keys) {
            record_key(&span, &spans.prefix.name(key));
        }
        let error_type = std::any::type_name::<E>();
        let load =
            traced(span, loader.boxed(), move |result| result.is_err().then_some(error_type));
        // A filter may have disabled the new span.
        load.instrument(self.parent.clone()).boxed()
    }
}

fn record_key(span: &Span, key: &[u8]) {
    let key = String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_MAX)]);
    span.record("scatterhoard.key", &*key);
}

async fn traced<T>(
    span: Span,
    work: BoxFuture<'_, T>,
    error_type: impl FnOnce(&T) -> Option<&'static str>,
) -> T {
    let mut outcome = Outcome { span: span.clone(), error_type: Some("Aborted") };
    let output = work.instrument(span).await;
    outcome.error_type = error_type(&output);
    drop(outcome);
    output
}

impl Drop for Outcome {
    fn drop(&mut self) {
        if let Some(error_type) = self.error_type {
            self.span.record("error.type", error_type).record("otel.status_code", "ERROR");
        }
    }
}

fn error_type<T>(result: &Result<T, Error>) -> Option<&'static str> {
    Some(match result.as_ref().err()? {
        Error::NotDone(_) => "NotDone",
        Error::InDoubt(_) => "InDoubt",
        Error::Refused { .. } => "Refused",
        Error::WrongServer(_) => "WrongServer",
        Error::BadReply(_) => "BadReply",
        Error::InvalidConfig(_) => "InvalidConfig",
    })
}

/// Records if all keys have an entry, or returns the type of the first error.
fn end_lookups(span: &Span, results: &[Result<LookupResult, Error>]) -> Option<&'static str> {
    let error_type = results.iter().find_map(error_type);
    if error_type.is_none() {
        let is_hit = |it: &LookupResult| {
            matches!(it.found, LookupOutcome::Value(_) | LookupOutcome::Negative { .. })
        };
        span.record("cache.hit", results.iter().flatten().all(is_hit));
    }
    error_type
}

impl TracedLevel {
    fn span(&self, operation: &'static str, names: &[&[u8]]) -> Span {
        let span = info_span!(
            "scatterhoard.request",
            otel.kind = "client",
            db.system.name = "redis",
            db.operation.name = operation,
            scatterhoard.cache = self.spans.cache,
            scatterhoard.keys_count = names.len() as i64,
            scatterhoard.key = Empty,
            cache.hit = Empty,
            "error.type" = Empty,
            otel.status_code = Empty,
        );
        if let (true, [name, ..]) = (self.spans.has_keys, names) {
            record_key(&span, name);
        }
        span
    }
}

impl ClusterLevel for TracedLevel {
    fn lookup<'a>(
        &'a self,
        key: &'a [u8],
        mode: LookupMode,
    ) -> BoxFuture<'a, Result<LookupResult, Error>> {
        let span = self.span("HOARD.GET", &[key]);
        let lookup = self.level.lookup(key, mode);
        traced(span.clone(), lookup, move |it| end_lookups(&span, std::slice::from_ref(it))).boxed()
    }

    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        mode: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
        let span = self.span("HOARD.GET", &Vec::from_iter(keys.iter().map(|key| &**key)));
        let lookups = self.level.lookup_many(keys, mode);
        traced(span.clone(), lookups, move |it| end_lookups(&span, it)).boxed()
    }

    fn wait<'a>(&'a self, key: &'a [u8], at_most: Duration) -> BoxFuture<'a, Result<(), Error>> {
        traced(self.span("HOARD.WAIT", &[key]), self.level.wait(key, at_most), error_type).boxed()
    }

    fn fill<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
        entry: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let span = self.span("HOARD.FILL", &[key]);
        traced(span, self.level.fill(key, token, entry), error_type).boxed()
    }

    fn release<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let span = self.span("HOARD.RELEASE", &[key]);
        traced(span, self.level.release(key, token), error_type).boxed()
    }

    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        condition: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let span = self.span("HOARD.SET", &[key]);
        traced(span, self.level.set(key, entry, condition), error_type).boxed()
    }

    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        let span = self.span("HOARD.SET", &Vec::from_iter(entries.iter().map(|(key, _)| &**key)));
        traced(span, self.level.set_many(entries), |it| it.iter().find_map(error_type)).boxed()
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        traced(self.span("DEL", &[key]), self.level.remove(key), error_type).boxed()
    }

    fn invalidate_tags<'a>(&'a self, tags: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>> {
        let span = self.span("HOARD.INVALIDATE", &[]);
        traced(span, self.level.invalidate_tags(tags), error_type).boxed()
    }

    fn invalidate_prefix<'a>(&'a self, prefix: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        let span = self.span("HOARD.INVALIDATE", &[]);
        traced(span, self.level.invalidate_prefix(prefix), error_type).boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.level.may_serve(validator, now)
    }

    fn record_hit(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        self.level.record_hit(validator, write_key);
    }

    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.level.is_dead(validator, now)
    }

    fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.level.changes()
    }
}
