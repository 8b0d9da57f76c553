//! A cluster client that distinguishes three outcomes of a command: answered, certainly not executed, and in
//! doubt. Real clients do not distinguish the last two.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use scatterhoard_ring::Slot;

use crate::resp::{Connection, Value, encode_command};

/// Default timeout for a reply. Longer than a node delays a command.
pub const TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for connecting to a node. On one machine the kernel accepts the connection, even if the node is
/// paused.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Time for which a node is avoided after a timeout. An election takes less.
const AVOID_DURATION: Duration = Duration::from_secs(1);

/// Timeout of [`Client::execute_with_retries`], and its pause between two attempts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Maximum number of redirections followed for one command. Each points to the last leader that the answering
/// node observed, so a healthy cluster needs one.
const REDIRECTS_MAX: usize = 8;

/// Error codes that guarantee that a command was not executed and will not be.
const NOT_EXECUTED_ERRORS: [&str; 8] = [
    "CLUSTERDOWN",
    "TRYAGAIN",
    "NOREPLICAS",
    "MISCONF",
    "OOM",
    "LOADING",
    "MASTERDOWN",
    "READONLY",
];

/// Error of a node that has reached its client limit. The node sends it before it reads anything.
const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";

/// Outcome of a command, as far as the client can tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The reply.
    Answered(Value),
    /// The command was not executed and will not be. Contains the reason, from the cluster or from this
    /// client.
    Refused(String),
    /// The command may have been executed, may be executed later, or never. Contains the reason, from the
    /// cluster or from this client.
    Unknown(String),
}

/// Client that follows redirections, caches the leader of each slot, and switches to another node when a
/// connection fails.
pub struct Client {
    seeds: Vec<SocketAddr>,
    seed: usize,
    timeout: Duration,
    tracks: bool,
    /// The last node that did not answer in time, and the time of its timeout.
    unresponsive: Option<(SocketAddr, Instant)>,
    connections: BTreeMap<SocketAddr, Connection>,
    leaders: BTreeMap<Slot, SocketAddr>,
    contacted: Vec<SocketAddr>,
}

impl Client {
    /// Creates a client with these addresses: either all cluster ports or all any-key ports. It starts with
    /// the first and switches to the next when a connection fails.
    #[must_use]
    pub fn new(seeds: Vec<SocketAddr>) -> Self {
        assert!(!seeds.is_empty(), "a client requires at least one address");
        let (connections, leaders) = (BTreeMap::new(), BTreeMap::new());
        Self {
            seeds,
            seed: 0,
            timeout: TIMEOUT,
            tracks: false,
            unresponsive: None,
            connections,
            leaders,
            contacted: Vec::new(),
        }
    }

    /// Sets the index of the first address to use.
    #[must_use]
    pub fn with_first_seed(mut self, seed: usize) -> Self {
        self.seed = seed % self.seeds.len();
        self
    }

    /// Enables tracking of all keys that the client reads.
    #[must_use]
    pub fn with_tracking(mut self) -> Self {
        self.tracks = true;
        self
    }

    /// Sets the timeout for each reply.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sends a command whose first key is its second word.
    pub fn execute(&mut self, words: &[&[u8]]) -> CallOutcome {
        let slot = Slot::for_key(words.get(1).copied().unwrap_or_default());
        let mut unreached = 0;
        let mut redirects = 0;
        self.contacted.clear();
        loop {
            let addr = self.leaders.get(&slot).copied().unwrap_or(self.seeds[self.seed]);
            self.contacted.push(addr);
            let Some(connection) = self.connection(addr) else {
                self.remove_connection(addr);
                unreached += 1;
                if unreached > self.seeds.len() {
                    return CallOutcome::Refused("no node reachable".to_owned());
                }
                continue;
            };
            let reply = match connection.call(words) {
                Ok(reply) => reply,
                Err(error) => {
                    self.record_timeout(addr, &error);
                    self.remove_connection(addr);
                    return CallOutcome::Unknown(error.to_string());
                }
            };
            let Value::Error(text) = reply else { return CallOutcome::Answered(reply) };
            match parse_moved(&text) {
                // The answering node has not detected the new leader yet.
                Some((_, leader)) if self.is_unresponsive(leader) => {
                    self.switch_seed();
                    return CallOutcome::Refused(text);
                }
                Some((moved, leader)) if moved != slot || leader == addr => {
                    return invalid_redirection(addr, &text);
                }
                Some((_, leader)) if redirects < REDIRECTS_MAX => {
                    self.leaders.insert(slot, leader);
                    redirects += 1;
                }
                _ => return self.error_outcome(addr, text),
            }
        }
    }

