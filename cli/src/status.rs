//! `hoard status`: prints one node's view of the cluster as a table.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;

use anyhow::Context;
use serde::Deserialize;

use crate::admin;
use crate::args::StatusArgs;
use crate::{print_text, terminal};

/// Prints the cluster status and its problems. Exits with 0 if the node answered, even if there are problems.
pub(crate) fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let addr = &args.admin.http;
    let response = admin::get(addr, "/api/status")?;
    if response.status != 200 {
        return admin::response_error(addr, &response);
    }
    if args.json {
        print_text(&format!("{}\n", response.text.trim_end()));
        return Ok(ExitCode::SUCCESS);
    }
    let mut status = parse(&response.text).with_context(|| addr.to_string())?;
    status.query_leaders(|http| {
        let response = admin::get(&http.parse().ok()?, "/api/status").ok()?;
        parse(&response.text).ok()
    });
    print_text(&status.render());
    Ok(ExitCode::SUCCESS)
}

fn parse(response: &str) -> anyhow::Result<Status> {
    let mut response: serde_json::Value =
        serde_json::from_str(response).context("not a response of a Scatterhoard node")?;
    terminal::make_plain(&mut response);
    if response["cluster"].is_null() {
        let reason = response["not_ready"][0].as_str();
        anyhow::bail!("this node is {}", reason.unwrap_or("not a member of a cluster yet"));
    }
    let mut status = Status::deserialize(response)
        .context("unsupported response format: the node has another version")?;
    status.members.sort_by(|a, b| compare_names(&a.name, &b.name));
    Ok(status)
}

/// A node's response. Unused fields are ignored, so newer nodes can add fields.
#[derive(Deserialize)]
struct Status {
    cluster: String,
    epoch: String,
    name: String,
    /// Older nodes do not send this field.
    cluster_version: Option<ClusterVersion>,
    summary: Option<Summary>,
    /// Older nodes do not send this field.
    tolerated_failures: Option<u64>,
    controller: Controller,
    members: Vec<Member>,
    partitions: Vec<Partition>,
    lost_groups: Vec<QuorumLoss>,
    /// Replicas on the queried node whose Raft core failed. Older nodes do not send this field.
    #[serde(default)]
    failed_replicas: Vec<FailedReplica>,
}

#[derive(Deserialize)]
struct Summary {
    level: String,
    text: String,
}

#[derive(Deserialize)]
struct ClusterVersion {
    text: String,
}

/// A Raft group without a quorum that waits for nodes. Only the controller leader reports it.
#[derive(Deserialize)]
struct QuorumLoss {
    group: String,
    reason: String,
}

#[derive(Deserialize)]
struct FailedReplica {
    group: String,
    cause: Option<String>,
    not_replaced_because: Option<String>,
}

#[derive(Deserialize)]
struct Controller {
    leader: Option<String>,
    voters: Vec<String>,
}

#[derive(Deserialize)]
struct Member {
    node: String,
    name: String,
    zone: String,
    version: String,
    state: String,
    alive: bool,
    /// Time since the member became too slow to lead. Older nodes do not send this field.
    #[serde(default)]
    slow_seconds: Option<u64>,
    listen: String,
    http: String,
    leads: u64,
    replicas: u64,
}

/// The available data of a partition. A node without a replica reports only the leader; the controller leader
/// also reports the members, but not the contents.
#[derive(Deserialize)]
struct Partition {
    id: u16,
    slots: (u16, u16),
    /// The unsharded database that the partition stores.
    database: Option<u8>,
    generation: u64,
    leader: Option<String>,
    term: Option<u64>,
    voters: Vec<String>,
    learners: Vec<String>,
    planned: Vec<String>,
    keys: Option<u64>,
    /// Followers that are too far behind to lead; only the leader reports them. Older nodes do not send this
    /// field.
    #[serde(default)]
    lagging: Option<Vec<Lagging>>,
    under_replicated: bool,
    /// Members that reject writes to the partition because they lack memory.
    #[serde(default)]
    full_on: Vec<String>,
    /// True if the leader rejects pending writes to databases because they use up their memory. Only the
    /// leader reports it.
    #[serde(default)]
    pending_full: bool,
    /// Leaving members that keep their replica because no other member has room for it.
    #[serde(default)]
    kept_by_leaving: Vec<String>,
    /// Memory that is missing for another replica.
    #[serde(default)]
    missing_bytes: Option<u64>,
}

#[derive(Deserialize)]
struct Lagging {
    member: Option<String>,
    entries: u64,
    seconds: u64,
}

