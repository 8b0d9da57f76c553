//! Admission of writes: all errors about resources, which come before the proposal, and all changes that the leader
//! makes to a write. Only an admitted write reaches the log or the store.

use std::borrow::Cow;

use scatterhoard_replication::copy::DiskProblem;
use scatterhoard_ring::{ClusterMap, Feature, NodeId, Slot};
use scatterhoard_store::{LoggedStep, Steps, Write, dump, encode_write};

use super::Partition;
use super::proposer::ENTRY_BYTES_MAX;
use crate::shared::Shared;

/// Reason why a write has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// A long script blocks the writes of the partition.
    Busy,
    /// The partition has fewer voters than the cluster requires.
    TooFewReplicas,
    /// Too few disks could take the write.
    Disk(DiskProblem),
    /// Memory is full, and nothing may be evicted.
    OutOfMemory(FullMembers),
    /// Not all members could apply the write.
    NeedsUpgrade(Feature),
}

/// The sorted names of the members whose memory is full. Empty for the only member, whose error is exactly that of Redis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FullMembers(pub(crate) Box<[String]>);

impl FullMembers {
    /// This node alone.
    pub(crate) fn own(shared: &Shared) -> Self {
        Self::new(shared.cluster_map.newest().as_deref(), &[shared.node])
    }

    fn new(map: Option<&ClusterMap>, nodes: &[NodeId]) -> Self {
        let Some(map) = map.filter(|it| it.members.len() > 1) else { return Self::default() };
        let members = nodes.iter().filter_map(|it| map.members.get(it));
        let mut names = Box::<[_]>::from_iter(members.map(|it| it.name.clone()));
        names.sort();
        Self(names)
    }
}

/// A write as it is applied.
pub(crate) struct Admitted<'w, 'a>(pub(super) Cow<'w, Write<'a>>);

impl<'a> Admitted<'_, 'a> {
    pub(crate) fn write(&self) -> &Write<'a> {
        &self.0
    }
}

/// Encoded steps for the log.
#[derive(Default)]
pub(crate) struct AdmittedSteps {
    pub(super) bytes: Vec<u8>,
    pub(super) count: usize,
    /// See [`weight`](super::weight).
    pub(super) weight: usize,
}

impl AdmittedSteps {
    /// Appends a write of about this size.
    #[inline]
    pub(crate) fn push(&mut self, slot: Slot, write: Admitted<'_, '_>, bytes: usize) {
        const CAPACITY_MIN: usize = 256;
        self.bytes.reserve(if self.count == 0 { bytes.max(CAPACITY_MIN) } else { bytes });
        encode_write(&mut self.bytes, slot, write.write());
        self.count += 1;
    }

