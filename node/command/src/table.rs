//! Command table: one row for each command and subcommand, next to its parser in `src/parse`.
//!
//! Metadata that clients depend on (arity, flags, keys, tips) is that of Redis 7.0.15, and for collections that
//! of 7.2; newer commands are like in the version in their row.
//!
//! # Rows
//!
//! ```text
//! table! { String;
//!     getdel "key" [Write Fast] [RW access delete] "6.2.0" "Deletes a key and returns its value";
//! }
//! ```
//!
//! The parts of a row, in this order:
//!
//! * `getdel`: the name, and also that of the parser, a function in the same module. If they differ, the parser
//!   follows: `substr(getrange)`, `"no-evict"(no_evict)`.
//! * `"key"`: the arguments, in the syntax of [`crate::arguments`]. Omitted if there are none.
//! * `[Write Fast]`: [`Flag`]s. Then the ACL categories, if the group's category does not apply:
//!   `[Readonly @Keyspace @Dangerous]`.
//! * `[RW access delete]`: the type of access to a key, one list for each key argument. Redis, "Key
//!   specifications".
//! * `"6.2.0" "Deletes …"`: the first version, and the summary.
//! * Optional: `complexity "O(n)"`, if it is not O(1). A constant is also allowed.
//! * Optional: `deprecated "6.2.0" "GETEX"`, the version that deprecated the command, and the replacement.
//! * Optional: `arity -1`, if it does not follow from the arguments.
//! * Optional: `tips nondeterministic_output`. Redis, "Command tips".
//! * Optional: `{ … }`, the rows of the subcommands. The parser of their command is `container`.
//!
//! # Adding a command
//!
//! 1. Add a row to the table of its group, in a module in `src/parse`.
//! 2. Add its parser in the same module: to `parsers!` if it is one expression, otherwise as a function.
//! 3. If it needs a new read or write, declare that in the store: in `write.rs` or `read.rs`, or for a collection in the
//!    module of its type. The compiler then asks for its description and its execution. Its slot, its split and its
//!    admission follow from the description.
//! 4. Add the entry that Redis returns to `tests/command/redis-VERSION-commands.txt`. The tests compare it with the
//!    row, and check the words that the compiler does not check.
//!
//! A new group needs a module, a [`CommandGroup`], and an entry in `GROUPS`.

#[cfg(doc)]
use crate::spec::{CommandGroup, Flag};
use crate::{
    CommandSpec,
    parse::{
        acl, bitmaps, client, cluster, command, compare, config, connection, debug, dump, filters,
        generic, geo, hash_expiry, hashes, hoard, hyperloglog, latency, lists, memory, migrate,
        module, object, persistence, pubsub, queues, restore, rows, scripting, server, sets,
        slowlog, sort, sorted_ranges, sorted_sets, stream_groups, streams, strings, transactions,
    },
};

/// Defines `COMMANDS`, the entries of one group. The names can have a common prefix:
/// `table! { Module "bf."; … }`. The module documentation describes the rows.
macro_rules! table {
    // Statics, not constants: callers identify an entry by its address, and a constant can have several.
    (@static $group:ident $prefix:tt $($rows:tt)*) => {{
        const ROWS: &[crate::CommandSpec] = table!(@rows $group $prefix $($rows)*);
        static COMMANDS: [crate::CommandSpec; ROWS.len()] = *ROWS.first_chunk().unwrap();
        &COMMANDS
    }};
    (@rows $group:ident $prefix:tt $(
        $name:tt $(($parser:ident))? $($syntax:literal)?
        [$($flag:ident)* $(@$category:ident)*] $([$($access:ident)+])*
        $since:literal $summary:literal
        $(complexity $complexity:tt)?
        $(deprecated $deprecated:literal $replaced_by:literal)?
        $(arity $arity:literal)?
        $(tips $($tip:ident $(:$policy:ident)?)+)?
        $({ $($subcommands:tt)* })?;
    )*) => {
        &[$(crate::CommandSpec {
            name: table!(@name $prefix $name),
            subcommands: table!(@static $group ($name) $($($subcommands)*)?),
            syntax: concat!($($syntax)?),
            summary: $summary,
            since: $since,
            group: crate::spec::CommandGroup::$group,
            complexity: [$($complexity,)? ""][0],
            deprecated: [$(Some(crate::spec::Deprecated {
                since: $deprecated,
                replaced_by: $replaced_by,
            }),)? None][0],
            arity: [$($arity,)? 0][0],
            flags: crate::spec::Flags::of(&[$(crate::spec::Flag::$flag),*]),
            categories: &[$(crate::spec::AclCategory::$category),*],
            tips: &[$($(concat!(stringify!($tip) $(, ":", stringify!($policy))?)),+)?],
            access: &[$(&[$(stringify!($access)),+]),*],
            parser: table!(@parser $name $($parser)?),
        }.with_defaults()),*]
    };
    (@name ($command:ident) $name:literal) => { concat!(stringify!($command), "|", $name) };
    (@name ($command:ident) $name:ident) => {
        concat!(stringify!($command), "|", stringify!($name))
    };
    (@name $prefix:literal $name:ident) => { concat!($prefix, stringify!($name)) };
    (@name $prefix:literal $name:literal) => { concat!($prefix, $name) };
    (@parser $name:tt $parser:ident) => { $parser };
    (@parser $name:ident) => { $name };
    (@parser $name:literal) => {
        compile_error!(concat!("write the parser after a name in quotes: \"", $name, "\"(parser)"))
    };
    ($group:ident; $($rows:tt)*) => { table! { $group ""; $($rows)* } };
    ($group:ident $prefix:literal; $($rows:tt)*) => {
        pub(crate) const COMMANDS: &[crate::CommandSpec] = table!(@static $group $prefix $($rows)*);
    };
}
pub(crate) use table;

