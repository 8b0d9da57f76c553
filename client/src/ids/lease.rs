//! Lease of worker ids: takes, renews and releases the worker id of a generator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::layout::{Millis, TIME_COUNT, WorkerId};
use super::sequence::IdRange;
use super::{IdError, IdsConfig, UnknownNumberPolicy, WallClock};
use crate::register::{CompareAndSet, Register};
use crate::{Error, Value};

/// Number of keys read concurrently: 1024 keys take a few round trips, without filling a queue.
const READS_COUNT_MAX: usize = 64;

/// Maximum number of scans over all worker ids while other generators take them.
const SCANS_COUNT_MAX: usize = 16;

/// Maximum time until the start of a released worker id that is still taken immediately, because clocks
/// differ slightly.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// Maximum difference of wall clocks. Only relevant for worker ids whose key was lost.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// Holder value of a free worker id.
const NO_HOLDER: u64 = 0;

/// Value of a worker id's key: the holder may issue ids with times before `until_unix_millis`. The key never
/// expires.
///
/// Encoding: the format (1), the holder as u64, the time as u64 in ms since 1970, both little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claim {
    holder: u64,
    until_unix_millis: u64,
}

impl Claim {
    const FORMAT: u8 = 1;
    const BYTES: usize = 17;

    fn encode(self) -> Bytes {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.push(Self::FORMAT);
        bytes.extend(self.holder.to_le_bytes());
        bytes.extend(self.until_unix_millis.to_le_bytes());
        bytes.into()
    }

    fn decode(bytes: &Bytes) -> Result<Self, Error> {
        let fields = match bytes.split_first() {
            Some((&Self::FORMAT, fields)) => fields.as_chunks::<8>(),
            Some(_) | None => (&[][..], &[][..]),
        };
        match fields {
            ([holder, until], []) => Ok(Self {
                holder: u64::from_le_bytes(*holder),
                until_unix_millis: u64::from_le_bytes(*until),
            }),
            _ => Err(Value::Bytes(bytes.clone()).unexpected("a worker id claim")),
        }
    }
}

/// A leased worker id.
#[derive(Debug)]
pub(super) struct HeldWorkerId {
    pub(super) worker_id: WorkerId,
    pub(super) until: Millis,
    /// Time when the write that granted the lease was sent.
    pub(super) sent: Instant,
    /// No other generator can have taken it before this time.
    exclusive_until: Millis,
    holder: u64,
    value: Bytes,
}

/// Result of a scan over all worker ids.
#[derive(Default)]
struct Scan {
    taken: Option<(HeldWorkerId, IdRange)>,
    /// Worker ids that will be free at a later time, with the value of the key.
    free_soon: Vec<(WorkerId, Millis, Bytes)>,
    /// Worker ids without a key.
    unknown: Vec<WorkerId>,
}

/// Result for a worker id that becomes free later.
enum Later {
    Taken(HeldWorkerId, IdRange),
    /// Another generator took it first.
    Conflict,
    /// No such worker id exists.
    None,
}

/// Result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewed {
    Kept,
    Lost,
}

pub(super) struct WorkerIdLease<W> {
    pub(super) register: Arc<dyn Register>,
    pub(super) wall: W,
    pub(super) config: IdsConfig,
}

impl<W: WallClock> WorkerIdLease<W> {
    /// Takes a free worker id, and waits until its range starts.
    pub(super) async fn take(&self, floor: Millis) -> Result<(HeldWorkerId, IdRange), IdError> {
        for _ in 0..SCANS_COUNT_MAX {
            let mut scan = self.scan(floor).await?;
            if let Some(leased) = scan.taken.take() {
                return Ok(leased);
            }
            // Other generators may take or prepare the same worker ids concurrently; then scan again.
            match self.take_later(scan, floor).await? {
                Later::Taken(held, range) => return Ok((held, range)),
                Later::None => return Err(IdError::AllTaken),
                Later::Conflict => {}
            }
        }
        Err(IdError::NoNumber)
    }

