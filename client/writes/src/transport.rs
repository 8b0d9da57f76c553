//! Requests to the buckets of a queue.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_client::{Cluster, Command, Error, Value};

/// Sends encoded requests to buckets. [`Cluster`] is the usual implementation; tests can run a
/// [`Bucket`](scatterhoard_pending::Bucket) in the same process.
pub trait Transport: Send + Sync + 'static {
    /// Applies a [`Request`](scatterhoard_pending::Request) to the bucket with this name, `<queue>:<number>`, and returns
    /// the encoded reply.
    ///
    /// # Errors
    /// See [`Error`]: it shows if the request was applied.
    fn request<'a>(
        &'a self,
        bucket: &'a str,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>>;

    /// Answers a [`Query`](scatterhoard_pending::Query). The answer includes all requests that had a reply before.
    ///
    /// # Errors
    /// See [`Error`].
    fn query<'a>(&'a self, bucket: &'a str, query: &'a [u8])
    -> BoxFuture<'a, Result<Bytes, Error>>;

    /// Returns the time of the bucket's partition in Unix milliseconds: no accepted operation has a later one. Without it,
    /// [`Writes::wait_until_written`](crate::Writes::wait_until_written) waits until the bucket is empty.
    fn time_ms<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Option<u64>> {
        let _ = bucket;
        std::future::ready(None).boxed()
    }

    /// Returns true if retries are in vain: see [`Cluster::is_in_outage`]. Default: false.
    fn is_in_outage(&self) -> bool {
        false
    }
}

/// Returns true if the node must not log the request yet (`UPGRADE`), or cannot decode it (`ERR`).
pub(crate) fn needs_upgrade(error: &Error) -> bool {
    matches!(error, Error::Refused { code, .. } if code == "UPGRADE" || code == "ERR")
}

/// In a script, `TIME` is the time of the partition. Otherwise it is the clock of a node, which may be behind.
const TIME_SCRIPT: &str =
    "local time = redis.call('TIME') return time[1] * 1000 + math.floor(time[2] / 1000)";

impl Transport for Cluster {
    fn request<'a>(
        &'a self,
        bucket: &'a str,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        run(self, Command::write("HOARD.PENDING").key(bucket).arg(request)).boxed()
    }

    fn query<'a>(
        &'a self,
        bucket: &'a str,
        query: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        run(self, Command::read("HOARD.PENDING.READ").key(bucket).arg(query)).boxed()
    }

    fn time_ms<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Option<u64>> {
        let time = self.run(Command::read("EVAL_RO").arg(TIME_SCRIPT).arg("1").key(bucket));
        time.map(|time| u64::try_from(time.ok()?.into_integer().ok()?).ok()).boxed()
    }

    fn is_in_outage(&self) -> bool {
        Self::is_in_outage(self)
    }
}

async fn run(cluster: &Cluster, command: Command) -> Result<Bytes, Error> {
    cluster
        .failing_fast()
        .run(command)
        .await?
        .into_bytes()?
        .ok_or_else(|| Value::Nil.unexpected("bytes"))
}
