//! Clocks: wall-clock time, which only expiry needs, and partition time, which goes back only by a log entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Source of wall-clock time: the system or a simulation.
pub trait WallClock: Send + Sync + 'static {
    /// The current time. It may be wrong and may jump.
    fn now(&self) -> UnixMillis;

    /// As [`Self::now`], and the part of that millisecond that has passed.
    fn now_with_fraction(&self) -> (UnixMillis, Duration) {
        (self.now(), Duration::ZERO)
    }
}

/// The system's wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> UnixMillis {
        self.now_with_fraction().0
    }

    #[expect(clippy::disallowed_methods, reason = "the only place that reads the system clock")]
    fn now_with_fraction(&self) -> (UnixMillis, Duration) {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let since = since.unwrap_or_default();
        let millis = UnixMillis::new(u64::try_from(since.as_millis()).unwrap_or(0));
        (millis, Duration::from_nanos((since.subsec_nanos() % 1_000_000).into()))
    }
}

/// The last reply of a clock to `TIME`, and the instant at which it was first given.
///
/// Programs use the microseconds as unique, ordered names. So replies increase even while a correction holds the clock
/// back. They never run faster than real time, or frequent calls would take them ahead of deadlines and IDs.
#[derive(Debug, Default)]
struct ReportedTime(Mutex<Option<(Instant, Duration)>>);

impl ReportedTime {
    const STEP: Duration = Duration::from_micros(1);

    /// A clock that is set back by more was wrong, and the replies follow it.
    const LEAD_MAX: Duration = Duration::from_secs(1);

    /// The reply at `now`, when the clock shows this time since the Unix epoch.
    fn next(&self, now: Instant, clock: Duration) -> Duration {
        let mut last = self.0.lock();
        let time = match last.filter(|&(_, time)| time.saturating_sub(clock) <= Self::LEAD_MAX) {
            Some((at, time)) if now >= at + Self::STEP => clock.max(time + Self::STEP),
            Some((_, time)) if clock <= time => return time,
            Some(_) | None => clock,
        };
        *last = Some((now, time));
        time
    }
}

/// Cluster time: the median of the members' clocks at the last synchronization, continued with monotonic
/// time. So a clock that jumps or is wrong can neither expire keys early nor keep them forever, whichever
/// node leads. Only a single member follows its clock.
///
/// A new process has only its own clock, which may be wrong. It must not serve a partition before it is
/// *synchronized*. It is synchronized by a median of enough clocks to outvote a wrong one, or by a member
/// that is synchronized. It uses its own clock if it creates a cluster without at least two other nodes to
/// query. At a start from data folders, the saved time decides between two clocks. If all members are reachable
/// and none is synchronized, they agree on one of their clocks. Such a time counts as right until a third clock
/// contradicts it: then the time jumps, which affects keys with deadlines.
pub(crate) struct SyncedClock {
    own: Arc<dyn WallClock>,
    /// A cluster time, and the instant at which that millisecond began.
    sync: ArcSwapOption<(Instant, UnixMillis)>,
    synced: CancellationToken,
    was_compared: AtomicBool,
    reported: ReportedTime,
}

/// Clock reading of a member: its own clock, and the cluster time if it is synchronized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockReading {
    pub(crate) own: UnixMillis,
    pub(crate) cluster_time: Option<UnixMillis>,
}

impl SyncedClock {
    pub(crate) fn new(own: Arc<dyn WallClock>) -> Self {
        Self {
            own,
            sync: ArcSwapOption::empty(),
            synced: CancellationToken::new(),
            was_compared: AtomicBool::new(false),
            reported: ReportedTime::default(),
        }
    }

    /// This node's own clock, right or wrong, and the cluster time if it is synchronized.
    pub(crate) fn reading(&self, now: Instant) -> ClockReading {
        ClockReading { own: self.own.now(), cluster_time: self.at(now) }
    }

    /// Returns true if the clock is synchronized.
    pub(crate) fn is_synced(&self) -> bool {
        self.synced.is_cancelled()
    }

    /// Returns true if the clocks of other nodes have had a part in the cluster time.
    pub(crate) fn was_compared(&self) -> bool {
        self.was_compared.load(Ordering::Relaxed)
    }

