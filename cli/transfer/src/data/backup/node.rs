//! A node that serves a backup: over HTTP, or on a port for clients.

use std::fmt;
use std::io::{self, Read};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use scatterhoard_api::{BackupPlan, ESTIMATED_BYTES_HEADER};
use scatterhoard_connection::Client;
use scatterhoard_resp::Value;

use crate::data::transfer::connection::{Connection, word};
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::Failure as ConnectionFailure;
use crate::data::transfer::reply::{self, BadReply, Fields};
use crate::remote::http_client::{HttpClient, HttpResponse};
use crate::remote::queries::response_error;

const PATH: &str = "/api/backup";
const COMMAND: &[u8] = b"HOARD.EXPORT";

/// A node that sends nothing over HTTP for this time counts as failed.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(super) enum Failure {
    /// The node does not answer.
    Unreachable(anyhow::Error),
    /// A later attempt may succeed.
    Temporary(anyhow::Error),
    Fatal(anyhow::Error),
}

/// It is displayed as its address.
#[derive(Clone)]
pub(super) enum Node {
    Http(HttpClient),
    Redis(Endpoint),
}

impl Node {
    /// The member at an address of a plan, with the same login. `None` for an invalid address.
    pub(super) fn member_at(&self, addr: &str) -> Option<Self> {
        match self {
            Self::Http(own) => {
                let mut client = own.for_member(addr)?;
                client.login.clone_from(&own.login);
                Some(Self::Http(client))
            }
            Self::Redis(own) => Some(Self::Redis(own.at(&addr.parse().ok()?))),
        }
    }

    /// The plan names the members by the same kind of port.
    pub(super) fn plan(&self) -> Result<BackupPlan, Failure> {
        let text = match self {
            Self::Http(client) => {
                match client.get_private(PATH, SILENCE_MAX).map_err(Failure::Unreachable)? {
                    HttpResponse { status: 200, text } => text,
                    response => return Err(refusal(client, &response)),
                }
            }
            Self::Redis(node) => {
                reply::text(call(node, &[COMMAND, b"PLAN"])?.1).unwrap_or_default()
            }
        };
        let plan = serde_json::from_str(&text);
        plan.with_context(|| format!("{self} is not a node of Scatterhoard"))
            .map_err(Failure::Fatal)
    }

    /// Starts to read the data file of a partition. The number is an estimate of its length.
    pub(super) fn download(&self, id: u16) -> Result<(Box<dyn Read>, u64), Failure> {
        match self {
            Self::Http(client) => {
                let response = client.download(&format!("{PATH}?partition={id}"), SILENCE_MAX);
                let response =
                    response.map_err(Failure::Unreachable)?.map_err(|it| refusal(client, &it))?;
                let estimate = response.headers().get(ESTIMATED_BYTES_HEADER);
                let estimate = estimate.and_then(|it| it.to_str().ok()?.parse().ok());
                Ok((Box::new(response.into_body().into_reader()), estimate.unwrap_or(0)))
            }
            Self::Redis(node) => {
                let (client, estimate) = call(node, &[COMMAND, b"PARTITION", &word(id)])?;
                let pieces = Pieces { client, piece: io::Cursor::default(), is_last: false };
                Ok((Box::new(pieces), reply::number(estimate).unwrap_or(0)))
            }
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(client) => client.fmt(f),
            Self::Redis(node) => node.fmt(f),
        }
    }
}

fn refusal(client: &HttpClient, response: &HttpResponse) -> Failure {
    let Err(error) = response_error::<std::convert::Infallible>(client, response);
    match response.status {
        404 => Failure::Fatal(anyhow!(
            "{client} has no {PATH}: upgrade all nodes to a release with backups"
        )),
        500.. => Failure::Temporary(error),
        _ => Failure::Fatal(error),
    }
}

/// Sends a command on a new connection. The reply is no error.
fn call(node: &Endpoint, words: &[&[u8]]) -> Result<(Client, Value), Failure> {
    let mut client = match Connection::open(node) {
        Ok(connection) => connection.into_client(),
        Err(ConnectionFailure::Fatal(error)) => return Err(Failure::Fatal(error)),
        Err(failure) => return Err(Failure::Unreachable(failure.into())),
    };
    let reply = client.call(words).with_context(|| format!("no answer from {node}"));
    let reply = reply.map_err(Failure::Unreachable)?;
    if let Some(error) = reply::temporary_error(std::slice::from_ref(&reply)) {
        return Err(Failure::Temporary(anyhow!("{node} replied: {error}")));
    }
    match reply::success(reply) {
        Ok(reply) => Ok((client, reply)),
        Err(BadReply::Error(text)) if reply::error_code(&text) == "ERR" => {
            Err(Failure::Fatal(anyhow!(
                "{node} is not a node of Scatterhoard, or its release needs --http instead of --from"
            )))
        }
        Err(error) => Err(Failure::Fatal(anyhow!("{node} replied: {error}"))),
    }
}

/// The bytes in the replies to `HOARD.EXPORT NEXT`.
struct Pieces {
    client: Client,
    piece: io::Cursor<Vec<u8>>,
    is_last: bool,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.position() == self.piece.get_ref().len() as u64 && !self.is_last {
            let mut fields =
                Fields::new(self.client.call(&[COMMAND, b"NEXT"])?).map_err(io::Error::other)?;
            self.is_last = fields.take("last") == Value::Integer(1);
            self.piece =
                io::Cursor::new(reply::bytes(fields.take("bytes")).map_err(io::Error::other)?);
        }
        self.piece.read(buffer)
    }
}
