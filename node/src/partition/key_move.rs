//! The three entries of a `MOVE`: the lock in the source, the decision of the target, and the end in the source. Each is a
//! job, and may be repeated. `server/commands/key_move.rs` has the protocol.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_replication::RaftReplica;
use scatterhoard_ring::{Database, Slot, SlotRange};
use scatterhoard_store::{
    EntryVersion, LoggedStep, MoveDecision, MoveLock, MoveRecord, MovedValue, ReplaceCause, Step,
    Steps, UnixMillis, Write, encode_header_of, keys_of_write,
};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::Instant;

use super::draft::Draft;
use super::job::{Job, Place, Progress, Writes};
use super::linked_slots::LinkedSlots;
use super::{Partition, Source};

/// A larger value is encoded and decoded on another thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Each step of a move needs an entry of its own, for which scripts and transactions wait.
const MOVES_COUNT_MAX: usize = 4;

/// No move begins for this time after a flush or an invalidation has met a lock, so that its retry finds none.
const BULK_PAUSE: Duration = Duration::from_millis(100);

/// The moves out of a partition that tasks of this node execute.
pub(super) struct MoveTasks {
    slots: Mutex<BTreeSet<Slot>>,
    permits: Semaphore,
    paused_at: Mutex<Option<Instant>>,
}

impl Default for MoveTasks {
    fn default() -> Self {
        Self {
            slots: Mutex::default(),
            permits: Semaphore::new(MOVES_COUNT_MAX),
            paused_at: Mutex::default(),
        }
    }
}

/// The result of an attempt to lock a key.
pub(crate) enum Locking {
    /// With the image of the value.
    Locked(MoveLock, Bytes),
    Missing,
    TooLarge,
    /// An earlier move from the slot has not ended.
    Busy,
}

/// The request to the target of a move.
pub(crate) struct Offer {
    pub(crate) from: Database,
    pub(crate) id: u64,
    pub(crate) key: Bytes,
    /// Without a valid one, the move is declined, unless it is decided already.
    pub(crate) image: Bytes,
}

/// The right to execute the move from one slot. It only avoids needless work: concurrent tasks would be safe.
pub(crate) struct MoveTurn(Arc<Partition>, Slot);

impl Drop for MoveTurn {
    fn drop(&mut self) {
        self.0.moves.slots.lock().remove(&self.1);
    }
}

impl Partition {
    pub(crate) fn take_move_turn(self: &Arc<Self>, slot: Slot) -> Option<MoveTurn> {
        let is_free = self.moves.slots.lock().insert(slot);
        is_free.then(|| MoveTurn(Arc::clone(self), slot))
    }

    /// Waits until few moves are in progress. `None`: the move must be tried later.
    pub(crate) async fn admit_move(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.moves.permits.acquire().await.ok()?;
        self.moves.paused_at.lock().is_none_or(|at| at.elapsed() >= BULK_PAUSE).then_some(permit)
    }

    /// Returns true if one of these encoded steps may change a locked key.
    pub(super) fn writes_moving_key(&self, steps: &[u8]) -> bool {
        Steps::new(steps).flatten().any(|step| match step {
            LoggedStep::Write(it) => {
                keys_of_write(&it.write).any(|key| self.store.lock().is_moving(key))
            }
            LoggedStep::Flush { slots }
            | LoggedStep::InvalidateTag { slots, .. }
            | LoggedStep::InvalidatePrefix { slots, .. } => self.delays_removal_from(slots),
            LoggedStep::Receipt(_) => false,
        })
    }

    /// Returns true if a flush or an invalidation must wait. Otherwise a removed value could still arrive at its target.
    pub(crate) fn delays_removal_from(&self, slots: SlotRange) -> bool {
        let has_lock = self.store.lock().move_locks().keys().any(|&slot| slots.contains(slot));
        if has_lock {
            *self.moves.paused_at.lock() = Some(Instant::now());
        }
        has_lock
    }

    /// Locks a key. `None`, here and below: the entry may or may not be committed.
    pub(crate) async fn lock_for_move(
        &self,
        key: Bytes,
        to: Database,
        image_bytes_max: usize,
        deadline: Instant,
    ) -> Option<Locking> {
        let lock = move |draft: &mut Draft, place| {
            if draft.view(|_, store| store.move_locks().contains_key(&Slot::for_key(&key))) {
                return Some(Locking::Busy);
            }
            check_place(place, draft.view(|it, store| it.moved_bytes(store, &key)).unwrap_or(0))?;
            let Some(value) = draft.view(|it, store| it.moved_value(store, &key)) else {
                return Some(Locking::Missing);
            };
            let Some(image) = value.into_image(image_bytes_max) else {
                return Some(Locking::TooLarge);
            };
            let id = draft.view(|overlay, _| overlay.first_version());
            draft.close_with(&key, MoveRecord::Lock { id, to });
            Some(Locking::Locked(MoveLock { id, to, key: key[..].into() }, image.into()))
        };
        self.run_move_job(lock, deadline).await
    }

