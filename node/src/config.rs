//! Startup configuration of a node.

pub(crate) mod memory_size;
pub mod units;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use scatterhoard_cluster::Secret;
use scatterhoard_ring::{ClusterSettings, ClusterVersion, Sharding};
use scatterhoard_store::{EventFilter, Policy};

/// Startup configuration of a node. Created from the command line, or by a test.
///
/// Later releases add fields, so complete a literal with `..Config::default()`.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the node for users; it stays the same after a restart. Default: the peer address. `1..=64`
    /// bytes.
    pub name: Option<String>,
    /// True if at most one process has the name at any time, at any address. Whatever starts this node must
    /// guarantee this. A process that answers with the name then proves that all earlier ones have ended.
    /// Requires a name, and a `join` list that leads to all nodes.
    pub exclusive_name: bool,
    /// Failure domain of the node. At most 64 bytes.
    pub zone: String,
    /// Redis port, cluster mode.
    pub listen: SocketAddr,
    /// Redis port for any key.
    pub any_key: SocketAddr,
    /// HTTP port: metrics, health, administration.
    pub http: SocketAddr,
    /// Peer port: RPC (TCP) and gossip (UDP).
    pub peer: SocketAddr,
    /// Advertised address, if it differs from the listen addresses.
    pub advertise: Option<IpAddr>,
    /// Host name of the advertised address, if it has one: HTTP requests may use it.
    pub advertise_name: Option<String>,
    /// Advertised address of the cluster-mode port for clients.
    pub advertise_listen: Option<SocketAddr>,
    /// Advertised address of the any-key port.
    pub advertise_any_key: Option<SocketAddr>,
    /// Advertised address of the HTTP port.
    pub advertise_http: Option<SocketAddr>,
    /// Advertised host name of this machine; empty if there is none. See
    /// [`Member::hostname`](scatterhoard_ring::Member::hostname).
    pub hostname: String,
    /// Endpoint type of other nodes in the replies to cluster clients.
    pub preferred_endpoint: PreferredEndpoint,
    /// Peer addresses of the cluster to join, `host:port` each. Empty: create a cluster.
    pub join: Vec<String>,
    /// Time that a node without other nodes in `join` waits before it creates a cluster, so that members of
    /// an existing one can contact it. They try every 250 ms.
    pub contact_timeout: Duration,
    /// For a new cluster: replicas of each partition, `1..=7`.
    pub replicas: u8,
    /// For a new cluster: minimum number of voters for writes to a partition.
    pub replicas_min: u8,
    /// For a new cluster: number of partitions, `1..=1024`.
    pub partitions: u16,
    /// For a new cluster: time after which an unresponsive member is removed, within
    /// [`Config::replace_after_bounds`].
    pub replace_after: Duration,
    /// Memory limit for keys and values, including replicas, in bytes. 0: no limit.
    pub maxmemory: u64,
    /// Eviction policy at the memory limit.
    pub maxmemory_policy: Policy,
    /// Maximum size of a value and of a command argument, in bytes.
    pub value_bytes_max: usize,
    /// Maximum number of clients, for both Redis ports together.
    pub clients_max: usize,
    /// Upper limit for `CONFIG SET maxclients`, from the file descriptor limit of the process.
    pub clients_limit: usize,
    /// Time without data after which the machine of a client is probed. Zero: never.
    pub tcp_keepalive: Duration,
    /// Time without a request after which a client is disconnected. Zero: never.
    pub idle_timeout: Duration,
    /// Password of the default user, if one is required. Also protects HTTP requests that change something.
    pub requirepass: Option<String>,
    /// Token for HTTP requests that change something or return data of clients. Without it they need `requirepass`.
    pub admin_token: Option<String>,
    /// Shared secret that authenticates peers and gossip.
    pub secret: Option<Secret>,
    /// Rejects a configuration that allows unauthenticated access from other machines: `requirepass` is
    /// required unless `listen`, `any_key` and `http` are loopback addresses, and `secret` is required unless
    /// `peer` is one.
    pub protected_mode: bool,
    /// Size of a replica's log at which it is compacted, in bytes. A larger log lets a follower be away
    /// longer without a snapshot, but reduces the memory for keys.
    pub log_bytes_max: usize,
    /// Memory limit for pending writes to databases, including replicas, in bytes. Not part of `maxmemory`.
    pub pending_max: u64,
    /// Memory for cached values of keys that other nodes lead, in bytes. 0: no cache.
    pub near_cache_bytes: u64,
    /// Maximum staleness of reads from this cache, within [`Config::near_staleness_bounds`].
    pub near_staleness_max: Duration,
    /// Default consistency of reads on the any-key port for keys that other nodes lead. Clients can override
    /// it.
    pub any_key_reads: AnyKeyReads,
    /// Initial value of `notify-keyspace-events`.
    pub keyspace_events: EventFilter,
    /// Time after which the outcome of a write is unknown (`INDOUBT`).
    pub write_timeout: Duration,
    /// The database 0 of clients on the any-key port, if this node creates the cluster.
    pub any_key_database_0: Sharding,
    /// Time after which a script or a transaction is stopped, without effect.
    pub script_timeout: Duration,
    /// Timeout for leaving the cluster.
    pub leave_timeout: Duration,
    /// Time for which all members must support a higher cluster version before the cluster changes to it. `None`: it
    /// waits for an operator, as long as this node is a member.
    pub auto_upgrade_after: Option<Duration>,
    /// The highest cluster version that this node offers. With a lower one, it acts like an earlier release.
    pub cluster_version_max: ClusterVersion,
}

impl Config {
    /// Maximum length of a name or a zone, in bytes.
    pub const LABEL_BYTES_MAX: usize = scatterhoard_ring::LABEL_BYTES_MAX;

