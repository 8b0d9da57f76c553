//! Waits for a target that compresses. Only then does it know how much memory its keys need.

use std::time::Duration;

use crate::data::transfer::connection::Connection;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::server_info::ServerInfo;
use crate::output::progress::pause;

/// The wait is limited, because other clients may keep the target busy.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_COUNT_MAX: usize = 50;

/// Waits until the size of the keys has settled. Returns true if it has shrunk meanwhile.
pub(super) fn settle(connection: &mut Connection) -> Result<bool, Failure> {
    let mut poll = || {
        // The user may lack the permission.
        let info = ServerInfo::parse(connection.query_one(&[b"INFO", b"memory"])?).ok();
        let number = |name| info.as_ref().and_then(|it| it.field(name).parse::<u64>().ok());
        Ok::<_, Failure>((number("compression_running") == Some(1), number("used_memory_dataset")))
    };
    let first = poll()?;
    let mut last = first;
    for _ in (0..POLLS_COUNT_MAX).take_while(|_| first.0) {
        pause(POLL_INTERVAL);
        if std::mem::replace(&mut last, poll()?) == last && !last.0 {
            break;
        }
    }
    Ok(last.1 < first.1)
}
