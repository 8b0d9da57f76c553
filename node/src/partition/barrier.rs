//! A wait for all writes that a leader has queued.

use std::borrow::Cow;

use super::admission::AdmittedSteps;
use super::draft::Draft;
use super::job::{Job, Place, Progress, Writes};
use super::{Partition, Source};

struct EmptyJob;

impl Job for EmptyJob {
    fn evaluate(&mut self, _: &mut Draft, _: u64, _: Place) -> Progress {
        Progress::Done
    }

    fn recorded_replies(&self) -> Vec<Option<Cow<'_, [u8]>>> {
        Vec::new()
    }

    fn writes(&self) -> Writes {
        Writes::Possible
    }

    fn has_messages(&self) -> bool {
        false
    }

    fn has_tracked_keys(&self) -> bool {
        false
    }

    fn complete(self: Box<Self>) {}
}

impl Partition {
    /// Waits for the queued jobs and the other writes, which have no common order. Returns false if their outcome is unknown.
    pub(crate) async fn wait_for_queued_writes(&self) -> bool {
        self.submit_job(0, Box::new(EmptyJob), Source::default()).outcome().await.is_ok()
            && self.submit(AdmittedSteps::default(), Source::default()).outcome().await.is_ok()
    }
}