    /// The nodes that the last [`Self::execute`] has contacted, in order.
    #[must_use]
    pub fn contacted(&self) -> &[SocketAddr] {
        &self.contacted
    }

    /// Sends several commands, each with its first key as its second word. All commands for one node are sent
    /// in order in one write on one connection. Returns the outcome of each.
    ///
    /// Redirected commands are sent again if this keeps the order of the commands of each slot: if only some
    /// commands of a slot were redirected, these are refused.
    pub fn execute_pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Vec<CallOutcome> {
        let slot =
            |command: usize| Slot::for_key(commands[command].get(1).copied().unwrap_or_default());
        let mut outcomes: Vec<Option<CallOutcome>> = vec![None; commands.len()];
        for _ in 0..=REDIRECTS_MAX {
            let mut batches: BTreeMap<SocketAddr, Vec<usize>> = BTreeMap::new();
            for command in (0..commands.len()).filter(|&it| outcomes[it].is_none()) {
                let leader = self.leaders.get(&slot(command)).copied();
                batches.entry(leader.unwrap_or(self.seeds[self.seed])).or_default().push(command);
            }
            if batches.is_empty() {
                break;
            }
            for (addr, batch) in batches {
                let words: Vec<_> = batch.iter().map(|&it| commands[it].as_slice()).collect();
                let Some(replies) = self.exchange(addr, &words) else { continue };
                let slots: Vec<Slot> = batch.iter().map(|&it| slot(it)).collect();
                let redirected = redirected_slots(addr, &slots, &replies);
                for (index, reply) in replies.into_iter().enumerate() {
                    match redirected.get(&slots[index]) {
                        Some(&leader) => {
                            self.leaders.insert(slots[index], leader);
                        }
                        None => {
                            outcomes[batch[index]] =
                                Some(self.reply_outcome(addr, slots[index], reply))
                        }
                    }
                }
            }
        }
        let unreached = || CallOutcome::Refused("no leader reachable".to_owned());
        outcomes.into_iter().map(|it| it.unwrap_or_else(unreached)).collect()
    }

