//! Non-blocking connection of one client to one node: sends requests, and matches replies to them.

use std::collections::VecDeque;
use std::net::SocketAddr;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use scatterhoard_connection::Nonblocking;

use crate::CollectionCommand;
use crate::reply::{Reply, Scanner};
use crate::workload::{Command, KeyNumber, Workload};
use crate::{LoadError, Topology};

pub(crate) struct Link {
    address: SocketAddr,
    stream: Nonblocking<TcpStream>,
    scanner: Scanner,
    in_flight: VecDeque<KeyNumber>,
    /// The result of the `SET` of a `SET` + `WAIT`, until the `WAIT` is answered.
    first_half: Option<Verdict>,
}

/// The result of a request.
pub(crate) enum Verdict {
    Success,
    Missed,
    Refused(String),
}

impl Link {
    pub(crate) fn connect(
        address: SocketAddr,
        topology: &Topology,
        registry: &Registry,
        token: Token,
    ) -> Result<Self, LoadError> {
        let client = topology.connect(address)?.into_client();
        let mut stream = Nonblocking::new(client, TcpStream::from_std)?;
        registry.register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            address,
            stream,
            scanner: Scanner::default(),
            in_flight: VecDeque::new(),
            first_half: None,
        })
    }

    /// Adds a request to the send buffer. The next flush sends it.
    pub(crate) fn push(&mut self, key: KeyNumber, request: &[u8]) {
        self.stream.push(request);
        self.in_flight.push_back(key);
    }

    /// Writes until the socket buffer is full. The rest is sent when the socket is writable again.
    pub(crate) fn flush(&mut self) -> Result<(), LoadError> {
        self.stream.flush().map_err(|error| LoadError::Connection(self.address, error))
    }

    /// Reads the available replies, and calls `answered` for each complete request.
    pub(crate) fn read(
        &mut self,
        buffer: &mut [u8],
        workload: &Workload,
        mut answered: impl FnMut(KeyNumber, Verdict),
    ) -> Result<(), LoadError> {
        while let Some(bytes) =
            self.stream.read(buffer).map_err(|error| LoadError::Connection(self.address, error))?
        {
            self.parse(&buffer[..bytes], workload, &mut answered)?;
            if self.stream.is_drained() {
                break;
            }
        }
        Ok(())
    }

    /// Closes the connection. Returns the keys of the unanswered requests.
    pub(crate) fn close(self) -> VecDeque<KeyNumber> {
        self.in_flight
    }

    fn parse(
        &mut self,
        bytes: &[u8],
        workload: &Workload,
        answered: &mut impl FnMut(KeyNumber, Verdict),
    ) -> Result<(), LoadError> {
        let mut unexpected = None;
        self.scanner.feed(bytes, |reply| {
            let verdict = match self.first_half.take() {
                None if matches!(
                    workload.command,
                    Command::SetWait1 | Command::Collection(CollectionCommand::PushAndPop, _)
                ) =>
                {
                    return self.first_half = Some(classify(workload, reply));
                }
                None => classify(workload, reply),
                Some(Verdict::Success) if workload.command == Command::SetWait1 => {
                    classify_wait(reply)
                }
                Some(Verdict::Success) => classify(workload, reply),
                Some(failure) => failure,
            };
            match self.in_flight.pop_front() {
                Some(key) => answered(key, verdict),
                None => unexpected = Some(format!("{reply:?} without a request")),
            }
        })?;
        unexpected.map_or(Ok(()), |reply| Err(LoadError::Protocol(reply)))
    }
}

fn classify(workload: &Workload, reply: Reply<'_>) -> Verdict {
    match (workload.command, reply) {
        (_, Reply::Error(error)) => Verdict::Refused(error.into()),
        (Command::Get, Reply::Bulk(bytes)) if bytes != workload.value_bytes => {
            Verdict::Refused("WRONG-LENGTH".into())
        }
        (Command::Collection(..), Reply::Int(_) | Reply::Bulk(_)) => Verdict::Success,
        (Command::Get | Command::Collection(..), Reply::Nil)
        | (Command::Delete | Command::Unlock, Reply::Int(0)) => Verdict::Missed,
        (Command::Get, Reply::Bulk(_))
        | (Command::Set | Command::SetWait1, Reply::Simple)
        | (Command::Delete | Command::Unlock, Reply::Int(1)) => Verdict::Success,
        _ => Verdict::Refused("UNEXPECTED-REPLY".into()),
    }
}

fn classify_wait(reply: Reply<'_>) -> Verdict {
    match reply {
        Reply::Int(1..) => Verdict::Success,
        Reply::Error(error) => Verdict::Refused(error.into()),
        _ => Verdict::Refused("NOT-REPLICATED".into()),
    }
}
