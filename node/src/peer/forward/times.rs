//! The times of commands at their leader, for the slow log at the node of their client.

use std::time::Duration;

/// A shorter time is not recorded, so that most commands need no memory for it.
const TIME_MIN: Duration = Duration::from_micros(100);

/// The time that one command has taken, without its wait for other commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandTime {
    /// The position of its request: in a job, in a batch, or in a forwarded pipeline. Lists are sorted by it.
    pub(crate) request: u32,
    /// Its position in a transaction. `None`: the whole request.
    pub(crate) command: Option<u32>,
    pub(crate) usec: u64,
}

impl CommandTime {
    /// `None`: the time is too short to record.
    pub(crate) fn new(request: usize, command: Option<usize>, time: Duration) -> Option<Self> {
        (time >= TIME_MIN).then(|| Self {
            request: request as u32,
            command: command.map(|it| it as u32),
            usec: time.as_micros().try_into().unwrap_or(u64::MAX),
        })
    }

    /// The times of one request in a sorted list.
    pub(crate) fn of_request(times: &[Self], request: u32) -> &[Self] {
        let rest = &times[times.partition_point(|it| it.request < request)..];
        &rest[..rest.partition_point(|it| it.request == request)]
    }
}
