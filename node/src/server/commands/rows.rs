//! `HOARD.ROW` and `HOARD.WRITTEN`. They name no key, so both ports read the buckets at their leaders.

pub(crate) mod key_forms;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_command::QueueCommand;
use scatterhoard_pending::{Answer, BucketNumber, CombineError, Query};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyLimits, Value};
use scatterhoard_ring::Feature;
use tokio::time::{sleep, timeout};

use super::ConnectionState;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, ReplyKind};
use crate::server::context::ServerContext;
use crate::server::dispatch;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::request::RequestContext;

/// Pauses between two queries of a bucket. A query examines all its rows, so long waits ask less often.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Reads buckets for one command.
pub(crate) struct BucketReader {
    core: Arc<ServerContext>,
    context: RequestContext,
    last_error: Mutex<Option<BucketError>>,
}

/// The error of a request to a bucket, or the one that a worker has recorded there.
struct BucketError {
    kind: ErrorKind,
    /// Only for replies. The text of a request's error begins with its code.
    text: String,
}

/// A bucket, and the time of its newest row at the start of the wait.
struct Awaited {
    bucket: String,
    newest_ms: u64,
}

impl ConnectionState {
    pub(super) async fn serve_queue(&mut self, command: QueueCommand<'_>, out: &mut Vec<u8>) {
        let start = out.len();
        let reader = BucketReader::new(&self.core, self.context());
        reader.serve(command, &mut Encoder::new(out, self.protocol)).await;
        self.count_error_reply(&out[start..]);
    }
}

impl BucketReader {
    pub(crate) fn new(core: &Arc<ServerContext>, client: RequestContext) -> Self {
        let context =
            RequestContext { origin: Origin::AnyKey, protocol: Protocol::Resp2, ..client };
        Self { core: Arc::clone(core), context, last_error: Mutex::default() }
    }

    /// Writes nothing if it is cancelled.
    pub(crate) async fn serve(&self, command: QueueCommand<'_>, reply: &mut Encoder<'_>) {
        match command {
            _ if !self.core.shared.allows(Feature::RowWrites) => {
                put_error_reply(reply, &ErrorReply::NeedsUpgrade(Feature::RowWrites));
            }
            QueueCommand::Bucket(bucket) => reply.bulk(bucket.to_string().as_bytes()),
            QueueCommand::Row { bucket, row, written, selected } => {
                let Some(Answer::Row(pending)) =
                    self.query(&bucket.to_string(), Query::Row(row)).await
                else {
                    return self.put_failed_read(reply);
                };
                match selected.combine(&pending, written) {
                    Ok(json) => reply.bulk(json.as_bytes()),
                    Err(CombineError::Outdated) => {
                        reply.error(
                            "OUTDATED",
                            "a later batch is written; select the row and its receipt again",
                        );
                    }
                    Err(CombineError::Apply(error)) => {
                        reply
                            .error("ERR", format_args!("cannot apply the pending writes: {error}"));
                    }
                }
            }
            QueueCommand::Wait { queue, timeout_ms: 0 } => reply.unsigned(self.wait(queue).await),
            QueueCommand::Wait { queue, timeout_ms } => {
                match timeout(Duration::from_millis(timeout_ms), self.wait(queue)).await {
                    Ok(dead_letters_count) => reply.unsigned(dead_letters_count),
                    Err(_) => self.put_timeout(reply),
                }
            }
        }
    }

    pub(crate) fn put_timeout(&self, reply: &mut Encoder<'_>) {
        let error = self.last_error.lock().take().map(|it| it.text.replace(char::is_control, " "));
        let error =
            error.as_deref().unwrap_or("none (is a worker running for this queue and database?)");
        reply.error("TIMEOUT", format_args!("the queue is not written yet; last error: {error}"));
    }

    fn put_failed_read(&self, reply: &mut Encoder<'_>) {
        match self.last_error.lock().as_ref().and_then(|it| it.text.split_once(' ')) {
            Some((code, text)) => reply.error(code, text),
            None => reply.error("ERR", "this node cannot decode the pending writes"),
        }
    }

    /// Returns the number of dead letters, once all earlier operations are written.
    async fn wait(&self, queue: &str) -> u64 {
        let buckets = BucketNumber::all().map(|it| format!("{queue}:{}", it.number()));
        let mut open = join_all(buckets.map(|bucket| self.begin_wait(bucket))).await;
        let mut dead_letters_count = 0;
        let mut pause = PAUSE_MIN;
        loop {
            let counts = join_all(open.iter().map(|it| self.letters_if_written(it))).await;
            dead_letters_count += counts.iter().flatten().sum::<u64>();
            let mut counts = counts.into_iter();
            open.retain(|_| counts.next() == Some(None));
            // Only one bucket is polled, so that many clients can wait for a database that is down.
            let Some(polled) = open.pop() else { return dead_letters_count };
            dead_letters_count += loop {
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
                if let Some(count) = self.letters_if_written(&polled).await {
                    break count;
                }
            };
        }
    }

    async fn begin_wait(&self, bucket: String) -> Awaited {
        loop {
            if let Some(Value::Integer(newest_ms)) = self.read(&bucket, b"NEWEST").await {
                return Awaited { bucket, newest_ms: newest_ms.cast_unsigned() };
            }
            sleep(PAUSE_MAX).await;
        }
    }

    async fn letters_if_written(&self, awaited: &Awaited) -> Option<u64> {
        let Answer::Statistics(statistics) = self.query(&awaited.bucket, Query::Statistics).await?
        else {
            return None;
        };
        let Some(oldest_ms) = statistics.oldest_ms.filter(|&it| it <= awaited.newest_ms) else {
            return Some(statistics.dead_letters_count);
        };
        // An older error did not concern these operations.
        if let Some((text, _)) = statistics.last_error.filter(|it| it.1 >= oldest_ms) {
            *self.last_error.lock() = Some(BucketError { kind: ErrorKind::Other, text });
        }
        None
    }

    async fn query(&self, bucket: &str, query: Query<'_>) -> Option<Answer> {
        let mut encoded = Vec::new();
        query.encode(&mut encoded);
        let Value::Bulk(answer) = self.read(bucket, &encoded).await? else { return None };
        Answer::decode(&answer).ok()
    }

    async fn read(&self, bucket: &str, query: &[u8]) -> Option<Value> {
        self.call(b"HOARD.PENDING.READ", bucket, query).await
    }

    async fn call(&self, command: &[u8], bucket: &str, argument: &[u8]) -> Option<Value> {
        let words = [command, bucket.as_bytes(), argument];
        let mut reply = Vec::new();
        let kind =
            dispatch::call(&self.core, self.context.clone(), Args::from(&words), &mut reply).await;
        match (kind, Value::decode(&reply, ReplyLimits::DEFAULT).ok()??.0) {
            (ReplyKind::Error(kind), Value::Error(text)) => {
                *self.last_error.lock() = Some(BucketError { kind, text });
                None
            }
            (_, value) => Some(value),
        }
    }
}
