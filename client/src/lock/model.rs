//! Random histories of locks: the production code runs on processes with separate clocks, which pause and
//! crash, over a network with delays and losses.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::register::sim::{Faults, Process, Store};

const KEY: &str = "the lock";
const LEASE: Duration = Duration::from_secs(2);

/// The protected resource: stores the greatest fencing token.
#[derive(Default)]
struct Resource {
    greatest: AtomicU64,
}

impl Resource {
    fn accepts(&self, fence: Version) -> bool {
        self.greatest.fetch_max(fence.0, Ordering::Relaxed) <= fence.0
    }
}

/// State of one history.
struct World {
    store: Arc<Store>,
    resource: Resource,
    /// Processes that got the lock and have not released it, as seen from outside.
    holders: Mutex<Vec<(usize, Arc<LockState>)>>,
    fences: Mutex<Vec<Version>>,
    served: Mutex<Vec<usize>>,
    done: AtomicUsize,
}

impl World {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            store: Arc::default(),
            resource: Resource::default(),
            holders: Mutex::default(),
            fences: Mutex::default(),
            served: Mutex::default(),
            done: AtomicUsize::new(0),
        })
    }

    fn process(&self, faults: Faults, rate: u32, seed: u64) -> (Arc<Process>, Locks) {
        let process = Process::new(&self.store, faults, rate, seed);
        let locks = Locks::with_register(Arc::clone(&process) as _);
        (process, locks)
    }

    /// Records that a process acquired the lock.
    fn granted(&self, client: usize, guard: &LockGuard) {
        self.check();
        if guard.is_held() {
            let last = self.fences.lock().last().copied();
            assert!(last < Some(guard.fence()), "fences increase: {last:?}, {:?}", guard.fence());
            self.fences.lock().push(guard.fence());
        }
        self.holders.lock().push((client, Arc::clone(&guard.lock_state)));
        self.served.lock().push(client);
        self.check();
    }

    /// Checks that at most one process holds the lock, each by its own clock.
    fn check(&self) {
        let mut holders = self.holders.lock();
        holders.retain(|(_, held)| !held.lost.is_cancelled());
        let held: Vec<_> = holders.iter().filter(|(_, held)| held.is_held()).collect();
        let client: Vec<_> = held.iter().map(|(client, _)| client).collect();
        assert!(held.len() <= 1, "{client:?} hold the lock at {:?}", Instant::now());
    }
}

fn in_simulated_time<F: Future>(scenario: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(scenario)
}

const CALM: Faults =
    Faults { refused: 0, request_lost: 0, reply_lost: 0, late: 0, delay_ms_max: 3 };

#[tokio::test(start_paused = true)]
async fn a_released_lock_is_granted_to_the_next_waiter() {
    let world = World::new();
    let (_, one) = world.process(CALM, 1000, 1);
    let (_, other) = world.process(CALM, 1000, 2);
    let guard = one.lock(KEY, LEASE).await.expect("it is free");
    assert_eq!(other.try_lock(KEY, LEASE).await.expect("an answer").map(|it| it.fence()), None);
    let next = tokio::spawn(async move { other.lock(KEY, LEASE).await });
    sleep(LEASE * 10).await;
    assert!(guard.is_held() && !next.is_finished());
    let fence = guard.fence();
    assert_eq!(guard.unlock().await, UnlockOutcome::Released);
    let began = Instant::now();
    let next = next.await.expect("no panic").expect("it is free");
    assert!(next.fence() > fence);
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    drop(next);
    sleep(Duration::from_millis(50)).await;
    assert_eq!(world.store.read(KEY.as_bytes()), None, "no entry is left");
}

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_crashed_holder_is_free_after_its_lease() {
    let world = World::new();
    let (dead, one) = world.process(CALM, 1000, 1);
    let (_, other) = world.process(CALM, 1000, 2);
    let guard = one.lock(KEY, LEASE).await.expect("it is free");
    dead.pause();
    let began = Instant::now();
    let next = other.lock(KEY, LEASE).await.expect("the lock is granted eventually");
    assert!((LEASE..LEASE * 3 / 2).contains(&began.elapsed()), "{:?}", began.elapsed());
    assert!(next.fence() > guard.fence() && !guard.is_held());
    // Without waiters it is free when the key expires.
    drop(next);
    let (dead, one) = world.process(CALM, 1000, 3);
    let _guard = one.lock(KEY, LEASE).await.expect("it is free");
    dead.pause();
    sleep(LEASE * 2).await;
    assert!(other.try_lock(KEY, LEASE).await.is_ok_and(|guard| guard.is_some()));
}

