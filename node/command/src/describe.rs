//! Encodes the replies to `COMMAND …` from the command table.
//!
//! The format is that of Redis 7.0: entries of ten elements, and in RESP3 sets and maps where Redis has them.

use scatterhoard_resp::{Args, Encoder};

use crate::{
    CommandError, CommandFilter, CommandQuery, CommandSpec,
    arguments::{Argument, ArgumentKind, KeySpec, LastKey, arguments_of, is_key, key_specs},
    commands, encode_error,
    lookup::{find_full, resolve_name},
    named_keys::keys_by_spec,
    optional_keys::{Access, OptionalKey, optional_key_specs},
    spec::{AclCategory, Deprecated, Flag},
};

/// Encodes the reply to `COMMAND …`.
pub fn write_query(out: &mut Encoder<'_>, query: &CommandQuery<'_>) {
    match query {
        CommandQuery::All => write_entries(out),
        CommandQuery::Count => out.integer(commands().len() as i64),
        CommandQuery::Info { names } if names.is_empty() => write_entries(out),
        CommandQuery::Info { names } => {
            out.array(names.len());
            for name in names {
                match find_full(name) {
                    Some(spec) => write_entry(out, spec),
                    None => out.null(),
                }
            }
        }
        CommandQuery::Docs { names } if names.is_empty() => write_docs(out, commands()),
        CommandQuery::Docs { names } => {
            let known: Vec<_> = names.iter().filter_map(|name| find_full(name)).collect();
            write_docs(out, known.into_iter());
        }
        CommandQuery::GetKeys { words } => write_keys(out, words),
        CommandQuery::GetKeysAndFlags { words } => write_keys_and_flags(out, words),
        CommandQuery::Categories => {
            out.array(AclCategory::ALL.len());
            AclCategory::ALL.iter().for_each(|category| out.bulk(&category.name().as_bytes()[1..]));
        }
        CommandQuery::List(filter) => write_names(out, filter),
    }
}

fn write_entries(out: &mut Encoder<'_>) {
    out.array(commands().len());
    for spec in commands() {
        write_entry(out, spec);
    }
}

fn write_entry(out: &mut Encoder<'_>, spec: &CommandSpec) {
    let (keys, optional_keys) = (key_specs(spec), optional_key_specs(spec));
    let (first, last, step) = key_range(&keys);
    out.array(10);
    out.bulk(spec.name.as_bytes());
    out.integer(i64::from(spec.arity));
    let is_movable =
        !optional_keys.is_empty() || keys.iter().any(|keys| !matches!(keys.last, LastKey::At(_)));
    let flags = if is_movable { spec.flags.with(Flag::MovableKeys) } else { spec.flags };
    write_words(out, flags.iter().map(|flag| flag.name()));
    out.integer(first);
    out.integer(last);
    out.integer(step);
    write_words(out, spec.categories().map(|category| category.name()));
    out.set(spec.tips.len());
    for tip in spec.tips {
        out.bulk(tip.as_bytes());
    }
    out.set(keys.len() + optional_keys.len());
    for keys in &keys {
        write_key_spec(out, keys);
    }
    optional_keys.iter().for_each(|key| write_optional_key_spec(out, key));
    // Redis encodes an empty set, but an array of subcommands.
    match spec.subcommands.len() {
        0 => out.set(0),
        count => out.array(count),
    }
    for subcommand in spec.subcommands {
        write_entry(out, subcommand);
    }
}

/// The first key, the last key (from the end if negative) and the step, in the format before Redis 7.
fn key_range(specs: &[KeySpec]) -> (i64, i64, i64) {
    let ranges = specs.iter().filter_map(|spec| {
        let (LastKey::At(last), first) = (spec.last, spec.first as i64) else { return None };
        Some((first, if last < 0 { last } else { first + last }, spec.step as i64))
    });
    ranges.reduce(|(first, _, step), (_, last, _)| (first, last, step)).unwrap_or_default()
}

/// A set of simple strings.
fn write_words(out: &mut Encoder<'_>, words: impl Iterator<Item = &'static str>) {
    let words: Vec<_> = words.collect();
    out.set(words.len());
    for word in words {
        out.simple(word);
    }
}

