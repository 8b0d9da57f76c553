use super::*;

/// A node's response, with more fields than are shown.
const RESPONSE: &str = r#"{
  "cluster": "0000000000000000000000000000abcd", "epoch": "1.23",
  "node": "00000000000000a1", "name": "a", "version": "0.1.6", "wall_clock_ms": 5, "problems": [],
  "ready": false, "node_ready": true, "failed_replicas_count": 0, "failed_replicas": [],
  "summary": {"level": "ok", "text": "All members are healthy."},
  "cluster_version": {"active": 6, "required": 6, "supported": 6, "rollback_possible": false,
    "text": "Cluster version 6 is active."},
  "controller": {"leader": "a", "voters": ["a", "b", "c"]},
  "members": [
    {"node": "00000000000000a1", "name": "a", "zone": "east", "state": "active", "alive": true,
     "listen": "127.0.0.1:7001", "any_key": "127.0.0.1:8001", "http": "127.0.0.1:9001",
     "peer": "127.0.0.1:17001", "leads": 1, "replicas": 2, "version": "0.1.6"},
    {"node": "00000000000000b2", "name": "b", "zone": "", "state": "leaving", "alive": true,
     "listen": "127.0.0.1:7002", "any_key": "127.0.0.1:8002", "http": "127.0.0.1:9002",
     "peer": "127.0.0.1:17002", "leads": 0, "replicas": 1, "version": "0.1.6"},
    {"node": "00000000000000c3", "name": "c", "zone": "", "state": "active", "alive": false,
     "listen": "127.0.0.1:7003", "any_key": "127.0.0.1:8003", "http": "127.0.0.1:9003",
     "peer": "127.0.0.1:17003", "leads": 0, "replicas": 2, "version": "0.1.5"}
  ],
  "partitions": [
    {"id": 0, "slots": [0, 8191], "generation": 1, "leader": "a", "term": 3,
     "voters": ["b", "a", "c"], "learners": [], "planned": ["c", "b", "a"], "keys": 12,
     "tolerated_failures": 1,
     "under_replicated": false, "full_on": [], "pending_full": false, "kept_by_leaving": []},
    {"id": 1, "slots": [8192, 16383], "generation": 2, "leader": null, "term": null,
     "voters": ["a", "c"], "learners": ["b"], "planned": ["a", "b", "c"], "keys": null,
     "under_replicated": true, "full_on": [], "pending_full": false, "kept_by_leaving": []}
  ],
  "lost_groups": []
}"#;

const NO_PROBLEMS: &str = r#""problems": []"#;

#[test]
fn the_status_lists_members_partitions_and_moves() {
    let problems = r#""problems": [{"kind": "no_leader", "level": "critical", "text": "p1 has no leader",
      "affects_ready": true, "affects_node_ready": false}]"#;
    assert_eq!(
        parse(&RESPONSE.replace(NO_PROBLEMS, problems)).unwrap().render(),
        "\
cluster 0000000000000000000000000000abcd, epoch 1.23, seen by a
Cluster version 6 is active.
controller led by a, voters a b c

MEMBER  STATE     ZONE  LISTENS ON      LEADS  REPLICAS  NODE              RELEASE  SLOTS LED  SLOTS STORED  PLAIN CLIENTS
a       active    east  127.0.0.1:7001  1      2         00000000000000a1  0.1.6    -          -             127.0.0.1:8001
b       leaving   -     127.0.0.1:7002  0      1         00000000000000b2  0.1.6    -          -             127.0.0.1:8002
c       not seen  -     127.0.0.1:7003  0      2         00000000000000c3  0.1.5    -          -             127.0.0.1:8003

PARTITION  SLOTS       LEADER  VOTERS  JOINING  KEYS  TERM  TOLERATES  NOTE
p0         0-8191      a       a b c   -        12    3     1
p1         8192-16383  none    a c     b        -     -     -          under-replicated, moves to a b c, generation 2

MOVING  FROM  TO  SENT  SIZE  RATE  TIME LEFT
p1      -     b   -     -     -     -
copying 1 replica: 0B of 0B

critical, not ready: p1 has no leader
"
    );
}

