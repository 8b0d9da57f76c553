//! The types inside a [`Batch`] and a [`Row`], for implementations of [`TransactionalSink`](crate::TransactionalSink).
//!
//! The most common ones are also at the root of the crate. [`Statement`] is not: the type with that name there creates
//! these.

pub use scatterhoard_pending::{
    ApplyError, Batch, BatchNumber, BatchRow, BucketNumber, Change, Changes, ColumnChange,
    ColumnOperation, Columns, CombineError, CompleteChange, Factors, Identifier, InvalidIdentifier,
    InvalidJson, InvalidRow, Json, ListChange, MapChange, MergeError, Operation, OperationV2,
    PendingRow, Row, RowContent, Statement, Value, WorkerToken,
};
