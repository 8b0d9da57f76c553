//! Record of the kills that may undo acknowledged writes, derived from the injected faults. Pure.

use std::time::Duration;

use crate::fault::{Action, FaultKind};
use crate::persistence::Crash;

/// The crashes of a run. Only `kill-all` and `overlap` cause them: all other faults leave a majority running.
#[derive(Debug, Default)]
pub(super) struct Crashes {
    crashes: Vec<Crash>,
    /// That of the first kill of the active fault. The later ones interrupt its recovery.
    durable_until: Option<Duration>,
    /// True if no node has started since the last kill. A further kill then belongs to the same crash.
    is_down: bool,
}

impl Crashes {
    /// Records a completed action of a fault. `crash` is the loss that the mode permits now.
    pub(super) fn record(&mut self, kind: FaultKind, action: &Action, crash: Crash) {
        if !matches!(kind, FaultKind::KillAll | FaultKind::Overlap) {
            return;
        }
        match action {
            Action::AwaitReplication => self.durable_until = None,
            Action::Start(_) => self.is_down = false,
            Action::Kill(_) => {
                if std::mem::replace(&mut self.is_down, true) {
                    self.crashes.pop();
                }
                let durable_until = *self.durable_until.get_or_insert(crash.durable_until);
                self.crashes.push(Crash { durable_until, ..crash });
            }
            _ => {}
        }
    }

    pub(super) fn as_slice(&self) -> &[Crash] {
        &self.crashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Action::{AwaitReplication, Kill, Start};

    #[test]
    fn only_the_kill_of_a_majority_permits_a_loss() {
        let crash = |from, at| Crash {
            durable_until: Duration::from_secs(from),
            at: Duration::from_secs(at),
        };
        let mut crashes = Crashes::default();
        for (kind, from) in
            [(FaultKind::Overlap, 10), (FaultKind::Kill, 20), (FaultKind::KillAll, 30)]
        {
            for (at, action) in
                (from..).zip([AwaitReplication, Kill(1), Kill(2), Start(1), Kill(1), Start(1)])
            {
                crashes.record(kind, &action, crash(at - 2, at));
            }
        }
        assert_eq!(crashes.as_slice(), [crash(9, 12), crash(9, 14), crash(29, 32), crash(29, 34)]);
    }
}
