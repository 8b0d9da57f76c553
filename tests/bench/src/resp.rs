//! Load generator for the Redis protocol: one thread with epoll, and a state machine for each client.
//!
//! A client sends a batch, each request to the node of its key, and sends the next batch when all requests
//! are answered. A closed connection, an invalid reply, or a timeout aborts the run.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Registry, Token};
use scatterhoard_chaos::resp::{Connection, Value, encode_command};

use crate::outcome::{Outcome, Tally};
use crate::process;
use crate::reply::{Reply, Scanner};
use crate::topology::{CONTROL_TIMEOUT, NODES_MAX, NodeIndex, Topology};
use crate::workload::{
    Command, KeyNumber, Keys, Load, Request, StopWhen, UNLOCK_SCRIPT, UNLOCK_SHA,
};

/// Timeout without answers from any node, which aborts the run. Longer than a failover should take.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Minimum interval between updates of the slot map, independent of the number of redirections.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);

/// Size of the read buffer. Larger replies need several reads.
const READ_BYTES: usize = 256 << 10;

/// Runs a load.
///
/// # Errors
/// If a node cannot be reached, closes a connection, or sends an invalid reply, or if all nodes time out.
/// Error replies do not abort the run: they are counted in the outcome.
pub fn run(load: &Load, topology: Topology) -> anyhow::Result<Outcome> {
    if load.workload.command == Command::Unlock {
        topology.nodes().iter().copied().try_for_each(load_script)?;
    }
    let mut engine = Engine::new(load, topology)?;
    engine.connect()?;
    let cpu_before = process::own_cpu_time()?;
    let started = Instant::now();
    let ended = engine.run_clients(started)?;
    let cpu = process::own_cpu_time()?.saturating_sub(cpu_before);
    Ok(engine.tally.close(ended - started, cpu))
}

fn load_script(address: SocketAddr) -> anyhow::Result<()> {
    let mut connection = Connection::open(address, CONTROL_TIMEOUT)?;
    let reply = connection.call(&[b"SCRIPT", b"LOAD", UNLOCK_SCRIPT.as_bytes()])?;
    ensure!(reply == Value::bulk(UNLOCK_SHA), "unexpected reply to SCRIPT LOAD: {reply:?}");
    Ok(())
}

fn select_database(stream: &mut std::net::TcpStream, database: u8) -> anyhow::Result<()> {
    stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
    stream.write_all(&encode_command(&[b"SELECT", database.to_string().as_bytes()]))?;
    let mut reply = [0_u8; 5];
    stream.read_exact(&mut reply)?;
    ensure!(&reply == b"+OK\r\n", "SELECT {database} was rejected");
    Ok(())
}

struct Engine<'a> {
    load: &'a Load,
    topology: Topology,
    last_refresh: Option<Instant>,
    keys: Keys,
    request: Request,
    requests_left: u64,
    deadline: Option<Instant>,
    clients: Vec<Client>,
    clients_busy: usize,
    last_reply: Instant,
    poll: Poll,
    read_buffer: Vec<u8>,
    tally: Tally,
}

struct Client {
    links: Vec<Option<Link>>,
    replies_awaited: usize,
    batch_started: Instant,
}

/// Connection of one client to one node.
struct Link {
    stream: TcpStream,
    out: Vec<u8>,
    out_bytes_sent: usize,
    scanner: Scanner,
    in_flight: VecDeque<KeyNumber>,
    /// True if the `SET` of a `SET` + `WAIT` is answered, but not yet the `WAIT`.
    is_half_answered: bool,
}

/// Result of reading from a connection.
#[derive(Default)]
struct ReplyBatch {
    answered: usize,
    moved: Vec<(KeyNumber, String)>,
}

impl<'a> Engine<'a> {
    fn new(load: &'a Load, topology: Topology) -> anyhow::Result<Self> {
        let now = Instant::now();
        let client = || Client { links: Vec::new(), replies_awaited: 0, batch_started: now };
        Ok(Self {
            load,
            topology,
            last_refresh: None,
            keys: Keys::new(&load.workload),
            request: Request::new(&load.workload),
            requests_left: match load.until {
                StopWhen::Requests(requests) => requests,
                StopWhen::Elapsed(_) => u64::MAX,
            },
            deadline: None,
            clients: (0..load.connections).map(|_| client()).collect(),
            clients_busy: 0,
            last_reply: now,
            poll: Poll::new()?,
            read_buffer: vec![0; READ_BYTES],
            tally: Tally::new(),
        })
    }