    /// Decides a move to this partition, or returns the earlier decision.
    pub(crate) async fn decide_move(
        &self,
        offer: Offer,
        deadline: Instant,
    ) -> Option<MoveDecision> {
        let Offer { from, id, key, image } = offer;
        let decide = move |draft: &mut Draft, place| {
            match draft.view(|_, store| store.last_move_decision(Slot::for_key(&key), from)) {
                Some((last, decision)) if last == id => return Some(decision),
                // The source has ended this move, and ignores the answer.
                Some((last, _)) if last > id => return Some(MoveDecision::Declined),
                Some(_) | None => check_place(place, image.len())?,
            }
            // A wait for the other move could be a deadlock.
            let decision = if draft.is_moving(&key) || !MovedValue::is_image(&image) {
                MoveDecision::Declined
            } else if draft.view(|overlay, store| overlay.exists(store, &key)) {
                MoveDecision::Exists
            } else {
                replace(draft, &key, &image);
                MoveDecision::Inserted
            };
            draft.close_with(&key, MoveRecord::Decide { from, id, decision });
            Some(decision)
        };
        self.run_move_job(decide, deadline).await
    }

    /// Unlocks a key, and removes it if the target has it. Returns false if another leader has ended the move.
    pub(crate) async fn end_move(
        &self,
        lock: MoveLock,
        decision: MoveDecision,
        deadline: Instant,
    ) -> Option<bool> {
        let end = move |draft: &mut Draft, _| {
            let slot = Slot::for_key(&lock.key);
            if draft.view(|_, store| store.move_locks().get(&slot) != Some(&lock)) {
                return Some(false);
            }
            if decision == MoveDecision::Inserted {
                replace(draft, &lock.key, &[]);
            }
            draft.close_with(&lock.key, MoveRecord::Unlock);
            Some(true)
        };
        self.run_move_job(end, deadline).await
    }

    /// `evaluate` returns `None` if it has done nothing, and needs another thread.
    async fn run_move_job<T: Send + 'static>(
        &self,
        evaluate: impl FnMut(&mut Draft, Place) -> Option<T> + Send + 'static,
        deadline: Instant,
    ) -> Option<T> {
        let (sender, mut result) = oneshot::channel();
        let group = Arc::clone(&self.group);
        let job = Box::new(MoveJob {
            evaluate,
            result: None,
            sender,
            group,
            linked_slots: Arc::clone(&self.linked_slots),
            has_steps: false,
            excerpt: None,
        });
        self.submit_job(0, job, Source::default()).outcome_by(deadline).await.ok()?;
        result.try_recv().ok()?
    }
}

fn check_place(place: Place, bytes: usize) -> Option<()> {
    (place == Place::Background || bytes <= INLINE_BYTES_MAX).then_some(())
}

fn replace(draft: &mut Draft, key: &[u8], image: &[u8]) {
    let write = Write::Replace { cause: ReplaceCause::Move, key, image };
    draft.add(&write, usize::MAX).expect("a write to one key is logged as it is");
}

/// An entry with only these steps. It has no time, so a recovery still sees for how long the writes around it are lost.
fn excerpt_of(steps: &[u8]) -> Bytes {
    let mut entry = Vec::new();
    encode_header_of(EntryVersion::V2, &mut entry, UnixMillis::new(0));
    entry.extend_from_slice(steps);
    entry.into()
}

struct MoveJob<F, T> {
    evaluate: F,
    result: Option<T>,
    sender: oneshot::Sender<Option<T>>,
    group: Arc<RaftReplica>,
    linked_slots: Arc<LinkedSlots>,
    has_steps: bool,
    excerpt: Option<Bytes>,
}

impl<F: FnMut(&mut Draft, Place) -> Option<T> + Send, T: Send> Job for MoveJob<F, T> {
    fn evaluate(&mut self, draft: &mut Draft, _term: u64, place: Place) -> Progress {
        // Its records are only in the store.
        if draft.overlaps() {
            return Progress::Interrupted;
        }
        let before = draft.size();
        self.result = (self.evaluate)(draft, place);
        let steps = draft.steps_since(before);
        self.has_steps = !steps.is_empty();
        let is_linked = |step: LoggedStep<'_>| match step {
            LoggedStep::Write(Step { write: Write::RecordMove { key, .. }, .. }) => {
                self.linked_slots.contains(key)
            }
            _ => false,
        };
        let stands_alone =
            self.group.takes_excerpts() && !Steps::new(steps).flatten().any(is_linked);
        self.excerpt = (self.has_steps && stands_alone).then(|| excerpt_of(steps));
        if self.result.is_some() { Progress::Done } else { Progress::Interrupted }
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

    fn complete(self: Box<Self>) {
        if self.has_steps {
            self.group.record_excerpt(self.excerpt);
        }
        let _nobody_waits = self.sender.send(self.result);
    }
}
