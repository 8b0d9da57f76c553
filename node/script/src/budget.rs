//! Accounting of the memory and the work of a run.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use crate::vm::HostSlot;

/// Instructions, or steps of native functions, between two polls of the host: a few microseconds.
const STEPS_PER_POLL: usize = 500;
/// Bytes that are copied or scanned in the time of one step.
const BYTES_PER_STEP: usize = 32;
/// One instruction can scan a whole string or table, so there are more polls if these are large.
const SCANNED_BYTES_PER_POLL: usize = 2 << 20;
/// Smaller blocks need no additional polls.
const LARGE_BLOCK_BYTES_MIN: usize = 8 << 10;
/// Keeps tables below the size at which Lua raises "table overflow".
const MEMORY_BYTES_MAX: usize = 1 << 30;

/// The reason why a run has no reply. Its commands so far were executed. The engine stays usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Aborted {
    /// The host asked for it.
    #[error("the script was stopped")]
    Stopped,
    /// The run needed more than its memory.
    #[error("the script exceeded its memory limit")]
    OutOfMemory,
}

/// Resources of one Lua state. After an abort, all checks fail until the next [`Budget::start`].
#[derive(Default)]
pub(crate) struct Budget {
    pub(crate) host: HostSlot,
    /// The number of large blocks of Lua by the logarithm of their size. Blocks of other programs and garbage
    /// count too, because Lua shares equal strings.
    large_blocks: [Cell<u32>; 32],
    /// The size of the largest of them, rounded down to a power of two.
    block_bytes_max: Cell<usize>,
    used_bytes: Cell<usize>,
    limit_bytes: Cell<usize>,
    collect_at_bytes: Cell<usize>,
    steps: Cell<usize>,
    polls_left: Cell<Option<usize>>,
    aborted: Cell<Option<Aborted>>,
}

impl Budget {
    /// Allows `memory_bytes` in addition to the memory in use.
    pub(crate) fn start(&self, memory_bytes: usize) {
        self.limit_bytes.set(self.used_bytes() + memory_bytes.min(MEMORY_BYTES_MAX));
        self.steps.set(0);
        self.polls_left.set(None);
        self.aborted.set(None);
        self.schedule_collection();
    }

    /// Limits work without a clock.
    pub(crate) fn stop_after(&self, polls_count: usize) {
        self.polls_left.set(Some(polls_count));
    }

    pub(crate) fn check(&self) -> Result<(), Aborted> {
        self.aborted.get().map_or(Ok(()), Err)
    }

    fn abort(&self, reason: Aborted) -> Result<(), Aborted> {
        self.check()?;
        self.aborted.set(Some(reason));
        Err(reason)
    }

    pub(crate) fn poll(&self) -> Result<(), Aborted> {
        self.check()?;
        self.steps.set(0);
        let polls_left = self.polls_left.get();
        if polls_left == Some(0) || self.host.with(|host| host.must_stop()) == Some(true) {
            return self.abort(Aborted::Stopped);
        }
        self.polls_left.set(polls_left.map(|count| count - 1));
        Ok(())
    }

    /// Counts work, and polls the host if that is due.
    #[inline]
    pub(crate) fn charge(&self, steps: usize) -> Result<(), Aborted> {
        self.steps.set(self.steps.get().saturating_add(steps));
        if self.steps.get() < STEPS_PER_POLL { self.check() } else { self.poll() }
    }

    #[inline]
    pub(crate) fn charge_bytes(&self, bytes: usize) -> Result<(), Aborted> {
        self.charge(1 + bytes / BYTES_PER_STEP)
    }

    /// Counts an operation that may take as long as the slowest instruction.
    pub(crate) fn charge_instruction(&self) -> Result<(), Aborted> {
        self.charge(1 + self.block_bytes_max.get() / (SCANNED_BYTES_PER_POLL / STEPS_PER_POLL))
    }

    pub(crate) fn instructions_per_poll(&self) -> usize {
        match self.aborted.get() {
            Some(_) => 1,
            None => (SCANNED_BYTES_PER_POLL / self.block_bytes_max.get().max(1))
                .clamp(1, STEPS_PER_POLL),
        }
    }

    /// Aborts the run unless `bytes` are free.
    pub(crate) fn require(&self, bytes: usize) -> Result<(), Aborted> {
        if bytes > self.free_bytes() { self.abort(Aborted::OutOfMemory) } else { self.check() }
    }

    /// Requires `bytes`, and counts the work of filling them.
    pub(crate) fn admit(&self, bytes: usize) -> Result<(), Aborted> {
        self.require(bytes)?;
        self.charge_bytes(bytes)
    }

    /// Records an allocation of Lua. Returns true if it may change [`Budget::instructions_per_poll`].
    #[inline]
    pub(crate) fn block_resized(&self, old_bytes: usize, new_bytes: usize) -> bool {
        self.resized(old_bytes, new_bytes);
        if old_bytes.max(new_bytes) < LARGE_BLOCK_BYTES_MIN {
            return false;
        }
        for (bytes, change) in [(old_bytes, -1), (new_bytes, 1)] {
            if bytes >= LARGE_BLOCK_BYTES_MIN {
                self.large_blocks[bytes.ilog2().min(31) as usize]
                    .update(|count| count.saturating_add_signed(change));
            }
        }
        let largest = self.large_blocks.iter().rposition(|count| count.get() > 0);
        self.block_bytes_max.set(largest.map_or(0, |logarithm| 1 << logarithm));
        true
    }

    fn resized(&self, old_bytes: usize, new_bytes: usize) {
        self.used_bytes.set(self.used_bytes() - old_bytes + new_bytes);
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    fn free_bytes(&self) -> usize {
        self.limit_bytes.get().saturating_sub(self.used_bytes())
    }

    /// Lua 5.1 cannot collect garbage when an allocation fails, so it has to do that earlier.
    pub(crate) fn is_collection_due(&self) -> bool {
        self.used_bytes() > self.collect_at_bytes.get()
    }

    pub(crate) fn schedule_collection(&self) {
        self.collect_at_bytes.set(self.used_bytes() + self.free_bytes() / 2);
    }
}

/// Bytes of a native function that count as memory of the run.
pub(crate) struct Buffer<'a> {
    bytes: Vec<u8>,
    budget: &'a Budget,
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(budget: &'a Budget) -> Self {
        Self { bytes: Vec::new(), budget }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), Aborted> {
        self.budget.admit(bytes.len())?;
        self.budget.resized(0, bytes.len());
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Deref for Buffer<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer<'_> {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Buffer<'_> {
    fn drop(&mut self) {
        self.budget.resized(self.bytes.len(), 0);
    }
}