    /// Sends several commands on one connection and returns their replies; `None` if nothing was sent. After
    /// the first missing reply all others are missing too.
    fn exchange(
        &mut self,
        addr: SocketAddr,
        commands: &[&[&[u8]]],
    ) -> Option<Vec<Result<Value, String>>> {
        let Some(connection) = self.connection(addr) else {
            self.remove_connection(addr);
            return None;
        };
        let bytes: Vec<u8> = commands.iter().flat_map(|words| encode_command(words)).collect();
        let mut failure = connection.send_raw(&bytes).err().map(|error| error.to_string());
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(match &failure {
                Some(failure) => Err(failure.clone()),
                None => connection.receive().map_err(|error| {
                    failure = Some(error.to_string());
                    error.to_string()
                }),
            });
        }
        if failure.is_some() {
            self.remove_connection(addr);
        }
        Some(replies)
    }

    /// Outcome of a command that is not sent again.
    fn reply_outcome(
        &mut self,
        addr: SocketAddr,
        slot: Slot,
        reply: Result<Value, String>,
    ) -> CallOutcome {
        match reply {
            Err(error) => CallOutcome::Unknown(error),
            Ok(Value::Error(text)) => match parse_moved(&text) {
                Some((moved, leader)) if moved != slot || leader == addr => {
                    invalid_redirection(addr, &text)
                }
                Some(_) | None => self.error_outcome(addr, text),
            },
            Ok(value) => CallOutcome::Answered(value),
        }
    }

    /// Retries a command until it is answered. Only for commands that may be executed twice.
    ///
    /// # Panics
    /// If there is no answer within 30 seconds.
    pub fn execute_with_retries(&mut self, words: &[&[u8]]) -> Value {
        let begun = Instant::now();
        loop {
            let outcome = self.execute(words);
            if let CallOutcome::Answered(value) = outcome {
                return value;
            }
            let command = words.join(&b' ').escape_ascii().to_string();
            assert!(begun.elapsed() < RETRY_TIMEOUT, "{command} was not answered: {outcome:?}");
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn error_outcome(&mut self, addr: SocketAddr, text: String) -> CallOutcome {
        let first = text.split(' ').next().unwrap_or_default();
        if first == "MOVED" || NOT_EXECUTED_ERRORS.contains(&first) || text == TOO_MANY_CLIENTS {
            // Another node may have newer information.
            self.leaders.retain(|_, leader| *leader != addr);
            self.switch_seed();
            CallOutcome::Refused(text)
        } else if first == "INDOUBT" {
            CallOutcome::Unknown(text)
        } else {
            CallOutcome::Answered(Value::Error(text))
        }
    }

    fn connection(&mut self, addr: SocketAddr) -> Option<&mut Connection> {
        if !self.connections.contains_key(&addr) {
            let opened = self.open_connection(addr);
            let opened = opened.inspect_err(|error| self.record_timeout(addr, error)).ok()?;
            self.connections.insert(addr, opened);
        }
        self.connections.get_mut(&addr)
    }

    fn open_connection(&self, addr: SocketAddr) -> io::Result<Connection> {
        let mut connection =
            Connection::open_with_timeouts(addr, CONNECT_TIMEOUT.min(self.timeout), self.timeout)?;
        if self.tracks {
            connection.enable_tracking()?;
        }
        Ok(connection)
    }

    /// Removes a failed connection and the cached leaders at its address, and switches to another node: the
    /// current one may have named an old leader.
    fn remove_connection(&mut self, addr: SocketAddr) {
        self.connections.remove(&addr);
        self.leaders.retain(|_, leader| *leader != addr);
        self.switch_seed();
    }

    /// Switches to the next address without a recent timeout.
    fn switch_seed(&mut self) {
        for _ in 0..self.seeds.len() {
            self.seed = (self.seed + 1) % self.seeds.len();
            if !self.is_unresponsive(self.seeds[self.seed]) {
                break;
            }
        }
    }

    /// Records a timeout. After other errors the node is used again at once: a closed connection may be left
    /// from the time before a restart.
    fn record_timeout(&mut self, addr: SocketAddr, error: &io::Error) {
        if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) {
            self.unresponsive = Some((addr, Instant::now()));
        }
    }

    fn is_unresponsive(&self, addr: SocketAddr) -> bool {
        self.unresponsive.is_some_and(|(node, at)| node == addr && at.elapsed() < AVOID_DURATION)
    }
}

/// Returns a key in the given slot that begins with `prefix`.
#[must_use]
pub fn key_in_slot(slot: Slot, prefix: &str) -> String {
    (0_u64..)
        .map(|number| format!("{prefix}{number}"))
        .find(|key| Slot::for_key(key.as_bytes()) == slot)
        .expect("every slot has keys")
}

/// An invalid redirection: for another slot, or to the answering node itself.
fn invalid_redirection(addr: SocketAddr, text: &str) -> CallOutcome {
    CallOutcome::Answered(Value::Error(format!("{text} (from {addr})")))
}

/// Slots whose commands were all redirected to another node, with the address of that node.
fn redirected_slots(
    addr: SocketAddr,
    slots: &[Slot],
    replies: &[Result<Value, String>],
) -> BTreeMap<Slot, SocketAddr> {
    let leader = |slot: Slot, reply: &Result<Value, String>| match reply {
        Ok(Value::Error(text)) => parse_moved(text)
            .filter(|&(moved, leader)| moved == slot && leader != addr)
            .map(|(_, target)| target),
        Ok(_) | Err(_) => None,
    };
    let mut all: BTreeMap<Slot, Option<SocketAddr>> = BTreeMap::new();
    for (&slot, reply) in slots.iter().zip(replies) {
        let target = leader(slot, reply);
        all.entry(slot).and_modify(|known| *known = known.and(target)).or_insert(target);
    }
    all.into_iter().filter_map(|(slot, target)| Some((slot, target?))).collect()
}

