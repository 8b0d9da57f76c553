//! Random scripts with commands for collections, from the grammar in `collections.txt`.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use scatterhoard_tests::process::differential::{Request, Script};

use super::grammar::Grammar;

/// A script fills keys of all types, sends commands of mostly one family, and reads the contents.
pub(super) fn script() -> impl Strategy<Value = Script> {
    let grammar = Grammar::parse(include_str!("collections.txt"));
    let family = |name| vec(step(&grammar, name), 1..40).prop_map(|steps| steps.concat());
    let with_own_keys = |name| {
        let parts = (grammar.requests(&format!("fill-{name}")), family(name));
        parts.prop_map(|(fill, steps)| [fill, steps].concat())
    };
    let steps = prop_oneof![
        2 => family("hash"),
        3 => family("list"),
        2 => family("set"),
        5 => family("zset"),
        4 => with_own_keys("stream"),
        2 => with_own_keys("geo"),
        1 => with_own_keys("sort"),
    ];
    let optional = |line: &str| prop::option::of(Just(Request::parse(line)));
    let (fill, contents) = (grammar.requests("fill"), grammar.requests("contents"));
    (optional("HELLO 3"), optional("SELECT 1"), fill, steps, contents).prop_map(
        |(hello, select, fill, steps, contents)| {
            let commands = [fill, steps, contents].concat();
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

/// Returns false if another word could be a long timeout, a new consumer, a pattern that leaves the order open, or a
/// cursor that only one server knows.
fn may_be_damaged(request: &Request) -> bool {
    let starts = "bl br bz xread xclaim xautoclaim xgroup sort scan hscan sscan zscan";
    let is_excluded = starts.split(' ').any(|start| request.words[0].starts_with(start.as_bytes()));
    request.words.len() > 1 && !is_excluded
}
