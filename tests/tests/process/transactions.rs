//! Transactions and functions with the `redis` crate, while leaders are killed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use redis::{Connection, RedisResult};
use scatterhoard_tests::process::{Cluster, http_get, wait_until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Two counters in different slots. Each transaction increments both.
const KEYS: &[&str] = &["a", "b"];

/// Number of successful transactions of each client.
const INCREMENTS_COUNT: u64 = 100;

/// Increments both counters, and returns their new values.
type Increment = fn(&mut Connection) -> RedisResult<(u64, u64)>;

#[test]
fn transactions_in_database_1_stay_atomic_when_its_leader_is_killed() {
    let mut cluster = Cluster::new(3);
    assert_eq!(increment_in_pipe(&mut connect(&cluster, 0)).unwrap(), (1, 1));
    cluster.wait_ready();
    let leader = database_leader(&cluster);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let counts = Counts { done: AtomicU64::new(1), in_doubt: AtomicU64::new(0) };
    let increments: [Increment; 2] = [increment_in_pipe, increment_watched];
    let clients: Vec<_> = others
        .iter()
        .flat_map(|&node| increments.map(|it| (connect(&cluster, node), it)))
        .collect();
    thread::scope(|scope| {
        for (mut connection, increment) in clients {
            let counts = &counts;
            scope.spawn(move || run_client(&mut connection, increment, counts));
        }
        wait_until("the clients run", TIMEOUT, || counts.done.load(Ordering::Relaxed) > 10);
        cluster.kill(leader);
    });
    let mut connection = connect(&cluster, others[0]);
    // Also covers the new leader if the clients have finished before the kill.
    run_client(&mut connection, increment_watched, &counts);
    let (a, b): (u64, u64) = redis::cmd("MGET").arg(KEYS).query(&mut connection).unwrap();
    let (done, in_doubt) = (counts.done.into_inner(), counts.in_doubt.into_inner());
    assert_eq!(a, b);
    assert!((done..=done + in_doubt).contains(&a), "{a}: {done} done, {in_doubt} in doubt");
}

#[test]
fn a_long_script_has_no_effect_after_its_leader_was_replaced() {
    const SCRIPT: &str = "redis.call('incr', 'a') redis.log(redis.LOG_WARNING, 'looping')
        while not redis.call('get', 'stop') do end
        return redis.call('incr', 'b')";
    for is_killed in [true, false] {
        let mut cluster = Cluster::with_flags(3, &["--script-timeout", "60s"]);
        increment_in_pipe(&mut connect(&cluster, 0)).unwrap();
        cluster.wait_ready();
        let leader = database_leader(&cluster);
        let mut caller = connect(&cluster, leader);
        let mut other = connect(&cluster, (leader + 1) % 3);
        let reply: RedisResult<u64> = thread::scope(|scope| {
            let call = scope.spawn(|| redis::cmd("EVAL").arg(SCRIPT).arg(0).query(&mut caller));
            wait_until("the script runs", TIMEOUT, || cluster.log(leader).contains("looping"));
            if is_killed {
                cluster.kill(leader)
            } else {
                cluster.pause(leader)
            }
            wait_until("another leader accepts a write", TIMEOUT, || {
                redis::cmd("SET").arg("stop").arg(1).exec(&mut other).is_ok()
            });
            if !is_killed {
                cluster.resume(leader);
            }
            call.join().unwrap()
        });
        // A resumed node may run the script again at the new leader.
        let expected = reply.unwrap_or(1);
        let counters: (u64, u64) = redis::cmd("MGET").arg(KEYS).query(&mut other).unwrap();
        assert!(expected <= 2 && counters == (expected, expected), "{counters:?}, {expected}");
    }
}

#[test]
fn a_function_survives_the_controller_leader_and_reaches_a_new_node() {
    const LIBRARY: &str = "#!lua name=counters\n\
        redis.register_function('add', function(keys) return redis.call('incr', keys[1]) end)";
    let mut cluster = Cluster::new(3);
    let leader = find_node(&cluster, |status| status["controller"]["leader"] == status["name"]);
    let name: String = redis::cmd("FUNCTION")
        .arg("LOAD")
        .arg(LIBRARY)
        .query(&mut connect(&cluster, leader))
        .unwrap();
    assert_eq!(name, "counters");
    cluster.kill(leader);
    call_function(&cluster, (leader + 1) % 3);
    call_function(&cluster, (leader + 2) % 3);

    cluster.start(leader);
    let seed = cluster.ports(0).peer().to_string();
    let added = cluster.add_node(&["--join", &seed]);
    cluster.wait_ready();
    for node in [leader, added] {
        call_function(&cluster, node);
        let libraries: Vec<redis::Value> =
            redis::cmd("FUNCTION").arg("LIST").query(&mut connect(&cluster, node)).unwrap();
        assert_eq!(libraries.len(), 1);
    }
}

/// Outcomes of the transactions of all clients.
struct Counts {
    done: AtomicU64,
    in_doubt: AtomicU64,
}

fn run_client(connection: &mut Connection, increment: Increment, counts: &Counts) {
    for _ in 0..INCREMENTS_COUNT {
        wait_until("a transaction succeeds", TIMEOUT, || match increment(connection) {
            Ok((a, b)) => {
                assert_eq!(a, b);
                counts.done.fetch_add(1, Ordering::Relaxed);
                true
            }
            Err(error) => {
                assert!(!error.is_io_error(), "{error}");
                // The crate hides the error of `EXEC`, so each one may be `INDOUBT`.
                counts.in_doubt.fetch_add(1, Ordering::Relaxed);
                false
            }
        });
    }
}

fn increment_in_pipe(connection: &mut Connection) -> RedisResult<(u64, u64)> {
    redis::pipe().atomic().incr(KEYS[0], 1).incr(KEYS[1], 1).query(connection)
}

fn increment_watched(connection: &mut Connection) -> RedisResult<(u64, u64)> {
    redis::transaction(connection, KEYS, |connection, pipe| {
        let (a, b): (u64, u64) = redis::cmd("MGET").arg(KEYS).query(connection)?;
        pipe.set(KEYS[0], a + 1).ignore().set(KEYS[1], b + 1).ignore();
        pipe.get(KEYS[0]).get(KEYS[1]).query(connection)
    })
}

/// Retries during elections, but not if the function is unknown.
fn call_function(cluster: &Cluster, node: usize) {
    let mut connection = connect(cluster, node);
    wait_until("the function is executed", TIMEOUT, || {
        let reply: RedisResult<u64> =
            redis::cmd("FCALL").arg("add").arg(1).arg("n").query(&mut connection);
        assert!(!format!("{reply:?}").contains("not found"), "node {node}: {reply:?}");
        reply.is_ok()
    });
}

/// Connects to database 1.
fn connect(cluster: &Cluster, node: usize) -> Connection {
    let url = format!("redis://{}/1", cluster.any_key_addrs()[node]);
    let client = redis::Client::open(url).expect("a valid address");
    let connection = client.get_connection().expect("the port is open");
    connection.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    connection
}

/// The node that leads database 1.
fn database_leader(cluster: &Cluster) -> usize {
    find_node(cluster, |status| {
        let mut partitions = status["partitions"].as_array().into_iter().flatten();
        partitions.any(|it| it["database"] == 1 && it["leader"] == status["name"])
    })
}

/// Waits for a node whose status meets the condition.
fn find_node(cluster: &Cluster, condition: impl Fn(&Value) -> bool) -> usize {
    let mut found = None;
    wait_until("the node is found", TIMEOUT, || {
        found = (0..cluster.len()).find(|&node| {
            let response = http_get(cluster.ports(node).http(), "/api/status").expect("it answers");
            condition(&serde_json::from_str::<Value>(&response.body).expect("JSON"))
        });
        found.is_some()
    });
    found.expect("waited above")
}
