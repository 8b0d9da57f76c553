//! Notices that the target may have lost writes which it had acknowledged.
//!
//! A restart from files and a recovery both increase `slot_recoveries` in `INFO`. All keys are then copied again.

use crate::data::transfer::report::warn;
use crate::data::transfer::server_info::ServerInfo;
use crate::data::transfer::sink::Sink;

#[derive(Default)]
pub(super) struct Losses {
    last: Option<ServerInfo>,
    /// True if a node has evicted keys while the sink used it.
    pub(super) has_evicted: bool,
}

impl Losses {
    /// Returns true if a partition was recovered since the last call. Any key may then have an earlier value.
    pub(super) fn poll(&mut self, sink: &mut Sink) -> anyhow::Result<bool> {
        let info = ServerInfo::parse(sink.call(&[b"INFO", b"server", b"stats", b"cluster"])?)?;
        let last = self.last.as_ref().unwrap_or(&info);
        let has_changed = |name| last.field(name) != info.field(name);
        let was_recovered = has_changed("slot_recoveries");
        if has_changed("evicted_keys") && !has_changed("run_id") && !self.has_evicted {
            warn("the target evicts keys (--maxmemory); the cutover fails if some are missing");
            self.has_evicted = true;
        }
        self.last = Some(info);
        Ok(was_recovered)
    }
}
