//! The cluster that receives a transfer: the checks before the first key, and those after the last one.

use anyhow::{Context as _, anyhow, bail, ensure};
use indicatif::ProgressBar;
use scatterhoard_api::DatabaseSettings;
use scatterhoard_resp::Value;
use scatterhoard_slots::Database;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::key_scan::MARKER_KEY;
use super::key_writer::KeyWriter;
use super::location::Location;
use super::record::Library;
use super::refusals::{self, Refusals};
use super::report::{Report, counted, quoted};
use super::server_info::{self, ServerInfo};
use super::sink::Sink;
use super::source::Source;
use crate::options::TlsOptions;
use crate::print_text;

pub(super) const DATABASES_COUNT: u32 = Database::COUNT as u32;

pub(crate) struct Target {
    pub(super) sink: Sink,
}

#[derive(Clone, Copy)]
pub(crate) struct CopyPlan {
    /// The name of the transfer in messages.
    pub(crate) operation: &'static str,
    /// The length of the progress bar.
    pub(crate) keys_count: u64,
    pub(crate) skip_unsupported: bool,
}

/// Parses the values of `--to`. Returns at least one.
pub(crate) fn parse_targets(texts: &[String]) -> anyhow::Result<Vec<Location>> {
    let to = texts.iter().map(|text| text.parse()).collect::<Result<Vec<Location>, _>>();
    let to = to.context("invalid --to")?;
    let database = to.first().context("--to is missing")?.url.database;
    ensure!(to.iter().all(|it| it.url.database == database), "every --to needs the same database");
    ensure!(database < Some(DATABASES_COUNT), "invalid --to: the databases are 0 to 15");
    Ok(to)
}

impl Target {
    /// Connects, for keys from files.
    pub(crate) fn open(urls: Vec<Location>, tls: &TlsOptions) -> anyhow::Result<Self> {
        Ok(Self { sink: open_sink(&Endpoint::targets(urls, tls).context("--to")?, None)? })
    }

    /// As [`Self::open`], with the settings of TLS loaded.
    pub(crate) fn open_nodes(nodes: &[Endpoint]) -> anyhow::Result<Self> {
        Ok(Self { sink: open_sink(nodes, None)? })
    }

    /// As [`Self::open_nodes`], for nodes that are known to be of one cluster. It writes nothing.
    pub(crate) fn open_members(nodes: &[Endpoint]) -> anyhow::Result<Self> {
        Ok(Self { sink: connect_to_all(nodes, None)?.0 })
    }

    /// Connects to the sharded database, which the any-key port may not reach. Keys should come in the order of their slots.
    pub(crate) fn open_cluster_ports(nodes: &[Endpoint]) -> anyhow::Result<Self> {
        let mut sink = Sink::new(nodes.to_vec(), Connection::open(&nodes[0])?)?;
        let info = sink.read(ServerInfo::read)?;
        sink.refusals.add_node(&nodes[0], &info)?;
        sink.follows_redirects = true;
        Ok(Self { sink })
    }

    /// Connects, for keys from a server.
    pub(super) fn open_for(nodes: &[Endpoint], source: &mut Source) -> anyhow::Result<Self> {
        Ok(Self { sink: open_sink(nodes, Some(source))? })
    }

