//! Batched writes to a database: producers add rows to a buffer in memory, and a task writes them in batches.
//!
//! With the feature `cluster`, `Writes` sends operations on rows to a cluster, which merges them, and a `Worker` writes them
//! exactly once. With `postgres`, `mysql` or `sqlite`, workers can use these databases (`SqlSink`); `mysql` includes MariaDB.
//! `cache` adds `SqlSource`, a table behind a cache. `tls` encrypts the connections to the database.
//!
//! The rest of this page is about [`BatchSink`], which needs no feature.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use scatterhoard_writes::{BatchSink, Batching, FallbackFiles};
//! use tokio::time::Instant;
//!
//! /// Represents an `INSERT` with many rows.
//! async fn insert(rows: Arc<[u64]>) -> Result<(), std::io::Error> {
//!     println!("{} rows", rows.len());
//!     Ok(())
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let prefix = directory.path().join("events");
//! let sink = BatchSink::builder(Batching::default(), |rows| async move { insert(rows).await })
//!     .fallback_file(FallbackFiles::new(prefix))
//!     .build();
//! sink.push(17)?; // does not wait
//! sink.push_all([18, 19])?;
//!
//! // Before the process ends:
//! let report = sink.shutdown(Instant::now() + Duration::from_secs(10)).await;
//! assert_eq!(report.delivered, 3);
//! # Ok(())
//! # }
//! ```
//!
//! The guide is `docs/library/writes.md` in the repository.
//!
//! # Failures
//!
//! A batch goes through these steps until one succeeds. A panic is treated as an error, unless the application is
//! compiled with `panic = "abort"`.
//!
//! 1. The sink, with [retries](Retry).
//! 2. [`on_failed`](BatchSinkBuilder::on_failed), if it is set.
//! 3. The [fallback file](BatchSinkBuilder::fallback_file), if it is set. It can be [replayed](replay()) later.
//! 4. The rows stay in memory, and after a pause ([`Retry::delay_max`]) all steps are tried again. When the
//!    buffer is full, `push` returns [`PushError::Full`] with the row, and
//!    [`push_wait`](BatchSink::push_wait) waits.
//!
//! # Guarantees
//!
//! - Each accepted row is written at least once, except in the cases below. It is written more than once only
//!   if the sink fails, or is cancelled by a shutdown, after it had an effect. To avoid this, write a batch in
//!   one transaction, and reject rows whose key exists.
//! - The sink gets the rows in the order in which they were added, except those that went to another step.
//! - **The rows in memory are lost if the process is killed or aborts, or the machine fails.** This is at most
//!   one buffer.
//! - Rows that are in memory at the deadline of [`shutdown`](BatchSink::shutdown), when the runtime is shut
//!   down, or 30 s after the last handle was dropped, are written to the fallback file. Without one, or if it
//!   cannot be written, they are lost, which is logged and counted.
//!
//! # Metrics
//!
//! Exported every 5 s through the installed recorder of the `metrics` crate (0.24 or 0.25). The label `sink` is the
//! [name](BatchSinkBuilder::name).
//!
//! | name | labels | content |
//! |---|---|---|
//! | `scatterhoard_writes_rows_total` | `sink`, `outcome`: `delivered`, `handed_over`, `written_to_file`, `rejected`, `lost` | rows, see [`Report`] |
//! | `scatterhoard_writes_enqueued_total` | `sink` | accepted rows |
//! | `scatterhoard_writes_flushes_total`, `scatterhoard_writes_flush_duration_seconds` | `sink` | calls of the sink, and a histogram of their durations |
//! | `scatterhoard_writes_failures_total` | `sink`, `step`: `flush`, `on_failed`, `fallback_file` | failed calls |
//! | `scatterhoard_writes_stalled` | `sink` | 1 while all steps fail, for example because the disk is full; else 0 |
//! | `scatterhoard_writes_buffer_count`, `scatterhoard_writes_buffer_bytes` | `sink` | rows in memory |
//!
//! Logs never contain rows, but the errors of your functions: do not add values to them.

mod batch_sink;
mod blocking;
mod buffer;
mod builder;
mod directories;
mod error;
mod fallback;
mod flusher;
#[cfg(feature = "cluster")]
pub mod pending;
#[cfg(feature = "cluster")]
mod placeholders;
mod replay;
mod retry;
mod sink;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#[cfg_attr(
    not(all(feature = "cache", feature = "mysql", feature = "postgres", feature = "sqlite")),
    allow(dead_code, reason = "each feature uses a part of the shared code")
)]
mod sql;
mod stats;
#[cfg(feature = "cluster")]
mod transactional;
#[cfg(feature = "cluster")]
mod transport;
#[cfg(feature = "cluster")]
mod warnings;
#[cfg(feature = "cluster")]
mod worker;
#[cfg(feature = "cluster")]
mod writes;

pub use batch_sink::BatchSink;
pub use buffer::Batching;
pub use builder::BatchSinkBuilder;
pub use error::{Closed, PushError, Reason};
pub use fallback::{FallbackFiles, FallbackWriter, LineFormat};
pub use replay::{
    PositionFiles, Replay, ReplayError, ReplayEvent, ReplayFile, ReplayReport, ReplaySink, replay,
};
pub use retry::Retry;
pub use sink::Sink;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use sql::{JsonRow, MIGRATIONS_TABLE, SqlOptions, SqlSink, SqlTable};
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#[doc(hidden)]
pub use sql::{PlainKind, PlainSql};
#[cfg(all(
    feature = "cache",
    any(feature = "mysql", feature = "postgres", feature = "sqlite")
))]
pub use sql::{SqlSource, SqlSourceError};
pub use stats::Report;

#[cfg(feature = "cluster")]
pub use scatterhoard_pending::{
    Batch, BatchNumber, BatchRow, Change, Changes, ColumnChange, InvalidRow, Json, Row, RowContent,
    Value, WorkerToken,
};
#[cfg(feature = "cluster")]
pub use transactional::{BatchCounts, RejectedRow, SinkError, TransactionalSink};
#[cfg(feature = "cluster")]
pub use transport::Transport;
#[cfg(feature = "cluster")]
pub use worker::{FlushError, Worker, WorkerBuilder, WorkerConfig, WorkerReport};
#[cfg(feature = "cluster")]
pub use writes::{
    Clear, Column, Counter, Field, List, Map, OnConflict, Statement, WaitError, WriteError, Writes,
    WritesBuilder, WritesConfig, kind,
};

/// The examples of the guide, compiled as doctests.
#[cfg(all(doctest, feature = "cache", feature = "sqlite"))]
#[doc = include_str!("../../../docs/library/writes.md")]
mod guide {}