#[test]
fn problems_have_their_level_and_advice_and_stay_text() {
    let problems = r#""problems": [
      {"kind": "lost_quorum", "level": "critical", "text": "p1 waits", "command": "hoard recover",
       "advice": "Start n1.", "affects_ready": true, "affects_node_ready": false},
      {"kind": "lost_quorum", "level": "critical", "text": "p2 waits", "command": "hoard recover",
       "advice": "Start n1.", "affects_ready": false, "affects_node_ready": false},
      {"kind": "later", "level": "notice", "text": "a\nb", "affects_ready": false, "affects_node_ready": false}
    ]"#;
    let lines = parse(&RESPONSE.replace(NO_PROBLEMS, problems)).unwrap().render_problems();
    let first =
        "critical, not ready: p1 waits\ncritical: p2 waits\n  Start n1.\n    `hoard recover`\n";
    assert_eq!(lines, format!("{first}warning: a\u{fffd}b\n"));
}

#[test]
fn the_estimated_hit_ratio_is_that_of_all_leaders() {
    let status = |name: &str, reads: u64, ratios: &[f64]| {
        let mut response: serde_json::Value = serde_json::from_str(RESPONSE).unwrap();
        let point = |(memory, ratio)| serde_json::json!({ "memory": memory, "hit_ratio": ratio });
        let points: Vec<_> = [0.5, 1.0].into_iter().zip(ratios).map(point).collect();
        response["hit_ratio_estimate"] = serde_json::json!({ "reads": reads, "points": points });
        response["name"] = name.into();
        response["partitions"][1]["leader"] = "b".into();
        parse(&response.to_string()).unwrap()
    };
    for (ratios, expected) in [(&[0.6, 0.9][..], "0.5x 50.0%, 1x 80.0%"), (&[], "too few samples")]
    {
        let mut overview = status("a", 1000, &[0.2, 0.5]);
        overview.query_leaders(|_| Some(status("b", 3000, ratios)));
        let page = overview.render();
        assert!(
            page.contains(&format!("\nestimated hit ratio by maxmemory: {expected}\n")),
            "{page}"
        );
    }
}

#[test]
fn shares_reshapes_and_the_progress_of_moves_are_shown() {
    let mut response: serde_json::Value = serde_json::from_str(RESPONSE).unwrap();
    response["partitioning"] = serde_json::json!({
        "setting": "auto", "count": 2, "virtual_nodes": 64, "ids_left": 17,
        "reshapes": [{ "parents": [0], "children": [[0, 99], [100, 8191]] }],
    });
    for (field, value) in [("weight", 2), ("led_slots", 8192), ("stored_slots", 16_384)] {
        response["members"][0][field] = value.into();
    }
    let moving = &mut response["partitions"][1];
    (moving["leader"], moving["keys"], moving["generation"]) = ("b".into(), 5.into(), 1.into());
    let mut status = parse(&response.to_string()).unwrap();
    response["partitions"][1]["transfers"] = serde_json::json!([{
        "member": "b", "sent_bytes": 1 << 20, "total_bytes": 9 << 20, "bytes_per_second": 2 << 20, "seconds_left": 4,
    }]);
    status.query_leaders(|_| parse(&response.to_string()).ok());
    let page = status.render();
    for expected in [
        "\npartitions: 2 (setting: auto), virtual nodes: 64\nreshaping p0 into the slots 0-99 100-8191\n",
        "RELEASE  SLOTS LED  SLOTS STORED  WEIGHT  PLAIN CLIENTS\n",
        "0.1.6    50.0%      100.0%        2       127.0.0.1:8001\n",
        "moves to a b c\n",
        "\np1      b     b   1M    9M    2M/s  4s\ncopying 1 replica: 1M of 9M at 2M/s, about 4s left\n",
    ] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    status.cluster.members[0].weight = Some(1.0);
    assert!(!status.render().contains("WEIGHT"));
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    let mut status = parse(RESPONSE).unwrap();
    status.cluster.partitions.truncate(1);
    status.cluster.members.truncate(2);
    assert!(status.render().ends_with("\n\nall is well\n"), "{}", status.render());
    status.cluster.zone_risk = Some("A zone may fail.".to_owned());
    let page = status.render();
    assert!(page.ends_with("\nA zone may fail.\napart from this risk, all is well\n"), "{page}");
}

