//! Tests of the command table and of the replies to `COMMAND`.

use std::collections::BTreeMap;

use scatterhoard_command::{
    CommandFilter, CommandQuery, CommandSpec, Glob, commands, resolve, write_help, write_query,
};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyLimits, Value};

fn answer(query: &CommandQuery<'_>, protocol: Protocol) -> Value {
    let mut out = Vec::new();
    write_query(&mut Encoder::new(&mut out, protocol), query);
    let (value, bytes) = Value::decode(&out, ReplyLimits::DEFAULT)
        .expect("a reply of ours is one")
        .expect("it is all there");
    assert_eq!(bytes, out.len(), "one reply and no more");
    value
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) | Value::Set(items) => items,
        other => panic!("{other:?} has no items"),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Simple(text) => text.clone(),
        Value::Bulk(bytes) => String::from_utf8(bytes.clone()).expect("names are text"),
        Value::Integer(number) => number.to_string(),
        other => panic!("{other:?} is no text"),
    }
}

/// The sorted items, joined; `-` if there are none.
fn joined(value: &Value) -> String {
    let mut words: Vec<_> = items(value).iter().map(text).collect();
    words.sort();
    if words.is_empty() { "-".to_owned() } else { words.join(",") }
}

/// The value of a field in a map that is encoded as a flat array.
fn field<'v>(map: &'v Value, name: &str) -> &'v Value {
    items(map)
        .chunks(2)
        .find(|pair| text(&pair[0]) == name)
        .map(|pair| &pair[1])
        .expect("the field")
}

fn key_specs(value: &Value) -> String {
    let specs = items(value).iter().map(|spec| {
        let begin = field(field(spec, "begin_search"), "spec");
        let find = field(field(spec, "find_keys"), "spec");
        let flags = joined(field(spec, "flags")).replace(',', "+");
        let first = match text(field(field(spec, "begin_search"), "type")).as_str() {
            "unknown" => return format!("unknown:{flags}"),
            "keyword" => [field(begin, "keyword"), field(begin, "startfrom")].map(text).join("@"),
            _ => text(field(begin, "index")),
        };
        let kind = text(field(field(spec, "find_keys"), "type"));
        let last = if kind == "range" { text(field(find, "lastkey")) } else { kind };
        let step = text(field(find, "keystep"));
        format!("{first}:{last}:{step}:{flags}")
    });
    let specs: Vec<_> = specs.collect();
    if specs.is_empty() { "-".to_owned() } else { specs.join(";") }
}

/// Converts every entry, including subcommands, to a line in the format of the recorded file.
fn lines_of(entries: &[Value], lines: &mut BTreeMap<String, String>) {
    for entry in entries {
        let parts = items(entry);
        assert_eq!(parts.len(), 10, "clients that know Redis 7 expect ten elements");
        let mut line: Vec<_> = parts[..2].iter().map(text).collect();
        line.push(joined(&parts[2]));
        line.extend(parts[3..6].iter().map(text));
        line.extend([joined(&parts[6]), joined(&parts[7]), key_specs(&parts[8])]);
        assert_eq!(lines.insert(line[0].clone(), line.join(" ")), None, "names are unique");
        lines_of(items(&parts[9]), lines);
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "one line per command")]
fn entries_are_those_of_redis() {
    let mut lines = BTreeMap::new();
    lines_of(items(&answer(&CommandQuery::All, Protocol::Resp2)), &mut lines);
    let recorded = [
        include_str!("redis-7.0.15-commands.txt"),
        include_str!("redis-7.2.11-commands.txt"),
        include_str!("redis-8.8.0-commands.txt"),
        include_str!("valkey-9.1.0-commands.txt"),
    ];
    for line in recorded.into_iter().flat_map(str::lines).filter(|line| !line.starts_with('#')) {
        let name = line.split(' ').next().expect("a line has a name");
        assert_eq!(lines.remove(name).as_deref(), Some(line));
    }
    let later: Vec<_> = lines.keys().map(String::as_str).collect();
    assert_eq!(
        later,
        [
            "bf.add",
            "bf.card",
            "bf.exists",
            "bf.info",
            "bf.insert",
            "bf.madd",
            "bf.mexists",
            "bf.reserve",
            "client|independent",
            "client|near",
            "client|no-touch",
            "client|setinfo",
            "cluster|myshardid",
            // Their arity has changed in Redis 7.2.
            "command|getkeys",
            "command|getkeysandflags",
            "debug|error",
            "debug|help",
            "debug|sleep",
            "delex",
            "delifeq",
            "digest",
            "hoard.exec",
            "hoard.export",
            "hoard.fill",
            "hoard.get",
            "hoard.inspect",
            "hoard.invalidate",
            "hoard.pending",
            "hoard.pending.read",
            "hoard.probe",
            "hoard.queues",
            "hoard.release",
            "hoard.restore",
            "hoard.route",
            "hoard.row",
            "hoard.sample",
            "hoard.set",
            "hoard.tag",
            "hoard.topkeys",
            "hoard.wait",
            "hoard.watch",
            "hoard.write",
            "hoard.written",
            "msetex",
            "script|show",
            // They have the category `@blocking` of Redis 8.8 without its flag, and scripts may call them.
            "wait",
            "waitaof",
        ]
    );
}