    /// Returns true if the name is valid for `hostname`.
    #[must_use]
    pub fn is_hostname(name: &str) -> bool {
        scatterhoard_ring::is_hostname(name)
    }

    /// Valid range of `near_staleness_max`: long enough for invalidations to arrive in time, and short enough
    /// for a cached value to be useful.
    #[must_use]
    pub const fn near_staleness_bounds() -> RangeInclusive<Duration> {
        Duration::from_millis(20)..=Duration::from_secs(60)
    }

    /// Valid range of `replace_after`. The minimum is the longest election timeout, so that no member is
    /// removed before its Raft groups have noticed the failure. The maximum is the range of the cluster map's
    /// 32 bits of milliseconds.
    #[must_use]
    pub fn replace_after_bounds() -> RangeInclusive<Duration> {
        let minimum = ClusterSettings::default().election_ms_max;
        Duration::from_millis(minimum.into())..=Duration::from_millis(u32::MAX.into())
    }

    /// An address that protected mode forbids: reachable from other machines without a password or secret.
    pub(crate) fn unprotected_address(&self) -> Option<SocketAddr> {
        let has_password = self.requirepass.as_ref().is_some_and(|password| !password.is_empty());
        let open_to_clients = self.client_address_beyond_loopback().filter(|_| !has_password);
        let open_to_peers =
            Some(self.peer).filter(|peer| is_beyond_loopback(peer) && self.secret.is_none());
        open_to_clients.or(open_to_peers).filter(|_| self.protected_mode)
    }

    /// An address at which clients on other machines can reach this node.
    pub(crate) fn client_address_beyond_loopback(&self) -> Option<SocketAddr> {
        [self.listen, self.any_key, self.http].into_iter().find(is_beyond_loopback)
    }
}

fn is_beyond_loopback(address: &SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// Consistency of reads on the any-key port for keys that other nodes lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyKeyReads {
    /// Reads go to the leader and are linearizable.
    Leader,
    /// Reads use cached values if available, with a staleness of at most [`Config::near_staleness_max`].
    Near,
}

/// Endpoint type in the replies to cluster clients. Redis, `cluster-preferred-endpoint-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreferredEndpoint {
    /// The IP address.
    Ip,
    /// The host name, or the IP address if the node has none.
    Hostname,
    /// Only the port: clients use the host that they are connected to.
    Unknown,
}

impl PreferredEndpoint {
    /// All endpoint types.
    pub const ALL: [Self; 3] = [Self::Ip, Self::Hostname, Self::Unknown];

    /// The name in the configuration of Redis.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ip => "ip",
            Self::Hostname => "hostname",
            Self::Unknown => "unknown-endpoint",
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            name: None,
            exclusive_name: false,
            zone: String::new(),
            listen: local(6379),
            any_key: local(7379),
            http: local(8379),
            peer: local(16_379),
            advertise: None,
            advertise_name: None,
            advertise_listen: None,
            advertise_any_key: None,
            advertise_http: None,
            hostname: String::new(),
            preferred_endpoint: PreferredEndpoint::Ip,
            join: Vec::new(),
            contact_timeout: Duration::from_secs(1),
            replicas: 3,
            replicas_min: 1,
            partitions: 8,
            replace_after: Duration::from_secs(30),
            maxmemory: 0,
            maxmemory_policy: Policy::NoEviction,
            value_bytes_max: 64 << 20,
            clients_max: 10_000,
            clients_limit: usize::MAX,
            tcp_keepalive: Duration::from_secs(300),
            idle_timeout: Duration::ZERO,
            requirepass: None,
            admin_token: None,
            secret: None,
            protected_mode: true,
            log_bytes_max: 2 << 20,
            pending_max: 64 << 20,
            near_cache_bytes: 64 << 20,
            near_staleness_max: Duration::from_millis(200),
            any_key_reads: AnyKeyReads::Leader,
            keyspace_events: EventFilter::default(),
            write_timeout: Duration::from_secs(2),
            any_key_database_0: Sharding::Sharded,
            script_timeout: Duration::from_secs(10),
            leave_timeout: Duration::from_secs(20),
            auto_upgrade_after: Some(Duration::from_mins(10)),
            cluster_version_max: ClusterVersion::LATEST,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_other_machines_reach_need_a_password_or_a_secret() {
        let check = |config: Config, open: Option<&str>| {
            assert_eq!(config.unprotected_address(), open.map(at));
            let config = Config { protected_mode: false, ..config };
            assert_eq!(config.unprotected_address(), None);
        };
        let config = Config::default;
        check(config(), None);
        check(Config { listen: at("[::1]:1"), ..config() }, None);
        check(Config { listen: at("[::ffff:127.0.0.2]:1"), ..config() }, None);
        check(Config { listen: at("0.0.0.0:1"), ..config() }, Some("0.0.0.0:1"));
        check(Config { any_key: at("10.0.0.5:1"), ..config() }, Some("10.0.0.5:1"));
        check(Config { http: at("[::]:1"), ..config() }, Some("[::]:1"));
        check(Config { peer: at("10.0.0.5:1"), ..config() }, Some("10.0.0.5:1"));

        let password = |text: &str| Config { requirepass: Some(text.to_owned()), ..config() };
        check(Config { http: at("10.0.0.5:1"), ..password("") }, Some("10.0.0.5:1"));
        check(Config { http: at("10.0.0.5:1"), ..password("a") }, None);
        check(Config { peer: at("10.0.0.5:1"), ..password("a") }, Some("10.0.0.5:1"));
        let secret = Secret::parse(b"a").ok();
        check(Config { peer: at("10.0.0.5:1"), secret, ..config() }, None);
    }

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }
}