#[test]
fn a_slow_member_is_marked() {
    let mut status = parse(RESPONSE).unwrap();
    status.cluster.members[0].slow_seconds = Some(34);
    let page = status.render();
    assert!(page.contains("\na       slow      east"), "{page}");
}

#[test]
fn other_responses_are_rejected() {
    let check = |response: &str, message: &str| {
        assert_eq!(
            format!("{:#}", parse(response).err().unwrap()).split(": ").next(),
            Some(message)
        );
    };
    check("<html>", "not a response of a Scatterhoard node");
    check(
        r#"{"cluster": null, "name": "a", "node": "1"}"#,
        "this node is not a member of a cluster yet",
    );
    check(r#"{"cluster": "1"}"#, "unsupported response format");
    check(&RESPONSE.replace(NO_PROBLEMS, r#""other": []"#), "unsupported response format");
    check(&RESPONSE.replace("[0, 8191]", "0"), "unsupported response format");
}

#[test]
fn words_of_a_later_release_are_shown() {
    let response =
        RESPONSE.replace(r#""leaving""#, r#""resting""#).replace(r#""ok""#, r#""notice""#);
    let page = parse(&response).unwrap().render();
    assert!(page.contains("\nb       resting "), "{page}");
}

#[test]
fn missing_details_are_queried_from_the_leader() {
    let known = || parse(RESPONSE).unwrap();
    let mut status = known();
    status.cluster.partitions[0].voters.clear();
    status.cluster.partitions[0].keys = None;
    status.cluster.partitions[0].under_replicated = true;
    status.query_leaders(|http| {
        assert_eq!(http, "127.0.0.1:9001", "the node that leads it is asked");
        Some(known())
    });
    assert_eq!(status.render(), known().render());

    status.cluster.partitions[0].voters.clear();
    status.cluster.partitions[0].keys = None;
    status.query_leaders(|_| None);
    let page = status.render();
    assert!(page.contains("p0         0-8191      a       ?"), "{page}");
}

#[test]
fn the_report_of_the_leader_replaces_that_of_an_incomplete_replica() {
    let seen_by_b = || Overview { name: "b".to_owned(), ..parse(RESPONSE).unwrap() };
    // A new replica knows no voters. One that has fallen behind still does.
    for voters_count in [0, 3] {
        let mut status = seen_by_b();
        status.cluster.partitions[0].voters.truncate(voters_count);
        status.cluster.partitions[0].keys = Some(2);
        status.query_leaders(|_| parse(RESPONSE).ok());
        assert_eq!(status.render(), seen_by_b().render());
    }
}

#[test]
fn the_numbers_of_replicas_and_the_risk_of_a_zone_are_shown() {
    let fields = r#""zone_risk": "No member has a --zone.",
      "replication": {"replicas": 3, "min_replicas": 2, "enforced_min_replicas": 1}, "ready""#;
    let page = parse(&RESPONSE.replacen(r#""ready""#, fields, 1)).unwrap().render();
    let numbers = "\nreplicas: 3, minimum for writes: 1 (2 when all partitions have that many)\n";
    assert!(page.contains(numbers) && page.contains("\nNo member has a --zone.\n"), "{page}");
}