    /// Reads the keys of all worker ids, and takes the first one that is free now.
    async fn scan(&self, floor: Millis) -> Result<Scan, IdError> {
        let first = self.config.preferred.unwrap_or_else(|| self.random_worker_id());
        let mut scan = Scan::default();
        let worker_ids: Vec<_> = first.all_from().collect();
        for chunk in worker_ids.chunks(READS_COUNT_MAX) {
            let keys: Vec<_> = chunk.iter().map(|&worker_id| self.key(worker_id)).collect();
            let values = join_all(keys.iter().map(|key| self.register.read(key))).await;
            for (&worker_id, value) in chunk.iter().zip(values) {
                let Some(value) = value? else {
                    scan.unknown.push(worker_id);
                    continue;
                };
                let claim = Claim::decode(&value)?;
                let Some(free_from) = self.free_from(claim)? else {
                    let expires_at = self.config.epoch.since(claim.until_unix_millis);
                    let latest = self.now()?.after(self.config.lease + CLOCK_SKEW_MAX);
                    if claim.holder == NO_HOLDER && expires_at <= latest {
                        scan.free_soon.push((worker_id, expires_at, value));
                    }
                    continue;
                };
                if let Some(held) =
                    self.claim(worker_id, Some(&value), free_from.max(floor)).await?
                {
                    scan.taken = Some(self.wait_for_start(held, free_from, floor).await?);
                    return Ok(scan);
                }
            }
        }
        Ok(scan)
    }

    /// Waits until a worker id that was free can be used.
    async fn wait_for_start(
        &self,
        held: HeldWorkerId,
        free_from: Millis,
        floor: Millis,
    ) -> Result<(HeldWorkerId, IdRange), IdError> {
        let lost_until = self.end_of_lost_claims(held.worker_id).await?;
        if lost_until <= free_from {
            self.wait_until(free_from).await;
            return Ok(with_range(held, free_from.max(floor)));
        }
        match self.wait_and_renew(Some(held), free_from, floor).await? {
            Later::Taken(held, range) => Ok((held, range)),
            Later::Conflict | Later::None => Err(IdError::NoNumber),
        }
    }

    /// Time at which all claims on this worker id have ended that the store may have lost. Called after the own claim,
    /// so that it includes each recovery before this claim.
    async fn end_of_lost_claims(&self, worker_id: WorkerId) -> Result<Millis, IdError> {
        let recovery = match self.config.first_use {
            UnknownNumberPolicy::Wait => self.register.last_recovery(&self.key(worker_id)).await?,
            UnknownNumberPolicy::UseAtOnce => None,
        };
        let Some(recovery) = recovery else { return Ok(Millis::default()) };
        // Each value of this key was computed after the recovery. If it is lost, too, the next generator waits again.
        let key = format!("ids:{}:recovery:{recovery}", self.config.name).into_bytes();
        if let Some(value) = self.register.read(&key).await? {
            return Ok(self.config.epoch.since(Claim::decode(&value)?.until_unix_millis));
        }
        let end = self.now()?.after(self.unknown_wait());
        let new = self.encode(NO_HOLDER, end);
        let swap = CompareAndSet { expected: None, new: &new, lives: None };
        let _others_wait_if_failed = self.register.swap(&key, swap).await;
        Ok(end)
    }

    /// Takes a worker id that becomes free later: one that another generator prepared, or one without a key.
    async fn take_later(&self, scan: Scan, floor: Millis) -> Result<Later, IdError> {
        let must_wait = self.config.first_use == UnknownNumberPolicy::Wait;
        let free_soon = scan.free_soon.first().filter(|_| must_wait || scan.unknown.is_empty());
        if let Some((worker_id, expires_at, value)) = free_soon {
            let free_from = (*expires_at).max(self.now()?);
            let claimed = self.claim(*worker_id, Some(value), free_from.max(floor)).await?;
            return self.wait_and_renew(claimed, free_from, floor).await;
        }
        let Some((&worker_id, others)) = scan.unknown.split_first() else { return Ok(Later::None) };
        let free_from = self.now()?.after(self.unknown_wait());
        let claimed = self.claim(worker_id, None, free_from.max(floor)).await?;
        if claimed.is_some() && must_wait {
            self.mark_free_later(others, free_from).await;
        }
        self.wait_and_renew(claimed, free_from, floor).await
    }

