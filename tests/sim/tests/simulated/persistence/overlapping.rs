//! Faults that coincide: the healthy majority serves, and nothing is lost.

use scatterhoard_check::failure::Failure::{Durability, History, Liveness};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::DiskFault::{NewPartitionFiles, Stalled, SyncsStalled};
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, Port, ProcessState, SimDisk};
use scatterhoard_store::Policy;

use super::{ALL, MODES, SECOND, Scenario, builder, fill, sample, seed, send};

#[test]
fn two_nodes_serve_if_one_is_restarted_while_the_third_is_dead() {
    for (mode, outage) in [(Always, PowerCut), (EverySecond, Stop), (Snapshot, Stop)] {
        // Longer than any wait of the test: nothing depends on the removal of the dead node.
        let mut it =
            Scenario::with(builder(3, mode).replace_after(600 * SECOND).build(seed()), mode);
        it.cluster.crash(1);
        for node in [2, 3] {
            it.appenders.wait_for_progress(&mut it.cluster);
            it.cluster.end_processes(&[node], outage);
            it.start(&[node]);
            it.appenders.verify(&mut it.cluster);
        }
        it.start(&[1]);
        it.verify();
        it.cluster.wait_for_old_files_deleted();
    }
}

#[test]
fn a_crash_beside_an_absent_node_waits_in_everysec_and_retires_nothing() {
    let mut it = Scenario::with(
        builder(3, EverySecond).replace_after(60 * SECOND).build(seed()),
        EverySecond,
    );
    it.cluster.isolate(1);
    it.cluster.wait(2 * SECOND);
    it.cluster.end_processes(&[2], Kill);
    it.start(&[2]);
    it.assert_waits(3, "waits for n1");
    it.cluster.heal();
    it.verify();
    assert_eq!(it.cluster.counts().get("partition generations created"), 0);
}

#[test]
fn no_replica_retires_before_cluster_version_3() {
    let builder = builder(3, Always).replace_after(60 * SECOND).version_max(ClusterVersion::new(2));
    let mut it = Scenario::with(builder.build(seed()), Always);
    it.cluster.crash(1);
    it.end(&[2], Stop);
    assert!(it.cluster.disk(2).names("final").is_empty());
    it.start(&[2]);
    it.assert_waits(3, "waits for n1");
    it.start(&[1]);
    it.verify();
}

#[test]
fn a_restarted_node_that_cannot_reach_the_leader_does_not_end_a_working_quorum() {
    let mut it =
        Scenario::with(builder(3, Always).replace_after(60 * SECOND).build(seed()), Always);
    let leader = it.cluster.controller_leader();
    let node = leader % 3 + 1;
    it.end(&[node], Kill);
    it.cluster.split(&[node], &[leader]);
    it.start(&[node]);
    it.cluster.wait(20 * SECOND);
    it.cluster.heal();
    it.verify();
    assert_eq!(it.cluster.counts().get("controller generations created"), 0);
}

#[test]
fn a_recovery_is_continued_by_others_if_the_restarted_node_ends_after_a_retirement() {
    let builder = builder(3, EverySecond).replace_after(600 * SECOND);
    let mut it = Scenario::with(builder.build(seed()), EverySecond);
    it.cluster.isolate(1);
    it.appenders.wait_for_progress(&mut it.cluster);
    it.end(&[2], Stop);
    it.start(&[2]);
    let disk = it.cluster.disk(3);
    it.cluster.wait_until("a replica of n3 has retired", |_| !disk.names("final").is_empty());
    it.cluster.crash(2);
    it.cluster.heal();
    it.appenders.verify(&mut it.cluster);
    it.start(&[2]);
    it.verify();
}

#[test]
fn one_of_two_replicas_continues_a_partition_after_a_time() {
    let mut it = Scenario::with(builder(3, EverySecond).replicas(2).build(seed()), EverySecond);
    let node = it.cluster.leader_of("a");
    it.cluster.isolate(node);
    it.cluster.wait(4 * SECOND);
    assert_eq!(it.cluster.counts().get("partition generations created"), 0);
    it.appenders.verify(&mut it.cluster);
}

#[test]
fn a_disk_without_room_for_new_files_stops_no_start_and_no_new_database() {
    for mode in sample(MODES) {
        let mut it = Scenario::with(builder(3, mode).replicas_min(2).build(seed()), mode);
        it.end(&ALL, Stop);
        it.cluster.disk(3).fail(NewPartitionFiles);
        it.start(&ALL);
        it.appenders.verify(&mut it.cluster);
        for database in 2..8 {
            let commands = format!("SELECT {database}\nSET a 1");
            it.cluster.wait_until("a database opens", |it| send(it, 1, &commands) == "OK\nOK");
        }
        it.cluster.disk(3).repair();
        it.verify();
    }
}

