//! Merges a node's settings from flags, environment variables, the configuration file and defaults, in this
//! order of precedence, and derives the dependent settings. Does not start the node.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use scatterhoard_cluster::{Secret, SecretError};
use scatterhoard_node::{Config, PreferredEndpoint};
use serde::de::IgnoredAny;
use toml::Spanned;

use crate::address::{Advertised, Host, ListenAddr};
use crate::args::{BoundedInt, LogFilter, NodeArgs, NodeSettings, YesNo};
use crate::units::{ByteSize, HumanDuration};

/// Default offsets of the other ports from the port of `--listen`.
const ANY_KEY_OFFSET: u16 = 1000;
const HTTP_OFFSET: u16 = 2000;
const PEER_OFFSET: u16 = 10_000;

/// Editors on Windows begin a file with it.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Bounds of `--max-value`. Clients need short arguments in any case; the default of Redis
/// (`proto-max-bulk-len`) is 512mb.
const VALUE_BYTES: std::ops::RangeInclusive<u64> = 1 << 10..=512 << 20;

/// The configuration of the node and of its process.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// Directory of the state file; `None` if no directory is known.
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) threads: usize,
    pub(crate) log: LogFilter,
}

/// Reason why the settings are invalid or unreadable. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("cannot read --config {}: {error}", path.display())]
    ConfigUnreadable { path: PathBuf, error: std::io::Error },
    #[error("{location}: {message}")]
    Config { location: String, message: String },
    #[error("cannot read --{flag} {}: {error}", path.display())]
    SecretUnreadable { flag: &'static str, path: PathBuf, error: std::io::Error },
    #[error("--{flag} {}: {error}", path.display())]
    Secret { flag: &'static str, path: PathBuf, error: SecretError },
    #[error("cannot resolve --{flag} {host}: {reason}")]
    Advertise { flag: &'static str, host: Host, reason: String },
    #[error(
        "--{flag} would be port {port} (that of --listen and {offset}), but the last is 65535: name \
         one with --{flag}, or listen on a lower port"
    )]
    PortOutOfRange { flag: &'static str, port: u32, offset: u16 },
    #[error("{address} listens on every address: say with --advertise which one others reach")]
    AdvertiseMissing { address: SocketAddr },
    #[error("--{flag} {ip} is no address that others can reach")]
    AdvertiseUnspecified { flag: &'static str, ip: IpAddr },
    #[error(
        "--advertise-hostname {0:?} is no host name: it may have letters, digits, `-`, `.` and `_`, and no port"
    )]
    Hostname(String),
    #[error("--preferred-endpoint-type hostname needs --advertise-hostname")]
    HostnameMissing,
    #[error("--min-replicas {minimum} is more than --replicas {replicas}")]
    MinReplicas { minimum: u8, replicas: u8 },
    #[error("--max-value {0} is not between 1kb and 512mb")]
    MaxValue(ByteSize),
    #[error("--near-max-staleness {0:?} is not between 20ms and 60s")]
    NearMaxStaleness(Duration),
    #[error("--write-timeout is 0: every write would be in doubt")]
    WriteTimeout,
    #[error(
        "--replace-after {0:?} is less than {least:?}, which is how long followers may wait before they \
         elect another leader",
        least = Config::replace_after_bounds().start()
    )]
    ReplaceAfterShort(Duration),
    #[error("--replace-after is more than 49 days, the maximum")]
    ReplaceAfterLong,
    #[error("--name is empty")]
    Name,
    #[error("--exclusive-name yes needs --name, and --join with the addresses of all nodes")]
    ExclusiveName,
    #[error("--{flag} has {bytes} bytes, and may have {}", Config::LABEL_BYTES_MAX)]
    Label { flag: &'static str, bytes: usize },
    #[error(
        "--data-dir {}: not supported; keys are kept in memory only",
        path.display()
    )]
    DataDir { path: PathBuf },
}

