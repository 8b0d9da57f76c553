//! A simulated host and the processes of its node.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_node::settings::Config;
use scatterhoard_node::{Environment, StateDir};
use tokio::sync::{Notify, mpsc};
use tracing::info;

use super::client::Port;
use super::clock::SimClock;
use super::cluster::Names;
use super::disk::{FOLDER, SimDisk};
use super::firewall::Firewall;
use super::invariants::Invariants;
use super::kernel::{self, DatagramFaults, HostNet, Syscall};
use super::process::{Channels, Process};
use super::state_dir::SimStateDir;

/// HTTP port of a node.
pub(super) const HTTP: u16 = 8379;

/// Peer port of a node.
pub(super) const PEER: u16 = 16_379;

/// State of the process on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// No process.
    None,
    /// Started, but not yet a member.
    Joining,
    /// A member.
    Member,
    /// Ended: the cluster rejected it, for this reason.
    Refused(String),
    /// Ended: the cluster removed it.
    Removed,
    /// Ended: it has left, or stopped on request.
    Left,
}

/// A host: the state that outlives its processes.
pub(super) struct Host {
    number: usize,
    pub(super) name: String,
    pub(super) ip: IpAddr,
    pub(super) clock: Arc<SimClock>,
    pub(super) datagram_faults: Rc<DatagramFaults>,
    pub(super) firewall: Rc<Firewall>,
    /// Files that outlive the host's processes.
    pub(super) state_dir: Arc<SimStateDir>,
    disk: RefCell<Option<SimDisk>>,
    /// Names for the host's resolver.
    names: Names,
    seed: u64,
    config: RefCell<Config>,
    /// If true, a process is to be started.
    start_requested: Cell<bool>,
    processes_count: Cell<u64>,
    clock_rate: Cell<f64>,
    /// Channel for system calls to the simulated kernel, while the host has power.
    syscalls: RefCell<Option<mpsc::UnboundedSender<Syscall>>>,
    process: RefCell<Option<Process<ProcessState>>>,
    process_state: Arc<Mutex<ProcessState>>,
    rejoins: Arc<Mutex<bool>>,
    leave: RefCell<Arc<Notify>>,
    /// True if the present or last process was requested to leave.
    pub(super) is_leaving: Cell<bool>,
    stop: RefCell<Arc<Notify>>,
}

impl Host {
    pub(super) fn new(
        number: usize,
        ip: IpAddr,
        seed: u64,
        config: Config,
        names: Names,
    ) -> Rc<Self> {
        let at = |port| SocketAddr::new(ip, port);
        let name = config.name.clone().unwrap_or_else(|| format!("n{number}"));
        let config = Config {
            name: Some(name.clone()),
            listen: at(Port::Cluster.number()),
            any_key: at(Port::AnyKey.number()),
            http: at(HTTP),
            peer: at(PEER),
            // No other hosts are in its network.
            protected_mode: false,
            ..config
        };
        Rc::new(Self {
            number,
            name,
            ip,
            clock: Arc::default(),
            datagram_faults: Rc::default(),
            firewall: Rc::default(),
            state_dir: Arc::default(),
            disk: RefCell::new(config.data_dir.is_some().then(|| SimDisk::new(seed))),
            names,
            seed,
            config: RefCell::new(config),
            start_requested: Cell::new(true),
            processes_count: Cell::new(0),
            clock_rate: Cell::new(1.0),
            syscalls: RefCell::default(),
            process: RefCell::default(),
            process_state: Arc::new(Mutex::new(ProcessState::Joining)),
            rejoins: Arc::default(),
            leave: RefCell::default(),
            is_leaving: Cell::default(),
            stop: RefCell::default(),
        })
    }

    pub(super) fn process_state(&self) -> ProcessState {
        self.process_state.lock().clone()
    }

    /// The peer address of the next process.
    pub(super) fn peer(&self) -> SocketAddr {
        self.config.borrow().peer
    }

    pub(super) fn set_join(&self, join: Vec<String>) {
        self.config.borrow_mut().join = join;
    }

    /// Changes the configuration of the next process.
    pub(super) fn configure(&self, change: impl FnOnce(&mut Config)) {
        change(&mut self.config.borrow_mut());
    }

    pub(super) fn join(&self) -> Vec<String> {
        self.config.borrow().join.clone()
    }

    /// Requests the process to leave.
    pub(super) fn request_leave(&self) {
        self.is_leaving.set(true);
        self.leave.borrow().notify_one();
    }

