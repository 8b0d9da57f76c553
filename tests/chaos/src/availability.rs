//! Availability check: finds partitions that accepted no writes although a majority of their replicas was
//! healthy: running, connected and not slow. Pure functions.
//!
//! A node is not healthy during a fault that affects it, and afterwards until the cluster has been complete again. A
//! measured outage is an upper bound: a probe may still wait for a faulty node when others accept writes again.

use std::collections::{BTreeMap, BTreeSet};

use crate::fault::NetworkConditions;
use crate::net::netem::Netem;
use crate::run_result::{Leadership, Outage};

/// Voters of a partition, from a given time until the next entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    /// Number of the partition.
    pub partition: u16,
    /// In milliseconds of the campaign.
    pub from: u64,
    /// Generation of the partition and term of the leader that reported it: the greatest is the newest.
    pub term: (u64, u64),
    /// Numbers of the nodes; `None` for a replica whose node has stopped.
    pub nodes: Vec<Option<usize>>,
}

/// A period in which a node could not serve because of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Impaired {
    /// Number of the node.
    pub node: usize,
    /// In milliseconds of the campaign.
    pub from: u64,
    /// Time from which it counts as healthy again; `None`: never.
    pub until: Option<u64>,
}

/// A period with network faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disturbance {
    /// In milliseconds of the campaign.
    pub from: u64,
    /// End of the period; `None`: never.
    pub until: Option<u64>,
    /// The network conditions, and the affected nodes.
    pub conditions: NetworkConditions,
}

/// All faults of a cluster that can prevent nodes from serving.
#[derive(Clone, Copy, Debug)]
pub struct Impairments<'a> {
    /// Faults of processes.
    pub nodes: &'a [Impaired],
    /// Periods in which a node can open no sockets. It keeps its connections, and thereby its leaderships.
    pub no_sockets: &'a [Impaired],
    /// Faults of the network between nodes, and to clients.
    pub network: &'a [Disturbance],
}

impl Impairments<'_> {
    /// Times at which a fault began or ended.
    fn change_times(&self) -> impl Iterator<Item = u64> {
        let nodes = self.nodes.iter().chain(self.no_sockets);
        let nodes = nodes.flat_map(|it| [Some(it.from), it.until]);
        nodes.chain(self.network.iter().flat_map(|it| [Some(it.from), it.until])).flatten()
    }

    /// Returns true if the network between two endpoints works normally in both directions; 0 is the clients.
    fn connected(&self, one: usize, other: usize, ms: u64) -> bool {
        self.network.iter().filter(|it| is_active(it.from, it.until, ms)).all(|it| {
            let directions = [it.conditions.between(one, other), it.conditions.between(other, one)];
            directions == [Netem::default(); 2]
        })
    }

    /// The majorities of the voters that can serve, and are connected to each other and to clients.
    ///
    /// If only clients cannot reach the leader, writes are still possible: the leader has a majority too, so
    /// one of these voters is connected to it and forwards commands from its any-key port.
    fn healthy_majorities(&self, voters: &[Option<usize>], ms: u64) -> BTreeSet<Vec<usize>> {
        let connected = |one, other| self.connected(one, other, ms);
        let serving = voters.iter().flatten().copied();
        let mut serving: Vec<usize> = serving
            .filter(|&node| !is_impaired(self.nodes, node, ms) && connected(0, node))
            .collect();
        serving.sort_unstable();
        // Tries all subsets: a partition has at most seven replicas.
        let subsets = (0..1_u32 << serving.len()).map(|set| {
            let members = serving.iter().enumerate().filter(|(at, _)| set & (1 << at) != 0);
            members.map(|(_, &node)| node).collect::<Vec<_>>()
        });
        let is_connected = |set: &Vec<usize>| {
            set.iter().all(|&one| set.iter().all(|&other| connected(one, other)))
        };
        subsets.filter(|set| 2 * set.len() > voters.len() && is_connected(set)).collect()
    }

    /// Returns true if a voter that can open no sockets leads, or may lead because no leader is known. It is
    /// not replaced while it is connected to a majority.
    fn has_leader_without_sockets(
        &self,
        voters: &[Option<usize>],
        leader: Option<usize>,
        ms: u64,
    ) -> bool {
        voters.iter().flatten().any(|&node| {
            let follows = |&&other: &&usize| {
                other != node
                    && !is_impaired(self.nodes, other, ms)
                    && self.connected(node, other, ms)
            };
            is_impaired(self.no_sockets, node, ms)
                && leader.is_none_or(|leader| leader == node)
                && 2 * (1 + voters.iter().flatten().filter(follows).count()) > voters.len()
        })
    }
}

fn is_impaired(periods: &[Impaired], node: usize, ms: u64) -> bool {
    periods.iter().any(|it| it.node == node && is_active(it.from, it.until, ms))
}

