//! Scenarios and random histories of id generators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Barrier;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use proptest::prelude::*;
use tokio::time::{Instant, sleep};

use super::layout::Millis;
use super::sequence::{IdRange, Next, Sequence};
use super::*;
use crate::register::sim::{Faults, Process, Store};

const NUMBER: WorkerId = WorkerId::new(7).expect("below 1024");

fn sequence(from: u64, until: u64) -> Sequence {
    let sequence = Sequence::stopped();
    sequence.begin(IdRange { worker_id: NUMBER, from: Millis(from), until: Millis(until) });
    sequence
}

fn issued(next: Next) -> Id {
    match next {
        Next::Id(id) => id,
        other => panic!("{other:?} instead of an id"),
    }
}

#[test]
fn after_4096_ids_the_next_millisecond_is_awaited() {
    let sequence = sequence(100, 200);
    let ids: BTreeSet<_> = (0..4096).map(|_| issued(sequence.next(Millis(100)))).collect();
    assert_eq!(ids.len(), 4096);
    assert!(ids.iter().all(|id| id.time() == Millis(100)));
    assert_eq!(sequence.next(Millis(100)), Next::Wait(Millis(101)));
    let parts = IdEpoch::DEFAULT.parse(issued(sequence.next(Millis(101))));
    assert_eq!((parts.number, parts.sequence), (NUMBER, 0));
    assert_eq!(parts.unix_millis, 1_704_067_200_000 + 101);
}

#[test]
fn a_clock_10_ms_behind_is_awaited_and_one_further_behind_is_an_error() {
    let sequence = sequence(100, 200);
    let before = issued(sequence.next(Millis(150)));
    assert_eq!(sequence.next(Millis(140)), Next::Wait(Millis(150)));
    assert_eq!(sequence.next(Millis(139)), Next::ClockBack(Millis(11)));
    assert!(issued(sequence.next(Millis(150))) > before);
}

#[test]
fn no_id_is_issued_outside_the_range() {
    let sequence = sequence(100, 200);
    assert_eq!(sequence.next(Millis(99)), Next::Wait(Millis(100)));
    for beyond in [200, 201, 1 << 41, 1 << 42, u64::MAX] {
        assert_eq!(sequence.next(Millis(beyond)), Next::OutOfRange, "{beyond}");
    }
    let last = issued(sequence.next(Millis(199)));
    assert_eq!(sequence.stop(), Some(last));
    assert_eq!(sequence.next(Millis(199)), Next::OutOfRange);
    sequence.resume(last);
    sequence.extend(Millis(300));
    assert_eq!(issued(sequence.next(Millis(299))).time(), Millis(299));
}

proptest! {
    #[test]
    fn with_any_clock_ids_increase_and_stay_in_the_range(
        steps in prop::collection::vec((-30_i64..30, 1_usize..2000), 1..100),
    ) {
        let sequence = sequence(1000, 1500);
        let (mut now, mut last) = (1000_i64, None);
        for (step, count) in steps {
            now = (now + step).max(0);
            for _ in 0..count {
                match sequence.next(Millis(now as u64)) {
                    Next::Id(id) => {
                        prop_assert!(Some(id) > last);
                        prop_assert!((1000..1500).contains(&id.time().0));
                        prop_assert_eq!(id.time().0, now as u64);
                        last = Some(id);
                    }
                    Next::Wait(time) => prop_assert!(time.0 > now as u64 && time.0 <= now as u64 + 10),
                    Next::ClockBack(by) => prop_assert!(by.0 > 10),
                    Next::OutOfRange => prop_assert!(now >= 1500),
                }
            }
        }
    }

    #[test]
    fn an_id_is_parsed_into_its_parts(time in 1_u64..1 << 41, number in 0_u16..1024) {
        let number = WorkerId::new(number).expect("below 1024");
        let sequence = Sequence::stopped();
        let (from, until) = (Millis(time), Millis(time + 1));
        sequence.begin(IdRange { worker_id: number, from, until });
        for sequence_number in 0..3 {
            let id = issued(sequence.next(from));
            let unix_millis = IdEpoch::DEFAULT.unix(from);
            let parts = IdParts { unix_millis, number, sequence: sequence_number };
            prop_assert_eq!(IdEpoch::DEFAULT.parse(id), parts);
            prop_assert_eq!(Id::from_bits(id.bits()), Some(id));
            prop_assert!(id.signed() > 0);
        }
    }
}

