//! The choice of the master, and the events of its changes. Pure.
//!
//! The master follows the leader of database 0 silently, because an event makes clients close their connections. So
//! clients may still use any earlier master, and some ask again only after an event: the loss of each one is a switch.
//! With `--roles one-master`, it is the one in the cluster map, and each change is a switch.

use std::fmt;
use std::time::Duration;

use scatterhoard_ring::NodeId;
use tokio::time::Instant;

use crate::admin::roles::Masters;

/// Time to wait for a leader after the loss of the master. Any other node would have to forward all commands.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Time to wait for a new master in the cluster map: [`ELECTION_TIMEOUT`], and the time for recording it.
const VACANCY_TIMEOUT: Duration = Duration::from_secs(4);

/// A port of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Instance {
    pub(super) node: NodeId,
    pub(super) host: String,
    pub(super) port: u16,
    /// False if the node has failed or leaves.
    pub(super) is_up: bool,
}

impl Instance {
    pub(super) fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// The form in events.
impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.host, self.port)
    }
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Observation {
    /// The any-key ports of all members, in the same order on all nodes.
    pub(super) members: Vec<Instance>,
    /// The Sentinel ports of the other nodes.
    pub(super) sentinels: Vec<Instance>,
    pub(super) leader: Option<NodeId>,
    pub(super) masters: Masters,
    /// False before this node has joined, and while it is cut off.
    pub(super) has_majority: bool,
    /// True if one partition has all keys, and this node reaches no leader of it. No member could then serve them.
    pub(super) is_unserved: bool,
    /// True if the master in the cluster map is slow or poorly linked, and this node would be a better one.
    pub(super) outranks_master: bool,
}

impl Observation {
    pub(super) fn usable(&self, node: NodeId) -> Option<&Instance> {
        self.members.iter().find(|it| it.node == node && it.is_up)
    }

    /// Returns true if the cluster should have one master, and this node reaches a majority, but not that master.
    pub(super) fn is_vacant(&self) -> bool {
        let Masters::One(master) = self.masters else { return false };
        self.has_majority && master.and_then(|node| self.usable(node)).is_none()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Master {
    /// Clients must ask another node.
    #[default]
    Unknown,
    /// Questions wait.
    Electing {
        since: Instant,
    },
    Named(Instance),
}

/// A message for subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) channel: &'static str,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(super) struct Topology {
    pub(super) master: Master,
    pub(super) seen: Observation,
    /// The masters since the last switch, each once, the latest last.
    in_use: Vec<Instance>,
    unserved_since: Option<Instant>,
    vacant_since: Option<Instant>,
}

impl Topology {
    /// Adopts an observation. `name` is the name of the master.
    pub(super) fn update(&mut self, seen: Observation, name: &str, now: Instant) -> Vec<Event> {
        self.unserved_since = seen.is_unserved.then(|| self.unserved_since.unwrap_or(now));
        self.vacant_since = seen.is_vacant().then(|| self.vacant_since.unwrap_or(now));
        self.master = self.choose(&seen, now);
        let before = std::mem::replace(&mut self.seen, seen);
        let Master::Named(master) = &self.master else { return Vec::new() };
        let mut events = Vec::new();
        let mut add = |channel, text| events.push(Event { channel, text });
        let is_lost = |it: &&Instance| match self.seen.masters {
            Masters::All => self.seen.usable(it.node).is_none(),
            Masters::One(_) => it.node != master.node,
        };
        let lost = self.in_use.iter().rfind(is_lost).cloned();
        if let Some(lost) = &lost {
            // node-redis asks again after this event, and does not subscribe to the next one.
            add("+sdown", format!("master {name} {lost}"));
            add("+switch-master", format!("{name} {lost} {master}"));
            self.in_use.clear();
        }
        self.in_use.retain(|it| it.node != master.node);
        self.in_use.push(master.clone());
        for (channel, role, these, not_those) in [
            ("+sdown", "slave", &before.members, &self.seen.members),
            ("+slave", "slave", &self.seen.members, &before.members),
            ("+sentinel", "sentinel", &self.seen.sentinels, &before.sentinels),
        ] {
            if these == not_those {
                continue;
            }
            let changed = these.iter().filter(|it| it.is_up && !not_those.contains(it));
            for it in changed.filter(|&it| it != master && Some(it) != lost.as_ref()) {
                add(channel, format!("{role} {} {it} @ {name} {master}", it.address()));
            }
        }
        events
    }

    /// Records that no client knows an earlier master.
    pub(super) fn forget_masters(&mut self) {
        self.in_use.drain(..self.in_use.len().saturating_sub(1));
    }

