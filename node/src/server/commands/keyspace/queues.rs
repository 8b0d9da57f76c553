//! `HOARD.QUEUES`: statistics of the queues of pending writes to databases.

use bytes::Bytes;
use futures_util::future::try_join_all;
use scatterhoard_pending::Statistics;
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Database;
use scatterhoard_store::UnixMillis;

use super::{KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest};
use crate::origin::Origin;
use crate::partition::queues::{QueueStatistics, add};

impl KeyspaceClient {
    /// All queues, or the buckets of one. On the any-key port, those of all databases are added up, as in the metrics.
    pub(super) async fn queues(
        &self,
        queue: Option<&[u8]>,
    ) -> Result<QueueStatistics, KeyspaceError> {
        let request = KeyspaceRequest::Queues { queue: queue.map(Bytes::copy_from_slice) };
        let mut all = QueueStatistics::new();
        let map = self.core.shared.cluster_map.newest().filter(|_| self.origin == Origin::AnyKey);
        let has_queues =
            |&it: &Database| it.is_sharded() || map.as_ref().is_some_and(|map| map.is_open(it));
        let databases = (0..).map_while(Database::new).filter(has_queues);
        let clients: Vec<_> = databases.map(|database| Self { database, ..self.clone() }).collect();
        let replies = try_join_all(clients.iter().map(|it| it.replies_to(request.clone()))).await?;
        for (_, reply) in replies.into_iter().flatten() {
            let KeyspaceReply::Queues(queues) = reply else { return Err(KeyspaceError::NotDone) };
            queues.into_iter().for_each(|(name, part)| add(&mut all, name, part));
        }
        Ok(all)
    }
}

/// Writes a map of names to fields. Times are ages in milliseconds.
pub(super) fn put_queues(reply: &mut Encoder<'_>, queues: &QueueStatistics, now: UnixMillis) {
    reply.map(queues.len());
    for (name, statistics) in queues {
        reply.bulk(name.as_bytes());
        put_statistics(reply, statistics, now);
    }
}

fn put_statistics(reply: &mut Encoder<'_>, statistics: &Statistics, now: UnixMillis) {
    let age = |time_ms: u64| now.millis().saturating_sub(time_ms);
    let error = statistics.last_error.as_ref();
    let fields = [
        ("rows", Some(statistics.rows_count)),
        ("operations", Some(statistics.operations_count)),
        ("bytes", Some(statistics.bytes)),
        ("oldest-age-ms", statistics.oldest_ms.map(age)),
        ("dead-letters", Some(statistics.dead_letters_count)),
        ("last-error-age-ms", error.map(|&(_, time_ms)| age(time_ms))),
    ];
    reply.map(fields.len() + 1);
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        match value {
            Some(value) => reply.unsigned(value),
            None => reply.null(),
        }
    }
    reply.bulk(b"last-error");
    reply.bulk_or_null(error.map(|(text, _)| text));
}