/// Threads request ids concurrently while another thread withdraws, resumes or replaces the range.
#[test]
fn threads_get_unique_increasing_ids_while_ranges_change() {
    const THREADS: usize = 4;
    const UNTIL: u64 = 1_000;
    let (clock, sequence) = (AtomicU64::new(1), Sequence::stopped());
    let start = Barrier::new(THREADS + 1);
    let issued = std::thread::scope(|scope| {
        let issue = || {
            let mut ids = Vec::new();
            start.wait();
            while clock.load(Ordering::Relaxed) < UNTIL {
                match sequence.next(Millis(clock.load(Ordering::Relaxed))) {
                    Next::Id(id) => ids.push(id),
                    Next::Wait(_) => std::thread::yield_now(),
                    Next::ClockBack(_) | Next::OutOfRange => {}
                }
            }
            ids
        };
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(issue)).collect();
        start.wait();
        let mut until = 0;
        for time in 1..=UNTIL {
            clock.store(time, Ordering::Relaxed);
            let number = WorkerId::new((time / 40 % 2) as u16).expect("below 1024");
            if time % 40 == 1 {
                let from = sequence.stop().map_or(1, |last| last.time().0 + 1).max(time);
                until = time + 30;
                let (from, until) = (Millis(from), Millis(until.max(from)));
                sequence.begin(IdRange { worker_id: number, from, until });
            } else if time % 7 == 0 {
                let last = sequence.stop().expect("it was begun");
                sequence.resume(last);
            } else if time % 5 == 0 {
                until = until.max(time + 20);
                sequence.extend(Millis(until));
            }
            std::thread::yield_now();
        }
        threads.into_iter().map(|it| it.join().expect("no panic")).collect::<Vec<_>>()
    });
    let mut all = BTreeSet::new();
    for ids in &issued {
        assert!(ids.is_sorted_by(|one, next| one < next), "a thread saw ids grow");
        assert!(ids.iter().all(|&id| all.insert(id)), "an id was issued twice");
    }
    assert!(!all.is_empty());
}

/// A wall clock that a test can set.
#[derive(Clone)]
struct Clock {
    process: Arc<Process>,
    offset_ms: Arc<AtomicI64>,
}

/// 2025-01-01.
const BEGAN: i64 = 1_735_689_600_000;

impl Clock {
    fn of(process: &Arc<Process>) -> Self {
        let offset_ms = Arc::new(AtomicI64::new(0));
        Self { process: Arc::clone(process), offset_ms }
    }