    /// Waits until the clock is synchronized.
    pub(crate) async fn synced(&self) {
        self.synced.cancelled().await;
    }

    /// Uses this node's clock as the cluster time, since no other clock is available.
    pub(crate) fn use_own_clock(&self, now: Instant) {
        let (own, fraction) = self.own.now_with_fraction();
        self.set_cluster_time(now.checked_sub(fraction).unwrap_or(now), own);
    }

    /// Sets the cluster time forward to this node's clock, but not beyond `limit`.
    pub(crate) fn follow_own_clock(&self, now: Instant, limit: UnixMillis) {
        let (own, fraction) = self.own.now_with_fraction();
        if Some(own.min(limit)) > self.at(now) {
            self.set_cluster_time(now.checked_sub(fraction).unwrap_or(now), own.min(limit));
        }
    }

    /// Sets the cluster time back by this step.
    pub(crate) fn step_back(&self, now: Instant, step_ms: u64) {
        let (tick, time) = self.last_tick(now);
        self.set_cluster_time(tick, UnixMillis::new(time.millis().saturating_sub(step_ms)));
    }

    /// Sets the time of a cluster that starts from its folders, if [`Self::sync`] has too few clocks to outvote a wrong one.
    /// The folders prove that the time `past` is over, so the earliest clock after it is the most likely one.
    pub(crate) fn use_first_clock_after(
        &self,
        now: Instant,
        others: &[ClockReading],
        past: UnixMillis,
    ) {
        let own = self.own.now();
        let clocks = others.iter().map(|other| other.own).chain([own]);
        match clocks.filter(|&time| time >= past).min() {
            Some(time) if time != own => self.set_cluster_time(now, time),
            Some(_) | None => self.use_own_clock(now),
        }
    }

    /// Synchronizes the clock with the readings of other members at `now`. `members_count` is the number of
    /// all members. Returns the offset of the cluster time from this node's clock in milliseconds, or `None`
    /// if the clock is still not synchronized.
    ///
    /// The readings are absolute times, not offsets from this node's clock: offsets become invalid when that
    /// clock jumps.
    ///
    /// If the number of clocks is even, the middle two may differ and it is unknown which is right. Then the
    /// previous cluster time, of this node or of a synchronized member, is kept and limited to the range
    /// between them. Without readings from others, it is kept unchanged. If no member is synchronized and all
    /// are present, the earlier of the two is used.
    pub(crate) fn sync(
        &self,
        now: Instant,
        others: &[ClockReading],
        members_count: usize,
    ) -> Option<i64> {
        let (own, fraction) = self.own.now_with_fraction();
        self.was_compared.fetch_or(!others.is_empty(), Ordering::Relaxed);
        let mut clocks: Vec<_> = others.iter().map(|other| other.own).chain([own]).collect();
        clocks.sort_unstable();
        let (lower, upper) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
        let mut cluster_times: Vec<_> =
            others.iter().filter_map(|other| other.cluster_time).collect();
        cluster_times.sort_unstable();
        let before = self
            .at(now)
            .or_else(|| cluster_times.get(cluster_times.len().saturating_sub(1) / 2).copied());
        let agreed = match before {
            Some(before) if others.is_empty() => before,
            Some(before) => before.clamp(lower, upper),
            None if clocks.len() >= MEDIAN_COUNT_MIN || clocks.len() >= members_count => lower,
            None => return None,
        };
        // A time that is kept must not be set again: each time, it would lose a part of a millisecond.
        if self.at(now) != Some(agreed) {
            let fraction = if agreed == own { fraction } else { Duration::ZERO };
            self.set_cluster_time(now.checked_sub(fraction).unwrap_or(now), agreed);
        }
        Some(signed(agreed) - signed(own))
    }

    /// As [`WallClock::now`], for a caller that has just read the monotonic clock.
    pub(crate) fn time_at(&self, now: Instant) -> UnixMillis {
        self.at(now).unwrap_or_else(|| self.own.now())
    }

    /// The time at `now`, after the instant at which that millisecond began.
    pub(crate) fn last_tick(&self, now: Instant) -> (Instant, UnixMillis) {
        let Some(&(start, time)) = self.sync.load().as_deref() else {
            return (now, self.own.now());
        };
        let since_ms = u64::try_from(now.saturating_duration_since(start).as_millis()).unwrap_or(0);
        (start + Duration::from_millis(since_ms), time.plus(since_ms))
    }

