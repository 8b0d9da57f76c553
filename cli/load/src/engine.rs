//! Event loop of a run: one thread drives all clients.
//!
//! A client sends a batch, each request to the node of its key, and is idle again when all are answered. In a
//! cluster, a request is sent again after `MOVED` or a failed connection; its latency includes all attempts.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::time::Duration;

use mio::event::Event;
use mio::{Events, Poll, Token};
use rustix::event::{PollFd, PollFlags, Timespec};

use crate::link::{Link, Verdict};
use crate::schedule::{Schedule, Step};
use crate::topology::{NODES_MAX, NodeIndex};
use crate::workload::{Request, UNLOCK_SCRIPT};
use crate::{Command, KeyNumber, Keys, Load, LoadError, Outcome, Tally, Topology};

/// Timeout without answers from any node, which aborts the run. Longer than a failover should take.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval of progress reports, retries, and updates of an outdated slot map.
const TICK: Duration = Duration::from_millis(100);

/// Size of the read buffer. Larger replies need several reads.
const READ_BYTES: usize = 256 << 10;

/// Decision of the observer of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Continues the run.
    Continue,
    /// Sends no new requests, and waits for those in flight.
    Finish,
    /// Returns immediately. Requests in flight are not counted.
    Abort,
}

/// Runs a load. Calls `observe` ten times per second with the counters so far.
///
/// # Errors
/// If a node cannot be reached at the start, a reply is invalid, no node answers for 15 s, or a connection fails
/// outside a cluster. Error replies do not abort the run: they are counted in the outcome.
///
/// # Panics
/// If a number in the load is outside its documented range.
pub fn run(
    load: &Load,
    topology: &Topology,
    observe: impl FnMut(&Tally) -> Control,
) -> Result<Outcome, LoadError> {
    run_with_timeout(load, topology, STALL_TIMEOUT, observe)
}

/// As [`run`], for servers that may answer nothing for another time.
///
/// # Errors
/// As [`run`].
pub fn run_with_timeout(
    load: &Load,
    topology: &Topology,
    stall_timeout: Duration,
    mut observe: impl FnMut(&Tally) -> Control,
) -> Result<Outcome, LoadError> {
    assert!(load.clients > 0 && load.pipeline > 0, "a load needs clients and requests");
    if load.workload.command == Command::Unlock {
        for node in topology.nodes() {
            let mut connection = topology.connect(*node)?;
            connection.call(&[b"SCRIPT", b"LOAD", UNLOCK_SCRIPT.as_bytes()])?;
        }
    }
    // By default, timers are up to 50 µs late, which an open loop would count as latency.
    #[cfg(target_os = "linux")]
    let _optional = rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN));
    let mut engine = Engine { stall_timeout, ..Engine::new(load, topology.clone())? };
    engine.connect()?;
    engine.run(&mut observe)?;
    let unsent = engine.schedule.backlog(engine.tally.elapsed());
    Ok(Outcome { unsent, ..engine.tally.outcome() })
}

struct Engine<'a> {
    load: &'a Load,
    stall_timeout: Duration,
    topology: Topology,
    is_topology_outdated: bool,
    schedule: Schedule,
    keys: Keys,
    request: Request,
    clients: Vec<Client>,
    idle_clients: VecDeque<usize>,
    /// Nodes with a failed connection. They get no new connections until the next tick.
    failed_nodes: Vec<NodeIndex>,
    /// Requests, with their clients, to send again at the next tick. At most one batch per client.
    retries: Vec<(usize, KeyNumber)>,
    /// The last time at which a request was answered, or none was in flight.
    last_progress: Duration,
    poll: Poll,
    read_buffer: Vec<u8>,
    tally: Tally,
}

#[derive(Default)]
struct Client {
    /// By node index.
    links: Vec<Option<Link>>,
    replies_awaited: u64,
    batch_due: Duration,
}