fn write_key_spec(out: &mut Encoder<'_>, keys: &KeySpec) {
    let step = ("keystep", keys.step as i64);
    let (index, kind, fields) = match keys.last {
        LastKey::At(last) => (keys.first, "range", [("lastkey", last), step, ("limit", 0)]),
        LastKey::Counted => (keys.first - 1, "keynum", [("keynumidx", 0), ("firstkey", 1), step]),
        LastKey::HalfAfter(_) => (keys.first, "range", [("lastkey", -1), step, ("limit", 2)]),
    };
    out.map(3);
    out.bulk(b"flags");
    write_words(out, keys.access.iter().copied());
    out.bulk(b"begin_search");
    out.map(2);
    if let LastKey::HalfAfter(keyword) = keys.last {
        write_field(out, "type", "keyword");
        out.bulk(b"spec");
        out.map(2);
        write_field(out, "keyword", keyword);
        out.bulk(b"startfrom");
    } else {
        write_field(out, "type", "index");
        out.bulk(b"spec");
        out.map(1);
        out.bulk(b"index");
    }
    out.integer(index as i64);
    out.bulk(b"find_keys");
    out.map(2);
    write_field(out, "type", kind);
    out.bulk(b"spec");
    out.map(3);
    for (name, number) in fields {
        out.bulk(name.as_bytes());
        out.integer(number);
    }
}

fn write_optional_key_spec(out: &mut Encoder<'_>, key: &OptionalKey) {
    let begin_part = |out: &mut Encoder<'_>, name: &str, kind, fields_count| {
        out.bulk(name.as_bytes());
        out.map(2);
        write_field(out, "type", kind);
        out.bulk(b"spec");
        out.map(fields_count);
    };
    out.map(3);
    out.bulk(b"flags");
    write_words(out, key.access.iter().copied());
    let Some((keyword, start)) = key.keyword else {
        begin_part(out, "begin_search", "unknown", 0);
        return begin_part(out, "find_keys", "unknown", 0);
    };
    begin_part(out, "begin_search", "keyword", 2);
    write_field(out, "keyword", keyword);
    out.bulk(b"startfrom");
    out.integer(start);
    begin_part(out, "find_keys", "range", 3);
    for (name, number) in
        [("lastkey", if start < 0 { -1 } else { 0 }), ("keystep", 1), ("limit", 0)]
    {
        out.bulk(name.as_bytes());
        out.integer(number);
    }
}

fn write_field(out: &mut Encoder<'_>, name: &str, value: &str) {
    out.bulk(name.as_bytes());
    out.bulk(value.as_bytes());
}

fn write_docs(out: &mut Encoder<'_>, specs: impl ExactSizeIterator<Item = &'static CommandSpec>) {
    out.map(specs.len());
    for spec in specs {
        out.bulk(spec.name.as_bytes());
        write_doc(out, spec);
    }
}

fn write_doc(out: &mut Encoder<'_>, spec: &'static CommandSpec) {
    let fields_of_deprecated = if spec.deprecated.is_some() { 3 } else { 0 };
    let fields_of_container = usize::from(!spec.subcommands.is_empty());
    let arguments = arguments_of(spec);
    let fields_of_arguments = usize::from(!arguments.is_empty());
    out.map(4 + fields_of_deprecated + fields_of_arguments + fields_of_container);
    write_field(out, "summary", spec.summary);
    write_field(out, "since", spec.since);
    write_field(out, "group", spec.group.name());
    write_field(out, "complexity", spec.complexity);
    if let Some(Deprecated { since, replaced_by }) = spec.deprecated {
        out.bulk(b"doc_flags");
        write_words(out, std::iter::once("deprecated"));
        write_field(out, "deprecated_since", since);
        write_field(out, "replaced_by", replaced_by);
    }
    if !arguments.is_empty() {
        out.bulk(b"arguments");
        write_arguments(out, &key_specs(spec), &arguments);
    }
    if !spec.subcommands.is_empty() {
        out.bulk(b"subcommands");
        write_docs(out, spec.subcommands.iter());
    }
}

fn write_arguments(out: &mut Encoder<'_>, keys: &[KeySpec], arguments: &[Argument]) {
    out.array(arguments.len());
    for argument in arguments {
        write_argument(out, keys, argument);
    }
}

fn write_argument(out: &mut Encoder<'_>, keys: &[KeySpec], argument: &Argument) {
    let (kind, parts) = match &argument.kind {
        ArgumentKind::Token => ("pure-token", None),
        ArgumentKind::Value(name) => (type_of_value(name), None),
        ArgumentKind::Choice(parts) => ("oneof", Some(parts)),
        ArgumentKind::Block(parts) => ("block", Some(parts)),
    };
    let flags = [
        ("optional", argument.optional),
        ("multiple", argument.repeated),
        ("multiple_token", argument.repeats_token),
    ];
    let flags = || flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag);
    let is_flagged = argument.optional || argument.repeated;
    let name = argument.name();
    let key_index =
        keys.iter().position(|key| kind == "key" && Some(key.argument) == argument.key_name());
    let is_token = argument.token.is_some();
    let optional_fields = [key_index.is_some(), is_token, is_flagged, parts.is_some()];
    out.map(2 + optional_fields.map(usize::from).iter().sum::<usize>());
    write_field(out, "name", &name);
    write_field(out, "type", kind);
    if let Some(index) = key_index {
        out.bulk(b"key_spec_index");
        out.integer(index as i64);
    }
    if let Some(token) = argument.token {
        write_field(out, "token", token);
    }
    if is_flagged {
        out.bulk(b"flags");
        write_words(out, flags());
    }
    if let Some(parts) = parts {
        out.bulk(b"arguments");
        write_arguments(out, keys, parts);
    }
}