    /// Sends a command that can be repeated, until its outcome is known.
    pub(crate) fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        self.sink.call(words)
    }

    pub(crate) fn select(&mut self, database: u32) -> anyhow::Result<()> {
        self.sink.select(database)
    }

    /// Its `--max-value`.
    pub(crate) fn value_bytes_max(&self) -> usize {
        self.sink.value_bytes_max
    }

    pub(crate) fn has_unsharded_database_0(&mut self) -> anyhow::Result<bool> {
        Ok(self.sink.read(|it| server_info::setting(it, "any-key-database-0"))? == "unsharded")
    }

    pub(crate) fn database_settings(&mut self) -> anyhow::Result<DatabaseSettings> {
        self.sink.read(server_info::database_settings)
    }

    /// Checks all databases, unless a URL names one: a target with any data is probably the wrong one.
    pub(crate) fn check_empty(
        &mut self,
        libraries: &[Library],
        named: Option<u32>,
    ) -> anyhow::Result<()> {
        let named = named.or(self.sink.refusals.contains(refusals::SELECT).then_some(0));
        for database in (0..DATABASES_COUNT).filter(|&it| named.is_none_or(|named| it == named)) {
            let count = self.sink.keys_count(database)?;
            if count == 0 {
                continue;
            }
            let origin = match self.sink.call(&[b"EXISTS", MARKER_KEY.as_bytes()]) {
                Ok(Value::Integer(1)) => {
                    format!(", including {MARKER_KEY}, the marker of an unfinished --follow")
                }
                _ => String::new(),
            };
            bail!(
                "the target has {} in database {database}{origin}; with --replace, keys with the same \
                 names are overwritten",
                counted(count, "key", "keys")
            );
        }
        if libraries.is_empty() {
            return Ok(());
        }
        for present in self.sink.libraries()? {
            let differs = libraries.iter().any(|it| it.name == present.name && *it != present);
            let name = quoted(&present.name);
            ensure!(
                !differs,
                "the target has another function library {name}; --replace overwrites it"
            );
        }
        Ok(())
    }

    /// Fails if [`Self::copy`] with this function would need a command that the target refuses. It changes nothing.
    pub(crate) fn check_commands(
        self,
        write: impl FnOnce(&mut KeyWriter) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        self.sink.refusals.require(refusals::COUNT)?;
        if self.sink.refusals.has_writes() { self.rehearse(write) } else { Ok(self) }
    }

    /// Runs `write` without sending anything. Fails if a source or the target refuses a command that it needs.
    pub(super) fn rehearse(
        mut self,
        write: impl FnOnce(&mut KeyWriter) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        self.sink.begin_rehearsal();
        let mut writer = KeyWriter::new(self.sink, Report::silent(ProgressBar::hidden()))?;
        write(&mut writer).and_then(|()| writer.flush())?;
        let KeyWriter { mut sink, report, .. } = writer;
        sink.end_rehearsal()?;
        report.first_refusal.map_or(Ok(Self { sink }), |refusal| bail!("cannot read {refusal}"))
    }

    /// Runs `write` with a progress bar, and prints the counts. Fails unless the target then has all data.
    pub(crate) fn copy(
        self,
        plan: CopyPlan,
        write: impl FnOnce(&mut KeyWriter) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut writer = KeyWriter::new(self.sink, Report::new(plan.keys_count))?;
        let copied = write(&mut writer).and_then(|()| writer.flush());
        let KeyWriter { mut sink, report, .. } = writer;
        report.finish();
        copied.map_err(|error| {
            anyhow!("{error:#}; the {} is incomplete, repeat it with --replace", plan.operation)
        })?;
        // A cluster port counts only the keys of its node.
        if sink.follows_redirects {
            return check_omissions(&report, plan);
        }
        if sink.resent_count > 0 {
            let keys = counted(sink.resent_count, "key was", "keys were");
            print_text(&format!("{keys} sent again after an interruption of the target\n"));
        }
        sink.verify()?;
        check_omissions(&report, plan)
    }
}

/// Checks that all nodes are any-key ports of one cluster, which is not the source. A collection that is copied onto itself
/// would be deleted before it is read.
fn open_sink(nodes: &[Endpoint], source: Option<&mut Source>) -> anyhow::Result<Sink> {
    let (mut sink, mut others) = connect_to_all(nodes, source.as_deref())?;
    // A proxy does not tell what is behind it.
    let possible_target =
        source.filter(|it| it.info.is_scatterhoard() || it.info.run_id().is_none());
    if others.is_empty() && possible_target.is_none() {
        return Ok(sink);
    }
    sink.with_marker(|key| {
        if let Some(source) = possible_target {
            ensure!(!source.has_key(key)?, "--from and --to are nodes of the same cluster");
        }
        for (connection, node) in others.iter_mut().zip(&nodes[1..]) {
            let has_key = connection.query_one(&[b"EXISTS", key])? == Value::Integer(1);
            ensure!(has_key, "--to: {node} and {} are not in the same cluster", nodes[0]);
        }
        Ok(())
    })?;
    Ok(sink)
}

/// The sink uses the first node. The connections lead to the others.
fn connect_to_all(
    nodes: &[Endpoint],
    source: Option<&Source>,
) -> anyhow::Result<(Sink, Vec<Connection>)> {
    let mut refusals = Refusals::default();
    let connections =
        nodes.iter().map(|node| connect_to_target(node, source, &mut refusals).context("--to"));
    let mut others = connections.collect::<anyhow::Result<Vec<_>>>()?;
    let mut sink = Sink::new(nodes.to_vec(), others.remove(0)).context("--to")?;
    sink.refusals = refusals;
    Ok((sink, others))
}

fn connect_to_target(
    node: &Endpoint,
    source: Option<&Source>,
    refusals: &mut Refusals,
) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(node)?;
    let info = ServerInfo::read(&mut connection)?;
    if info.run_id().is_some() && info.run_id() == source.and_then(|it| it.info.run_id()) {
        bail!("{node} is the same server as --from");
    }
    let hint = source.map_or("", |_| "; are --from and --to swapped?");
    ensure!(info.is_scatterhoard(), "{node} is not a node of Scatterhoard{hint}");
    ensure!(
        !info.is_cluster(),
        "{node} is a cluster port; use the any-key port of the node, by default 1000 higher, or with --standalone 1000 lower"
    );
    refusals.add_node(node, &info)?;
    Ok(connection)
}

pub(super) fn check_omissions(report: &Report, plan: CopyPlan) -> anyhow::Result<()> {
    let count = report.unsupported_count + report.rejected_count;
    let items = counted(count, "item was", "items were");
    ensure!(report.rejected_count == 0, "{items} left out");
    if count > 0 {
        ensure!(
            plan.skip_unsupported,
            "{items} left out as unsupported; --skip-unsupported accepts that"
        );
        print_text(&format!("{items} left out as unsupported\n"));
    }
    Ok(())
}
