//! Progress with a lasting fault of the network, also after the restart of one node.
//!
//! If the nodes of a majority of a partition's replicas reach each other, it serves; and a node that says it is ready serves
//! all such partitions. There are two exceptions:
//!
//! - If no node serves all of them, the nodes stay ready, so that a load balancer keeps some.
//! - A node to which nobody can connect gets no entries, and cannot be asked for its own. It counts as absent if another crashes.
//!
//! Published messages cross a single broken link once and in order, if its two ends and a third node are members.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use scatterhoard_check::failure::Failure::History;
use scatterhoard_check::history::Action;

use super::workload::KEYS;
use super::{RandomRun, restart_exited};
use crate::{Cluster, Port, ProcessState, Traffic};

/// Time before the first check. Gossip and the connections have then given up on a silent peer.
const DETECTION_TIME: Duration = Duration::from_secs(4);

/// A fault of the links of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokenLinks {
    /// The link to one other node is cut.
    Single,
    /// Its packets to one other node are lost.
    OneWay,
    /// It has no UDP, or no node has.
    Udp,
    /// Nothing arrives at its peer port.
    Inbound,
    /// It cannot open connections.
    Outbound,
}

impl BrokenLinks {
    /// The values of the setting, with their weights.
    pub(super) const CHOICES: [(Option<Self>, u32); 6] = [
        (None, 12),
        (Some(Self::Single), 1),
        (Some(Self::OneWay), 1),
        (Some(Self::Udp), 1),
        (Some(Self::Inbound), 1),
        (Some(Self::Outbound), 1),
    ];
}

impl RandomRun {
    /// Begins and ends with a stable cluster.
    pub(super) fn break_links(&mut self, fault: BrokenLinks) {
        let node = match self.rng.random_range(0..3) {
            0 => self.cluster.controller_leader(),
            1 => self.cluster.leader_of(KEYS[0]),
            _ => self.random_node(),
        };
        let separated = self.begin_link_fault(fault, node);
        self.check_links(node, &separated);
        self.cluster.count(&format!("served with broken links: {fault:?}"));
        if self.cluster.tolerates_one_loss() {
            let restarted = self.random_node();
            self.cluster.kill(restarted);
            self.cluster.restart(restarted);
            if fault == BrokenLinks::Inbound && restarted != node {
                self.wait_random(10_000);
                self.cluster.count("lasting faults that may wait");
            } else {
                self.check_links(node, &separated);
                self.cluster.count("served with broken links after a restart");
            }
        }
        self.repair_all();
    }

    fn check_links(&mut self, node: usize, separated: &[usize]) {
        self.cluster.wait(DETECTION_TIME);
        self.wait_random(4000);
        self.cluster.wait_until("connected majorities and ready nodes serve", |cluster| {
            restart_exited(cluster);
            let mut keys = KEYS.map(|key| format!("{{{key}}} links")).to_vec();
            keys.retain(|key| has_connected_majority(cluster, key, node, separated));
            is_served(cluster, &keys)
        });
        if let &[other] = separated
            && has_relay(&mut self.cluster, [node, other])
        {
            check_messages(&mut self.cluster, node, other);
            check_messages(&mut self.cluster, other, node);
            self.cluster.count("messages crossed a broken link");
        }
    }

    /// Returns the nodes that no longer have connections both to and from `node`.
    fn begin_link_fault(&mut self, fault: BrokenLinks, node: usize) -> Vec<usize> {
        let (all, other) = (self.cluster.nodes(), self.random_other_node(node));
        match fault {
            BrokenLinks::Single => self.cluster.split(&[node], &[other]),
            BrokenLinks::OneWay => self.cluster.cut(node, other),
            BrokenLinks::Udp => {
                let sources = if self.rng.random() { all.clone() } else { vec![node] };
                self.cluster.block(Traffic::Udp, &sources, &all);
                self.cluster.block(Traffic::Udp, &all, &[node]);
            }
            BrokenLinks::Inbound => {
                self.cluster.block(Traffic::Tcp, &all, &[node]);
                self.cluster.block(Traffic::Udp, &all, &[node]);
            }
            BrokenLinks::Outbound => self.cluster.block(Traffic::Tcp, &[node], &all),
        }
        match fault {
            BrokenLinks::Single | BrokenLinks::OneWay => vec![other],
            BrokenLinks::Udp => Vec::new(),
            BrokenLinks::Inbound | BrokenLinks::Outbound => all,
        }
    }
}

/// Returns true if a third member can pass on the messages between the ends of the only broken link.
fn has_relay(cluster: &mut Cluster, ends: [usize; 2]) -> bool {
    let mut members = cluster.nodes();
    members.retain(|&it| matches!(cluster.process_state(it), ProcessState::Member));
    members.len() > 2 && ends.iter().all(|it| members.contains(it))
}

fn check_messages(cluster: &mut Cluster, from: usize, to: usize) {
    let channel = format!("links-{}", cluster.elapsed().as_millis());
    let subscriber = cluster.open_connection(to, Port::AnyKey);
    cluster.send_without_reply(&subscriber, &format!("SUBSCRIBE {channel}"));
    // One of the two may have joined a moment ago.
    cluster.wait_until("a subscription crosses a broken link", |cluster| {
        cluster.send_once(from, &format!("PUBSUB NUMSUB {channel}")) == format!("[{channel} 1]")
    });
    let mut expected = vec![format!("[subscribe {channel} 1]")];
    for number in 0..5 {
        cluster.send_once(from, &format!("PUBLISH {channel} {number}"));
        expected.push(format!("[message {channel} {number}]"));
    }
    let pushes = expected.iter().map_while(|_| cluster.receive_push(&subscriber, DETECTION_TIME));
    assert_eq!(Vec::from_iter(pushes), expected, "{History} messages from n{from} to n{to}");
    cluster.close_connection(&subscriber);
}

/// Returns true if a majority of the key's voters reach each other. All faulty links end at `node`.
fn has_connected_majority(
    cluster: &mut Cluster,
    key: &str,
    node: usize,
    separated: &[usize],
) -> bool {
    cluster.voters_of(key).iter().filter(|(_, voters)| !voters.is_empty()).all(|(_, voters)| {
        let votes = |it: usize| voters.contains(&format!("n{it}"));
        let is_divided = votes(node) && separated.iter().any(|&it| it != node && votes(it));
        2 * (voters.len() - usize::from(is_divided)) > voters.len()
    })
}

/// Writes each key through each node, and checks the rules.
fn is_served(cluster: &mut Cluster, keys: &[String]) -> bool {
    let (mut served, mut complete, mut ready) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for node in cluster.nodes() {
        let mut accepted = keys.to_vec();
        accepted.retain(|key| {
            let action = Action::set(key.clone(), "served".to_owned());
            cluster.execute_on(node, Port::AnyKey, action).is_acked()
        });
        complete.extend((accepted.len() == keys.len()).then_some(node));
        ready.extend(cluster.is_node_ready(node).then_some(node));
        served.extend(accepted);
    }
    if served.len() < keys.len() {
        return false;
    }
    if !ready.is_subset(&complete) {
        if !complete.is_empty() {
            return false;
        }
        cluster.count("ready without serving: no node reaches all leaders");
    }
    true
}
