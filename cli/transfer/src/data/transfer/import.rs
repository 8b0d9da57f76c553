//! `hoard import`: parses both ends, and copies a server into a cluster. [`mod@file`] copies files.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::endpoint::Endpoint;
use super::file;
use super::follow::{self, Triggers};
use super::key_scan::MARKER_KEY;
use super::key_writer::{KeyWriter, Route};
use super::location::{Location, names_socket};
use super::refusals;
use super::report::{Omission, Report, quoted, warn};
use super::routes::{HIGH_DATABASE_HINT, plan_routes};
use super::scope::Scope;
use super::sink::Sink;
use super::source::{Inventory, OTHER_PORT, Source, StaleReplica, TaggedKeys};
use super::target::{CopyPlan, DATABASES_COUNT, Target, parse_targets};
use super::verify::{self, Comparison};
use crate::options::ImportOptions;
use crate::usage_error;

/// A larger difference between the clocks of source and target is reported.
pub(super) const CLOCK_SKEW_MS_MAX: u64 = 2000;
const CUTOVER_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(3600);

/// `hoard import`.
pub fn run(args: &ImportOptions) -> anyhow::Result<ExitCode> {
    match parse_urls(args) {
        Ok((Some(from), to)) => import_server(from, to, args),
        Ok((None, to)) => file::import(Path::new(&args.from), to, args).map(|()| ExitCode::SUCCESS),
        Err(error) => Ok(usage_error(&error)),
    }
}

fn import_server(
    from: Location,
    to: Vec<Location>,
    args: &ImportOptions,
) -> anyhow::Result<ExitCode> {
    let triggers = args.follow.then(|| Triggers::install(args.cutover)).transpose()?;
    let tagged_keys =
        if args.drop_tags { TaggedKeys::CopyWithoutTags } else { TaggedKeys::LeaveOut };
    let (from_database, to_database) = (from.url.database, to[0].url.database);
    let from = Endpoint::source(from, args).context("--from")?;
    let to = Endpoint::targets(to, &args.tls).context("--to")?;
    let stale = if args.allow_stale_replica { StaleReplica::Accept } else { StaleReplica::Refuse };
    let mut source = Source::open(from, tagged_keys, stale).context("--from")?;
    if args.follow {
        follow::check_primary(&source).context("--from")?;
    }
    source.check_first_link().context("--from")?;
    let writes = !args.verify || args.follow || args.replace;
    let target = writes.then(|| Target::open_for(&to, &mut source)).transpose()?;
    let inventory = source.inventory().context("--from")?;
    let routes = plan_routes(&inventory.keys_counts, from_database, to_database)?;
    let scope = Scope::new(&routes, from_database, to_database);
    if let Some(mut target) = target {
        warn_of_clock_skew(&source, &mut target.sink)?;
        if triggers.is_none() && !args.replace {
            target.check_empty(&inventory.libraries, to_database.or(from_database))?;
        }
        let write = |source: &mut Source, writer: &mut KeyWriter| {
            write_all(source, &inventory, &routes, writer)
        };
        let checked = check_commands(target, &mut source, &routes, scope, args, write);
        let mut target = checked.context("nothing was imported")?;
        if let Some(triggers) = triggers {
            return follow::run(source, &inventory, target, scope, &triggers, args);
        }
        if args.replace {
            // This completes an unfinished live import, so the target may go live.
            target.sink.select(scope.only.map_or(0, |route| route.to))?;
            target.sink.delete(&[MARKER_KEY.into()])?;
        }
        source.warn_of_hidden_data(tagged_keys);
        copy_once(&mut source, target, &inventory, &routes, args)?;
    }
    if !args.verify {
        return Ok(ExitCode::SUCCESS);
    }
    // One node: the check that several are one cluster writes a key.
    let first = Target::open_nodes(&to[..1]);
    let mut target =
        to[1..].chunks(1).fold(first, |it, node| it.or_else(|_| Target::open_nodes(node)))?;
    verify::run(&mut source, &mut target.sink, scope, Comparison::new(args.skip_unsupported))
}

/// Fails if source or target refuse a command that the import needs.
fn check_commands(
    mut target: Target,
    source: &mut Source,
    routes: &[Route],
    scope: Scope,
    args: &ImportOptions,
    write: impl Fn(&mut Source, &mut KeyWriter) -> anyhow::Result<()>,
) -> anyhow::Result<Target> {
    if args.follow {
        // The source may get keys of any type. `SELECT` depends on the scope.
        target.sink.refusals.require(&[&refusals::WRITES[1..], refusals::FOLLOW].concat())?;
    }
    if args.verify {
        target.sink.refusals.require(refusals::COMPARISON)?;
        scope.used_in_target(&mut target.sink)?;
    }
    if source.refuses_reads(routes).context("--from")? {
        target = target.rehearse(|writer| write(source, writer))?;
    }
    target.check_commands(|writer| write(source, writer))
}

