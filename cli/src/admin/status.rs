//! `hoard status`: prints one node's view of the cluster as a table.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;

use anyhow::Context;
use scatterhoard_api::{
    ClusterStatus, DataFolder, DatabaseUsage, HitRatioEstimate, Member, MemberState, Partition,
    Problem, Queues, Status,
};

use crate::admin;
use crate::admin::{advice, balancing, compression, hit_ratio, moves, persistence, replicas};
use crate::args::StatusArgs;
use crate::output::format::{compare_names, format_table};
use crate::output::numbers::{format_bytes, format_share};
use crate::output::terminal;
use crate::print_text;
use crate::remote::queries::get_json;

/// Prints the cluster status and its problems. Exits with 0 if the node answered, even if there are problems.
pub(crate) fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let response = admin::get(client, "/api/status")?;
    if response.status != 200 {
        return admin::response_error(client, &response);
    }
    if args.json {
        print_text(&format!("{}\n", response.text.trim_end()));
        return Ok(ExitCode::SUCCESS);
    }
    let mut overview = parse(&response.text)
        .map_err(|error| {
            anyhow::anyhow!(advice::complete_commands(&format!("{error:#}"), &args.admin))
        })
        .with_context(|| client.to_string())?;
    // The node asks the other members itself: from here, their HTTP ports may be unreachable.
    let may_evict = overview.cluster.members.iter().any(|it| it.memory_limit_bytes > Some(0));
    let lacks_sizes = overview.cluster.database_usage.iter().any(|it| it.keys.is_none());
    // This also waits longer for a leader that has not answered.
    if may_evict
        || overview.cluster.database_usage.iter().any(|it| it.replica_evicted_keys > Some(0))
        || overview.cluster.summary.all_served == Some(false)
        || lacks_sizes
        || !overview.data_folders.is_empty()
        || !overview.cluster.partitions.iter().all(is_known)
    {
        overview = parse(&admin::get(client, "/api/status?cluster")?.text)
            .with_context(|| client.to_string())?;
    }
    overview.query_leaders(|http| {
        let response = admin::get(&client.for_member(http)?, "/api/status?local").ok()?;
        parse(&response.text).ok()
    });
    if overview.cluster.members.iter().any(|it| it.compression.is_some()) {
        overview.compression = compression::summary(client).ok();
    }
    // Nodes search their queues only every few seconds. In a cluster that is not ready, the query could wait long.
    if overview.cluster.ready {
        overview.queues = get_json(client, "/api/queues").unwrap_or_default();
    }
    print_text(&advice::complete_commands(&overview.render(), &args.admin));
    Ok(ExitCode::SUCCESS)
}

fn parse(response: &str) -> anyhow::Result<Overview> {
    let Status { cluster, name, problems, details, data_folders, .. } =
        admin::decode(response, terminal::make_plain)?;
    let Some((id, mut cluster)) = cluster.zip(details) else {
        let texts = problems.into_iter().flatten().map(|it| it.text);
        return Err(admin::not_member(&Vec::from_iter(texts)));
    };
    cluster.members.sort_by(|a, b| compare_names(&a.name, &b.name));
    let hit_ratios = cluster.hit_ratio_estimate.take().into_iter().collect();
    Ok(Overview {
        id,
        name,
        cluster,
        problems: problems.context(admin::MISSING_FIELD)?,
        data_folders,
        compression: None,
        hit_ratios,
        queues: Queues::new(),
    })
}

fn describe_usage(usage: &DatabaseUsage) -> String {
    let name = usage.number.map_or("the cluster port".to_owned(), |it| format!("database {it}"));
    let size = usage.keys.zip(usage.bytes).map_or("unknown".to_owned(), |(keys, bytes)| {
        format!("{keys} ({})", format_bytes(bytes as f64))
    });
    let protection = if usage.protected { ", protected from eviction" } else { "" };
    format!("keys of {name}: {size}, {} evicted{protection}\n", usage.evicted_keys)
}

/// The status of a node that is a member.
struct Overview {
    /// Id of the cluster.
    id: String,
    /// Name of the node.
    name: String,
    cluster: ClusterStatus,
    problems: Vec<Problem>,
    data_folders: Vec<DataFolder>,
    /// The line about it, if a member uses it.
    compression: Option<String>,
    /// Of this node and the other leaders.
    hit_ratios: Vec<HitRatioEstimate>,
    queues: Queues,
}