    /// Connects every client to its nodes, so that connection times are not measured.
    fn connect(&mut self) -> anyhow::Result<()> {
        for client in 0..self.clients.len() {
            for node in (0..self.topology.nodes().len()).map(NodeIndex::new) {
                if self.topology.node_of_client(client).is_none_or(|own| own == node) {
                    self.link(client, node)?;
                }
            }
        }
        Ok(())
    }

    /// Sends requests for all clients until the load is complete. Returns the time of the last answer.
    fn run_clients(&mut self, started: Instant) -> anyhow::Result<Instant> {
        self.last_reply = started;
        if let StopWhen::Elapsed(time) = self.load.until {
            self.deadline = Some(started + time);
        }
        for client in 0..self.clients.len() {
            self.start_batch(client, started)?;
        }
        let mut events = Events::with_capacity(1024);
        while self.clients_busy > 0 {
            self.poll.poll(&mut events, Some(Duration::from_secs(1)))?;
            for event in &events {
                let (client, node) = (event.token().0 / NODES_MAX, event.token().0 % NODES_MAX);
                if event.is_writable() {
                    self.link(client, NodeIndex::new(node))?.flush()?;
                }
                if event.is_readable() {
                    self.read_replies(client, NodeIndex::new(node))?;
                }
            }
            if self.last_reply.elapsed() > STALL_TIMEOUT {
                bail!("no reply for {} s", STALL_TIMEOUT.as_secs());
            }
        }
        Ok(self.last_reply)
    }

    fn start_batch(&mut self, client: usize, now: Instant) -> anyhow::Result<()> {
        if self.requests_left == 0 || self.deadline.is_some_and(|deadline| now >= deadline) {
            return Ok(());
        }
        let batch = u64::try_from(self.load.pipeline)?.min(self.requests_left);
        self.requests_left -= batch;
        let own_node = self.topology.node_of_client(client);
        for _ in 0..batch {
            let key = self.keys.next_key();
            let node = own_node.unwrap_or_else(|| self.topology.node_of(&key.bytes()));
            self.send(client, node, key)?;
        }
        self.clients_busy += 1;
        let client = &mut self.clients[client];
        client.replies_awaited = usize::try_from(batch)?;
        client.batch_started = now;
        client.links.iter_mut().flatten().try_for_each(Link::flush)
    }

    /// Adds a request to the send buffer. The next flush sends it.
    fn send(&mut self, client: usize, node: NodeIndex, key: KeyNumber) -> anyhow::Result<()> {
        self.link(client, node)?;
        let link = self.clients[client].links[node.number()].as_mut();
        let link = link.expect("connected above");
        self.request.encode(&key.bytes(), &mut link.out);
        link.in_flight.push_back(key);
        Ok(())
    }