    async fn wait_and_renew(
        &self,
        claimed: Option<HeldWorkerId>,
        free_from: Millis,
        floor: Millis,
    ) -> Result<Later, IdError> {
        let Some(mut held) = claimed else { return Ok(Later::Conflict) };
        let lost_until = self.end_of_lost_claims(held.worker_id).await?;
        // The claim must last beyond the wait.
        if lost_until > free_from && self.renew_from(&mut held, lost_until).await? == Renewed::Lost
        {
            return Err(IdError::NoNumber);
        }
        let free_from = free_from.max(lost_until);
        self.wait_until(free_from).await;
        // The lease started before the wait.
        match self.renew(&mut held).await? {
            Renewed::Kept => {
                let (held, range) = with_range(held, free_from.max(floor));
                Ok(Later::Taken(held, range))
            }
            Renewed::Lost => Err(IdError::NoNumber),
        }
    }

    /// Makes the wait for one worker id without a key count for all of them: generators that need one later
    /// get it immediately. If a write fails here, for any reason, that worker id still needs its own wait.
    async fn mark_free_later(&self, unknown: &[WorkerId], free_from: Millis) {
        let free_claim = self.encode(NO_HOLDER, free_from);
        for chunk in unknown.chunks(READS_COUNT_MAX) {
            let keys: Vec<_> = chunk.iter().map(|&worker_id| self.key(worker_id)).collect();
            let swap = CompareAndSet { expected: None, new: &free_claim, lives: None };
            let results = join_all(keys.iter().map(|key| self.register.swap(key, swap))).await;
            if results.iter().any(Result::is_err) {
                return;
            }
        }
    }

    /// Extends the range of a leased worker id. After an error, the range is unchanged, or the next renewal
    /// detects the change.
    pub(super) async fn renew(&self, held: &mut HeldWorkerId) -> Result<Renewed, IdError> {
        if self.renew_from(held, self.now()?).await? == Renewed::Lost {
            return Ok(Renewed::Lost);
        }
        // Another generator may have taken over, and a recovery may have lost its claim.
        let is_late = self.now()?.after(CLOCK_SKEW_MAX) >= held.exclusive_until;
        if is_late && self.end_of_lost_claims(held.worker_id).await? > self.now()? {
            return Ok(Renewed::Lost);
        }
        held.exclusive_until = held.until;
        Ok(Renewed::Kept)
    }

    async fn renew_from(&self, held: &mut HeldWorkerId, from: Millis) -> Result<Renewed, IdError> {
        let until = self.range_end(from).max(held.until);
        let new = self.encode(held.holder, until);
        let key = self.key(held.worker_id);
        let sent = self.register.now();
        let swap = CompareAndSet { expected: Some(&held.value), new: &new, lives: None };
        let last_error = match self.register.swap(&key, swap).await {
            Ok(Some(_)) => {
                (held.value, held.until, held.sent) = (new, until, sent);
                return Ok(Renewed::Kept);
            }
            Ok(None) => None,
            Err(error @ Error::InDoubt(_)) => Some(error),
            Err(error) => return Err(error.into()),
        };
        // The current value shows the outcome, because no other process writes this holder value.
        let Some(value) = self.register.read(&key).await? else { return Ok(Renewed::Lost) };
        let claim = Claim::decode(&value)?;
        if claim.holder != held.holder {
            return Ok(Renewed::Lost);
        }
        held.until = self.config.epoch.since(claim.until_unix_millis);
        held.value = value;
        if held.value == new {
            held.sent = sent;
            return Ok(Renewed::Kept);
        }
        Err(last_error
            .unwrap_or_else(|| Error::NotDone("an earlier renewal was applied instead".into()))
            .into())
    }

