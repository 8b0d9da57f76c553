//! The oracle of the fuzz target `scripts`: no program breaks the invariants of the crate.
//!
//! Errors of memory, in `vm.rs` and in Lua, are found by the address sanitizer of `scripts/fuzz`.

mod grammar;

use std::time::Duration;

use scatterhoard_resp::{Args, Encoder, Protocol, reply_length};

use crate::{Aborted, Engine, Host, Invocation, LogLevel, Program};

/// Replies of all types. The length of a command's last word selects one.
const REPLIES: [&[u8]; 12] = [
    b"+OK\r\n",
    b":-7\r\n",
    b"$-1\r\n",
    b"-ERR failed\r\n",
    b"*3\r\n$1\r\na\r\n*1\r\n:1\r\n*-1\r\n",
    b"%2\r\n$1\r\na\r\n_\r\n*0\r\n#t\r\n",
    b"~2\r\n$1\r\na\r\n#f\r\n",
    b",1.5\r\n",
    b"(12345678901234567890123\r\n",
    b"=5\r\ntxt:a\r\n",
    b"%1\r\n_\r\n:1\r\n",
    b"~1\r\n,nan\r\n",
];

/// Describes all shared values and settings, so its reply changes if a program has changed one.
const WITNESS: &[u8] = b"
    local count = 0
    for name, value in pairs(_G) do
        count = count + #name
        if type(value) == 'table' then for _, item in pairs(value) do count = count + #type(item) end end
    end
    return {count, ('a'):upper(), cjson.encode{1 / 3}, math.random(1e6), redis.call('get', 'ab')}";

/// Runs a program twice in one engine, and checks its replies and that other scripts are not affected.
///
/// The first byte has the flags below, the second one limits the memory, and the third one the work. The
/// others are the source, or the choices of a generator of valid sources.
pub fn scripts(input: &[u8]) {
    let [flags, memory, polls, rest @ ..] = input else { return };
    let [is_generated, is_function, is_resp3] = [1, 2, 4].map(|bit| flags & bit != 0);
    let source = if is_generated { grammar::source(rest, is_function) } else { rest.to_vec() };
    let mut engine = Engine::default();
    let witness = engine.compile(WITNESS).expect("it is valid");
    let witness = invocation(Program::Script(&witness));
    let expected = run(&mut engine, &witness, usize::MAX).expect("it needs few resources");

    let (library, script);
    let program = if is_function {
        let mut server = Server { polls_left: 200 };
        let Ok(loaded) = engine.load_library_until(&source, || server.must_stop()) else { return };
        library = loaded;
        Program::Function { library: &library, name: &library.functions()[0].name }
    } else {
        let Ok(compiled) = engine.compile(&source) else { return };
        script = compiled;
        Program::Script(&script)
    };
    let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    // The second run has enough for most programs, and starts with whatever an abort has left.
    for (memory_bytes_max, polls_count) in
        [(usize::from(*memory).pow(2) * 16, 1 + usize::from(*polls)), (2 << 20, 300)]
    {
        let invocation = Invocation { protocol, memory_bytes_max, ..invocation(program) };
        let _aborted = run(&mut engine, &invocation, polls_count);
    }
    assert_eq!(run(&mut engine, &witness, usize::MAX), Ok(expected), "a shared value has changed");
}

fn invocation(program: Program<'_>) -> Invocation<'_> {
    Invocation {
        program,
        keys: &[b"k"],
        args: &[b"a", b"12", &[b'x'; 1100]],
        protocol: Protocol::Resp2,
        random_seed: 1,
        memory_bytes_max: 1 << 20,
    }
}

fn run(
    engine: &mut Engine,
    invocation: &Invocation<'_>,
    polls_count: usize,
) -> Result<Vec<u8>, Aborted> {
    let (mut server, mut out) = (Server { polls_left: polls_count }, b"before".to_vec());
    let result = engine.run(invocation, &mut server, &mut out);
    let reply = out.strip_prefix(b"before").expect("a run only appends");
    assert_eq!(result == Err(Aborted::Stopped), server.polls_left == 0, "{result:?}");
    match result {
        Ok(()) => assert_eq!(reply_length(reply), Some(reply.len()), "{}", reply.escape_ascii()),
        Err(_) => assert!(reply.is_empty(), "an aborted run has no reply"),
    }
    result.map(|()| reply.to_vec())
}

/// A host whose time is the number of polls.
struct Server {
    polls_left: usize,
}

impl Host for Server {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        assert!(self.polls_left > 0, "a stopped run executes no command");
        let last = &args[args.len() - 1];
        match REPLIES.get(last.len()) {
            Some(fixed) => reply.extend_from_slice(fixed),
            None => Encoder::new(reply, protocol).bulk(last),
        }
    }

    fn must_stop(&mut self) -> bool {
        self.polls_left = self.polls_left.checked_sub(1).expect("a stopped run does not poll");
        self.polls_left == 0
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {}

    fn clock(&self) -> Duration {
        Duration::ZERO
    }

    fn has_command(&self, args: Args<'_>) -> bool {
        &args[0] == b"get"
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::run_bounded;

    use super::*;

    /// The scripts and libraries whose replies were recorded, and choices for the generator.
    fn seeds() -> Vec<Vec<u8>> {
        let recorded = include_str!("../tests/script/redis-7.0.15-scripts.txt").lines();
        let sources = recorded.filter_map(|line| line.split_once(" => ")?.0.split_once(' '));
        let mut seeds = Vec::new();
        for (kind, source) in sources {
            let flags = if kind == "fcall" { 2 } else { 0 };
            for flags in [flags, flags | 1] {
                seeds.push([&[flags, 40, 3], source.replace('␤', "\n").as_bytes()].concat());
            }
        }
        seeds
    }

    #[test]
    fn no_program_crashes_or_changes_the_engine() {
        run_bounded("scripts", &seeds(), scripts);
    }

    #[test]
    fn generated_sources_are_valid() {
        let mut engine = Engine::default();
        for seed in seeds() {
            let source = grammar::source(&seed[3..], false);
            let result = engine.compile(&source);
            assert!(result.is_ok(), "{result:?}: {}", source.escape_ascii());
        }
    }
}