    /// Reads and processes the received replies.
    fn read_replies(&mut self, client: usize, node: NodeIndex) -> anyhow::Result<()> {
        let is_cluster = self.topology.is_cluster();
        let link = self.clients[client].links[node.number()].as_mut();
        let link = link.expect("only open connections have events");
        let mut batch = ReplyBatch::default();
        loop {
            let bytes = match link.stream.read(&mut self.read_buffer) {
                Ok(0) => bail!("{} closed a connection", self.topology.nodes()[node.number()]),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            let arrived = &self.read_buffer[..bytes];
            link.parse_replies(arrived, self.load, is_cluster, &mut self.tally, &mut batch)?;
            // A short read has emptied the socket; new data triggers another event (edge-triggered).
            if bytes < self.read_buffer.len() {
                break;
            }
        }
        self.process_replies(client, batch)
    }

    fn process_replies(&mut self, client: usize, batch: ReplyBatch) -> anyhow::Result<()> {
        let now = Instant::now();
        for (key, moved) in batch.moved {
            self.follow_redirect(client, key, &moved, now)?;
        }
        if batch.answered == 0 {
            return Ok(());
        }
        self.last_reply = now;
        let waiting = &mut self.clients[client];
        self.tally.answered(u64::try_from(batch.answered)?, now - waiting.batch_started);
        waiting.replies_awaited -= batch.answered;
        if waiting.replies_awaited == 0 {
            self.clients_busy -= 1;
            self.start_batch(client, now)?;
        }
        Ok(())
    }

    /// Sends a request again to the node in a MOVED reply, and updates the slot map.
    fn follow_redirect(
        &mut self,
        client: usize,
        key: KeyNumber,
        moved: &str,
        now: Instant,
    ) -> anyhow::Result<()> {
        self.tally.moved();
        if self.last_refresh.is_none_or(|at| now - at > REFRESH_PAUSE) {
            self.last_refresh = Some(now);
            // During a change it is possible that no node has a complete map; then the MOVED reply is
            // sufficient.
            let _ = self.topology.refresh();
        }
        let node = self.topology.apply_redirect(moved)?;
        self.send(client, node, key)?;
        self.link(client, node)?.flush()
    }

    fn link(&mut self, client: usize, node: NodeIndex) -> anyhow::Result<&mut Link> {
        let links = &mut self.clients[client].links;
        if links.len() <= node.number() {
            links.resize_with(node.number() + 1, || None);
        }
        let link = &mut links[node.number()];
        if link.is_none() {
            let token = Token(client * NODES_MAX + node.number());
            let address = self.topology.nodes()[node.number()];
            *link = Some(Link::connect(
                address,
                self.topology.database(),
                self.poll.registry(),
                token,
            )?);
        }
        Ok(link.as_mut().expect("connected above"))
    }
}

impl Link {
    fn connect(
        address: SocketAddr,
        database: u8,
        registry: &Registry,
        token: Token,
    ) -> anyhow::Result<Self> {
        let mut stream = std::net::TcpStream::connect_timeout(&address, STALL_TIMEOUT)
            .with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        if database != 0 {
            select_database(&mut stream, database)?;
        }
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            stream,
            out: Vec::new(),
            out_bytes_sent: 0,
            scanner: Scanner::default(),
            in_flight: VecDeque::new(),
            is_half_answered: false,
        })
    }

    /// Writes until the socket buffer is full. The rest is sent when the socket is writable again.
    fn flush(&mut self) -> anyhow::Result<()> {
        while self.out_bytes_sent < self.out.len() {
            match self.stream.write(&self.out[self.out_bytes_sent..]) {
                Ok(bytes) => self.out_bytes_sent += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.out.clear();
        self.out_bytes_sent = 0;
        Ok(())
    }

    fn parse_replies(
        &mut self,
        bytes: &[u8],
        load: &Load,
        is_cluster: bool,
        tally: &mut Tally,
        batch: &mut ReplyBatch,
    ) -> anyhow::Result<()> {
        let (in_flight, is_half) = (&mut self.in_flight, &mut self.is_half_answered);
        let mut is_unexpected = false;
        self.scanner.feed(bytes, |reply| {
            let key = match in_flight.front() {
                Some(key) => *key,
                None => return is_unexpected = true,
            };
            let is_first_half = load.workload.command == Command::SetWait1 && !*is_half;
            *is_half = is_first_half;
            match classify_reply(load, is_first_half, reply) {
                Verdict::Moved(moved) if is_cluster => {
                    in_flight.pop_front();
                    return batch.moved.push((key, moved.to_owned()));
                }
                Verdict::Moved(error) | Verdict::Refused(error) => tally.refused(error),
                Verdict::Missed => tally.missed(),
                Verdict::Success => {}
            }
            if !is_first_half {
                in_flight.pop_front();
                batch.answered += 1;
            }
        })?;
        if is_unexpected {
            bail!("reply without a request");
        }
        Ok(())
    }
}

/// Classification of a reply.
enum Verdict<'a> {
    Success,
    Missed,
    Moved(&'a str),
    Refused(&'a str),
}

fn classify_reply<'a>(load: &Load, is_first_half: bool, reply: Reply<'a>) -> Verdict<'a> {
    match (load.workload.command, reply) {
        (_, Reply::Error(error)) if error.starts_with("MOVED ") => Verdict::Moved(error),
        (_, Reply::Error(error)) => Verdict::Refused(error),
        (Command::Get, Reply::Nil) => Verdict::Missed,
        (Command::Get, Reply::Bulk(bytes)) if bytes == load.workload.value_bytes => {
            Verdict::Success
        }
        (Command::Get, Reply::Bulk(_)) => Verdict::Refused("WRONG-LENGTH"),
        (Command::Set, Reply::Simple) => Verdict::Success,
        (Command::SetWait1, Reply::Simple) if is_first_half => Verdict::Success,
        (Command::SetWait1, Reply::Int(0)) if !is_first_half => Verdict::Refused("NOT-REPLICATED"),
        (Command::SetWait1, Reply::Int(_)) if !is_first_half => Verdict::Success,
        (Command::Unlock, Reply::Int(0)) => Verdict::Missed,
        (Command::Unlock, Reply::Int(1)) => Verdict::Success,
        (Command::Get | Command::Set | Command::SetWait1 | Command::Unlock, _) => {
            Verdict::Refused("UNEXPECTED-REPLY")
        }
    }
}

#[cfg(test)]
mod tests;
