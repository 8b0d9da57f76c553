//! The floor: a server that makes the system calls of majority replication with epoll, and nothing else.
//!
//! Each process leads the writes of its own clients, one round at a time. It sends their bytes to both others, and replies
//! after the first acknowledgement. Each peer gets at most one write per turn of the event loop. Nothing is stored.

use std::convert::Infallible;
use std::io::{ErrorKind, Read, Write};
use std::net::{self, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::{Buf, BufMut};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use scatterhoard_resp::{Decoded, Decoder, Limits};

/// First argument of `hoard-bench` that runs this server. The others are its own client address, its index, and the peer
/// addresses of all processes.
pub(crate) const COMMAND: &str = "floor";

const LISTENER: Token = Token(usize::MAX);
const READ_BYTES: usize = 256 << 10;

/// A message is its length, the number of its round, and the writes. An acknowledgement has none.
const HEADER_BYTES: usize = 8;

struct Link {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
}

#[derive(Default)]
struct Floor {
    /// The peers, and then the clients. `None`: closed.
    links: Vec<Option<Link>>,
    peers_count: usize,
    round: u32,
    /// The writes for the next round.
    entry: Vec<u8>,
    /// Clients with their numbers of requests: for the next round, and in the current one.
    queued: Vec<(usize, usize)>,
    in_flight: Vec<(usize, usize)>,
}

/// Serves until the process is killed.
pub(crate) fn run(args: &[String]) -> anyhow::Result<Infallible> {
    let [address, index, peers @ ..] = args else { anyhow::bail!("arguments are missing") };
    let peers: Vec<SocketAddr> = peers.iter().map(|it| it.parse()).collect::<Result<_, _>>()?;
    let (mut floor, mut poll) = (Floor::default(), Poll::new()?);
    for stream in connect_peers(index.parse()?, &peers)? {
        stream.set_nonblocking(true)?;
        floor.add(TcpStream::from_std(stream), &poll)?;
    }
    floor.peers_count = floor.links.len();
    let mut listener = TcpListener::bind(address.parse()?)?;
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let (mut events, mut buffer) = (Events::with_capacity(1024), vec![0; READ_BYTES]);
    loop {
        poll.poll(&mut events, None)?;
        for event in &events {
            if event.token() != LISTENER {
                floor.receive(event.token().0, &mut buffer)?;
            }
            while event.token() == LISTENER
                && let Ok((stream, _)) = listener.accept()
            {
                floor.add(stream, &poll)?;
            }
        }
        floor.end_turn()?;
    }
}

/// Connects to the processes with a lower index, and accepts the others.
fn connect_peers(index: usize, peers: &[SocketAddr]) -> anyhow::Result<Vec<net::TcpStream>> {
    let (listener, mut streams) = (net::TcpListener::bind(peers[index])?, Vec::new());
    while streams.len() < index {
        match net::TcpStream::connect(peers[streams.len()]) {
            Ok(stream) => streams.push(stream),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
    while streams.len() + 1 < peers.len() {
        streams.push(listener.accept()?.0);
    }
    Ok(streams)
}

impl Floor {
    fn add(&mut self, mut stream: TcpStream, poll: &Poll) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        poll.registry().register(&mut stream, Token(self.links.len()), Interest::READABLE)?;
        self.links.push(Some(Link { stream, input: Vec::new(), output: Vec::new() }));
        Ok(())
    }

    fn receive(&mut self, index: usize, buffer: &mut [u8]) -> anyhow::Result<()> {
        let Some(mut link) = self.links[index].take() else { return Ok(()) };
        loop {
            match link.stream.read(buffer) {
                Ok(count @ 1..) => {
                    link.input.extend_from_slice(&buffer[..count]);
                    if count < buffer.len() {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => return Ok(()),
            }
        }
        let consumed = if index < self.peers_count {
            self.handle_messages(&mut link)
        } else {
            self.queue_requests(index, &link.input)?
        };
        link.input.drain(..consumed);
        self.links[index] = Some(link);
        Ok(())
    }

    /// Returns the length of the complete requests.
    fn queue_requests(&mut self, client: usize, input: &[u8]) -> anyhow::Result<usize> {
        let (mut decoder, mut end, mut count) = (Decoder::new(Limits::DEFAULT), 0, 0);
        while let Decoded::Request(request) = decoder.decode(&input[end..])? {
            (end, count) = (end + request.bytes_consumed(), count + 1);
        }
        if count > 0 {
            self.entry.extend_from_slice(&input[..end]);
            self.queued.push((client, count));
        }
        Ok(end)
    }

    /// Returns the length of the complete messages.
    fn handle_messages(&mut self, peer: &mut Link) -> usize {
        let mut end = 0;
        while let Some(mut header) = peer.input.get(end..end + HEADER_BYTES) {
            let (length, round) = (header.get_u32() as usize, header.get_u32());
            if end + HEADER_BYTES + length > peer.input.len() {
                break;
            }
            end += HEADER_BYTES + length;
            if length > 0 {
                peer.output.put_u32(0);
                peer.output.put_u32(round);
            } else if round == self.round {
                self.reply();
            }
        }
        end
    }

    fn reply(&mut self) {
        for (client, count) in self.in_flight.drain(..) {
            let Some(link) = &mut self.links[client] else { continue };
            (0..count).for_each(|_| link.output.extend_from_slice(b"+OK\r\n"));
            if link.flush().is_err() {
                self.links[client] = None;
            }
        }
    }

    fn end_turn(&mut self) -> anyhow::Result<()> {
        let begins_round = self.in_flight.is_empty() && !self.queued.is_empty();
        if begins_round {
            self.round = self.round.wrapping_add(1);
            std::mem::swap(&mut self.in_flight, &mut self.queued);
        }
        for peer in &mut self.links[..self.peers_count] {
            let peer = peer.as_mut().context("a peer has stopped")?;
            if begins_round {
                peer.output.put_u32(self.entry.len().try_into()?);
                peer.output.put_u32(self.round);
                peer.output.extend_from_slice(&self.entry);
            }
            peer.flush()?;
        }
        if begins_round {
            self.entry.clear();
        }
        Ok(())
    }
}

impl Link {
    /// The loads of the benchmark always fit into the buffer of a socket.
    fn flush(&mut self) -> anyhow::Result<()> {
        if !self.output.is_empty() {
            ensure!(self.stream.write(&self.output)? == self.output.len(), "a socket is full");
            self.output.clear();
        }
        Ok(())
    }
}