    pub(crate) fn add_weight(&mut self, weight: usize) {
        self.weight += weight;
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = Admitted<'_, '_>> {
        Steps::new(&self.bytes).map(|step| match step {
            Ok(LoggedStep::Write(step)) => Admitted(Cow::Owned(step.write)),
            Ok(_) | Err(_) => unreachable!("only writes are pushed"),
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }
}

#[inline]
fn check_disks(
    problem: Option<DiskProblem>,
    needs_memory: impl Fn() -> bool,
) -> Result<(), Rejection> {
    let problem = problem.filter(|&it| it == DiskProblem::Behind || needs_memory());
    problem.map_or(Ok(()), |it| Err(Rejection::Disk(it)))
}

impl Partition {
    /// Admits a write for the queue. The result may borrow from `buffer`.
    #[inline]
    pub(crate) fn admit<'w, 'a>(
        &self,
        write: &'w Write<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Admitted<'w, 'a>, Rejection> {
        self.check_queue()?;
        self.check_resources(|| write.needs_memory())?;
        self.admit_in_job(write, buffer)
    }

    /// Checks a write that will wait for a sync, with its key locked. So no setting lets it ignore the disks.
    pub(crate) fn admit_synced(&self, write: &Write<'_>) -> Result<(), Rejection> {
        check_disks(self.group.sync_problem(), || write.needs_memory())?;
        self.admit(write, &mut Vec::new()).map(drop)
    }

    /// Admits a write of a request that has passed [`Self::check_resources`]. As in Redis, such a request continues even
    /// if memory is full.
    #[inline]
    pub(crate) fn admit_in_job<'w, 'a>(
        &self,
        write: &'w Write<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Admitted<'w, 'a>, Rejection> {
        self.linked_slots.record_command(write);
        match write.feature() {
            Some(feature) if !self.allows(feature) => Err(Rejection::NeedsUpgrade(feature)),
            Some(_) | None => Ok(Admitted(self.prepare(write, buffer))),
        }
    }

    /// Admits this many encoded flushes or invalidations.
    ///
    /// Invalidations of tags get the weight of a whole entry. They affect only values of earlier entries, so a fill
    /// before them in their own entry would be accepted, and stay valid.
    pub(crate) fn admit_removals(
        &self,
        bytes: Vec<u8>,
        count: usize,
    ) -> Result<AdmittedSteps, Rejection> {
        let has_tags =
            Steps::new(&bytes).any(|it| matches!(it, Ok(LoggedStep::InvalidateTag { .. })));
        let weight = if has_tags { ENTRY_BYTES_MAX } else { 0 };
        self.check_resources(|| false).map(|()| AdmittedSteps { bytes, count, weight })
    }

    /// Checks that the queue does not wait for a long script. As in Redis, clients do wait for a long command.
    #[inline]
    pub(crate) fn check_queue(&self) -> Result<(), Rejection> {
        let elapsed = self.delays.script_time().filter(|_| !self.long_writes().delay_others());
        let is_busy = elapsed.is_some_and(|elapsed| {
            let threshold_ms = self.memory.settings().busy_threshold_ms();
            threshold_ms > 0 && elapsed.as_millis() >= threshold_ms.into()
        });
        if is_busy { Err(Rejection::Busy) } else { Ok(()) }
    }

    /// Checks the replicas, disks and memory for a request. One that needs no memory may free space on disks.
    #[inline]
    pub(crate) fn check_resources(&self, needs_memory: impl Fn() -> bool) -> Result<(), Rejection> {
        if self.has_too_few_replicas() {
            // After a recovery, failed disks may be the cause.
            check_disks(self.group.disk_problem(), || false)?;
            return Err(Rejection::TooFewReplicas);
        }
        check_disks(self.group.disk_problem(), &needs_memory)?;
        if needs_memory() && self.is_full() { Err(self.out_of_memory()) } else { Ok(()) }
    }

    #[cold]
    fn out_of_memory(&self) -> Rejection {
        let mut nodes = self.group.full_followers();
        if self.memory.pressure().is_full {
            nodes.extend(self.group.members().nodes.get(&self.replica()));
        }
        let map = self.state_machine.cluster_map.newest();
        Rejection::OutOfMemory(FullMembers::new(map.as_deref(), &nodes))
    }

    fn allows(&self, feature: Feature) -> bool {
        self.state_machine.cluster_map.newest().is_some_and(|map| map.versions.allows(feature))
    }

    /// The leader converts payloads, and sets the memory limit of pending writes, random numbers, and the size of the
    /// blocks in which streams are trimmed.
    #[inline]
    fn prepare<'w, 'a>(&self, write: &'w Write<'a>, buffer: &'a mut Vec<u8>) -> Cow<'w, Write<'a>> {
        Cow::Owned(match *write {
            Write::Restore { key, payload, expiry, replace, access } => {
                let Some(converted) = dump::convert(payload) else { return Cow::Borrowed(write) };
                *buffer = converted;
                Write::Restore { key, payload: buffer, expiry, replace, access }
            }
            Write::UpdatePending { bucket, request, .. } => {
                let bytes_max = self.memory.pending_bucket_bytes_max();
                match self.allows(Feature::LetterBudget) {
                    true => Write::UpdatePendingV5 { bucket, request, bytes_max },
                    false => Write::UpdatePending { bucket, request, bytes_max },
                }
            }
            Write::Enqueue { bytes_max: usual, ref bucket, write: ref single } => {
                match self.memory.pending_bucket_bytes_max() {
                    bytes_max if bytes_max == usual => return Cow::Borrowed(write),
                    bytes_max => {
                        Write::Enqueue { bytes_max, bucket: bucket.clone(), write: single.clone() }
                    }
                }
            }
            _ if let Some(checked) = write.with_checked_bounds() => checked,
            _ if write.needs_nonce() => write.clone().with_nonce(|| self.rng.next_u64()),
            _ if write.trims_in_blocks() => {
                let block_count = self.memory.settings().stream_block_entries_count();
                let write = write.clone().with_trim_block(block_count);
                if self.allows(Feature::SizedBlocks) { write.with_sized_blocks() } else { write }
            }
            _ => return Cow::Borrowed(write),
        })
    }
}