    /// The time since the Unix epoch, for `TIME`.
    pub(crate) fn report(&self) -> Duration {
        let now = Instant::now();
        let (time, since) = match self.sync.load().as_deref() {
            Some(&(start, time)) => (time, now.saturating_duration_since(start)),
            None => self.own.now_with_fraction(),
        };
        self.reported.next(now, Duration::from_millis(time.millis()) + since)
    }

    fn set_cluster_time(&self, now: Instant, time: UnixMillis) {
        self.sync.store(Some(Arc::new((now, time))));
        self.synced.cancel();
    }

    fn at(&self, now: Instant) -> Option<UnixMillis> {
        let (measured_at, time) = *self.sync.load().as_deref()?;
        let since = now.saturating_duration_since(measured_at).as_millis();
        Some(time.plus(u64::try_from(since).unwrap_or(u64::MAX)))
    }
}

/// Minimum number of clocks of which one may be wrong.
const MEDIAN_COUNT_MIN: usize = 3;

impl WallClock for SyncedClock {
    fn now(&self) -> UnixMillis {
        self.time_at(Instant::now())
    }
}

fn signed(time: UnixMillis) -> i64 {
    i64::try_from(time.millis()).unwrap_or(i64::MAX)
}

/// Interval between corrections of the partition clocks.
pub(crate) const CORRECTION_INTERVAL: Duration = Duration::from_millis(200);

/// Time by which each correction holds back a clock that is ahead. The tolerated skew (250 ms) is removed by
/// 16 corrections in 3.2 s; keys live 8 % longer meanwhile.
const SLEW_MS: u64 = 16;

/// A clock that is further ahead, because the clock of an earlier leader was wrong, runs at half speed.
const FAR_AHEAD_MS_MIN: u64 = 300;
const SLEW_FAR_AHEAD_MS: u64 = 100;

/// Flag in [`PartitionClock::latest`]. As the highest bit, it makes every later time look smaller.
const HELD: u64 = 1 << 63;

/// Time of one partition on its leader. From its start on, it follows the monotonic clock, so that a jump of
/// the wall clock does not expire keys.
#[derive(Debug)]
pub(crate) struct PartitionClock {
    origin: Instant,
    /// Partition time at `origin`, in microseconds. May be negative in theory.
    at_origin: AtomicI64,
    /// The latest returned time, and the flag [`HELD`].
    latest: AtomicU64,
    /// The latest time before any [`Self::set_back`].
    abandoned: AtomicU64,
    reported: ReportedTime,
}

impl PartitionClock {
    pub(crate) fn new(now: Instant, start: UnixMillis) -> Self {
        let clock = Self {
            origin: now,
            at_origin: AtomicI64::new(0),
            latest: AtomicU64::new(0),
            abandoned: AtomicU64::new(0),
            reported: ReportedTime::default(),
        };
        clock.start(now, start);
        clock
    }

    /// Restarts the clock: at `now` it shows `start`, or the latest returned time if that is later.
    pub(crate) fn start(&self, now: Instant, start: UnixMillis) {
        self.raise(start);
        self.set(now, UnixMillis::new(self.latest.load(Ordering::SeqCst) & !HELD));
    }

    /// Lets a held clock show an earlier time at `now`. It stays held.
    pub(crate) fn set_back(&self, now: Instant, time: UnixMillis) {
        self.abandoned.fetch_max(self.running_at(now).millis(), Ordering::SeqCst);
        self.set(now, time);
        self.latest.store(time.millis() | HELD, Ordering::SeqCst);
    }

    /// The latest time that a fencing token may contain.
    pub(crate) fn latest_used(&self, now: Instant) -> UnixMillis {
        self.running_at(now).max(UnixMillis::new(self.abandoned.load(Ordering::SeqCst)))
    }

    /// Lets [`Self::at`] return no earlier time, even while the clock is held.
    pub(crate) fn raise(&self, time: UnixMillis) {
        let raise =
            |latest: u64| (latest & !HELD < time.millis()).then_some(time.millis() | latest & HELD);
        let _is_later = self.latest.try_update(Ordering::SeqCst, Ordering::SeqCst, raise);
    }

