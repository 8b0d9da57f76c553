//! Random scripts with commands for collections, from the grammar in `collections.txt`.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::Union;
use scatterhoard_tests::process::differential::{Request, Script};

use super::grammar::Grammar;

/// A script fills keys of all types, sends commands of mostly one family, and reads the contents.
pub(super) fn script() -> impl Strategy<Value = Script> {
    let grammar = Grammar::parse(include_str!("collections.txt"));
    let families = ["hash", "list", "set", "zset", "zset"];
    let steps = Union::new(families.map(|family| vec(step(&grammar, family), 1..40)));
    let optional = |line: &str| prop::option::of(Just(Request::parse(line)));
    let (fill, contents) = (grammar.requests("fill"), grammar.requests("contents"));
    (optional("HELLO 3"), optional("SELECT 1"), fill, steps, contents).prop_map(
        |(hello, select, fill, steps, contents)| {
            let commands = [fill, steps.concat(), contents].concat();
            let requests = hello.into_iter().chain(select).chain(commands).collect();
            Script { requests, write_sizes: Vec::new() }
        },
    )
}

/// A command, a command in a Lua script, or a transaction.
fn step(grammar: &Grammar, family: &str) -> BoxedStrategy<Vec<Request>> {
    let valid = prop_oneof![6 => grammar.requests(family), 1 => grammar.requests("generic")];
    let junk = prop::option::of(grammar.requests("junk").prop_map(|it| it[0].words[0].clone()));
    let damage = prop::option::weighted(0.07, (any::<Index>(), 0..2_usize, junk));
    let command = (valid, damage).prop_map(|(mut requests, damage)| {
        if let Some((at, removed_count, junk)) = damage.filter(|_| may_be_damaged(&requests[0])) {
            let words = &mut requests[0].words;
            let at = 1 + at.index(words.len() - 1);
            words.splice(at..at + removed_count, junk);
        }
        requests
    });
    let command = command.boxed();
    let transaction = vec(command.clone(), 1..5).prop_map(|queued| {
        [vec![Request::parse("MULTI")], queued.concat(), vec![Request::parse("EXEC")]].concat()
    });
    let in_lua = command.clone().prop_map(|it| it.into_iter().map(Request::in_lua).collect());
    prop_oneof![12 => command, 2 => in_lua, 1 => transaction].boxed()
}

/// Returns false if another word could be a long timeout, or a cursor that only one server knows.
fn may_be_damaged(request: &Request) -> bool {
    let name = &request.words[0];
    let is_blocking = [b"bl", b"br", b"bz"].iter().any(|start| name.starts_with(*start));
    request.words.len() > 1 && !is_blocking && !name.ends_with(b"scan")
}
