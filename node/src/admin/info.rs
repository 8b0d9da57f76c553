//! `INFO`: the sections and fields of Redis, with CR LF line ends.
//!
//! Contains the fields that clients, exporters and dashboards read. Fields of missing features (such as
//! forks) are 0 if tools expect them, and omitted otherwise.

mod defrag;
mod persistence;

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use scatterhoard_api::compression_ratio;
use scatterhoard_ring::Database;
use scatterhoard_script::REDIS_VERSION;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::cluster_view::hex_of;
use crate::admin::compression;
use crate::admin::context::AdminContext;
use crate::admin::partitioning::visible_generation;
use crate::admin::roles::{self, Address, Masters, Role};
use crate::clock::WallClock as _;
use crate::control::observation::memory_usage::{MemoryUsage, read_proc, read_proc_bytes};
use crate::origin::Origin;
use crate::partition::Partition;
use crate::shared::VERSION;
use crate::stats::{CommandCount, Lookups, Rates};

/// The port and the database of the client that asks.
#[derive(Clone, Copy)]
pub(crate) struct Viewer {
    pub(crate) origin: Origin,
    pub(crate) database: Database,
}

/// A section: its name, whether `INFO` without arguments includes it, and the function that writes its
/// fields.
struct Section {
    name: &'static str,
    by_default: bool,
    write: fn(&AdminContext, Viewer, &mut Lines),
}

const SECTIONS: [Section; 13] = [
    Section { name: "Server", by_default: true, write: server },
    Section { name: "Clients", by_default: true, write: clients },
    Section { name: "Memory", by_default: true, write: memory },
    Section { name: "Persistence", by_default: true, write: persistence::write },
    Section { name: "Stats", by_default: true, write: stats },
    REPLICATION,
    Section { name: "CPU", by_default: true, write: cpu },
    Section { name: "Modules", by_default: true, write: |_, _, _| {} },
    Section { name: "Commandstats", by_default: false, write: commands },
    Section { name: "Errorstats", by_default: true, write: errors },
    Section { name: "Latencystats", by_default: false, write: latencies },
    Section { name: "Cluster", by_default: true, write: cluster },
    KEYSPACE,
];

const REPLICATION: Section = Section { name: "Replication", by_default: true, write: replication };

/// The last section. Its fields may need other nodes, so the caller appends them: [`put_keyspace`].
const KEYSPACE: Section = Section { name: "Keyspace", by_default: true, write: |_, _, _| {} };

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabaseSize {
    pub(crate) keys_count: u64,
    /// Keys with a deadline.
    pub(crate) expires_count: u64,
    /// An estimate for these keys.
    pub(crate) mean_ttl_ms: u64,
    /// Hashes with a deadline of a field.
    pub(crate) expiring_hashes_count: u64,
}

impl DatabaseSize {
    /// The size of two partitions together.
    pub(crate) fn plus(self, other: Self) -> Self {
        let expires_count = self.expires_count.saturating_add(other.expires_count);
        let share = |it: Self| {
            u128::from(it.mean_ttl_ms) * u128::from(it.expires_count)
                / u128::from(expires_count.max(1))
        };
        Self {
            keys_count: self.keys_count.saturating_add(other.keys_count),
            expires_count,
            mean_ttl_ms: (share(self) + share(other)) as u64,
            expiring_hashes_count: self
                .expiring_hashes_count
                .saturating_add(other.expiring_hashes_count),
        }
    }
}

/// The requested sections, or the default sections if none is requested, in a fixed order.
pub(crate) fn text(core: &AdminContext, viewer: Viewer, requested: &[&[u8]]) -> String {
    let mut lines = Lines(String::with_capacity(4096));
    for section in SECTIONS.iter().filter(|section| is_requested(section, requested)) {
        if !lines.0.is_empty() {
            lines.0.push_str("\r\n");
        }
        lines.0.push_str("# ");
        lines.0.push_str(section.name);
        lines.0.push_str("\r\n");
        (section.write)(core, viewer, &mut lines);
    }
    lines.0
}

/// Returns true if these sections show the role of the node.
pub(crate) fn has_role(requested: &[&[u8]]) -> bool {
    is_requested(&REPLICATION, requested)
}