    /// Stops the time of [`Self::at`] until [`Self::release`], and returns it.
    ///
    /// An entry with this time may extend a deadline. If reads used a later time before it is applied, a key could
    /// expire and then return.
    pub(crate) fn hold(&self, now: Instant) -> UnixMillis {
        self.at(now);
        UnixMillis::new(self.latest.fetch_or(HELD, Ordering::SeqCst) & !HELD)
    }

    pub(crate) fn is_held(&self) -> bool {
        self.latest.load(Ordering::SeqCst) & HELD != 0
    }

    /// Ends [`Self::hold`]. Returns false if the clock was not held.
    pub(crate) fn release(&self) -> bool {
        self.latest.fetch_and(!HELD, Ordering::SeqCst) & HELD != 0
    }

    /// Corrects the clock towards `correct_time` at `now`. Must be called every [`CORRECTION_INTERVAL`].
    ///
    /// A clock that is behind is set forward: monotonic clocks drift, and stop while a machine is suspended.
    /// A clock that is ahead, as after a change of leader, runs slower until it is right: each call holds it
    /// back by a small amount.
    pub(crate) fn correct(&self, now: Instant, correct_time: UnixMillis) {
        self.at(now);
        let ahead_ms = self.running_at(now).millis().saturating_sub(correct_time.millis());
        if ahead_ms == 0 {
            return self.set(now, correct_time);
        }
        let slew_ms = if ahead_ms > FAR_AHEAD_MS_MIN { SLEW_FAR_AHEAD_MS } else { SLEW_MS };
        let slew_ms = i64::try_from(ahead_ms.min(slew_ms)).unwrap_or(0);
        self.at_origin.fetch_sub(slew_ms * 1000, Ordering::SeqCst);
    }

    /// The time at `now`; never earlier than a time returned before.
    pub(crate) fn at(&self, now: Instant) -> UnixMillis {
        let (millis, mut latest) =
            (self.running_at(now).millis(), self.latest.load(Ordering::SeqCst));
        if latest < millis {
            latest = self.latest.fetch_max(millis, Ordering::SeqCst).max(millis);
        }
        UnixMillis::new(latest & !HELD)
    }

    /// The time at `now`, even while the clock is held.
    pub(crate) fn running_at(&self, now: Instant) -> UnixMillis {
        let latest = self.latest.load(Ordering::SeqCst) & !HELD;
        UnixMillis::new((self.usec_at(now) / 1000).max(latest))
    }

    /// As [`Self::running_at`], with microseconds: the time since the Unix epoch, for `TIME`.
    pub(crate) fn report(&self, now: Instant) -> Duration {
        let running = Duration::from_millis(self.running_at(now).millis());
        self.reported.next(now, running.max(Duration::from_micros(self.usec_at(now))))
    }

    /// The time at `now`. A correction sets it back.
    fn usec_at(&self, now: Instant) -> u64 {
        let micros = self.at_origin.load(Ordering::Relaxed).saturating_add(self.elapsed_usec(now));
        u64::try_from(micros).unwrap_or(0)
    }

    fn set(&self, now: Instant, time: UnixMillis) {
        // The millisecond may have begun before this clock was created.
        let early_usec = self.origin.saturating_duration_since(now).as_micros() as i64;
        let micros = signed(time).saturating_mul(1000).saturating_add(early_usec);
        self.at_origin.store(micros.saturating_sub(self.elapsed_usec(now)), Ordering::SeqCst);
    }

