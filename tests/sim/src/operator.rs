//! An operator who gives up nodes that return, copies folders, sets them back, and omits `--join`. The rules:
//!
//! - Two histories never mix.
//! - The surviving one loses only the writes of folders that were set back or given up. A newer folder keeps its own.
//! - Status is true within three seconds.
//!
//! [`Operator::exception`] lists the acts that a cluster does not get. The invariants assume one history, so they end here.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use scatterhoard_check::failure::Failure::{Durability, Invariant};

use super::{Cluster, Outage, ProcessState, SimDisk, Traffic};

const SECOND: Duration = Duration::from_secs(1);
const STATUS_DELAY_MAX: Duration = Duration::from_secs(3);
/// Time for two sides to meet, and to ask their controllers.
const MEETING_TIME: Duration = Duration::from_secs(8);
/// Time before the operator runs the command that a waiting node names.
const PATIENCE: Duration = Duration::from_secs(20);
/// Hash tags all over the slots.
const TAGS: [&str; 3] = ["a", "b", "c"];

/// An act of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// `--ended` for most nodes, which boot again behind a cut link.
    Returning,
    /// `--ended` for most nodes, which are only cut off.
    Alive,
    /// Copies of all folders start beside the originals.
    Copies,
    /// They start in another network, which is connected later.
    Isolated,
    /// Most folders are set back, and start first.
    SetBack,
    /// A node restarts without `--join`.
    NoJoin,
}

impl Act {
    /// All acts.
    pub const ALL: [Self; 6] =
        [Self::Returning, Self::Alive, Self::Copies, Self::Isolated, Self::SetBack, Self::NoJoin];
}

struct Operator<'a> {
    cluster: &'a mut Cluster,
    rng: StdRng,
    /// The original nodes, in a random order.
    nodes: Vec<usize>,
    has_folders: bool,
    has_ancestry: bool,
}

impl Cluster {
    /// Empties this stable cluster, and lets the operator act.
    ///
    /// # Panics
    /// If a rule is broken.
    pub fn operate(&mut self, act: Act) {
        let mut rng = StdRng::seed_from_u64(self.seed);
        let mut nodes = self.nodes();
        nodes.shuffle(&mut rng);
        let has_ancestry = self.versions(1).1 >= 5;
        let has_folders = self.has_disk(1);
        let mut operator = Operator { cluster: self, rng, nodes, has_folders, has_ancestry };
        match operator.exception(act) {
            Some(reason) => self.count(&format!("no operator: {reason}")),
            None => operator.act(act),
        }
    }
}

