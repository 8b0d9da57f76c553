//! The long values of a random run: one client edits a string that overlays share with the store, and a sorted set with long
//! members. Then it invalidates their tag.
//!
//! Each round has new keys, and ends at the first failure. So no write is in doubt, and each key has the client's last
//! write, unless it was evicted or flushed, or has expired. The invariants compare the replicas.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::resp::Value;
use scatterhoard_chaos::transactions::{Command, Transport};
use scatterhoard_check::failure::Failure::History;
use tokio::time::sleep;

use super::workload::Phase;
use super::{CLIENTS_FIRST, RandomRun};
use crate::transaction_transport::SimTransport;
use crate::{Port, Task};

/// Beyond the length from which a store shares a string.
const OFFSET: usize = 270_000;
const MEMBER_BYTES: usize = 300;
const EDITS_COUNT: usize = 4;
/// Limits the memory of rounds that have failed.
const TTL_MS: u64 = 3000;

struct Editor {
    transport: SimTransport,
    rng: StdRng,
}

impl RandomRun {
    /// Starts the client. The task returns the number of complete rounds.
    pub(super) fn start_long_values(&mut self, seed: u64) -> Task<u64> {
        let transport = SimTransport::new(&self.cluster, Port::AnyKey);
        let mut editor = Editor { transport, rng: StdRng::seed_from_u64(seed) };
        let shared = self.shared.clone();
        self.cluster.spawn(CLIENTS_FIRST, async move {
            let mut rounds_count = 0;
            for number in (0_u64..).take_while(|_| shared.phase.get() != Phase::Stopped) {
                if shared.phase.get() == Phase::Running {
                    shared.active_count.set(shared.active_count.get() + 1);
                    rounds_count += u64::from(editor.run_round(number).await.is_some());
                    shared.active_count.set(shared.active_count.get() - 1);
                }
                sleep(Duration::from_millis(editor.rng.random_range(1000..4000))).await;
            }
            rounds_count
        })
    }
}

impl Editor {
    /// `None`: a request has failed.
    async fn run_round(&mut self, number: u64) -> Option<()> {
        self.transport.connect(self.rng.random::<u16>().into()).await.then_some(())?;
        let tag = format!("{{long{number}}}");
        let string = format!("{tag}string");
        let set = format!("{tag}set");
        let read = format!("GETRANGE {string} {OFFSET} {OFFSET}\nZRANGE {set} -1 -1");
        let mut written = [bulk(""), Value::Array(Vec::new())];
        for edit in 0..EDITS_COUNT {
            let member = format!("{edit:0MEMBER_BYTES$}");
            let mut lines = format!("MULTI\n{read}\nSETRANGE {string} {OFFSET} {edit}");
            lines += &format!("\nAPPEND {string} more\nZADD {set} {edit} {member}");
            for key in [&string, &set] {
                lines += &format!("\nPEXPIRE {key} {TTL_MS}\nHOARD.TAG {key} {tag}");
            }
            let replies = self.exchange(&format!("{lines}\n{read}\nEXEC")).await?;
            let Some(Value::Array(replies)) = replies.last() else { return None };
            (!replies.iter().any(is_error)).then_some(())?;
            for (before, written) in replies.iter().zip(&written) {
                let is_gone = *before == bulk("") || *before == Value::Array(Vec::new());
                assert!(is_gone || before == written, "{History} {tag} has {before:?}");
            }
            written = [bulk(&edit.to_string()), Value::Array(vec![bulk(&member)])];
            assert!(replies.ends_with(&written), "{History} {tag} lacks an edit: {replies:?}");
        }
        self.exchange(&format!("HOARD.INVALIDATE TAG {tag}")).await?;
        let existing = self.exchange(&format!("EXISTS {string} {set}")).await?;
        assert_eq!(existing, [Value::Integer(0)], "{History} {tag} has survived its invalidation");
        Some(())
    }

    async fn exchange(&mut self, lines: &str) -> Option<Vec<Value>> {
        let command = |line: &str| Command::from_iter(line.split(' ').map(str::to_owned));
        let replies = self.transport.exchange(&Vec::from_iter(lines.lines().map(command))).await;
        replies.filter(|replies| !replies.iter().any(is_error))
    }
}

fn bulk(text: &str) -> Value {
    Value::bulk(text.to_owned())
}

fn is_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(_))
}
