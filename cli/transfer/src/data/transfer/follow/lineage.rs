//! The servers that have had the data of a single source, to find its primary after a failover.
//!
//! A server without that history is never followed. Otherwise a restart without data would empty the target.

use std::collections::BTreeSet;

use scatterhoard_url::RemoteAddr;

use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::server_info::ServerInfo;

pub(super) struct Lineage {
    /// Present and former primaries and replicas, in the order in which they are tried.
    pub(super) addrs: Vec<RemoteAddr>,
    replication_ids: BTreeSet<String>,
    /// Of the last primary. Its replication id changes with its first replica.
    run_id: String,
}

impl Lineage {
    pub(super) fn new(seed: &Endpoint, info: &ServerInfo) -> Self {
        let (replication_ids, run_id) = Default::default();
        let mut lineage = Self { addrs: vec![seed.url.addr.clone()], replication_ids, run_id };
        lineage.learn(info);
        lineage
    }

    /// Adds what a server with the data knows.
    pub(super) fn learn(&mut self, info: &ServerInfo) {
        self.replication_ids.insert(info.replication_id().to_owned());
        if info.is_primary() {
            info.field("run_id").clone_into(&mut self.run_id);
        }
        for addr in info.replicas().chain(info.primary()) {
            if !self.addrs.contains(&addr) {
                self.addrs.push(addr);
            }
        }
    }

    pub(super) fn includes(&self, info: &ServerInfo) -> bool {
        let ids = [info.replication_id(), info.field("master_replid2")];
        info.run_id() == Some(&self.run_id)
            || ids.iter().any(|&id| self.replication_ids.contains(id))
    }

    pub(super) fn find_primary(&mut self, seed: &Endpoint) -> Result<RemoteAddr, Failure> {
        let (mut reasons, mut restarted) = (Vec::new(), None);
        // The last primary is the first one, and the list grows meanwhile.
        while let Some(addr) = self.addrs.get(reasons.len()).cloned() {
            let info =
                Connection::open(&seed.at(&addr)).and_then(|mut it| ServerInfo::read(&mut it));
            reasons.push(match info {
                Err(failure) => failure.to_string(),
                Ok(info) if !self.includes(&info) => {
                    format!("{addr} was restarted, or has other data now")
                }
                Ok(info) if !info.is_primary() => {
                    self.learn(&info);
                    format!("{addr} is a replica")
                }
                // It has loaded a dump. A promoted replica has newer data.
                Ok(info) if reasons.is_empty() && info.field("run_id") != self.run_id => {
                    restarted = Some(addr);
                    String::new()
                }
                Ok(_) => {
                    self.addrs.swap(0, reasons.len());
                    return Ok(addr);
                }
            });
        }
        let reason = format!("the source has no primary: {}", reasons.join("; "));
        restarted.ok_or(Failure::Interrupted(reason))
    }
}
