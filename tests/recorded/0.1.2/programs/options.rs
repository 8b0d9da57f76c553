//! A program for release 0.1.2 that uses `NodeOptions` and the types that `scatterhoard-client` re-exports for it.
//! `scripts/released-programs` compiles it; it is not meant to run.

use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_client::Config;
use scatterhoard_client::embedded::{
    AnyKeyOrder, AnyKeyReads, ClientListener, ClusterVersion, EmbeddedNode, EmbeddedNodeError,
    EventFilter, NodeConfig, NodeOptions, PersistenceMode, Policy, PreferredEndpoint, Requirement,
    Roles, Secret, Sharding, StartError, TlsClientUser, UnknownEventClass, UnknownPolicy, Weight,
};

fn any<T>() -> T {
    panic!("only the type matters")
}

fn plain(_: impl Copy + Debug + Eq + Send + Sync) {}

/// Calls each setter, with its type as far as the library exports it.
fn complete() -> NodeOptions {
    NodeOptions::new()
        .listen(any::<SocketAddr>())
        .any_key(any::<SocketAddr>())
        .http(any::<SocketAddr>())
        .peer(any::<SocketAddr>())
        .listeners(any::<Vec<ClientListener>>())
        .unixsocket(any::<Option<PathBuf>>())
        .unixsocket_mode(any::<Option<u32>>())
        .unixsocket_only(any::<bool>())
        .sentinel(any::<Option<SocketAddr>>())
        .sentinel_name(any::<String>())
        .sentinel_password(any::<Option<String>>())
        .advertise(any::<Option<IpAddr>>())
        .advertise_name(any::<Option<String>>())
        .advertise_listen(any::<Option<SocketAddr>>())
        .advertise_any_key(any::<Option<SocketAddr>>())
        .advertise_http(any::<Option<SocketAddr>>())
        .hostname(any::<String>())
        .preferred_endpoint(any::<PreferredEndpoint>())
        .join(any::<Vec<String>>())
        .contact_timeout(any::<Duration>())
        .name(any::<Option<String>>())
        .exclusive_name(any::<bool>())
        .zone(any::<String>())
        .weight(any::<Weight>())
        .transfer_rate(any::<u64>())
        .secret(any::<Option<Secret>>())
        .peer_tls(any::<bool>())
        .admin_token(any::<Option<String>>())
        .protected_mode(any::<bool>())
        .leave_timeout(any::<Duration>())
        .auto_upgrade_after(any::<Option<Duration>>())
        .cluster_version_max(any::<ClusterVersion>())
        .replicas(any::<u8>())
        .replicas_min(any::<u8>())
        .partitions(any::<u16>())
        .virtual_nodes(any::<u16>())
        .any_key_database_0(any::<Sharding>())
        .replace_after(any::<Duration>())
        .maxmemory(any::<u64>())
        .maxmemory_policy(any::<Policy>())
        .value_bytes_max(any::<usize>())
        .pending_max(any::<u64>())
        .near_cache_bytes(any::<u64>())
        .log_bytes_max(any::<usize>())
        .joined_value_bytes_max(any::<usize>())
        .data_dir(any::<Option<PathBuf>>())
        .takeover(any::<Option<PathBuf>>())
        .fsync(any::<Option<PersistenceMode>>())
        .requirepass(any::<Option<String>>())
        .acl_file(any::<Option<PathBuf>>())
        .users(any::<Vec<String>>())
        .disabled_commands(any::<Vec<String>>())
        .replaces_redis(any::<bool>())
        .initial_settings(any::<Vec<(String, String)>>())
        .tls_cert(any::<Option<PathBuf>>())
        .tls_key(any::<Option<PathBuf>>())
        .tls_client_ca(any::<Option<PathBuf>>())
        .tls(any::<Option<Requirement>>())
        .tls_auth_clients(any::<Option<Requirement>>())
        .tls_client_user(any::<TlsClientUser>())
        .clients_max(any::<usize>())
        .clients_limit(any::<usize>())
        .tcp_keepalive(any::<Duration>())
        .idle_timeout(any::<Duration>())
        .keyspace_events(any::<EventFilter>())
        .write_timeout(any::<Duration>())
        .script_timeout(any::<Duration>())
        .any_key_reads(any::<AnyKeyReads>())
        .near_staleness_max(any::<Duration>())
        .redis_paths(any::<Option<_>>())
        .active_defrag(any::<bool>())
        .any_key_order(any::<AnyKeyOrder>())
        .tls_client_ca_dir(any::<Option<PathBuf>>())
        .tls_issuers(any::<Option<PathBuf>>())
        .tls_issuers_dir(any::<Option<PathBuf>>())
        .roles(any::<Roles>())
        .users_start_with_channels(any::<bool>())
}

