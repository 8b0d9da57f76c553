//! Refuses a node whose Redis ports are swapped, because it was started for the other mode, standalone or sharded.
//!
//! Its clients would use the address of one port, and get the keys or the protocol of the other.

use scatterhoard_ring::{ClusterMap, Member, Sharding};

use crate::config::Config;
use crate::start_error::StartError;

/// Distance from the main Redis port to the one that a node derives from it.
const PORT_OFFSET: i32 = 1000;

/// The mode that the order of a member's ports shows, also for earlier releases. `None`: they were chosen freely.
pub(crate) fn of_member(member: &Member) -> Option<Sharding> {
    let endpoints = &member.endpoints;
    match i32::from(endpoints.listen.port()) - i32::from(endpoints.any_key.port()) {
        PORT_OFFSET => Some(Sharding::Unsharded),
        offset if offset == -PORT_OFFSET => Some(Sharding::Sharded),
        _ => None,
    }
}

/// `--any-key-database-0` can give a cluster the ports of the other mode. Then that flag or the members' ports agree.
pub(super) fn check(config: &Config, map: &ClusterMap) -> Result<(), StartError> {
    let mode = map.settings.any_key_database_0;
    if config.ports_mode.is_none_or(|it| it == mode)
        || config.any_key_database_0 == mode
        || map.members.values().all(|it| of_member(it) == config.ports_mode)
    {
        return Ok(());
    }
    let (cluster, remedy) = match mode {
        Sharding::Unsharded => {
            ("standalone", "with --standalone, or a redis.conf without cluster-enabled")
        }
        _ => ("sharded", "without --standalone, or with `cluster-enabled yes` in its redis.conf"),
    };
    Err(StartError::Refused(format!(
        "the cluster is {cluster}, and the two Redis ports of this node are swapped: start it {remedy}, or choose its \
         ports with --listen and --any-key"
    )))
}
