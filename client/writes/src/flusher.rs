//! The task that writes the batches of a sink, with the steps for failures: retries, `on_failed`, fallback
//! file. If all of them fail, it begins again after a pause, and meanwhile the buffer fills.

use std::mem;
use std::sync::Arc;

use backon::Retryable as _;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::batch_sink::Shared;
use crate::blocking::run_blocking;
use crate::buffer::{Batch, Next};
use crate::fallback::Fallback;
use crate::retry::{Breaker, Retry};
use crate::sink::AnySink;
use crate::stats::{Counts, EXPORT_PERIOD};

/// The destinations of a batch, in this order.
pub(crate) struct Steps<T> {
    pub(crate) sink: AnySink<T>,
    pub(crate) retry: Retry,
    pub(crate) on_failed: Option<AnySink<T>>,
    pub(crate) fallback: Option<Arc<Fallback<T>>>,
}

pub(crate) struct Flusher<T> {
    shared: Arc<Shared<T>>,
    steps: Steps<T>,
    breaker: Breaker,
    /// The last attempt to write the fallback file failed. Only the first failure is logged.
    is_fallback_failing: bool,
    /// The batch that is being written. Here, because `Drop` needs it if the runtime is shut down.
    current: Option<Current<T>>,
    batches_count: u64,
}

struct Current<T> {
    number: u64,
    rows: Arc<[T]>,
    bytes: usize,
    /// The empty vector that contained the rows.
    spare: Vec<T>,
}

/// Final state of a batch.
#[derive(Clone, Copy)]
enum Outcome {
    Delivered,
    HandedOver,
    WrittenToFile,
    Lost,
}

impl<T: Send + Sync + 'static> Flusher<T> {
    pub(crate) fn new(shared: Arc<Shared<T>>, steps: Steps<T>) -> Self {
        Self {
            shared,
            steps,
            breaker: Breaker::default(),
            is_fallback_failing: false,
            current: None,
            batches_count: 0,
        }
    }

    /// Runs until the sink is closed and all rows were written.
    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let export = async {
            loop {
                sleep(EXPORT_PERIOD).await;
                shared.export_metrics();
            }
        };
        tokio::select! {
            () = self.write_batches() => {}
            () = export => {}
        }
    }

    async fn write_batches(&mut self) {
        let shared = Arc::clone(&self.shared);
        while let Some(batch) = shared.next_batch().await {
            let (number, rows) = self.begin(batch);
            // After the deadline, no call of the sink is started, because it would be cancelled immediately.
            let is_late = shared.is_past_deadline();
            let outcome = tokio::select! {
                biased;
                outcome = self.write(number, &rows), if !is_late => Some(outcome),
                () = shared.deadline_passed() => None,
            };
            let outcome = match outcome {
                Some(outcome) => outcome,
                None if self.write_to_file(number, &rows).await => Outcome::WrittenToFile,
                None => Outcome::Lost,
            };
            self.finish(outcome);
        }
    }

    /// Tries all steps until one succeeds.
    async fn write(&mut self, number: u64, rows: &Arc<[T]>) -> Outcome {
        loop {
            if self.flush(rows).await {
                return Outcome::Delivered;
            }
            if self.hand_over(rows).await {
                return Outcome::HandedOver;
            }
            if self.write_to_file(number, rows).await {
                return Outcome::WrittenToFile;
            }
            if !mem::replace(&mut self.shared.buffer.lock().counts.is_stalled, true) {
                warn!(sink = &*self.shared.name, "rows stay in memory until they can be written");
            }
            Arc::clone(&self.shared).pause(self.steps.retry.delay_max).await;
            self.breaker.end_pause();
        }
    }

    async fn flush(&mut self, rows: &Arc<[T]>) -> bool {
        let (retry, name) = (self.steps.retry, &*self.shared.name);
        let attempts = self.breaker.attempts(&retry, Instant::now());
        if attempts == 0 {
            return false;
        }
        let attempt = || async {
            let started_at = Instant::now();
            let written = self.steps.sink.write(rows).await;
            self.shared.exporter.record_flush(started_at.elapsed());
            self.count(|counts| counts.flushes += 1);
            written.inspect_err(|_| self.count(|counts| counts.flush_failures += 1))
        };
        let shared = Arc::clone(&self.shared);
        let pause = move |duration| Arc::clone(&shared).pause(duration);
        let retried = attempt.retry(retry.policy(attempts)).sleep(pause).notify(|error, pause| {
            debug!(sink = name, %error, ?pause, "attempt to write a batch failed");
        });
        match retried.await {
            Ok(()) => {
                if self.breaker.record_success() {
                    info!(sink = name, "batches are written again");
                }
                true
            }
            Err(error) => {
                if self.breaker.record_failure(&retry, Instant::now()) {
                    warn!(sink = name, rows = rows.len(), attempts, %error, "a batch was not written");
                }
                false
            }
        }
    }

    async fn hand_over(&self, rows: &Arc<[T]>) -> bool {
        let Some(on_failed) = &self.steps.on_failed else {
            return false;
        };
        let handed_over = on_failed.write(rows).await;
        if let Err(error) = &handed_over {
            self.count(|counts| counts.on_failed_failures += 1);
            debug!(sink = &*self.shared.name, %error, "on_failed failed");
        }
        handed_over.is_ok()
    }

    async fn write_to_file(&mut self, number: u64, rows: &Arc<[T]>) -> bool {
        let Some(fallback) = self.steps.fallback.clone() else {
            return false;
        };
        let rows = Arc::clone(rows);
        let written = run_blocking(move || fallback.write(number, &rows)).await;
        if let Err(error) = &written {
            self.count(|counts| counts.fallback_failures += 1);
            if !self.is_fallback_failing {
                warn!(sink = &*self.shared.name, %error, "the fallback file cannot be written");
            }
        }
        self.is_fallback_failing = written.is_err();
        written.is_ok()
    }

    fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.shared.buffer.lock().counts);
    }
}

