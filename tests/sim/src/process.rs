//! A process on a simulated host: its own runtime, with its own monotonic clock that the simulation advances.
//!
//! A suspended process does nothing while its clock continues, as after `SIGSTOP`: its host still receives
//! data for it. A process can also be suspended exactly at a failpoint.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_node::settings::Config;
use scatterhoard_node::storage::Disk;
use scatterhoard_node::{Environment, Node};
use scatterhoard_replication::failpoints::Failpoint;
use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use super::allocator::RandomAllocator;
use super::disk::SimDisk;
use super::host::ProcessState;

/// Maximum lag of a clock that catches up step by step. Beyond it, the clock jumps.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

thread_local! {
    /// The host whose process is running; 0 if none is.
    static RUNNING: Cell<usize> = const { Cell::new(0) };
    static ARMED: RefCell<BTreeMap<usize, Arc<ArmedFailpoint>>> = const { RefCell::new(BTreeMap::new()) };
}

/// An armed failpoint, which suspends a host's process, or only its tasks.
#[derive(Debug)]
struct ArmedFailpoint {
    point: Failpoint,
    /// If true, only the task is suspended, and the rest of the process continues.
    tasks_only: bool,
    /// Notified when the process reaches the failpoint.
    reached: Notify,
    /// Resume the suspended tasks.
    waiters: Mutex<Vec<oneshot::Sender<()>>>,
}

/// Returns the host whose process is running, if there is one.
pub(super) fn running_host() -> Option<usize> {
    Some(RUNNING.get()).filter(|&host| host != 0)
}

/// Returns a future that suspends the caller until it is resumed, if this failpoint is armed.
pub(super) fn suspend_at(at: Failpoint) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
    let failpoint = ARMED.with_borrow(|armed| armed.get(&running_host()?).cloned())?;
    let mut held = failpoint.waiters.lock();
    if failpoint.point != at || !(failpoint.tasks_only || held.is_empty()) {
        return None;
    }
    let (resume, wait) = oneshot::channel();
    held.push(resume);
    if !failpoint.tasks_only {
        failpoint.reached.notify_one();
    }
    Some(Box::pin(async move {
        let _told_or_dead = wait.await;
    }))
}

/// Signals to a process, and its reported state.
#[derive(Clone, Debug)]
pub(super) struct Channels {
    pub(super) leave: Arc<Notify>,
    pub(super) stop: Arc<Notify>,
    pub(super) process_state: Arc<Mutex<ProcessState>>,
    /// Set before a new node starts in this process, and cleared when the invariants count it as a new process.
    pub(super) rejoins: Arc<Mutex<bool>>,
}

/// A process with the type of its result.
pub(super) struct Process<T> {
    host: usize,
    runtime: Runtime,
    main: JoinHandle<T>,
    /// Target time of its clock.
    clock_target: Instant,
    /// Rate of its clock: 1.0 is correct.
    clock_rate: f64,
    /// If true, it is suspended while its clock continues.
    paused: bool,
    /// It runs in one of this many steps.
    run_interval: u32,
    steps_count: u32,
}

impl Process<ProcessState> {
    /// Starts a node.
    pub(super) fn start_node(
        host: usize,
        config: Config,
        environment: Environment,
        disk: Option<SimDisk>,
        lines: Channels,
        pace: f64,
    ) -> Self {
        let seed = environment.seed;
        Self::start(host, seed, pace, run_node(config, environment, disk, lines))
    }
}

impl<T: Send + 'static> Process<T> {
    /// Starts a process that runs `main`. `machine` is 0 for a process that is not a node.
    pub(super) fn start(
        machine: usize,
        seed: u64,
        pace: f64,
        main: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        let seed = RngSeed::from_bytes(&seed.to_le_bytes());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(seed)
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .build()
            .expect("a runtime without I/O can always be created");
        // Timers of a runtime count milliseconds from its start.
        let now = runtime.block_on(async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Instant::now()
        });
        let main = runtime.spawn(main);
        Self {
            host: machine,
            runtime,
            main,
            clock_target: now,
            clock_rate: pace,
            paused: false,
            run_interval: 1,
            steps_count: 0,
        }
    }

    /// Advances the process by this time. Returns its result if it has ended.
    pub(super) fn step(&mut self, tick: Duration) -> Option<T> {
        self.clock_target += tick.mul_f64(self.clock_rate);
        self.steps_count = self.steps_count.wrapping_add(1);
        if self.paused || !self.steps_count.is_multiple_of(self.run_interval) {
            return None;
        }
        RUNNING.set(self.host);
        let failpoint = ARMED.with_borrow(|armed| armed.get(&self.host).cloned());
        let now = self.clock_target;
        let reached = self.runtime.block_on(async {
            let behind = now.saturating_duration_since(Instant::now());
            if behind > CATCH_UP_MAX {
                tokio::time::advance(behind).await;
            }
            match &failpoint {
                Some(failpoint) => tokio::select! {
                    biased;
                    () = failpoint.reached.notified() => Some(failpoint.point),
                    () = tokio::time::sleep_until(now) => None,
                },
                None => {
                    tokio::time::sleep_until(now).await;
                    None
                }
            }
        });
        RUNNING.set(0);
        if let Some(point) = reached {
            info!(host = self.host, ?point, "held at a failpoint");
            self.paused = true;
        }
        let main = &mut self.main;
        main.is_finished().then(|| match self.runtime.block_on(main) {
            Ok(ended) => ended,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        })
    }

    /// Suspends the process.
    pub(super) fn pause(&mut self) {
        self.paused = true;
    }

    /// Resumes the process; its clock then jumps to its target time.
    pub(super) fn resume(&mut self) {
        disarm_failpoint(self.host);
        self.paused = false;
    }

    /// Runs the process in only one of `share` steps, as on a busy machine.
    pub(super) fn starve(&mut self, share: u32) {
        self.run_interval = share;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused
    }

    /// Sets the rate of its clock.
    pub(super) fn set_clock_rate(&mut self, pace: f64) {
        self.clock_rate = pace;
    }
}