fn copy_once(
    source: &mut Source,
    target: Target,
    inventory: &Inventory,
    routes: &[Route],
    args: &ImportOptions,
) -> anyhow::Result<()> {
    let counts = routes.iter().filter_map(|route| inventory.keys_counts.get(&route.from));
    let plan = CopyPlan {
        operation: "import",
        keys_count: counts.sum(),
        skip_unsupported: args.skip_unsupported,
    };
    target.copy(plan, |writer| write_all(source, inventory, routes, writer))
}

fn write_all(
    source: &mut Source,
    inventory: &Inventory,
    routes: &[Route],
    KeyWriter { sink, report, .. }: &mut KeyWriter,
) -> anyhow::Result<()> {
    list_queues(inventory, report);
    if let Some(reason) = &inventory.other_port {
        report.leave_out(OTHER_PORT, Omission::Unsupported, reason);
    }
    copy_functions(inventory, sink, report)?;
    copy_keys(routes, source, sink, report)
}

/// Returns the source unless it is a file, and at least one node of the target.
fn parse_urls(args: &ImportOptions) -> anyhow::Result<(Option<Location>, Vec<Location>)> {
    ensure!(args.unexpected.is_empty(), "unexpected argument: each URL needs --from or --to");
    let to = parse_targets(&args.to)?;
    ensure!(
        CUTOVER_TIMEOUTS.contains(&args.cutover_timeout.0),
        "--cutover-timeout must be between 1ms and 1h"
    );
    if file::names_file(&args.from) && !names_socket(&args.from) {
        ensure!(
            !args.follow && !args.verify,
            "--follow and --verify need a running server in --from, not a file"
        );
        return Ok((None, to));
    }
    let mut from: Location = args.from.parse().context("invalid --from")?;
    let database = from.url.database.or(args.from_database);
    ensure!(
        args.from_database.or(database) == database,
        "--from and --from-database name different databases"
    );
    from.url.database = database;
    Ok((Some(from), to))
}

fn warn_of_clock_skew(source: &Source, sink: &mut Sink) -> anyhow::Result<()> {
    let before_ms = sink.time_ms()?;
    let Some(source_ms) = source.time_ms()? else { return Ok(()) };
    let after_ms = sink.time_ms()?;
    let skew_ms = before_ms.saturating_sub(source_ms).max(source_ms.saturating_sub(after_ms));
    if skew_ms > CLOCK_SKEW_MS_MAX {
        let effect = if source_ms < before_ms { "earlier" } else { "later" };
        warn(&format!(
            "the clocks differ: keys expire {} s {effect} in the target",
            skew_ms / 1000
        ));
    }
    Ok(())
}

fn copy_functions(
    inventory: &Inventory,
    sink: &mut Sink,
    report: &mut Report,
) -> anyhow::Result<()> {
    if let Some(error) = &inventory.libraries_error {
        report.leave_out(
            "all functions",
            Omission::Rejected,
            &format!("the source replied: {error}"),
        );
    }
    let mut names = BTreeSet::new();
    for library in &inventory.libraries {
        let outcome = if names.insert(&library.name) {
            sink.load(library)?
        } else {
            Err("another shard has other code with this name, which was copied".to_owned())
        };
        match outcome {
            Ok(()) => report.count_library(),
            Err(reason) => {
                let what = format!("function library {}", quoted(&library.name));
                report.leave_out(&what, Omission::Rejected, &reason);
            }
        }
    }
    Ok(())
}

fn copy_keys(
    routes: &[Route],
    source: &mut Source,
    sink: &mut Sink,
    report: &mut Report,
) -> anyhow::Result<()> {
    for &Route { from, to } in routes {
        if to < DATABASES_COUNT {
            sink.select(to)?;
            source.copy(from, sink, report)?;
        } else {
            report.leave_out(
                &format!("database {from}"),
                Omission::Unsupported,
                HIGH_DATABASE_HINT,
            );
        }
    }
    Ok(())
}

/// A copy of pending writes would be written a second time.
fn list_queues(inventory: &Inventory, report: &mut Report) {
    for queue in &inventory.queues {
        let reason =
            "pending writes and dead letters stay in the source; let its workers write them";
        report.leave_out(&format!("queue {}", quoted(queue)), Omission::Unsupported, reason);
    }
}
