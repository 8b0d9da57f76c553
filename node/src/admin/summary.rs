//! Summary: the most important fact about the cluster in one sentence, with the command that helps.

use std::time::Duration;

use scatterhoard_api::{DataFolder, Level};

/// Part of `maxmemory` in protected databases that is worth a warning, as in the alert for it.
const PROTECTED_PERCENT_MAX: u64 = 80;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) level: Level,
    pub(crate) text: String,
    /// A command for the operator, if one helps.
    pub(crate) command: Option<String>,
}

/// Queues whose writes do not reach their database.
#[derive(Clone, Debug, Default)]
pub(super) struct QueueProblems {
    /// A queue that makes no progress, and the age of its oldest write.
    pub(super) stalled: Option<(String, Duration)>,
    pub(super) with_dead_letters: Option<String>,
}

/// Facts about the cluster, as one node sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) members_count: usize,
    pub(super) partitions_count: usize,
    /// Planned number of replicas of each partition.
    pub(super) replicas: usize,
    /// Replicas that each partition lacks, because there are fewer members than `--replicas`.
    pub(super) missing_replicas: usize,
    /// Number of further nodes that may fail before some Raft group has no majority.
    pub(super) tolerated_failures: usize,
    pub(super) queues: QueueProblems,
    /// Raft groups that wait for nodes, because a majority of their replicas is lost.
    pub(super) lost_groups: Vec<String>,
    pub(super) leaderless_count: usize,
    /// Partitions that wait for the end of a reshape.
    pub(super) stalled_count: usize,
    /// Reason why all writes are rejected.
    pub(super) too_few_members: Option<String>,
    /// Partitions that reject writes because the memory of these members is used up.
    pub(super) full_count: usize,
    pub(super) full_members: Vec<String>,
    /// Descriptions of the links between running members that do not work, and of those without UDP.
    pub(super) broken_links: Option<String>,
    pub(super) blocked_udp: Option<String>,
    /// The warning about members that lack `--standalone`.
    pub(super) swapped_ports: Option<String>,
    pub(super) failed_members: Vec<String>,
    /// Members whose disks fail or hang.
    pub(super) failed_disks: Vec<String>,
    /// The time by which a partition on this node is far ahead of the members' clocks.
    pub(super) time_ahead: Option<Duration>,
    /// True for a single member, whose time does not slow down for its clock.
    pub(super) has_only_clock: bool,
    /// Memory that one more node would need for a replica that fits on no node.
    pub(super) missing_bytes: u64,
    /// The part of this node's `maxmemory` that protected databases take.
    pub(super) protected_percent: u64,
    /// Members that compress less than others, and so limit their partitions.
    pub(super) less_compressing: Vec<String>,
    pub(super) slow_members: Vec<String>,
    pub(super) leaving_members: Vec<String>,
    pub(super) is_persistent: bool,
    /// The data folders whose state is known.
    pub(super) folders: Vec<DataFolder>,
    /// Reason why this node's last save has not written the files of Redis.
    pub(super) dump_failure: Option<String>,
    /// All other reasons why the cluster is not ready.
    pub(super) not_ready: Vec<String>,
}

impl Facts {
    /// The most severe problem, or that there is none. Swapped ports are always named: no error shows them to clients.
    pub(super) fn summary(&self) -> Summary {
        let other = self.summary_of_health();
        match self.swapped_ports.clone() {
            None => other,
            Some(text) if other.level == Level::Ok => {
                Summary { level: Level::Warning, text, command: None }
            }
            Some(text) => Summary { text: format!("{} {text}", other.text), ..other },
        }
    }

    /// A fault of the network is always named: it may cause the others.
    fn summary_of_health(&self) -> Summary {
        let other = self.summary_without_network();
        let Some(fault) = self.broken_links.as_ref().or(self.blocked_udp.as_ref()) else {
            return other;
        };
        let text = format!("Check the network: {fault}.");
        // With a broken link, a warning could wrongly say that all requests are served.
        if other.level == Level::Ok || other.level == Level::Warning && self.broken_links.is_some()
        {
            return Summary { level: Level::Warning, text, command: None };
        }
        Summary { text: format!("{} {text}", other.text), ..other }
    }

    fn summary_without_network(&self) -> Summary {
        if let Some((text, command)) = self.failing_requests() {
            let command = Some(command.to_owned());
            return Summary { level: Level::Critical, text, command };
        }
        if let Some((text, command)) = self.incomplete_cluster() {
            let command = command.map(str::to_owned);
            return Summary { level: Level::Warning, text, command };
        }
        if let Some(reason) = &self.dump_failure {
            let text = format!(
                "All requests are served, but this node's last save has not written the files of Redis: {reason}."
            );
            let command = Some("redis-cli -p PORT save".to_owned());
            return Summary { level: Level::Warning, text, command };
        }
        let members = match self.members_count {
            1 => "The only member is healthy".to_owned(),
            count => format!("All {count} members are healthy"),
        };
        let text = match self.replicas {
            1 if self.is_persistent => {
                format!("{members}. There are no replicas: data is lost if a disk fails.")
            }
            1 => format!("{members}. There are no replicas: data is lost if a node fails."),
            count => {
                format!("{members}, and each partition has {count} replicas. {}", self.tolerance())
            }
        };
        Summary { level: Level::Ok, text, command: None }
    }