/// Argument type from the value's name in the command table. Redis, "Command arguments".
fn type_of_value(name: &str) -> &'static str {
    match name {
        name if is_key(name) => "key",
        "pattern" => "pattern",
        "unix-time-seconds" | "unix-time-milliseconds" => "unix-time",
        "fraction" | "score" | "weight" | "timeout-seconds" => "double",
        "longitude" | "latitude" | "radius" | "width" | "height" => "double",
        "seconds" | "milliseconds" | "increment" | "decrement" | "start" | "end" | "offset"
        | "count" | "cursor" | "index" | "destination-db" | "timeout" | "numreplicas"
        | "protover" | "client-id" | "slot" | "port" | "cluster-bus-port" | "numkeys" | "bit"
        | "ttl" | "frequency" | "min-match-len" | "stop" | "rank" | "limit" | "numfields"
        | "start-slot" | "end-slot" | "numids" => "integer",
        _ => "string",
    }
}

fn write_keys(out: &mut Encoder<'_>, words: &[&[u8]]) {
    match keys_in(words) {
        Ok(keys) => {
            out.array(keys.len());
            for (key, _) in keys {
                out.bulk(key);
            }
        }
        Err(error) => encode_error(out, &error),
    }
}

fn write_keys_and_flags(out: &mut Encoder<'_>, words: &[&[u8]]) {
    let keys = match keys_in(words) {
        Ok(keys) => keys,
        Err(error) => return encode_error(out, &error),
    };
    out.array(keys.len());
    for (key, access) in keys {
        out.array(2);
        out.bulk(key);
        write_words(out, access.iter().copied().filter(|&word| word != "variable_flags"));
    }
}

fn keys_in<'a>(words: &[&'a [u8]]) -> Result<Vec<(&'a [u8], Access)>, CommandError> {
    let spec = resolve_name(Args::from(words)).ok_or(CommandError::GetKeysUnknown)?;
    keys_by_spec(spec, &key_specs(spec), words)
}

fn write_names(out: &mut Encoder<'_>, filter: &CommandFilter<'_>) {
    let with_subcommands =
        || commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let specs: Vec<&CommandSpec> = match filter {
        CommandFilter::All => with_subcommands().collect(),
        CommandFilter::Module => Vec::new(),
        CommandFilter::Category(name) => {
            with_subcommands().filter(|spec| spec.is_in_category_named(name)).collect()
        }
        CommandFilter::Pattern(pattern) => with_subcommands()
            .filter(|spec| pattern.matches_ignoring_case(spec.name.as_bytes()))
            .collect(),
    };
    out.array(specs.len());
    for spec in specs {
        out.bulk(spec.name.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_resp::Protocol;

    use super::*;
    use crate::spec::{CommandGroup, Flags};

    #[test]
    fn optional_counted_keys_are_described_as_in_redis() {
        let spec = CommandSpec {
            name: "eval_ro",
            syntax: "script numkeys [key [key ...]] [arg [arg ...]]",
            arity: 0,
            group: CommandGroup::Scripting,
            flags: Flags::of(&[Flag::Readonly, Flag::SkipMonitor, Flag::NoMandatoryKeys]),
            ..*find_full(b"get").unwrap()
        }
        .with_defaults();
        let mut out = Vec::new();
        write_entry(&mut Encoder::new(&mut out, Protocol::Resp3), &spec);
        let expected = "*10 $7 eval_ro :-3 ~4 +readonly +skip_monitor +no_mandatory_keys +movablekeys :0 :0 :0 \
            ~2 +@slow +@scripting ~0 ~1 %3 $5 flags ~2 +RO +access \
            $12 begin_search %2 $4 type $5 index $4 spec %1 $5 index :2 \
            $9 find_keys %2 $4 type $6 keynum $4 spec %3 $9 keynumidx :0 $8 firstkey :1 $7 keystep :1 ~0 ";
        assert_eq!(String::from_utf8(out).unwrap().replace("\r\n", " "), expected);
        for (count, keys) in [("0", ""), ("1", "a"), ("2", "ab"), ("3", ""), ("-1", ""), ("x", "")]
        {
            let words = ["eval_ro", "script", count, "a", "b"].map(str::as_bytes);
            let found = keys_by_spec(&spec, &key_specs(&spec), &words).unwrap();
            assert!(found.into_iter().flat_map(|(key, _)| key).eq(keys.as_bytes()), "{count}");
        }
    }
}
