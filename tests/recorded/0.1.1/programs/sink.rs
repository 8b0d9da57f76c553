//! A program for release 0.1.1 with its own sink. Its literals are complete, and its matches have no wildcard.
//! `scripts/released-programs` compiles it, also with `scatterhoard_writes::pending` for the crate that 0.1.1 needs.

use std::error::Error;
use std::sync::Arc;

use scatterhoard_pending::{
    ApplyError, Batch, BatchRow, BucketNumber, Change, Changes, ColumnChange, ColumnOperation,
    Columns, CombineError, Factors, Identifier, InvalidIdentifier, InvalidJson, ListChange,
    MapChange, MergeError, Operation, OperationV2, PendingRow, Statement, WorkerToken,
};
use scatterhoard_writes::{
    BatchCounts, BatchNumber, InvalidRow, Json, RejectedRow, Row, RowContent, SinkError,
    TransactionalSink, Value, Worker, WorkerBuilder, Writes,
};

/// Prints the changes.
struct Printer;

impl TransactionalSink for Printer {
    async fn fence(
        &self,
        _: &str,
        WorkerToken(token): WorkerToken,
    ) -> Result<BatchNumber, SinkError> {
        if token == 0_u64 { Err(SinkError::Fenced) } else { Ok(BatchNumber(0_u64)) }
    }

    async fn write(&self, _: &str, batch: &Batch) -> Result<BatchCounts, SinkError> {
        let mut counts = BatchCounts::default();
        for it in batch.rows.iter() {
            self.write_row(it.row.clone(), it.changes.clone()).await?;
            counts.statements += 1;
        }
        Ok(counts)
    }

    async fn write_row(&self, row: Row<'static>, changes: Changes) -> Result<(), SinkError> {
        println!("{} in {}", row.table(), BucketNumber::number(row.bucket()));
        row.key().for_each(|(name, value)| println!("{} = {}", name.as_str(), text(&value)));
        for (change, factors) in changes.iter() {
            match change {
                Change::Update(columns) | Change::Put(columns) => print(columns, factors),
                Change::Delete => println!("deleted"),
                Change::Statement { statement: Statement { sql, parameters }, due_ms } => {
                    println!("{sql} {parameters:?} {due_ms}");
                }
            }
        }
        match changes.apply_to(Some(RowContent::new())) {
            Ok(_) | Err(ApplyError::Statement) => Ok(()),
            Err(error @ (ApplyError::Overflow | ApplyError::OtherType | ApplyError::TooDeep)) => {
                Err(SinkError::Rejected(vec![RejectedRow {
                    position: 0,
                    error: error.to_string(),
                }]))
            }
        }
    }
}

fn print(columns: &Columns, factors: &Factors) {
    for (name, change) in columns {
        match change {
            ColumnChange::Set(value) => println!("= {}", text(value)),
            ColumnChange::Add(amount) => println!("* {} + {amount}", factors.of(name).unwrap_or(1)),
            ColumnChange::List(list) => {
                println!(
                    "{:?} - {} + {:?}",
                    ListChange::start(list),
                    list.removed().len(),
                    list.pushed()
                );
            }
            ColumnChange::Map(map) => {
                println!("{:?} {}", MapChange::start(map), map.members().len())
            }
        }
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(it) => bool::to_string(it),
        Value::Int(it) | Value::Timestamp(it) => i64::to_string(it),
        Value::Float(it) => f64::to_string(it),
        Value::Text(it) => String::clone(it),
        Value::Bytes(it) => Vec::<u8>::len(it).to_string(),
        Value::Json(it) => it.as_str().to_owned(),
    }
}

fn is_idempotent(operation: &Operation<'_>) -> bool {
    use ColumnOperation::{Add, Clear, Push, Remove, RemoveMember, Set, SetMembers};
    match operation {
        Operation::Column { column: _, operation } => match operation {
            Add(_) | Push(_) => false,
            Set(_) | Remove(_) | Clear | SetMembers(_) | RemoveMember(_) => true,
        },
        Operation::Put(_) | Operation::Delete => true,
        Operation::Statement { statement: _, delay_ms: _ } => false,
    }
}

fn changes() -> Result<Changes, Box<dyn Error>> {
    let column = Identifier::new("tags").map_err(|InvalidIdentifier| "no name")?;
    let tag = Json::new("1").map_err(|InvalidJson { offset }| format!("no JSON at {offset}"))?;
    let push = Operation::Column { column, operation: ColumnOperation::Push(tag) };
    assert!(!is_idempotent(&push));
    let mut changes = Changes::default();
    match changes.merge(OperationV2::V1(push), 0) {
        Ok(()) => Ok(changes),
        Err(error @ (MergeError::Overflow | MergeError::OtherKind)) => Err(error.into()),
    }
}

async fn has_pending(writes: &Writes, row: &Row<'_>) -> Result<bool, Box<dyn Error>> {
    let PendingRow { confirmed, frozen, frozen_changes, newer_changes } =
        writes.pending(row).await?;
    Ok(frozen > Some(confirmed)
        || !frozen_changes.is_empty()
        || !newer_changes.as_slice().is_empty())
}

fn is_outdated(error: &CombineError) -> bool {
    match error {
        CombineError::Outdated => true,
        CombineError::Apply(_) => false,
    }
}

fn worker(writes: &Writes) -> WorkerBuilder<Printer> {
    Worker::builder(writes, Printer)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let _ = (has_pending, is_outdated, worker);
    let row = Row::new("posts", [("id", 1_i64)]).map_err(|error| match error {
        InvalidRow::Table | InvalidRow::Column | InvalidRow::Value => "invalid",
        InvalidRow::ColumnsCount | InvalidRow::TooLong => "too large",
    })?;
    let row = BatchRow { row, changes: changes()?, operations_count: 1_u64, since_ms: 0_u64 };
    let batch = Batch { token: WorkerToken(1), number: BatchNumber(1), rows: Arc::new(vec![row]) };
    match Printer.write("likes:0", &batch).await {
        Ok(_) => Ok(()),
        Err(SinkError::Unavailable(text) | SinkError::InDoubt(text)) => Err(text.into()),
        Err(error @ (SinkError::Fenced | SinkError::Rejected(_))) => Err(error.into()),
    }
}
