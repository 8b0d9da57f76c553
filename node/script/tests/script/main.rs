//! Tests of the engine through its public interface.

mod attacks;
mod engines;
mod language;
mod recorded;

use std::time::Duration;

use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_script::{Aborted, Engine, Host, Invocation, LogLevel, Program};

/// A host with fixed replies, whose time is the number of polls.
struct Server {
    polls_left: usize,
    calls_count: usize,
    log: Vec<(LogLevel, Vec<u8>)>,
}

impl Server {
    fn with_polls(polls_left: usize) -> Self {
        Self { polls_left, calls_count: 0, log: Vec::new() }
    }

    fn run(&mut self, engine: &mut Engine, invocation: &Invocation<'_>) -> Result<String, Aborted> {
        let mut out = b"before".to_vec();
        let result = engine.run(invocation, self, &mut out);
        let reply = out.strip_prefix(b"before").expect("a run only appends");
        assert_eq!(result.is_err(), reply.is_empty());
        result.map(|()| reply.escape_ascii().to_string())
    }
}

impl Host for Server {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        self.calls_count += 1;
        let mut encoder = Encoder::new(reply, protocol);
        match (&args[0], &args[args.len() - 1]) {
            (b"get", b"k") => encoder.bulk(b"v"),
            (b"get", _) => encoder.null(),
            (b"ping", _) => encoder.simple("PONG"),
            (b"del", _) => encoder.integer(0),
            (b"echo", text) => encoder.bulk(text),
            (b"zscore", _) => encoder.double(1.5),
            (b"hgetall", _) => {
                encoder.map(1);
                encoder.bulk(b"a");
                encoder.bulk(b"1");
            }
            (b"smembers", _) => reply.extend(b"~1\r\n$1\r\na\r\n"),
            (b"debug", b"verbatim") => encoder.verbatim("This is a verbatim\nstring"),
            (b"debug", b"bignum") => reply.extend(b"(1234567999999999999999999999999999999\r\n"),
            (b"debug", _) => encoder.boolean(true),
            _ => encoder.error("ERR", "value is not an integer or out of range"),
        }
    }

    fn must_stop(&mut self) -> bool {
        self.polls_left = self.polls_left.checked_sub(1).expect("a stopped run does not poll");
        self.polls_left == 0
    }

    fn clock(&self) -> Duration {
        Duration::from_millis(250) * self.calls_count as u32
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        self.log.push((level, message.to_vec()));
    }

    fn has_command(&self, args: Args<'_>) -> bool {
        &args[0] == b"get"
    }
}

fn invocation(program: Program<'_>) -> Invocation<'_> {
    Invocation {
        program,
        keys: &[b"k"],
        args: &[b"a", b"b"],
        protocol: Protocol::Resp2,
        random_seed: 1,
        memory_bytes_max: 4 << 20,
    }
}

fn run(engine: &mut Engine, invocation: &Invocation<'_>) -> Result<String, Aborted> {
    Server::with_polls(1_000_000).run(engine, invocation)
}

fn eval(engine: &mut Engine, source: &str) -> Result<String, Aborted> {
    let script = engine.compile(source.as_bytes()).expect(source);
    run(engine, &invocation(Program::Script(&script)))
}
