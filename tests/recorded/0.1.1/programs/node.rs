//! A program for release 0.1.1 that uses all it can of the types that `scatterhoard-client` re-exports. Its literals are
//! complete, and its matches have no wildcard. `scripts/released-programs` compiles it.

use std::convert::identity;
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_client::embedded::{
    EmbeddedNode, EmbeddedNodeError, NodeConfig, Secret, SecretError,
};
use scatterhoard_client::level::{MonotonicNanos, Validator};
use scatterhoard_client::{Config, TlsConfig};

/// Names each field, with its type as far as the library exports it.
fn complete(base: NodeConfig) -> NodeConfig {
    NodeConfig {
        listen: identity::<SocketAddr>(base.listen),
        any_key: identity::<SocketAddr>(base.any_key),
        http: identity::<SocketAddr>(base.http),
        peer: identity::<SocketAddr>(base.peer),
        listeners: identity::<Vec<_>>(base.listeners),
        unixsocket: identity::<Option<PathBuf>>(base.unixsocket),
        unixsocket_mode: identity::<Option<u32>>(base.unixsocket_mode),
        unixsocket_only: identity::<bool>(base.unixsocket_only),
        sentinel: identity::<Option<SocketAddr>>(base.sentinel),
        sentinel_name: identity::<String>(base.sentinel_name),
        sentinel_password: identity::<Option<String>>(base.sentinel_password),
        advertise: identity::<Option<IpAddr>>(base.advertise),
        advertise_name: identity::<Option<String>>(base.advertise_name),
        advertise_listen: identity::<Option<SocketAddr>>(base.advertise_listen),
        advertise_any_key: identity::<Option<SocketAddr>>(base.advertise_any_key),
        advertise_http: identity::<Option<SocketAddr>>(base.advertise_http),
        hostname: identity::<String>(base.hostname),
        preferred_endpoint: base.preferred_endpoint,
        join: identity::<Vec<String>>(base.join),
        contact_timeout: identity::<Duration>(base.contact_timeout),
        name: identity::<Option<String>>(base.name),
        exclusive_name: identity::<bool>(base.exclusive_name),
        zone: identity::<String>(base.zone),
        weight: base.weight,
        transfer_rate: identity::<u64>(base.transfer_rate),
        secret: identity::<Option<Secret>>(base.secret),
        peer_tls: identity::<bool>(base.peer_tls),
        admin_token: identity::<Option<String>>(base.admin_token),
        protected_mode: identity::<bool>(base.protected_mode),
        leave_timeout: identity::<Duration>(base.leave_timeout),
        auto_upgrade_after: identity::<Option<Duration>>(base.auto_upgrade_after),
        cluster_version_max: base.cluster_version_max,
        replicas: identity::<u8>(base.replicas),
        replicas_min: identity::<u8>(base.replicas_min),
        partitions: identity::<u16>(base.partitions),
        virtual_nodes: identity::<u16>(base.virtual_nodes),
        any_key_database_0: base.any_key_database_0,
        replace_after: identity::<Duration>(base.replace_after),
        maxmemory: identity::<u64>(base.maxmemory),
        maxmemory_policy: base.maxmemory_policy,
        value_bytes_max: identity::<usize>(base.value_bytes_max),
        pending_max: identity::<u64>(base.pending_max),
        near_cache_bytes: identity::<u64>(base.near_cache_bytes),
        log_bytes_max: identity::<usize>(base.log_bytes_max),
        joined_value_bytes_max: identity::<usize>(base.joined_value_bytes_max),
        data_dir: identity::<Option<PathBuf>>(base.data_dir),
        takeover: identity::<Option<PathBuf>>(base.takeover),
        fsync: identity::<Option<_>>(base.fsync),
        requirepass: identity::<Option<String>>(base.requirepass),
        acl_file: identity::<Option<PathBuf>>(base.acl_file),
        users: identity::<Vec<String>>(base.users),
        disabled_commands: identity::<Vec<String>>(base.disabled_commands),
        replaces_redis: identity::<bool>(base.replaces_redis),
        initial_settings: identity::<Vec<(String, String)>>(base.initial_settings),
        tls_cert: identity::<Option<PathBuf>>(base.tls_cert),
        tls_key: identity::<Option<PathBuf>>(base.tls_key),
        tls_client_ca: identity::<Option<PathBuf>>(base.tls_client_ca),
        tls: identity::<Option<_>>(base.tls),
        tls_auth_clients: identity::<Option<_>>(base.tls_auth_clients),
        tls_client_user: base.tls_client_user,
        clients_max: identity::<usize>(base.clients_max),
        clients_limit: identity::<usize>(base.clients_limit),
        tcp_keepalive: identity::<Duration>(base.tcp_keepalive),
        idle_timeout: identity::<Duration>(base.idle_timeout),
        keyspace_events: base.keyspace_events,
        write_timeout: identity::<Duration>(base.write_timeout),
        script_timeout: identity::<Duration>(base.script_timeout),
        any_key_reads: base.any_key_reads,
        near_staleness_max: identity::<Duration>(base.near_staleness_max),
    }
}

