//! The message of a node that is up: its addresses, and the command that adds another node.

use std::net::SocketAddr;

use scatterhoard_node::settings::Config;
use scatterhoard_node::{Node, REDIS_VERSION, Roles};

use crate::args::port_offset;
use crate::config::address::port_beside;
use crate::config::settings::{Settings, tls_address};

pub(super) fn text(node: &Node, settings: &Settings) -> String {
    let (at, config) = (node.addresses().endpoints(), &settings.config);
    let scheme = if config.tls_cert.is_some() { "https" } else { "http" };
    let has_ports = !config.unixsocket_only;
    let has_http = has_ports || config.admin_token.is_some();
    let mut rows = [
        ("redis, cluster", has_ports.then(|| at.listen.to_string())),
        ("redis, any key", has_ports.then(|| at.any_key.to_string())),
        ("redis, TLS", tls_address(config).map(|it| it.to_string())),
        ("unix socket", config.unixsocket.as_ref().map(|it| it.display().to_string())),
        ("sentinel", config.sentinel.map(|it| format!("{it}, master {}", config.sentinel_name))),
        ("http", has_http.then(|| format!("{scheme}://{}", at.http))),
        ("peers", Some(at.peer.to_string())),
    ];
    let mut main_port = ("--listen", at.listen);
    if settings.is_standalone {
        rows.swap(0, 1);
        main_port = ("--standalone --any-key", at.any_key);
    }
    let mut text = format!("hoard {} is up, node {}\n", env!("CARGO_PKG_VERSION"), node.id());
    text.extend(
        rows.into_iter().filter_map(|(name, value)| Some(format!("  {name:16}{}\n", value?))),
    );
    let is_local = config.peer.ip().is_loopback();
    if has_ports {
        let command = join_command(main_port, at.peer, is_local, &own_ports(config));
        text += &format!("join another node with\n  {command}{}\n", join_flags(config));
    }
    if is_local && [config.listen, config.any_key].iter().any(|it| !it.ip().is_loopback()) {
        text += "for nodes on other machines, restart this one with --secret-file FILE --advertise IP\n";
    }
    text + roles_advice(config)
}

/// Contains the words for which launchers search the log of Redis.
pub(super) fn ready_line(config: &Config) -> String {
    let release = env!("CARGO_PKG_VERSION");
    let transport = if config.unixsocket_only { "unix" } else { "tcp" };
    format!(
        "hoard {release}, compatible with Redis version={REDIS_VERSION} * Ready to accept connections {transport}"
    )
}

fn roles_advice(config: &Config) -> &'static str {
    match config.sentinel.is_some() && config.roles != Roles::OneMaster {
        true => "for Sentinel clients that verify roles, start all nodes with --roles one-master\n",
        false => "",
    }
}

/// The command that adds another node: on this machine if other machines cannot reach this node.
fn join_command(
    (flag, addr): (&str, SocketAddr),
    peer: SocketAddr,
    is_local: bool,
    taken: &[u16],
) -> String {
    let port = addr.port();
    if is_local {
        let other = SocketAddr::new(peer.ip(), next_port(port, taken));
        format!("hoard node {flag} {other} --join {peer}")
    } else {
        format!("hoard node {flag} IP:{port} --join {peer}")
    }
}

fn own_ports(config: &Config) -> Vec<u16> {
    let main = [config.listen, config.any_key, config.http, config.peer];
    let further = config.listeners.iter().map(|it| it.addr).chain(config.sentinel);
    main.into_iter().chain(further).map(|it| it.port()).collect()
}

/// The next port with which a node needs none of the `taken` ones. After the last port, an earlier one.
fn next_port(port: u16, taken: &[u16]) -> u16 {
    let offsets =
        [0, port_offset(|it| it.any_key), port_offset(|it| it.http), port_offset(|it| it.peer)];
    let is_free = |&first: &u16| offsets.iter().all(|&it| !taken.contains(&port_beside(first, it)));
    (port..=u16::MAX).skip(1).chain((1..port).rev()).find(is_free).unwrap_or(port)
}

