//! The source of a live import: keeps a feed from each primary, across failovers and reshardings.
//!
//! Invariant: a key that differs from its copy is in the changes, by its name or by its slot. So all slots of a primary
//! count as changed when its feed starts or ends, and so does each slot that changes its owner.

use std::collections::BTreeSet;
use std::thread;

use anyhow::{Context as _, anyhow};
use scatterhoard_url::RemoteAddr;
use tokio::time::Instant;

use super::changes::Changes;
use super::failure_counts::FailureCounts;
use super::feed::Feed;
use super::lineage::Lineage;
use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::{Failure, Retries};
use crate::data::transfer::primaries::{Primaries, Primary};
use crate::data::transfer::record::Library;
use crate::data::transfer::reply;
use crate::data::transfer::report::warn;
use crate::data::transfer::server_info::{self, LIST_LIBRARIES, ServerInfo};
use crate::data::transfer::source::Source;

pub(super) struct Upstream {
    pub(super) source: Source,
    pub(super) primaries: Primaries,
    /// One for each primary.
    watches: Vec<Watch>,
    /// `None` for a cluster.
    pub(super) lineage: Option<Lineage>,
    /// All databases that have had keys.
    pub(super) databases: BTreeSet<u32>,
    pub(super) changes: Changes,
    pub(super) failure_counts: FailureCounts,
    retries: Retries,
}

struct Watch {
    feed: Feed,
    replication_id: String,
    /// With tracking: the statistics of `SWAPDB`.
    swaps: Option<String>,
}

impl Upstream {
    pub(super) fn new(source: Source) -> Self {
        Self {
            primaries: Primaries { nodes: Vec::new(), dialect: source.dialect },
            watches: Vec::new(),
            lineage: (!source.info.is_cluster()).then(|| Lineage::new(&source.seed, &source.info)),
            databases: BTreeSet::new(),
            changes: Changes::default(),
            failure_counts: FailureCounts::default(),
            retries: Retries::default(),
            source,
        }
    }

    pub(super) fn uses_tracking(&self) -> bool {
        self.watches.iter().any(|watch| watch.feed.replication_id.is_none())
    }

    /// Replaces the primaries that have failed. Waits a moment if some are missing, and fails if that lasts, or if one
    /// fails again and again.
    pub(super) fn repair(&mut self) -> anyhow::Result<()> {
        for index in (0..self.watches.len()).rev() {
            let node = &self.primaries.nodes[index];
            let is_counted =
                node.info.requires_replicas() && self.watches[index].feed.replication_id.is_some();
            if let Some(reason) = &node.failure {
                self.failure_counts.record(&node.addr.to_string(), reason, Instant::now())?;
                warn(&format!("{reason}; its keys will be copied again"));
            }
            if node.failure.is_some() || node.map.owned.is_empty() || is_counted {
                self.changes.add_slots(None, &node.map.owned);
                self.primaries.nodes.remove(index);
                self.watches.remove(index);
            }
        }
        let attached = self.primaries.unowned_slot().map_or(Ok(()), |_| self.attach_missing());
        match (attached, self.primaries.unowned_slot()) {
            (Err(Failure::Fatal(error)), _) => return Err(error),
            (_, None) => self.retries = Retries::default(),
            (Err(failure), _) => self.retries.wait(&failure.to_string())?,
            (_, Some(slot)) => {
                self.retries.wait(&format!("slot {slot} of the source has no owner"))?
            }
        }
        Ok(())
    }

    /// All at once, because a primary waits five seconds for further replicas.
    fn attach_missing(&mut self) -> Result<(), Failure> {
        let addrs = match &mut self.lineage {
            Some(lineage) => vec![lineage.find_primary(&self.source.seed)?],
            None => self.source.shards()?.into_iter().map(|(addr, _)| addr).collect(),
        };
        let (seed, attached) = (&self.source.seed, &self.run_ids());
        let results: Vec<_> = thread::scope(|scope| {
            let start = |addr| scope.spawn(move || attach(&seed.at(addr), attached));
            let threads: Vec<_> = addrs.iter().map(start).collect();
            threads.into_iter().map(thread::ScopedJoinHandle::join).collect()
        });
        let mut outcome = Ok(());
        for result in results {
            match result.map_err(|_| anyhow!("a thread has panicked"))? {
                Ok(Some((node, watch))) => {
                    self.changes.add_slots(None, &node.map.owned);
                    self.primaries.nodes.push(node);
                    self.watches.push(watch);
                }
                Ok(None) => {}
                Err(failure) => outcome = Err(failure),
            }
        }
        outcome
    }