    /// Releases a worker id. No id with the time `unused_from` or later was issued.
    pub(super) async fn release(&self, held: &HeldWorkerId, unused_from: Millis) {
        let new = self.encode(NO_HOLDER, unused_from);
        let key = self.key(held.worker_id);
        let swap = CompareAndSet { expected: Some(&held.value), new: &new, lives: None };
        if let Ok(Some(_)) = self.register.swap(&key, swap).await {
            return;
        }
        // A concurrent renewal may have changed the value. Without a reply, the worker id is free when its
        // range ends.
        if let Ok(Some(value)) = self.register.read(&key).await
            && Claim::decode(&value).is_ok_and(|claim| claim.holder == held.holder)
        {
            let swap = CompareAndSet { expected: Some(&value), new: &new, lives: None };
            let _expires_if_failed = self.register.swap(&key, swap).await;
        }
    }

    /// Wall clock time since the epoch.
    fn now(&self) -> Result<Millis, IdError> {
        let (unix_millis, epoch) = (self.wall.unix_millis(), self.config.epoch);
        let now = epoch.since(unix_millis);
        if epoch.unix(Millis(0)) > unix_millis || now.0 >= TIME_COUNT {
            return Err(IdError::NotInEpoch);
        }
        Ok(now)
    }

    /// Time from which another generator may issue ids with this worker id; `None`: not yet free.
    fn free_from(&self, claim: Claim) -> Result<Option<Millis>, IdError> {
        let now = self.now()?;
        let until = self.config.epoch.since(claim.until_unix_millis);
        let latest = if claim.holder == NO_HOLDER { now.after(AHEAD_MAX) } else { now };
        Ok((until <= latest).then_some(until.max(now)))
    }

    /// Takes a worker id with a range that starts at `free_from`; `None` if another generator took it first.
    async fn claim(
        &self,
        worker_id: WorkerId,
        expected: Option<&Bytes>,
        free_from: Millis,
    ) -> Result<Option<HeldWorkerId>, IdError> {
        // A new value per attempt, so that a delayed write is not mistaken for a later attempt.
        let holder = self.register.random() | 1;
        let until = self.range_end(free_from);
        let new = self.encode(holder, until);
        let key = self.key(worker_id);
        let sent = self.register.now();
        let swap =
            CompareAndSet { expected: expected.map(|value| &**value), new: &new, lives: None };
        let is_ours = match self.register.swap(&key, swap).await {
            Ok(swapped) => swapped.is_some(),
            Err(Error::InDoubt(_)) => self.register.read(&key).await?.as_ref() == Some(&new),
            Err(error) => return Err(error.into()),
        };
        let held =
            HeldWorkerId { worker_id, until, sent, exclusive_until: until, holder, value: new };
        Ok(is_ours.then_some(held))
    }

    /// Time to wait before a worker id without a key is used.
    fn unknown_wait(&self) -> Duration {
        match self.config.first_use {
            UnknownNumberPolicy::Wait => self.config.lease + CLOCK_SKEW_MAX,
            UnknownNumberPolicy::UseAtOnce => Duration::ZERO,
        }
    }

    async fn wait_until(&self, free_from: Millis) {
        loop {
            let now = self.config.epoch.since(self.wall.unix_millis());
            if now >= free_from {
                return;
            }
            self.register.sleep_until(self.register.now() + free_from.since(now)).await;
        }
    }

    fn range_end(&self, from: Millis) -> Millis {
        from.after(self.config.lease).min(Millis(TIME_COUNT))
    }

    fn encode(&self, holder: u64, until: Millis) -> Bytes {
        Claim { holder, until_unix_millis: self.config.epoch.unix(until) }.encode()
    }

    fn key(&self, worker_id: WorkerId) -> Vec<u8> {
        format!("ids:{}:{}", self.config.name, worker_id.get()).into_bytes()
    }

    fn random_worker_id(&self) -> WorkerId {
        let worker_id = self.register.random() & WorkerId::MASK;
        u16::try_from(worker_id).ok().and_then(WorkerId::new).expect("masked to the valid range")
    }
}

fn with_range(held: HeldWorkerId, from: Millis) -> (HeldWorkerId, IdRange) {
    let range = IdRange { worker_id: held.worker_id, from, until: held.until };
    (held, range)
}
