//! The effect of the loss of a zone, by the placements of the cluster map.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_ring::{ClusterMap, GroupId, Member, Placement};

/// Says why the loss of a zone may leave a Raft group without a majority. `None` if it cannot, and for a cluster on one
/// machine without zones, which is for development.
pub(super) fn risk(map: &ClusterMap) -> Option<String> {
    let members = || map.members.values();
    let zones = BTreeSet::from_iter(members().map(|it| &*it.zone).filter(|it| !it.is_empty()));
    let machine = |it: &Member| Some(it.endpoints.peer.ip()).filter(|ip| !ip.is_loopback());
    let machines_count = BTreeSet::from_iter(members().map(machine)).len();
    if map.members.len() == 1 || zones.is_empty() && machines_count == 1 {
        return None;
    } else if zones.is_empty() {
        return Some(
            "No member has a --zone, so the loss of a zone may stop the cluster.".to_owned(),
        );
    }
    let (zone, stopped) = worst_zone(map, &zones)?;
    let partitions_count = stopped.iter().filter(|&&it| it != GroupId::Controller).count();
    let all = map.partitions.len();
    let groups = match (partitions_count, stopped.contains(&GroupId::Controller)) {
        (0, _) => "the controller".to_owned(),
        (count, false) => format!("{count} of {all} partitions"),
        (count, true) => format!("{count} of {all} partitions and the controller"),
    };
    let unknown_count = members().filter(|it| it.zone.is_empty()).count();
    let cause = if unknown_count > 0 {
        format!("--zone is missing on {unknown_count} of {} members", map.members.len())
    } else if zones.len() < 3 {
        format!("the members are in {} of the 3 zones that are needed", zones.len())
    } else if map.settings.replicas < 3 {
        "fewer than 3 replicas are set".to_owned()
    } else {
        "it has at least half of their replicas".to_owned()
    };
    Some(format!("The loss of zone {zone} may stop {groups}: {cause}."))
}

/// The zone whose loss stops the most groups, and those groups. A member without a zone may be in it.
fn worst_zone<'a>(map: &ClusterMap, zones: &BTreeSet<&'a str>) -> Option<(&'a str, Vec<GroupId>)> {
    let zone_of = |node| map.members.get(&node).map(|it| &*it.zone);
    let stops = |zone: &str, placement: &Placement| {
        let lost = placement.nodes().filter_map(zone_of).filter(|it| it.is_empty() || *it == zone);
        2 * lost.count() >= placement.replicas.len()
    };
    let mut stopped = BTreeMap::<_, Vec<_>>::new();
    for (group, _, placement) in map.groups() {
        for &zone in zones.iter().filter(|zone| stops(zone, placement)) {
            stopped.entry(zone).or_default().push(group);
        }
    }
    stopped.into_iter().rev().max_by_key(|(_, groups)| groups.len())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use scatterhoard_ring::{Observed, preview};

    use super::*;
    use crate::admin::fixture::map;

    /// A settled cluster with two partitions, and a member for each letter. `-` is an unknown zone.
    fn cluster(zones: &str, replicas: u8) -> ClusterMap {
        let mut map = map(&vec![100; zones.len()], 2);
        map.settings.replicas = replicas;
        for (member, zone) in map.members.values_mut().zip(zones.chars()) {
            member.zone = zone.to_string().replace('-', "");
        }
        let alive = BTreeSet::from_iter(map.members.keys().copied());
        let observed = Observed { known: alive.clone(), alive, ..Observed::default() };
        preview(&map, &BTreeMap::new(), &observed).map
    }

    #[test]
    fn too_few_and_unknown_zones_are_named() {
        let all = "2 of 2 partitions and the controller";
        for (zones, replicas, parts) in [
            ("---", 3, ["No member has a --zone", ""]),
            ("aaa", 3, [all, "in 1 of the 3 zones"]),
            ("abb", 3, ["zone b may stop 2 of 2", "in 2 of the 3 zones"]),
            ("ab-", 3, [all, "--zone is missing on 1 of 3 members"]),
            ("abc", 2, ["of 2 partitions:", "fewer than 3 replicas"]),
            ("abcc", 4, ["zone c may stop 2 of 2 partitions:", "half of their replicas"]),
            ("abccc", 3, ["zone c may stop the controller:", "half of their replicas"]),
        ] {
            let text = risk(&cluster(zones, replicas)).expect(zones);
            assert!(parts.iter().all(|part| text.contains(part)), "{zones}: {text}");
        }
    }

    #[test]
    fn enough_zones_and_clusters_for_development_are_not_mentioned() {
        for (zones, replicas) in [("abc", 3), ("aabbcc", 5), ("abcd-", 5), ("-", 3), ("a", 3)] {
            assert_eq!(risk(&cluster(zones, replicas)), None, "{zones}");
        }
        for ips in [[[127, 0, 0, 1], [127, 0, 0, 2]], [[10, 0, 0, 1]; 2]] {
            let mut map = cluster("--", 3);
            for (member, ip) in map.members.values_mut().zip(ips) {
                member.endpoints.peer.set_ip(Ipv4Addr::from(ip).into());
            }
            assert_eq!(risk(&map), None);
        }
    }
}
