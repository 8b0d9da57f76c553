//! `CONFIG …`: reads the settings, and changes those that can be changed at run time.

use std::borrow::Cow;

use scatterhoard_command::{CommandError, ConfigCommand, Glob};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Database;

use super::ConnectionState;
use crate::admin::events::EventKind;
use crate::clock::WallClock as _;
use crate::config::AnyKeyReads;
use crate::origin::Origin;
use crate::runtime_config::{Setting, encoding_limits};
use crate::server::context::ServerContext;

/// Replaces a password in replies.
pub(super) const HIDDEN: &str = "********";

impl ConnectionState {
    pub(super) fn serve_config(&mut self, command: ConfigCommand<'_>, reply: &mut Encoder<'_>) {
        match command {
            ConfigCommand::Get { patterns } => {
                let mut settings = settings(&self.core, self.origin);
                settings.retain(|(name, _)| matches_any(name, &patterns));
                reply.map(settings.len());
                for (name, value) in &settings {
                    reply.bulk(name.as_bytes());
                    reply.bulk(value.as_bytes());
                }
            }
            ConfigCommand::Set { settings } => match self.parse_settings(&settings) {
                Ok(parsed) => {
                    parsed.into_iter().for_each(|setting| self.apply_setting(setting));
                    self.record_change(&settings);
                    // Other nodes need the memory limit of this node.
                    self.core.control.publish_meta();
                    reply.ok();
                }
                Err(text) => self.put_error_text(reply, &text),
            },
            ConfigCommand::ResetStat => {
                self.core.shared.stats.reset();
                reply.ok();
            }
            ConfigCommand::Rewrite => {
                let text = "The server is running without a config file";
                self.put_error(reply, &CommandError::Unsupported(text));
            }
        }
    }

    /// Parses all settings, or returns the error of one of them. A setting that cannot be changed is accepted
    /// if it has the given value already.
    fn parse_settings(&self, pairs: &[(&[u8], &[u8])]) -> Result<Vec<Setting>, String> {
        let known = settings(&self.core, self.origin);
        let mut parsed = Vec::with_capacity(pairs.len());
        for &(name, value) in pairs {
            let original = String::from_utf8_lossy(name);
            let name = original.to_ascii_lowercase();
            let Some((_, current)) = known.iter().find(|(known, _)| *known == name) else {
                let shown: String = original.chars().take(128).collect();
                return Err(format!(
                    "Unknown option or number of arguments for CONFIG SET - '{shown}'"
                ));
            };
            let failed = |reason: &str| {
                format!("CONFIG SET failed (possibly related to argument '{name}') - {reason}")
            };
            match Setting::parse(&name, value) {
                Some(Ok(Setting::ClientsMax(count)))
                    if count > self.core.shared.config.clients_limit =>
                {
                    let count_max = self.core.shared.config.clients_limit;
                    return Err(failed(&format!(
                        "The operating system is not able to handle the specified number of clients, \
                         try with {count_max}"
                    )));
                }
                Some(Ok(Setting::Password(password)))
                    if password.is_empty() && self.requires_password() =>
                {
                    return Err(failed(
                        "protected mode: other machines can reach this node (--protected-mode no allows it)",
                    ));
                }
                Some(Ok(setting)) => parsed.push(setting),
                Some(Err(error)) => return Err(failed(&error.to_string())),
                None if current.as_bytes().eq_ignore_ascii_case(value) => {}
                None => return Err(failed(immutable_reason(&name))),
            }
        }
        Ok(parsed)
    }

    fn record_change(&self, pairs: &[(&[u8], &[u8])]) {
        for (name, value) in pairs {
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            if encoding_limits::all().any(|(ignored, _)| ignored == name) {
                continue;
            }
            let value = match name.as_str() {
                "requirepass" => "a new value".into(),
                _ => String::from_utf8_lossy(value),
            };
            let text = format!("{name} of {} was set to {value:.64}", self.core.shared.name);
            self.core.admin.events.add(
                EventKind::SettingChanged,
                text,
                self.core.shared.wall.now(),
            );
        }
    }

    /// Returns true if the node must have a password.
    fn requires_password(&self) -> bool {
        let config = &self.core.shared.config;
        config.protected_mode && config.client_address_beyond_loopback().is_some()
    }

    fn apply_setting(&mut self, setting: Setting) {
        let settings = &self.core.shared.settings;
        match setting {
            Setting::MaxMemory(bytes) => settings.set_maxmemory(bytes),
            Setting::PendingMax(bytes) => settings.set_pending_max(bytes),
            Setting::Policy(policy) => settings.set_policy(policy),
            Setting::ClientsMax(count) => self.core.clients.set_count_max(count),
            Setting::SlowUsec(usec) => settings.set_slow_usec(usec),
            Setting::SlowCountMax(count) => settings.set_slow_count_max(count),
            Setting::BusyThresholdMs(ms) => settings.set_busy_threshold_ms(ms),
            Setting::StreamBlockEntriesCount(count) => {
                settings.set_stream_block_entries_count(count)
            }
            Setting::LatencyThresholdMs(ms) => settings.set_latency_threshold_ms(ms),
            Setting::TcpKeepaliveSecs(seconds) => settings.set_tcp_keepalive_secs(seconds),
            Setting::IdleTimeoutSecs(seconds) => settings.set_idle_timeout_secs(seconds),
            Setting::TrackedKeysMax(count) => {
                self.core.invalidation.tracking.set_keys_count_limit(count)
            }
            Setting::Password(password) => settings.set_password(&password),
            Setting::KeyspaceEvents(filter) => {
                let version = self.core.partitions.pubsub.set_event_filter(self.scope(), filter);
                self.subscriptions.unconfirmed = Some(version);
            }
            Setting::OutputLimit(Some(limit)) => {
                self.core.partitions.pubsub.set_output_limit(limit)
            }
            Setting::OutputLimit(None) | Setting::Ignored => {}
        }
    }
}