#[test]
fn every_command_is_found_under_its_name_in_any_case() {
    for spec in commands() {
        // Most commands with subcommands are invalid without one.
        if spec.subcommands.is_empty() || spec.name == "command" {
            assert_eq!(find(spec.name), Some(spec));
            assert_eq!(find(&spec.name.to_ascii_uppercase()), Some(spec));
        }
        for subcommand in spec.subcommands {
            assert_eq!(find(subcommand.name), Some(subcommand));
            assert_eq!(find(&subcommand.name.to_ascii_uppercase()), Some(subcommand));
        }
    }
    for stranger in [
        "",
        "ge",
        "gett",
        "get\0",
        "g\u{e9}t",
        "'get",
        "a_name_of_17_char",
        "hoard.pending.rea\0",
        "GE\u{14}",
    ] {
        assert_eq!(find(stranger), None, "{stranger:?}");
    }
}

/// Finds a command with its minimum number of arguments.
fn find(name: &str) -> Option<&'static CommandSpec> {
    (0..8).find_map(|count| {
        let mut words: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
        words.resize(words.len() + count, b"x");
        resolve(Args::from(&words)).ok()
    })
}

#[test]
fn what_is_allowed_before_authentication() {
    let before_auth: Vec<_> =
        commands().filter(|spec| spec.is_allowed_before_auth()).map(|spec| spec.name).collect();
    assert_eq!(before_auth, ["hello", "auth", "quit", "reset"]);
}

#[test]
fn commands_by_name() {
    let names = vec![&b"GET"[..], b"nope", b"client|KILL", b"client|nope"];
    let info = answer(&CommandQuery::Info { names: names.clone() }, Protocol::Resp3);
    let [get, nope, kill, no_kill] = items(&info) else { panic!("one answer for each name") };
    assert_eq!(text(&items(get)[0]), "get");
    assert_eq!(text(&items(kill)[0]), "client|kill");
    assert_eq!((nope, no_kill), (&Value::Null, &Value::Null));

    let Value::Map(docs) = answer(&CommandQuery::Docs { names }, Protocol::Resp3) else {
        panic!("documentation is a map")
    };
    let names: Vec<_> = docs.iter().map(|(name, _)| text(name)).collect();
    assert_eq!(names, ["get", "client|kill"]);
}

#[test]
fn an_entry_on_the_wire_is_that_of_redis() {
    // Recorded from redis-server 7.0.15.
    let recorded = "*1 *10 $4 copy :-3 ~2 +write +denyoom :1 :2 :1 ~3 +@keyspace +@write +@slow ~0 \
        ~2 %3 $5 flags ~2 +RO +access $12 begin_search %2 $4 type $5 index $4 spec %1 $5 index :1 \
        $9 find_keys %2 $4 type $5 range $4 spec %3 $7 lastkey :0 $7 keystep :1 $5 limit :0 \
        %3 $5 flags ~2 +OW +update $12 begin_search %2 $4 type $5 index $4 spec %1 $5 index :2 \
        $9 find_keys %2 $4 type $5 range $4 spec %3 $7 lastkey :0 $7 keystep :1 $5 limit :0 ~0 ";
    let mut out = Vec::new();
    let query = CommandQuery::Info { names: vec![b"copy"] };
    write_query(&mut Encoder::new(&mut out, Protocol::Resp3), &query);
    let written = String::from_utf8(out).expect("an entry is text");
    assert_eq!(written.replace("\r\n", " "), recorded);
}

#[test]
fn documentation_has_what_redis_cli_reads() {
    let docs = answer(&CommandQuery::Docs { names: vec![] }, Protocol::Resp3);
    let Value::Map(docs) = docs else { panic!("documentation is a map") };
    assert_eq!(docs.len(), commands().len());
    check_docs(&docs);
}

fn check_docs(docs: &[(Value, Value)]) {
    for (name, doc) in docs {
        let Value::Map(fields) = doc else { panic!("{name:?} has fields") };
        for ((field, value), expected) in
            fields.iter().zip(["summary", "since", "group", "complexity"])
        {
            assert_eq!(text(field), expected);
            assert!(!text(value).is_empty(), "{name:?} has a {expected}");
        }
        for (field, value) in fields {
            if let (true, Value::Map(subcommands)) = (text(field) == "subcommands", value) {
                check_docs(subcommands);
            }
        }
    }
}