fn is_requested(section: &Section, requested: &[&[u8]]) -> bool {
    let is = |requested: &[u8], name: &str| requested.eq_ignore_ascii_case(name.as_bytes());
    let mut matches = requested.iter().map(|requested| {
        is(requested, "all")
            || is(requested, "everything")
            || is(requested, section.name)
            || (is(requested, "default") && section.by_default)
    });
    if requested.is_empty() { section.by_default } else { matches.any(|is_match| is_match) }
}

/// Lines of `field:value`.
struct Lines(String);

impl Lines {
    fn put(&mut self, field: impl Display, value: impl Display) {
        use std::fmt::Write as _;
        write!(self.0, "{field}:{value}\r\n").expect("a String accepts all writes");
    }
}

/// The replica here that uses the most memory.
fn largest_partition(core: &AdminContext) -> Option<(Arc<Partition>, u64)> {
    let routes = core.partitions.routing.load();
    let sizes =
        routes.all_local().map(|partition| (Arc::clone(partition), partition.store.lock().bytes()));
    sizes.max_by_key(|(_, bytes)| *bytes)
}

/// `MEMORY DOCTOR`
pub(crate) fn memory_advice(core: &AdminContext) -> String {
    let (used, max) = (core.partitions.memory.used_bytes(), core.shared.settings.maxmemory());
    let mut advice = String::new();
    if max > 0 && used > max / 10 * 9 {
        let (used, max) = (human_bytes(used), human_bytes(max));
        advice += &format!("Keys and values take {used} of {max} (maxmemory). ");
        if let Some((partition, bytes)) = largest_partition(core) {
            let (first, last) = (partition.slots.first(), partition.slots.last());
            let (id, bytes) = (partition.id, human_bytes(bytes));
            advice += &format!(
                "The largest partition here is {id}, slots {first} to {last}, with {bytes}. "
            );
        }
        advice.push_str(match (core.shared.settings.refuses_when_full(), core.partitions.memory.can_evict()) {
            (true, _) => "The policy is noeviction: writes that need memory are refused.\n",
            _ if core.partitions.memory.is_full_of_protected_keys() => {
                "The keys of noeviction-databases fill it: writes that need memory are refused.\n"
            }
            (false, false) => {
                "The policy evicts only keys with a TTL, and there are none: writes that need memory are refused.\n"
            }
            (false, true) => "Keys are evicted.\n",
        });
    }
    let (pending, pending_max) =
        (core.partitions.memory.pending_bytes(), core.shared.settings.pending_max());
    if pending > pending_max / 10 * 9 {
        let (pending, pending_max) = (human_bytes(pending), human_bytes(pending_max));
        advice += &format!(
            "Pending writes to databases take {pending} of {pending_max} (pending-max). Above it, new ones are \
             refused until others have been written: `hoard queues` shows them.\n"
        );
    }
    for partition in core.partitions.routing.load().all_led() {
        if partition.group.follower_excess_bytes() > 0 {
            let id = partition.id;
            advice += &format!(
                "Partition {id} is limited by another node with a replica of it: its memory is full.\n"
            );
        }
    }
    if advice.is_empty() { "No memory issue was found.\n".to_owned() } else { advice }
}

fn server(core: &AdminContext, Viewer { origin, .. }: Viewer, lines: &mut Lines) {
    let port = match origin {
        Origin::Cluster | Origin::Peer => core.shared.bound.listen.port(),
        Origin::AnyKey => core.shared.bound.any_key.port(),
    };
    let uptime = Instant::now().saturating_duration_since(core.shared.started).as_secs();
    let now = core.shared.wall.now().millis();
    lines.put("redis_version", REDIS_VERSION);
    lines.put("server_name", "scatterhoard");
    lines.put("scatterhoard_version", VERSION);
    lines.put("redis_git_sha1", "00000000");
    lines.put("redis_git_dirty", 0);
    lines.put("redis_build_id", 0);
    lines.put("redis_mode", if origin == Origin::Cluster { "cluster" } else { "standalone" });
    lines.put("os", std::env::consts::OS);
    lines.put("arch_bits", usize::BITS);
    lines.put("multiplexing_api", "tokio");
    lines.put("process_id", std::process::id());
    lines.put("process_supervised", "no");
    lines.put("run_id", hex_of(core.shared.node));
    lines.put("tcp_port", port);
    lines.put("server_time_usec", now * 1000);
    lines.put("uptime_in_seconds", uptime);
    lines.put("uptime_in_days", uptime / 86_400);
    lines.put("hz", 5);
    lines.put("configured_hz", 5);
    lines.put("config_file", "");
    lines.put("io_threads_active", 0);
    lines.put("node_name", &core.shared.name);
    lines.put("availability_zone", &core.shared.config.zone);
    // For `hoard import`, `restore` and `export`, which must work without `CONFIG`.
    let settings = core.shared.cluster_map.newest().map(|map| map.settings).unwrap_or_default();
    lines.put("any_key_database_0", settings.any_key_database_0.name());
    if let Some(map) = core.shared.cluster_map.newest() {
        let sharded = map.any_key_number(scatterhoard_ring::Database::ZERO);
        lines.put("sharded_database", sharded.map(|it| it.to_string()).unwrap_or_default());
        lines.put("noeviction_databases", map.databases.noeviction);
        lines.put("divide_plain_multi", u8::from(map.databases.divides_plain_multi));
    }
    lines.put("proto_max_bulk_len", core.shared.value_bytes_max());
    lines.put("disabled_commands", core.shared.users.disabled_commands().join(","));
}

