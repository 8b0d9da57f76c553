//! A program for release 0.1.3 with the types and traits of `scatterhoard-writes` that `sink.rs` of 0.1.1 lacks. Its
//! literals are complete, and its matches have no wildcard. `scripts/released-programs` compiles it; it is not meant to
//! run.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_client::Error;
use scatterhoard_writes::pending::{
    ColumnOperation, Identifier, InvalidIdentifier, OperationV2, Statement,
};
use scatterhoard_writes::{
    Batching, Clear, Closed, FallbackWriter, InvalidRow, JsonRow, LineFormat, PushError, Reason,
    ReplayError, ReplayEvent, ReplayFile, ReplaySink, Retry, Sink, SqlSourceError, Transport,
    Value, WaitError, WriteError, kind,
};
use serde_json::value::RawValue;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

fn any<T>() -> T {
    panic!("only the type matters")
}

/// Implements only the required items of each trait.
struct Minimal;

impl Sink<u8> for Minimal {
    async fn write(&self, _: Arc<[u8]>) -> Result<(), Reason> {
        Err(any::<Box<dyn std::error::Error + Send + Sync>>())
    }
}

impl FallbackWriter<u8> for Minimal {
    fn write(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

impl ReplaySink<u8> for Minimal {
    async fn position(&self, file: &ReplayFile) -> Result<Option<u64>, Reason> {
        let _: (&Path, &str) = (file.path(), file.id());
        Ok(None)
    }

    async fn write(&self, _: Arc<[u8]>, _: &ReplayFile, _: Range<u64>) -> Result<u64, Reason> {
        Ok(0)
    }
}

impl Transport for Minimal {
    fn request<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Bytes, Error>> {
        any()
    }

    fn query<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Bytes, Error>> {
        any()
    }
}

impl Clear for Minimal {
    const CLEAR: ColumnOperation = ColumnOperation::Clear;
}

fn literals() {
    let _ = Batching { count: 1_usize, bytes: 1_usize, period: Duration::ZERO };
    let _ = Retry { attempts: 1_u32, delay_min: Duration::ZERO, delay_max: Duration::ZERO };
    let _: Closed<u8> = Closed(1_u8);
    let _: JsonRow = BTreeMap::<String, Box<RawValue>>::new();
}

fn matches() {
    match any::<LineFormat>() {
        LineFormat::Batch | LineFormat::Row => {}
    }
    match any::<PushError<String>>() {
        PushError::Full(row) | PushError::Closed(row) => drop::<String>(row),
    }
    match any::<SqlSourceError>() {
        SqlSourceError::Load(reason) => drop::<Reason>(reason),
        SqlSourceError::Write(error) => drop::<WriteError>(error),
    }
    let _: fn(kind::Counter) = |it| match it {};
    let _: fn(kind::List) = |it| match it {};
    let _: fn(kind::Map) = |it| match it {};
}

/// These enums are `non_exhaustive`, but their variants are not.
fn variants(file: &Path) {
    let _ = [
        OperationV2::Multiply { column: any::<Identifier<'_>>(), factor: 2_i64 },
        OperationV2::StatementWithValue {
            statement: Statement { sql: String::new(), parameters: Vec::<Value>::new() },
            delay_ms: 0_u64,
            columns: Vec::<(Identifier<'_>, Value)>::new(),
        },
    ];
    let _ = [
        ReplayError::File { path: PathBuf::new(), source: any::<io::Error>() },
        ReplayError::Sink { path: PathBuf::new(), source: any::<Reason>() },
    ];
    let _ = [
        ReplayEvent::Progress { file, bytes: 0_u64, bytes_total: 0_u64 },
        ReplayEvent::DamagedLine { file, line: 1_u64, error: "" },
        ReplayEvent::SkippedFile { file },
    ];
    let _ = [
        WaitError::Deadline { last_error: None::<String> },
        WaitError::DeadLetters(1_u64),
        WaitError::Cluster(any::<Error>()),
    ];
    let _ = [
        WriteError::NotDone(String::new()),
        WriteError::InDoubt(String::new()),
        WriteError::Full,
        WriteError::Overflow,
        WriteError::Invalid,
        WriteError::InvalidRow(InvalidRow::Table),
        WriteError::InvalidName(InvalidIdentifier),
        WriteError::InvalidJson(String::new()),
        WriteError::InvalidStatement(String::new()),
        WriteError::NotAllowed(String::new()),
        WriteError::Rejected(String::new()),
        WriteError::NeedsUpgrade(String::new()),
    ];
}

fn main() {
    literals();
    matches();
    variants(Path::new("rows"));
    let transport: &dyn Transport = &Minimal;
    let _: BoxFuture<'_, Option<u64>> = transport.time_ms("bucket");
}
