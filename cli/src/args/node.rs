//! Arguments of `hoard node`, and the keys of its file.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use scatterhoard_node::Sharding;
use scatterhoard_node::settings::MemorySize;
use serde::{Deserialize, Deserializer, de};

use super::values::{BoundedInt, EndpointType, EvictionPolicy, LogFilter, ReadMode, YesNo};
use crate::address::{Advertised, Host, ListenAddr, RemoteAddr};
use crate::units::{ByteSize, HumanDuration, Seconds};

#[derive(Args)]
pub(crate) struct NodeArgs {
    /// Read settings from a TOML file
    ///
    /// Its keys are the names of the flags below: `listen = "10.0.0.5:6379"`, `maxmemory = "1gb"`, `join =
    /// ["10.0.0.6:16379"]`. A flag overrides its variable, the variable overrides the file, and the file
    /// overrides the default. An unknown key is an error. Paths in the file are relative to its directory.
    #[arg(long, env = "HOARD_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) settings: NodeSettings,
}

/// The settings of a node, all optional: one layer that is merged with others.
#[derive(Args, Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct NodeSettings {
    /// Redis protocol for cluster clients: serves the keys that this node leads, and redirects for the
    /// others. With only a port, it listens on 127.0.0.1 [default: 127.0.0.1:6379]
    #[arg(long, env = "HOARD_LISTEN", value_name = "IP:PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) listen: Option<ListenAddr>,

    /// Redis protocol for any client: behaves like one standalone server, and forwards every key to its
    /// leader [default: port of --listen + 1000]
    #[arg(long, env = "HOARD_ANY_KEY", value_name = "IP:PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) any_key: Option<ListenAddr>,

    /// HTTP: /metrics, /health, /ready and /api. Requests that change something need the password of
    /// --requirepass [default: port of --listen + 2000]
    #[arg(long, env = "HOARD_HTTP", value_name = "IP:PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) http: Option<ListenAddr>,

    /// Connections between nodes: TCP for data, UDP for gossip. Use this address for --join [default: port of
    /// --listen + 10000]
    #[arg(long, env = "HOARD_PEER", value_name = "IP:PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) peer: Option<ListenAddr>,

    /// Host under which clients and other nodes reach this one, if it differs from the listen address; needed
    /// with 0.0.0.0. A name is resolved once, at start [default: the listen address]
    #[arg(long, env = "HOARD_ADVERTISE", value_name = "HOST", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) advertise: Option<Host>,

    /// Address under which clients reach --listen, if its port is mapped, for example by a container. With
    /// only a port, the host is that of --advertise [default: --advertise, and the port of --listen]
    #[arg(long, env = "HOARD_ADVERTISE_LISTEN", value_name = "[HOST:]PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) advertise_listen: Option<Advertised>,

    /// The same for --any-key
    #[arg(long, env = "HOARD_ADVERTISE_ANY_KEY", value_name = "[HOST:]PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) advertise_any_key: Option<Advertised>,

    /// The same for --http
    #[arg(long, env = "HOARD_ADVERTISE_HTTP", value_name = "[HOST:]PORT", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) advertise_http: Option<Advertised>,

    /// Host name of this machine, sent to clients in addition to its address. It is not resolved here
    /// [default: none]
    #[arg(long, env = "HOARD_ADVERTISE_HOSTNAME", value_name = "NAME", help_heading = ADDRESSES)]
    pub(crate) advertise_hostname: Option<String>,

    /// Address type of nodes in replies to cluster clients: ip, hostname (their --advertise-hostname) or
    /// unknown-endpoint (clients use the host that they are connected to) [default: ip]
    #[arg(long, env = "HOARD_PREFERRED_ENDPOINT_TYPE", value_name = "TYPE", help_heading = ADDRESSES)]
    #[serde(deserialize_with = "written")]
    pub(crate) preferred_endpoint_type: Option<EndpointType>,

    /// Peer addresses of the cluster to join; one that answers is enough. May include this node. Names are
    /// resolved again on each attempt, and may have several addresses
    #[arg(
        long, env = "HOARD_JOIN", value_name = "ADDR[,ADDR…]", value_delimiter = ',',
        help_heading = CLUSTER
    )]
    #[serde(deserialize_with = "list")]
    pub(crate) join: Option<Vec<RemoteAddr>>,

    /// Name of this node. It stays the same after a restart, and must be unique [default: the peer address]
    #[arg(long, env = "HOARD_NAME", value_name = "NAME", help_heading = CLUSTER)]
    pub(crate) name: Option<String>,

    /// yes or no: guarantees that at most one process has this --name at any time. An orchestrator can ensure
    /// this: a Kubernetes StatefulSet does, unless a pod is deleted with --force. A new node then replaces
    /// the previous one with its name, whatever its address, and proves that the previous one has terminated.
    /// If the guarantee is wrong, acknowledged writes are lost. --join must lead to all nodes [default: no]
    #[arg(long, env = "HOARD_EXCLUSIVE_NAME", value_name = "yes|no", help_heading = CLUSTER)]
    #[serde(deserialize_with = "written")]
    pub(crate) exclusive_name: Option<YesNo>,

    /// Failure domain of this node, such as its rack or data centre: replicas are spread over zones [default:
    /// none]
    #[arg(long, env = "HOARD_ZONE", value_name = "ZONE", help_heading = CLUSTER)]
    pub(crate) zone: Option<String>,

    /// File with a secret that all nodes share: peers without it are rejected, on TCP and in gossip [default:
    /// none]
    #[arg(long, env = "HOARD_SECRET_FILE", value_name = "FILE", help_heading = CLUSTER)]
    pub(crate) secret_file: Option<PathBuf>,

    /// File with a token. HTTP requests that change something, or that return data of clients, then need it instead
    /// of --requirepass [default: none]
    #[arg(long, env = "HOARD_ADMIN_TOKEN_FILE", value_name = "FILE", help_heading = CLUSTER)]
    pub(crate) admin_token_file: Option<PathBuf>,

    /// yes or no: refuse to start if other machines can reach the Redis or HTTP ports without --requirepass,
    /// or the peer port without --secret-file [default: yes]
    #[arg(long, env = "HOARD_PROTECTED_MODE", value_name = "yes|no", help_heading = CLUSTER)]
    #[serde(deserialize_with = "written")]
    pub(crate) protected_mode: Option<YesNo>,

    /// Directory for a small file with the addresses of the other members, so that a restarted node finds its
    /// cluster [default: /var/lib/hoard for root, else $XDG_STATE_HOME/hoard or ~/.local/state/hoard]
    #[arg(long, env = "HOARD_STATE_DIR", value_name = "DIR", help_heading = CLUSTER)]
    pub(crate) state_dir: Option<PathBuf>,

    /// Timeout for handing over leaderships and data after SIGTERM or `hoard leave`; `hoard drain` has none
    /// [default: 20s]
    #[arg(long, env = "HOARD_LEAVE_TIMEOUT", value_name = "TIME", help_heading = CLUSTER)]
    #[serde(deserialize_with = "written")]
    pub(crate) leave_timeout: Option<HumanDuration>,

    /// yes or no: change to a higher cluster version after all members have supported it for ten minutes, which
    /// ends the possibility of a rollback. With no on any member, the cluster waits for `hoard upgrade` [default: yes]
    #[arg(long, env = "HOARD_AUTO_UPGRADE", value_name = "yes|no", help_heading = CLUSTER)]
    #[serde(deserialize_with = "written")]
    pub(crate) auto_upgrade: Option<YesNo>,

    /// Number of replicas of every key, 1 to 7 [default: 3]
    #[arg(long, env = "HOARD_REPLICAS", value_name = "N", help_heading = BOOTSTRAP)]
    #[serde(deserialize_with = "written")]
    pub(crate) replicas: Option<BoundedInt<1, 7>>,

    /// Minimum number of replicas with which a partition accepts writes, 1 to 7 and at most --replicas
    /// [default: 1]
    #[arg(long, env = "HOARD_MIN_REPLICAS", value_name = "N", help_heading = BOOTSTRAP)]
    #[serde(deserialize_with = "written")]
    pub(crate) min_replicas: Option<BoundedInt<1, 7>>,

    /// Number of partitions, 1 to 1024: a few per node allow balancing, but fewer are faster [default: 8]
    #[arg(long, env = "HOARD_PARTITIONS", value_name = "N", help_heading = BOOTSTRAP)]
    #[serde(deserialize_with = "written")]
    pub(crate) partitions: Option<BoundedInt<1, 1024>>,

    /// Database 0 of --any-key: sharded (the keys of cluster clients) or unsharded (separate keys in one partition,
    /// like databases 1 to 15: scripts and transactions can use any keys) [default: sharded]
    #[arg(long, env = "HOARD_ANY_KEY_DATABASE_0", value_name = "MODE", help_heading = BOOTSTRAP)]
    #[serde(deserialize_with = "written")]
    pub(crate) any_key_database_0: Option<Sharding>,

    /// Time after which the replicas of an unresponsive node are re-created on other nodes, 450ms to 49d
    /// [default: 30s]
    #[arg(long, env = "HOARD_REPLACE_AFTER", value_name = "TIME", help_heading = BOOTSTRAP)]
    #[serde(deserialize_with = "written")]
    pub(crate) replace_after: Option<HumanDuration>,

    /// Memory for keys and values, including all replicas on this node; 0 is no limit [default: 0]
    #[arg(long, env = "HOARD_MAXMEMORY", value_name = "SIZE", help_heading = MEMORY)]
    #[serde(deserialize_with = "written")]
    pub(crate) maxmemory: Option<MemorySize>,

    /// Eviction policy when --maxmemory is used up: noeviction (writes are rejected), allkeys-lru,
    /// allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random or volatile-ttl [default:
    /// noeviction]
    #[arg(long, env = "HOARD_MAXMEMORY_POLICY", value_name = "POLICY", help_heading = MEMORY)]
    #[serde(deserialize_with = "written")]
    pub(crate) maxmemory_policy: Option<EvictionPolicy>,

    /// Maximum size of a value, and of an argument of a command, 1kb to 512mb [default: 64mb]
    #[arg(long, env = "HOARD_MAX_VALUE", value_name = "SIZE", help_heading = MEMORY)]
    #[serde(deserialize_with = "written")]
    pub(crate) max_value: Option<ByteSize>,

    /// Memory for pending writes to databases, including all replicas on this node, in addition to
    /// --maxmemory. Above it, new writes are rejected until others have been written [default: 64mb]
    #[arg(long, env = "HOARD_PENDING_MAX", value_name = "SIZE", help_heading = MEMORY)]
    #[serde(deserialize_with = "written")]
    pub(crate) pending_max: Option<MemorySize>,

    /// Memory for cached values of keys that other nodes lead, in addition to --maxmemory; used only for
    /// clients that allow near reads. 0 disables the cache [default: 64mb]
    #[arg(long, env = "HOARD_NEAR_CACHE_BYTES", value_name = "SIZE", help_heading = MEMORY)]
    #[serde(deserialize_with = "written")]
    pub(crate) near_cache_bytes: Option<MemorySize>,

    /// Not supported in this release: keys are stored in memory, in several replicas. Setting a directory is
    /// an error, so that nobody relies on it
    #[arg(long, env = "HOARD_DATA_DIR", value_name = "DIR", help_heading = MEMORY)]
    pub(crate) data_dir: Option<PathBuf>,

    /// Password for AUTH, and for HTTP requests that change something. Use a variable or the file rather than
    /// the flag, which other users of the machine can see [default: none]
    #[arg(
        long, env = "HOARD_REQUIREPASS", value_name = "PASSWORD", hide_env_values = true,
        help_heading = CLIENTS
    )]
    pub(crate) requirepass: Option<String>,

    /// Maximum number of clients on both Redis ports together. Reduced, with a warning, if the process may
    /// not open this many files and 256 more (ulimit -Hn) [default: 10000]
    #[arg(long, env = "HOARD_MAX_CLIENTS", value_name = "N", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) max_clients: Option<BoundedInt<1, 1_000_000>>,

    /// Seconds without data after which the machine of a client is probed. If it has vanished, its connection is
    /// closed after twice this time. 0: never [default: 300]
    #[arg(long, env = "HOARD_TCP_KEEPALIVE", value_name = "SECONDS", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) tcp_keepalive: Option<Seconds>,

    /// Seconds without a request after which a client is disconnected, unless it is blocked or has subscriptions.
    /// 0: never [default: 0]
    #[arg(long, env = "HOARD_TIMEOUT", value_name = "SECONDS", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) timeout: Option<Seconds>,

    /// Keyspace notifications to publish, with the letters of Redis: for example Ex for expired keys, or KEA.
    /// Use the same on all nodes [default: none]
    #[arg(long, env = "HOARD_NOTIFY_KEYSPACE_EVENTS", value_name = "LETTERS", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) notify_keyspace_events: Option<scatterhoard_store::EventFilter>,

    /// Time that a write may wait for a majority; then its client gets an INDOUBT error, and the outcome is
    /// unknown [default: 2s]
    #[arg(long, env = "HOARD_WRITE_TIMEOUT", value_name = "TIME", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) write_timeout: Option<HumanDuration>,

    /// Time after which a script or a transaction is stopped, without effect; other writes to its partition wait
    /// meanwhile [default: 10s]
    #[arg(long, env = "HOARD_SCRIPT_TIMEOUT", value_name = "TIME", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) script_timeout: Option<HumanDuration>,

    /// Read mode of --any-key for GET and MGET of keys that other nodes lead: leader (reads at the leader,
    /// linearizable) or near (cached values, at most --near-max-staleness old). A client can override this
    /// with CLIENT NEAR ON or OFF [default: leader]
    #[arg(long, env = "HOARD_ANY_KEY_READS", value_name = "leader|near", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) any_key_reads: Option<ReadMode>,

    /// Maximum staleness of a cached value, regardless of lost messages between nodes, 20ms to 60s [default:
    /// 200ms]
    #[arg(long, env = "HOARD_NEAR_MAX_STALENESS", value_name = "TIME", help_heading = CLIENTS)]
    #[serde(deserialize_with = "written")]
    pub(crate) near_max_staleness: Option<HumanDuration>,

    /// Number of worker threads, 1 to 256. One thread needs less CPU per command than two, because
    /// there is no communication between threads and batches are larger; to use more cores, first run more
    /// nodes [default: 1]
    #[arg(long, env = "HOARD_THREADS", value_name = "N", help_heading = PROCESS)]
    #[serde(deserialize_with = "written")]
    pub(crate) threads: Option<BoundedInt<1, 256>>,

    /// Log level on stderr: error, warn, info, debug, trace or off, or a filter such as
    /// scatterhoard_cluster=debug,openraft=info [default: info]
    #[arg(long, env = "HOARD_LOG", value_name = "LEVEL|FILTER", help_heading = PROCESS)]
    #[serde(deserialize_with = "written")]
    pub(crate) log: Option<LogFilter>,
}