fn clients(core: &AdminContext, _: Viewer, lines: &mut Lines) {
    let clients = core.client_registry.stats();
    lines.put("connected_clients", clients.count);
    lines.put("any_key_clients", clients.any_key_count);
    lines.put("cluster_connections", 0);
    lines.put("maxclients", clients.count_max);
    lines.put("client_recent_max_input_buffer", clients.requests_bytes_max);
    lines.put("client_recent_max_output_buffer", clients.replies_bytes_max);
    lines.put("blocked_clients", clients.blocked_count);
    lines.put("tracking_clients", core.invalidation.tracking.stats().trackers_count);
    lines.put("pubsub_clients", clients.subscribed_count);
    lines.put("watching_clients", 0);
    lines.put("clients_in_timeout_table", 0);
    lines.put("total_watched_keys", 0);
    let awaited: Vec<_> = core
        .partitions
        .routing
        .load()
        .all_led()
        .iter()
        .map(|it| it.awaited_keys_counts())
        .collect();
    lines.put("total_blocking_keys", awaited.iter().map(|it| it.all).sum::<usize>());
    lines.put("total_blocking_keys_on_nokey", awaited.iter().map(|it| it.by_groups).sum::<usize>());
}

fn memory(core: &AdminContext, viewer: Viewer, lines: &mut Lines) {
    let memory = MemoryUsage::measure(&core.control);
    let (used, max) = (memory.used_bytes(), core.shared.settings.maxmemory());
    let (peak, system) = (core.shared.stats.memory_peak_bytes(), system_bytes().unwrap_or(0));
    lines.put("used_memory", used);
    lines.put("used_memory_human", human_bytes(used));
    lines.put("used_memory_rss", memory.resident_bytes);
    lines.put("used_memory_rss_human", human_bytes(memory.resident_bytes));
    lines.put("used_memory_peak", peak);
    lines.put("used_memory_peak_human", human_bytes(peak));
    lines.put("used_memory_peak_perc", percent(used, peak));
    lines.put("used_memory_overhead", memory.used_bytes() - memory.data_bytes);
    lines.put("used_memory_startup", 0);
    lines.put("used_memory_dataset", memory.data_bytes);
    lines.put("used_memory_dataset_perc", percent(memory.data_bytes, used));
    lines.put("total_system_memory", system);
    lines.put("total_system_memory_human", human_bytes(system));
    lines.put("used_memory_lua", 0);
    let (scripts_count, scripts_bytes) = core.shared.stats.cached_scripts();
    lines.put("used_memory_scripts", scripts_bytes);
    lines.put("number_of_cached_scripts", scripts_count);
    lines.put("maxmemory", max);
    lines.put("maxmemory_human", human_bytes(max));
    lines.put("maxmemory_policy", core.shared.reported_policy(viewer.database));
    lines.put("mem_protected_databases", core.partitions.memory.protected_bytes());
    lines.put("mem_fragmentation_ratio", format_args!("{:.2}", memory.fragmentation()));
    lines.put("mem_fragmentation_bytes", memory.resident_bytes.saturating_sub(used));
    lines.put("mem_not_counted_for_evict", used - memory.data_bytes);
    lines.put("mem_replication_backlog", 0);
    lines.put("mem_clients_slaves", 0);
    lines.put("mem_clients_normal", core.client_registry.stats().buffers_bytes);
    lines.put("mem_cluster_links", 0);
    lines.put("mem_aof_buffer", memory.queued_bytes);
    lines.put("mem_allocator", "jemalloc");
    defrag::put_memory(core, &memory, lines);
    put_compression(core, lines);
    if let Some((partition, bytes)) = largest_partition(core) {
        lines.put("mem_largest_partition", partition.id);
        lines.put("mem_largest_partition_bytes", bytes);
    }
    lines.put("mem_pending_writes", memory.pending_bytes);
    lines.put("pending_max", core.shared.settings.pending_max());
    lines.put("mem_replication_log", memory.log_bytes);
    lines.put("mem_tracking_table", memory.tracking_bytes);
    lines.put("mem_near_copies", memory.near_bytes);
    lines.put("mem_not_freed_yet", memory.garbage_bytes);
    lines.put("lazyfree_pending_objects", 0);
}