    fn elapsed_usec(&self, now: Instant) -> i64 {
        let since = now.saturating_duration_since(self.origin).as_micros();
        i64::try_from(since).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that is set by a test.
    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl WallClock for ManualClock {
        fn now(&self) -> UnixMillis {
            UnixMillis::new(self.0.load(Ordering::SeqCst))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_clocks_of_a_single_node_lose_no_fractions_of_milliseconds() {
        let ((_, clock), start) = (clocks(1000), Instant::now());
        clock.use_own_clock(start);
        let partition = PartitionClock::new(start + Duration::from_micros(600), clock.now());
        for step in 1..=1000 {
            let now = start + Duration::from_micros(2700) * step;
            clock.sync(now, &[], 1);
            let (tick, time) = clock.last_tick(now);
            partition.correct(tick, time);
            let later = now + Duration::from_micros(500);
            let expected = UnixMillis::new(1000 + (2700 * u64::from(step) + 500) / 1000);
            assert_eq!((clock.time_at(later), partition.at(later)), (expected, expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_partition_reports_the_microseconds_of_its_node() {
        let (_, clock) = clocks(1000);
        clock.use_own_clock(Instant::now() - Duration::from_micros(2345));
        let partition = PartitionClock::new(Instant::now(), clock.now());
        let (tick, time) = clock.last_tick(Instant::now());
        partition.start(tick, time);
        assert_eq!(clock.report().as_micros(), 1_002_345);
        assert_eq!(partition.report(Instant::now()).as_micros(), 1_002_345);
    }

    #[tokio::test(start_paused = true)]
    async fn reported_times_increase_during_a_correction_but_not_faster_than_real_time() {
        let t0 = Instant::now();
        let clock = PartitionClock::new(t0, UnixMillis::new(5250));
        let after = |usec| clock.report(t0 + Duration::from_micros(usec)).as_micros() - 5_250_000;
        assert_eq!([7, 7, 998].map(after), [7, 7, 998]);
        clock.correct(t0, UnixMillis::new(5000));
        assert_eq!([1000, 1000, 1001, 9000, 20_000].map(after), [999, 999, 1000, 1001, 4000]);
    }

    #[tokio::test(start_paused = true)]
    async fn reported_times_follow_only_a_large_step_back() {
        let (own, clock) = clocks(0);
        for (own_ms, reported_ms) in [(9000, 9000), (8990, 9000), (2000, 2000)] {
            own.0.store(own_ms, Ordering::SeqCst);
            assert_eq!(clock.report().as_millis(), reported_ms);
        }
    }

    fn clocks(own_ms: u64) -> (Arc<ManualClock>, SyncedClock) {
        let own = Arc::new(ManualClock(AtomicU64::new(own_ms)));
        (Arc::clone(&own), SyncedClock::new(own))
    }

    /// Clock readings of nodes that are not synchronized.
    fn readings(clocks_ms: &[u64]) -> Vec<ClockReading> {
        let unsynced = |&ms: &u64| ClockReading { own: UnixMillis::new(ms), cluster_time: None };
        clocks_ms.iter().map(unsynced).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn one_wrong_clock_of_three_is_outvoted() {
        let (_, clock) = clocks(1_000_000);
        let another_wrong = readings(&[1_000_005, 4_600_000]);
        assert_eq!(clock.sync(Instant::now(), &another_wrong, 3), Some(5));
        let (_, clock) = clocks(1_000_000);
        let own_wrong = readings(&[400_000, 399_996]);
        assert_eq!(clock.sync(Instant::now(), &own_wrong, 3), Some(-600_000));
        assert_eq!(clock.now().millis(), 400_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_of_the_system_clock_does_not_change_the_cluster_time() {
        let (own, clock) = clocks(1_000_000);
        clock.sync(Instant::now(), &readings(&[1_000_000; 2]), 3);
        own.0.store(8_200_000, Ordering::SeqCst);
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!(clock.now().millis(), 1_001_000);
        let others = readings(&[1_001_000; 2]);
        assert_eq!(clock.sync(Instant::now(), &others, 3), Some(-7_199_000));
        assert_eq!(clock.now().millis(), 1_001_000);
    }

    #[tokio::test(start_paused = true)]
    async fn two_different_clocks_do_not_change_the_cluster_time() {
        let (own, clock) = clocks(1_000_000);
        clock.sync(Instant::now(), &readings(&[1_000_000; 2]), 3);
        own.0.store(8_200_000, Ordering::SeqCst);
        assert_eq!(clock.sync(Instant::now(), &readings(&[1_000_000]), 3), Some(-7_200_000));
        let alone = clock.sync(Instant::now(), &[], 3);
        assert_eq!(alone, Some(-7_200_000), "also without other clocks");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_node_waits_for_a_synchronized_member() {
        let (_, clock) = clocks(8_200_000);
        let now = Instant::now();
        assert_eq!(clock.sync(now, &[], 3), None);
        assert_eq!(clock.sync(now, &readings(&[1_000_000]), 3), None, "it could be either");
        assert!(!clock.is_synced());
        // The clock of this node is wrong too, but the node is synchronized.
        let synced = ClockReading {
            own: UnixMillis::new(9_000_000),
            cluster_time: Some(UnixMillis::new(1_000_000)),
        };
        clock.sync(now, &[synced, readings(&[1_000_000])[0]], 3);
        assert_eq!(clock.now().millis(), 8_200_000, "median of the three system clocks");

        let (_, clock) = clocks(1_000_001);
        clock.sync(now, &[synced], 3);
        assert_eq!(clock.now().millis(), 1_000_001, "already between both system clocks");
        assert!(clock.is_synced());
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_cluster_is_synchronized_if_all_members_are_present() {
        let (_, bootstrap_node) = clocks(1_000_000);
        bootstrap_node.use_own_clock(Instant::now());
        assert!(bootstrap_node.is_synced());
        let (_, alone) = clocks(1_000_000);
        assert_eq!(alone.sync(Instant::now(), &[], 1), Some(0));
        let (_, one) = clocks(1_000_000);
        let (_, other) = clocks(1_000_900);
        assert_eq!(one.sync(Instant::now(), &readings(&[1_000_900]), 2), Some(0));
        assert_eq!(other.sync(Instant::now(), &readings(&[1_000_000]), 2), Some(-900));
    }

    #[tokio::test(start_paused = true)]
    async fn the_saved_time_decides_between_two_clocks() {
        let (behind, right, ahead) = (400_000, 1_000_000, 8_200_000);
        for (own, other) in [(right, behind), (behind, right), (right, ahead), (ahead, right)] {
            let (_, clock) = clocks(own);
            let past = UnixMillis::new(990_000);
            clock.use_first_clock_after(Instant::now(), &readings(&[other]), past);
            assert_eq!(clock.now().millis(), right, "of {own} and {other}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_partition_never_goes_back() {
        let t0 = Instant::now();
        let clock = PartitionClock::new(t0, UnixMillis::new(5_000));
        let after = |ms| clock.at(t0 + Duration::from_millis(ms)).millis();
        assert_eq!(after(0), 5_000);
        assert_eq!(after(70), 5_070);
        clock.start(t0 + Duration::from_millis(100), UnixMillis::new(1_000));
        assert_eq!(after(100), 5_070, "a clock that was set back stands still");
        assert_eq!(after(130), 5_100);
        clock.start(t0 + Duration::from_millis(200), UnixMillis::new(9_000));
        assert_eq!(after(200), 9_000);
    }

    /// Readings of a clock that starts this far ahead, every 10 ms, each with the right time.
    fn corrected(ahead_ms: u64, lasts: Duration) -> Vec<(u64, u64)> {
        let t0 = Instant::now();
        let clock = PartitionClock::new(t0, UnixMillis::new(1_000_000 + ahead_ms));
        let samples = (0..lasts.as_millis() as u64).step_by(10).map(|ms| {
            let (now, expected) = (t0 + Duration::from_millis(ms), 1_000_000 + ms);
            if Duration::from_millis(ms).as_millis().is_multiple_of(CORRECTION_INTERVAL.as_millis())
            {
                clock.correct(now, UnixMillis::new(expected));
            }
            (clock.at(now).millis(), expected)
        });
        samples.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_ahead_is_corrected_within_five_seconds() {
        let samples = corrected(250, Duration::from_secs(8));
        assert!(samples.is_sorted_by_key(|&(samples, _)| samples));
        assert!(
            samples.iter().all(|(samples, expected)| samples >= expected),
            "the clock is never behind"
        );
        let second = |second: usize| samples[100 * second..100 * (second + 1)].iter();
        assert!(
            second(0).all(|(samples, expected)| samples - expected > 150),
            "the clock is only slowed down"
        );
        assert!(second(5).all(|(samples, expected)| samples == expected), "{:?}", samples[500]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_far_ahead_runs_at_half_speed() {
        let samples = corrected(60_000, Duration::from_secs(130));
        assert!(samples.is_sorted_by_key(|&(samples, _)| samples));
        let (at_a_minute, _) = samples[6000];
        assert!((1_089_000..1_091_000).contains(&at_a_minute), "{at_a_minute}");
        assert!(samples.last().is_some_and(|(samples, expected)| samples == expected));
    }
}
