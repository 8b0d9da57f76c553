//! The configuration of a node: [`Config`] at its start, and [`RuntimeConfig`] for the values that change. Both are
//! generated from the declarations in [`table`].

mod embedded;
mod format;
mod given;
mod import;
mod initial;
mod listener;
mod memory_size;
mod redis_paths;
mod setting;
mod table;
#[cfg(test)]
mod tests;
pub mod units;
mod unused;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use scatterhoard_command::acl::PasswordHash;
use scatterhoard_ring::{ClusterMap, ClusterSettings, NodeId, PartitionCount, PersistenceMode};
use scatterhoard_store::Policy;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use self::embedded::NodeOptions;
pub use self::format::parse_partition_count;
pub(crate) use self::given::Given;
pub use self::given::Marks;
pub(crate) use self::initial::InitialSetting;
pub use self::listener::ClientListener;
pub(crate) use self::memory_size::process_bytes_max;
pub use self::redis_paths::RedisPaths;
use self::setting::Parameter;
pub(crate) use self::setting::{ClusterChange, Scope, Setter};
pub use self::setting::{Flag, Section, Setting, TextKind};
pub(crate) use self::table::RuntimeConfig;
pub use self::table::{Config, SETTINGS};
pub(crate) use self::unused::UnusedSetting;
pub use self::unused::unused_directives;
use crate::runtime_config::SettingError;

/// The values of [`RuntimeConfig`], once for each of their names.
pub(crate) fn parameters() -> impl Iterator<Item = (&'static str, &'static Parameter)> {
    let all = table::LIVE_PARAMETERS.iter();
    all.flat_map(|parameter| parameter.names.iter().map(move |&name| (name, parameter)))
}

impl Config {
    /// Maximum length of a name or a zone, in bytes.
    pub const LABEL_BYTES_MAX: usize = scatterhoard_ring::LABEL_BYTES_MAX;

    /// The value of `partitions` with which they split and merge as nodes join and leave.
    pub const PARTITIONS_AUTO: u16 = 0;

    /// The slow log keeps no more entries, whatever `slowlog-max-len` says. Each has up to 4 KiB.
    pub const SLOW_LOG_COUNT_MAX: u64 = 1_000_000;

    /// `ACL LOG` keeps no more entries, whatever `acllog-max-len` says. A client without a password can add them.
    pub const ACL_LOG_COUNT_MAX: u64 = 10_000;

    /// The values of a cluster. Settings whose scope is the node have their defaults.
    pub(crate) fn of_cluster(map: &ClusterMap) -> Self {
        let mut config = Self::default();
        SETTINGS.iter().for_each(|it| (it.adopt)(&mut config, map));
        config
    }

    /// The meaning of a value of `partitions`.
    pub(crate) const fn partition_count(partitions: u16) -> PartitionCount {
        match partitions {
            Self::PARTITIONS_AUTO => PartitionCount::Auto,
            count => PartitionCount::Fixed(count),
        }
    }

    /// Returns true if the name is valid for `hostname`.
    #[must_use]
    pub fn is_hostname(name: &str) -> bool {
        scatterhoard_ring::is_hostname(name)
    }

    /// Replaces the address that comes from `advertise_name`.
    pub(crate) fn set_named_address(&mut self, ip: IpAddr) {
        let Some(NamedPorts { listen, any_key, http }) = self.named_ports else { return };
        self.advertise = Some(ip);
        let ports = [
            (listen, &mut self.advertise_listen),
            (any_key, &mut self.advertise_any_key),
            (http, &mut self.advertise_http),
        ];
        for (is_named, addr) in ports {
            if is_named && let Some(addr) = addr {
                addr.set_ip(ip);
            }
        }
    }