impl Status {
    /// Queries the other leaders for lagging followers and for partitions without a replica on the first
    /// node. Also queries the controller leader if a partition has no leader.
    fn query_leaders(&mut self, query: impl Fn(&str) -> Option<Self>) {
        let needs_leader = |partition: &&Partition| {
            partition.keys.is_none() || partition.leader.as_ref() != Some(&self.name)
        };
        let incomplete = self.partitions.iter().filter(needs_leader);
        let mut leaders: BTreeSet<_> = incomplete.filter_map(|it| it.leader.as_deref()).collect();
        if self.lost_groups.is_empty() && self.partitions.iter().any(|it| it.leader.is_none()) {
            leaders.extend(self.controller.leader.as_deref().filter(|&leader| leader != self.name));
        }
        let alive = self.members.iter().filter(|member| member.alive);
        let queried = alive.filter(|member| leaders.contains(member.name.as_str()));
        for response in queried.filter_map(|member| query(&member.http)).collect::<Vec<_>>() {
            if self.lost_groups.is_empty() {
                self.lost_groups = response.lost_groups;
            }
            for reported in
                response.partitions.into_iter().filter(|reported| reported.keys.is_some())
            {
                let same = |partition: &&mut Partition| partition.id == reported.id;
                let Some(partition) = self.partitions.iter_mut().find(same) else { continue };
                partition.pending_full |= reported.pending_full;
                if partition.keys.is_none() {
                    *partition = reported;
                } else if reported.lagging.as_ref().is_some_and(|lagging| !lagging.is_empty()) {
                    partition.lagging = reported.lagging;
                }
            }
        }
    }

    fn render(&self) -> String {
        let leader = self.controller.leader.as_deref().unwrap_or("none");
        let mut page =
            format!("cluster {}, epoch {}, seen by {}\n", self.cluster, self.epoch, self.name);
        if let Some(version) = &self.cluster_version {
            let _infallible = writeln!(page, "{}", version.text);
        }
        let _infallible = writeln!(
            page,
            "controller led by {leader}, voters {}\n",
            format_names(&self.controller.voters)
        );
        page += &format_table(
            &["MEMBER", "STATE", "ZONE", "LISTENS ON", "LEADS", "REPLICAS", "NODE", "RELEASE"],
            self.members.iter().map(Member::row),
        );
        page.push('\n');
        page += &format_table(
            &["PARTITION", "SLOTS", "LEADER", "VOTERS", "JOINING", "KEYS", "TERM", "NOTE"],
            self.partitions.iter().map(Partition::row),
        );
        page.push('\n');
        if let Some(count) = self.tolerated_failures {
            let _infallible = writeln!(page, "further node failures tolerated: {count}");
        }
        page += &self.render_problems();
        page
    }

    /// Lists the problems with the names of the affected members and partitions, or reports that there are
    /// none.
    fn render_problems(&self) -> String {
        let ids = |is: fn(&Partition) -> bool| {
            let ids = self.partitions.iter().filter(|partition| is(partition));
            ids.map(|partition| format!("p{}", partition.id)).collect::<Vec<_>>().join(" ")
        };
        let leaderless = ids(|partition| partition.leader.is_none());
        let below = ids(|partition| partition.is_known() && partition.under_replicated);
        let unknown = ids(|partition| !partition.is_known());
        let dead = self.members.iter().filter(|member| !member.alive);
        let dead: Vec<_> = dead.map(|member| member.name.as_str()).collect();
        let mut lines = String::new();
        for (problem, names) in [
            ("without a leader", leaderless),
            ("under-replicated", below),
            ("state unknown, replicas not reachable", unknown),
            ("members not seen", dead.join(" ")),
        ] {
            if !names.is_empty() {
                let _infallible = writeln!(lines, "{problem}: {names}");
            }
        }
        for member in &self.members {
            if let Some(seconds) = member.slow_seconds.filter(|_| member.alive) {
                let name = &member.name;
                let _infallible =
                    writeln!(lines, "{name} is too slow to lead, for {seconds} s now");
            }
        }
        self.partitions.iter().for_each(|partition| partition.write_problems(&mut lines));
        for QuorumLoss { group, reason } in &self.lost_groups {
            let _infallible = writeln!(lines, "{group} has lost its quorum: {reason}");
        }
        for FailedReplica { group, cause, not_replaced_because } in &self.failed_replicas {
            let cause = cause.as_deref().unwrap_or("unknown cause");
            let _infallible = write!(lines, "replica of {group} on {} died: {cause}", self.name);
            if let Some(reason) = not_replaced_because {
                let _infallible = write!(lines, "; not replaced: {reason}");
            }
            lines.push('\n');
        }
        if let Some(summary) = self.summary.as_ref().filter(|summary| summary.level != "ok") {
            let _infallible = writeln!(lines, "{}", summary.text);
        }
        if lines.is_empty() { "all is well\n".to_owned() } else { lines }
    }
}