fn variants() {
    plain([AnyKeyOrder::Partition, AnyKeyOrder::Strict]);
    plain([AnyKeyReads::Leader, AnyKeyReads::Near]);
    plain([
        PersistenceMode::Off,
        PersistenceMode::Snapshot,
        PersistenceMode::EverySecond,
        PersistenceMode::Always,
    ]);
    plain([
        Policy::NoEviction,
        Policy::AllKeysLru,
        Policy::AllKeysLfu,
        Policy::AllKeysRandom,
        Policy::AllKeysLrm,
        Policy::AllKeysAdaptive,
        Policy::VolatileLru,
        Policy::VolatileLfu,
        Policy::VolatileRandom,
        Policy::VolatileTtl,
        Policy::VolatileLrm,
    ]);
    plain([PreferredEndpoint::Ip, PreferredEndpoint::Hostname, PreferredEndpoint::Unknown]);
    plain([Requirement::Optional, Requirement::Required]);
    plain([Roles::AllMasters, Roles::OneMaster]);
    plain([Sharding::Sharded, Sharding::Unsharded]);
    plain([TlsClientUser::Off, TlsClientUser::CommonName]);
}

fn methods() -> Result<(), Box<dyn Error>> {
    for policy in Policy::ALL {
        let _: [bool; 3] =
            [policy.is_volatile(), policy.ignores_reads(), policy.has_aging_scores()];
        assert_ne!(policy.name().parse::<Policy>(), Err(UnknownPolicy), "{policy}");
    }
    for mode in PersistenceMode::ALL {
        let _: PersistenceMode = mode.name().parse()?;
        assert!(mode.has_log() || mode >= PersistenceMode::default(), "{mode}: {}", mode.loss());
    }
    let _: &str = PreferredEndpoint::ALL[0].name();
    let _: Option<Sharding> = Sharding::Sharded.name().parse().ok();

    let events: EventFilter = "Ex".parse().map_err(|error @ UnknownEventClass| error)?;
    let bits: u16 = events.bits();
    assert!(EventFilter::from_bits(bits).has('x'), "{events}");
    let weight: Weight = Weight::from_hundredths(150_u16).unwrap_or(Weight::DEFAULT);
    assert!(weight > Weight::default() && weight.hundredths() == 150, "{weight}");
    let version = ClusterVersion::new(ClusterVersion::FIRST.number());
    assert!(version < ClusterVersion::LATEST, "{version}");

    let mut listener = ClientListener::new(any::<SocketAddr>());
    listener.addr.set_port(6380);
    listener.is_cluster = true;
    listener.tls = Some(Requirement::Required);
    listener.is_optional = true;
    plain((listener, events, weight, version, Policy::default(), EventFilter::default()));
    Ok(())
}

fn errors() -> [StartError; 4] {
    [
        StartError::Bind { addr: any::<SocketAddr>(), error: any::<io::Error>() },
        StartError::Unprotected { addr: any::<SocketAddr>() },
        StartError::Refused(String::new()),
        StartError::Stopped,
    ]
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    variants();
    methods()?;
    println!(
        "{:?} {:?}",
        errors().map(EmbeddedNodeError::NotStarted),
        NodeOptions::default().clone()
    );
    let first =
        tokio::spawn(EmbeddedNode::launch(NodeOptions::from(NodeConfig::default()))).await??;
    first.node().on_acl_load(|| Ok::<Vec<String>, String>(Vec::new()));
    first.node().defragment_with(any());
    let () = first.node().leave_when_dispensable(Duration::from_secs(1)).await;
    let client = Config::new(Vec::<String>::new());
    let second = tokio::spawn(EmbeddedNode::launch_with(complete(), client)).await??;
    second.leave(Duration::from_secs(1)).await;
    Ok(())
}
