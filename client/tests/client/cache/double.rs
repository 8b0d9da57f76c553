//! Test double of a cluster level: one store, and a separate network for each process, with delays and
//! faults.
//!
//! Load leases follow the rules of the nodes: one valid token for each key. It becomes invalid when it
//! expires, when the key is written or removed, and, for an entry with tags, when one of them is invalidated.
//! Cached values follow the real rules: each process tracks its freshness, invalidations arrive in order and
//! with a delay, and probes are answered behind them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use scatterhoard_client::level::{
    ClusterLevel, Content, Entry, Invalidation, LeaseToken, LoadLease, LookupMode, LookupOutcome,
    LookupResult, MonotonicNanos, SetCondition, StoredValue, Validator,
};
use scatterhoard_client::{Clock, Error};
use scatterhoard_near::{
    ChangeCounters, FreshnessProver, KeyHash, LeaderTerm, LogIndex, PartitionFreshness, Probe,
};
use scatterhoard_slots::{Slot, SlotRange};
use tokio::sync::{Notify, broadcast, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Staleness bound of cached values.
pub(crate) const BOUND: Duration = Duration::from_millis(200);

const PROBES_EVERY: Duration = Duration::from_millis(20);

/// Random numbers for tests: the same sequence for each seed.
pub(crate) struct TestRng(AtomicU64);

impl TestRng {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self(AtomicU64::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x5CA7)))
    }

    fn number(&self) -> u64 {
        let mut number = self.0.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
        number = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        number = (number ^ (number >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        number ^ (number >> 31)
    }

    pub(crate) fn below(&self, end: u64) -> u64 {
        self.number() % end.max(1)
    }

    /// A random time up to `duration_max`, in steps of 0.1 ms.
    pub(crate) fn time(&self, duration_max: Duration) -> Duration {
        Duration::from_micros(self.below(duration_max.as_micros() as u64 / 100 + 1) * 100)
    }

    /// True with this probability in percent.
    pub(crate) fn percent(&self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// The store shared by all processes.
pub(crate) struct Store {
    state: Mutex<State>,
    /// Notified when a lease ends.
    lease_ended: Notify,
    processes: Mutex<Vec<mpsc::UnboundedSender<(Instant, StreamMessage)>>>,
    pub(crate) lookups_count: AtomicUsize,
    pub(crate) requests_count: AtomicUsize,
    rng: Arc<TestRng>,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<Vec<u8>, KeyState>,
    /// Last invalidation of each tag.
    tags: HashMap<Bytes, u64>,
    steps: u64,
    tokens: u64,
}

#[derive(Default)]
struct KeyState {
    entry: Option<StoredEntry>,
    lease: Option<(LeaseToken, Instant, u64)>,
}

#[derive(Clone)]
struct StoredEntry {
    content: Content,
    soft: Option<Instant>,
    hard: Option<Instant>,
    tags: Vec<Bytes>,
    step: u64,
}

#[derive(Clone)]
enum StreamMessage {
    Changed(Bytes),
    Answered(Probe),
    Lost,
}

/// Connection of one process to the store.
pub(crate) struct Link {
    store: Arc<Store>,
    prover: Arc<Mutex<FreshnessProver>>,
    freshness: Arc<PartitionFreshness>,
    messages: mpsc::UnboundedSender<(Instant, StreamMessage)>,
    changes: broadcast::Sender<Invalidation>,
    pub(crate) faults: Faults,
}

/// Faults between one process and the store.
pub(crate) struct Faults {
    /// No connection: each request fails.
    pub(crate) down: AtomicBool,
    /// All messages are lost without an error.
    pub(crate) hangs: AtomicBool,
    /// Percentage of requests that are lost before or after their execution.
    pub(crate) lost_percent: AtomicU64,
    /// Number of next fills that are executed, but whose replies are lost.
    pub(crate) fill_replies_lost: AtomicUsize,
    /// Number of next lookups whose answers are delayed, and the delay.
    pub(crate) delayed_lookups: Mutex<(usize, Duration)>,
    /// Invalidations are delayed until this is reset.
    pub(crate) invalidations_paused: AtomicBool,
    /// The stream is broken: its content is lost, up to the detection.
    broken: AtomicBool,
    /// Maximum delay in each direction, in microseconds.
    pub(crate) delay_max_us: AtomicU64,
}

impl Store {
    pub(crate) fn new(rng: &Arc<TestRng>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            lease_ended: Notify::new(),
            processes: Mutex::default(),
            lookups_count: AtomicUsize::new(0),
            requests_count: AtomicUsize::new(0),
            rng: Arc::clone(rng),
        })
    }

    /// Connects a new process.
    pub(crate) fn link(self: &Arc<Self>) -> Arc<Link> {
        let slots = SlotRange::new(0, 1).expect("one slot, which stands for all");
        let freshness = Arc::new(PartitionFreshness::new(slots, Arc::new(ChangeCounters::new(8))));
        let prover = Arc::new(Mutex::new(FreshnessProver::new(Arc::clone(&freshness), BOUND)));
        let (messages, received) = mpsc::unbounded_channel();
        self.processes.lock().push(messages.clone());
        let changes = broadcast::Sender::new(64);
        let faults = Faults {
            down: AtomicBool::new(false),
            hangs: AtomicBool::new(false),
            lost_percent: AtomicU64::new(0),
            fill_replies_lost: AtomicUsize::new(0),
            delayed_lookups: Mutex::default(),
            invalidations_paused: AtomicBool::new(false),
            broken: AtomicBool::new(false),
            delay_max_us: AtomicU64::new(0),
        };
        let link = Arc::new(Link {
            store: Arc::clone(self),
            prover,
            freshness,
            messages,
            changes,
            faults,
        });
        tokio::spawn(process_messages(Arc::clone(&link), received));
        tokio::spawn(probe(Arc::downgrade(&link)));
        link
    }

    /// Sends an invalidation to all processes, before the change is acknowledged.
    fn send_invalidation(&self, key: &[u8]) {
        for process in self.processes.lock().iter() {
            let _ =
                process.send((Instant::now(), StreamMessage::Changed(Bytes::copy_from_slice(key))));
        }
    }

    fn change(&self, state: &mut State, key: &[u8], entry: Option<StoredEntry>) {
        let key_state = state.slots.entry(key.to_vec()).or_default();
        key_state.entry = entry;
        key_state.lease = None;
        self.lease_ended.notify_waiters();
        self.send_invalidation(key);
    }
}

impl State {
    fn step(&mut self) -> u64 {
        self.steps += 1;
        self.steps
    }

    /// The current entry of a key.
    fn entry(&self, key: &[u8], now: Instant) -> Option<StoredEntry> {
        let entry = self.slots.get(key)?.entry.clone()?;
        let is_expired = entry.hard.is_some_and(|hard| hard <= now);
        let is_stale =
            entry.tags.iter().any(|tag| self.tags.get(tag).is_some_and(|step| *step > entry.step));
        (!is_expired && !is_stale).then_some(entry)
    }

    fn lease(&self, key: &[u8], now: Instant) -> Option<(LeaseToken, Duration, u64)> {
        let (token, until, step) = self.slots.get(key)?.lease?;
        (now < until).then(|| (token, until - now, step))
    }

    fn give_lease(&mut self, key: &[u8], now: Instant, lasts: Duration) -> LoadLease {
        self.tokens += 1;
        let (token, step) = (LeaseToken(self.tokens), self.step());
        self.slots.entry(key.to_vec()).or_default().lease = Some((token, now + lasts, step));
        LoadLease { token, lasts }
    }

    fn lookup(&mut self, key: &[u8], mode: LookupMode, now: Instant) -> LookupOutcome {
        let remaining = |end: Option<Instant>| end.map(|end| end.saturating_duration_since(now));
        let entry = self.entry(key, now);
        if let Some(StoredEntry { content: Content::Negative, hard, .. }) = entry {
            return LookupOutcome::Negative { lives_for: remaining(hard) };
        }
        let value = entry.and_then(|entry| match entry.content.clone() {
            Content::Value(bytes) => Some((bytes, entry)),
            Content::Negative => None,
        });
        let leased = self.lease(key, now);
        match (value, mode) {
            (Some((bytes, entry)), mode) => {
                let overdue = entry.soft.is_some_and(|soft| soft <= now);
                let refresh = match mode {
                    LookupMode::Lease { lasts, .. } if overdue && leased.is_none() => {
                        Some(self.give_lease(key, now, lasts))
                    }
                    LookupMode::Lease { .. } | LookupMode::Peek => None,
                };
                LookupOutcome::Value(StoredValue {
                    bytes,
                    fresh_for: remaining(entry.soft).or(remaining(entry.hard)),
                    lives_for: remaining(entry.hard),
                    refresh,
                })
            }
            (None, LookupMode::Peek) => LookupOutcome::Absent,
            (None, LookupMode::Lease { lasts, .. }) => match leased {
                Some((_, at_most, _)) => LookupOutcome::Wait { at_most },
                None => LookupOutcome::Load(self.give_lease(key, now, lasts)),
            },
        }
    }
}

impl Link {
    /// Simulates one request: both delays, and its effect on the store.
    async fn request<T>(
        &self,
        write: bool,
        action: impl FnOnce(&mut State) -> T,
    ) -> Result<T, Error> {
        self.store.requests_count.fetch_add(1, Ordering::Relaxed);
        let duration_max = Duration::from_micros(self.faults.delay_max_us.load(Ordering::Relaxed));
        let delay = || sleep(self.store.rng.time(duration_max));
        if self.faults.hangs.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        if self.faults.down.load(Ordering::Relaxed) {
            return Err(Error::NotDone("no connection".to_owned()));
        }
        let lost = || self.store.rng.percent(self.faults.lost_percent.load(Ordering::Relaxed));
        let in_doubt = || match write {
            true => Error::InDoubt("the connection was lost".to_owned()),
            false => Error::NotDone("the connection was lost".to_owned()),
        };
        delay().await;
        if lost() {
            return Err(in_doubt());
        }
        let result = action(&mut self.store.state.lock());
        delay().await;
        if lost() || self.faults.down.load(Ordering::Relaxed) {
            return Err(in_doubt());
        }
        Ok(result)
    }

    async fn find(&self, key: &[u8], mode: LookupMode) -> Result<LookupResult, Error> {
        self.store.lookups_count.fetch_add(1, Ordering::Relaxed);
        let slot = Slot::new(0).expect("there is one");
        let ticket = self.freshness.begin_load(slot, KeyHash::from_key(key, 0), Clock::new().now());
        let outcome = self.request(false, |state| state.lookup(key, mode, Instant::now())).await?;
        let late = {
            let mut late = self.faults.delayed_lookups.lock();
            let remaining = late.0.checked_sub(1);
            remaining.map(|remaining| std::mem::replace(&mut late.0, remaining)).map(|_| late.1)
        };
        sleep(late.unwrap_or_default()).await;
        let lives_for = match &outcome {
            LookupOutcome::Value(stored) => stored.lives_for,
            LookupOutcome::Negative { lives_for } => *lives_for,
            LookupOutcome::Absent | LookupOutcome::Load(_) | LookupOutcome::Wait { .. } => None,
        };
        let validator =
            self.freshness.complete_load(ticket.expect("all slots are there"), lives_for);
        Ok(LookupResult { found: outcome, validator })
    }

    pub(crate) fn set_down(&self, down: bool) {
        self.faults.down.store(down, Ordering::Relaxed);
    }

    pub(crate) fn set_delay(&self, duration_max: Duration) {
        self.faults.delay_max_us.store(duration_max.as_micros() as u64, Ordering::Relaxed);
    }

    /// Breaks the stream of invalidations: pending ones are lost, and the process detects it.
    pub(crate) fn cut(&self) {
        self.faults.broken.store(true, Ordering::Relaxed);
        let _ = self.messages.send((Instant::now(), StreamMessage::Lost));
    }
}

/// Processes the invalidations in order, each some time after it was sent.
async fn process_messages(
    link: Arc<Link>,
    mut received: mpsc::UnboundedReceiver<(Instant, StreamMessage)>,
) {
    let leader_term = LeaderTerm::default();
    while let Some((sent, messages)) = received.recv().await {
        let duration_max = Duration::from_micros(link.faults.delay_max_us.load(Ordering::Relaxed));
        sleep_until(sent + link.store.rng.time(duration_max)).await;
        while link.faults.invalidations_paused.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(1)).await;
        }
        let broken = link.faults.broken.load(Ordering::Relaxed);
        match messages {
            StreamMessage::Changed(_) | StreamMessage::Answered(_) if broken => {}
            StreamMessage::Changed(key) => {
                link.freshness.invalidate_key(KeyHash::from_key(&key, 0));
                let _ = link.changes.send(Invalidation::Key(key));
            }
            StreamMessage::Answered(probe) => {
                let mut prover = link.prover.lock();
                prover.probe_answered(probe, leader_term, LogIndex::new(0));
                prover.reached(leader_term, LogIndex::new(0));
            }
            StreamMessage::Lost => {
                link.faults.broken.store(false, Ordering::Relaxed);
                link.prover.lock().reset();
                let _ = link.changes.send(Invalidation::Everything);
            }
        }
    }
}