impl<'a> Engine<'a> {
    fn new(load: &'a Load, topology: Topology) -> io::Result<Self> {
        Ok(Self {
            load,
            stall_timeout: STALL_TIMEOUT,
            topology,
            is_topology_outdated: false,
            schedule: Schedule::new(load),
            keys: Keys::new(&load.workload),
            request: Request::new(&load.workload),
            clients: (0..load.clients).map(|_| Client::default()).collect(),
            idle_clients: (0..load.clients).collect(),
            failed_nodes: Vec::new(),
            retries: Vec::new(),
            last_progress: Duration::ZERO,
            poll: Poll::new()?,
            read_buffer: vec![0; READ_BYTES],
            tally: Tally::start(),
        })
    }

    /// Connects every client to its nodes, so that connection times are not measured.
    fn connect(&mut self) -> Result<(), LoadError> {
        for client in 0..self.clients.len() {
            for node in (0..self.topology.nodes().len()).map(NodeIndex) {
                if self.topology.is_cluster() || self.topology.route(client, b"") == node {
                    self.open_link(client, node)?;
                }
            }
        }
        Ok(())
    }

    fn run(&mut self, observe: &mut dyn FnMut(&Tally) -> Control) -> Result<(), LoadError> {
        let mut events = Events::with_capacity(1024);
        let mut next_tick = TICK;
        self.tally = Tally::start();
        loop {
            let next_batch = self.start_batches()?;
            if next_batch.is_none() && self.is_idle() {
                return Ok(());
            }
            match self.wait(&mut events, next_batch, next_tick) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            for event in &events {
                self.handle(event)?;
                self.start_batches()?;
            }
            let now = self.tally.elapsed();
            if now >= next_tick {
                match observe(&self.tally) {
                    Control::Continue => {}
                    Control::Finish => self.schedule.finish(now),
                    Control::Abort => return Ok(()),
                }
                self.tick(now)?;
                next_tick = self.tally.elapsed() + TICK;
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.idle_clients.len() == self.clients.len()
    }

    fn wait(
        &mut self,
        events: &mut Events,
        next_batch: Option<Duration>,
        next_tick: Duration,
    ) -> io::Result<()> {
        let now = self.tally.elapsed();
        let Some(next_batch) = next_batch else {
            return self.poll.poll(events, Some(next_tick.saturating_sub(now)));
        };
        // epoll rounds its timeout up to milliseconds. Polling its descriptor is precise, without busy waiting.
        let timeout = next_batch.min(next_tick).saturating_sub(now);
        let timeout = Timespec::try_from(timeout).expect("at most one tick");
        rustix::event::poll(
            &mut [PollFd::new(self.poll.registry(), PollFlags::IN)],
            Some(&timeout),
        )?;
        self.poll.poll(events, Some(Duration::ZERO))
    }

    fn tick(&mut self, now: Duration) -> Result<(), LoadError> {
        if self.is_idle() {
            self.last_progress = now;
        } else if now - self.last_progress > self.stall_timeout {
            return Err(LoadError::Stalled(self.stall_timeout));
        }
        if self.is_topology_outdated {
            // During a failover it is possible that no node has a complete map.
            self.is_topology_outdated = !self.topology.refresh();
        }
        self.failed_nodes.clear();
        for (client, key) in std::mem::take(&mut self.retries) {
            self.send(client, key)?;
            self.flush(client)?;
        }
        Ok(())
    }

    /// Assigns the due batches to idle clients. Returns the time of the next batch, if a client waits for it.
    fn start_batches(&mut self) -> Result<Option<Duration>, LoadError> {
        while let Some(&client) = self.idle_clients.front() {
            let (requests, due) = match self.schedule.next_step(self.tally.elapsed()) {
                Step::Send { requests, due } => (requests, due),
                Step::Wait(until) => return Ok(Some(until)),
                Step::Done => break,
            };
            self.idle_clients.pop_front();
            self.clients[client].replies_awaited = requests;
            self.clients[client].batch_due = due;
            for _ in 0..requests {
                let key = self.keys.next_key();
                self.send(client, key)?;
            }
            self.flush(client)?;
        }
        Ok(None)
    }

    /// Adds a request to a send buffer, or to the retries if its node cannot be reached.
    fn send(&mut self, client: usize, key: KeyNumber) -> Result<(), LoadError> {
        let node = self.topology.route(client, self.request.set_key(key));
        if self.clients[client].link(node).is_none() && !self.failed_nodes.contains(&node) {
            self.open_link(client, node).or_else(|error| self.recover(client, node, error))?;
        }
        match self.clients[client].link(node) {
            Some(link) => link.push(key, self.request.bytes()),
            None => self.retries.push((client, key)),
        }
        Ok(())
    }

    fn flush(&mut self, client: usize) -> Result<(), LoadError> {
        for node in (0..self.clients[client].links.len()).map(NodeIndex) {
            if let Some(link) = self.clients[client].link(node) {
                link.flush().or_else(|error| self.recover(client, node, error))?;
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: &Event) -> Result<(), LoadError> {
        let (client, node) = (event.token().0 / NODES_MAX, NodeIndex(event.token().0 % NODES_MAX));
        if event.is_readable() {
            self.read_replies(client, node)?;
        }
        // If the end of the stream arrives together with data, no further event reports it.
        if event.is_read_closed() {
            self.read_replies(client, node)?;
        }
        self.flush(client)
    }

    fn read_replies(&mut self, client: usize, node: NodeIndex) -> Result<(), LoadError> {
        let Some(link) = self.clients[client].link(node) else { return Ok(()) };
        let is_cluster = self.topology.is_cluster();
        let (mut answered, mut moved) = (0, Vec::new());
        let read = link.read(&mut self.read_buffer, &self.load.workload, |key, verdict| {
            match verdict {
                Verdict::Refused(error) if is_cluster && error.starts_with("MOVED ") => {
                    return moved.push((key, error));
                }
                Verdict::Refused(error) => self.tally.refused(&error),
                Verdict::Missed => self.tally.missed(),
                Verdict::Success => {}
            }
            answered += 1;
        });
        if answered > 0 {
            self.complete(client, answered);
        }
        read.or_else(|error| self.recover(client, node, error))?;
        for (key, reply) in moved {
            self.tally.moved();
            self.is_topology_outdated = true;
            self.topology.apply_redirect(&reply, node)?;
            self.send(client, key)?;
        }
        Ok(())
    }

    fn complete(&mut self, client: usize, requests: u64) {
        let (now, state) = (self.tally.elapsed(), &mut self.clients[client]);
        self.last_progress = now;
        self.tally.answered(requests, now - state.batch_due);
        state.replies_awaited -= requests;
        if state.replies_awaited == 0 {
            self.idle_clients.push_back(client);
        }
    }

    /// Schedules the requests of a failed connection in a cluster for a retry. Returns every other error.
    fn recover(
        &mut self,
        client: usize,
        node: NodeIndex,
        error: LoadError,
    ) -> Result<(), LoadError> {
        if !self.topology.is_cluster() || !matches!(error, LoadError::Connection(..)) {
            return Err(error);
        }
        if let Some(link) = self.clients[client].link(node).take() {
            self.tally.disconnected();
            self.retries.extend(link.close().into_iter().map(|key| (client, key)));
        }
        if !self.failed_nodes.contains(&node) {
            self.failed_nodes.push(node);
        }
        self.is_topology_outdated = true;
        Ok(())
    }

    fn open_link(&mut self, client: usize, node: NodeIndex) -> Result<(), LoadError> {
        let (address, token) = (self.topology.nodes()[node.0], Token(client * NODES_MAX + node.0));
        let link = Link::connect(address, &self.topology, self.poll.registry(), token)?;
        *self.clients[client].link(node) = Some(link);
        Ok(())
    }
}

impl Client {
    fn link(&mut self, node: NodeIndex) -> &mut Option<Link> {
        if self.links.len() <= node.0 {
            self.links.resize_with(node.0 + 1, || None);
        }
        &mut self.links[node.0]
    }
}

#[cfg(test)]
mod tests;