impl Member {
    fn row(&self) -> Vec<String> {
        let state = match (self.alive, self.state.as_str()) {
            (true, "active") if self.slow_seconds.is_some() => "slow",
            (true, "active") => "active",
            (true, state) => state,
            (false, _) => "not seen",
        };
        let zone = if self.zone.is_empty() { "-" } else { &self.zone };
        vec![
            self.name.clone(),
            state.to_owned(),
            zone.to_owned(),
            self.listen.clone(),
            self.leads.to_string(),
            self.replicas.to_string(),
            self.node.clone(),
            // Older nodes pass on the whole text of the cluster map.
            self.version.split('+').next().unwrap_or_default().to_owned(),
        ]
    }
}

impl Partition {
    /// Returns true if the members are known: every Raft group has at least one voter.
    fn is_known(&self) -> bool {
        !self.voters.is_empty()
    }

    fn row(&self) -> Vec<String> {
        let (first, last) = self.slots;
        vec![
            format!("p{}", self.id),
            self.database.map_or_else(|| format!("{first}-{last}"), |it| format!("database {it}")),
            self.leader.clone().unwrap_or_else(|| "none".to_owned()),
            if self.is_known() { format_names(&self.voters) } else { "?".to_owned() },
            format_names(&self.learners),
            format_number(self.keys),
            format_number(self.term),
            self.notes(),
        ]
    }

    /// Adds the partition's memory and follower problems to the output.
    fn write_problems(&self, lines: &mut String) {
        let id = self.id;
        if !self.full_on.is_empty() {
            let members = format_names(&self.full_on);
            let _infallible = writeln!(
                lines,
                "p{id} refuses writes that need memory: maxmemory is used up on {members}"
            );
        }
        if self.pending_full {
            let leader = self.leader.as_deref().unwrap_or("its leader");
            let _infallible = writeln!(
                lines,
                "p{id} refuses new pending writes to databases: pending-max is used up on {leader}"
            );
        }
        if !self.kept_by_leaving.is_empty() {
            let members = format_names(&self.kept_by_leaving);
            let _infallible = writeln!(
                lines,
                "p{id} keeps its replica on {members}, which leaves, until another node can take it"
            );
        }
        if let Some(bytes) = self.missing_bytes {
            let mib = bytes.div_ceil(1 << 20);
            let _infallible = writeln!(
                lines,
                "p{id} has no room for another replica: one node needs {mib} MiB more memory"
            );
        }
        for Lagging { member, entries, seconds } in self.lagging.iter().flatten() {
            let member = member.as_deref().unwrap_or("a former member");
            let _infallible = writeln!(
                lines,
                "p{id} on {member} is {entries} entries behind, for {seconds} s now"
            );
        }
    }

    fn notes(&self) -> String {
        let mut notes = Vec::new();
        if !self.is_known() {
            return String::new();
        }
        if self.under_replicated {
            notes.push("under-replicated".to_owned());
        }
        if self.is_moving() {
            notes.push(format!("moves to {}", format_names(&self.planned)));
        }
        if self.generation > 1 {
            notes.push(format!("generation {}", self.generation));
        }
        notes.join(", ")
    }

    /// Returns true if the planned placement differs from the current one.
    fn is_moving(&self) -> bool {
        sorted_names(&self.planned) != sorted_names(&self.voters)
    }
}

fn format_names(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { sorted_names(names).join(" ") }
}

fn sorted_names(names: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.sort_by(|a, b| compare_names(a, b));
    names
}

/// Short names first, so that n9 precedes n10.
pub(crate) fn compare_names(a: &str, b: &str) -> std::cmp::Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

/// Formats a number that only nodes with a replica report.
fn format_number(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

/// Formats a table with columns as wide as their contents.
pub(crate) fn format_table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let head: Vec<String> = head.iter().map(|&title| title.to_owned()).collect();
    let rows: Vec<_> = std::iter::once(head).chain(rows).collect();
    let columns = rows[0].len();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<_> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests;