    fn wrong_time(&self, ahead: Duration) -> String {
        if self.has_only_clock {
            let seconds = ahead.as_secs();
            return format!(
                "A partition is {seconds} s ahead of the clocks: keys with EXAT expire early, until this node is restarted."
            );
        }
        let end = match self.is_persistent {
            true => "all nodes are stopped and started",
            false => "the clocks have caught up",
        };
        format!(
            "A partition is {} s ahead of the clocks: keys with EXAT expire early, and TTLs last twice as long, until {end}.",
            ahead.as_secs()
        )
    }

    fn tolerance(&self) -> String {
        match self.tolerated_failures {
            0 => "The next failure can stop the cluster.".to_owned(),
            1 => "One more node may fail.".to_owned(),
            count => format!("{count} more nodes may fail."),
        }
    }

    /// The reason why requests fail, and a command that helps.
    fn failing_requests(&self) -> Option<(String, &'static str)> {
        if let Some(first) = self.lost_groups.first() {
            let others = match self.lost_groups.len() - 1 {
                0 => String::new(),
                count => format!(", and {count} more"),
            };
            let state = if self.is_persistent { "absent" } else { "lost" };
            let text = format!("A majority of the replicas is {state}: {first}{others}.");
            return Some((text, "hoard recover"));
        }
        if let Some((member, load)) =
            self.folders.iter().find_map(|it| Some((&it.member, it.loading.as_ref()?)))
        {
            return Some((
                format!("Some requests wait: {member} is {load}."),
                "hoard ready --wait 10m",
            ));
        }
        if self.leaderless_count > 0 {
            let (count, all) = (self.leaderless_count, self.partitions_count);
            let text =
                format!("{count} of {all} partitions serve no requests: they have no leader.");
            return Some((text, "hoard status"));
        }
        if self.stalled_count > 0 {
            let (count, all) = (self.stalled_count, self.partitions_count);
            let text = format!(
                "{count} of {all} partitions serve no requests: the controller does not end their split or merge."
            );
            return Some((text, "hoard status"));
        }
        if let Some(reason) = &self.too_few_members {
            return Some((format!("All {reason}."), "hoard node --join ADDRESS"));
        }
        let rejecting: usize = self.folders.iter().map(|it| it.rejecting.len()).sum();
        if rejecting > 0 {
            let all = self.partitions_count;
            let text = format!(
                "Writes to {rejecting} of {all} partitions fail: their disks are full, slow or faulty."
            );
            return Some((text, "hoard status"));
        }
        let full = match self.full_count {
            0 => return None,
            1 => "1 partition".to_owned(),
            count => format!("{count} partitions"),
        };
        let members = names(&self.full_members);
        let mut text = format!("Writes to {full} fail: the memory limit of {members} is reached.");
        if self.protected_percent >= PROTECTED_PERCENT_MAX {
            text += " Protected databases fill this node, and are never evicted.";
        }
        Some((text, "redis-cli -p PORT config set maxmemory BYTES"))
    }

    fn lack_of_memory(&self) -> Option<(String, Option<&'static str>)> {
        if !self.less_compressing.is_empty() {
            let members = names(&self.less_compressing);
            let text = format!(
                "All requests are served, but less compression on {members} limits the keys or replicas of the other members."
            );
            return Some((text, Some("hoard compression")));
        }
        if self.missing_bytes > 0 {
            let mib = self.missing_bytes.div_ceil(1 << 20);
            let text = format!(
                "All requests are served, but a replica has no room: one node needs {mib} MiB more memory."
            );
            return Some((text, Some("hoard node --join ADDRESS")));
        }
        if let percent @ PROTECTED_PERCENT_MAX.. = self.protected_percent {
            let text = format!(
                "All requests are served, but protected databases take {percent} % of this node's maxmemory. At 100 %, writes fail."
            );
            return Some((text, Some("redis-cli -p PORT config set maxmemory BYTES")));
        }
        None
    }

