//! Users in a cluster: their rules hold at every node and on every path, also during faults.

use std::time::Duration;

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode;
use scatterhoard_sim::{Cluster, Connection, Port};

use super::databases::{connect, leader_of, send};

const MOMENT: Duration = Duration::from_millis(100);
const NO_KEY: &str = "-NOPERM No permissions to access a key";
const NO_KEY_IN_SCRIPT: &str = "-ERR ACL failure in script: No permissions to access a key";

/// A cluster whose user `app` may use the key `{k}own`, but not `{k}other`.
fn cluster(seed: u64, nodes_count: usize) -> Cluster {
    let mut cluster = Cluster::builder(nodes_count).build(seed);
    for database in [0, 1] {
        assert_eq!(send(&mut cluster, (1, database), "MSET {k}own 1 {k}other 2"), "OK");
    }
    change(&mut cluster, 1, "on >pw ~{k}own* &own +@all");
    cluster
}

fn change(cluster: &mut Cluster, node: usize, rules: &str) {
    assert_eq!(send(cluster, (node, 0), &format!("ACL SETUSER app {rules}")), "OK");
}

fn log_in(cluster: &mut Cluster, node: usize, database: u8) -> Connection {
    let connection = connect(cluster, node, database);
    assert_eq!(cluster.send_command(&connection, "AUTH app pw"), "OK");
    connection
}

fn script(key: &str, keys: &str) -> String {
    format!("EVAL return(redis.pcall('GET','{{k}}{key}')) {keys}")
}

#[test]
fn commands_transactions_and_scripts_are_checked_at_every_node() {
    let mut cluster = cluster(3800, 3);
    for (node, database) in (1..=3).flat_map(|node| [(node, 0), (node, 1)]) {
        let app = log_in(&mut cluster, node, database);
        let mut check = |commands: &str, replies: &str| {
            assert_eq!(cluster.send_command(&app, commands), replies, "node {node}: {commands}");
        };
        check("GET {k}own\nGET {k}other\nDEL {k}own x", &format!("1\n{NO_KEY}\n{NO_KEY}"));
        check("MULTI\nDEL {k}other\nDISCARD", &format!("OK\n{NO_KEY}\nOK"));
        for keys in ["0", "1 {k}own"] {
            let both = [script("own", keys), script("other", keys)].join("\n");
            check(&both, &format!("1\n{NO_KEY_IN_SCRIPT}"));
            check(
                &format!("MULTI\n{both}\nEXEC"),
                &format!("OK\nQUEUED\nQUEUED\n[1 {NO_KEY_IN_SCRIPT}]"),
            );
        }
        check(
            "EVAL return{redis.acl_check_cmd('GET','x'),redis.acl_check_cmd('PING')} 1 {k}own",
            "[nil 1]",
        );
        check(
            "HOARD.EXEC 0 2 GET {k}other",
            "-NOPERM User app has no permissions to run the 'hoard.exec' command",
        );
        assert!(
            cluster
                .send_command(&app, "HOARD.USER default 0 0")
                .starts_with("-ERR unknown command")
        );
        let direct = cluster.open_connection(node, Port::Cluster);
        assert_eq!(
            cluster.send_command(&direct, "AUTH app pw\nGET {k}other"),
            format!("OK\n{NO_KEY}")
        );
    }
}

#[test]
fn a_near_cache_serves_no_value_that_the_user_may_not_read() {
    let mut cluster = cluster(3801, 3);
    let node = leader_of(&mut cluster, 0) % 3 + 1;
    let app = log_in(&mut cluster, node, 0);
    for _ in 0..3 {
        assert_eq!(cluster.send_command(&app, "CLIENT NEAR ON\nGET {k}own"), "OK\n1");
        cluster.wait(MOMENT);
    }
    change(&mut cluster, node % 3 + 1, "resetkeys");
    assert_eq!(cluster.send_command(&app, "GET {k}own"), NO_KEY);
}

