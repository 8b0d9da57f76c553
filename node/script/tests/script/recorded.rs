//! Comparison with recorded replies of Redis.

use scatterhoard_resp::Protocol;
use scatterhoard_script::{Engine, Invocation, LoadError, Program};

use crate::{Server, invocation, run};

/// Kind, source and reply.
fn cases() -> impl Iterator<Item = (&'static str, String, &'static str)> {
    let files = [
        include_str!("redis-7.0.15-scripts.txt"),
        include_str!("redis-7.2.11-scripts.txt"),
        include_str!("redis-8.8.0-scripts.txt"),
    ];
    files.into_iter().flat_map(str::lines).filter(|line| !line.starts_with('#')).map(|line| {
        let (kind, rest) = line.split_once(' ').expect(line);
        let (source, reply) = rest.split_once(" => ").expect(line);
        (kind, source.replace('␤', "\n"), reply)
    })
}

fn with_invocation<T>(
    kind: &str,
    source: &str,
    body: impl FnOnce(Invocation<'_>) -> T,
) -> Result<T, LoadError> {
    if kind == "fcall" {
        let library = &Engine::default().load_library(source.as_bytes())?;
        return Ok(body(invocation(Program::Function { library, name: "f" })));
    }
    let script = Engine::default().compile(source.as_bytes())?;
    let protocol = if kind == "eval3" { Protocol::Resp3 } else { Protocol::Resp2 };
    Ok(body(Invocation { protocol, ..invocation(Program::Script(&script)) }))
}

#[test]
fn replies_and_errors_are_those_of_redis() {
    let (mut engine, mut differences) = (Engine::default(), String::new());
    for (kind, source, expected) in cases() {
        let reply = with_invocation(kind, &source, |invocation| {
            run(&mut engine, &invocation).expect(&source)
        });
        let reply = reply
            .unwrap_or_else(|error| format!("-{error}\r\n").as_bytes().escape_ascii().to_string());
        if reply != expected {
            differences += &format!("{source}\n  Redis: {expected}\n  found: {reply}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn a_run_with_too_few_resources_is_aborted_and_never_has_a_wrong_reply() {
    let mut engine = Engine::default();
    for (kind, source, expected) in cases() {
        let _rejected = with_invocation(kind, &source, |invocation| {
            for step in 0..200 {
                let limited = Invocation { memory_bytes_max: step * step, ..invocation };
                if let Ok(reply) = Server::with_polls(1 + step % 20).run(&mut engine, &limited) {
                    assert_eq!(reply, expected, "{source}");
                }
            }
        });
    }
}
