//! A program for release 0.1.4 with its additions to sources, sinks and queues. `scripts/released-programs` compiles it; it is not
//! meant to run.

use std::time::Duration;

use bytes::Bytes;
use scatterhoard_client::cache::{DataSource, SourceEntry};
use scatterhoard_client::codec::{Codec, CodecError, CodecId};
use scatterhoard_writes::pending::{CompleteChange, Factors, Identifier, OperationV2, PendingRow};
use scatterhoard_writes::{
    Batch, BatchCounts, BatchNumber, Change, Changes, Counter, Reason, Row, RowContent, SinkError,
    SqlOptions, SqlSink, SqlSource, TransactionalSink, Value, Worker, WorkerReport, WorkerToken,
    Writes,
};

fn any<T>() -> T {
    panic!("only the type matters")
}

/// Implements the required methods of each trait, and the new ones.
struct Own;

impl DataSource<u64, String> for Own {
    type Error = std::io::Error;

    async fn load(&self, key: &u64) -> Result<Option<String>, Self::Error> {
        self.load_entry(key).await.map(SourceEntry::into_value)
    }

    async fn load_entry(&self, _: &u64) -> Result<SourceEntry<String>, Self::Error> {
        Ok(SourceEntry::new(None).provisional(Duration::from_secs(1)))
    }

    async fn store(&self, _: &u64, _: &String) -> Result<(), Self::Error> {
        Ok(())
    }

    async fn remove(&self, _: &u64) -> Result<(), Self::Error> {
        Ok(())
    }
}

impl Codec<u8> for Own {
    fn id(&self) -> CodecId {
        any()
    }

    fn encode(&self, _: &u8, _: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(())
    }

    fn decode(&self, _: Bytes) -> Result<u8, CodecError> {
        Ok(0)
    }

    fn adds_fields(&self, _: &u8, _: &[u8]) -> bool {
        true
    }
}

impl TransactionalSink for Own {
    async fn fence(&self, _: &str, _: WorkerToken) -> Result<BatchNumber, SinkError> {
        any()
    }

    async fn last_written_batch(&self, _: &str, _: WorkerToken) -> Result<BatchNumber, SinkError> {
        any()
    }

    async fn write(&self, _: &str, _: &Batch) -> Result<BatchCounts, SinkError> {
        let mut counts = BatchCounts::default();
        counts.possibly_hidden_rows = 1_u64;
        Ok(counts)
    }

    async fn write_row(&self, _: Row<'static>, changes: Changes) -> Result<(), SinkError> {
        let _: usize = changes.complete().len();
        for CompleteChange { change, factors, initial, .. } in changes.complete() {
            let _: (&Change, &Factors) = (change, factors);
            let _: &[(Identifier<'static>, Value)] = initial;
        }
        Ok(())
    }
}

/// The enum is `non_exhaustive`, but its variants are not.
fn operations() {
    let operation = OperationV2::WithInitial {
        initial: Vec::<(Identifier<'_>, Value)>::new(),
        operation: Box::new(OperationV2::Update(Vec::<(Identifier<'_>, Value)>::new())),
    };
    let _: u8 = operation.cluster_version();
    let _: [bool; 2] = [operation.is_too_large(), operation.is_too_deep()];
}

async fn rows(writes: Writes, sink: SqlSink) -> Result<(), Reason> {
    let options = SqlOptions::new().schema("shop").time_zone("UTC");
    let options = options.sqlite_times().strict_keys().row_security_off();
    let sink: SqlSink = sink.with_options(options).await?;
    let post = |id: &i64| Row::new("posts", [("id", *id)]);
    let row = post(&1)?;
    writes.update(row.clone(), [("title", "new")]).await?;
    writes.add(Counter::new("posts", "likes").row("id", 1).or_insert([("likes", 0)]), 1).await?;
    let content: Option<RowContent> = sink.load_with_pending(&writes, &row).await?;
    let pending: PendingRow = writes.pending(&row).await?;
    let _: Option<RowContent> =
        pending.combine_with_defaults(content, any::<BatchNumber>(), &any::<RowContent>())?;
    let _: SqlSource<i64> = SqlSource::new(sink, post).whole_rows().partial();
    Ok(())
}

fn main() {
    operations();
    tokio::spawn(rows(any(), any()));
    let _: usize = any::<Worker>().failing_buckets();
    let _: u64 = any::<WorkerReport>().outdated_receipts;
}