impl SettingsError {
    /// Returns true for invalid settings, false for a problem with a required file or host name.
    pub(crate) const fn is_usage(&self) -> bool {
        match self {
            Self::ConfigUnreadable { .. }
            | Self::SecretUnreadable { .. }
            | Self::Secret { .. }
            | Self::Advertise { .. } => false,
            Self::Config { .. }
            | Self::PortOutOfRange { .. }
            | Self::AdvertiseMissing { .. }
            | Self::AdvertiseUnspecified { .. }
            | Self::Hostname(_)
            | Self::HostnameMissing
            | Self::MinReplicas { .. }
            | Self::MaxValue(_)
            | Self::NearMaxStaleness(_)
            | Self::WriteTimeout
            | Self::ReplaceAfterShort(_)
            | Self::ReplaceAfterLong
            | Self::Name
            | Self::ExclusiveName
            | Self::Label { .. }
            | Self::DataDir { .. } => true,
        }
    }
}

impl Settings {
    /// Merges flags and environment variables (`args`) with the configuration file that they name. Reads that
    /// file and the secret file, and resolves the advertised host name.
    pub(crate) fn from_args(args: NodeArgs) -> Result<Self, SettingsError> {
        let file = match &args.config {
            Some(path) => read_file(path)?,
            None => NodeSettings::default(),
        };
        let settings = args.settings.with_fallback(file);
        let threads = settings.threads.map_or(1, BoundedInt::into_number::<u16>);
        let log = settings.log.clone().unwrap_or_default();
        let is_root = rustix::process::geteuid().is_root();
        let state_dir = settings.state_dir.clone();
        let state_dir = state_dir.or_else(|| state_dir_default(is_root, |name| env::var_os(name)));
        Ok(Self { config: config(settings)?, state_dir, threads: usize::from(threads), log })
    }
}