#[test]
fn a_survivor_that_cannot_write_its_first_file_hands_its_data_on() {
    for node in sample(ALL) {
        let mut it = Scenario::new(3, Always);
        let others = Vec::from_iter(ALL.into_iter().filter(|&it| it != node));
        it.cluster.disk(node).fail(NewPartitionFiles);
        it.end(&others, PowerCut);
        it.start(&others);
        it.appenders.verify(&mut it.cluster);
        it.cluster.disk(node).repair();
        it.verify_after_power_cut();
    }
}

#[test]
fn a_survivor_without_a_first_file_hands_its_data_to_nodes_with_a_memory_limit() {
    let builder = builder(3, EverySecond).maxmemory(64 << 20, Policy::NoEviction);
    let mut it = Scenario::with(builder.build(seed()), EverySecond);
    it.cluster.disk(3).fail(NewPartitionFiles);
    it.end(&[1, 2], PowerCut);
    it.start(&[1, 2]);
    it.appenders.verify(&mut it.cluster);
    it.cluster.disk(3).repair();
    it.verify();
}

#[test]
fn no_recovery_waits_for_a_removed_member_once_the_cluster_has_been_ready() {
    // The controller looks for members to forget twice a second.
    for tenths in 0..5 {
        let mut it = Scenario::new(4, Always);
        it.cluster.wait(SECOND / 10 * tenths);
        it.end(&[4], Stop);
        it.cluster.wait_until("the others are ready without n4", Cluster::is_stable);
        it.end(&ALL, Kill);
        it.start(&ALL);
        // A generation without any copy is replaced only if no node is absent.
        for node in ALL {
            it.cluster.hold_tasks_at(node, Failpoint::BeforeBootstrap);
        }
        it.cluster.wait_until("a survivor has loaded a partition", |cluster| {
            cluster.counts().get("held at BeforeBootstrap") > 0
        });
        it.end(&ALL, Kill);
        it.start(&ALL);
        it.verify();
    }
}

#[test]
fn a_survivor_without_a_file_serves_no_reads_in_the_mode_always() {
    let mut it = Scenario::new(3, Always);
    it.cluster.set("k", "v").acked();
    it.end(&ALL, PowerCut);
    ALL.into_iter().for_each(|node| it.cluster.disk(node).fail(NewPartitionFiles));
    it.start(&ALL);
    it.cluster.wait(10 * SECOND);
    assert!(send(&mut it.cluster, 1, "GET k").starts_with('-'), "{Durability} it is read");
    ALL.into_iter().for_each(|node| it.cluster.disk(node).repair());
    it.verify();
    assert_eq!(it.cluster.get("k").as_deref(), Some("v"));
}

#[test]
fn two_nodes_that_start_without_the_third_do_not_use_a_wrong_clock() {
    for (wrong, is_back) in [(2, false), (2, true), (3, false), (3, true)] {
        let mut it = Scenario::new(3, Always);
        let seconds = |it: &mut Scenario| {
            let time = send(&mut it.cluster, 2, "TIME");
            let mut numbers = time.split(|it: char| !it.is_ascii_digit());
            numbers.find_map(|it| it.parse::<u64>().ok()).unwrap() - it.cluster.elapsed().as_secs()
        };
        let before = seconds(&mut it);
        it.cluster.clock(wrong).jump(3600 * SECOND, is_back);
        it.end(&ALL, PowerCut);
        it.start(&[2, 3]);
        it.appenders.verify(&mut it.cluster);
        assert!(
            seconds(&mut it).abs_diff(before) <= 1,
            "{Durability} the clock of n{wrong} counts"
        );
    }
}

#[test]
fn keys_expire_while_hanging_disks_delay_a_commit() {
    let mut cluster = builder(3, Always).partitions(1).build(seed());
    let leader = cluster.leader_of("k");
    let writes = "SET expires v PX 2000\nSET extended v PX 2000\nSET kept v EX 100";
    assert_eq!(send(&mut cluster, leader, writes), "OK\nOK\nOK");
    ALL.into_iter().for_each(|node| cluster.disk(node).fail(Stalled));
    let [writer, reader] = [(); 2].map(|()| cluster.open_connection(leader, Port::AnyKey));
    let writes = cluster.spawn_command(&writer, "PERSIST extended\nPERSIST kept");
    cluster.wait(3 * SECOND);
    let reads = send(&mut cluster, leader, "GET expires\nGET kept");
    assert_eq!(reads, "nil\nv", "{History} an expired key is read");
    let read = cluster.spawn_command(&reader, "GET extended");
    cluster.wait(3 * SECOND);
    assert!(!writes.is_done(), "{Durability} a write is acknowledged before its sync");
    assert_eq!(send(&mut cluster, leader, "KEYS ext*"), "[extended]");
    ALL.into_iter().for_each(|node| cluster.disk(node).repair());
    assert_eq!(cluster.wait_task(&writes), "1\n1");
    assert_eq!(cluster.wait_task(&read), "v", "{History} the delayed write decides");
    cluster.wait_stable();
    assert_eq!(send(&mut cluster, leader, "GET expires\nGET extended"), "nil\nv");
}