fn parse_moved(text: &str) -> Option<(Slot, SocketAddr)> {
    let mut words = text.strip_prefix("MOVED ")?.split(' ');
    let slot = Slot::new(words.next()?.parse().ok()?)?;
    // IPv6 addresses have no brackets here.
    let (host, port) = words.next()?.rsplit_once(':')?;
    Some((slot, SocketAddr::new(host.parse().ok()?, port.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// A node that accepts one connection, reads `commands_count` commands, sends the reply, and closes the
    /// connection.
    fn node(
        commands_count: usize,
        reply: impl Fn(SocketAddr) -> String + Send + 'static,
    ) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut received = Vec::new();
            let mut bytes = [0; 1024];
            while received.iter().filter(|&&byte| byte == b'*').count() < commands_count
                || !received.ends_with(b"\r\n")
            {
                let count = stream.read(&mut bytes).unwrap();
                received.extend_from_slice(&bytes[..count]);
            }
            stream.write_all(reply(addr).as_bytes()).unwrap();
        });
        addr
    }

    const LOG: [&[u8]; 3] = [b"APPEND", b"log", b"x"];

    #[test]
    fn a_pipeline_has_one_outcome_per_command_and_missing_replies_are_in_doubt() {
        let addr = node(3, |_| ":1\r\n-TRYAGAIN soon\r\n".to_owned());
        let outcomes = Client::new(vec![addr]).execute_pipeline(&[LOG, LOG, LOG].map(Vec::from));
        assert_eq!(outcomes[0], CallOutcome::Answered(Value::Integer(1)));
        assert_eq!(outcomes[1], CallOutcome::Refused("TRYAGAIN soon".to_owned()));
        assert!(matches!(outcomes[2], CallOutcome::Unknown(_)), "{outcomes:?}");
    }

    #[test]
    fn a_completely_redirected_pipeline_is_sent_again() {
        let leader = node(2, |_| ":1\r\n:2\r\n".to_owned());
        let moved = format!("-MOVED {} {leader}\r\n", Slot::for_key(b"log"));
        let other = node(2, move |_| moved.repeat(2));
        let outcomes = Client::new(vec![other]).execute_pipeline(&[LOG, LOG].map(Vec::from));
        assert_eq!(outcomes, [1, 2].map(|it| CallOutcome::Answered(Value::Integer(it))));
    }

    #[test]
    fn a_node_is_avoided_after_a_timeout() {
        let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
        let unresponsive_addr = unresponsive.local_addr().unwrap();
        let moved = format!("-MOVED {} {unresponsive_addr}\r\n", Slot::for_key(b"log"));
        let other = node(1, move |_| moved.clone());
        let mut client =
            Client::new(vec![unresponsive_addr, other]).with_timeout(Duration::from_millis(50));
        assert!(matches!(client.execute(&LOG), CallOutcome::Unknown(_)));
        assert!(
            matches!(client.execute(&LOG), CallOutcome::Refused(text) if text.starts_with("MOVED"))
        );
    }

    #[test]
    fn a_node_is_used_again_at_once_after_it_closed_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let restarted = listener.local_addr().unwrap();
        thread::spawn(move || {
            drop(listener.accept().unwrap());
            let (mut stream, _) = listener.accept().unwrap();
            let _count = stream.read(&mut [0; 1024]).unwrap();
            stream.write_all(b":1\r\n").unwrap();
        });
        let moved = format!("-MOVED {} {restarted}\r\n", Slot::for_key(b"log"));
        let other = node(1, move |_| moved.clone());
        let mut client = Client::new(vec![restarted, other]);
        assert!(matches!(client.execute(&LOG), CallOutcome::Unknown(_)));
        assert_eq!(client.execute(&LOG), CallOutcome::Answered(Value::Integer(1)));
    }

    #[test]
    fn a_leader_is_avoided_after_a_connect_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let full = listener.local_addr().unwrap();
        let connect = |_| TcpStream::connect_timeout(&full, Duration::from_millis(50)).ok();
        let _queue: Vec<TcpStream> = (0..).map_while(connect).collect();
        let moved = format!("-MOVED {} {full}\r\n", Slot::for_key(b"log"));
        let others = [moved.clone(), moved].map(|moved| node(1, move |_| moved.clone()));
        let outcome = Client::new(others.to_vec()).execute(&LOG);
        assert!(matches!(&outcome, CallOutcome::Refused(text) if text.starts_with("MOVED")));
    }

    #[test]
    fn a_partly_redirected_pipeline_is_not_sent_again() {
        let moved = format!("MOVED {} 127.0.0.1:1", Slot::for_key(b"log"));
        let reply = format!("-{moved}\r\n:1\r\n");
        let addr = node(2, move |_| reply.clone());
        let outcomes = Client::new(vec![addr]).execute_pipeline(&[LOG, LOG].map(Vec::from));
        assert_eq!(
            outcomes,
            [CallOutcome::Refused(moved), CallOutcome::Answered(Value::Integer(1))]
        );
    }
}