    fn step(&self, by_ms: i64) {
        self.offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl WallClock for Clock {
    fn unix_millis(&self) -> u64 {
        let since = self.process.age().as_millis() as i64;
        (BEGAN + since + self.offset_ms.load(Ordering::Relaxed)) as u64
    }
}

struct Machine {
    process: Arc<Process>,
    clock: Clock,
}

impl Machine {
    fn of(store: &Arc<Store>, seed: u64) -> Self {
        Self::with(store, Faults { delay_ms_max: 2, ..Faults::default() }, 1000, seed)
    }

    fn with(store: &Arc<Store>, faults: Faults, rate: u32, seed: u64) -> Self {
        let process = Process::new(store, faults, rate, seed);
        Self { clock: Clock::of(&process), process }
    }

    async fn lease(&self, config: &IdsConfig) -> Result<IdGenerator<Clock>, IdError> {
        let register: Arc<dyn Register> = Arc::clone(&self.process) as _;
        IdGenerator::lease_from(register, self.clock.clone(), config.clone()).await
    }
}

fn config() -> IdsConfig {
    IdsConfig { preferred: WorkerId::new(3), ..IdsConfig::new("test") }
}

fn parts(id: Id) -> IdParts {
    IdEpoch::DEFAULT.parse(id)
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[tokio::test(start_paused = true)]
async fn a_released_worker_id_is_reused_at_once_after_the_last_id() {
    let store = Arc::default();
    let machine = Machine::of(&store, 1);
    let began = Instant::now();
    let ids = machine.lease(&config()).await.expect("a number");
    assert!(began.elapsed() >= seconds(11), "nothing was known of the number");
    let last = ids.next().await.expect("an id");
    assert_eq!(parts(last).number.get(), 3);
    ids.close().await;
    let other = Machine::of(&store, 2);
    let began = Instant::now();
    let ids = other.lease(&config()).await.expect("a number");
    assert!(began.elapsed() < seconds(2));
    assert!(ids.next().await.is_ok_and(|id| id > last && parts(id).number.get() == 3));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_generator_of_a_name_waits() {
    let store = Arc::default();
    let config = IdsConfig::new("test");
    let machines: Vec<_> = (1..=20).map(|seed| Machine::of(&store, seed)).collect();
    let began = Instant::now();
    let first = machines[0].lease(&config);
    let second = async {
        sleep(seconds(5)).await;
        machines[1].lease(&config).await
    };
    let (first, second) = tokio::join!(first, second);
    assert!((seconds(11)..seconds(12)).contains(&began.elapsed()), "{:?}", began.elapsed());
    let began = Instant::now();
    let others = machines[2..].iter().map(|machine| machine.lease(&config));
    let others = futures_util::future::join_all(others).await;
    assert!(began.elapsed() < seconds(1), "{:?}", began.elapsed());
    let mut workers = std::collections::BTreeSet::new();
    for ids in [first, second].into_iter().chain(others) {
        let id = ids.expect("a number").next().await.expect("an id");
        assert!(workers.insert(parts(id).number.get()), "two generators have the same number");
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_id_of_a_crashed_generator_is_free_after_its_range() {
    let store = Arc::default();
    let (dead, successor) = (Machine::of(&store, 1), Machine::of(&store, 2));
    let config = IdsConfig { first_use: UnknownNumberPolicy::UseAtOnce, ..config() };
    let ids = dead.lease(&config).await.expect("a number");
    let last = ids.next().await.expect("an id");
    dead.process.pause();
    let early = successor.lease(&config).await.expect("a number");
    assert_ne!(parts(early.next().await.expect("an id")).number.get(), 3);
    sleep(seconds(15)).await;
    let late = successor.lease(&config).await.expect("a number");
    let id = late.next().await.expect("an id");
    assert!(id > last && parts(id).number.get() == 3);
    // A generator that was only paused detects the loss and continues with another worker id.
    dead.process.resume();
    assert_eq!(ids.try_next(), Err(IdError::NoNumber));
    sleep(seconds(1)).await;
    let id = ids.next().await.expect("an id");
    assert!(id > last && parts(id).number.get() != 3);
}

#[tokio::test(start_paused = true)]
async fn without_the_cluster_ids_stop_before_the_lease_ends() {
    let store = Arc::default();
    let machine = Machine::of(&store, 1);
    let config = IdsConfig { first_use: UnknownNumberPolicy::UseAtOnce, ..config() };
    let ids = machine.lease(&config).await.expect("a number");
    sleep(seconds(60)).await;
    let mut last = ids.next().await.expect("it was renewed");
    // Requests are lost, while the process continues.
    let stuck = Faults { request_lost: 1000, ..Faults::default() };
    machine.process.set_faults(stuck);
    let began = Instant::now();
    while let Ok(id) = ids.next().await {
        assert!(id > last);
        last = id;
        sleep(Duration::from_millis(10)).await;
    }
    assert!((seconds(5)..seconds(9)).contains(&began.elapsed()), "{:?}", began.elapsed());
    machine.process.set_faults(Faults::default());
    sleep(seconds(3)).await;
    assert!(ids.next().await.is_ok_and(|id| id > last));
}

#[tokio::test(start_paused = true)]
async fn a_small_clock_step_back_is_awaited_and_a_large_one_is_an_error() {
    let store = Arc::default();
    let machine = Machine::of(&store, 1);
    let config = IdsConfig { first_use: UnknownNumberPolicy::UseAtOnce, ..config() };
    let ids = machine.lease(&config).await.expect("a number");
    let first = ids.next().await.expect("an id");
    machine.clock.step(-10);
    assert!(matches!(ids.try_next(), Err(IdError::Wait(_))));
    let second = ids.next().await.expect("an id");
    assert!(second > first);
    machine.clock.step(-500);
    assert!(matches!(ids.next().await, Err(IdError::ClockBack { .. })));
    sleep(seconds(1)).await;
    assert!(ids.next().await.is_ok_and(|id| id > second));
}

#[tokio::test(start_paused = true)]
async fn after_the_loss_of_all_keys_no_worker_id_is_used_twice() {
    let store: Arc<Store> = Arc::default();
    let (one, other) = (Machine::of(&store, 1), Machine::of(&store, 2));
    let config = config();
    let ids = one.lease(&config).await.expect("a number");
    store.clear();
    let successor = tokio::spawn({
        let config = config.clone();
        async move { other.lease(&config).await.expect("a number").next().await }
    });
    let mut last = None;
    while let Ok(id) = ids.next().await {
        last = Some(id);
        sleep(Duration::from_millis(10)).await;
    }
    let id = successor.await.expect("no panic").expect("an id");
    assert!(parts(id).number.get() == 3 && Some(id) > last);
}

#[tokio::test(start_paused = true)]
async fn no_id_is_issued_twice_after_a_recovery_has_lost_a_claim() {
    let store: Arc<Store> = Arc::default();
    let machines: Vec<_> = (1..=3).map(|seed| Machine::of(&store, seed)).collect();
    machines[0].lease(&config()).await.expect("a number").close().await;
    let replica = store.replica();
    let first = machines[0].lease(&config()).await.expect("a number");
    // It continues for as long as possible, because it does not learn of the recovery.
    machines[0].process.pause();
    store.recover_from(replica);

    let second = machines[1].lease(&config()).await.expect("a number");
    let mut issued = BTreeSet::new();
    for _ in 0..1000 {
        let id = second.next().await.expect("an id");
        assert_eq!(parts(id).number.get(), 3);
        assert!(first.try_next().into_iter().chain([id]).all(|id| issued.insert(id)), "{id} twice");
        sleep(Duration::from_millis(20)).await;
    }
    let began = Instant::now();
    machines[2].lease(&config()).await.expect("a number");
    assert!(began.elapsed() < seconds(1), "one wait counts for all generators");
}

#[tokio::test(start_paused = true)]
async fn no_id_is_issued_twice_after_a_recovery_has_restored_an_ended_claim() {
    let store: Arc<Store> = Arc::default();
    let machines: Vec<_> = (1..=2).map(|seed| Machine::of(&store, seed)).collect();
    let first = machines[0].lease(&config()).await.expect("a number");
    machines[0].process.pause();
    sleep(seconds(30)).await;
    let replica = store.replica();
    let second = machines[1].lease(&config()).await.expect("a number");
    machines[1].process.pause();
    store.recover_from(replica);
    machines[0].process.resume();

    let mut issued = BTreeSet::new();
    for _ in 0..1000 {
        for id in first.try_next().into_iter().chain(second.try_next()) {
            assert!(issued.insert(id), "{id} twice");
        }
        sleep(Duration::from_millis(20)).await;
    }
    first.next().await.expect("another number");
}

proptest! {
    #[test]
    fn an_id_is_converted_to_numbers_and_ordered_texts(bits in 0_u64..1 << 63, shift in 1..63) {
        let [id, earlier] = [bits, bits >> shift].map(|bits| Id::from_bits(bits).expect("63 bits"));
        prop_assert_eq!(Id::try_from(i64::from(id)), Ok(id));
        prop_assert_eq!(id.to_string().parse(), Ok(id));
        prop_assert_eq!(Id::from_prefixed(&id.with_prefix("my_feed"), "my_feed"), Ok(id));
        prop_assert!(earlier.with_prefix("feed") <= id.with_prefix("feed"));
    }
}

#[test]
fn other_texts_and_negative_numbers_are_no_ids() {
    for text in ["post_1", "feed1", "feeds_1", "1"] {
        assert_eq!(Id::from_prefixed(text, "feed"), Err(InvalidId::Prefix), "{text}");
    }
    for text in ["feed_", "feed_+1", "feed_-1", "feed_1 ", "feed_9223372036854775808"] {
        assert_eq!(Id::from_prefixed(text, "feed"), Err(InvalidId::Number), "{text}");
    }
    assert_eq!(Id::try_from(-1), Err(InvalidId::Number));
}

#[tokio::test(start_paused = true)]
async fn a_full_millisecond_is_awaited_without_busy_waiting() {
    let store = Arc::default();
    let machine = Machine::of(&store, 1);
    let config = IdsConfig { first_use: UnknownNumberPolicy::UseAtOnce, ..config() };
    let ids = machine.lease(&config).await.expect("a number");
    // The paused clock advances only while a task waits: a busy loop would never end.
    let mut all = BTreeSet::new();
    for _ in 0..3 * 4096 + 1 {
        assert!(all.insert(ids.next().await.expect("an id")));
    }
    let times: BTreeSet<_> = all.iter().map(|id| id.time()).collect();
    assert!(times.len() >= 4);
}

/// Generators with wrong clocks and an unreliable network; some of them stop temporarily or permanently.
async fn history(seed: u64, plan: Vec<(u8, u16)>) {
    let store: Arc<Store> = Arc::default();
    let faults =
        Faults { refused: 20, request_lost: 50, reply_lost: 50, late: 50, delay_ms_max: 40 };
    let config = IdsConfig { first_use: UnknownNumberPolicy::UseAtOnce, ..config() };
    let mut machines = Vec::new();
    for number in 0..4 {
        let rate = 955 + 30 * number;
        let machine = Machine::with(&store, faults, rate, seed + u64::from(number));
        // Up to two seconds of difference, in both directions.
        machine.clock.step((i64::from(number) - 2) * 1000);
        machines.push((machine, None::<IdGenerator<Clock>>));
    }
    let mut issued = BTreeMap::new();
    for (index, (what, wait_ms)) in plan.into_iter().enumerate() {
        let count = machines.len();
        let (machine, ids) = &mut machines[index % count];
        match what {
            0 => machine.process.pause(),
            1 => machine.process.resume(),
            2 => machine.clock.step(i64::from(wait_ms) - 1000),
            3 => drop(ids.take()),
            _ => {}
        }
        if ids.is_none() && what > 3 {
            let leased = tokio::time::timeout(seconds(20), machine.lease(&config)).await;
            *ids = leased.ok().and_then(Result::ok);
        }
        for ids in machines.iter().filter_map(|(_, ids)| ids.as_ref()) {
            for _ in 0..3 {
                // Paused generators are called, too: the worst possible clock behaviour.
                if let Ok(id) = ids.try_next() {
                    assert_eq!(issued.insert(id, index), None, "{id} twice; replay with {seed}");
                }
            }
        }
        sleep(Duration::from_millis(wait_ms.into())).await;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn generators_never_issue_the_same_id(
        seed in 0_u64..1 << 32,
        plan in prop::collection::vec((0_u8..12, 0_u16..3000), 1..80),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(history(seed, plan));
    }
}