/// The node that led a partition according to its own reports.
fn known_leader(leaderships: &[Leadership], partition: u16, ms: u64) -> Option<usize> {
    let led = leaderships.iter().filter(|it| it.partition == partition);
    let led = led.filter(|it| is_active(it.from, Some(it.until), ms));
    led.max_by_key(|it| it.term).map(|it| it.node)
}

fn is_active(from: u64, until: Option<u64>, ms: u64) -> bool {
    from <= ms && until.is_none_or(|until| ms < until)
}

/// Percentage of the time in which partitions had a healthy majority: the coverage of [`unjustified_outages`].
#[must_use]
pub fn healthy_percent(
    partitions: impl Iterator<Item = u16>,
    voters: &[Voters],
    leaderships: &[Leadership],
    impairments: Impairments<'_>,
    ended_ms: u64,
) -> u64 {
    let all = partitions.map(|partition| Outage { partition, from: 0, until: ended_ms });
    let all: Vec<_> = all.collect();
    let length = |outages: &[Outage]| outages.iter().map(|it| it.until - it.from).sum::<u64>();
    100 * length(&unjustified_outages(&all, voters, leaderships, impairments, 0))
        / length(&all).max(1)
}

/// Returns the parts of outages in which one majority of the replicas was healthy throughout, if they were longer
/// than allowed. Ignores periods in which the voters of the partition are unknown, or its leader can open no
/// sockets.
///
/// When another majority takes its place, the time starts again, because the replicas may need a second election.
#[must_use]
pub fn unjustified_outages(
    outages: &[Outage],
    voters: &[Voters],
    leaderships: &[Leadership],
    impairments: Impairments<'_>,
    allowed_ms: u64,
) -> Vec<Outage> {
    let mut found = Vec::new();
    for &Outage { partition, from, until } in
        outages.iter().filter(|it| it.until - it.from > allowed_ms)
    {
        let known: Vec<_> = voters.iter().filter(|it| it.partition == partition).collect();
        let led = leaderships.iter().filter(|it| it.partition == partition);
        let changes = known.iter().map(|it| it.from).chain(impairments.change_times());
        let changes = changes.chain(led.flat_map(|it| [it.from, it.until]));
        // Nothing changes between two of these times.
        let mut moments: BTreeSet<u64> = changes.filter(|&ms| from < ms && ms < until).collect();
        moments.insert(from);
        let mut periods = Vec::new();
        let mut healthy_since: BTreeMap<Vec<usize>, u64> = BTreeMap::new();
        for ms in moments {
            let leader = known_leader(leaderships, partition, ms);
            let majorities = match known.iter().rev().find(|it| it.from <= ms) {
                Some(Voters { nodes, .. })
                    if !impairments.has_leader_without_sockets(nodes, leader, ms) =>
                {
                    impairments.healthy_majorities(nodes, ms)
                }
                _ => BTreeSet::new(),
            };
            let ended = healthy_since.extract_if(.., |majority, _| !majorities.contains(majority));
            periods.extend(ended.map(|(_, from)| (from, ms)));
            for majority in majorities {
                healthy_since.entry(majority).or_insert(ms);
            }
        }
        periods.extend(healthy_since.into_values().map(|from| (from, until)));
        periods.retain(|(from, until)| until - from > allowed_ms);
        found.extend(merge(periods).into_iter().map(|(from, until)| Outage {
            partition,
            from,
            until,
        }));
    }
    found
}

