//! Scripts and libraries during a replay.
//!
//! Before Redis 7, a file could have a script instead of its effects. Those servers made scripts repeatable, and so does
//! this module: each run has the same random numbers, and replies without an order are sorted.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use scatterhoard_command::{
    AtomicCommand, Command, FunctionCommand, LoadPolicy, ProgramName, ScriptCall, ScriptCommand,
    ServerCommand, encode_reply, resolve_name,
};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_script::{Engine, Host, Invocation, Library, LogLevel, Program, Script, ScriptId};
use scatterhoard_store::Reply;
use scatterhoard_store::dump::restore_functions;

use super::databases::{Databases, Outcome, bulk, is, strings_of};
use super::{Failure, printable};

/// The seed that equals `math.randomseed(0)`: that state, times the inverse of the factor with which the engine mixes seeds.
const RANDOM_SEED: u64 = 0x330e_0000_u64.wrapping_mul(0xf1de_83e1_9937_733d);
const SORTED_COMMANDS: [&str; 7] =
    ["smembers", "sinter", "sunion", "sdiff", "hkeys", "hvals", "keys"];

#[derive(Default)]
pub(super) struct Programs {
    /// Most files need none.
    engine: Option<Engine>,
    scripts: HashMap<ScriptId, Script>,
    libraries: BTreeMap<String, Library>,
}

impl Programs {
    pub(super) fn has_command(name: &[u8]) -> bool {
        ["eval", "evalsha", "fcall", "script", "function"].iter().any(|it| is(name, it))
    }

    pub(super) fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.values().map(Library::source)
    }

    pub(super) fn execute(
        &mut self,
        words: &[&[u8]],
        databases: &mut Databases,
    ) -> Result<(), Failure> {
        match databases.parse(words)? {
            Command::Atomic(AtomicCommand::Script(call)) => self.run(&call, databases)?,
            Command::Server(ServerCommand::Script(ScriptCommand::Load(source))) => {
                self.cache(source).map(drop)?
            }
            Command::Server(ServerCommand::Script(ScriptCommand::Flush)) => self.scripts.clear(),
            Command::Server(ServerCommand::Function(command)) => match command {
                FunctionCommand::Load(source, _) => self.load(source, databases)?,
                FunctionCommand::Restore(payload, policy) => {
                    let bytes_max = databases.options.value_bytes_max as usize;
                    let sources = restore_functions(payload, bytes_max)
                        .ok_or_else(|| unsupported("invalid payload"))?;
                    if policy == LoadPolicy::Flush {
                        self.libraries.clear();
                    }
                    sources.iter().try_for_each(|source| self.load(source, databases))?;
                }
                FunctionCommand::Delete(name) => {
                    self.libraries.retain(|it, _| it.as_bytes() != name)
                }
                FunctionCommand::Flush => self.libraries.clear(),
                FunctionCommand::List { .. } | FunctionCommand::Dump | FunctionCommand::Stats => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn load(&mut self, source: &[u8], databases: &mut Databases) -> Result<(), Failure> {
        let (engine, mut host) = (self.engine.get_or_insert_default(), ReplayHost::new(databases));
        let library =
            engine.load_library_until(source, || host.must_stop()).map_err(unsupported)?;
        self.libraries.insert(library.name().to_owned(), library);
        Ok(())
    }

    fn cache(&mut self, source: &[u8]) -> Result<ScriptId, Failure> {
        let script = Script::parse(source).map_err(unsupported)?;
        Ok(self.scripts.entry(script.id()).or_insert(script).id())
    }

    fn run(&mut self, call: &ScriptCall<'_>, databases: &mut Databases) -> Result<(), Failure> {
        let program = match call.program {
            ProgramName::Source(source) => {
                let id = self.cache(source)?;
                self.scripts.get(&id).map(Program::Script)
            }
            ProgramName::Sha(hex) => {
                ScriptId::parse(hex).and_then(|id| self.scripts.get(&id)).map(Program::Script)
            }
            ProgramName::Function(name) => self.libraries.values().find_map(|library| {
                let function = library.functions().iter().find(|it| is(name, &it.name))?;
                Some(Program::Function { library, name: &function.name })
            }),
        };
        let invocation = Invocation {
            program: program.ok_or_else(|| unsupported("the files lack its code"))?,
            keys: call.keys(),
            args: call.args(),
            protocol: Protocol::Resp2,
            random_seed: RANDOM_SEED,
            memory_bytes_max: databases.options.value_bytes_max as usize,
        };
        let (selected, mut reply) = (databases.selected, Vec::new());
        let mut host = ReplayHost::new(databases);
        let result = self.engine.get_or_insert_default().run(&invocation, &mut host, &mut reply);
        host.databases.selected = selected;
        result.map_err(unsupported)?;
        match (host.unsupported, reply.strip_prefix(b"-")) {
            (Some(reason), _) => Err(Failure::Unsupported(reason)),
            (None, Some(error)) => Err(Failure::Rejected(printable(error.trim_ascii()))),
            (None, None) => Ok(()),
        }
    }
}

fn unsupported(reason: impl ToString) -> Failure {
    Failure::Unsupported(reason.to_string())
}

struct ReplayHost<'d> {
    databases: &'d mut Databases,
    steps_count: u64,
    /// The first call that a server may have executed. The script may hide its error.
    unsupported: Option<String>,
}

impl<'d> ReplayHost<'d> {
    const fn new(databases: &'d mut Databases) -> Self {
        Self { databases, steps_count: 0, unsupported: None }
    }

    fn execute(&mut self, words: &[&[u8]], protocol: Protocol) -> Outcome {
        let reply = self.databases.execute(words)?;
        if protocol != Protocol::Resp2 || !SORTED_COMMANDS.iter().any(|name| is(words[0], name)) {
            return Ok(reply);
        }
        let mut strings = strings_of(&reply)?;
        strings.sort_unstable();
        Ok(Reply::Tuple(strings.iter().map(|string| bulk(string)).collect()))
    }
}

impl Host for ReplayHost<'_> {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, out: &mut Vec<u8>) {
        let words: Vec<_> = args.iter().collect();
        let reply = match self.execute(&words, protocol) {
            Ok(reply) => reply,
            Err(Failure::Rejected(text)) => Reply::ErrorText(text),
            Err(Failure::Unsupported(reason)) => {
                self.unsupported
                    .get_or_insert(format!("it calls {}: {reason}", printable(words[0])));
                Reply::ErrorText("ERR the command cannot be replayed".to_owned())
            }
        };
        encode_reply(&mut Encoder::new(out, protocol), &reply);
    }

    fn must_stop(&mut self) -> bool {
        self.steps_count += 1;
        self.steps_count > self.databases.options.script_steps_max
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {}

    fn clock(&self) -> Duration {
        Duration::ZERO
    }

    fn has_command(&self, args: Args<'_>) -> bool {
        resolve_name(args).is_some()
    }
}
