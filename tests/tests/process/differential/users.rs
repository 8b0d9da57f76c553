//! Every command as restricted users: Redis and a node must deny the same requests, for the same key or channel.
//!
//! The texts of denials differ between versions of Redis, so only their objects are compared.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use scatterhoard_tests::process::Cluster;
use scatterhoard_tests::process::differential::{RedisServer, Request};
use scatterhoard_tests::process::resp::{Connection, Value};

/// Their patterns divide all names by the last letter.
const USERS: [&str; 5] = [
    "+@all %R~*[a-f] %W~*[g-z] ~*[0-4] &*[a-f]",
    "+@all %W~*[a-f] %R~*[^a-f] &r",
    "+@read +@pubsub +@connection -@dangerous -select +select|1 ~*[a-m] &*",
    "+@all -@write -@admin -client +client|id ~* (+@write -@slow ~*[a-f]) (+@sortedset +@list %W~*)",
    "+@string +@hash +@stream +@geo +@keyspace +@scripting -@blocking -@fast +get %R~*",
];

const ARGUMENTS: [&str; 5] =
    ["a r 1 5 a r", "r a 5 1 r a", "1 a r 1 r a", "r 1 a r 1 a", "1 2 a r 1 1"];

fn call(connection: &mut Connection, start: &str, words: &[Vec<u8>]) -> String {
    let words: Vec<_> = start
        .split_whitespace()
        .map(str::as_bytes)
        .chain(words.iter().map(Vec::as_slice))
        .collect();
    text(&connection.call(&words).expect("it is answered"))
}

fn text(reply: &Value) -> String {
    match reply {
        Value::Simple(text) | Value::Error(text) => text.clone(),
        Value::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

fn open(addr: SocketAddr) -> Connection {
    Connection::open(addr, Duration::from_secs(60)).expect("the port is open")
}

/// Each of the commands with some lists of arguments, and the valid requests of the other comparisons.
fn requests(names: &BTreeSet<String>) -> BTreeSet<Vec<Vec<u8>>> {
    let mut all = BTreeSet::new();
    for (name, arguments) in
        names.iter().flat_map(|name| ARGUMENTS.map(|it| (name.replace('|', " "), it)))
    {
        let words = Request::parse(&format!("{name} {arguments}")).words;
        all.extend((words.len() - 6..=words.len()).map(|count| words[..count].to_vec()));
    }
    let (mut runner, scripts) =
        (TestRunner::deterministic(), (super::strings::script(), super::collections::script()));
    for _ in 0..40 {
        let (one, other) = scripts.new_tree(&mut runner).expect("a script").current();
        all.extend(one.requests.into_iter().chain(other.requests).map(|it| it.words));
    }
    // Redis ends its texts at a null character, and matches no empty name with a star.
    all.retain(|words| {
        words.iter().all(|it| (1..100).contains(&it.len()) && it.iter().all(u8::is_ascii_graphic))
    });
    // Redis 7.0 does not check this key, although it creates it.
    all.retain(|words| !matches!(&words[..], [name, _] if name.eq_ignore_ascii_case(b"pfmerge")));
    all
}

#[test]
fn restricted_users_are_denied_the_same_requests_as_in_redis() {
    let (server, cluster) = (RedisServer::start(), Cluster::new(1));
    let mut both = [server.addr(), cluster.any_key_addrs()[0]].map(open);
    let names = both
        .each_mut()
        .map(|it| BTreeSet::from_iter(call(it, "COMMAND LIST", &[]).split(' ').map(String::from)));
    let mut requests = requests(&(&names[0] & &names[1]));
    requests
        .retain(|words| both.iter_mut().all(|it| call(it, "ACL DRYRUN default", words) == "OK"));
    let (mut different, mut denied_count) = (Vec::new(), 0);
    for rules in USERS {
        both.iter_mut().for_each(|it| {
            assert_eq!(call(it, &format!("ACL SETUSER u reset on nopass {rules}"), &[]), "OK")
        });
        let mut user = open(cluster.any_key_addrs()[0]);
        assert_eq!(call(&mut user, "AUTH u any", &[]), "OK");
        for words in &requests {
            let replies = both.each_mut().map(|it| call(it, "ACL DRYRUN u", words));
            let [expected, found] =
                replies.each_ref().map(|it| it.split_once("has no permissions").map(|it| it.1));
            // Redis checks the patterns of SORT only when it runs.
            if expected != found && !(expected.is_none() && found == Some(" to access the '*' key"))
            {
                different
                    .push(format!("{rules}: {}: {replies:?}", words.join(&b' ').escape_ascii()));
            } else if expected.is_some() {
                let reply = call(&mut user, "", words);
                assert!(reply.contains("NOPERM"), "{}: {reply}", words.join(&b' ').escape_ascii());
                denied_count += 1;
            }
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert!(
        denied_count > 1000 && denied_count < requests.len() * (USERS.len() - 1),
        "{denied_count}"
    );
}

#[test]
fn invalid_rules_get_the_errors_of_redis() {
    let (server, cluster) = (RedisServer::start(), Cluster::new(1));
    let mut both = [server.addr(), cluster.any_key_addrs()[0]].map(open);
    let all = "x,+nothing,+@nothing,-get|a,+get|,+config|x,+config|get|a,~* ~a,&* &a,%X~a,#ab,!AB,(on),(+get,),-shutdown,+cluster|reset";
    for rules in all.split(',') {
        let [expected, found] =
            both.each_mut().map(|it| call(it, &format!("ACL SETUSER u reset {rules}"), &[]));
        assert_eq!(found, expected, "{rules}");
    }
}
