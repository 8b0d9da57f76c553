//! The settings of a node, each declared once.
//!
//! An entry is a field of [`Config`] with its default, and a method of [`NodeOptions`]. `#[doc(hidden)]` marks those that
//! only `hoard` and tests need. A block after it gives the field a flag, a variable, a key in both kinds of file
//! and a name in `CONFIG GET`. Its lines have this order:
//!
//! - `format`: the syntax and the bounds of the value; see [`super::format`].
//! - `flag`: the name and the help. The help lists the flags in the order of this table.
//! - `reject`, optional: a further rule. It returns the problem, as the rest of a sentence that begins with the flag.
//! - `scope` and `stored`, unless each node has its own value: the [`Scope`], and the value in the cluster map.
//! - `in_redis`, optional: the names that Redis or Valkey have for it.
//! - `config_set`, instead: the names under which `CONFIG SET` also changes it. The field is then only the initial
//!   value. [`RuntimeConfig`] has the current one, from a method with the name of the field.
//!
//! Fields without a block are only for programs, or `hoard` computes them from flags of its own (addresses, secrets from
//! files). If a part of the server holds the current value, `server/commands/config.rs` has its name
//! for `CONFIG`.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_cluster::Secret;
use scatterhoard_ring::{
    ClusterId, ClusterMap, ClusterVersion, DatabaseChange, DatabaseSet, LostMajority,
    PartitionCount, PersistenceMode, Sharding, VIRTUAL_NODES_DEFAULT, VIRTUAL_NODES_MAX, Weight,
};
use scatterhoard_store::{Compression, EventFilter, Policy, Trim};

use super::format::{
    ByteRate, Count, DatabaseNumber, Databases, EventClasses, EvictionPolicy, Factor, FileMode,
    Format, Fsync, LiveFormat, MemoryLimit, OneOf, Partitions, RequiredByDefault, SecretText,
    SecretTextOr, Size, Text, TextOr, Threshold, Time, WholeSeconds, YesMeans, YesNo,
};
use super::given::{Given, Marks};
use super::setting::{
    self, ClusterChange, Flag, Parameter, Scope, Section, Setter, Setting, declare_settings,
};
use super::{
    AnyKeyOrder, AnyKeyReads, ClientListener, NamedPorts, NodeOptions, PreferredEndpoint,
    RedisPaths, Requirement, Roles, TlsClientUser,
};
use crate::runtime_config::Live;

const REPLICAS: RangeInclusive<u8> = 1..=7;

const AUTO_UPGRADE_AFTER: Duration = Duration::from_mins(10);