    /// Identifies the primaries, each of which may have several addresses.
    pub(super) fn run_ids(&self) -> Vec<String> {
        self.primaries.nodes.iter().filter_map(|it| it.info.run_id().map(str::to_owned)).collect()
    }

    /// The servers that are, or were, part of the source.
    pub(super) fn known_addrs(&self) -> &[RemoteAddr] {
        self.lineage.as_ref().map_or(&self.source.known_nodes, |lineage| &lineage.addrs)
    }

    /// Adds all writes before this call to `changes`, or marks their primary as failed.
    pub(super) fn poll(&mut self) -> anyhow::Result<()> {
        let mut positions = Vec::new();
        for (node, watch) in self.primaries.nodes.iter_mut().zip(&self.watches) {
            let addr = node.addr.clone();
            positions.push(node.attempt(None, |connection| {
                let info = ServerInfo::read(connection)?;
                watch.check(&info, &addr).map(|()| watch.feed.position_after(&info))
            })?);
        }
        let nodes = self.primaries.nodes.iter_mut().zip(&mut self.watches);
        for ((node, watch), position) in nodes.zip(positions) {
            match position.map(|position| watch.feed.take(position)) {
                Some(Ok(changes)) => self.changes.merge(changes, &node.map.owned),
                Some(Err(reason)) => node.failure = Some(reason),
                None => {}
            }
            if watch.feed.replication_id.is_none() {
                let swaps = node.attempt(None, swap_statistics)?;
                if std::mem::replace(&mut watch.swaps, swaps) != watch.swaps {
                    self.changes.add_slots(None, &node.map.owned);
                }
            }
            // Last, so that it shows the database of each change.
            self.changes.add_slots(None, &node.refresh()?);
            self.databases.extend(node.info.keyspace().map(|(database, _)| database));
            match &mut self.lineage {
                Some(lineage) => lineage.learn(&node.info),
                None => self.source.known_nodes.clone_from(&node.map.nodes),
            }
        }
        Ok(())
    }

    /// The distinct libraries of all primaries. `None` if one of them is missing.
    pub(super) fn libraries(&mut self) -> anyhow::Result<Option<Vec<Library>>> {
        let mut all = Vec::new();
        for node in &mut self.primaries.nodes {
            let Some(reply) = node.attempt(None, |it| it.query_one(LIST_LIBRARIES))? else {
                return Ok(None);
            };
            let mut libraries =
                server_info::libraries(reply).context("cannot list the functions of the source")?;
            libraries.retain(|library| !all.contains(library));
            all.extend(libraries);
        }
        Ok(self.primaries.unowned_slot().is_none().then_some(all))
    }
}

impl Watch {
    fn check(&self, info: &ServerInfo, addr: &RemoteAddr) -> Result<(), Failure> {
        let change = match info.is_primary() {
            true if info.replication_id() == self.replication_id => return Ok(()),
            true => "has a new replication id",
            false => "is no longer a primary",
        };
        Err(Failure::Interrupted(format!("{addr} {change}")))
    }
}

/// `None` if the server has one of the run ids, or owns no slots.
fn attach(endpoint: &Endpoint, attached: &[String]) -> Result<Option<(Primary, Watch)>, Failure> {
    let node = Primary::open(endpoint)?;
    if node.map.owned.is_empty() || attached.iter().any(|id| node.info.run_id() == Some(id)) {
        return Ok(None);
    }
    let feed = Feed::open(endpoint, &node.info)?;
    let replication_id =
        feed.replication_id.as_deref().unwrap_or(node.info.replication_id()).to_owned();
    Ok(Some((node, Watch { feed, replication_id, swaps: None })))
}

fn swap_statistics(connection: &mut Connection) -> Result<String, Failure> {
    let text = reply::text(connection.query_one(&[b"INFO", b"commandstats"])?)?;
    Ok(text.lines().filter(|line| line.starts_with("cmdstat_swapdb:")).collect())
}