fn put_compression(core: &AdminContext, lines: &mut Lines) {
    let status = compression::status(core);
    let ratio = compression_ratio(status.plain_bytes, status.stored_bytes());
    lines.put("compression_mode", status.mode);
    lines.put("compression_plain_bytes", status.plain_bytes);
    lines.put("compression_saved_bytes", status.saved_bytes);
    lines.put("compression_ratio", format_args!("{ratio:.2}"));
    lines.put("compression_dictionaries", status.dictionaries);
    lines.put("compression_running", u8::from(status.running));
}

fn stats(core: &AdminContext, viewer: Viewer, lines: &mut Lines) {
    let (stats, Rates { commands, bytes_in, bytes_out }) =
        (&core.shared.stats, core.shared.stats.rates());
    let clients = core.client_registry.stats();
    let errors: u64 = stats.errors_by_name().values().sum();
    lines.put("total_connections_received", clients.admitted_count);
    lines.put("total_commands_processed", stats.commands_count());
    lines.put("instantaneous_ops_per_sec", commands.round() as u64);
    lines.put("total_net_input_bytes", stats.bytes_in());
    lines.put("total_net_output_bytes", stats.bytes_out());
    lines.put("instantaneous_input_kbps", format_args!("{:.2}", bytes_in / 1024.0));
    lines.put("instantaneous_output_kbps", format_args!("{:.2}", bytes_out / 1024.0));
    lines.put("rejected_connections", clients.rejected_count);
    lines.put("sync_full", 0);
    lines.put("sync_partial_ok", 0);
    lines.put("sync_partial_err", 0);
    lines.put("expired_keys", stats.expired_count());
    lines.put("expired_stale_perc", "0.00");
    lines.put("expired_time_cap_reached_count", 0);
    let evicted_count = match viewer.origin {
        // Cluster clients add up the nodes.
        Origin::Cluster => stats.evicted_count(),
        Origin::AnyKey | Origin::Peer => stats.applied_evictions_count(),
    };
    lines.put("evicted_keys", evicted_count);
    lines.put("acl_access_denied_auth", core.auth_throttle.failed_count());
    let [commands, keys, channels] = core.shared.users.log.denied_counts().map(|(_, count)| count);
    lines.put("acl_access_denied_cmd", commands);
    lines.put("acl_access_denied_key", keys);
    lines.put("acl_access_denied_channel", channels);
    lines.put("evicted_clients", clients.evicted_count);
    let Lookups { hits, misses } = match viewer.origin {
        Origin::Cluster => Lookups { hits: stats.hits(), misses: stats.misses() },
        Origin::AnyKey | Origin::Peer => stats.client_lookups(),
    };
    lines.put("keyspace_hits", hits);
    lines.put("keyspace_misses", misses);
    let pubsub = core.partitions.pubsub.stats();
    lines.put("pubsub_channels", pubsub.channels_count);
    lines.put("pubsub_patterns", pubsub.patterns_count);
    lines.put("pubsubshard_channels", pubsub.shard_channels_count);
    lines.put("pubsub_dropped_messages", pubsub.dropped_count);
    lines.put("client_output_buffer_limit_disconnections", pubsub.closed_count);
    defrag::put_stats(core, lines);
    lines.put("latest_fork_usec", 0);
    let tracked = core.invalidation.tracking.stats();
    lines.put("tracking_total_keys", tracked.keys_count);
    lines.put("tracking_total_items", tracked.items_count);
    lines.put("tracking_total_prefixes", tracked.prefixes_count);
    let near = core.invalidation.near.stats();
    lines.put("near_hits", near.hits);
    lines.put("near_misses", near.misses);
    lines.put("near_joined_loads", near.joined);
    lines.put("near_load_calls", near.load_requests);
    lines.put("near_resets", near.resets);
    lines.put("unexpected_error_replies", 0);
    lines.put("total_error_replies", errors);
}