/// XDG Base Directory Specification, "Environment variables": relative paths are ignored.
fn state_dir_default(
    is_root: bool,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Option<PathBuf> {
    if is_root {
        return Some(PathBuf::from("/var/lib/hoard"));
    }
    let directory = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = directory("XDG_STATE_HOME");
    let state = state.or_else(|| directory("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("hoard"))
}

fn read_file(path: &Path) -> Result<NodeSettings, SettingsError> {
    let text = fs::read_to_string(path)
        .map_err(|error| SettingsError::ConfigUnreadable { path: path.to_owned(), error })?;
    let mut settings = parse(&text).map_err(|FileError { line, message }| {
        SettingsError::Config { location: format!("{}:{line}", path.display()), message }
    })?;
    let paths =
        [&mut settings.secret_file, &mut settings.admin_token_file, &mut settings.state_dir];
    // A path that exists from the working directory keeps the meaning that it has in release 0.1.0.
    for relative in paths.into_iter().flatten().filter(|it| !it.exists()) {
        *relative = path.parent().unwrap_or(path).join(&*relative);
    }
    Ok(settings)
}

/// A syntax or value error in a configuration file, with its position.
#[derive(Debug)]
pub(crate) struct FileError {
    /// Line number, from 1.
    pub(crate) line: usize,
    /// A single line.
    pub(crate) message: String,
}

/// Parses a configuration file. Its keys may have underscores and capitals, as the variables do.
pub(crate) fn parse(text: &str) -> Result<NodeSettings, FileError> {
    let mut text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text).to_owned();
    let keys = toml::from_str::<BTreeMap<Spanned<String>, IgnoredAny>>(&text).unwrap_or_default();
    for span in keys.keys().map(Spanned::span) {
        // The length stays the same, and so do the positions of later keys and of errors.
        let key = text[span.clone()].replace('_', "-").to_ascii_lowercase();
        text.replace_range(span, &key);
    }
    toml::from_str(&text).map_err(|error| {
        let line = error.span().map_or(1, |span| {
            1 + text.bytes().take(span.start).filter(|&byte| byte == b'\n').count()
        });
        // The message continues with a list of all keys; `hoard node --help` lists them readably.
        let message = error.message().split(", expected one of").next().unwrap_or_default();
        FileError {
            line,
            message: message.replace("unknown field", "unknown key").replace('\n', " "),
        }
    })
}

impl NodeSettings {
    /// Merges two layers: a value in `self` has precedence over one in `under`.
    fn with_fallback(self, under: Self) -> Self {
        Self {
            listen: self.listen.or(under.listen),
            any_key: self.any_key.or(under.any_key),
            http: self.http.or(under.http),
            peer: self.peer.or(under.peer),
            advertise: self.advertise.or(under.advertise),
            advertise_listen: self.advertise_listen.or(under.advertise_listen),
            advertise_any_key: self.advertise_any_key.or(under.advertise_any_key),
            advertise_http: self.advertise_http.or(under.advertise_http),
            advertise_hostname: self.advertise_hostname.or(under.advertise_hostname),
            preferred_endpoint_type: self.preferred_endpoint_type.or(under.preferred_endpoint_type),
            join: self.join.or(under.join),
            name: self.name.or(under.name),
            exclusive_name: self.exclusive_name.or(under.exclusive_name),
            zone: self.zone.or(under.zone),
            secret_file: self.secret_file.or(under.secret_file),
            admin_token_file: self.admin_token_file.or(under.admin_token_file),
            protected_mode: self.protected_mode.or(under.protected_mode),
            state_dir: self.state_dir.or(under.state_dir),
            leave_timeout: self.leave_timeout.or(under.leave_timeout),
            auto_upgrade: self.auto_upgrade.or(under.auto_upgrade),
            replicas: self.replicas.or(under.replicas),
            min_replicas: self.min_replicas.or(under.min_replicas),
            partitions: self.partitions.or(under.partitions),
            replace_after: self.replace_after.or(under.replace_after),
            maxmemory: self.maxmemory.or(under.maxmemory),
            maxmemory_policy: self.maxmemory_policy.or(under.maxmemory_policy),
            max_value: self.max_value.or(under.max_value),
            pending_max: self.pending_max.or(under.pending_max),
            near_cache_bytes: self.near_cache_bytes.or(under.near_cache_bytes),
            data_dir: self.data_dir.or(under.data_dir),
            requirepass: self.requirepass.or(under.requirepass),
            notify_keyspace_events: self.notify_keyspace_events.or(under.notify_keyspace_events),
            max_clients: self.max_clients.or(under.max_clients),
            tcp_keepalive: self.tcp_keepalive.or(under.tcp_keepalive),
            timeout: self.timeout.or(under.timeout),
            any_key_database_0: self.any_key_database_0.or(under.any_key_database_0),
            script_timeout: self.script_timeout.or(under.script_timeout),
            write_timeout: self.write_timeout.or(under.write_timeout),
            any_key_reads: self.any_key_reads.or(under.any_key_reads),
            near_max_staleness: self.near_max_staleness.or(under.near_max_staleness),
            threads: self.threads.or(under.threads),
            log: self.log.or(under.log),
        }
    }
}

/// The node configuration for these settings. Reads the secret file, and resolves the advertised host name.
pub(crate) fn config(settings: NodeSettings) -> Result<Config, SettingsError> {
    validate(&settings)?;
    let default = Config::default();
    let span = |span: Option<HumanDuration>, default: Duration| span.map_or(default, |span| span.0);
    let addresses = Addresses::from_settings(&settings)?;
    let value_bytes_max = match settings.max_value {
        Some(ByteSize(bytes)) => usize::try_from(bytes).expect("512mb fits"),
        None => default.value_bytes_max,
    };
    Ok(Config {
        name: settings.name,
        exclusive_name: settings.exclusive_name.is_some_and(|it| it.0),
        zone: settings.zone.unwrap_or(default.zone),
        listen: addresses.listen,
        any_key: addresses.any_key,
        http: addresses.http,
        peer: addresses.peer,
        advertise: addresses.advertise,
        advertise_name: settings.advertise.and_then(Host::into_name),
        advertise_listen: addresses.advertise_listen,
        advertise_any_key: addresses.advertise_any_key,
        advertise_http: addresses.advertise_http,
        hostname: settings.advertise_hostname.unwrap_or(default.hostname),
        preferred_endpoint: settings
            .preferred_endpoint_type
            .map_or(default.preferred_endpoint, |it| it.0),
        join: settings.join.into_iter().flatten().map(|addr| addr.into_string()).collect(),
        contact_timeout: default.contact_timeout,
        replicas: settings.replicas.map_or(default.replicas, BoundedInt::into_number),
        replicas_min: settings.min_replicas.map_or(default.replicas_min, BoundedInt::into_number),
        partitions: settings.partitions.map_or(default.partitions, BoundedInt::into_number),
        replace_after: span(settings.replace_after, default.replace_after),
        maxmemory: settings.maxmemory.map_or(default.maxmemory, |bytes| bytes.0),
        maxmemory_policy: settings.maxmemory_policy.map_or(default.maxmemory_policy, |p| p.0),
        value_bytes_max,
        clients_max: settings
            .max_clients
            .map_or(default.clients_max, |n| n.into_number::<u32>() as usize),
        clients_limit: default.clients_limit,
        tcp_keepalive: settings.tcp_keepalive.map_or(default.tcp_keepalive, |it| it.0),
        idle_timeout: settings.timeout.map_or(default.idle_timeout, |it| it.0),
        requirepass: settings.requirepass.filter(|password| !password.is_empty()),
        secret: settings.secret_file.map(read_secret).transpose()?,
        admin_token: settings.admin_token_file.map(read_token).transpose()?,
        protected_mode: settings.protected_mode.map_or(default.protected_mode, |it| it.0),
        log_bytes_max: default.log_bytes_max,
        pending_max: settings.pending_max.map_or(default.pending_max, |it| it.0),
        near_cache_bytes: settings.near_cache_bytes.map_or(default.near_cache_bytes, |it| it.0),
        near_staleness_max: span(settings.near_max_staleness, default.near_staleness_max),
        any_key_reads: settings.any_key_reads.map_or(default.any_key_reads, |it| it.0),
        any_key_database_0: settings.any_key_database_0.unwrap_or(default.any_key_database_0),
        script_timeout: span(settings.script_timeout, default.script_timeout),
        write_timeout: span(settings.write_timeout, default.write_timeout),
        keyspace_events: settings.notify_keyspace_events.unwrap_or(default.keyspace_events),
        leave_timeout: span(settings.leave_timeout, default.leave_timeout),
        auto_upgrade_after: default
            .auto_upgrade_after
            .filter(|_| settings.auto_upgrade.is_none_or(|it| it.0)),
        cluster_version_max: default.cluster_version_max,
    })
}

/// Rejects values out of range and invalid combinations of settings.
fn validate(settings: &NodeSettings) -> Result<(), SettingsError> {
    if let Some(path) = &settings.data_dir {
        return Err(SettingsError::DataDir { path: path.clone() });
    }
    let default = Config::default();
    let replicas = settings.replicas.map_or(default.replicas, BoundedInt::into_number);
    let minimum = settings.min_replicas.map_or(default.replicas_min, BoundedInt::into_number);
    if minimum > replicas {
        return Err(SettingsError::MinReplicas { minimum, replicas });
    }
    if let Some(size) = settings.max_value
        && !VALUE_BYTES.contains(&size.0)
    {
        return Err(SettingsError::MaxValue(size));
    }
    if settings.write_timeout.is_some_and(|timeout| timeout.0.is_zero()) {
        return Err(SettingsError::WriteTimeout);
    }
    if let Some(HumanDuration(time)) = settings.near_max_staleness
        && !Config::near_staleness_bounds().contains(&time)
    {
        return Err(SettingsError::NearMaxStaleness(time));
    }
    if let Some(HumanDuration(time)) = settings.replace_after {
        let bounds = Config::replace_after_bounds();
        if time < *bounds.start() {
            return Err(SettingsError::ReplaceAfterShort(time));
        }
        if time > *bounds.end() {
            return Err(SettingsError::ReplaceAfterLong);
        }
    }
    if settings.name.as_deref().is_some_and(|name| name.trim().is_empty()) {
        return Err(SettingsError::Name);
    }
    let hostname = settings.advertise_hostname.as_deref().unwrap_or_default();
    if !Config::is_hostname(hostname) {
        return Err(SettingsError::Hostname(hostname.to_owned()));
    }
    let preferred = settings.preferred_endpoint_type.map(|it| it.0);
    if preferred == Some(PreferredEndpoint::Hostname) && hostname.is_empty() {
        return Err(SettingsError::HostnameMissing);
    }
    let has_others = settings.join.as_ref().is_some_and(|join| !join.is_empty());
    if settings.exclusive_name == Some(YesNo(true)) && !(settings.name.is_some() && has_others) {
        return Err(SettingsError::ExclusiveName);
    }
    for (flag, label) in [("name", &settings.name), ("zone", &settings.zone)] {
        let bytes = label.as_deref().map_or(0, str::len);
        if bytes > Config::LABEL_BYTES_MAX {
            return Err(SettingsError::Label { flag, bytes });
        }
    }
    Ok(())
}

struct Addresses {
    listen: SocketAddr,
    any_key: SocketAddr,
    http: SocketAddr,
    peer: SocketAddr,
    advertise: Option<IpAddr>,
    advertise_listen: Option<SocketAddr>,
    advertise_any_key: Option<SocketAddr>,
    advertise_http: Option<SocketAddr>,
}

impl Addresses {
    fn from_settings(settings: &NodeSettings) -> Result<Self, SettingsError> {
        let listen = settings.listen.map_or(Config::default().listen, ListenAddr::socket_addr);
        let addr_or_offset = |setting: Option<ListenAddr>, flag, offset| match setting {
            Some(endpoint) => Ok(endpoint.socket_addr_or(listen.ip())),
            None => match listen.port().checked_add(offset) {
                Some(port) => Ok(SocketAddr::new(listen.ip(), port)),
                None => {
                    let port = u32::from(listen.port()) + u32::from(offset);
                    Err(SettingsError::PortOutOfRange { flag, port, offset })
                }
            },
        };
        let any_key = addr_or_offset(settings.any_key, "any-key", ANY_KEY_OFFSET)?;
        let http = addr_or_offset(settings.http, "http", HTTP_OFFSET)?;
        let peer = addr_or_offset(settings.peer, "peer", PEER_OFFSET)?;
        let advertise = settings.advertise.as_ref();
        let advertise =
            advertise.map(|host| resolve("advertise", host, listen.ip())).transpose()?;
        let advertised = |setting: &Option<Advertised>, flag, at: SocketAddr| {
            let Some(setting) = setting else { return Ok(None) };
            let host = setting.host.as_ref().map(|host| resolve(flag, host, listen.ip()));
            let ip = host.transpose()?.or(advertise).unwrap_or_else(|| at.ip());
            Ok(Some(SocketAddr::new(ip, setting.port)))
        };
        let advertise_listen = advertised(&settings.advertise_listen, "advertise-listen", listen)?;
        let advertise_any_key =
            advertised(&settings.advertise_any_key, "advertise-any-key", any_key)?;
        let advertise_http = advertised(&settings.advertise_http, "advertise-http", http)?;
        let addresses = [(listen, advertise_listen), (any_key, advertise_any_key), (peer, None)];
        let unspecified = addresses.into_iter().find(|(at, advertised)| {
            advertised
                .map(|advertised| advertised.ip())
                .or(advertise)
                .unwrap_or_else(|| at.ip())
                .is_unspecified()
        });
        match unspecified {
            Some((address, _)) => Err(SettingsError::AdvertiseMissing { address }),
            None => Ok(Self {
                listen,
                any_key,
                http,
                peer,
                advertise,
                advertise_listen,
                advertise_any_key,
                advertise_http,
            }),
        }
    }
}

fn resolve(flag: &'static str, host: &Host, like: IpAddr) -> Result<IpAddr, SettingsError> {
    let failed = |reason: String| SettingsError::Advertise { flag, host: host.clone(), reason };
    match host.resolve(like) {
        Ok(Some(ip)) if ip.is_unspecified() => {
            Err(SettingsError::AdvertiseUnspecified { flag, ip })
        }
        Ok(Some(ip)) => Ok(ip),
        Ok(None) => Err(failed("no address found".to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}

fn read_secret(path: PathBuf) -> Result<Secret, SettingsError> {
    let flag = "secret-file";
    match fs::read(&path) {
        Ok(content) => {
            Secret::parse(&content).map_err(|error| SettingsError::Secret { flag, path, error })
        }
        Err(error) => Err(SettingsError::SecretUnreadable { flag, path, error }),
    }
}

/// Reads a token. White space around it is ignored.
fn read_token(path: PathBuf) -> Result<String, SettingsError> {
    let flag = "admin-token-file";
    match fs::read_to_string(&path).map(|content| content.replace(BYTE_ORDER_MARK, "")) {
        Ok(content) if content.trim().is_empty() => {
            Err(SettingsError::Secret { flag, path, error: SecretError::Empty })
        }
        Ok(content) => Ok(content.trim().to_owned()),
        Err(error) => Err(SettingsError::SecretUnreadable { flag, path, error }),
    }
}

#[cfg(test)]
pub(crate) mod tests;