const ADDRESSES: &str = "Addresses";
const CLUSTER: &str = "Cluster";
const BOOTSTRAP: &str = "Cluster creation (used only by the node that creates the cluster)";
const MEMORY: &str = "Memory";
const CLIENTS: &str = "Clients";
const PROCESS: &str = "Process";

/// Parses a setting of the file like its flag: from a string, a plain number, or `true` and `false` for yes
/// and no.
fn written<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: fmt::Display>,
{
    struct Written;

    impl de::Visitor<'_> for Written {
        type Value = String;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string, a number, true or false")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }

        fn visit_bool<E: de::Error>(self, is: bool) -> Result<String, E> {
            Ok(if is { "yes" } else { "no" }.to_owned())
        }

        fn visit_i64<E: de::Error>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }
    }

    let text = deserializer.deserialize_any(Written)?;
    text.parse().map(Some).map_err(|error: T::Err| de::Error::custom(format!("`{text}`: {error}")))
}

/// Parses addresses in the file: a list, or one string with commas as in the flag.
fn list<'de, D>(deserializer: D) -> Result<Option<Vec<RemoteAddr>>, D::Error>
where
    D: Deserializer<'de>,
{
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected \"HOST:PORT\", or a list of these")]
    enum Texts {
        One(String),
        Several(Vec<String>),
    }

    let texts = match Texts::deserialize(deserializer)? {
        Texts::One(text) => vec![text],
        Texts::Several(texts) => texts,
    };
    let parse =
        |text: &str| text.parse().map_err(|error| de::Error::custom(format!("`{text}`: {error}")));
    texts
        .iter()
        .flat_map(|text| text.split_terminator(','))
        .map(parse)
        .collect::<Result<_, _>>()
        .map(Some)
}