/// The sum of the applied log indexes of this node's partitions.
pub(crate) fn replication_offset(core: &AdminContext) -> u64 {
    let applied = |partition: &Arc<crate::partition::Partition>| partition.group.applied_index();
    core.partitions.routing.load().all_local().map(applied).sum()
}

/// Replicas have no lag: their reads go to the leaders.
fn replication(core: &AdminContext, Viewer { origin, .. }: Viewer, lines: &mut Lines) {
    let offset = replication_offset(core);
    match roles::role(core, origin) {
        Role::Master { replicas } => {
            lines.put("role", "master");
            lines.put("connected_slaves", replicas.len());
            for (index, Address { host, port }) in replicas.iter().enumerate() {
                lines.put(
                    format_args!("slave{index}"),
                    format_args!("ip={host},port={port},state=online,offset={offset},lag=0"),
                );
            }
        }
        Role::Replica { master, is_connected } => {
            lines.put("role", "slave");
            lines.put("master_host", master.host);
            lines.put("master_port", master.port);
            lines.put("master_link_status", if is_connected { "up" } else { "down" });
            lines.put("master_last_io_seconds_ago", if is_connected { 0 } else { -1 });
            lines.put("master_sync_in_progress", 0);
            lines.put("slave_read_repl_offset", offset);
            lines.put("slave_repl_offset", offset);
            lines.put("slave_priority", 100);
            lines.put("slave_read_only", 0);
            lines.put("replica_announced", 1);
            lines.put("connected_slaves", 0);
        }
    }
    let source = match roles::masters(core, origin) {
        Masters::One(Some(master)) => master,
        Masters::One(None) | Masters::All => core.shared.node,
    };
    lines.put("master_failover_state", "no-failover");
    lines.put("master_replid", hex_of(source));
    lines.put("master_repl_offset", offset);
    lines.put("second_repl_offset", -1);
    lines.put("repl_backlog_active", 0);
    lines.put("repl_backlog_size", 0);
    lines.put("repl_backlog_first_byte_offset", 0);
    lines.put("repl_backlog_histlen", 0);
}

fn cpu(_: &AdminContext, _: Viewer, lines: &mut Lines) {
    let (user, system) = cpu_secs().unwrap_or((0.0, 0.0));
    lines.put("used_cpu_sys", format_args!("{system:.6}"));
    lines.put("used_cpu_user", format_args!("{user:.6}"));
    lines.put("used_cpu_sys_children", "0.000000");
    lines.put("used_cpu_user_children", "0.000000");
}

fn commands(core: &AdminContext, _: Viewer, lines: &mut Lines) {
    for count in core.shared.stats.commands() {
        let CommandCount { name, calls, script_calls, usec, rejected, failed, .. } = count;
        let calls = calls + script_calls;
        let each = usec as f64 / calls.max(1) as f64;
        lines.put(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={calls},usec={usec},usec_per_call={each:.2},rejected_calls={rejected},\
                 failed_calls={failed}"
            ),
        );
    }
}

/// Percentiles are the upper bounds of their histogram buckets: at most twice the real duration.
fn latencies(core: &AdminContext, _: Viewer, lines: &mut Lines) {
    for count in core.shared.stats.commands().iter().filter(|count| count.calls > 0) {
        let [p50, p99, p999] = [500, 990, 999].map(|per_mille| count.usec_max(per_mille));
        lines.put(
            format_args!("latency_percentiles_usec_{}", count.name),
            format_args!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000"),
        );
    }
}