/// Sends probes periodically.
async fn probe(link: std::sync::Weak<Link>) {
    while let Some(link) = link.upgrade() {
        let asked = link.prover.lock().probe_sent(Clock::new().now());
        let duration_max = Duration::from_micros(link.faults.delay_max_us.load(Ordering::Relaxed));
        sleep(link.store.rng.time(duration_max)).await;
        let reached = !link.faults.down.load(Ordering::Relaxed);
        if reached && !link.faults.hangs.load(Ordering::Relaxed) {
            let _ = link.messages.send((Instant::now(), StreamMessage::Answered(asked)));
        }
        drop(link);
        sleep(PROBES_EVERY).await;
    }
}

fn stored_entry(entry: &Entry, step: u64, now: Instant) -> StoredEntry {
    StoredEntry {
        content: entry.content.clone(),
        soft: entry.soft.map(|soft| now + soft),
        hard: entry.hard.map(|hard| now + hard),
        tags: entry.tags.clone(),
        step,
    }
}

impl ClusterLevel for Link {
    fn lookup<'a>(
        &'a self,
        key: &'a [u8],
        mode: LookupMode,
    ) -> BoxFuture<'a, Result<LookupResult, Error>> {
        self.find(key, mode).boxed()
    }

    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        mode: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
        join_all(keys.iter().map(move |key| self.find(key, mode))).boxed()
    }

    fn wait<'a>(&'a self, key: &'a [u8], at_most: Duration) -> BoxFuture<'a, Result<(), Error>> {
        let wait = async move {
            self.request(false, |_| ()).await?;
            let ended = async {
                loop {
                    let ended = self.store.lease_ended.notified();
                    let lease = self.store.state.lock().lease(key, Instant::now());
                    let Some((_, remaining, _)) = lease else { return };
                    let _either = timeout(remaining, ended).await;
                }
            };
            let _either = timeout(at_most, ended).await;
            self.request(false, |_| ()).await
        };
        wait.boxed()
    }

    fn fill<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
        entry: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let fill = async move {
            let filled = self.request(true, |state| {
                let now = Instant::now();
                let Some((live, _, since)) = state.lease(key, now) else { return false };
                let is_stale = |tag| state.tags.get(tag).is_some_and(|step| *step > since);
                if live != token || entry.tags.iter().any(is_stale) {
                    return false;
                }
                let entry = stored_entry(entry, state.step(), now);
                self.store.change(state, key, Some(entry));
                true
            });
            let filled = filled.await?;
            let lost = &self.faults.fill_replies_lost;
            if lost.load(Ordering::Relaxed) > 0 {
                lost.fetch_sub(1, Ordering::Relaxed);
                return Err(Error::InDoubt("the reply was lost".to_owned()));
            }
            Ok(filled)
        };
        fill.boxed()
    }

    fn release<'a>(
        &'a self,
        key: &'a [u8],
        token: LeaseToken,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let release = self.request(true, move |state| {
            let live = state.lease(key, Instant::now()).is_some_and(|(live, ..)| live == token);
            if let (true, Some(key_state)) = (live, state.slots.get_mut(key)) {
                key_state.lease = None;
                self.store.lease_ended.notify_waiters();
            }
            live
        });
        release.boxed()
    }

    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        when: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let set = self.request(true, move |state| {
            let now = Instant::now();
            let bytes = state.entry(key, now).and_then(|entry| match entry.content {
                Content::Value(bytes) => Some(bytes),
                Content::Negative => None,
            });
            let holds = match when {
                SetCondition::Always => true,
                SetCondition::Absent => bytes.is_none(),
                SetCondition::Present => bytes.is_some(),
                SetCondition::Equal(expected) => bytes.as_ref() == Some(expected),
            };
            if holds {
                let entry = stored_entry(entry, state.step(), now);
                self.store.change(state, key, Some(entry));
            }
            holds
        });
        set.boxed()
    }

    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        let set = |(key, entry): &'a (Bytes, Entry)| {
            self.set(key, entry, &SetCondition::Always).map(|set| set.map(drop))
        };
        join_all(entries.iter().map(set)).boxed()
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        let remove = self.request(true, move |state| {
            let there = state.entry(key, Instant::now());
            self.store.change(state, key, None);
            there.is_some_and(|entry| entry.content != Content::Negative)
        });
        remove.boxed()
    }

    fn invalidate_tags<'a>(&'a self, tags: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>> {
        let invalidate = self.request(true, move |state| {
            let step = state.step();
            state.tags.extend(tags.iter().map(|tag| (tag.clone(), step)));
            let carries = |entry: &StoredEntry| entry.tags.iter().any(|tag| tags.contains(tag));
            for (key, key_state) in &state.slots {
                if key_state.entry.as_ref().is_some_and(carries) {
                    self.store.send_invalidation(key);
                }
            }
        });
        invalidate.boxed()
    }

    fn invalidate_prefix<'a>(&'a self, prefix: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        let invalidate = self.request(true, move |state| {
            let keys = state.slots.keys().filter(|key| key.starts_with(prefix));
            for key in Vec::from_iter(keys.cloned()) {
                self.store.change(state, &key, None);
            }
        });
        invalidate.boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness.may_serve(validator, now)
    }

    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness.is_dead(validator, now)
    }

    fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.changes.subscribe()
    }
}
