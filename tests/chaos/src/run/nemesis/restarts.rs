//! The restarts at the end of a run with data folders. No mode may lose a write in them.

use std::thread;
use std::time::Instant;

use super::{Nemesis, Progress, Step, TICK};
use crate::fault::{Action, FaultKind};
use crate::run_result::FaultRecord;

impl Nemesis<'_, '_> {
    /// Stops all nodes at once with SIGTERM, and starts them again.
    pub(super) fn stop_all(&mut self, progress: &mut Progress) {
        let (nodes, from) = (Vec::from_iter(1..=self.options.nodes_count), self.now_ms());
        for action in [Action::Terminate, Action::AwaitExit, Action::Start] {
            self.complete(nodes.iter().copied().map(action));
        }
        self.await_recovery(progress);
        let detail = "all nodes stopped at once with SIGTERM".to_owned();
        self.record_restart(FaultKind::KillAll, from, nodes, detail);
    }

    /// Kills one node for good, and restarts another one. The two that run must serve, also the final reads. Only
    /// the mode `always` promises that after a kill of the second one.
    pub(super) fn break_minority(&mut self) {
        let count = self.options.nodes_count;
        let dead = self.options.slow_node.unwrap_or(self.options.seed as usize % count + 1);
        let (restarted, from) = (dead % count + 1, self.now_ms());
        let stop = if self.syncs_later() { Action::Terminate } else { Action::Kill };
        self.complete([
            Action::Kill(dead),
            stop(restarted),
            Action::AwaitExit(restarted),
            Action::Start(restarted),
        ]);
        let detail = format!("n{dead} stays dead, and n{restarted} is restarted");
        self.await_writes(&detail);
        self.record_restart(FaultKind::Overlap, from, vec![dead, restarted], detail);
    }

    /// Executes actions, and waits for each.
    fn complete(&mut self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            let since = Instant::now();
            if let Err(error) = self.execute(&action) {
                self.add_complaint(format!("{action:?}: {error:#}"));
            }
            while matches!(self.poll_action(&action, since, false), Some(Step::Waiting)) {
                thread::sleep(TICK);
                self.restart_exited_nodes();
            }
        }
    }

    fn record_restart(&mut self, kind: FaultKind, from: u64, nodes: Vec<usize>, detail: String) {
        let (kind, until) = (kind.name().to_owned(), Some(self.now_ms()));
        self.log.faults.push(FaultRecord { kind, from, until, nodes, detail });
    }
}