    pub(crate) const fn has_client_authorities(&self) -> bool {
        self.tls_client_ca.is_some() || self.tls_client_ca_dir.is_some()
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

    /// Checks each setting against its bounds and the others.
    ///
    /// # Errors
    /// A text that begins with the flag.
    pub fn check(&self) -> Result<(), String> {
        self.check_persistence()?;
        SETTINGS.iter().try_for_each(|it| it.check(self))?;
        self.check_access()
    }

    /// The part of [`Self::check`] that no start skips: the mistakes that would admit strangers, or serve plain text.
    pub(crate) fn check_access(&self) -> Result<(), String> {
        // An empty file of an editor may have a byte order mark.
        let is_blank = |it: char| it.is_whitespace() || it == '\u{feff}';
        if self.admin_token.as_ref().is_some_and(|token| token.chars().all(is_blank)) {
            return Err("--admin-token-file (admin_token) is empty".to_owned());
        }
        // Decimal 770 is 0o1402, which lets everybody connect.
        if let Some(mode @ 600..=777) = self.unixsocket_mode
            && mode & 0o022 != 0
            && self.unixsocket.is_some()
        {
            return Err(format!(
                "--unixsocketperm (unixsocket_mode) is decimal {mode}, which admits other users; write 0o{mode}"
            ));
        }
        let mut of_tls = SETTINGS.iter().filter(|it| it.flag.name.starts_with("tls"));
        of_tls.try_for_each(|it| it.check(self))
    }

    /// Checks that `fsync` promises nothing without a `data_dir`.
    ///
    /// # Errors
    /// A text that begins with the flag.
    pub fn check_persistence(&self) -> Result<(), String> {
        match (self.fsync, &self.data_dir) {
            (_, Some(path)) if path.as_os_str().is_empty() => Err("--data-dir is empty".to_owned()),
            (Some(mode), None) if mode != PersistenceMode::Off => {
                Err(format!("--fsync {mode} needs --data-dir"))
            }
            _ => Ok(()),
        }
    }

    /// An address that protected mode forbids: reachable from other machines without a password or secret.
    #[must_use]
    pub fn unprotected_address(&self) -> Option<SocketAddr> {
        // With `users`, the start fails later if the default user is open.
        let has_password = !self.users.is_empty()
            || self.requirepass.as_ref().is_some_and(|password| !password.is_empty());
        let open_to_clients = self.client_address_beyond_loopback().filter(|_| !has_password);
        let open_to_peers =
            Some(self.peer).filter(|peer| is_beyond_loopback(peer) && self.secret.is_none());
        open_to_clients.or(open_to_peers).filter(|_| self.protected_mode)
    }

    /// An address at which clients on other machines can reach this node.
    pub(crate) fn client_address_beyond_loopback(&self) -> Option<SocketAddr> {
        let further = self.listeners.iter().map(|it| it.addr);
        let redis = [self.listen, self.any_key].into_iter().chain(further);
        // With a rule of its own, the Sentinel port does not depend on `requirepass`.
        let sentinel =
            self.sentinel.filter(|_| self.sentinel_password.as_ref().is_none_or(String::is_empty));
        let http = self.serves_http().then_some(self.http);
        let is_open = !self.denies_remote_clients;
        let redis = redis.filter(|_| is_open && !self.unixsocket_only);
        redis.chain(http).chain(sentinel.filter(|_| is_open)).find(is_beyond_loopback)
    }

    /// Returns true if a client with this TCP address only gets the error of protected mode.
    pub(crate) fn denies(&self, client: SocketAddr) -> bool {
        self.denies_remote_clients && is_beyond_loopback(&client)
    }

    /// Returns false if HTTP would bypass the permissions of the Unix socket.
    pub(crate) const fn serves_http(&self) -> bool {
        !self.unixsocket_only || self.admin_token.is_some()
    }
}

fn is_beyond_loopback(address: &SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

impl RuntimeConfig {
    /// Returns true if a command that has taken this time belongs in the slow log.
    pub(crate) fn is_slow(&self, time: Duration) -> bool {
        u64::try_from(self.slow_usec()).is_ok_and(|usec| time >= Duration::from_micros(usec))
    }

    /// Replaces the default by the mode of the last run.
    pub(crate) fn restore_compression(&self, mode: scatterhoard_store::Compression) {
        self.compression.swap(mode as u64);
    }

    /// The eviction policy for full memory.
    pub(crate) fn policy(&self) -> Policy {
        self.maxmemory_policy()
    }

    /// Only for `control/settings/shared_policy.rs`, whose changes are ordered.
    pub(crate) fn set_policy(&self, policy: Policy) {
        self.maxmemory_policy.set(format::LiveFormat::encode(&format::EvictionPolicy, policy));
    }

    /// Returns true if the reads of a client with this value of `CLIENT NO-TOUCH` are no use of their keys.
    #[inline]
    pub(crate) fn is_untouched(&self, no_touch: bool) -> bool {
        no_touch || self.policy().ignores_reads()
    }

    /// Returns true if writes that need memory are rejected when memory is full, because nothing may be
    /// evicted.
    pub(crate) fn refuses_when_full(&self) -> bool {
        self.policy() == Policy::NoEviction
    }

    /// Time of a script after which all clients of this node get `BUSY`. `None` unless a threshold was set.
    pub(crate) fn node_busy_threshold(&self) -> Option<Duration> {
        let ms = self.busy_threshold_ms();
        (ms > 0 && self.busy_threshold_ms.was_set()).then(|| Duration::from_millis(ms))
    }
}

/// The settings that `CONFIG SET` changes on all nodes, as they were before a node joined again in the same process. That reads
/// no edited flag, so it would return to values that the other nodes no longer have.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct KeptSettings {
    /// The start of the first node in this process. Later changes apply, also those that it has missed.
    pub(crate) configured_at: Instant,
    pub(crate) policy: Policy,
    pub(crate) policy_stamp: Option<Stamp>,
    pub(crate) requirepass: Option<PasswordHash>,
    pub(crate) requirepass_stamp: Option<Stamp>,
}

/// The position of a change of such a setting in the order of all its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// Unix time, but later than each change that the node knew.
    pub(crate) time_ms: u64,
    pub(crate) node: NodeId,
}

