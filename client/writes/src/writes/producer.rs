//! Group commit: concurrent writes to one bucket share a request.
//!
//! While a request is in flight, further operations are collected for the next one. Requests are numbered, so a request
//! whose outcome is unknown is repeated until it is known: the bucket applies it once.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_client::Error;
use scatterhoard_pending::{
    OPERATIONS_MAX, OperationV2, Outcome, Outcomes, ProducerId, REQUEST_BYTES_MAX, Refusal, Reply,
    Request, RequestV2, Row,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::WriteError;
use crate::Transport;
use crate::transport::needs_upgrade;

/// Pause between attempts: shorter than the election of a leader.
const PAUSE: Duration = Duration::from_millis(50);

/// An operation with its row.
pub(super) type RowOperation = (Row<'static>, OperationV2<'static>);

/// The result of an operation that had no error.
pub(super) enum Written {
    Accepted,
    /// The bucket is full. The operation had no effect, and is returned.
    Full(RowOperation),
    /// The cluster is unavailable, for this reason. The operation had no effect, and is returned.
    Unavailable(RowOperation, String),
}

/// The writes of this process to one bucket.
pub(super) struct Producer {
    /// Name of the bucket: `<queue>:<number>`.
    bucket: String,
    transport: Arc<dyn Transport>,
    /// Maximum duration of a request with all its attempts.
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Operations for the next request. Each has a caller that waits, so their number is limited by the application.
    collected: Vec<Waiting>,
    /// A task sends requests until `collected` is empty.
    is_sending: bool,
    /// `None` while a task sends. If the task dies, the number of its last request is unknown.
    registration: Option<Registration>,
}

/// Resets the state if the task that sends panics, or its runtime is shut down.
struct SendGuard(Option<Arc<Producer>>);

impl SendGuard {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for SendGuard {
    fn drop(&mut self) {
        let Some(producer) = &self.0 else { return };
        let state = mem::take(&mut *producer.state.lock());
        for waiting in state.collected {
            let _ = waiting.reply.send(Err(WriteError::NotDone(TASK_STOPPED.to_owned())));
        }
    }
}

struct Waiting {
    operation: RowOperation,
    /// Size of a request with only this operation.
    request_bytes: usize,
    reply: ReplySender,
}

type ReplySender = oneshot::Sender<Result<Written, WriteError>>;

/// The failure of a request, after all its attempts.
enum SendError {
    Full,
    /// Not applied, because the cluster is unavailable.
    Unavailable(String),
    Other(WriteError),
}

/// The id of this producer in the bucket, and the number of its last request.
#[derive(Clone, Copy)]
struct Registration {
    id: ProducerId,
    sequence: u64,
}

impl Producer {
    pub(super) fn new(bucket: String, transport: Arc<dyn Transport>, timeout: Duration) -> Self {
        Self { bucket, transport, timeout, state: Mutex::default() }
    }

    pub(super) fn bucket(&self) -> &str {
        &self.bucket
    }

    /// Adds an operation to the next request, and waits for its outcome.
    pub(super) async fn write(
        self: &Arc<Self>,
        operation: RowOperation,
    ) -> Result<Written, WriteError> {
        let request_bytes = request_bytes(&operation);
        if request_bytes > REQUEST_BYTES_MAX {
            return Err(WriteError::Invalid);
        }
        let (reply, outcome) = oneshot::channel();
        let is_sending = {
            let mut state = self.state.lock();
            state.collected.push(Waiting { operation, request_bytes, reply });
            mem::replace(&mut state.is_sending, true)
        };
        if !is_sending {
            // A task of its own, because the caller can drop this future.
            let guard = SendGuard(Some(Arc::clone(self)));
            tokio::spawn(Arc::clone(self).send_collected(guard));
        }
        let stopped = |_| Err(WriteError::InDoubt(TASK_STOPPED.to_owned()));
        outcome.await.unwrap_or_else(stopped)
    }

    async fn send_collected(self: Arc<Self>, guard: SendGuard) {
        let mut registration = self.state.lock().registration.take();
        loop {
            let waiting: Vec<_> = {
                let mut state = self.state.lock();
                if state.collected.is_empty() {
                    state.is_sending = false;
                    state.registration = registration;
                    guard.disarm();
                    return;
                }
                let count = next_count(&state.collected);
                state.collected.drain(..count).collect()
            };
            let (operations, replies): (Vec<_>, Vec<_>) =
                waiting.into_iter().map(|waiting| (waiting.operation, waiting.reply)).unzip();
            let (operations, sent) = self.send(&mut registration, operations).await;
            // A caller that does not wait any more is not an error.
            match sent {
                Ok(outcomes) => {
                    for ((operation, reply), outcome) in
                        operations.into_iter().zip(replies).zip(outcomes.iter())
                    {
                        let _ = reply.send(written(operation, outcome));
                    }
                }
                Err(SendError::Unavailable(reason)) => {
                    for (operation, reply) in operations.into_iter().zip(replies) {
                        let _ = reply.send(Ok(Written::Unavailable(operation, reason.clone())));
                    }
                }
                Err(SendError::Full) => {
                    for (operation, reply) in operations.into_iter().zip(replies) {
                        let _ = reply.send(Ok(Written::Full(operation)));
                    }
                }
                Err(SendError::Other(error @ WriteError::NeedsUpgrade(_))) => {
                    self.refuse_newest(operations, replies, &error);
                }
                Err(SendError::Other(error)) => {
                    for reply in replies {
                        let _ = reply.send(Err(error.clone()));
                    }
                }
            }
        }
    }

    /// Fails the operations that need the highest cluster version. The others only shared their request, and are sent again.
    fn refuse_newest(
        &self,
        operations: Vec<RowOperation>,
        replies: Vec<ReplySender>,
        error: &WriteError,
    ) {
        let mut known = Vec::new();
        let newest = operations.iter().map(|(_, it)| it.cluster_version()).max();
        for (operation, reply) in operations.into_iter().zip(replies) {
            if Some(operation.1.cluster_version()) == newest {
                let _ = reply.send(Err(error.clone()));
            } else {
                known.push(Waiting { request_bytes: request_bytes(&operation), operation, reply });
            }
        }
        self.state.lock().collected.splice(..0, known);
    }

    /// Repeats a request until its outcome is known, or the time is up. Returns the operations, too.
    async fn send(
        &self,
        registration: &mut Option<Registration>,
        mut operations: Vec<RowOperation>,
    ) -> (Vec<RowOperation>, Result<Outcomes, SendError>) {
        let deadline = Instant::now() + self.timeout;
        // An earlier attempt may have been applied.
        let mut is_in_doubt = false;
        loop {
            let failure = match self.attempt(registration, &mut operations).await {
                Ok(outcomes) => return (operations, Ok(outcomes)),
                Err(failure) => failure,
            };
            let can_repeat = match &failure {
                // An unknown outcome is worth the wait.
                Failure::NotDone(_) => is_in_doubt || !self.transport.is_in_outage(),
                Failure::InDoubt(_) => {
                    is_in_doubt = true;
                    true
                }
                Failure::Full if !is_in_doubt => return (operations, Err(SendError::Full)),
                Failure::Full | Failure::Refused(_) | Failure::TooFewNodes(_) => false,
                Failure::NotUnderstood(_)
                    if !operations.iter().any(|it| it.1.needs_version_2()) =>
                {
                    false
                }
                // The node may be late, while another one has applied the request.
                Failure::NotUnderstood(_) if is_in_doubt => true,
                Failure::NotUnderstood(message) => {
                    let error = WriteError::NeedsUpgrade(message.clone());
                    return (operations, Err(SendError::Other(error)));
                }
                Failure::Unregistered(_) => {
                    *registration = None;
                    // With another number, operations that were applied would be applied again.
                    !is_in_doubt
                }
            };
            if can_repeat && Instant::now() < deadline {
                sleep(PAUSE).await;
                continue;
            }
            let error = match failure {
                _ if is_in_doubt => {
                    // The next request needs a number that the bucket has certainly not seen.
                    *registration = None;
                    SendError::Other(WriteError::InDoubt(failure.to_string()))
                }
                Failure::NotDone(reason) | Failure::TooFewNodes(reason) => {
                    SendError::Unavailable(reason)
                }
                _ => SendError::Other(WriteError::NotDone(failure.to_string())),
            };
            return (operations, Err(error));
        }
    }

    async fn attempt(
        &self,
        registration: &mut Option<Registration>,
        operations: &mut Vec<RowOperation>,
    ) -> Result<Outcomes, Failure> {
        let current = match registration {
            Some(current) => current,
            None => registration.insert(self.register().await?),
        };
        let (producer, sequence) = (current.id, current.sequence + 1);
        let request = RequestV2::Write { producer, sequence, operations: mem::take(operations) };
        let reply = send(&*self.transport, &self.bucket, &request).await;
        if let RequestV2::Write { operations: sent, .. } = request {
            *operations = sent;
        }
        match reply? {
            Reply::Written(outcomes) if outcomes.iter().len() == operations.len() => {
                current.sequence = sequence;
                Ok(outcomes)
            }
            Reply::Refused(refusal) => Err(Failure::Unregistered(refusal)),
            _ => Err(Failure::InDoubt(UNEXPECTED_REPLY.to_owned())),
        }
    }

    /// If the outcome is unknown, another registration does no harm.
    async fn register(&self) -> Result<Registration, Failure> {
        match send(&*self.transport, &self.bucket, &Request::Register.into()).await {
            Ok(Reply::Registered(id)) => Ok(Registration { id, sequence: 0 }),
            Ok(Reply::Refused(Refusal::TooManyProducers)) => Err(Failure::Full),
            Ok(Reply::Refused(refusal)) => Err(Failure::NotDone(refusal.to_string())),
            Ok(_) => Err(Failure::Refused(UNEXPECTED_REPLY.to_owned())),
            Err(Failure::InDoubt(message)) => Err(Failure::NotDone(message)),
            Err(Failure::NotUnderstood(message)) => Err(Failure::Refused(message)),
            Err(failure) => Err(failure),
        }
    }
}

/// Number of operations that fit into the next request.
fn next_count(collected: &[Waiting]) -> usize {
    let mut total_bytes = 0;
    let fits = |waiting: &&Waiting| {
        total_bytes += waiting.request_bytes;
        total_bytes <= REQUEST_BYTES_MAX
    };
    collected.iter().take(OPERATIONS_MAX).take_while(fits).count()
}

fn request_bytes((row, operation): &RowOperation) -> usize {
    let operations = vec![(row.borrowed(), operation.clone())];
    let mut encoded = Vec::with_capacity(128);
    RequestV2::Write { producer: ProducerId(0), sequence: 0, operations }.encode(&mut encoded);
    encoded.len()
}

const TASK_STOPPED: &str = "the runtime was shut down, or the transport panicked";
const UNEXPECTED_REPLY: &str = "unexpected reply";

/// The failure of one attempt.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// Not applied. It can be repeated.
    #[error("{0}")]
    NotDone(String),
    /// It may have been applied. It can be repeated with the same number.
    #[error("{0}")]
    InDoubt(String),
    /// Not applied. Another attempt fails, too.
    #[error("{0}")]
    Refused(String),
    /// Not applied: the partition accepts no writes until a node returns.
    #[error("{0}")]
    TooFewNodes(String),
    /// Not applied: see [`needs_upgrade`].
    #[error("{0}")]
    NotUnderstood(String),
    /// Not sent: the bucket has no space for another producer.
    #[error("the queue is full")]
    Full,
    /// Not applied: the bucket does not know this producer or its last request.
    #[error("{0}")]
    Unregistered(Refusal),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::NotDone(reason) => Self::NotDone(reason),
            Error::InDoubt(reason) => Self::InDoubt(reason),
            _ if error.is_unavailable() => Self::TooFewNodes(message),
            _ if needs_upgrade(&error) => Self::NotUnderstood(message),
            Error::Refused { .. } | Error::WrongServer(_) => Self::Refused(message),
            // `BadReply` and errors of later versions.
            _ => Self::InDoubt(message),
        }
    }
}

async fn send(
    transport: &dyn Transport,
    bucket: &str,
    request: &RequestV2<'_>,
) -> Result<Reply, Failure> {
    let mut encoded = Vec::with_capacity(1024);
    request.encode(&mut encoded);
    let reply = transport.request(bucket, &encoded).await?;
    Reply::decode(&reply).map_err(|error| Failure::InDoubt(error.to_string()))
}

fn written(operation: RowOperation, outcome: Outcome) -> Result<Written, WriteError> {
    match outcome {
        Outcome::Accepted => Ok(Written::Accepted),
        Outcome::Full => Ok(Written::Full(operation)),
        Outcome::Overflow => Err(WriteError::Overflow),
        Outcome::Invalid => Err(WriteError::Invalid),
    }
}
