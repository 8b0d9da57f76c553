//! The log entries of mixed pipelines, and their round trips between nodes.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port};

use super::{MS, cluster, entries_count};
use crate::databases::connect;

/// The latency between nodes. A round trip takes longer than all other delays of a pipeline together.
const LATENCY: Duration = Duration::from_millis(40);

/// Number of times that a pipeline repeats the commands of its mix, each time with other keys.
const REPETITIONS_COUNT: usize = 20;

/// Number of times that a pipeline may be sent. The cheapest one counts, because a heartbeat can delay an entry.
const ATTEMPTS_COUNT: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Reads,
    Writes,
    /// May take another round trip.
    Publishes,
    /// Ends a run in the sharded database, unless all keys have one slot.
    Fences,
    /// Ends a run in the sharded database.
    ReadsAllKeys,
}

/// Commands and their replies. `#` is a key with the value 1, `@` a missing key, `$` the selected database, and `?` any
/// reply but an error.
const MIXES: [(Kind, &str, &str); 18] = [
    (Kind::Reads, "GET #", "1"),
    (Kind::Reads, "MGET # @ #\nEXISTS # @", "[1 nil 1]\n1"),
    (Kind::Writes, "SET # 2", "OK"),
    (Kind::Writes, "GET #\nGET @\nGET #\nSET # 2", "1\nnil\n1\nOK"),
    (Kind::Writes, "GET #\nEXPIRE # 1000", "1\n1"),
    (Kind::Publishes, "SET # 2\nPUBLISH c m", "OK\n0"),
    (Kind::Writes, "EVAL return(redis.call('INCR',KEYS[1])) 1 #\nGET #", "2\n2"),
    (Kind::Writes, "INCR #\nEVAL_RO return(redis.call('GET',KEYS[1])) 1 #", "2\n2"),
    (Kind::Writes, "MULTI\nINCR #\nEXPIRE # 1000\nEXEC", "OK\nQUEUED\nQUEUED\n[2 1]"),
    (Kind::Writes, "GET #\nMULTI\nINCR #\nEXEC\nGET #", "1\nOK\nQUEUED\n[2]\n2"),
    (Kind::Writes, "HSET @ f v\nHGET @ f\nDEL @\nRPUSH @ a b\nLRANGE @ 0 -1", "1\nv\n1\n2\n[a b]"),
    (Kind::Writes, "SADD @ a\nSCARD @\nDEL @\nZADD @ 1 a\nZRANK @ a", "1\n1\n1\n1\n0"),
    (Kind::Writes, "XADD @ 1-1 f v\nXLEN @\nTYPE @", "1-1\n1\nstream"),
    (Kind::Writes, "INCR #\nPING\nECHO e\nSELECT $\nGET #", "2\nPONG\ne\nOK\n2"),
    (Kind::Writes, "INCR #\nMGET # @\nSET @ 3\nEXISTS # @", "2\n[2 nil]\nOK\n2"),
    (Kind::Fences, "MSET # 2 @ 3\nMGET # @\nDEL # @\nEXISTS # @", "OK\n[2 3]\n2\n0"),
    (Kind::Fences, "INCR #\nWAIT 0 0\nGET #", "2\n?\n2"),
    (Kind::ReadsAllKeys, "INCR #\nTIME\nDBSIZE\nRANDOMKEY", "2\n?\n?\n?"),
];

/// A connection, and the limits for its pipelines.
struct Route {
    connection: Connection,
    database: u8,
    /// The beginning of all keys.
    prefix: &'static str,
    partitions_count: u64,
    /// Round trips to the furthest leader: 0 or 1.
    forwards_count: u64,
}

/// Sends each mix that `is_included`, and checks its replies and its costs.
fn check(cluster: &mut Cluster, route: &Route, is_included: impl Fn(Kind, &str) -> bool) {
    (1..=3).for_each(|node| cluster.slow_down(node, LATENCY));
    for (number, (kind, commands, replies)) in MIXES.into_iter().enumerate() {
        if !is_included(kind, commands) {
            continue;
        }
        let writes = u64::from(kind != Kind::Reads);
        let entries_max = writes * route.partitions_count;
        let rounds_max = route.forwards_count + writes + u64::from(kind == Kind::Publishes);
        let mut costs = Vec::new();
        let is_cheap = (0..ATTEMPTS_COUNT).any(|attempt| {
            let prefix = format!("{}{number}.{attempt}.", route.prefix);
            let (entries, rounds) = measure(cluster, route, &prefix, commands, replies);
            costs.push((entries, rounds));
            (writes..=entries_max).contains(&entries) && rounds <= rounds_max
        });
        let limits = (entries_max, rounds_max);
        assert!(is_cheap, "entries and round trips of {commands:?}: {costs:?}, not {limits:?}");
    }
    cluster.heal();
}