impl Overview {
    /// Queries the other leaders for their partitions and hit ratios: a replica on the first node may be missing or
    /// incomplete.
    fn query_leaders(&mut self, query: impl Fn(&str) -> Option<Self>) {
        let needs_leader = |partition: &&Partition| {
            partition.keys.is_none() || partition.leader.as_ref() != Some(&self.name)
        };
        let incomplete = self.cluster.partitions.iter().filter(needs_leader);
        let leaders: BTreeSet<_> = incomplete.filter_map(|it| it.leader.as_deref()).collect();
        let alive = self.cluster.members.iter().filter(|member| member.alive);
        let queried = alive.filter(|member| leaders.contains(member.name.as_str()));
        for response in queried.filter_map(|member| query(&member.http)).collect::<Vec<_>>() {
            if response.name != self.name {
                self.hit_ratios.extend(response.hit_ratios);
            }
            for reported in
                response.cluster.partitions.into_iter().filter(|reported| reported.keys.is_some())
            {
                let same = |partition: &&mut Partition| partition.id == reported.id;
                let Some(partition) = self.cluster.partitions.iter_mut().find(same) else {
                    continue;
                };
                if reported.transfers.is_some() {
                    partition.transfers.clone_from(&reported.transfers);
                }
                let is_from_leader = partition.leader.as_ref() == Some(&response.name);
                if partition.keys.is_none() || is_from_leader && is_known(&reported) {
                    *partition = reported;
                }
            }
        }
    }

    fn render(&self) -> String {
        let leader = self.cluster.controller.leader.as_deref().unwrap_or("none");
        let mut page =
            format!("cluster {}, epoch {}, seen by {}\n", self.id, self.cluster.epoch, self.name);
        if let Some(version) = &self.cluster.cluster_version {
            let _infallible = writeln!(page, "{}", version.text);
        }
        let _infallible = writeln!(
            page,
            "controller led by {leader}, voters {}",
            format_names(&self.cluster.controller.voters)
        );
        page.extend(self.describe_mode());
        page.extend(self.cluster.partitioning.as_ref().map(balancing::describe));
        page.extend(self.cluster.replication.as_ref().map(replicas::describe));
        page.extend(self.cluster.persistence.as_ref().map(persistence::describe));
        page.extend(self.cluster.database_usage.iter().map(describe_usage));
        page.extend(self.compression.as_deref());
        page.extend(hit_ratio::describe(&self.hit_ratios));
        page.push('\n');
        page += &self.render_members();
        page += &persistence::table(&self.data_folders);
        page.push('\n');
        page += &format_table(
            &[
                "PARTITION",
                "SLOTS",
                "LEADER",
                "VOTERS",
                "JOINING",
                "KEYS",
                "TERM",
                "TOLERATES",
                "NOTE",
            ],
            self.cluster.partitions.iter().map(partition_row),
        );
        page.push('\n');
        if let Some(progress) = moves::progress(&self.cluster.partitions) {
            page += &format_table(&moves::TITLES, moves::rows(&self.cluster.partitions));
            let _infallible = writeln!(page, "{progress}\n");
        }
        if let Some(count) = self.cluster.tolerated_failures {
            let _infallible = writeln!(page, "further node failures tolerated: {count}");
        }
        page.extend(self.cluster.zone_risk.as_ref().map(|risk| format!("{risk}\n")));
        if let Some(loss) = &self.cluster.last_loss {
            let minutes = self.cluster.wall_clock_ms.saturating_sub(loss.time_ms) / 60_000;
            let _infallible = writeln!(page, "{minutes} min ago: {}", loss.text);
        }
        page += &self.render_problems();
        page
    }

    fn describe_mode(&self) -> Option<String> {
        let own = self.cluster.members.iter().find(|it| it.name == self.name)?;
        let Member { any_key, listen, .. } = own;
        let sharded = self.cluster.database_settings.as_ref().and_then(|it| it.sharded_database);
        Some(match self.cluster.standalone? {
            true if let Some(number) = sharded => format!(
                "mode: standalone; plain clients use {any_key}; database {number} is sharded, and is database 0 of the cluster port {listen}\n"
            ),
            true => format!(
                "mode: standalone; plain clients use {any_key}; the cluster port {listen} has another database 0\n"
            ),
            false => {
                format!("mode: sharded; plain clients use {any_key}, cluster clients {listen}\n")
            }
        })
    }

