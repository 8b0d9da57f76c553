//! `hoard replicas`: shows or changes the number of replicas, and the minimum that writes need.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use scatterhoard_api::{ClusterStatus, MemberState, Replication};

use crate::admin::follow::{self, Progress};
use crate::admin::{self, moves};
use crate::args::ReplicasArgs;
use crate::output::progress;
use crate::print_text;

pub(crate) fn run(args: &ReplicasArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let [count, min] = [args.count, args.min].map(|it| it.map(|it| it.into_number::<u8>()));
    if count.or(min).is_none() {
        let replication = progress::load_status(client)?.1.replication;
        print_text(&describe(&replication.context(admin::MISSING_FIELD)?));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some((min, count)) = min.zip(count).filter(|(min, count)| min > count) {
        bail!("--min {min} is more than the {count} replicas");
    }
    let parameters = [
        count.map(|count| format!("count={count}")),
        min.map(|min| format!("min={min}")),
        args.yes.then(|| "confirm=true".to_owned()),
    ];
    let path =
        format!("/api/replicas?{}", Vec::from_iter(parameters.into_iter().flatten()).join("&"));
    let response = admin::post_computed(client, &path)?;
    match response.status {
        200..300 => print_text(&response.text),
        _ => return admin::response_error(client, &response),
    }
    if args.no_wait {
        print_text("`hoard replicas` shows the progress\n");
        return Ok(ExitCode::SUCCESS);
    }
    follow::follow(args.wait, || {
        let status = progress::load_status(client)?.1;
        let replication = status.replication.as_ref().context(admin::MISSING_FIELD)?;
        Ok(assess(&status, replication, count.unwrap_or(replication.replicas), min))
    })
}

/// The numbers and the progress of their change, as a line.
pub(crate) fn describe(replication: &Replication) -> String {
    let Replication { replicas, min_replicas, enforced_min_replicas, incomplete_partitions } =
        replication;
    let mut line = format!("replicas: {replicas}, minimum for writes: {enforced_min_replicas}");
    if min_replicas != enforced_min_replicas {
        line += &format!(" ({min_replicas} when all partitions have that many)");
    }
    let incomplete = incomplete_partitions.filter(|&count| count > 0);
    line.extend(incomplete.map(|count| format!(", incomplete partitions: {count}")));
    line + "\n"
}

/// Compares the cluster with the requested numbers.
fn assess(
    status: &ClusterStatus,
    replication: &Replication,
    count: u8,
    min: Option<u8>,
) -> Progress {
    let &Replication { replicas, min_replicas, enforced_min_replicas, .. } = replication;
    if replicas != count || min.is_some_and(|min| min != min_replicas) {
        return Progress::Abandoned(format!(
            "the number was changed to {replicas} meanwhile, with a minimum of {min_replicas}"
        ));
    }
    let all = status.partitions.len();
    let complete = all.saturating_sub(replication.incomplete_partitions.unwrap_or(all));
    let members = status.members.iter().filter(|it| it.state == MemberState::Active).count();
    if complete < all {
        let work =
            moves::progress(&status.partitions).unwrap_or_else(|| status.summary.text.clone());
        Progress::Pending(format!("{complete} of {all} partitions are complete; {work}"))
    } else if min_replicas == enforced_min_replicas {
        let lack = (members < replicas.into())
            .then(|| format!("each partition has {members} of them until more nodes join\n"));
        Progress::Reached(describe(replication) + &lack.unwrap_or_default())
    } else if members < min_replicas.into() {
        Progress::Abandoned(format!(
            "the minimum stays {enforced_min_replicas} until the cluster has {min_replicas} members; it has {members}"
        ))
    } else {
        Progress::Pending(format!("the minimum is still {enforced_min_replicas}"))
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_api::Status;

    use super::*;

    #[test]
    fn a_change_is_complete_when_all_partitions_and_the_minimum_are() {
        let recorded = include_str!("../../../protocol/api/tests/5078941/status.json");
        let mut status = serde_json::from_str::<Status>(recorded).unwrap().details.unwrap();
        status.members.truncate(1);
        status.members[0].state = MemberState::Active;
        status.members.push(status.members[0].clone());
        for (replicas, min_replicas, enforced_min_replicas, incomplete, expected) in [
            (3, 2, 1, 1, "pending: 1 of 2 partitions are complete"),
            (3, 2, 1, 0, "pending: the minimum is still 1"),
            (3, 2, 2, 0, "reached: replicas: 3, minimum for writes: 2\neach partition has 2 of"),
            (3, 3, 1, 0, "abandoned: the minimum stays 1 until the cluster has 3 members"),
            (5, 2, 2, 0, "abandoned: the number was changed to 5"),
        ] {
            let incomplete_partitions = Some(incomplete);
            let replication = Replication {
                replicas,
                min_replicas,
                enforced_min_replicas,
                incomplete_partitions,
            };
            let text = match assess(&status, &replication, 3, None) {
                Progress::Reached(text) => format!("reached: {text}"),
                Progress::Pending(text) => format!("pending: {text}"),
                Progress::Abandoned(text) => format!("abandoned: {text}"),
            };
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
