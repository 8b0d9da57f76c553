//! Monitor: polls the status of all nodes, each in its own thread, so that an unresponsive node does not
//! delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

use crate::availability::Voters;
use crate::run_result::Leadership;
use crate::target::{Counters, LeaderClaim, NodeAddr, NodeReport, Target};

/// Interval between two polls of a node.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// Maximum gap between observations of the same leadership, in milliseconds. After a longer gap a new period
/// starts.
const OBSERVATION_GAP_MS_MAX: u64 = 1500;

/// Monitor with the last status of each node.
pub struct Monitor<'a> {
    target: &'a dyn Target,
    nodes: Vec<NodeAddr>,
    begun: OnceLock<Instant>,
    polls: Mutex<Vec<Poll>>,
    leaderships: Mutex<Vec<Leadership>>,
    voters: Mutex<Vec<Voters>>,
    slow: Mutex<BTreeSet<usize>>,
    sums: Mutex<Sums>,
}

/// Counters of the nodes, summed over all nodes and processes. Events of a process after its last poll are
/// not counted.
#[derive(Debug, Default)]
struct Sums {
    last: BTreeMap<usize, Counters>,
    sums: BTreeMap<String, u64>,
}

#[derive(Clone, Debug)]
struct Poll {
    /// Time of the poll.
    at: Instant,
    /// The same time on the wall clock.
    at_wall: SystemTime,
    report: Result<NodeReport, String>,
}

impl<'a> Monitor<'a> {
    /// Creates a monitor for these nodes. Polling starts with `poll_node`.
    pub fn new(target: &'a dyn Target, nodes: Vec<NodeAddr>) -> Self {
        let initial = Poll {
            at: Instant::now(),
            at_wall: SystemTime::now(),
            report: Err("not polled yet".to_owned()),
        };
        Self {
            target,
            polls: Mutex::new(vec![initial; nodes.len()]),
            nodes,
            begun: OnceLock::new(),
            leaderships: Mutex::default(),
            voters: Mutex::default(),
            slow: Mutex::default(),
            sums: Mutex::default(),
        }
    }

    /// Starts recording leaderships and counters. `begun` is time zero.
    pub fn start_recording(&self, begun: Instant) {
        let _once = self.begun.set(begun);
    }

