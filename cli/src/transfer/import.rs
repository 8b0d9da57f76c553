//! `hoard import`: checks both ends, copies a server into a cluster, and decides the exit code.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use scatterhoard_resp::Value;
use scatterhoard_slots::Database;
use scatterhoard_url::Url;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::report::{Omission, Report, counted, quoted, warn};
use super::server_info::ServerInfo;
use super::sink::Sink;
use super::source::{Inventory, Source, TaggedKeys};
use crate::args::ImportArgs;
use crate::{EXIT_USAGE, print_text};

const DATABASES_COUNT: u32 = Database::COUNT as u32;
/// A larger difference between the clocks of source and target is reported.
const CLOCK_SKEW_MS_MAX: u64 = 2000;

/// A database of the source, and the database of the target that gets its keys.
struct Route {
    from: u32,
    to: u32,
}

pub(crate) fn run(args: &ImportArgs) -> anyhow::Result<ExitCode> {
    let (from, to) = match parse_urls(args) {
        Ok(urls) => urls,
        Err(error) => {
            eprintln!("hoard: {error:#} (try --help)");
            return Ok(EXIT_USAGE.into());
        }
    };
    let tagged_keys =
        if args.drop_tags { TaggedKeys::CopyWithoutTags } else { TaggedKeys::LeaveOut };
    let (from_database, to_database) = (from.database, to[0].database);
    let from = Endpoint::source(from, args).context("--from")?;
    let to = Endpoint::targets(to, args).context("--to")?;
    let mut source = Source::open(from, tagged_keys).context("--from")?;
    let mut sink = open_sink(&to, &mut source)?;
    let inventory = source.inventory().context("--from")?;
    let routes = plan_routes(&inventory, from_database, to_database)?;
    if !args.replace {
        check_empty(&mut sink, &inventory, to_database.or(from_database))?;
    }
    source.warn_of_hidden_data(tagged_keys);
    warn_of_other_databases(&inventory, &routes);
    warn_of_clock_skew(&source, &mut sink)?;

    let counts = routes.iter().filter_map(|route| inventory.keys_counts.get(&route.from));
    let mut report = Report::new(counts.sum());
    let copied = copy_functions(&inventory, &mut sink, &mut report)
        .and_then(|()| copy_keys(&routes, &mut source, &mut sink, &mut report));
    list_queues(&inventory, &mut report);
    report.finish();
    copied.map_err(|error| {
        anyhow!("{error:#}; the import is incomplete, repeat it with --replace")
    })?;
    if sink.resent_count > 0 {
        let keys = counted(sink.resent_count, "key was", "keys were");
        print_text(&format!("{keys} sent again after an interruption of the target\n"));
    }
    sink.verify()?;
    check_omissions(&report, args).map(|()| ExitCode::SUCCESS)
}

/// Returns the source, and at least one node of the target.
fn parse_urls(args: &ImportArgs) -> anyhow::Result<(Url, Vec<Url>)> {
    ensure!(args.unexpected.is_empty(), "unexpected argument: each URL needs --from or --to");
    let from = args.from.parse().context("invalid --from")?;
    let to = args.to.iter().map(|text| text.parse()).collect::<Result<Vec<Url>, _>>();
    let to = to.context("invalid --to")?;
    let database = to[0].database;
    ensure!(to.iter().all(|url| url.database == database), "every --to needs the same database");
    ensure!(database < Some(DATABASES_COUNT), "invalid --to: the databases are 0 to 15");
    Ok((from, to))
}