/// Additional flags for the next node, so that it is admitted and has the same protection.
fn join_flags(config: &Config) -> String {
    let (default, bytes) = (Config::default(), config.value_bytes_max);
    let max_value = match bytes % (1 << 20) {
        0 => format!(" --max-value {}mb", bytes >> 20),
        _ => format!(" --max-value {bytes}"),
    };
    let flags = [
        (bytes > default.value_bytes_max, &*max_value),
        (config.secret.is_some(), " --secret-file FILE"),
        (config.requirepass.is_some(), " --requirepass PASSWORD"),
        (config.data_dir.is_some(), " --data-dir DIR"),
        (config.unixsocket.is_some(), " --unixsocket PATH"),
        (config.acl_file.is_some(), " --acl-file FILE"),
        (config.tls_cert.is_some(), " --tls-cert FILE"),
        (config.tls_key.is_some(), " --tls-key FILE"),
        (config.tls_client_ca.is_some(), " --tls-client-ca FILE"),
        (config.tls_client_ca_dir.is_some(), " --tls-client-ca-dir DIR"),
        (config.sentinel.is_some(), " --sentinel PORT"),
        (config.roles == Roles::OneMaster, " --roles one-master"),
        (config.sentinel_name != default.sentinel_name, " --sentinel-name NAME"),
        (config.sentinel_password.is_some(), " --sentinel-password PASSWORD"),
        (
            !config.disabled_commands.is_empty() || !config.users.is_empty(),
            " --config COPY-OF-REDIS.CONF",
        ),
        (!config.protected_mode, " --protected-mode no"),
    ];
    flags.iter().filter(|(is_needed, _)| *is_needed).map(|&(_, flag)| flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_join_command_contains_the_flags_of_this_node() {
        let config = Config::default();
        assert_eq!(join_flags(&config), "");
        let config = Config { requirepass: Some("a".to_owned()), protected_mode: false, ..config };
        assert_eq!(join_flags(&config), " --requirepass PASSWORD --protected-mode no");
        let config = Config { value_bytes_max: 512 << 20, ..Config::default() };
        assert_eq!(join_flags(&config), " --max-value 512mb");
    }

    #[test]
    fn a_node_with_a_sentinel_port_suggests_one_master() {
        assert_eq!(roles_advice(&Config::default()), "");
        let config = Config { sentinel: "127.0.0.1:26379".parse().ok(), ..Config::default() };
        assert!(roles_advice(&config).contains("--roles one-master"));
        let config = Config { roles: Roles::OneMaster, ..config };
        assert_eq!(roles_advice(&config), "");
        assert_eq!(join_flags(&config), " --sentinel PORT --roles one-master");
    }

    #[test]
    fn the_next_node_needs_no_port_of_this_one() {
        for (further, expected) in [(6400, 6380), (6380, 6381), (7380, 6381), (16_380, 6381)] {
            let addr = SocketAddr::from(([127, 0, 0, 1], further));
            let listeners = vec![scatterhoard_node::ClientListener::new(addr)];
            let with_tls = Config { listeners, ..Config::default() };
            assert_eq!(next_port(6379, &own_ports(&with_tls)), expected, "{further}");
            assert_eq!(tls_address(&with_tls), Some(addr));
            let with_sentinel = Config { sentinel: Some(addr), ..Config::default() };
            assert_eq!(next_port(6379, &own_ports(&with_sentinel)), expected, "{further}");
        }
        assert_eq!(next_port(u16::MAX, &[]), u16::MAX - 1);
    }

    #[test]
    fn the_join_command_uses_a_reachable_address() {
        let addr = |text: &str| text.parse().unwrap();
        assert_eq!(
            join_command(("--listen", addr("127.0.0.1:6379")), addr("127.0.0.1:16379"), true, &[]),
            "hoard node --listen 127.0.0.1:6380 --join 127.0.0.1:16379"
        );
        assert_eq!(
            join_command(("--listen", addr("10.0.0.5:6379")), addr("10.0.0.5:16379"), false, &[]),
            "hoard node --listen IP:6379 --join 10.0.0.5:16379"
        );
    }
}
