//! Runs a script or a function, and executes the commands that it calls.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_command::{
    Command, CommandError, CommandSpec, MonitorHead, ProgramName, ScriptCall, SessionCommand,
    encode_error, resolve, resolve_name, write_monitor_line,
};
use scatterhoard_replication::failpoints::Overlap;
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_script::{Aborted, Flags, Host, Invocation, Library, LogLevel, Program};
use tracing::{debug, info, warn};

use super::{Abort, Evaluator};
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::partition::job::Place;
use crate::server::errors::put_error_reply;
use crate::server::execute::reply_size::expanded_bytes_max;
use crate::server::execute::script_cache::with_engine;
use crate::stats::ErrorCode;

/// Memory of a script on the thread of the proposer. A single Lua instruction can copy that much, or compare it:
/// `<` takes about 12 ms per MiB of NUL bytes.
const INLINE_MEMORY_BYTES: usize = 4 << 20;

/// Memory of a script in the background, in addition to two of the largest values.
const MEMORY_EXTRA_BYTES: usize = 128 << 20;

/// A script can have expanded values in the reply of a call, in Lua, and in its own reply.
const EXPANDED_COPIES_COUNT: usize = 3;

/// Monitors do not see further calls of a request after lines of this size.
const MONITORED_BYTES_MAX: usize = 4 << 20;

/// Maximum length of a message in the log.
const LOGGED_BYTES_MAX: usize = 1024;