    fn choose(&self, seen: &Observation, now: Instant) -> Master {
        if !seen.has_majority || self.unserved_since.is_some_and(|it| now >= it + ELECTION_TIMEOUT)
        {
            return Master::Unknown;
        }
        if let Masters::One(master) = seen.masters {
            return match (master.and_then(|node| seen.usable(node)), self.vacant_since) {
                (Some(master), _) => Master::Named(master.clone()),
                (None, Some(since)) if now < since + VACANCY_TIMEOUT => Master::Electing { since },
                (None, _) => Master::Unknown,
            };
        }
        let mut candidates = seen.leader.into_iter().chain(self.in_use.last().map(|it| it.node));
        if let Some(master) = candidates.find_map(|node| seen.usable(node)) {
            return Master::Named(master.clone());
        }
        match self.master {
            Master::Unknown | Master::Named(_) => Master::Electing { since: now },
            Master::Electing { since } if now < since + ELECTION_TIMEOUT => {
                Master::Electing { since }
            }
            Master::Electing { .. } => seen
                .members
                .iter()
                .find(|it| it.is_up)
                .cloned()
                .map_or(Master::Unknown, Master::Named),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Nodes 1 to 3, each with its number as the port.
    fn seen(leader: u64, down: &[u16]) -> Observation {
        let member = |port: u16| Instance {
            node: NodeId::new(port.into()),
            host: "h".to_owned(),
            port,
            is_up: !down.contains(&port),
        };
        Observation {
            members: (1..=3).map(member).collect(),
            sentinels: Vec::new(),
            leader: Some(NodeId::new(leader)),
            masters: Masters::All,
            has_majority: down.len() < 2,
            is_unserved: false,
            outranks_master: false,
        }
    }

    /// The same with a master in the cluster map.
    pub(in super::super) fn seen_with(master: u64, leader: u64, down: &[u16]) -> Observation {
        Observation { masters: Masters::One(Some(NodeId::new(master))), ..seen(leader, down) }
    }

    /// Each step has its second, the observation, the expected port of the master, and the expected switch.
    fn check(steps: &[(u64, Observation, Option<u16>, &str)]) {
        let (mut topology, start) = (Topology::default(), Instant::now());
        for (second, seen, port, switch) in steps {
            let events = topology.update(seen.clone(), "m", start + Duration::from_secs(*second));
            let switches = events.into_iter().filter(|it| it.channel == "+switch-master");
            assert_eq!(switches.map(|it| it.text).collect::<String>(), *switch, "{second}");
            let named = if let Master::Named(it) = &topology.master { Some(it.port) } else { None };
            assert_eq!(named, *port, "{second}");
        }
    }

    #[test]
    fn no_master_is_named_while_the_only_partition_stays_without_a_leader() {
        let unserved =
            |down: &[u16]| Observation { leader: None, is_unserved: true, ..seen(1, down) };
        check(&[
            (0, seen(1, &[]), Some(1), ""),
            (1, unserved(&[]), Some(1), ""),
            (2, unserved(&[1]), None, ""),
            (9, unserved(&[1]), None, ""),
            (20, unserved(&[1]), None, ""),
            (21, seen(2, &[1]), Some(2), "m h 1 h 2"),
            (22, unserved(&[]), Some(2), ""),
            (25, unserved(&[]), None, ""),
        ]);
    }

    #[test]
    fn only_the_loss_of_a_node_that_clients_may_use_is_a_switch() {
        check(&[
            (0, seen(1, &[]), Some(1), ""),
            (1, seen(2, &[]), Some(2), ""),
            (2, seen(2, &[3]), Some(2), ""),
            (3, seen(2, &[1]), Some(2), "m h 1 h 2"),
            (4, seen(2, &[1]), Some(2), ""),
        ]);
    }

    #[test]
    fn a_switch_waits_a_limited_time_for_the_next_leader() {
        check(&[
            (0, seen(1, &[]), Some(1), ""),
            (1, seen(1, &[1]), None, ""),
            (2, seen(3, &[1]), Some(3), "m h 1 h 3"),
            (3, seen(3, &[3]), None, ""),
            (6, seen(3, &[3]), Some(1), "m h 3 h 1"),
        ]);
    }

    #[test]
    fn one_master_changes_only_with_the_cluster_map_and_with_a_switch() {
        check(&[
            (0, seen_with(1, 1, &[]), Some(1), ""),
            (1, seen_with(1, 2, &[]), Some(1), ""),
            (2, seen_with(1, 2, &[1]), None, ""),
            (9, seen_with(1, 2, &[1]), None, ""),
            (10, seen_with(1, 2, &[]), Some(1), ""),
            (11, seen_with(2, 2, &[1]), Some(2), "m h 1 h 2"),
            (12, seen_with(2, 1, &[]), Some(2), ""),
            // This node has missed the failure.
            (13, seen_with(3, 1, &[]), Some(3), "m h 2 h 3"),
        ]);
    }

    #[test]
    fn a_node_without_a_majority_names_no_master() {
        check(&[
            (0, seen(1, &[]), Some(1), ""),
            (1, seen(1, &[2, 3]), None, ""),
            (9, seen(1, &[2, 3]), None, ""),
            (10, seen(1, &[]), Some(1), ""),
        ]);
    }
}
