//! The operations of all producers, and the check that the database has each of them once.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_check::failure::Failure::WriteBehind;
use scatterhoard_writes::{Counter, List, Row, RowContent, SinkError, Value, WriteError, Writes};
use tokio::time::sleep;

use super::database::Database;

/// Table with counters.
const POSTS: &str = "posts";
/// Table with lists.
pub(super) const FEEDS: &str = "feeds";
const FEEDS_COUNT: usize = 8;
/// Each post has 20 operations.
const POSTS_COUNT: usize = 1000;

/// All rows are in the first buckets.
pub(super) const BUCKETS_COUNT: u8 = 6;

static POST_IDS: LazyLock<Vec<i64>> = LazyLock::new(|| ids(POSTS, POSTS_COUNT));
static FEED_IDS: LazyLock<Vec<i64>> = LazyLock::new(|| ids(FEEDS, FEEDS_COUNT));

/// Each operation on a counter adds another power of 8, so the sum shows how often each of them was written.
const DIGIT_BITS: usize = 3;
const DIGITS_COUNT: usize = 20;

/// All operations, by number. Odd ones append their number to a list, even ones add to a counter.
#[derive(Clone, Default)]
pub(super) struct Operations(Arc<Mutex<Vec<Operation>>>);

struct Operation {
    /// Number of the producer's process.
    process: u64,
    /// Simulated time, in nanoseconds.
    begun: u64,
    outcome: Outcome,
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// The producer waits, or was killed.
    Open,
    Acknowledged {
        at: u64,
    },
    NotDone,
    InDoubt,
}

/// Numbers of operations by their outcomes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OperationCounts {
    pub(super) acknowledged: u64,
    pub(super) not_done: u64,
    pub(super) in_doubt: u64,
    /// Those in doubt that were written.
    pub(super) in_doubt_written: u64,
}

impl Operations {
    /// Executes the next operation, and records its outcome. Returns its number.
    pub(super) async fn execute(
        &self,
        writes: &Writes,
        process: u64,
        now: impl Fn() -> u64,
    ) -> usize {
        let number = {
            let mut operations = self.0.lock();
            operations.push(Operation { process, begun: now(), outcome: Outcome::Open });
            operations.len() - 1
        };
        let result = match number % 2 {
            0 => {
                let counter = Counter::new(POSTS, "likes").row("id", post(number));
                writes.add(counter, 1 << digit_shift(number)).await
            }
            _ => writes.push(List::new(FEEDS, "items").row("id", feed(number)), number).await,
        };
        let outcome = match result {
            Ok(()) => Outcome::Acknowledged { at: now() },
            Err(WriteError::InDoubt(_)) => Outcome::InDoubt,
            Err(WriteError::NotDone(_) | WriteError::Full) => Outcome::NotDone,
            Err(other) => panic!("operation {number}: {other}"),
        };
        self.0.lock()[number].outcome = outcome;
        number
    }

    /// If this operation was an acknowledged one on a list, loads the list with its pending operations.
    ///
    /// # Panics
    /// If the list does not contain the operation once.
    pub(super) async fn check_load(&self, number: usize, writes: &Writes, database: &Database) {
        let is_acknowledged = matches!(self.0.lock()[number].outcome, Outcome::Acknowledged { .. });
        if number.is_multiple_of(2) || !is_acknowledged {
            return;
        }
        let row = feed_row(feed(number));
        let load = |bucket: String| {
            let read = database.read(&row, &bucket);
            async move {
                // Leaves time for a batch and its confirmation.
                sleep(Duration::from_millis(number as u64 % 50)).await;
                Ok::<_, SinkError>(read)
            }
        };
        // An error is one of the cluster.
        let Ok(content) = writes.load(&row, load).await else { return };
        let count = items(content).into_iter().filter(|&item| item == number).count();
        assert_eq!(count, 1, "{WriteBehind} operations not loaded exactly once: {number}");
    }

    /// Number of operations that these processes wait for.
    pub(super) fn open_count(&self, processes: &[u64]) -> usize {
        let operations = self.0.lock();
        let is_open = |operation: &&Operation| {
            matches!(operation.outcome, Outcome::Open) && processes.contains(&operation.process)
        };
        operations.iter().filter(is_open).count()
    }

    /// Checks that the database has each acknowledged operation once, each in doubt at most once, and no others, and that
    /// the elements of lists are in the order of the operations.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub(super) fn check(&self, database: &Database) -> OperationCounts {
        let operations = self.0.lock();
        let feeds: Vec<_> =
            FEED_IDS.iter().map(|&feed| items(database.read(&feed_row(feed), "").0)).collect();
        let (mut counts, mut wrong) = (OperationCounts::default(), Vec::new());
        for (number, Operation { outcome, .. }) in operations.iter().enumerate() {
            let written_count = match number % 2 {
                0 => (likes(database, post(number)) >> digit_shift(number)) & 7,
                _ => feeds.iter().flatten().filter(|item| **item == number).count() as i64,
            };
            let is_right = match outcome {
                Outcome::Acknowledged { .. } => {
                    counts.acknowledged += 1;
                    written_count == 1
                }
                Outcome::NotDone => {
                    counts.not_done += 1;
                    written_count == 0
                }
                Outcome::Open | Outcome::InDoubt => {
                    counts.in_doubt += 1;
                    counts.in_doubt_written += u64::from(written_count == 1);
                    written_count <= 1
                }
            };
            if !is_right {
                wrong.push(format!("{number} ({outcome:?}): {written_count} times"));
            }
        }
        assert!(wrong.is_empty(), "{WriteBehind} operations not written exactly once: {wrong:#?}");
        feeds.iter().for_each(|items| check_order(&operations, items));
        counts
    }
}

/// An operation that was acknowledged before another one began must be before it.
#[track_caller]
fn check_order(operations: &[Operation], items: &[usize]) {
    let mut begun_max = 0;
    for &item in items {
        let Operation { begun, outcome, .. } = operations[item];
        if let Outcome::Acknowledged { at } = outcome {
            assert!(
                at >= begun_max,
                "{WriteBehind} operations not written in order: {item} in {items:?}"
            );
        }
        begun_max = begun_max.max(begun);
    }
}

/// Ids of rows in the first buckets.
fn ids(table: &str, count: usize) -> Vec<i64> {
    let row = |id| Row::new(table, [("id", id)]).expect("a valid row");
    (0..).filter(|&id| row(id).bucket().number() < BUCKETS_COUNT).take(count).collect()
}

fn post(number: usize) -> i64 {
    POST_IDS[number / 2 / DIGITS_COUNT]
}

fn digit_shift(number: usize) -> usize {
    number / 2 % DIGITS_COUNT * DIGIT_BITS
}

fn feed(number: usize) -> i64 {
    FEED_IDS[number / 2 % FEEDS_COUNT]
}

fn likes(database: &Database, post: i64) -> i64 {
    let row = Row::new(POSTS, [("id", post)]).expect("a valid row");
    match database.read(&row, "").0.and_then(|mut content| content.remove("likes")) {
        Some(Value::Int(likes)) => likes,
        None => 0,
        other => panic!("{other:?}"),
    }
}

fn feed_row(feed: i64) -> Row<'static> {
    Row::new(FEEDS, [("id", feed)]).expect("a valid row")
}

fn items(content: Option<RowContent>) -> Vec<usize> {
    match content.and_then(|mut content| content.remove("items")) {
        Some(Value::Json(items)) => serde_json::from_str(items.as_str()).expect("numbers"),
        None => Vec::new(),
        other => panic!("{other:?}"),
    }
}