#[test]
fn in_the_mode_always_the_first_write_after_a_start_is_on_two_disks() {
    let mut it = Scenario::new(3, Always);
    it.end(&ALL, Stop);
    ALL.into_iter().for_each(|node| it.cluster.disk(node).slow_down(SECOND / 10));
    it.start(&ALL);
    it.cluster.wait_until("a write is acknowledged", |it| it.set("first", "kept").is_acked());
    let lost = it.cluster.leader_of("first");
    it.cluster.crash(lost);
    it.cluster.mount(lost, Some(SimDisk::new(seed())));
    it.cluster.wait(10 * SECOND);
    let _is_removed_already = it.cluster.confirm_ended(lost % 3 + 1, &format!("n{lost}"));
    it.appenders.verify(&mut it.cluster);
    assert_eq!(it.cluster.get("first").as_deref(), Some("kept"), "{Durability}");
}

#[test]
fn nodes_start_at_each_others_addresses() {
    let mut it = Scenario::new(3, EverySecond);
    it.end(&ALL, Stop);
    it.cluster.swap_names_and_disks(1, 2);
    it.start(&ALL);
    it.appenders.verify(&mut it.cluster);
    it.cluster.wait_until("all are ready", |it| ALL.into_iter().all(|node| it.is_node_ready(node)));
}

#[test]
fn two_nodes_serve_if_one_is_restarted_while_the_disk_of_the_third_hangs() {
    for mode in [EverySecond, Always] {
        let mut it = Scenario::new(3, mode);
        it.cluster.disk(1).fail(Stalled);
        it.cluster.wait(6 * SECOND);
        assert!(!it.cluster.is_stable());
        let summary = it.cluster.summary_of(3);
        assert!(
            summary.contains("folder of n1") && summary.contains("The next failure"),
            "{summary}"
        );
        it.cluster.end_processes(&[2], PowerCut);
        it.start(&[2]);
        it.cluster.wait_until("n2 joins", |it| it.process_state(2) == ProcessState::Member);
        it.cluster.wait(5 * SECOND);
        it.appenders.verify(&mut it.cluster);
        it.cluster.disk(1).repair();
        it.verify();
    }
}

#[test]
fn a_node_that_is_asked_to_leave_stays_while_it_has_the_only_copy() {
    let mut it = Scenario::with(builder(2, Always).replicas(1).build(seed()), Always);
    fill(&mut it.cluster, 0);
    it.cluster.disk(2).fail(NewPartitionFiles);
    it.cluster.request_leave_by_http(1).unwrap();
    it.cluster.wait(30 * SECOND);
    assert_eq!(it.cluster.process_state(1), ProcessState::Member, "{Liveness} it has left");
    assert_eq!(it.cluster.members_known_to(2), 2);
    it.cluster.disk(2).repair();
    it.cluster.wait_until("n1 leaves", |it| it.process_state(1) == ProcessState::Left);
    it.verify();
}

#[test]
fn waitaof_does_not_confirm_a_write_from_before_a_recovery() {
    let mut cluster =
        builder(4, EverySecond).partitions(1).replace_after(60 * SECOND).build(seed());
    let voters = Vec::from_iter(cluster.voters_of("k").into_iter().map(|(node, _)| node));
    let other = cluster.nodes().into_iter().find(|node| !voters.contains(node)).unwrap();
    let [writer, idle] = [(); 2].map(|()| cluster.open_connection(other, Port::AnyKey));
    assert_eq!(cluster.send_command(&idle, "SET early 1\nWAITAOF 1 2 0"), "OK\n[1 2]");
    voters.iter().for_each(|&node| cluster.disk(node).fail(SyncsStalled));
    assert_eq!(cluster.send_command(&writer, "SET k lost"), "OK");
    let disks = Vec::from_iter(voters.iter().map(|&node| cluster.disk(node).synced_part()));
    cluster.end_processes(&voters, PowerCut);
    for (&node, disk) in voters.iter().zip(disks) {
        cluster.mount(node, Some(disk));
        cluster.restart(node);
    }
    cluster.wait_stable();
    let replies = cluster.send_command(&writer, "GET k\nSET l 1\nWAITAOF 1 2 0\nWAITAOF 1 2 0");
    assert_eq!(replies, "nil\nOK\n[0 0]\n[0 0]", "{Durability}");
    for connection in [writer, idle] {
        assert_eq!(cluster.send_command(&connection, "SET k again\nWAITAOF 1 2 0"), "OK\n[1 2]");
    }
}