#[test]
fn requests_that_wait_are_checked_again_after_a_change_at_another_node() {
    let mut cluster = cluster(3802, 3);
    let [queued, blocked, paused] = [2, 2, 3].map(|node| log_in(&mut cluster, node, 1));
    assert_eq!(cluster.send_command(&queued, "MULTI\nDEL {k}own"), "OK\nQUEUED");
    assert_eq!(send(&mut cluster, (3, 0), "CLIENT PAUSE 1000 WRITE"), "OK");
    let waiting = [
        cluster.spawn_command(&blocked, "BLPOP {k}own2 0"),
        cluster.spawn_command(&paused, "DEL {k}own"),
    ];
    cluster.wait(MOMENT);
    change(&mut cluster, 1, "resetkeys");
    assert_eq!(send(&mut cluster, (1, 1), "RPUSH {k}own2 job"), "1");
    assert_eq!(waiting.map(|task| cluster.wait_task(&task)), [NO_KEY; 2]);
    let aborted = cluster.send_command(&queued, "EXEC");
    assert!(aborted.starts_with("-EXECABORT") && aborted.contains("NOPERM"), "{aborted}");
    assert_eq!(send(&mut cluster, (1, 1), "EXISTS {k}own {k}own2"), "2");
}

#[test]
fn connections_are_closed_when_they_lose_their_user_or_their_messages() {
    let mut cluster = cluster(3803, 3);
    change(&mut cluster, 1, "allkeys &kept");
    let [kept, lost, idle] = [2; 3].map(|node| log_in(&mut cluster, node, 0));
    for (connection, command) in [(&kept, "SUBSCRIBE kept"), (&lost, "SUBSCRIBE own")] {
        cluster.send_without_reply(connection, command);
        assert!(cluster.receive_push(connection, 5 * MOMENT).is_some());
    }
    let tracking = cluster.open_connection(3, Port::Cluster);
    assert_eq!(cluster.send_command(&tracking, "AUTH app pw\nCLIENT TRACKING ON BCAST"), "OK\nOK");
    change(&mut cluster, 1, "resetkeys resetchannels &kept");
    send(&mut cluster, (1, 0), "PUBLISH own a\nPUBLISH kept b");
    let pushes = [&kept, &lost, &tracking].map(|it| cluster.receive_push(it, MOMENT).unwrap());
    assert_eq!(pushes, ["[message kept b]", "lost", "lost"]);
    let own = log_in(&mut cluster, 3, 0);
    assert_eq!(cluster.send_command(&own, "ACL DELUSER app unknown"), "1");
    assert_eq!([own, idle].map(|it| cluster.send_command(&it, "PING")), ["lost"; 2]);
}

#[test]
fn commands_behind_a_slow_one_do_not_keep_a_lost_permission() {
    let mut cluster = cluster(3809, 3);
    let leader = leader_of(&mut cluster, 1);
    let [monitor, subscriber] = [leader; 2].map(|node| log_in(&mut cluster, node, 1));
    cluster.send_without_reply(&subscriber, "SUBSCRIBE own");
    assert!(cluster.receive_push(&subscriber, 5 * MOMENT).is_some());
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    let tasks = [
        cluster.spawn_command(&monitor, "SET {k}own 1\nMONITOR"),
        cluster.spawn_command(&subscriber, "DEBUG SLEEP 1\nRESET"),
    ];
    cluster.wait(MOMENT);
    change(&mut cluster, leader, "-monitor resetchannels");
    send(&mut cluster, (leader, 0), "PUBLISH own secret");
    cluster.resume(leader);
    let replies = tasks.map(|task| cluster.wait_task(&task));
    assert_eq!(
        replies,
        ["OK\n-NOPERM User app has no permissions to run the 'monitor' command", "lost"]
    );
}

#[test]
fn a_node_that_has_missed_a_deletion_does_not_take_the_next_user_for_the_same() {
    let mut cluster = cluster(3804, 3);
    let controller = cluster.controller_leader();
    let absent = controller % 3 + 1;
    let old = log_in(&mut cluster, absent, 0);
    cluster.isolate(absent);
    assert_eq!(send(&mut cluster, (controller, 0), "ACL DELUSER app"), "1");
    change(&mut cluster, controller, "on >other ~* +@all");
    cluster.heal();
    cluster.wait_until("the connection is closed", |it| it.send_command(&old, "PING") == "lost");
}

#[test]
fn a_script_keeps_its_user_when_it_is_retried_at_the_next_leader() {
    let mut cluster = cluster(3805, 3);
    let leader = leader_of(&mut cluster, 1);
    let app = log_in(&mut cluster, leader % 3 + 1, 1);
    cluster.kill(leader);
    cluster.wait(MOMENT);
    assert_eq!(cluster.send_command(&app, &script("other", "0")), NO_KEY_IN_SCRIPT);
}