fn errors(core: &AdminContext, _: Viewer, lines: &mut Lines) {
    for (code, count) in core.shared.stats.errors_by_name() {
        lines.put(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn cluster(core: &AdminContext, Viewer { origin, .. }: Viewer, lines: &mut Lines) {
    lines.put("cluster_enabled", u8::from(origin == Origin::Cluster));
    let map = core.shared.cluster_map.newest();
    if core.shared.settings.has_addresses_in_info() {
        let members = map.iter().flat_map(|map| map.members.values());
        let addresses = Vec::from_iter(members.map(|member| member.endpoints.any_key.to_string()));
        lines.put("any_key_addresses", addresses.join(","));
    }
    // Summed by slot, so that no merge of partitions cancels a recovery.
    let recoveries = map.iter().flat_map(|map| {
        map.partitions.iter().map(|(&id, partition)| {
            u64::from(visible_generation(map, id) - 1) * u64::from(partition.slots.len())
        })
    });
    lines.put("slot_recoveries", recoveries.sum::<u64>());
    if core.control.admission.leaving.load(Ordering::Relaxed) {
        lines.put("cluster_leaving", 1);
    }
}

/// Returns true if the [`text`] of these sections ends with the heading of the keyspace.
pub(crate) fn has_keyspace(requested: &[&[u8]]) -> bool {
    is_requested(&KEYSPACE, requested)
}

/// Appends a line for each database with keys. `sizes` starts with database 0.
pub(crate) fn put_keyspace(text: String, sizes: &[DatabaseSize]) -> String {
    let mut lines = Lines(text);
    for (index, size) in sizes.iter().enumerate().filter(|(_, size)| size.keys_count > 0) {
        let DatabaseSize { keys_count, expires_count, mean_ttl_ms, expiring_hashes_count } = size;
        lines.put(
            format_args!("db{index}"),
            format_args!("keys={keys_count},expires={expires_count},avg_ttl={mean_ttl_ms},subexpiry={expiring_hashes_count}"),
        );
    }
    lines.0
}

/// A percentage in Redis's format.
fn percent(part: u64, total: u64) -> String {
    format!("{:.2}%", if total == 0 { 0.0 } else { part as f64 / total as f64 * 100.0 })
}

/// Bytes in Redis's human-readable format. Redis, `bytesToHuman`.
fn human_bytes(bytes: u64) -> String {
    const KIB: f64 = 1024.0;
    let number = bytes as f64;
    match bytes {
        0..1024 => format!("{bytes}B"),
        1024..0x10_0000 => format!("{:.2}K", number / KIB),
        0x10_0000..0x4000_0000 => format!("{:.2}M", number / KIB.powi(2)),
        0x4000_0000..0x100_0000_0000 => format!("{:.2}G", number / KIB.powi(3)),
        0x100_0000_0000.. => format!("{:.2}T", number / KIB.powi(4)),
    }
}

/// Memory of the machine, at the first call.
fn system_bytes() -> Option<u64> {
    static BYTES: LazyLock<Option<u64>> =
        LazyLock::new(|| read_proc_bytes("/proc/meminfo", "MemTotal:"));
    *BYTES
}

/// User and system processor time of the process, in seconds. Linux, proc(5): fields 14 and 15 of `stat`, in
/// hundredths of a second, because `USER_HZ` is 100 for programs.
fn cpu_secs() -> Option<(f64, f64)> {
    let stat = read_proc("/proc/self/stat")?;
    // The second field is a name in parentheses that may contain spaces.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut secs = || Some(fields.next()?.parse::<u64>().ok()? as f64 / 100.0);
    Some((secs()?, secs()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_selected_by_name() {
        let chosen = |requested: &[&str]| {
            let requested: Vec<_> = requested.iter().map(|name| name.as_bytes()).collect();
            let chosen = SECTIONS.iter().filter(|section| is_requested(section, &requested));
            chosen.map(|section| section.name).collect::<Vec<_>>().join(" ")
        };
        let default = "Server Clients Memory Persistence Stats Replication CPU Modules Errorstats \
                     Cluster Keyspace";
        assert_eq!(chosen(&[]), default);
        assert_eq!(chosen(&["default"]), default);
        assert_eq!(chosen(&["SERVER", "keyspace", "foo"]), "Server Keyspace");
        assert_eq!(chosen(&["foo"]), "");
        assert_eq!(chosen(&["all"]).split(' ').count(), SECTIONS.len());
        assert_eq!(
            chosen(&["default", "commandstats", "latencystats"]).split(' ').count(),
            SECTIONS.len()
        );
    }

    #[test]
    fn sizes_are_formatted_as_in_redis() {
        for (bytes, text) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00K"),
            (1_788_296, "1.71M"),
            (25_276_514_304, "23.54G"),
            (1 << 41, "2.00T"),
        ] {
            assert_eq!(human_bytes(bytes), text);
        }
    }
}