    /// Sends `SIGTERM` to the process.
    pub(super) fn request_stop(&self) {
        self.stop.borrow().notify_one();
    }

    pub(super) fn disk(&self) -> Option<SimDisk> {
        self.disk.borrow().clone()
    }

    /// Changes the disk of the next process.
    pub(super) fn mount(&self, disk: Option<SimDisk>) {
        self.configure(|config| config.data_dir = disk.is_some().then(|| FOLDER.into()));
        self.disk.replace(disk);
    }

    /// Kills the process. Data that it has already sent is still delivered if the host has power.
    pub(super) fn kill(&self) {
        self.start_requested.set(false);
        self.process.take();
        self.disk().inspect(|disk| disk.release(self.number));
        *self.process_state.lock() = ProcessState::None;
    }

    /// Starts a process as soon as the host is ready.
    pub(super) fn start(&self) {
        self.process.take();
        self.start_requested.set(true);
        *self.process_state.lock() = ProcessState::Joining;
    }

    /// Runs the simulated kernel from power-on to power-off.
    pub(super) async fn run(self: Rc<Self>) -> turmoil::Result {
        let (calls, syscalls) = mpsc::unbounded_channel();
        self.syscalls.replace(Some(calls));
        kernel::run(
            syscalls,
            self.seed,
            Rc::clone(&self.datagram_faults),
            Rc::clone(&self.firewall),
        )
        .await;
        std::future::pending().await
    }

    /// Runs the process, if there is one, for this period.
    pub(super) fn step(&self, tick: Duration, invariants: &Invariants) {
        let mut process = self.process.borrow_mut();
        if let Some(running) = &mut *process {
            if let Some(ended) = running.step(tick) {
                info!(name = self.name, ?ended, "process exited");
                match &ended {
                    ProcessState::Removed => invariants.count("running members removed"),
                    ProcessState::Refused(_) => invariants.count("nodes refused"),
                    ProcessState::None
                    | ProcessState::Joining
                    | ProcessState::Member
                    | ProcessState::Left => {}
                }
                *self.process_state.lock() = ended;
                process.take();
            } else if std::mem::take(&mut *self.rejoins.lock()) {
                self.processes_count.set(self.processes_count.get() + 1);
                invariants.node_rejoined(self.number);
            }
        } else if self.start_requested.take() {
            *process = self.start_process();
            if process.is_some() {
                invariants.process_started(self.number, self.config.borrow().cluster_version_max);
            }
            self.start_requested.set(process.is_none());
        }
    }

    /// Returns true if the process with this number, counted from 1, is the running one.
    pub(super) fn runs_process(&self, process_number: u64) -> bool {
        self.processes_count.get() == process_number && self.process.borrow().is_some()
    }

    /// Calls a function with the process, if there is one.
    pub(super) fn with_process<T>(
        &self,
        work: impl FnOnce(&mut Process<ProcessState>) -> T,
    ) -> Option<T> {
        self.process.borrow_mut().as_mut().map(work)
    }

    /// Sets the rate of the host's monotonic clock; 1.0 is correct.
    pub(super) fn set_clock_rate(&self, pace: f64) {
        self.clock_rate.set(pace);
        let _none = self.with_process(|process| process.set_clock_rate(pace));
    }

    fn start_process(&self) -> Option<Process<ProcessState>> {
        let calls = self.syscalls.borrow().clone()?;
        self.processes_count.set(self.processes_count.get() + 1);
        // Each process has its own random seed.
        let seed = self.seed.wrapping_mul(1_000_003).wrapping_add(self.processes_count.get());
        let (net, wall) =
            (Arc::new(HostNet::new(calls, self.names.clone())), Arc::clone(&self.clock));
        let state_dir = Arc::clone(&self.state_dir) as Arc<dyn StateDir>;
        let environment = Environment { net, wall, seed, state_dir: Some(state_dir) };
        let (leave, stop) = (Arc::default(), Arc::default());
        self.stop.replace(Arc::clone(&stop));
        self.leave.replace(Arc::clone(&leave));
        self.is_leaving.set(false);
        let lines = Channels {
            leave,
            stop,
            process_state: Arc::clone(&self.process_state),
            rejoins: Arc::clone(&self.rejoins),
        };
        let config = self.config.borrow().clone();
        Some(Process::start_node(
            self.number,
            config,
            environment,
            self.disk(),
            lines,
            self.clock_rate.get(),
        ))
    }
}
