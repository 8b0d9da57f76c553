//! Pods of a StatefulSet: each has a stable name, and a new address whenever it is re-created. They find each
//! other by names, which become resolvable with a delay.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Cluster, MONITOR_HOST};
use crate::host::{PEER, ProcessState};
use crate::status;

/// A name that resolves to all pods.
const SERVICE: &str = "pods";

/// Addresses by name, shared by the resolvers of all hosts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(Arc<Mutex<BTreeMap<String, BTreeSet<SocketAddr>>>>);

impl Names {
    pub(super) fn replace(&self, all: BTreeMap<String, BTreeSet<SocketAddr>>) {
        *self.0.lock() = all;
    }

    /// Resolves `host:port`, where the host may be an IP address.
    pub(crate) fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(addr) = host.parse() {
            return Ok(vec![addr]);
        }
        let found = self.0.lock().get(host).map(|found| found.iter().copied().collect());
        found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, host.to_owned()))
    }
}

/// Join list of the pods, for a given initial number of pods.
pub(super) fn join_list(count: usize) -> Vec<String> {
    let pods = (1..=count).map(|node| format!("n{node}:{PEER}"));
    pods.chain([format!("{SERVICE}:{PEER}")]).collect()
}

impl Cluster {
    /// Makes a pod resolvable, by its own name and by the service name.
    pub fn publish(&mut self, node: usize) {
        let host = self.host(node);
        let (name, addr) = (host.name.clone(), SocketAddr::new(host.ip, PEER));
        self.record_event(format!("{name} is published at {addr}"));
        let mut names = self.names.0.lock();
        names.insert(format!("{name}:{PEER}"), BTreeSet::from([addr]));
        names.entry(format!("{SERVICE}:{PEER}")).or_default().insert(addr);
    }

    /// Makes a pod unresolvable.
    pub fn unpublish(&mut self, node: usize) {
        let host = self.host(node);
        let (name, addr) = (host.name.clone(), SocketAddr::new(host.ip, PEER));
        self.record_event(format!("{name} is not published any more"));
        let mut names = self.names.0.lock();
        names.remove(&format!("{name}:{PEER}"));
        names.entry(format!("{SERVICE}:{PEER}")).or_default().remove(&addr);
    }

    /// Re-creates an ended pod on another host: the same name, a new address. Returns its number. Does not
    /// publish it.
    ///
    /// # Panics
    /// If the old one still runs.
    pub fn recreate_pod(&mut self, node: usize) -> usize {
        assert!(
            matches!(self.process_state(node), ProcessState::None | ProcessState::Left),
            "n{node} is still running"
        );
        self.unpublish(node);
        let (name, join) = (self.host(node).name.clone(), self.host(node).join());
        let number = self.nodes_count() + 1;
        self.record_event(format!("{name} is created again, as n{number}"));
        self.config.name = Some(name);
        self.add_host(number, join);
        self.config.name = None;
        number
    }

    /// Adds a pod with the same join list as the first ones. Does not publish it.
    pub fn add_pod(&mut self) -> usize {
        let (number, join) = (self.nodes_count() + 1, self.host(1).join());
        self.record_event(format!("n{number} is added"));
        self.add_host(number, join);
        number
    }

    /// Resets the invariant checks. The previous cluster, if there was one, has ended with its only member.
    pub fn reset_invariants(&mut self) {
        self.invariants.reset();
    }

    /// Ends the invariant checks, before an operator causes a second history.
    pub fn end_invariants(&mut self) {
        self.invariants.end();
    }

    /// Returns the reasons that a node reports for not serving clients.
    pub fn unready_reasons(&mut self, node: usize) -> String {
        let ip = self.host(node).ip;
        self.run(MONITOR_HOST, async move { status::unready_reasons(ip).await })
    }
}