    /// Polls the node with this number until `stop` is set.
    pub fn poll_node(&self, node: usize, stop: &AtomicBool) {
        let addr = &self.nodes[node - 1];
        while !stop.load(Ordering::Relaxed) {
            let (at, at_wall) = (Instant::now(), SystemTime::now());
            let slow = self.slow.lock().clone();
            let excepted: Vec<NodeAddr> =
                self.nodes.iter().filter(|addr| slow.contains(&addr.number)).cloned().collect();
            let report = self.target.node_report(addr, &excepted);
            if let Ok(report) = &report {
                self.record(node, report, at);
                if let Some(counters) = &report.counters {
                    self.sums.lock().record(node, counters, self.begun.get().is_some());
                }
            }
            self.polls.lock()[node - 1] = Poll { at, at_wall, report };
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Excludes a slow node from the checks for full replication, or includes it again.
    pub fn set_slow(&self, node: usize, slow: bool) {
        let mut all = self.slow.lock();
        if slow {
            all.insert(node);
        } else {
            all.remove(&node);
        }
    }

    /// The nodes that the checks for full replication exclude.
    pub fn slow_nodes(&self) -> BTreeSet<usize> {
        self.slow.lock().clone()
    }

    /// Returns the reasons why the cluster is not fully replicated, according to polls of the running nodes
    /// after `since`; empty if it is. Slow nodes are excluded.
    pub fn replication_issues(&self, running: &[usize], since: Instant) -> Vec<String> {
        let slow = self.slow.lock().clone();
        let checked: Vec<usize> =
            running.iter().copied().filter(|node| !slow.contains(node)).collect();
        let polls = self.polls.lock();
        let mut issues = Vec::new();
        for &node in &checked {
            let Poll { at, report, .. } = &polls[node - 1];
            match report {
                _ if *at < since => issues.push(format!("n{node} has not answered yet")),
                Err(why) => issues.push(format!("n{node}: {why}")),
                Ok(report) if !report.replication_issues.is_empty() => {
                    issues.extend(
                        report.replication_issues.iter().map(|issue| format!("n{node}: {issue}")),
                    );
                }
                Ok(report) if !(checked.len()..=running.len()).contains(&report.members) => {
                    let (members, running) = (report.members, running.len());
                    issues.push(format!("n{node} reports {members} of {running} members"));
                }
                Ok(_) => {}
            }
        }
        issues
    }

    /// Returns the offset of a node's wall clock in seconds, if the last poll was after `since` and the node
    /// reports its clock.
    pub fn clock_offset_s(&self, node: usize, since: Instant) -> Option<i64> {
        let polls = self.polls.lock();
        let Poll { at, at_wall, report } = &polls[node - 1];
        let reported_ms = report.as_ref().ok()?.wall_clock_ms.filter(|_| *at >= since)?;
        let local_ms = at_wall.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_millis();
        let reported_s = i64::try_from(reported_ms / 1000).ok()?;
        Some(reported_s - i64::try_from(local_ms / 1000).ok()?)
    }

    /// Returns the recorded leaderships, ordered by start time.
    pub fn leaderships(&self) -> Vec<Leadership> {
        let mut leaderships = self.leaderships.lock().clone();
        leaderships.sort_by_key(|it| (it.from, it.partition, it.node));
        leaderships
    }

    /// Returns the voters of each partition as reported by its leaders, in the order in which the reports
    /// arrived: each entry overrides earlier ones from its start time on.
    pub fn voters(&self) -> Vec<Voters> {
        self.voters.lock().clone()
    }

    /// Returns the sums of the nodes' counters since recording started.
    pub fn counters(&self) -> Vec<(String, u64)> {
        self.sums.lock().sums.clone().into_iter().collect()
    }

    /// Records a report with the time at which it was requested. The response may take seconds.
    fn record(&self, node: usize, report: &NodeReport, requested: Instant) {
        let Some(&begun) = self.begun.get() else { return };
        let at = requested.saturating_duration_since(begun);
        let at = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
        record_leaderships(&mut self.leaderships.lock(), node, &report.leader_claims, at);
        record_voters(&mut self.voters.lock(), &report.voters, at);
    }
}

impl Sums {
    /// Adds the increments since the last poll of a node, if recording `has_begun`.
    fn record(&mut self, node: usize, counters: &Counters, has_begun: bool) {
        let last = self.last.insert(node, counters.clone());
        let last = last.filter(|last| last.uptime_s <= counters.uptime_s).unwrap_or_default();
        for (name, count) in &counters.counts {
            let before = last.counts.iter().find(|(known, _)| known == name);
            let before = before.map_or(0, |&(_, before)| before);
            // A lower value than before also means that the process was restarted.
            let more = count.checked_sub(before).unwrap_or(*count);
            *self.sums.entry(name.clone()).or_default() += if has_begun { more } else { 0 };
        }
    }
}

/// Counts the changes of a partition's leader or its term.
#[must_use]
pub fn leader_changes(leaderships: &[Leadership]) -> u64 {
    let all: BTreeSet<_> = leaderships.iter().map(|it| (it.partition, it.term, it.node)).collect();
    let partitions: BTreeSet<_> = leaderships.iter().map(|it| it.partition).collect();
    (all.len() - partitions.len()) as u64
}

/// Extends the known leaderships of a node, and adds new ones.
fn record_leaderships(
    leaderships: &mut Vec<Leadership>,
    node: usize,
    claims: &[LeaderClaim],
    now: u64,
) {
    for &LeaderClaim { partition, term } in claims {
        let same = leaderships.iter_mut().rev().find(|it| {
            (it.partition, it.node, it.term) == (partition, node, term)
                && now.saturating_sub(it.until) <= OBSERVATION_GAP_MS_MAX
        });
        match same {
            Some(leadership) => leadership.until = now,
            None => {
                leaderships.push(Leadership { partition, node, term, from: now, until: now });
            }
        }
    }
}

/// Adds voters that differ from the last ones. Ignores reports of former leaders, which may not have detected
/// yet that they lost the leadership.
fn record_voters(known: &mut Vec<Voters>, reports: &[Voters], now: u64) {
    for report in reports {
        let last = known.iter().rev().find(|it| it.partition == report.partition);
        if last.is_none_or(|last| last.term <= report.term && last.nodes != report.nodes) {
            known.push(Voters { from: now, ..report.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::target::hoard::Hoard;

    #[test]
    fn a_report_is_recorded_with_the_time_of_its_request() {
        let target = Hoard {
            mode: None,
            is_standalone: false,
            threads_count: 1,
            program: PathBuf::new(),
            version: String::new(),
            nodes_count: 1,
            memory_mib: 0,
        };
        let (monitor, requested) = (Monitor::new(&target, Vec::new()), Instant::now());
        let ago = |ms| requested.checked_sub(Duration::from_millis(ms)).unwrap();
        monitor.start_recording(ago(3000));
        let voters = Voters { partition: 3, from: 0, term: (1, 7), nodes: vec![Some(1)] };
        let report = NodeReport {
            leader_claims: vec![LeaderClaim { partition: 3, term: 7 }],
            voters: vec![voters],
            ..NodeReport::default()
        };
        monitor.record(1, &report, ago(2000));
        assert_eq!((monitor.leaderships()[0].from, monitor.voters()[0].from), (1000, 1000));
    }

    #[test]
    fn changed_voters_are_recorded_except_from_leaders_of_earlier_terms() {
        let mut known = Vec::new();
        let mut record = |term, nodes: [usize; 2], now| {
            let nodes = nodes.map(Some).to_vec();
            let voters = Voters { partition: 1, from: 0, term: (1, term), nodes };
            record_voters(&mut known, &[voters], now);
            known.len()
        };
        assert_eq!(record(3, [1, 2], 10), 1);
        assert_eq!(record(4, [1, 2], 20), 1, "the same");
        assert_eq!(record(5, [1, 3], 30), 2);
        assert_eq!(record(3, [1, 2], 40), 2, "an earlier leader");
    }

    #[test]
    fn consecutive_observations_extend_a_leadership() {
        let mut leaderships = Vec::new();
        let claim = |term| [LeaderClaim { partition: 3, term }];
        record_leaderships(&mut leaderships, 1, &claim(7), 100);
        record_leaderships(&mut leaderships, 1, &claim(7), 300);
        record_leaderships(&mut leaderships, 2, &claim(8), 900);
        record_leaderships(&mut leaderships, 1, &claim(9), 1200);
        record_leaderships(&mut leaderships, 2, &claim(8), 5000);
        let periods: Vec<_> =
            leaderships.iter().map(|it| (it.node, it.term, it.from, it.until)).collect();
        assert_eq!(
            periods,
            [(1, 7, 100, 300), (2, 8, 900, 900), (1, 9, 1200, 1200), (2, 8, 5000, 5000)]
        );
        assert_eq!(leader_changes(&leaderships), 2, "a gap in the observation is not a change");
    }

    #[test]
    fn counters_are_summed_over_nodes_and_restarts() {
        let mut sums = Sums::default();
        let mut record = |node, uptime_s, count, has_begun| {
            let counts = vec![("leases lost".to_owned(), count)];
            sums.record(node, &Counters { uptime_s, counts }, has_begun);
            sums.sums["leases lost"]
        };
        assert_eq!(record(1, 5, 10, false), 0, "earlier events are not counted");
        assert_eq!(record(1, 6, 12, true), 2);
        assert_eq!(record(2, 1, 5, true), 7, "another node");
        assert_eq!(record(1, 1, 15, true), 22, "another process, although its counter is higher");
        assert_eq!(record(1, 1, 4, true), 26, "another process");
        assert_eq!(record(1, 2, 4, true), 26);
    }
}