/// Returns the entries and the round trips of one pipeline.
fn measure(
    cluster: &mut Cluster,
    route: &Route,
    prefix: &str,
    commands: &str,
    replies: &str,
) -> (u64, u64) {
    let repeat = |commands: &str| {
        let commands = commands.replace('$', &route.database.to_string());
        let fill = |at| {
            commands.replace('#', &format!("{prefix}{at}")).replace('@', &format!("{prefix}{at}m"))
        };
        Vec::from_iter((0..REPETITIONS_COUNT).map(fill)).join("\n")
    };
    assert_eq!(cluster.send_command(&route.connection, &repeat("SET # 1")), repeat("OK"));
    // Until the followers have acknowledged the commit.
    cluster.wait(2 * LATENCY + 30 * MS);
    let (entries_before, start) = (entries_count(cluster), cluster.elapsed());
    let actual = cluster.send_command(&route.connection, &repeat(commands));
    let rounds = (cluster.elapsed() - start).div_duration_f64(2 * LATENCY) as u64;
    let expected = repeat(replies);
    let fits = |(actual, expected): (&str, &str)| {
        actual == expected || expected == "?" && !actual.starts_with('-')
    };
    assert!(actual.lines().zip(expected.lines()).all(fits), "{commands:?}: {actual:?}");
    (entries_count(cluster) - entries_before, rounds)
}

fn unsharded(cluster: &mut Cluster, node: usize, forwards_count: u64) -> Route {
    let connection = connect(cluster, node, 1);
    Route { connection, database: 1, prefix: "k", partitions_count: 1, forwards_count }
}

fn sharded(cluster: &mut Cluster) -> Route {
    let connection = connect(cluster, 1, 0);
    assert_eq!(cluster.send_command(&connection, "CLIENT INDEPENDENT ON"), "OK");
    Route { connection, database: 0, prefix: "k", partitions_count: 3, forwards_count: 1 }
}

#[test]
fn a_pipeline_at_the_leader_takes_one_entry_and_one_round_trip() {
    let (mut cluster, [leader, ..]) = cluster(5400, 1);
    let route = unsharded(&mut cluster, leader, 0);
    check(&mut cluster, &route, |_, _| true);
}

#[test]
fn a_pipeline_on_the_cluster_port_takes_one_entry_and_one_round_trip() {
    let (mut cluster, [leader, ..]) = cluster(5401, 0);
    let connection = cluster.open_connection(leader, Port::Cluster);
    let route =
        Route { connection, database: 0, prefix: "{k}", partitions_count: 1, forwards_count: 0 };
    check(&mut cluster, &route, |kind, _| kind != Kind::ReadsAllKeys);
}

#[test]
fn a_pipeline_through_a_follower_takes_one_entry_and_two_round_trips() {
    let (mut cluster, [_, follower, _]) = cluster(5402, 1);
    let route = unsharded(&mut cluster, follower, 1);
    check(&mut cluster, &route, |_, _| true);
}

#[test]
fn a_pipeline_of_independent_commands_takes_one_entry_in_each_partition_and_two_round_trips() {
    let (mut cluster, _) = cluster(5403, 0);
    let route = sharded(&mut cluster);
    check(&mut cluster, &route, |kind, _| !matches!(kind, Kind::Fences | Kind::ReadsAllKeys));
}

#[test]
fn in_the_default_order_reads_share_a_round_and_so_do_the_commands_for_one_partition() {
    let (mut cluster, _) = cluster(5405, 0);
    let route = sharded(&mut cluster);
    assert_eq!(cluster.send_command(&route.connection, "CLIENT INDEPENDENT OFF"), "OK");
    check(&mut cluster, &route, |kind, _| kind == Kind::Reads);
    cluster.wait_stable();
    let route = Route { prefix: "{k}", partitions_count: 1, ..route };
    check(&mut cluster, &route, |kind, _| !matches!(kind, Kind::Publishes | Kind::ReadsAllKeys));
}