fn settings() -> Result<NodeConfig, Box<dyn Error>> {
    let config = NodeConfig {
        partitions: NodeConfig::PARTITIONS_AUTO,
        maxmemory_policy: "allkeys-lru".parse()?,
        keyspace_events: "Ex".parse()?,
        weight: "1.5".parse()?,
        fsync: Some("off".parse()?),
        secret: secret(),
        ..NodeConfig::default()
    };
    config.check_persistence()?;
    let _: Option<Result<(), String>> = NodeConfig::check_initial_setting("timeout", "1");
    let _: Option<SocketAddr> = config.unprotected_address();
    let _: RangeInclusive<Duration> = const { NodeConfig::near_staleness_bounds() };
    let _: RangeInclusive<Duration> = NodeConfig::replace_after_bounds();
    assert!(NodeConfig::is_hostname(&config.hostname));
    assert!(config.zone.len() <= NodeConfig::LABEL_BYTES_MAX);
    println!("{config:?} {}", config.maxmemory_policy.name());
    Ok(complete(config.clone()))
}

fn secret() -> Option<Secret> {
    match Secret::parse(b"secret") {
        Ok(secret) if secret.warning().is_none() => Some(secret.clone().also_accepting(secret)),
        Ok(_) | Err(SecretError::Empty) => None,
    }
}

fn tls() -> TlsConfig {
    let mut tls = TlsConfig::default();
    tls.ca_file = Some(PathBuf::from("ca.pem"));
    tls.cert_file = Some(PathBuf::from("cert.pem"));
    tls.key_file = Some(PathBuf::from("key.pem"));
    tls.server_name = Some("cache".to_owned());
    tls
}

fn expires_soon(validator: &Validator) -> bool {
    let soon = MonotonicNanos::from_nanos(0).after(Duration::from_secs(1));
    validator.expires() != MonotonicNanos::NEVER && validator.expires().nanos() < soon.nanos()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let _ = (tls, expires_soon);
    let first = EmbeddedNode::start(Default::default()).await?;
    first.leave(Duration::from_secs(1)).await;
    let client = Config::new(Vec::<String>::new());
    match tokio::spawn(EmbeddedNode::start_with(settings()?, client)).await? {
        Ok(embedded) => {
            let node = embedded.node();
            let at = node.addresses().endpoints();
            let _: [SocketAddr; 4] = [at.listen, at.any_key, at.http, at.peer];
            println!("{} {} {:?}", node.id(), node.addresses(), node.save_error());
            node.on_log_level(|level| println!("{level}"));
            drop(node.connect());
            tokio::select! {
                () = node.stopped() => node.shutdown().await,
                () = node.leave_requested() => node.leave(Duration::from_secs(1)).await,
            }
            embedded.stop(Duration::from_secs(1)).await;
            Ok(())
        }
        Err(EmbeddedNodeError::NotStarted(error)) => Err(error.into()),
        Err(EmbeddedNodeError::NotReached(error)) => Err(error.into()),
    }
}
