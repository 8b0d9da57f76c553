//! The writes that wait for the disks before they are proposed. Jobs that only read, evictions and seals pass them.

use scatterhoard_replication::copy::DiskPace;

use super::evaluation::Jobs;
use super::reject_all;
use crate::partition::job::Writes;
use crate::partition::{Partition, WriteBatch};

/// In the order of their arrival. Each session has at most one.
#[derive(Default)]
pub(super) struct HeldBack(Vec<WriteBatch>);

impl HeldBack {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the batches that must wait, or returns them when the wait has ended.
    pub(super) fn exchange(
        &mut self,
        partition: &Partition,
        batches: &mut Vec<WriteBatch>,
        jobs: &mut Jobs,
    ) {
        let pace = if partition.leads() { partition.group.disk_pace() } else { DiskPace::Failed };
        if pace == DiskPace::Ready && self.is_empty() {
            return;
        }
        // Voters may have left since the admission.
        let pace = match pace {
            DiskPace::Ready if partition.has_too_few_replicas() => DiskPace::Failed,
            DiskPace::Ready | DiskPace::Behind | DiskPace::Failed => pace,
        };
        self.0.extend(jobs.queue.drain(..));
        self.0.append(batches);
        self.0.retain(|it| !it.result_sender.is_closed());
        batches.extend(self.0.extract_if(.., |it| match pace {
            DiskPace::Ready => true,
            DiskPace::Behind => it.writes == Writes::None,
            DiskPace::Failed => it.writes != Writes::Admitted,
        }));
        if pace == DiskPace::Failed {
            // Their retries find the next leader, or fail at the admission.
            reject_all(self.0.drain(..));
        }
    }
}