#[tokio::test(start_paused = true)]
async fn a_guarded_future_is_dropped_when_the_lock_is_lost() {
    let world = World::new();
    let (process, locks) = world.process(CALM, 1000, 1);
    let guard = locks.lock(KEY, LEASE).await.expect("it is free");
    let lost = guard.lost();
    assert_eq!(guard.run(async { 7 }).await, Ok(7));
    process.set_faults(Faults { request_lost: 1000, ..CALM });
    let began = Instant::now();
    assert_eq!(guard.run(std::future::pending::<()>()).await, Err(LockLost));
    assert!(began.elapsed() < LEASE && lost.is_cancelled() && !guard.is_held());
    assert_eq!(guard.unlock().await, UnlockOutcome::WasLost);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_the_key_is_detected_at_the_next_renewal() {
    let world = World::new();
    let (_, locks) = world.process(CALM, 1000, 1);
    let guard = locks.lock(KEY, LEASE).await.expect("it is free");
    world.store.clear();
    let began = Instant::now();
    guard.lost().cancelled().await;
    assert!(began.elapsed() <= LEASE / 2);
    assert_eq!(guard.unlock().await, UnlockOutcome::WasLost);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_counts_from_the_time_of_its_request() {
    let world = World::new();
    let (process, one) = world.process(CALM, 1000, 1);
    let (_, other) = world.process(CALM, 1000, 2);
    let guard = one.lock(KEY, LEASE).await.expect("it is free");
    world.granted(1, &guard);
    let holder = || {
        let state = LockQueue::decode(&world.store.read(KEY.as_bytes()).expect("it is there"));
        state.expect("a lock").holder
    };
    let before = holder();
    while holder() == before {
        sleep(Duration::from_micros(100)).await;
    }
    process.pause();
    let next = tokio::spawn(async move { other.lock(KEY, LEASE).await });
    sleep(LEASE / 2).await;
    // It receives this answer now, and none after it.
    process.set_faults(Faults { request_lost: 1000, ..CALM });
    process.resume();
    while !next.is_finished() {
        sleep(Duration::from_millis(1)).await;
    }
    world.granted(2, &next.await.expect("no panic").expect("the lock is granted eventually"));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_does_not_take_a_new_lease_for_an_expired_one_of_the_same_call() {
    let world = World::new();
    let (first, one) = world.process(CALM, 1000, 1);
    let (second, other) = world.process(CALM, 1000, 2);
    let holder = tokio::spawn(async move { one.lock(KEY, LEASE).await });
    first.set_faults(Faults { delay_ms_max: 200, ..CALM });
    while world.store.read(KEY.as_bytes()).is_none() {
        sleep(Duration::from_micros(100)).await;
    }
    // The reply comes after the key has expired, so the call acquires the lock again.
    first.pause();
    let waiter = tokio::spawn(async move { other.lock(KEY, LEASE).await });
    sleep(LEASE / 4).await;
    second.pause();
    sleep(WAITER_LEASE * 2).await;
    first.set_faults(CALM);
    first.resume();
    let guard = holder.await.expect("no panic").expect("it is free");
    second.resume();
    sleep(LEASE / 8).await;
    assert!(guard.is_held());
    assert!(!waiter.is_finished(), "both hold the lock");
}

#[tokio::test(start_paused = true)]
async fn a_crashed_waiter_is_skipped_and_a_cancelled_one_is_removed() {
    let world = World::new();
    let (_, one) = world.process(CALM, 1000, 1);
    let (dead, waits) = world.process(CALM, 1000, 2);
    let (_, other) = world.process(CALM, 1000, 3);
    let guard = one.lock(KEY, LEASE).await.expect("it is free");
    let _never = tokio::spawn(async move { waits.lock(KEY, LEASE).await });
    sleep(Duration::from_millis(100)).await;
    dead.pause();
    let gave_up = timeout(LEASE, other.lock(KEY, LEASE)).await;
    assert!(gave_up.is_err());
    let next = tokio::spawn(async move { other.lock(KEY, LEASE).await });
    sleep(Duration::from_millis(100)).await;
    let state = LockQueue::decode(&world.store.read(KEY.as_bytes()).expect("it is there"));
    assert_eq!(state.expect("a lock").queue.len(), 2);
    guard.unlock().await;
    let began = Instant::now();
    assert!(next.await.expect("no panic").is_ok());
    assert!(began.elapsed() < WAITER_LEASE + Duration::from_millis(500));
}

#[tokio::test(start_paused = true)]
async fn without_the_cluster_a_waiter_gets_an_error() {
    let world = World::new();
    let (_, locks) = world.process(Faults { refused: 1000, ..CALM }, 1000, 1);
    let began = Instant::now();
    assert!(matches!(locks.lock(KEY, LEASE).await, Err(Error::NotDone(_))));
    assert!(began.elapsed() < WAITER_LEASE * 2);
}

#[tokio::test(start_paused = true)]
async fn waiters_beyond_the_queue_limit_get_the_lock_too() {
    let world = World::new();
    let tasks: Vec<_> = (0..100)
        .map(|number| {
            let (world, (_, locks)) = (Arc::clone(&world), world.process(CALM, 1000, number));
            tokio::spawn(async move {
                let guard = locks.lock(KEY, LEASE).await.expect("the lock is granted eventually");
                world.granted(0, &guard);
                guard.unlock().await
            })
        })
        .collect();
    for task in tasks {
        assert_eq!(task.await.expect("no panic"), UnlockOutcome::Released);
    }
}

/// Acquires the lock repeatedly, and uses the resource under it.
async fn run_client(
    client: usize,
    world: Arc<World>,
    process: Arc<Process>,
    locks: Locks,
    work_ms: u64,
) {
    loop {
        process.resumed().await;
        let Ok(guard) = locks.lock(KEY, LEASE).await else { continue };
        world.granted(client, &guard);
        let fence = guard.fence();
        let work = async {
            for _ in 0..work_ms / 10 {
                // This runs only while the lock is held, so no other process can have used a greater fencing
                // token.
                assert!(guard.is_held() && world.resource.accepts(fence));
                process.sleep_until(process.now() + Duration::from_millis(10)).await;
            }
        };
        let outcome = guard.run(work).await;
        // A request that was sent while the lock was held, and arrives when another process may hold it.
        let late = Arc::clone(&world);
        tokio::spawn(async move {
            sleep(LEASE).await;
            late.resource.accepts(fence);
        });
        let was_held = guard.is_held();
        let unlocked = guard.unlock().await;
        if outcome.is_err() {
            assert!(!was_held && unlocked != UnlockOutcome::Released);
        }
        world.done.fetch_add(1, Ordering::Relaxed);
        process.sleep_until(process.now() + Duration::from_millis(5)).await;
    }
}

#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    faults: [u32; 4],
    way_ms_max: u64,
    work_ms: u64,
    /// The process that is paused or resumed, true for resume, and the time until the next event.
    events: Vec<(usize, bool, u16)>,
}

const PROCESSES: usize = 5;

fn plan() -> impl Strategy<Value = Plan> {
    let events = prop::collection::vec((0..PROCESSES, any::<bool>(), 0_u16..2500), 0..40);
    let faults = prop::array::uniform4(0_u32..60);
    (0_u64..1 << 32, faults, 1_u64..300, 10_u64..3000, events).prop_map(
        |(seed, faults, way_ms_max, work_ms, events)| Plan {
            seed,
            faults,
            way_ms_max,
            work_ms,
            events,
        },
    )
}

async fn history(plan: Plan) {
    let world = World::new();
    let [refused, request_lost, reply_lost, late] = plan.faults;
    let faults = Faults { refused, request_lost, reply_lost, late, delay_ms_max: plan.way_ms_max };
    let mut processes = Vec::new();
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..PROCESSES {
        // 955 to 1045: the clocks run within 10 % of each other.
        let rate = [955, 1045, 1000, 955, 1045][client];
        let (process, locks) = world.process(faults, rate, plan.seed + client as u64);
        processes.push(Arc::clone(&process));
        clients.spawn(run_client(client, Arc::clone(&world), process, locks, plan.work_ms));
    }
    let checked_world = Arc::clone(&world);
    clients.spawn(async move {
        loop {
            sleep(Duration::from_millis(1)).await;
            checked_world.check();
        }
    });
    let scenario = async {
        for (client, resumed, wait_ms) in &plan.events {
            if *resumed {
                processes[*client].resume()
            } else {
                processes[*client].pause()
            }
            sleep(Duration::from_millis((*wait_ms).into())).await;
        }
        // No more faults, except one process that stays dead: all others must get the lock repeatedly.
        let dead = plan.events.first().map(|event| event.0);
        for (client, process) in processes.iter().enumerate() {
            process.set_faults(CALM);
            if Some(client) == dead { process.pause() } else { process.resume() }
        }
        sleep(Duration::from_secs(30)).await;
        world.served.lock().clear();
        sleep(Duration::from_millis(plan.work_ms) * 20 + Duration::from_secs(60)).await;
        let served = world.served.lock().clone();
        for client in (0..PROCESSES).filter(|client| Some(*client) != dead) {
            let times = served.iter().filter(|&&it| it == client).count();
            assert!(times >= 3, "{client} had the lock {times} times in {served:?}");
        }
    };
    tokio::select! {
        biased;
        ended = clients.join_next() => panic!("a client ended: {ended:?}"),
        () = scenario => {}
    }
}

/// Without faults, waiters get the lock in the order of the queue.
async fn fair_history(seed: u64, arrival_ms: Vec<u16>) {
    let world = World::new();
    let (_, first) = world.process(CALM, 1000, seed);
    let guard = first.lock(KEY, LEASE).await.expect("it is free");
    let mut tasks = Vec::new();
    for (client, &after_ms) in arrival_ms.iter().enumerate() {
        let (_, locks) = world.process(CALM, 1000, seed + 1 + client as u64);
        let world = Arc::clone(&world);
        tasks.push(tokio::spawn(async move {
            sleep(Duration::from_millis(after_ms.into())).await;
            let guard = locks.lock(KEY, LEASE).await.expect("the lock is granted eventually");
            world.granted(client, &guard);
            sleep(Duration::from_millis(20)).await;
            guard.unlock().await
        }));
    }
    sleep(Duration::from_secs(5)).await;
    let state = LockQueue::decode(&world.store.read(KEY.as_bytes()).expect("it is there"));
    let queue = state.expect("a lock").queue;
    assert_eq!(queue.len(), arrival_ms.len());
    guard.unlock().await;
    let mut served = Vec::new();
    while served.len() < queue.len() {
        sleep(Duration::from_millis(1)).await;
        let value = world.store.read(KEY.as_bytes());
        let holder = value.and_then(|value| LockQueue::decode(&value).ok()?.holder);
        served.extend(holder.map(|it| it.id).filter(|id| !served.contains(id)));
    }
    assert_eq!(served, queue.iter().map(|member| member.id).collect::<Vec<_>>());
    for task in tasks {
        assert_eq!(task.await.expect("no panic"), UnlockOutcome::Released);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn locks_are_exclusive_with_increasing_fences_and_no_starvation(plan in plan()) {
        in_simulated_time(history(plan));
    }

    #[test]
    fn waiters_get_the_lock_in_fifo_order(
        seed in 0_u64..1 << 32,
        arrival_ms in prop::collection::vec(0_u16..2000, 1..20),
    ) {
        in_simulated_time(fair_history(seed, arrival_ms));
    }
}