/// The ports for clients whose advertised host is [`Config::advertise_name`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamedPorts {
    pub listen: bool,
    pub any_key: bool,
    pub http: bool,
}

/// Consistency of reads on the any-key port for keys that other nodes lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnyKeyReads {
    /// Reads go to the leader and are linearizable.
    Leader,
    /// Reads use cached values if available, with a staleness of at most [`NodeOptions::near_staleness_max`].
    Near,
}

impl AnyKeyReads {
    const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Near => "near",
        }
    }
}

/// Order in which the commands of one connection to the any-key port take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnyKeyOrder {
    /// In the sharded database as `Strict`, except that consecutive reads share a round. As `Partition` with
    /// `divide-plain-multi`, and for a connection that has sent `CLIENT INDEPENDENT ON`.
    Auto,
    /// Commands for one partition keep their order. Partitions proceed side by side, as with clients of Redis Cluster.
    Partition,
    /// All commands keep their order. A pipeline takes another round at each change of the partition.
    Strict,
}

impl AnyKeyOrder {
    const fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Partition => "partition",
            Self::Strict => "strict",
        }
    }
}

/// The roles that the any-key ports report to clients. Each port serves every command in any role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Roles {
    /// Each one is a master, as clients with a fixed address expect.
    AllMasters,
    /// One is the master, and the others are its replicas, as clients that search for the master expect.
    OneMaster,
}

impl Roles {
    const fn name(self) -> &'static str {
        match self {
            Self::AllMasters => "all-masters",
            Self::OneMaster => "one-master",
        }
    }
}

/// Endpoint type in the replies to cluster clients. Redis, `cluster-preferred-endpoint-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PreferredEndpoint {
    /// The IP address.
    Ip,
    /// The host name, or the IP address if the node has none.
    Hostname,
    /// Only the port: clients use the host that they are connected to.
    Unknown,
}

impl PreferredEndpoint {
    /// All endpoint types. Not for users of the libraries: its type changes with each new one.
    #[doc(hidden)]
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

/// The rule for clients without TLS, or without a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Requirement {
    /// They are served.
    Optional,
    /// They are refused.
    Required,
}

impl Requirement {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
        }
    }
}

/// The field of a client certificate that selects a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsClientUser {
    /// Certificates select no user.
    Off,
    /// The common name of the subject.
    CommonName,
}

impl TlsClientUser {
    const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::CommonName => "cn",
        }
    }
}

/// Returns true if the slow log may show the value for this lower-case name. An unknown one may be a misspelt secret.
pub(crate) fn is_public_setting(name: &str) -> bool {
    if let Some(setting) = Setting::named(name) {
        return setting.kind() != TextKind::Secret;
    }
    parameters().any(|(known, _)| known == name)
        // The passwords of Redis, such as `masterauth`, are refused with any value.
        || !matches!(UnusedSetting::parse(name, b""), None | Some(Err(SettingError::NoEffect(_))))
}
