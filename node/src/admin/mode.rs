//! The mode of a cluster, standalone or sharded, and the members that were started for the other one.
//!
//! Such a node is [refused](ports_mode), unless it has chosen its ports or runs an earlier release.

use scatterhoard_api::DatabaseSettings;
use scatterhoard_ring::{ClusterMap, Database, Member, Sharding};

use crate::control::admission::membership::ports_mode;

pub(super) fn is_standalone(map: &ClusterMap) -> bool {
    map.settings.any_key_database_0 == Sharding::Unsharded
}

pub(super) fn database_settings(map: &ClusterMap) -> DatabaseSettings {
    DatabaseSettings {
        sharded_database: map.any_key_number(Database::ZERO),
        noeviction_databases: map.databases.noeviction.numbers().collect(),
        divide_plain_multi: map.databases.divides_plain_multi,
    }
}

/// A warning if some members have the cluster port as their main port, and others the any-key port, which has other keys.
pub(super) fn swapped_ports(map: &ClusterMap) -> Option<String> {
    let with_ports_of =
        |mode| map.members.values().filter(move |it| ports_mode::of_member(it) == Some(mode));
    if !is_standalone(map) || with_ports_of(Sharding::Unsharded).next().is_none() {
        return None;
    }
    let mut swapped = with_ports_of(Sharding::Sharded);
    let Member { name, endpoints, .. } = swapped.next()?;
    let others = match swapped.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "{name}{others} must be restarted with --standalone: clients of {} see other keys than those of the standalone members",
        endpoints.listen
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::fixture;

    #[test]
    fn only_a_standalone_cluster_with_both_orders_of_ports_gets_a_warning() {
        let (standalone, sharded, chosen) = ((7379, 6379), (6379, 7379), (7001, 7002));
        for (database_0, ports, expected) in [
            (Sharding::Unsharded, [standalone, chosen, sharded], Some("n3")),
            (Sharding::Unsharded, [sharded, standalone, sharded], Some("n1 and 1 more")),
            (Sharding::Unsharded, [standalone, standalone, chosen], None),
            (Sharding::Unsharded, [sharded; 3], None),
            (Sharding::Sharded, [standalone, sharded, sharded], None),
        ] {
            let mut map = fixture::map(&[100; 3], 1);
            map.settings.any_key_database_0 = database_0;
            for (member, (listen, any_key)) in map.members.values_mut().zip(ports) {
                member.endpoints.listen.set_port(listen);
                member.endpoints.any_key.set_port(any_key);
            }
            let warning = swapped_ports(&map);
            assert_eq!(warning.as_deref().and_then(|it| it.split(" must ").next()), expected);
        }
    }
}