/// Checks that all nodes are any-key ports of one cluster, which is not the source. A collection that is copied onto itself
/// would be deleted before it is read.
fn open_sink(nodes: &[Endpoint], source: &mut Source) -> anyhow::Result<Sink> {
    let connections = nodes.iter().map(|node| connect_to_target(node, source).context("--to"));
    let mut others = connections.collect::<anyhow::Result<Vec<_>>>()?;
    let mut sink = Sink::new(nodes.to_vec(), others.remove(0)).context("--to")?;
    // A proxy does not tell what is behind it.
    let may_be_target = source.info.is_scatterhoard() || source.info.run_id().is_none();
    if others.is_empty() && !may_be_target {
        return Ok(sink);
    }
    sink.with_marker(|key| {
        ensure!(!source.has_key(key)?, "--from and --to are nodes of the same cluster");
        for (connection, node) in others.iter_mut().zip(&nodes[1..]) {
            let has_key = connection.query_one(&[b"EXISTS", key])? == Value::Integer(1);
            ensure!(has_key, "--to: {node} and {} are not in the same cluster", nodes[0]);
        }
        Ok(())
    })?;
    Ok(sink)
}

fn connect_to_target(node: &Endpoint, source: &Source) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(node)?;
    let info = ServerInfo::read(&mut connection)?;
    if info.run_id().is_some() && info.run_id() == source.info.run_id() {
        bail!("{node} is the same server as --from");
    }
    ensure!(
        info.is_scatterhoard(),
        "{node} is not a node of Scatterhoard; are --from and --to swapped?"
    );
    ensure!(
        !info.is_cluster(),
        "{node} is a cluster port; use the any-key port of the node, by default 1000 higher"
    );
    Ok(connection)
}

fn plan_routes(
    inventory: &Inventory,
    from: Option<u32>,
    to: Option<u32>,
) -> anyhow::Result<Vec<Route>> {
    let mut databases: Vec<u32> = match from {
        Some(database) => vec![database],
        None => inventory.keys_counts.keys().copied().collect(),
    };
    if databases.is_empty() {
        // The counts of a cluster are not from one instant, and may miss keys that move.
        databases.push(0);
    }
    if to.is_some() && databases.len() > 1 {
        let names: Vec<_> = databases.iter().map(u32::to_string).collect();
        bail!(
            "--to names one database, but the source has keys in the databases {}; \
             name one in --from, or none in --to",
            names.join(", ")
        );
    }
    Ok(databases.into_iter().map(|from| Route { from, to: to.unwrap_or(from) }).collect())
}

/// Checks all databases, unless a URL names one: a target with any data is probably the wrong one.
fn check_empty(sink: &mut Sink, inventory: &Inventory, named: Option<u32>) -> anyhow::Result<()> {
    for database in (0..DATABASES_COUNT).filter(|&it| named.is_none_or(|named| it == named)) {
        let count = sink.keys_count(database)?;
        ensure!(
            count == 0,
            "the target has {} in database {database}; with --replace, keys with the same names \
             are overwritten",
            counted(count, "key", "keys")
        );
    }
    for present in sink.libraries()? {
        let differs =
            inventory.libraries.iter().any(|it| it.name == present.name && *it != present);
        let name = quoted(&present.name);
        ensure!(
            !differs,
            "the target has another function library {name}; --replace overwrites it"
        );
    }
    Ok(())
}

/// Many URLs end with `/0` out of habit.
fn warn_of_other_databases(inventory: &Inventory, routes: &[Route]) {
    for (database, &count) in &inventory.keys_counts {
        if routes.iter().all(|route| route.from != *database) {
            let keys = counted(count, "key", "keys");
            warn(&format!(
                "database {database} with {keys} is not copied: --from names another one"
            ));
        }
    }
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
            let reason = format!(
                "the target has the databases 0 to 15; end --from with /{from}, and --to with one of them"
            );
            report.leave_out(&format!("database {from}"), Omission::Unsupported, &reason);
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

fn check_omissions(report: &Report, args: &ImportArgs) -> anyhow::Result<()> {
    let count = report.unsupported_count + report.rejected_count;
    let items = counted(count, "item was", "items were");
    ensure!(report.rejected_count == 0, "{items} left out");
    if count > 0 {
        ensure!(
            args.skip_unsupported,
            "{items} left out as unsupported; --skip-unsupported accepts that"
        );
        print_text(&format!("{items} left out as unsupported\n"));
    }
    Ok(())
}