/// Merges periods that overlap or adjoin.
fn merge(mut periods: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    periods.sort_unstable();
    let mut merged: Vec<(u64, u64)> = Vec::new();
    for (from, until) in periods {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(until),
            _ => merged.push((from, until)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Scope;

    fn voters(from: u64, nodes: [usize; 3]) -> Voters {
        Voters { partition: 1, from, term: (1, 1), nodes: nodes.map(Some).to_vec() }
    }

    fn impaired(node: usize, from: u64, until: impl Into<Option<u64>>) -> Impaired {
        Impaired { node, from, until: until.into() }
    }

    fn outage(from: u64, until: u64) -> Outage {
        Outage { partition: 1, from, until }
    }

    fn found(impaired: &[Impaired]) -> Vec<Outage> {
        unjustified_outages(&[outage(1000, 9000)], &[voters(0, [1, 2, 3])], &[], of(impaired), 2000)
    }

    fn of(nodes: &[Impaired]) -> Impairments<'_> {
        Impairments { nodes, no_sockets: &[], network: &[] }
    }

    #[test]
    fn a_healthy_majority_must_be_connected() {
        let cut = Netem { drop_all: true, ..Netem::default() };
        let found = |scope, clients| {
            let conditions = NetworkConditions { netem: cut, scope, clients };
            let network = &[Disturbance { from: 0, until: Some(6000), conditions }];
            let impairments = Impairments { nodes: &[], no_sockets: &[], network };
            unjustified_outages(
                &[outage(1000, 9000)],
                &[voters(0, [1, 2, 3])],
                &[],
                impairments,
                2000,
            )
        };
        assert_eq!(found(Scope::Pair(1, 2), false), [outage(1000, 9000)]);
        assert_eq!(found(Scope::Node(4), false), [outage(1000, 9000)]);
        assert_eq!(found(Scope::All, false), [outage(6000, 9000)]);
        let groups = vec![vec![1], vec![2], vec![3]];
        assert_eq!(found(Scope::Groups(groups), false), [outage(6000, 9000)]);
        assert_eq!(found(Scope::Node(1), true), [outage(1000, 9000)]);
    }

    #[test]
    fn a_leader_without_sockets_justifies_an_outage_but_a_follower_does_not() {
        let cut = NetworkConditions {
            netem: Netem { drop_all: true, ..Netem::default() },
            scope: Scope::Node(1),
            clients: false,
        };
        let cut = [Disturbance { from: 0, until: None, conditions: cut }];
        let found = |node, leader: Option<usize>, network: &[Disturbance]| {
            let limited = [impaired(node, 1000, 6000)];
            let impairments = Impairments { nodes: &limited, no_sockets: &limited, network };
            let led = |node| Leadership { partition: 1, node, term: 1, from: 0, until: 9000 };
            let led: Vec<_> = leader.into_iter().map(led).collect();
            let voters = [voters(0, [1, 2, 3])];
            unjustified_outages(&[outage(1000, 9000)], &voters, &led, impairments, 2000)
        };
        assert_eq!(found(1, Some(1), &[]), [outage(6000, 9000)]);
        assert_eq!(found(1, None, &[]), [outage(6000, 9000)], "it may lead");
        assert_eq!(found(1, Some(2), &[]), [outage(1000, 9000)], "another voter leads");
        assert_eq!(found(4, None, &[]), [outage(1000, 9000)], "not a voter");
        assert_eq!(found(1, Some(1), &cut), [outage(1000, 9000)], "the others elect a leader");
    }

    #[test]
    fn one_impaired_replica_of_three_does_not_justify_an_outage() {
        assert_eq!(found(&[impaired(1, 1000, 9000)]), [outage(1000, 9000)]);
        assert_eq!(found(&[impaired(4, 0, None), impaired(5, 0, None)]), [outage(1000, 9000)]);
    }

    #[test]
    fn an_outage_without_a_healthy_majority_is_justified() {
        let slow = impaired(3, 0, None);
        assert_eq!(found(&[slow, impaired(1, 900, None)]), []);
        assert_eq!(
            found(&[slow, impaired(1, 1500, 7500)]),
            [],
            "each healthy interval is short enough"
        );
        assert_eq!(found(&[slow, impaired(1, 1500, 6000)]), [outage(6000, 9000)]);
    }

    #[test]
    fn the_same_majority_must_be_healthy() {
        let all = [impaired(1, 1000, 2500), impaired(2, 2000, 3500), impaired(3, 3000, 4500)];
        assert_eq!(found(&all), [outage(3500, 9000)], "each majority is interrupted");
        assert_eq!(found(&all[..2]), [outage(2500, 9000)]);
        let repeated = [impaired(1, 1000, 2000), impaired(1, 2500, 4000), impaired(1, 5000, 9000)];
        assert_eq!(found(&repeated), [outage(1000, 9000)], "the others are healthy");
    }

    #[test]
    fn the_healthy_percentage_includes_all_partitions() {
        let impaired = [impaired(1, 0, None), impaired(2, 5000, None)];
        let share = |partitions: [u16; 2]| {
            healthy_percent(
                partitions.into_iter(),
                &[voters(0, [1, 2, 3])],
                &[],
                of(&impaired),
                10_000,
            )
        };
        assert_eq!(share([1, 1]), 50);
        assert_eq!(share([1, 2]), 25, "no data about partition 2");
    }

    #[test]
    fn voters_apply_from_the_time_of_their_report() {
        let all = [voters(0, [1, 2, 3]), voters(5000, [1, 4, 5])];
        let impaired = [impaired(2, 0, None), impaired(3, 0, None)];
        assert_eq!(
            unjustified_outages(&[outage(1000, 9000)], &all, &[], of(&impaired), 2000),
            [outage(5000, 9000)]
        );
        assert_eq!(unjustified_outages(&[outage(1000, 9000)], &[], &[], of(&impaired), 2000), []);
        let ended = Voters { nodes: vec![Some(1), None, None], ..voters(0, [1, 2, 3]) };
        assert_eq!(unjustified_outages(&[outage(1000, 9000)], &[ended], &[], of(&[]), 2000), []);
    }
}