/// Every command, without subcommands, in a fixed order.
pub fn commands() -> impl ExactSizeIterator<Item = &'static CommandSpec> {
    ALL.iter().copied()
}

const GROUPS: &[&[CommandSpec]] = &[
    strings::COMMANDS,
    compare::COMMANDS,
    bitmaps::COMMANDS,
    hashes::COMMANDS,
    hash_expiry::COMMANDS,
    lists::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    sorted_ranges::COMMANDS,
    hyperloglog::COMMANDS,
    streams::COMMANDS,
    stream_groups::COMMANDS,
    geo::COMMANDS,
    sort::COMMANDS,
    dump::COMMANDS,
    migrate::COMMANDS,
    generic::COMMANDS,
    object::COMMANDS,
    connection::COMMANDS,
    client::COMMANDS,
    transactions::COMMANDS,
    scripting::COMMANDS,
    pubsub::COMMANDS,
    cluster::COMMANDS,
    server::COMMANDS,
    persistence::COMMANDS,
    command::COMMANDS,
    config::COMMANDS,
    debug::COMMANDS,
    latency::COMMANDS,
    memory::COMMANDS,
    slowlog::COMMANDS,
    acl::COMMANDS,
    module::COMMANDS,
    hoard::COMMANDS,
    restore::COMMANDS,
    queues::COMMANDS,
    rows::COMMANDS,
    filters::COMMANDS,
];

const COUNT: usize = {
    let mut count = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        count += GROUPS[group].len();
        group += 1;
    }
    count
};

/// The commands of all groups.
pub(crate) static ALL: [&CommandSpec; COUNT] = {
    let mut all = [&GROUPS[0][0]; COUNT];
    let mut next = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        let mut member = 0;
        while member < GROUPS[group].len() {
            all[next] = &GROUPS[group][member];
            next += 1;
            member += 1;
        }
        group += 1;
    }
    all
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::key_specs;

    const MODES: [&str; 5] = ["RO", "RW", "OW", "RM", "not_key"];
    const OPERATIONS: [&str; 7] =
        ["access", "update", "insert", "delete", "variable_flags", "incomplete", "not_key"];
    const TIPS: [&str; 14] = [
        "nondeterministic_output",
        "nondeterministic_output_order",
        "request_policy:all_nodes",
        "request_policy:all_shards",
        "request_policy:multi_shard",
        "request_policy:special",
        "response_policy:one_succeeded",
        "response_policy:all_succeeded",
        "response_policy:agg_logical_and",
        "response_policy:agg_logical_or",
        "response_policy:agg_min",
        "response_policy:agg_max",
        "response_policy:agg_sum",
        "response_policy:special",
    ];

    #[test]
    fn rows_use_the_words_of_redis() {
        for spec in commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
            let (name, keys) = (spec.name, key_specs(spec));
            assert_eq!(keys.len(), spec.access.len(), "{name}: key arguments and access lists");
            for access in spec.access {
                assert!(MODES.contains(&access[0]), "{name}: {access:?} starts with a mode");
                for word in &access[1..] {
                    assert!(OPERATIONS.contains(word), "{name}: unknown access {word}");
                }
            }
            for tip in spec.tips {
                assert!(TIPS.contains(tip), "{name}: unknown tip {tip}");
            }
            assert!(
                spec.since.split('.').all(|part| part.parse::<u8>().is_ok()),
                "{name}: version"
            );
        }
    }
}