#[test]
fn concurrent_changes_all_take_effect_and_survive_the_loss_of_each_node() {
    let mut cluster = cluster(3806, 3);
    let admins = [1, 2, 3].map(|node| (node, connect(&mut cluster, node, 0)));
    let changes =
        admins.map(|(node, it)| cluster.spawn_command(&it, &format!("ACL SETUSER app ~{node}")));
    assert_eq!(changes.map(|task| cluster.wait_task(&task)), ["OK"; 3]);
    for node in 1..=3 {
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait_stable();
        let app = log_in(&mut cluster, node, 1);
        assert_eq!(cluster.send_command(&app, "EXISTS 1 2 3\nEXISTS 4"), format!("0\n{NO_KEY}"));
    }
}

#[test]
fn a_command_that_waits_for_the_first_map_of_a_node_does_not_evade_the_rules() {
    let mut cluster = cluster(3807, 3);
    assert_eq!(send(&mut cluster, (1, 0), "ACL SETUSER default resetkeys"), "OK");
    cluster.kill(3);
    cluster.isolate(3);
    cluster.restart(3);
    cluster.wait(MOMENT);
    let early = connect(&mut cluster, 3, 0);
    assert!(cluster.send_command(&early, "AUTH app pw").starts_with("-CLUSTERDOWN"));
    let waiting = cluster.spawn_command(&early, "BLPOP {k}other 0\nBLPOP {k}other 0");
    cluster.wait(MOMENT);
    cluster.heal();
    assert_eq!(cluster.wait_task(&waiting), "lost");
}

/// The logins that a node accepts, of those in the next test.
fn logins(cluster: &mut Cluster, node: usize) -> String {
    let all = ["app one", "app two", "app three", "old p", "kept p", "kept q"].into_iter();
    let accepted = all.filter(|it| send(cluster, (node, 0), &format!("AUTH {it}")) == "OK");
    Vec::from_iter(accepted).join(", ")
}

#[test]
fn edits_of_files_reach_all_nodes_and_unchanged_lines_undo_nothing() {
    for builder in [Cluster::builder(3), Cluster::builder(3).persistence(PersistenceMode::Always)] {
        let mut cluster = builder.build(3810);
        let restart = |cluster: &mut Cluster, node, lines: &[&str], expected: &str| {
            let users = Vec::from_iter(lines.iter().map(|it| format!("user {it}")));
            cluster.restart_with_file(node, |config| config.users = users);
            cluster.wait_until(expected, |it| (1..=3).all(|node| logins(it, node) == expected));
            cluster.wait(10 * MOMENT);
        };
        let first = ["app on >one", "old on >p", "kept on >p"];
        let edited = ["app on >three", "kept on >p"];
        let changes = "ACL SETUSER app on >two\nACL SETUSER old on >p\nACL SETUSER kept on >q";
        assert_eq!(send(&mut cluster, (1, 0), changes), "OK\nOK\nOK");
        // The first start only records the file.
        for node in [1, 2, 3, 1] {
            restart(&mut cluster, node, &first, "app two, old p, kept q");
        }
        restart(&mut cluster, 1, &edited, "app three, kept q");
        restart(&mut cluster, 2, &first, "app three, kept q");
        restart(&mut cluster, 2, &edited, "app three, kept q");
        change(&mut cluster, 3, "resetpass >two");
        restart(&mut cluster, 1, &edited, "app two, kept q");
        restart(&mut cluster, 3, &edited, "app three, kept q");
    }
}

#[test]
fn edited_settings_replace_those_of_commands() {
    let mut cluster = Cluster::builder(3).persistence(PersistenceMode::Always).build(3811);
    let expect = |cluster: &mut Cluster, values: &str| {
        let query = "CONFIG GET appendfsync notify-keyspace-events";
        cluster.wait_until(values, |it| (1..=3).all(|node| send(it, (node, 0), query) == values));
        cluster.wait(10 * MOMENT);
    };
    assert_eq!(send(&mut cluster, (2, 0), "CONFIG SET notify-keyspace-events Eg"), "OK");
    cluster.restart_with_file(1, |_| {});
    expect(&mut cluster, "[appendfsync always notify-keyspace-events gE]");
    cluster.restart_with_file(1, |config| {
        config.fsync = Some(PersistenceMode::EverySecond);
        config.keyspace_events = "Ex".parse().unwrap();
        config.replicas_min = 2;
    });
    let minimum = |it: &mut Cluster| send(it, (3, 0), "CONFIG GET min-replicas-to-write");
    cluster.wait_until("the edited minimum applies", |it| minimum(it).ends_with(" 1]"));
    expect(&mut cluster, "[appendfsync everysec notify-keyspace-events xE]");
    cluster.restart_with_file(2, |_| {});
    cluster.restart_with_file(2, |_| {});
    expect(&mut cluster, "[appendfsync everysec notify-keyspace-events xE]");
}