declare_settings! {
    config {
        /// Redis port, cluster mode.
        listen: SocketAddr = local(6379),
        /// Redis port for any key.
        any_key: SocketAddr = local(7379),
        /// HTTP port: metrics, health, administration.
        http: SocketAddr = local(8379),
        /// Peer port: RPC (TCP) and gossip (UDP).
        peer: SocketAddr = local(16_379),
        /// Further addresses for Redis clients, which are not advertised. An entry with the address of `listen` or
        /// `any_key` only sets the TLS rule of that port. With any entry, `[::]` does not include IPv4 on any port for clients.
        listeners: Vec<ClientListener> = Vec::new(),
        /// Path of a Unix socket that behaves as the any-key port, without TLS.
        unixsocket: Option<PathBuf> = None,
        /// Permissions of `unixsocket`. `None`: the umask decides.
        unixsocket_mode: Option<u32> = None => {
            format: FileMode,
            flag: Flag {
                name: "unixsocketperm", value: "MODE", section: Section::Addresses,
                help: "Permissions of --unixsocket in octal digits, such as 770; a string in the file. \
                       0: the umask decides",
            },
            in_redis: ["unixsocketperm"],
        },
        /// True if clients can use only `unixsocket`: no Redis port is opened, and the HTTP port only with an `admin_token`.
        unixsocket_only: bool = false,
        /// Port for clients that are configured for Redis Sentinel.
        sentinel: Option<SocketAddr> = None,
        /// The name of the master that these clients ask for.
        sentinel_name: String = "mymaster".to_owned() => {
            format: Text,
            flag: Flag {
                name: "sentinel-name", value: "NAME", section: Section::Addresses,
                help: "Name of the master that clients of --sentinel ask for. Use the same on all nodes",
            },
            reject: |it| match it.sentinel_name.as_str() {
                "" => Some("is empty".to_owned()),
                name if name.contains(|c: char| c.is_whitespace() || c.is_control() || c == ',') => {
                    Some(format!("{name:?} may have no spaces, commas or control characters"))
                }
                name => long_label(name),
            },
        },
        /// Password of the Sentinel port, or the word `none` if it needs none. `None`: as on the Redis ports.
        sentinel_password: Option<String> = None => {
            format: SecretTextOr("the passwords of the Redis ports"),
            flag: Flag {
                name: "sentinel-password", value: "PASSWORD|none", section: Section::Addresses,
                help: "Password of --sentinel, or none for clients that send no password to Sentinel. That \
                       port shows the addresses of nodes, and no keys",
            },
        },
        /// Advertised address, if it differs from the listen addresses.
        advertise: Option<IpAddr> = None,
        /// Host name of the advertised address, if it has one: HTTP requests may use it.
        advertise_name: Option<String> = None,
        /// Advertised address of the cluster-mode port for clients.
        advertise_listen: Option<SocketAddr> = None,
        /// Advertised address of the any-key port.
        advertise_any_key: Option<SocketAddr> = None,
        /// Advertised address of the HTTP port.
        advertise_http: Option<SocketAddr> = None,
        /// Advertised host name of this machine; empty if there is none. See
        /// [`Member::hostname`](scatterhoard_ring::Member::hostname).
        hostname: String = String::new() => {
            format: Text,
            flag: Flag {
                name: "advertise-hostname", value: "NAME", section: Section::Addresses,
                help: "Host name of this machine, sent to clients in addition to its address. It is not \
                       resolved here",
            },
            reject: |it| (!Config::is_hostname(&it.hostname)).then(|| format!(
                "{:?} is no host name: it may have letters, digits, `-`, `.` and `_`, and no port",
                it.hostname
            )),
            in_redis: ["cluster-announce-hostname"],
        },
        /// Endpoint type of other nodes in the replies to cluster clients.
        preferred_endpoint: PreferredEndpoint = PreferredEndpoint::Ip => {
            format: OneOf(&PreferredEndpoint::ALL, PreferredEndpoint::name),
            flag: Flag {
                name: "preferred-endpoint-type", value: "TYPE", section: Section::Addresses,
                help: "Address type of nodes in replies to cluster clients: ip, hostname (their \
                       --advertise-hostname) or unknown-endpoint (clients use the host that they are \
                       connected to)",
            },
            reject: |it| (it.preferred_endpoint == PreferredEndpoint::Hostname && it.hostname.is_empty())
                .then(|| "hostname needs --advertise-hostname".to_owned()),
            in_redis: ["cluster-preferred-endpoint-type"],
        },
        /// Peer addresses of the cluster to join, `host:port` each. Empty: create a cluster.
        join: Vec<String> = Vec::new(),
        /// Time that a node without other nodes in `join` waits before it creates a cluster, so that members of
        /// an existing one can contact it. They try every 250 ms.
        contact_timeout: Duration = Duration::from_secs(1),
        /// Name of the node for users; it stays the same after a restart. Default: the peer address. `1..=64`
        /// bytes.
        name: Option<String> = None => {
            format: TextOr("the peer address"),
            flag: Flag {
                name: "name", value: "NAME", section: Section::Cluster,
                help: "Name of this node. It stays the same after a restart, and must be unique",
            },
            reject: |it| match it.name.as_deref()? {
                name if name.trim().is_empty() => Some("is empty".to_owned()),
                name => long_label(name),
            },
        },
        /// True if at most one process has the name at any time, at any address. Whatever starts this node must
        /// guarantee this. A process that answers with the name then proves that all earlier ones have ended.
        /// Requires a name, and a `join` list that leads to all nodes.
        exclusive_name: bool = false => {
            format: YesNo,
            flag: Flag {
                name: "exclusive-name", value: "yes|no", section: Section::Cluster,
                help: "yes or no: guarantees that at most one process has this --name at any time. An \
                       orchestrator can ensure this: a Kubernetes StatefulSet does, unless a pod is deleted \
                       with --force. A new node then replaces the previous one with its name, whatever its \
                       address, and proves that the previous one has terminated. If the guarantee is wrong, \
                       acknowledged writes are lost. Needs --name, and a --join that leads to all nodes",
            },
            reject: |it| (it.exclusive_name && (it.name.is_none() || it.join.is_empty()))
                .then(|| "yes needs --name, and --join with the addresses of all nodes".to_owned()),
        },
        /// Failure domain of the node. At most 64 bytes.
        zone: String = String::new() => {
            format: Text,
            flag: Flag {
                name: "zone", value: "ZONE", section: Section::Cluster,
                help: "Failure domain of this node, such as its rack or data centre: replicas are spread over \
                       zones",
            },
            reject: |it| long_label(&it.zone),
            in_redis: ["availability-zone"],
        },
        /// Factor for the points of this node on the ring, and for its share of the slots.
        weight: Weight = Weight::DEFAULT => {
            format: Factor,
            flag: Flag {
                name: "weight", value: "FACTOR", section: Section::Cluster,
                help: "Share of this node, 0.1 to 10: with 2, it stores and leads twice as many slots as a \
                       node with 1, as far as the replicas allow",
            },
        },
        /// Bytes per second that this node sends to new replicas, all together. 0: no limit.
        transfer_rate: u64 = 100 << 20 => {
            format: ByteRate,
            flag: Flag {
                name: "transfer-rate", value: "SIZE", section: Section::Cluster,
                help: "Bytes per second that this node sends to other nodes when replicas move; 0 is no limit",
            },
            config_set: ["transfer-rate"],
        },
        /// Shared secret that authenticates peers and gossip.
        secret: Option<Secret> = None,
        /// Encrypts the connections to other nodes, if there is a `secret`.
        peer_tls: bool = true => {
            format: YesNo,
            flag: Flag {
                name: "peer-tls", value: "yes|no", section: Section::Cluster,
                help: "yes or no: with --secret-file, encrypt the connections to other nodes. This needs no \
                       certificates",
            },
        },
        /// Token for HTTP requests that change something or return data of clients. Without it they need `requirepass`.
        admin_token: Option<String> = None,
        /// Rejects a configuration that allows unauthenticated access from other machines: `requirepass` is
        /// required unless all ports for clients have loopback addresses, and `secret` is required unless
        /// `peer` is one.
        protected_mode: bool = true => {
            format: YesNo,
            flag: Flag {
                name: "protected-mode", value: "yes|no", section: Section::Cluster,
                help: "yes or no: refuse to start if other machines can reach the Redis or HTTP ports without \
                       --requirepass, or the peer port without --secret-file",
            },
            in_redis: ["protected-mode"],
        },
        /// Timeout for leaving the cluster.
        leave_timeout: Duration = Duration::from_secs(20) => {
            format: Time::ANY,
            flag: Flag {
                name: "leave-timeout", value: "TIME", section: Section::Cluster,
                help: "Timeout for handing over leaderships and data after SIGTERM or `hoard leave`; `hoard \
                       drain` has none",
            },
        },
        /// Time for which all members must support a higher cluster version before the cluster changes to it. `None`: it
        /// waits for an operator, as long as this node is a member.
        auto_upgrade_after: Option<Duration> = Some(AUTO_UPGRADE_AFTER) => {
            format: YesMeans(AUTO_UPGRADE_AFTER),
            flag: Flag {
                name: "auto-upgrade", value: "yes|no", section: Section::Cluster,
                help: "yes or no: change to a higher cluster version after all members have supported it for \
                       ten minutes, which ends the possibility of a rollback. With no on any member, the \
                       cluster waits for `hoard upgrade`",
            },
        },
        /// The highest cluster version that this node offers. With a lower one, it acts like an earlier release.
        #[doc(hidden)]
        cluster_version_max: ClusterVersion = ClusterVersion::LATEST,
        /// For a new cluster: replicas of each partition, `1..=7`.
        replicas: u8 = 3 => {
            format: Count(REPLICAS),
            flag: Flag {
                name: "replicas", value: "N", section: Section::Bootstrap,
                help: "Number of replicas of every key, {bounds}. `hoard replicas` changes it later",
            },
            scope: Scope::Creation(Some("hoard replicas")),
            stored: |map| map.replica_counts().replicas,
        },
        /// For a new cluster: minimum number of voters for writes to a partition.
        replicas_min: u8 = 1 => {
            format: Count(REPLICAS),
            flag: Flag {
                name: "min-replicas", value: "N", section: Section::Bootstrap,
                help: "Minimum number of replicas with which a partition accepts writes, {bounds} and at most \
                       --replicas. `hoard replicas` changes it later",
            },
            reject: |it| (it.replicas_min > it.replicas)
                .then(|| format!("{} is more than --replicas {}", it.replicas_min, it.replicas)),
            scope: Scope::Creation(Some("hoard replicas --min")),
            stored: |map| map.replica_counts().replicas_min,
        },
        /// For a new cluster: number of partitions, `1..=1024`, or 0: they split and merge as nodes join and leave.
        partitions: u16 = Config::PARTITIONS_AUTO => {
            format: Partitions,
            flag: Flag {
                name: "partitions", value: "auto|N", section: Section::Bootstrap,
                help: "Number of partitions: auto (they split and merge as nodes join and leave) or {bounds} \
                       of equal size. `hoard partitions` changes it later",
            },
            scope: Scope::Creation(Some("hoard partitions")),
            stored: |map| match map.partitioning.count {
                PartitionCount::Auto => Config::PARTITIONS_AUTO,
                PartitionCount::Fixed(count) => count,
            },
        },
        /// For a new cluster: points on the ring of a node with weight 1, `1..=1024`.
        virtual_nodes: u16 = VIRTUAL_NODES_DEFAULT => {
            format: Count(1..=VIRTUAL_NODES_MAX),
            flag: Flag {
                name: "virtual-nodes", value: "N", section: Section::Bootstrap,
                help: "Points on the consistent-hash ring for each node with --weight 1, {bounds}",
            },
            scope: Scope::Creation(None),
            stored: |map| map.partitioning.virtual_nodes,
        },
        /// The database 0 of clients on the any-key port, if this node creates the cluster.
        any_key_database_0: Sharding = Sharding::Sharded => {
            format: OneOf(&[Sharding::Sharded, Sharding::Unsharded], Sharding::name),
            flag: Flag {
                name: "any-key-database-0", value: "MODE", section: Section::Bootstrap,
                help: "Database 0 of --any-key: sharded (the keys of cluster clients) or unsharded (separate \
                       keys in one partition, like databases 1 to 15: scripts and transactions can use any \
                       keys)",
            },
            scope: Scope::Creation(None),
            stored: |map| map.settings.any_key_database_0,
        },
        /// For a new cluster: time after which an unresponsive member is removed, within
        /// [`Config::replace_after_bounds`].
        replace_after: Duration = Duration::from_secs(30) => {
            format: Time(Config::replace_after_bounds()),
            flag: Flag {
                name: "replace-after", value: "TIME", section: Section::Bootstrap,
                help: "Time after which the replicas of an unresponsive node are re-created on other nodes, \
                       {bounds}",
            },
            reject: |it| match (it.replace_after, Config::replace_after_bounds().into_inner()) {
                (time, (min, _)) if time < min => Some(format!(
                    "{time:?} is less than {min:?}, which is how long followers may wait before they \
                     elect another leader"
                )),
                (time, (_, max)) => (time > max)
                    .then(|| format!("is more than {} days, the maximum", max.as_secs() / 86_400)),
            },
            scope: Scope::Creation(None),
            stored: |map| Duration::from_millis(map.settings.replace_after_ms.into()),
        },
        /// Memory limit for keys and values, including replicas, in bytes. 0: no limit.
        maxmemory: u64 = 0 => {
            format: MemoryLimit,
            flag: Flag {
                name: "maxmemory", value: "SIZE", section: Section::Memory,
                help: "Memory for keys and values, including all replicas on this node; 0 is no limit",
            },
            config_set: ["maxmemory"],
        },
        /// Eviction policy at the memory limit.
        maxmemory_policy: Policy = Policy::NoEviction => {
            format: EvictionPolicy,
            flag: Flag {
                name: "maxmemory-policy", value: "POLICY", section: Section::Memory,
                help: "Eviction policy when --maxmemory is used up: noeviction (writes are rejected), \
                       allkeys-adaptive (recommended for caches), allkeys-lru, allkeys-lfu, allkeys-lrm, \
                       allkeys-random, volatile-lru, volatile-lfu, volatile-lrm, volatile-random or volatile-ttl. \
                       The lrm policies ignore reads",
            },
            config_set: ["maxmemory-policy"],
        },
        /// Maximum size of a value and of a command argument, in bytes.
        value_bytes_max: usize = 64 << 20 => {
            // Clients need short arguments in any case. The maximum is the default of Redis.
            format: Size(1 << 10..=512 << 20),
            flag: Flag {
                name: "max-value", value: "SIZE", section: Section::Memory,
                help: "Maximum size of a value, and of an argument of a command, {bounds}. The cluster keeps \
                       the value of the node that created it; use the same on all nodes",
            },
            scope: Scope::Creation(None),
            stored: |map| map.settings.value_bytes_max as usize,
            in_redis: ["proto-max-bulk-len"],
        },
        /// Memory limit for pending writes to databases, including replicas, in bytes. Not part of `maxmemory`.
        pending_max: u64 = 64 << 20 => {
            format: MemoryLimit,
            flag: Flag {
                name: "pending-max", value: "SIZE", section: Section::Memory,
                help: "Memory for pending writes to databases, including all replicas on this node, in \
                       addition to --maxmemory. Above it, new writes are rejected until others have been \
                       written",
            },
            config_set: ["pending-max"],
        },
        /// Memory for cached values of keys that other nodes lead, in bytes. 0: no cache.
        near_cache_bytes: u64 = 64 << 20 => {
            format: MemoryLimit,
            flag: Flag {
                name: "near-cache-bytes", value: "SIZE", section: Section::Memory,
                help: "Memory for cached values of keys that other nodes lead, in addition to --maxmemory; \
                       used only for clients that allow near reads. 0 disables the cache",
            },
        },
        /// Size of a replica's log at which it is compacted, in bytes. A larger log lets a follower be away
        /// longer without a snapshot, but reduces the memory for keys.
        log_bytes_max: usize = 2 << 20,
        /// The largest `value_bytes_max` of a cluster that this node can join, if that is more than its own.
        #[doc(hidden)]
        joined_value_bytes_max: usize = 0,
        /// The folder for the data of this node. `None`: it is only in memory.
        data_dir: Option<PathBuf> = None,
        /// The dump, append-only file or manifest of a stopped Redis, which a new cluster imports. The program does the
        /// import: see [`Node::is_importing`](crate::Node::is_importing).
        #[doc(hidden)]
        takeover: Option<PathBuf> = None,
        /// For a new cluster with a `data_dir`: the mode of persistence. `None`: `everysec`.
        fsync: Option<PersistenceMode> = None => {
            format: Fsync,
            flag: Flag {
                name: "fsync", value: "MODE", section: Section::Memory,
                help: "With --data-dir, the writes that survive a power cut: always (all), everysec (all but the \
                       last 2 s), snapshot (those up to a snapshot each minute) or off. An edit applies to the whole \
                       cluster at a restart, but only `hoard persistence` turns it off",
            },
            scope: Scope::Creation(Some("hoard persistence")),
            stored: |map| Some(map.persistence.mode),
        },
        /// Password of the default user, if one is required. Also protects HTTP requests that change something.
        requirepass: Option<String> = None => {
            format: SecretText,
            flag: Flag {
                name: "requirepass", value: "PASSWORD", section: Section::Clients,
                help: "Password for AUTH, for HTTP requests that change something, and for other nodes without \
                       --secret-file. Prefer a variable or the file: `ps` shows the flag for a moment at the start",
            },
            in_redis: ["requirepass"],
        },
        /// File with users in the format of Redis. Its edits apply at a start, and by `ACL LOAD`.
        acl_file: Option<PathBuf> = None,
        /// Users, each as a line `user NAME RULE…`. They seed a new cluster instead of `acl_file`, and apply at this node
        /// until a command changes the users.
        users: Vec<String> = Vec::new(),
        /// Commands that no user may run at this node, whatever its rules.
        disabled_commands: Vec<String> = Vec::new(),
        /// True for the settings of a redis.conf.
        #[doc(hidden)]
        replaces_redis: bool = false,
        /// Names and values as for `CONFIG SET`, applied in this order before the first client is served. They override
        /// other fields. See [`Config::check_initial_setting`].
        initial_settings: Vec<(String, String)> = Vec::new(),
        /// PEM file with the certificate and its chain. Enables TLS on the Redis and HTTP ports.
        tls_cert: Option<PathBuf> = None,
        /// PEM file with the private key. `None`: it is in `tls_cert`.
        tls_key: Option<PathBuf> = None,
        /// PEM file with the authorities that issue the certificates of clients.
        tls_client_ca: Option<PathBuf> = None,
        /// Initial rule for plain clients. `None`: TLS is required if there is a `tls_cert`.
        tls: Option<Requirement> = None => {
            format: RequiredByDefault,
            flag: Flag {
                name: "tls", value: "optional|required", section: Section::Clients,
                help: "With --tls-cert: optional also serves plain clients on the same ports, required \
                       refuses them. /health and /ready never need TLS",
            },
            reject: |it| {
                let is_wanted = it.tls.is_some() || it.tls_key.is_some() || it.has_client_authorities();
                (is_wanted && it.tls_cert.is_none())
                    .then(|| "needs --tls-cert, and so do --tls-key and --tls-client-ca".to_owned())
            },
        },
        /// Rule for TLS clients without a certificate. `None`: one is required if there is a `tls_client_ca`.
        tls_auth_clients: Option<Requirement> = None => {
            format: RequiredByDefault,
            flag: Flag {
                name: "tls-auth-clients", value: "optional|required", section: Section::Clients,
                help: "With --tls-client-ca: optional also accepts TLS clients without a certificate",
            },
            reject: |it| (it.tls_auth_clients.is_some() && !it.has_client_authorities())
                .then(|| "needs --tls-client-ca".to_owned()),
            in_redis: ["tls-auth-clients"],
        },
        /// The field of a client certificate that selects a user.
        tls_client_user: TlsClientUser = TlsClientUser::Off => {
            format: OneOf(&[TlsClientUser::CommonName, TlsClientUser::Off], TlsClientUser::name),
            flag: Flag {
                name: "tls-client-user", value: "cn|off", section: Section::Clients,
                help: "With cn, a client is logged in without a password as the user that the common name of \
                       its certificate names",
            },
            reject: |it| (it.tls_client_user != TlsClientUser::Off && !it.has_client_authorities())
                .then(|| "needs --tls-client-ca".to_owned()),
            in_redis: ["tls-auth-clients-user"],
        },
        /// Maximum number of clients, for both Redis ports together.
        clients_max: usize = 10_000 => {
            format: Count(1..=1_000_000),
            flag: Flag {
                name: "max-clients", value: "N", section: Section::Clients,
                help: "Maximum number of clients on both Redis ports together. Reduced, with a warning, if \
                       the process may not open this many files and 256 more, or 320 with --data-dir \
                       (ulimit -Hn)",
            },
            in_redis: ["maxclients"],
        },
        /// Upper limit for `CONFIG SET maxclients`, from the file descriptor limit of the process.
        #[doc(hidden)]
        clients_limit: usize = usize::MAX,
        /// Time without data after which the machine of a client is probed. Zero: never.
        tcp_keepalive: Duration = Duration::from_secs(300) => {
            format: WholeSeconds,
            flag: Flag {
                name: "tcp-keepalive", value: "SECONDS", section: Section::Clients,
                help: "Seconds without data after which the machine of a client is probed. If it has \
                       vanished, its connection is closed after twice this time. 0: never",
            },
            config_set: ["tcp-keepalive"],
        },
        /// Time without a request after which a client is disconnected. Zero: never.
        idle_timeout: Duration = Duration::ZERO => {
            format: WholeSeconds,
            flag: Flag {
                name: "timeout", value: "SECONDS", section: Section::Clients,
                help: "Seconds without a request after which a client is disconnected, unless it is blocked \
                       or has subscriptions. 0: never",
            },
            config_set: ["timeout"],
        },
        /// Initial value of `notify-keyspace-events`.
        keyspace_events: EventFilter = EventFilter::default() => {
            format: EventClasses,
            flag: Flag {
                name: "notify-keyspace-events", value: "LETTERS", section: Section::Clients,
                help: "Keyspace notifications to publish, with the letters of Redis: for example Ex for \
                       expired keys, or KEA. Use the same on all nodes",
            },
            in_redis: ["notify-keyspace-events"],
        },
        /// Time after which the outcome of a write is unknown (`INDOUBT`).
        write_timeout: Duration = Duration::from_secs(2) => {
            format: Time::ANY,
            flag: Flag {
                name: "write-timeout", value: "TIME", section: Section::Clients,
                help: "Time that a write may wait for a majority, not counting long commands. Then its client \
                       gets an INDOUBT error, and the outcome is unknown; a write that was not proposed yet is \
                       cancelled",
            },
            reject: |it| it.write_timeout.is_zero()
                .then(|| "is 0: every write would be in doubt".to_owned()),
        },
        /// Time after which a script or a transaction is stopped, without effect.
        script_timeout: Duration = Duration::from_secs(10) => {
            format: Time::ANY,
            flag: Flag {
                name: "script-timeout", value: "TIME", section: Section::Clients,
                help: "Time after which a script or a transaction is stopped, without effect; other writes to \
                       its partition wait meanwhile. Use the same on all nodes",
            },
        },
        /// Default consistency of reads on the any-key port for keys that other nodes lead. Clients can override
        /// it.
        any_key_reads: AnyKeyReads = AnyKeyReads::Leader => {
            format: OneOf(&[AnyKeyReads::Leader, AnyKeyReads::Near], AnyKeyReads::name),
            flag: Flag {
                name: "any-key-reads", value: "leader|near", section: Section::Clients,
                help: "Read mode of --any-key for GET and MGET of keys that other nodes lead: leader (reads \
                       at the leader, linearizable) or near (cached values, at most --near-max-staleness \
                       old). A client can override this with CLIENT NEAR ON or OFF",
            },
        },
        /// Maximum staleness of reads from this cache, within [`Config::near_staleness_bounds`].
        near_staleness_max: Duration = Duration::from_millis(200) => {
            format: Time(Config::near_staleness_bounds()),
            flag: Flag {
                name: "near-max-staleness", value: "TIME", section: Section::Clients,
                help: "Maximum staleness of a cached value or of a replica read, regardless of lost messages \
                       between nodes, {bounds}",
            },
        },
        /// The release that this node states to its peers. Only simulations change it.
        #[doc(hidden)]
        release: &'static str = env!("CARGO_PKG_VERSION"),
        /// The files of Redis that saves write.
        #[doc(hidden)]
        redis_paths: Option<RedisPaths> = None,
        /// Without a `data_dir`: the folder for the record of those files.
        #[doc(hidden)]
        redis_state_dir: Option<PathBuf> = None,
        /// Enables defragmentation, if the program has called [`Node::defragment_with`](crate::Node::defragment_with).
        #[doc(hidden)]
        active_defrag: bool = true => {
            format: YesNo,
            flag: Flag {
                name: "activedefrag", value: "yes|no", section: Section::Memory,
                help: "yes or no: move keys and values out of sparsely used pages, so that these return to \
                       the system. It runs only while memory is fragmented",
            },
            config_set: ["activedefrag"],
        },
        /// The compression of strings in the memory of this node.
        compression: Compression = Compression::No => {
            format: OneOf(Compression::ALL, Compression::name),
            flag: Flag {
                name: "compression", value: "MODE", section: Section::Memory,
                help: "Compression of strings in memory: no, zstd (each value alone) or dictionary (with one that \
                       the node trains; also shrinks small values). Clients get the plain values. Use the same on \
                       all nodes. Without this setting, a node keeps the mode of its last run",
            },
            config_set: ["compression"],
        },
        /// For tests: one in this many strings is compressed by its write, even if it grows.
        #[doc(hidden)]
        forced_compression: Option<u64> = None,
        /// The databases whose keys are never evicted. The node adds them to those that its cluster protects.
        noeviction_databases: DatabaseSet = DatabaseSet::EMPTY => {
            format: Databases,
            flag: Flag {
                name: "noeviction-databases", value: "LIST", section: Section::Memory,
                help: "Databases whose keys are never evicted, by their numbers on --any-key, such as 0,2: for \
                       job queues beside a cache. It applies to the whole cluster, and stays until CONFIG SET replaces the list",
            },
            scope: Scope::Cluster(|it| ClusterChange::Databases(DatabaseChange::SetNoEviction(it.noeviction_databases))),
            stored: |map| map.databases.noeviction,
        },
        /// The databases in which this node answers reads from its followers, at most `near_staleness_max` old.
        replica_reads: DatabaseSet = DatabaseSet::EMPTY => {
            format: Databases,
            flag: Flag {
                name: "replica-reads", value: "LIST", section: Section::Clients,
                help: "Databases in which this node answers reads from its own replica, by their numbers on \
                       --any-key, such as 1. Values are at most --near-max-staleness old, so list no database \
                       with sessions, locks or jobs. A client can override this with CLIENT NEAR REPLICA or OFF",
            },
        },
        /// For a new cluster: the behaviour of a partition that can continue only without its last writes.
        lost_majority: LostMajority = LostMajority::Wait => {
            format: OneOf(&[LostMajority::Wait, LostMajority::Continue], LostMajority::name),
            flag: Flag {
                name: "lost-majority", value: "wait|continue", section: Section::Bootstrap,
                help: "If a partition has lost its majority, and an absent node may have its last writes: wait \
                       (for that node or an operator) or continue (without them, after --replace-after; for \
                       data that can be loaded again). CONFIG SET changes it later",
            },
            scope: Scope::Cluster(|it| ClusterChange::LostMajority(it.lost_majority)),
            stored: |map| map.recovery.lost_majority,
        },
        /// For a new cluster with an unsharded database 0: the number of the sharded database on the any-key port, `1..=15`.
        /// Unlike the flag, it does not turn on `divide_plain_multi`.
        sharded_database: Option<u8> = None => {
            format: DatabaseNumber,
            flag: Flag {
                name: "sharded-database", value: "N", section: Section::Bootstrap,
                help: "With --standalone: the database, 1 to 15, that is spread over all nodes. It makes yes the \
                       default of --divide-plain-multi. `hoard shard` does the same for a running cluster",
            },
            reject: |it| (it.sharded_database.is_some() && it.any_key_database_0 == Sharding::Sharded)
                .then(|| "needs --standalone or --any-key-database-0 unsharded: otherwise database 0 is the sharded one".to_owned()),
            scope: Scope::Creation(Some("hoard shard")),
            stored: |map| map.databases.sharded_number,
        },
        /// For a new cluster: true if the keys of the sharded database are independent. The any-key port then divides `MSET` and
        /// plain transactions with keys in several slots, and keeps the order of a pipeline only within a partition.
        divide_plain_multi: bool = false => {
            format: YesNo,
            flag: Flag {
                name: "divide-plain-multi", value: "yes|no", section: Section::Bootstrap,
                help: "yes or no: the sharded database is a cache of independent keys. --any-key then runs \
                       pipelines faster, without an order between partitions. It also accepts an MSET, or a \
                       MULTI that only writes or only reads strings, with keys in several slots; these are not \
                       atomic. CONFIG SET changes it later",
            },
            scope: Scope::Cluster(|it| ClusterChange::Databases(DatabaseChange::DividePlainMulti(it.divide_plain_multi))),
            stored: |map| map.databases.divides_plain_multi,
        },
        /// Name of the cluster. Nodes with different names refuse each other; one without a name matches any. It is not stored.
        cluster_name: Option<String> = None => {
            format: TextOr("no name, which matches any"),
            flag: Flag {
                name: "cluster-name", value: "NAME", section: Section::Cluster,
                help: "Name of the cluster: nodes with different names refuse each other. Give copies of \
                       data folders another name than their originals",
            },
            reject: |it| it.cluster_name.as_ref()?.trim().is_empty().then(|| "is empty".to_owned()),
        },
        /// Set if `advertise` was resolved from `advertise_name`. The node may then select another address of that name, and
        /// stop so that the program starts it there.
        #[doc(hidden)]
        named_ports: Option<NamedPorts> = None,
        /// The folder with the keys that this node has saved while it was alone, if this start does not load them.
        #[doc(hidden)]
        unloaded_folder: Option<PathBuf> = None,
        /// The cluster that has removed this node for its silence, with the addresses of its members. The node creates no other.
        #[doc(hidden)]
        rejoins: Option<(ClusterId, Vec<SocketAddr>)> = None,
        /// Set if the node joins again in the same process.
        #[doc(hidden)]
        kept_settings: Option<super::KeptSettings> = None,
        /// Order in which the commands of one connection to the any-key port take effect.
        any_key_order: AnyKeyOrder = AnyKeyOrder::Auto => {
            format: OneOf(&[AnyKeyOrder::Auto, AnyKeyOrder::Partition, AnyKeyOrder::Strict], AnyKeyOrder::name),
            flag: Flag {
                name: "any-key-order", value: "auto|partition|strict", section: Section::Clients,
                help: "Order of the commands of a pipeline on --any-key: strict (all keep their order; each change \
                       of the partition takes another round), partition (only those for the same partition \
                       do) or auto (all but consecutive reads do; as partition with --divide-plain-multi yes)",
            },
        },
        /// Folder with more authorities of clients, under the names that `openssl rehash` gives.
        tls_client_ca_dir: Option<PathBuf> = None,
        /// PEM file from which a `tls_cert` without a chain gets its intermediate authorities.
        tls_issuers: Option<PathBuf> = None,
        /// Folder with more intermediate authorities, under the names that `openssl rehash` gives.
        tls_issuers_dir: Option<PathBuf> = None,
        /// The roles that the any-key ports report to clients.
        roles: Roles = Roles::AllMasters => {
            format: OneOf(&[Roles::AllMasters, Roles::OneMaster], Roles::name),
            flag: Flag {
                name: "roles", value: "all-masters|one-master", section: Section::Clients,
                help: "Roles that --any-key reports in ROLE, INFO and HELLO: all-masters (for clients with a \
                       fixed address) or one-master (the others are its replicas; for Sentinel and other \
                       clients that search for the master). All serve every command. Use the same on all nodes",
            },
        },
        /// False if `INFO cluster` omits the field `any_key_addresses`, whose colons some programs cannot parse.
        has_addresses_in_info: bool = true => {
            format: YesNo,
            flag: Flag {
                name: "info-addresses", value: "yes|no", section: Section::Clients,
                help: "yes or no: list the members in INFO cluster. Ray needs no. `hoard import --follow` then \
                       uses only the nodes in its --to",
            },
            config_set: ["info-addresses"],
        },
        /// Time in microseconds from which a command is in the slow log; -1: none is.
        slow_usec: i64 = 10_000 => {
            format: Threshold,
            // `--slowlog-log-slower-than` is an argument of redis-server, which also selects the defaults of Redis.
            flag: Flag {
                name: "slow-threshold", value: "TIME|off", section: Section::Clients,
                help: "Time from which a command is in SLOWLOG. As in Redis, a number without a unit is in \
                       microseconds",
            },
            config_set: ["slowlog-log-slower-than"],
        },
        /// True if the Redis and Sentinel ports answer clients from other machines only with the error of protected mode.
        #[doc(hidden)]
        denies_remote_clients: bool = false,
        /// The `clients_max` that was given, if `clients_limit` has reduced it.
        #[doc(hidden)]
        clients_requested: Option<usize> = None,
        /// True if `ACL SETUSER` gives all channels to a user that is new or reset. Redis, `acl-pubsub-default`.
        #[doc(hidden)]
        users_start_with_channels: bool = false,
        /// The mode for which the any-key port was derived: unsharded with `--standalone`. `None`: that port was chosen.
        #[doc(hidden)]
        ports_mode: Option<Sharding> = None,
    }

    // Settings of Redis that only `CONFIG SET` changes. The defaults are those of Redis.
    without_flag {
        /// Maximum number of entries in the slow log. See [`Config::SLOW_LOG_COUNT_MAX`].
        slow_count_max: u64 = 128 => {
            format: Count(0..=u64::MAX),
            config_set: ["slowlog-max-len"],
        },
        /// Maximum number of entries in `ACL LOG`. See [`Config::ACL_LOG_COUNT_MAX`].
        acl_log_count_max: u64 = 128 => {
            format: Count(0..=u64::MAX),
            config_set: ["acllog-max-len"],
        },
        /// Threshold for latency events in milliseconds; 0: not monitored.
        latency_threshold_ms: u64 = 0 => {
            format: Count(0..=u64::MAX),
            config_set: ["latency-monitor-threshold"],
        },
        /// Time of a script in milliseconds after which writes to its partition get `BUSY` at once. 0: never.
        busy_threshold_ms: u64 = 5000 => {
            format: Count(0..=u64::MAX),
            config_set: ["busy-reply-threshold", "lua-time-limit"],
        },
        /// In the mode `snapshot`: false if writes are accepted although the disks fail or are full.
        stops_writes_on_save_error: bool = true => {
            format: YesNo,
            config_set: ["stop-writes-on-bgsave-error"],
        },
        /// Wasted memory that starts no defragmentation. Redis has 100 MiB, which is more than the data of a small cache.
        defrag_ignored_bytes: u64 = 16 << 20 => {
            format: MemoryLimit,
            config_set: ["active-defrag-ignore-bytes"],
        },
        /// Wasted memory, relative to the allocated memory, at which defragmentation starts.
        defrag_waste_percent_min: u32 = 10 => {
            format: Count(0..=1000_u32),
            config_set: ["active-defrag-threshold-lower"],
        },
        /// The same, at which it gets `defrag_cpu_percent_max`.
        defrag_waste_percent_max: u32 = 100 => {
            format: Count(0..=1000_u32),
            config_set: ["active-defrag-threshold-upper"],
        },
        /// Share of a core for defragmentation at the lower threshold.
        defrag_cpu_percent_min: u32 = 1 => {
            format: Count(1..=99_u32),
            config_set: ["active-defrag-cycle-min"],
        },
        /// The same at the upper threshold.
        defrag_cpu_percent_max: u32 = 25 => {
            format: Count(1..=99_u32),
            config_set: ["active-defrag-cycle-max"],
        },
        /// Number of entries that approximate trimming removes together.
        stream_block_entries_count: u64 = Trim::BLOCK_ENTRIES_COUNT_MAX => {
            format: Count(0..=u64::MAX),
            config_set: ["stream-node-max-entries"],
        },
    }
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The problem of a name or a zone that is too long.
fn long_label(label: &str) -> Option<String> {
    let (bytes, max) = (label.len(), Config::LABEL_BYTES_MAX);
    (bytes > max).then(|| format!("has {bytes} bytes, and may have {max}"))
}