    /// The table of the members. It has weights if any is not 1.
    fn render_members(&self) -> String {
        let members = &self.cluster.members;
        let mut titles =
            vec!["MEMBER", "STATE", "ZONE", "LISTENS ON", "LEADS", "REPLICAS", "NODE", "RELEASE"];
        titles.extend(["SLOTS LED", "SLOTS STORED"]);
        let is_weighted = |member: &Member| member.weight.is_some_and(|weight| weight != 1.0);
        titles.extend(members.iter().any(is_weighted).then_some("WEIGHT"));
        let count = titles.len();
        // The last column, so that the others keep their places for scripts.
        titles.push("PLAIN CLIENTS");
        let rows = members
            .iter()
            .map(|it| member_row(it).into_iter().take(count).chain([it.any_key.clone()]).collect());
        format_table(&titles, rows)
    }

    /// Lists the problems with the names of the affected members and partitions, or reports that there are
    /// none.
    fn render_problems(&self) -> String {
        let mut lines = advice::describe_problems(&self.problems);
        for (name, _) in self.queues.iter().filter(|(_, queue)| queue.dead_letters > 0) {
            let text = format!("the queue {name} has dead letters");
            if !lines.contains(&text) {
                let _infallible = writeln!(lines, "warning: {text}\n    `hoard queues`");
            }
        }
        match self.cluster.summary.all_served {
            Some(true) if !lines.is_empty() => lines += "All requests are served.\n",
            Some(false) if lines.is_empty() => {
                lines += "no problem is known, but a leader has not answered in time\n"
            }
            Some(_) | None => {}
        }
        match (lines.is_empty(), &self.cluster.zone_risk) {
            (true, None) if self.cluster.last_loss.is_some() => {
                "apart from this loss, all is well\n".to_owned()
            }
            (true, None) => "all is well\n".to_owned(),
            (true, Some(_)) => "apart from this risk, all is well\n".to_owned(),
            (false, _) => lines,
        }
    }
}

fn member_row(member: &Member) -> Vec<String> {
    let state = match (member.alive, &member.state) {
        (true, MemberState::Active) if member.slow_seconds.is_some() => "slow",
        (true, state) => state.name(),
        (false, _) => "not seen",
    };
    let zone = if member.zone.is_empty() { "-" } else { &member.zone };
    vec![
        member.name.clone(),
        state.to_owned(),
        zone.to_owned(),
        member.listen.clone(),
        member.leads.to_string(),
        member.replicas.to_string(),
        member.node.clone(),
        member.version.clone(),
        format_number(member.led_slots.map(format_share)),
        format_number(member.stored_slots.map(format_share)),
        format_number(member.weight),
    ]
}

/// Returns true if the members are known: every Raft group has at least one voter.
fn is_known(partition: &Partition) -> bool {
    !partition.voters.is_empty()
}

fn partition_row(partition: &Partition) -> Vec<String> {
    let [first, last] = partition.slots;
    vec![
        format!("p{}", partition.id),
        partition.database.map_or_else(|| format!("{first}-{last}"), |it| format!("database {it}")),
        partition.leader.clone().unwrap_or_else(|| "none".to_owned()),
        if is_known(partition) { format_names(&partition.voters) } else { "?".to_owned() },
        format_names(&partition.learners),
        format_number(partition.keys),
        format_number(partition.term),
        format_number(partition.tolerated_failures),
        notes(partition),
    ]
}

fn notes(partition: &Partition) -> String {
    let mut notes = Vec::new();
    if !is_known(partition) {
        return String::new();
    }
    if partition.under_replicated {
        notes.push("under-replicated".to_owned());
    }
    if is_moving(partition) {
        notes.push(format!("moves to {}", format_names(&partition.planned)));
    }
    if partition.generation > 1 {
        notes.push(format!("generation {}", partition.generation));
    }
    notes.join(", ")
}

/// Returns true if the planned placement differs from the current one.
fn is_moving(partition: &Partition) -> bool {
    sorted_names(&partition.planned) != sorted_names(&partition.voters)
}

fn format_names(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { sorted_names(names).join(" ") }
}

fn sorted_names(names: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.sort_by(|a, b| compare_names(a, b));
    names
}

/// Formats a number that not all nodes report.
fn format_number(number: Option<impl ToString>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests;