fn matches_any(name: &str, patterns: &[Glob<'_>]) -> bool {
    patterns.iter().any(|pattern| pattern.matches_ignoring_case(name.as_bytes()))
}

/// Reason why a setting cannot be changed. The default text is that of Redis.
fn immutable_reason(name: &str) -> &'static str {
    match name {
        "save" | "appendonly" => {
            "not supported: nothing is written to disk; replicas are on other nodes"
        }
        _ => "can't set immutable config",
    }
}

/// All settings under their names in Redis, with the values that apply to this node.
fn settings(core: &ServerContext, origin: Origin) -> Vec<(&'static str, Cow<'_, str>)> {
    let (config, settings) = (&core.shared.config, &core.shared.settings);
    let listen = match origin {
        Origin::Cluster | Origin::Peer => core.shared.bound.listen,
        Origin::AnyKey => core.shared.bound.any_key,
    };
    let (cluster, advertised) = (origin == Origin::Cluster, core.shared.endpoints.listen);
    let map = core.shared.cluster_map.newest();
    let timers = map.as_ref().map(|map| map.settings).unwrap_or_default();
    let number = |number: u64| Cow::Owned(number.to_string());
    let yes = |yes: bool| Cow::Borrowed(if yes { "yes" } else { "no" });
    let empty = || Cow::Borrowed("");
    let any_key_reads = match config.any_key_reads {
        AnyKeyReads::Leader => "leader",
        AnyKeyReads::Near => "near",
    };
    let mut all = vec![
        ("any-key-database-0", Cow::Borrowed(timers.any_key_database_0.name())),
        ("any-key-reads", Cow::Borrowed(any_key_reads)),
        ("appendonly", yes(false)),
        ("bind", Cow::Owned(listen.ip().to_string())),
        (
            "client-output-buffer-limit",
            Cow::Owned(core.partitions.pubsub.output_limit().to_string()),
        ),
        ("cluster-announce-hostname", Cow::Borrowed(&config.hostname)),
        ("cluster-announce-ip", Cow::Owned(advertised.ip().to_string())),
        ("cluster-announce-port", number(advertised.port().into())),
        ("cluster-enabled", yes(cluster)),
        ("cluster-node-timeout", number(timers.election_ms_max.into())),
        ("cluster-preferred-endpoint-type", Cow::Borrowed(config.preferred_endpoint.name())),
        ("cluster-port", number(core.shared.endpoints.peer.port().into())),
        ("cluster-require-full-coverage", yes(false)),
        ("cluster-allow-reads-when-down", yes(false)),
        ("databases", number(if cluster { 1 } else { Database::COUNT.into() })),
        ("io-threads", number(1)),
        ("latency-monitor-threshold", number(settings.latency_threshold_ms())),
        ("busy-reply-threshold", number(settings.busy_threshold_ms())),
        ("lua-time-limit", number(settings.busy_threshold_ms())),
        ("maxclients", number(core.clients.count_max() as u64)),
        ("maxmemory", number(settings.maxmemory())),
        ("maxmemory-policy", Cow::Borrowed(settings.policy().name())),
        ("pending-max", number(settings.pending_max())),
        ("min-replicas-to-write", number(timers.replicas_min.saturating_sub(1).into())),
        ("near-cache-bytes", number(config.near_cache_bytes)),
        ("near-max-staleness", number(config.near_staleness_max.as_millis() as u64)),
        ("notify-keyspace-events", Cow::Owned(core.partitions.pubsub.event_filter().to_string())),
        ("port", number(listen.port().into())),
        ("proto-max-bulk-len", number(core.shared.value_bytes_max() as u64)),
        ("protected-mode", yes(config.protected_mode)),
        ("requirepass", Cow::Borrowed(if settings.has_password() { HIDDEN } else { "" })),
        ("save", empty()),
        ("slowlog-log-slower-than", Cow::Owned(settings.slow_usec().to_string())),
        ("slowlog-max-len", number(settings.slow_count_max())),
        ("stream-node-max-entries", number(settings.stream_block_entries_count())),
        ("tcp-keepalive", number(settings.tcp_keepalive().as_secs())),
        ("timeout", number(settings.idle_timeout().as_secs())),
        ("tracking-table-max-keys", number(core.invalidation.tracking.keys_count_limit())),
    ];
    all.extend(encoding_limits::all().map(|(name, value)| (name, Cow::Borrowed(value))));
    all
}