impl Operator<'_> {
    fn exception(&self, act: Act) -> Option<&'static str> {
        use Act::{Alive, Copies, Isolated, NoJoin, Returning, SetBack};
        let is_single = self.nodes.len() == 1;
        match act {
            Returning | Copies | Isolated | SetBack if !self.has_folders => Some("no folders"),
            Returning | Alive | SetBack if is_single => Some("no second node"),
            NoJoin if is_single && !self.has_folders => Some("no second node"),
            Returning | Alive | Isolated if !self.has_ancestry => Some("no ancestry in the map"),
            Returning | Alive | Copies | Isolated | SetBack | NoJoin => None,
        }
    }

    fn act(&mut self, act: Act) {
        self.cluster.record_event(format!("operator: {act:?}"));
        self.cluster.end_invariants();
        self.cluster.wait_until("it is empty", |it| it.try_send(1, "FLUSHALL") == "OK");
        self.write(1, "old");
        self.save();
        match act {
            Act::Returning | Act::Alive => self.give_up_most(act),
            Act::Copies | Act::Isolated => self.start_copies(act),
            Act::SetBack => self.set_back_most(),
            Act::NoJoin => self.restart_without_join(),
        }
        self.cluster.wait(STATUS_DELAY_MAX);
        for node in self.nodes.clone() {
            assert!(!self.reports_fork(node), "{Invariant} n{node} reports a fork that has ended");
        }
        self.cluster.count(&format!("operator: {act:?}"));
    }

    fn give_up_most(&mut self, act: Act) {
        let (survivors, others) = self.minority_and_rest();
        let first = survivors[0];
        let (count, min) = self.cluster.replica_counts()[0];
        if min > 1 {
            self.cluster.wait_until("one replica suffices", |it| {
                it.set_replicas(1, count as u8, 1).is_ok()
            });
            self.cluster.wait_stable();
        }
        self.cluster.split(&survivors, &others);
        if act == Act::Returning {
            let outage = self.random_outage();
            self.cluster.end_processes(&others, outage);
        }
        self.give_up(first, &others);
        self.write(first, "new");
        self.cluster.wait_until("a key is deleted", |it| {
            it.try_send(first, "DEL {a}old").parse::<u8>().is_ok()
        });
        let expected = self.read_all(first);
        if act == Act::Returning {
            self.start(&others);
        }
        self.watch_status_up_to(25);
        self.try_write(others[0], "fork");
        if self.has_folders && self.rng.random_ratio(1, 3) {
            self.cluster.end_processes(&survivors, Outage::Stop);
            survivors.iter().for_each(|&it| self.cluster.set_join_list(it, &survivors));
            self.start(&survivors);
            self.write(first, "new");
        }
        self.connect(&survivors, &others);
        // A survivor that has started alone has another cluster id. It stops nobody.
        let only_reports = self.cluster.cluster_ids().len() > 1;
        for &node in &others {
            let is_stale = self.is_member(node) && self.try_read(node, "new").contains("nil");
            let is_permitted = !is_stale || only_reports && self.reports_fork(node);
            assert!(is_permitted, "{Durability} n{node} still serves the old data");
        }
        assert_eq!(self.read_all(first), expected, "{Durability} the histories have mixed");
        if only_reports {
            self.cluster.end_processes(&others, Outage::Kill);
            self.start(&others);
        }
        self.repair();
        assert_eq!(self.read_all(others[0]), expected, "{Durability} the histories have mixed");
    }

    fn start_copies(&mut self, act: Act) {
        let originals = self.nodes.clone();
        let stops = self.rng.random();
        if stops {
            self.cluster.end_processes(&originals, Outage::Stop);
        }
        let disks = Vec::from_iter(originals.iter().map(|&it| self.cluster.disk(it).duplicate()));
        if stops {
            self.start(&originals);
        }
        self.write(1, "new");
        self.cluster.wait_stable();
        let expected = self.read_all(1);
        let keeps_names: bool = self.rng.random();
        let names = originals.iter().map(|node| keeps_names.then(|| format!("n{node}")));
        let copies = Vec::from_iter(names.map(|name| self.cluster.join_as(name.as_deref())));
        for (&copy, disk) in copies.iter().zip(disks) {
            let has_list = copy != copies[0] || self.rng.random();
            self.cluster.mount(copy, Some(disk));
            self.cluster.set_join_list(copy, if has_list { &copies } else { &[] });
        }
        if act == Act::Isolated {
            self.cluster.split(&originals, &copies);
        }
        self.cluster.wait(6 * SECOND);
        for node in &originals {
            let _may_be_refused = self.cluster.confirm_ended(copies[0], &format!("n{node}"));
        }
        if act == Act::Isolated {
            self.obey_until("the copies serve", &copies, |it| it.try_write(copies[0], "fork"));
            self.connect(&originals, &copies);
        }
        if act == Act::Isolated && self.rng.random() {
            self.cluster.end_processes(&originals, Outage::Stop);
            self.start(&originals);
        }
        self.watch_status_up_to(10);
        self.cluster.try_send(copies[0], "FLUSHALL");
        self.try_write(copies[0], "fork");
        assert_eq!(self.read_all(1), expected, "{Durability} the copies have changed the original");
        let members_count = self.cluster.members_known_to(1);
        assert_eq!(members_count, originals.len(), "{Invariant} the copies have changed members");
        self.cluster.end_processes(&copies, Outage::Kill);
        self.cluster.wait_stable();
    }

    fn set_back_most(&mut self) {
        let (newer, older) = self.minority_and_rest();
        let all = self.nodes.clone();
        let disks = Vec::from_iter(older.iter().map(|&it| self.cluster.disk(it).duplicate()));
        if self.has_ancestry && self.rng.random_ratio(1, 3) {
            self.cluster.end_processes(&all, Outage::Stop);
            self.start(&all);
            self.cluster.wait_stable();
        }
        self.write(1, "new");
        self.save();
        let has_copy_of_all = self.cluster.replica_counts()[0].0 > newer.len() as u64;
        let outage = self.random_outage();
        self.cluster.end_processes(&all, outage);
        let kept = self.cluster.disk(newer[0]);
        let on_disk = || TAGS.map(|tag| kept.contains(&format!("{{{tag}}}new")));
        let before = on_disk();
        older.iter().zip(disks).for_each(|(&node, disk)| self.cluster.mount(node, Some(disk)));
        self.start(&older);
        self.watch_status_up_to(25);
        self.start(&newer);
        self.repair();
        self.cluster.wait_for_old_files_deleted();
        let values = self.read(1, "new");
        for ((value, had), has) in values.lines().zip(before).zip(on_disk()) {
            assert!(value == "new" || !had || has, "{Durability} the only newer copy is deleted");
        }
        assert!(!has_copy_of_all || !self.read(1, "old").contains("nil"), "{Durability}");
    }

    fn restart_without_join(&mut self) {
        let node = self.nodes[0];
        let expected = self.read_all(node);
        self.cluster.end_processes(&[node], Outage::Stop);
        if self.has_folders && self.rng.random() {
            self.cluster.change_peer_address(node);
        }
        self.cluster.set_join_list(node, &[]);
        self.watch_status_up_to(10);
        self.start(&[node]);
        self.obey_until("it is back", &self.nodes.clone(), |it| it.cluster.is_stable());
        assert_eq!(self.read_all(node), expected, "{Durability}");
    }

    // Steps.

    fn minority_and_rest(&mut self) -> (Vec<usize>, Vec<usize>) {
        let count = self.rng.random_range(1..=((self.nodes.len() - 1) / 2).max(1));
        (self.nodes[..count].to_vec(), self.nodes[count..].to_vec())
    }

    fn random_outage(&mut self) -> Outage {
        let all = [Outage::Stop, Outage::Kill, Outage::PowerCut];
        *all.choose(&mut self.rng).expect("there are some")
    }

    fn start(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&node| self.cluster.restart(node));
    }

    fn save(&mut self) {
        self.cluster.wait(SECOND);
        if self.has_folders {
            self.cluster.save_all();
        }
    }

    fn give_up(&mut self, at: usize, nodes: &[usize]) {
        for node in nodes {
            self.cluster.wait_until("a node is given up", |it| {
                let error = it.confirm_ended(at, &format!("n{node}")).err();
                error.is_none_or(|text| text.contains("no node has the name"))
            });
        }
    }

    /// Ends a cut. At first, only one side may be able to open connections.
    fn connect(&mut self, one: &[usize], other: &[usize]) {
        self.cluster.heal();
        if let Some((from, to)) = [(one, other), (other, one)].get(self.rng.random_range(0..4)) {
            self.cluster.block(Traffic::Tcp, from, to);
            self.watch_status_up_to(8);
            self.cluster.heal();
        }
        self.cluster.wait(MEETING_TIME);
    }

    /// Restarts the nodes that exit, with an empty folder if they ask for that, until the cluster is stable.
    fn repair(&mut self) {
        self.obey_until("all are members", &self.nodes.clone(), |it| {
            for node in it.nodes.clone() {
                match it.cluster.process_state(node) {
                    ProcessState::Joining | ProcessState::Member => continue,
                    ProcessState::Refused(text) if text.contains("empty folder") => {
                        it.cluster.mount(node, Some(SimDisk::new(it.rng.random())));
                    }
                    _ => {}
                }
                it.cluster.restart(node);
            }
            it.cluster.is_stable() && it.nodes.iter().all(|&node| it.is_member(node))
        });
    }

    /// Waits for a condition. Whenever that takes long, runs the command that one of these nodes names.
    fn obey_until(&mut self, what: &str, nodes: &[usize], is_done: impl Fn(&mut Self) -> bool) {
        for _ in 0..6 {
            let due = self.cluster.elapsed() + PATIENCE;
            while self.cluster.elapsed() < due {
                if is_done(self) {
                    return;
                }
                self.cluster.wait(SECOND / 2);
            }
            if nodes.iter().any(|&node| self.cluster.run_named_command(node)) {
                self.cluster.count("commands of status that the operator has run");
            }
        }
        // Fails with the state of each node.
        self.cluster.wait_until(what, |_| false);
    }

    // Checks.

    /// Lets a random time pass. No node may claim to serve all requests after it has refused writes for long.
    fn watch_status_up_to(&mut self, seconds_max: u32) {
        let end = self.cluster.elapsed() + (SECOND * seconds_max).mul_f64(self.rng.random());
        while self.cluster.elapsed() < end {
            let node = *self.nodes.choose(&mut self.rng).expect("there are some");
            let mut refused_since = None;
            while self.is_member(node) && self.cluster.elapsed() < end {
                let asked_at = self.cluster.elapsed();
                let summary = self.cluster.summary_of(node);
                let claims =
                    ["All requests are served", " healthy"].iter().any(|it| summary.contains(it));
                if !claims || self.try_write(node, "probe") {
                    break;
                }
                let since = *refused_since.get_or_insert(self.cluster.elapsed());
                let is_late = asked_at > since + STATUS_DELAY_MAX;
                assert!(!is_late, "{Invariant} n{node} refuses writes, and says: {summary}");
            }
            self.cluster.wait(SECOND / 2);
        }
    }

    fn is_member(&self, node: usize) -> bool {
        self.cluster.process_state(node) == ProcessState::Member
    }

    fn reports_fork(&mut self, node: usize) -> bool {
        self.cluster.http(node, "GET", "/api/status").contains("has another history")
    }

    fn try_write(&mut self, node: usize, label: &str) -> bool {
        let lines = TAGS.map(|tag| format!("SET {{{tag}}}{label} {label}"));
        self.cluster.try_send(node, &lines.join("\n")).lines().eq(TAGS.map(|_| "OK"))
    }

    fn write(&mut self, node: usize, label: &str) {
        self.obey_until("writes succeed", &[], |it| it.try_write(node, label));
    }

    fn try_read(&mut self, node: usize, label: &str) -> String {
        self.cluster.try_send(node, &TAGS.map(|tag| format!("GET {{{tag}}}{label}")).join("\n"))
    }

    fn read(&mut self, node: usize, label: &str) -> String {
        let lines = TAGS.map(|tag| format!("GET {{{tag}}}{label}")).join("\n");
        let mut values = String::new();
        self.cluster.wait_until("reads succeed", |it| {
            values = it.try_send(node, &lines);
            values.lines().filter(|&value| value == label || value == "nil").count() == TAGS.len()
        });
        values
    }

    fn read_all(&mut self, node: usize) -> [String; 3] {
        ["old", "new", "fork"].map(|label| self.read(node, label))
    }
}