impl Evaluator<'_> {
    /// Programs for a single server use the sharded database on the any-key port. So their script *must* be rolled back if
    /// it ends with the error for another slot. Otherwise it pops a job, fails to store it, and loses it.
    pub(super) fn run_script(
        &mut self,
        call: &ScriptCall<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let (size, start) = (self.draft.size(), out.len());
        let (messages_count, messages_bytes) = (self.messages.len(), self.messages_bytes);
        self.has_crossed_slots = false;
        if self.draft.overlaps() {
            self.partition.trace_overlap(Overlap::Script);
        }
        self.find_and_run(call, protocol, out)?;
        if self.has_crossed_slots
            && is_cross_slot_error(&out[start..])
            && self.origin != Origin::Cluster
        {
            self.draft.roll_back(size);
            self.messages.truncate(messages_count);
            self.messages_bytes = messages_bytes;
        }
        Ok(())
    }

    fn find_and_run(
        &mut self,
        call: &ScriptCall<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let found = match call.program {
            ProgramName::Source(source) => self.core.scripts.load(source),
            ProgramName::Sha(sha) => self.core.scripts.get(sha).ok_or(CommandError::NoScript),
            ProgramName::Function(name) => match self.find_function(name)? {
                Some((library, index)) => {
                    let function = &library.functions()[index];
                    let program = Program::Function { library: &library, name: &function.name };
                    return self.run((program, Some(function.flags)), call, protocol, out);
                }
                None => Err(CommandError::Scripting("ERR Function not found".to_owned())),
            },
        };
        match found {
            Ok(script) => {
                return self.run((Program::Script(&script), script.flags()), call, protocol, out);
            }
            Err(error) => encode_error(&mut Encoder::new(out, protocol), &error),
        }
        Ok(())
    }

    fn find_function(&self, name: &[u8]) -> Result<Option<(Arc<Library>, usize)>, Abort> {
        let map = self.core.shared.cluster_map.newest().ok_or(Abort::NotDone)?;
        if self.place != Place::Background && !self.core.functions.is_compiled(&map.libraries) {
            // The compilation of a library cannot be interrupted.
            return Err(Abort::Timeout);
        }
        Ok(self.core.functions.find(&map.libraries, name))
    }

    /// `flags` is `None` for a script without a shebang, which is checked at its first write instead of its start.
    fn run(
        &mut self,
        (program, flags): (Program<'_>, Option<Flags>),
        call: &ScriptCall<'_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let mut reply = Encoder::new(out, protocol);
        if !self.admit_keys(call.keys().iter().copied(), &mut reply)?
            || flags.is_some_and(|flags| !self.admit_flags(flags, call, &mut reply))
        {
            return Ok(());
        }
        let memory_bytes_max = match self.place {
            Place::Inline { .. } => INLINE_MEMORY_BYTES,
            Place::Background => (2 * self.value_bytes_max + MEMORY_EXTRA_BYTES)
                .min(EXPANDED_COPIES_COUNT * expanded_bytes_max(self.core)),
        };
        let (keys, args, random_seed) = (call.keys(), call.args(), self.core.shared.rng.next_u64());
        let invocation =
            Invocation { program, keys, args, protocol, random_seed, memory_bytes_max };
        let is_read_only = call.is_read_only || flags.is_some_and(|flags| flags.no_writes);
        let core = self.core;
        let _long_run = (self.place == Place::Background).then(|| core.long_runs.begin(call));
        let mut host = ScriptHost {
            evaluator: self,
            is_read_only,
            is_admitted: flags.is_some(),
            state: Ok(()),
            last_error: None,
        };
        let start = out.len();
        let result = with_engine(|engine| engine.run(&invocation, &mut host, out));
        if let Some(code) = host.last_error
            && host.last_error != ErrorCode::from_reply(&out[start..])
        {
            core.shared.stats.count_caught_error(code);
        }
        if host.state == Err(Abort::Killed) && matches!(call.program, ProgramName::Function(_)) {
            return Err(Abort::FunctionKilled);
        }
        host.state.and(result.map_err(|aborted| match aborted {
            Aborted::Stopped => Abort::Timeout,
            Aborted::OutOfMemory => Abort::OutOfMemory,
        }))
    }

    /// Records a call of a script for the monitors.
    fn record_call(&mut self, args: Args<'_>) {
        if self.core.clients.monitors.is_active()
            && self.monitor_lines.len() < MONITORED_BYTES_MAX
            && let Some(spec) = resolve_name(args)
        {
            let (time, database) = (self.core.shared.wall.now(), self.selected().index());
            write_monitor_line(
                &mut self.monitor_lines,
                &MonitorHead { time, database, source: &"lua" },
                spec,
                args,
            );
        }
    }

    /// Returns true if a script with these flags may start. Otherwise writes the error.
    fn admit_flags(&self, flags: Flags, call: &ScriptCall<'_>, out: &mut Encoder<'_>) -> bool {
        if flags.no_cluster && self.origin == Origin::Cluster {
            out.error("ERR", "Can not run script on cluster, 'no-cluster' flag is set.");
        } else if flags.no_writes {
            return true;
        } else if call.is_read_only {
            out.error("ERR", "Can not execute a script with write flag using *_ro command.");
        } else if let Some(error) = self.write_rejection(!flags.allow_oom) {
            put_error_reply(out, &error);
        } else {
            return true;
        }
        false
    }
}

/// In Lua, an error is only its text. A script that raises it again may add a prefix.
fn is_cross_slot_error(reply: &[u8]) -> bool {
    const CODE: &[u8] = b"CROSSSLOT";
    reply.starts_with(b"-") && reply.windows(CODE.len()).any(|it| it == CODE)
}

struct ScriptHost<'h, 'e> {
    evaluator: &'h mut Evaluator<'e>,
    is_read_only: bool,
    /// True if memory and replicas were checked at the start.
    is_admitted: bool,
    /// The reason to stop the script, once there is one.
    state: Result<(), Abort>,
    /// The last error of a command. It is not counted yet, because the script may pass it on to the client.
    last_error: Option<ErrorCode>,
}