impl<T> Drop for Process<T> {
    fn drop(&mut self) {
        disarm_failpoint(self.host);
    }
}

/// Arms a failpoint for the host's process. When the process next reaches it, either the whole process is
/// suspended, or only each task that reaches it, as if that task's thread were suspended.
pub(super) fn arm_failpoint(host: usize, point: Failpoint, tasks_only: bool) {
    let failpoint =
        ArmedFailpoint { point, tasks_only, reached: Notify::new(), waiters: Mutex::default() };
    ARMED.with_borrow_mut(|armed| armed.insert(host, Arc::new(failpoint)));
}

/// Returns true if a process is suspended at the armed failpoint of its host; `None` if no failpoint is
/// armed.
pub(super) fn is_failpoint_reached(host: usize) -> Option<bool> {
    ARMED
        .with_borrow(|armed| armed.get(&host).map(|failpoint| !failpoint.waiters.lock().is_empty()))
}

/// Disarms the failpoint of a host, and resumes a process that is suspended there.
pub(super) fn disarm_failpoint(host: usize) {
    if let Some(failpoint) = ARMED.with_borrow_mut(|armed| armed.remove(&host)) {
        for resume in failpoint.waiters.lock().drain(..) {
            let _it_may_be_dead = resume.send(());
        }
    }
}

/// Main function of a node's process: the same as that of the binary, without the command line.
async fn run_node(
    config: Config,
    environment: Environment,
    disk: Option<SimDisk>,
    lines: Channels,
) -> ProcessState {
    let Environment { net, wall, mut seed, state_dir } = environment;
    let mut next = Some(config);
    let mut ended = ProcessState::None;
    while let Some(config) = next.take() {
        let (net, wall, state_dir) = (Arc::clone(&net), Arc::clone(&wall), state_dir.clone());
        let environment = Environment { net, wall, seed, state_dir };
        ended = run_member(config, environment, disk.clone(), &lines, &mut next).await;
        *lines.rejoins.lock() = next.is_some();
        while *lines.rejoins.lock() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        seed = seed.rotate_left(17) ^ 0x5bd1_e995_5bd1_e995;
    }
    ended
}

/// Sets `next` if a new node must join in place of this one.
async fn run_member(
    config: Config,
    environment: Environment,
    disk: Option<SimDisk>,
    lines: &Channels,
    next: &mut Option<Config>,
) -> ProcessState {
    let timeout: Duration = config.leave_timeout;
    let allocator = config.active_defrag.then(|| RandomAllocator::new(environment.seed));
    let disk = disk.map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    let node = match Node::listen_with_disk(config.clone(), environment, Vec::new(), disk).await {
        Ok(node) => node,
        Err(error) => return ProcessState::Refused(error.to_string()),
    };
    if let Some(allocator) = allocator {
        node.defragment_with(Arc::new(allocator));
    }
    if let Err(error) = node.join_or_create().await {
        node.shutdown().await;
        return ProcessState::Refused(error.to_string());
    }
    info!(node = %node.id(), "a member");
    *lines.process_state.lock() = ProcessState::Member;
    let ended = tokio::select! {
        biased;
        () = node.stopped() => ProcessState::Removed,
        () = lines.stop.notified() => {
            node.stop(timeout).await;
            ProcessState::Left
        }
        () = lines.leave.notified() => {
            node.leave(timeout).await;
            ProcessState::Left
        }
        () = node.leave_requested() => {
            node.leave_when_dispensable(timeout).await;
            ProcessState::Left
        }
    };
    *next = node.config_to_rejoin(config).filter(|_| ended == ProcessState::Removed);
    if next.is_some() {
        *lines.process_state.lock() = ProcessState::Joining;
    }
    node.shutdown().await;
    ended
}