impl<T> Flusher<T> {
    fn begin(&mut self, batch: Batch<T>) -> (u64, Arc<[T]>) {
        let Batch { rows: mut spare, bytes } = batch;
        let rows: Arc<[T]> = spare.drain(..).collect();
        self.batches_count += 1;
        let number = self.batches_count;
        self.current = Some(Current { number, rows: Arc::clone(&rows), bytes, spare });
        (number, rows)
    }

    /// Counts the outcome of the current batch, and frees its space.
    fn finish(&mut self, outcome: Outcome) {
        let Some(Current { rows, bytes, spare, .. }) = self.current.take() else {
            return;
        };
        let count = rows.len() as u64;
        {
            let mut buffer = self.shared.buffer.lock();
            buffer.release(rows.len(), bytes, spare);
            buffer.counts.is_stalled = false;
            let counted = &mut buffer.counts.rows;
            *match outcome {
                Outcome::Delivered => &mut counted.delivered,
                Outcome::HandedOver => &mut counted.handed_over,
                Outcome::WrittenToFile => &mut counted.written_to_file,
                Outcome::Lost => &mut counted.lost,
            } += count;
        }
        self.shared.progress.send_modify(|progress| progress.count += count);
        self.shared.space.notify_one();
    }
}

impl<T> Drop for Flusher<T> {
    /// If the runtime is shut down, or the destructor of a row panicked, there are still rows. They are written
    /// to the fallback file.
    fn drop(&mut self) {
        self.shared.buffer.lock().close();
        loop {
            if self.current.is_none() {
                let next = self.shared.buffer.lock().next(Instant::now());
                let Next::Write(batch) = next else { break };
                self.begin(batch);
            }
            let written = match (&self.steps.fallback, &self.current) {
                (Some(fallback), Some(current)) => {
                    fallback.write(current.number, &current.rows).is_ok()
                }
                _ => false,
            };
            self.finish(if written { Outcome::WrittenToFile } else { Outcome::Lost });
        }
        let lost = self.shared.buffer.lock().counts.rows.lost;
        if lost > 0 {
            warn!(sink = &*self.shared.name, rows = lost, "rows were lost");
        }
        self.shared.export_metrics();
        self.shared.progress.send_modify(|progress| progress.has_ended = true);
        self.shared.space.notify_one();
    }
}