impl ScriptHost<'_, '_> {
    /// Writes the reply to a call. Returns false if it was rejected.
    fn execute(
        &mut self,
        spec: Option<&'static CommandSpec>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> bool {
        let (command, needs_memory) = match self.parse(spec, args) {
            Ok(parsed) => parsed,
            Err(error) => {
                encode_error(out, &error);
                return false;
            }
        };
        let needs_memory = needs_memory.filter(|_| !self.is_admitted);
        if let Some(error) = needs_memory.and_then(|it| self.evaluator.write_rejection(it)) {
            put_error_reply(out, &error);
            return false;
        }
        self.evaluator.record_call(args);
        let executed = self.state.and_then(|()| self.evaluator.execute(&command, out));
        self.state = executed.and_then(|()| self.evaluator.check_size(0));
        true
    }

    /// Returns the command, and for a write whether it needs memory.
    fn parse<'a>(
        &self,
        spec: Option<&'static CommandSpec>,
        args: Args<'a>,
    ) -> Result<(Command<'a>, Option<bool>), CommandError> {
        const READ_ONLY: &str = "Write commands are not allowed from read-only scripts.";
        const NOT_ALLOWED: &str = "This Redis command is not allowed from script";
        let text = match spec {
            None if matches!(resolve(args), Err(CommandError::Unsupported(_))) => NOT_ALLOWED,
            None => "Unknown Redis command called from script",
            Some(spec) if !spec.accepts(args.len()) => {
                "Wrong number of args calling Redis command from script"
            }
            Some(spec) if !spec.is_allowed_in_scripts() => NOT_ALLOWED,
            Some(spec)
                if let Some(Err(error)) =
                    self.evaluator.user.map(|it| it.authorize(self.evaluator.core, spec, args)) =>
            {
                return Err(error);
            }
            Some(spec) if spec.is_write() && self.is_read_only => READ_ONLY,
            Some(_) if args.iter().any(|word| word.len() > self.evaluator.value_bytes_max) => {
                return Err(CommandError::TooLong);
            }
            Some(spec) => match spec.parse(args, self.evaluator.draft.time())? {
                Command::Session(SessionCommand::Publish { .. }) if self.is_read_only => READ_ONLY,
                command => return Ok((command, spec.is_write().then(|| spec.needs_memory()))),
            },
        };
        Err(CommandError::Unsupported(text))
    }
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        let (start, spec) = (reply.len(), resolve_name(args));
        let was_executed = self.execute(spec, args, &mut Encoder::new(reply, protocol));
        if self.state.is_err() {
            reply.truncate(start);
            return Encoder::new(reply, protocol).null();
        }
        let (stats, error) =
            (&self.evaluator.core.shared.stats, ErrorCode::from_reply(&reply[start..]));
        if let Some(earlier) = error.and_then(|code| self.last_error.replace(code)) {
            stats.count_caught_error(earlier);
        }
        match spec {
            Some(spec) if was_executed => {
                stats.count_script_call(spec);
                if error.is_some() {
                    stats.count_failed(spec);
                }
            }
            Some(spec) => stats.count_rejected(spec),
            None => {}
        }
    }

    fn must_stop(&mut self) -> bool {
        self.state = self.state.and_then(|()| self.evaluator.check_time());
        self.state.is_err()
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        let text = message[..message.len().min(LOGGED_BYTES_MAX)].escape_ascii();
        let allowed = || self.evaluator.core.scripts.log_limiter.allow();
        match level {
            LogLevel::Debug | LogLevel::Verbose => debug!(%text, "message of a script"),
            LogLevel::Notice | LogLevel::Warning => match (allowed(), level) {
                (Some(suppressed), LogLevel::Warning) => {
                    warn!(%text, suppressed, "message of a script")
                }
                (Some(suppressed), _) => info!(%text, suppressed, "message of a script"),
                (None, _) => debug!(%text, "message of a script"),
            },
        }
    }

    fn clock(&self) -> Duration {
        self.evaluator.core.shared.started.elapsed()
    }

    fn has_command(&self, args: Args<'_>) -> bool {
        resolve_name(args).is_some()
    }

    fn allows(&self, args: Args<'_>) -> bool {
        self.evaluator
            .user
            .is_none_or(|it| resolve(args).is_ok_and(|spec| it.user.check(spec, args).is_ok()))
    }
}
