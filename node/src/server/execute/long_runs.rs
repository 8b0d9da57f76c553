//! The scripts and functions that run in the background on this node, for `FUNCTION STATS` and `BUSY`.
//!
//! By default, a long run delays only the writes of its partition. Some programs expect a Redis server that is busy as
//! a whole, so after `CONFIG SET busy-reply-threshold` the clients of this node get `BUSY` for most commands. Requests
//! of peers and the HTTP interface do not pass this check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_command::{CommandError, CommandSpec, ProgramName, ScriptCall};
use scatterhoard_resp::Encoder;
use tokio::time::Instant;

/// Maximum number of keys and arguments that `FUNCTION STATS` shows, and the length of each.
const WORDS_COUNT_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;

/// The runs in the background: at most one for each partition.
#[derive(Default)]
pub(crate) struct LongRuns {
    /// True if `runs` is not empty. Every command checks this.
    has_any: AtomicBool,
    /// Oldest first.
    runs: Mutex<Vec<Arc<LongRun>>>,
}

struct LongRun {
    start: Instant,
    /// For a function: the words of its call. The second one is its name.
    function_call: Option<Vec<Vec<u8>>>,
}

/// Removes a run when it is dropped.
pub(crate) struct LongRunGuard<'r> {
    runs: &'r LongRuns,
    run: Arc<LongRun>,
}

impl LongRun {
    /// The command whose subcommand `KILL` stops this run in Redis.
    const fn container(&self) -> &'static str {
        if self.function_call.is_some() { "FUNCTION" } else { "SCRIPT" }
    }
}

impl LongRuns {
    /// Adds a run that starts now.
    pub(crate) fn begin(&self, call: &ScriptCall<'_>) -> LongRunGuard<'_> {
        let function_call = match call.program {
            ProgramName::Source(_) | ProgramName::Sha(_) => None,
            ProgramName::Function(name) => {
                let command: &[u8] = if call.is_read_only { b"fcall_ro" } else { b"fcall" };
                let head = [command, name, call.keys().len().to_string().as_bytes()].map(Vec::from);
                let rest = call.keys().iter().chain(call.args()).take(WORDS_COUNT_MAX);
                let rest = rest.map(|word| word[..word.len().min(WORD_BYTES_MAX)].to_vec());
                Some(head.into_iter().chain(rest).collect())
            }
        };
        let run = Arc::new(LongRun { start: Instant::now(), function_call });
        let mut runs = self.runs.lock();
        runs.push(Arc::clone(&run));
        self.has_any.store(true, Ordering::Relaxed);
        LongRunGuard { runs: self, run }
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// Returns `BUSY` if a run has lasted for `threshold`, unless Redis allows the command during such a run.
    #[cold]
    pub(crate) fn check(
        &self,
        spec: &CommandSpec,
        threshold: Duration,
    ) -> Result<(), CommandError> {
        let runs = self.runs.lock();
        let mut busy = runs.iter().filter(|run| run.start.elapsed() >= threshold).peekable();
        let Some(container) = busy.peek().map(|run| run.container()) else { return Ok(()) };
        let is_allowed = match spec.name {
            "script|kill" => busy.any(|run| run.function_call.is_none()),
            "function|kill" => busy.any(|run| run.function_call.is_some()),
            _ => spec.is_allowed_when_busy(),
        };
        if is_allowed { Ok(()) } else { Err(CommandError::Busy(container)) }
    }

    /// Writes the field `running_script` of `FUNCTION STATS`: the function that has run longest, or nil.
    pub(crate) fn put_function(&self, reply: &mut Encoder<'_>) {
        let runs = self.runs.lock();
        let oldest = runs.iter().find_map(|run| Some((run.start, run.function_call.as_ref()?)));
        let Some((start, words)) = oldest else { return reply.null() };
        reply.map(3);
        reply.bulk(b"name");
        reply.bulk(&words[1]);
        reply.bulk(b"command");
        reply.array(words.len());
        words.iter().for_each(|word| reply.bulk(word));
        reply.bulk(b"duration_ms");
        reply.integer(i64::try_from(start.elapsed().as_millis()).unwrap_or(i64::MAX));
    }
}

impl Drop for LongRunGuard<'_> {
    fn drop(&mut self) {
        let mut runs = self.runs.runs.lock();
        runs.retain(|run| !Arc::ptr_eq(run, &self.run));
        self.runs.has_any.store(!runs.is_empty(), Ordering::Relaxed);
    }
}