#[test]
fn names_by_filter() {
    let list = |filter| joined(&answer(&CommandQuery::List(filter), Protocol::Resp2));
    assert_eq!(list(CommandFilter::Module), "-");
    assert_eq!(list(CommandFilter::Category(b"nope")), "-");
    assert_eq!(list(CommandFilter::Category(b"@string")), "-");
    assert_eq!(
        list(CommandFilter::Pattern(Glob::new(b"SLOW*"))),
        "slowlog,slowlog|get,slowlog|help,slowlog|len,slowlog|reset"
    );
    let strings = "append,decr,decrby,delex,delifeq,digest,get,getdel,getex,getrange,getset,incr,\
        incrby,incrbyfloat,increx,lcs,mget,mset,msetex,msetnx,psetex,set,setex,setnx,setrange,strlen,substr";
    assert_eq!(list(CommandFilter::Category(b"String")), strings);
    let all = list(CommandFilter::All);
    let subcommands: usize = commands().map(|spec| spec.subcommands.len()).sum();
    assert_eq!(all.split(',').count(), commands().len() + subcommands);
    assert_eq!(
        answer(&CommandQuery::Count, Protocol::Resp2),
        Value::Integer(commands().len() as i64)
    );
}

#[test]
fn the_keys_in_a_command() {
    let keys = |command: &'static str| {
        let words = command.split(' ').map(str::as_bytes).collect();
        let keys = answer(&CommandQuery::GetKeys { words }, Protocol::Resp2);
        items(&keys).iter().map(text).collect::<Vec<_>>().join(" ")
    };
    // Recorded from redis-server 7.0.15.
    assert_eq!(keys("MGET a b"), "a b");
    assert_eq!(keys("mset a 1 b 2"), "a b");
    assert_eq!(keys("mset a 1 b 2 c"), "a b c");
    assert_eq!(keys("mset a 1 b"), "a b");
    assert_eq!(keys("copy a b replace"), "a b");
    assert_eq!(keys("memory usage k samples 0"), "k");
    assert_eq!(keys("object encoding x"), "x");
    assert_eq!(keys("set k v ex 1"), "k");
    assert_eq!(keys("blpop a b 0"), "a b");
    assert_eq!(keys("xread count 1 streams a b 0 0"), "a b");
    assert_eq!(keys("xreadgroup group streams streams streams a >"), "a");
    assert_eq!(keys("blmpop 0 2 a b left"), "a b");
    assert_eq!(keys("migrate h 1 k 0 0 auth keys copy"), "k");
    assert_eq!(keys("migrate h 1  0 0 auth2 keys keys keys a keys b"), "a keys b");
    assert_eq!(keys("sdiffstore d a b"), "d a b");
    assert_eq!(keys("zunionstore d 2 a b weights 1 2"), "d a b");
}

#[test]
fn the_access_to_keys_depends_on_the_arguments() {
    // Recorded from redis-server 7.2.11.
    for (command, expected) in [
        ("set a get", "a:OW,update"),
        ("SET a b GET", "a:RW,access,update"),
        ("bitfield a overflow sat get u8 0", "a:RO,access"),
        ("bitfield a set u8 0 1", "a:RW,access,update"),
        ("bitfield a x", "a:RW,access,update"),
        ("mset a 1 b 2", "a:OW,update b:OW,update"),
        ("pfmerge a b", "a:RW,access,insert b:RO,access"),
        ("eval x 0", ""),
    ] {
        let words = command.split(' ').map(str::as_bytes).collect();
        let keys = answer(&CommandQuery::GetKeysAndFlags { words }, Protocol::Resp3);
        let shown = |key| format!("{}:{}", text(&items(key)[0]), joined(&items(key)[1]));
        assert_eq!(items(&keys).iter().map(shown).collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn every_list_of_subcommands_has_its_help() {
    for spec in commands().filter(|spec| !spec.subcommands.is_empty()) {
        assert!(find(&format!("{}|help", spec.name)).is_some(), "{} HELP", spec.name);
    }
    let mut out = Vec::new();
    let slow_log = commands().find(|spec| spec.name == "slowlog").expect("SLOWLOG is a command");
    write_help(&mut Encoder::new(&mut out, Protocol::Resp2), slow_log);
    assert_eq!(
        String::from_utf8(out).expect("help is text").replace("\r\n", "\n"),
        "*9\n\
         +SLOWLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\n\
         +GET [count]\n+    Returns the latest slow commands.\n\
         +LEN\n+    Returns the number of entries.\n\
         +RESET\n+    Forgets them.\n\
         +HELP\n+    Prints this help.\n"
    );
}
