//! `hoard partitions` and `hoard rebalance`: the number of partitions, and the progress of the controller's work.

mod preview;

use std::process::ExitCode;

use anyhow::Context as _;
use scatterhoard_api::{ClusterStatus, Level, Partitioning, Preview, Reshape, StepKind};
use scatterhoard_node::PartitionCount;

use crate::admin::follow::{Progress, follow};
use crate::admin::{self, moves};
use crate::args::{PartitionsArgs, RebalanceArgs};
use crate::output::{progress, terminal};
use crate::print_text;
use crate::remote::http_client::HttpClient;

/// `hoard partitions`.
pub(crate) fn partitions(args: &PartitionsArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let Some(count) = args.count else {
        let status = progress::load_status(client)?.1;
        let partitioning = status.partitioning.context(admin::MISSING_FIELD)?;
        print_text(&(describe(&partitioning) + &ids_warning(&partitioning).unwrap_or_default()));
        return Ok(ExitCode::SUCCESS);
    };
    let response = admin::post(client, &format!("/api/partitions?count={count}"))?;
    match response.status {
        200..300 => print_text(&response.text),
        _ => return admin::response_error(client, &response),
    }
    if args.no_wait {
        print_text("`hoard rebalance` shows the progress\n");
        return Ok(ExitCode::SUCCESS);
    }
    follow(args.wait, || query(client, Goal::Partitions(count)))
}

/// `hoard rebalance`.
pub(crate) fn rebalance(args: &RebalanceArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let planned = load_preview(client, args.partitions)?;
    if args.dry_run {
        print_text(&preview::render(&planned));
        if let Some(reason) = missing_member(&progress::load_status(client)?.1) {
            print_text(&format!("more steps may follow: {reason}\n"));
        }
        return Ok(ExitCode::SUCCESS);
    }
    print_text("Balancing is automatic. This command only follows it; Ctrl-C does not stop it.\n");
    if !planned.steps.is_empty() {
        print_text(&preview::totals(&planned));
    }
    follow(args.wait, || query(client, Goal::Balance))
}

/// The setting, the current number and the reshapes in progress, as lines.
pub(crate) fn describe(partitioning: &Partitioning) -> String {
    let Partitioning { setting, count, virtual_nodes, reshapes, .. } = partitioning;
    let lines = reshapes.iter().map(|Reshape { parents, children }| {
        let parents = Vec::from_iter(parents.iter().map(|id| format!("p{id}"))).join(" ");
        let children = children.iter().map(|[first, last]| format!("{first}-{last}"));
        format!("reshaping {parents} into the slots {}\n", Vec::from_iter(children).join(" "))
    });
    let head =
        format!("partitions: {count} (setting: {setting}), virtual nodes: {virtual_nodes}\n");
    std::iter::once(head).chain(lines).collect()
}

/// A line that warns of few remaining ids.
fn ids_warning(partitioning: &Partitioning) -> Option<String> {
    partitioning.ids_warning().map(|text| text + "\n")
}

fn load_preview(client: &HttpClient, assumed: Option<PartitionCount>) -> anyhow::Result<Preview> {
    let query = assumed.map(|count| format!("?partitions={count}")).unwrap_or_default();
    let response = admin::get_computed(client, &format!("/api/rebalance{query}"))?;
    match response.status {
        200 => admin::decode(&response.text, terminal::make_plain),
        _ => admin::response_error(client, &response),
    }
}

/// The state that a command waits for.
#[derive(Clone, Copy)]
enum Goal {
    /// The partitions are as this setting intends. Replicas may still move.
    Partitions(PartitionCount),
    /// The controller has nothing left to do.
    Balance,
}

fn query(client: &HttpClient, goal: Goal) -> anyhow::Result<Progress> {
    let status = progress::load_status(client)?.1;
    let partitioning = status.partitioning.as_ref().context(admin::MISSING_FIELD)?;
    let pending =
        |work: &str| Progress::Pending(format!("{work} (partitions: {})", partitioning.count));
    if let Goal::Partitions(count) = goal {
        if partitioning.setting != count.to_string() {
            let setting = &partitioning.setting;
            return Ok(Progress::Abandoned(format!(
                "the setting was changed to {setting} meanwhile"
            )));
        }
        if partitioning.reshapes.is_empty() && has_equal_partitions(&status, count) {
            return Ok(Progress::Reached(describe(partitioning)));
        }
    }
    if let Some(line) = moves::progress(&status.partitions) {
        return Ok(pending(&line));
    }
    let planned = load_preview(client, None)?;
    let is_awaited = |kind| matches!(goal, Goal::Balance) || kind == StepKind::Reshape;
    if !planned.complete || planned.steps.iter().any(|step| is_awaited(step.kind)) {
        return Ok(pending(&format!("still to do: {}", preview::counts(&planned))));
    }
    if let Some(reason) = missing_member(&status) {
        return Ok(pending(&reason));
    }
    Ok(match goal {
        Goal::Partitions(PartitionCount::Fixed(_)) => match ids_warning(partitioning) {
            Some(warning) => Progress::Abandoned(warning.trim_end().to_owned()),
            // For example, a member has no room for a replica.
            None => pending(&status.summary.text),
        },
        // The last reshape ended between the two queries.
        _ if planned.partitions.before as usize != partitioning.count => pending("almost done"),
        Goal::Partitions(PartitionCount::Auto) => Progress::Reached(describe(partitioning)),
        Goal::Balance if !status.ready => pending(&status.summary.text),
        Goal::Balance if status.summary.level == Level::Ok => {
            Progress::Reached("nothing is left to do\n".to_owned())
        }
        Goal::Balance => {
            Progress::Reached(format!("nothing is left to do\n{}\n", status.summary.text))
        }
    })
}

/// Names a member that does not respond. The controller waits for its return or its removal.
fn missing_member(status: &ClusterStatus) -> Option<String> {
    let member = status.members.iter().find(|member| !member.alive)?;
    Some(format!("{} does not respond", member.name))
}

/// Returns true if the setting is a number, and the sharded database has that many partitions of equal size.
fn has_equal_partitions(status: &ClusterStatus, count: PartitionCount) -> bool {
    let PartitionCount::Fixed(count) = count else { return false };
    let sharded = status.partitions.iter().filter(|it| it.database.is_none());
    let intended_starts = (0..u32::from(count)).map(|at| at * 16_384 / u32::from(count));
    sharded.map(|it| u32::from(it.slots[0])).eq(intended_starts)
}
