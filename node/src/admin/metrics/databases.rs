//! Metrics of each database.

use scatterhoard_ring::Database;

use super::MetricsPage;
use crate::admin::context::AdminContext;
use crate::admin::database_usage;

pub(super) fn write(page: &mut MetricsPage, core: &AdminContext) {
    page.gauge(
        "hoard_memory_protected_bytes",
        "Bytes of keys and values on this node in databases that are never evicted.",
        core.partitions.memory.protected_bytes(),
    );
    let (map, routes) = (core.member_map(), core.partitions.routing.load());
    let mut family = |name, kind, help, value: &dyn Fn(Database) -> u64| {
        page.family(name, kind, help);
        let Some(map) = &map else { return };
        for database in database_usage::all(map) {
            let label =
                map.any_key_number(database).map_or("sharded".to_owned(), |it| it.to_string());
            page.labelled(name, &[("db", &label)], value(database));
        }
    };
    let help = "Bytes of keys and values in the replicas of a database on this node.";
    family("hoard_database_bytes", "gauge", help, &|database| {
        let replicas = routes.all_local().filter(|it| it.id.database() == database);
        replicas.map(|it| it.store.lock().bytes()).sum()
    });
    let help = "Keys of a database that this node has evicted as a leader.";
    family("hoard_database_evicted_keys_total", "counter", help, &|it| {
        core.shared.stats.evicted_from(it)
    });
    let help = "1 if the database is in noeviction-databases.";
    family("hoard_database_protected", "gauge", help, &|it| core.shared.is_protected(it).into());
}