    /// The reason why the failure of another node may cause problems, and a command if one helps.
    fn incomplete_cluster(&self) -> Option<(String, Option<&'static str>)> {
        if !self.failed_members.is_empty() {
            let does = if self.failed_members.len() == 1 { "does" } else { "do" };
            let failed = names(&self.failed_members);
            let text = format!(
                "All requests are served, but {failed} {does} not respond. {}",
                self.tolerance()
            );
            return Some((text, Some("hoard status")));
        }
        if !self.failed_disks.is_empty() {
            let members = names(&self.failed_disks);
            let text =
                format!("The data folder of {members} needs attention. {}", self.tolerance());
            return Some((text, Some("hoard status")));
        }
        if let Some(DataFolder { member, .. }) =
            self.folders.iter().find(|it| !it.problems.is_empty())
        {
            let text = format!("The data folder of {member} needs attention.");
            return Some((text, Some("hoard status")));
        }
        if let Some(ahead) = self.time_ahead {
            return Some((self.wrong_time(ahead), None));
        }
        if let Some(problem) = self.lack_of_memory() {
            return Some(problem);
        }
        if !self.leaving_members.is_empty() {
            let members = names(&self.leaving_members);
            return Some((format!("All requests are served. Leaving: {members}."), None));
        }
        // A single node is a complete setup for development, and its summary says what that means.
        if self.missing_replicas > 0 && self.members_count > 1 {
            let (replicas, wanted) = (self.replicas, self.replicas + self.missing_replicas);
            let text = format!(
                "All requests are served, but each partition has {replicas} of {wanted} replicas. {}",
                self.tolerance()
            );
            return Some((text, Some("hoard node --join ADDRESS")));
        }
        if let Some((queue, age)) = &self.queues.stalled {
            let text = format!(
                "All requests are served, but the queue {queue} has a write that has waited {} min for its database.",
                age.as_secs() / 60
            );
            return Some((text, Some("hoard queues")));
        }
        if !self.slow_members.is_empty() {
            let members = names(&self.slow_members);
            let text = format!("All requests are served. Too slow to lead partitions: {members}.");
            return Some((text, None));
        }
        if let Some(reason) = self.not_ready.first() {
            let text =
                format!("All requests are served, but the cluster is not complete: {reason}.");
            return Some((text, Some("hoard ready --wait 60s")));
        }
        // Last, because they stay until an operator acts, and would hide other problems.
        let queue = self.queues.with_dead_letters.as_ref()?;
        let text = format!("All requests are served, but the queue {queue} has dead letters.");
        Some((text, Some("hoard queues")))
    }
}

fn names(members: &[String]) -> String {
    match members {
        [] => "a member".to_owned(),
        [one] => one.clone(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> Facts {
        Facts {
            members_count: 3,
            partitions_count: 8,
            replicas: 3,
            tolerated_failures: 1,
            ..Facts::default()
        }
    }

    fn check(facts: &Facts, level: Level, text: &str, command: Option<&str>) {
        let expected =
            Summary { level, text: text.to_owned(), command: command.map(str::to_owned) };
        assert_eq!(facts.summary(), expected);
    }

    #[test]
    fn a_healthy_cluster_needs_no_command() {
        let text =
            "All 3 members are healthy, and each partition has 3 replicas. One more node may fail.";
        check(&facts(), Level::Ok, text, None);
        let one = Facts { members_count: 1, replicas: 1, missing_replicas: 2, ..facts() };
        let text =
            "The only member is healthy. There are no replicas: data is lost if a node fails.";
        check(&one, Level::Ok, text, None);
    }

    #[test]
    fn missing_replicas_and_stalled_queues_need_attention() {
        let two = Facts {
            members_count: 2,
            replicas: 2,
            missing_replicas: 1,
            tolerated_failures: 0,
            ..facts()
        };
        let text = "All requests are served, but each partition has 2 of 3 replicas. The next failure can stop the cluster.";
        check(&two, Level::Warning, text, Some("hoard node --join ADDRESS"));
        let stalled = Facts {
            queues: QueueProblems {
                stalled: Some(("likes".to_owned(), Duration::from_secs(130))),
                with_dead_letters: None,
            },
            ..facts()
        };
        let text = "All requests are served, but the queue likes has a write that has waited 2 min for its database.";
        check(&stalled, Level::Warning, text, Some("hoard queues"));
    }

    #[test]
    fn a_faulty_disk_is_critical_once_writes_fail() {
        let folder = DataFolder {
            member: "n2".to_owned(),
            problems: vec!["full".to_owned()],
            ..DataFolder::default()
        };
        let mut facts = Facts { folders: vec![folder], ..facts() };
        check(
            &facts,
            Level::Warning,
            "The data folder of n2 needs attention.",
            Some("hoard status"),
        );
        facts.folders[0].rejecting = vec![0, 5];
        let text = "Writes to 2 of 8 partitions fail: their disks are full, slow or faulty.";
        check(&facts, Level::Critical, text, Some("hoard status"));
    }

    #[test]
    fn the_most_severe_problem_comes_first() {
        let mut facts = Facts {
            failed_members: vec!["n1".to_owned(), "n2".to_owned()],
            slow_members: vec!["n3".to_owned()],
            not_ready: vec!["n1 is not connected".to_owned()],
            ..facts()
        };
        let text = "All requests are served, but n1 and n2 do not respond. One more node may fail.";
        check(&facts, Level::Warning, text, Some("hoard status"));
        facts.stalled_count = 1;
        let text = "1 of 8 partitions serve no requests: the controller does not end their split or merge.";
        check(&facts, Level::Critical, text, Some("hoard status"));
        facts.leaderless_count = 2;
        let text = "2 of 8 partitions serve no requests: they have no leader.";
        check(&facts, Level::Critical, text, Some("hoard status"));
        facts.lost_groups = vec!["partition 3 waits for n1".to_owned()];
        let text = "A majority of the replicas is lost: partition 3 waits for n1.";
        check(&facts, Level::Critical, text, Some("hoard recover"));
    }
}
