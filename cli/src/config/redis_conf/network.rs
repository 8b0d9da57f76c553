//! Directives about addresses, and the ports that a node adds to those of Redis.
//!
//! A firewall may know only the ports of the file. So the added ones stay on loopback, until a flag names them or the node
//! has a secret for peers on other machines.

use std::fs::File;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use scatterhoard_node::{ClientListener, Requirement, Secret};

use super::directives::{At, Directives};
use super::syntax::{self, Word};
use super::{tls, users};
use crate::args::{NodeSettings, Ports, port_offset};
use crate::config::address::{Advertised, Host, ListenAddr, port_beside};

const PORT_DEFAULT: u16 = 6379;
const LOCALHOST: Bind = Bind { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), is_optional: false };

/// An address of `bind`.
#[derive(Clone, Copy)]
struct Bind {
    ip: IpAddr,
    is_optional: bool,
}

pub(super) struct Network {
    binds: (At, Vec<Bind>),
    port: (At, u16),
    tls_port: (At, u16),
    /// 0: it is derived.
    peer_port: u16,
}

impl Network {
    /// Reads the directives, and translates those that are flags.
    pub(super) fn read(conf: &mut Directives) -> Self {
        let (at, is_cluster) = conf.last_or("cluster-enabled", syntax::yes_no, false);
        conf.flag(at, "standalone", if is_cluster { "no" } else { "yes" });
        if is_cluster && !conf.flags.has("standalone") {
            let text = "a sharded cluster. Only the node that creates it imports its files: add the others \
                        with --join, and their keys with `hoard import`";
            conf.differs(at, text);
        }
        if let Some((at, is_on)) = conf.last("protected-mode", syntax::yes_no) {
            conf.flag(at, "protected-mode", if is_on { "yes" } else { "no" });
        }
        if let Some((at, path)) = conf.path("unixsocket") {
            conf.flag(at, "unixsocket", path);
        }
        let everywhere = binds(&[b"* -::*".to_vec()]).expect("the default of Redis is valid");
        let tls_port = conf.last_or("tls-port", syntax::port, 0);
        tls::translate(conf, (tls_port.1 != 0).then_some(tls_port.0));
        let binds = conf.last_or("bind", binds, everywhere);
        let port = conf.last_or("port", syntax::port, PORT_DEFAULT);
        let mut network = Self { binds, port, tls_port, peer_port: 0 };
        network.read_cluster_addresses(conf, is_cluster);
        network
    }

    fn read_cluster_addresses(&mut self, conf: &mut Directives, is_cluster: bool) {
        let names = [
            "cluster-port",
            "cluster-announce-bus-port",
            "cluster-announce-port",
            "cluster-announce-tls-port",
        ];
        let [peer, bus, plain, tls] = names.map(|name| conf.last_or(name, syntax::port, 0));
        let (host_at, host) = conf.last_or("cluster-announce-ip", syntax::text, String::new());
        if !is_cluster {
            let reason = "Redis uses it only with cluster-enabled yes";
            return [peer.0, bus.0, plain.0, tls.0, host_at]
                .into_iter()
                .for_each(|at| conf.unused(at, reason));
        }
        self.peer_port = peer.1;
        conf.applied(peer.0, "the default port of --peer");
        conf.unused(bus.0, "other nodes must reach --peer under its own port");
        if !host.is_empty() {
            conf.flag(host_at, "advertise", host);
        }
        let (used, other) =
            if self.port.1 == 0 && tls.1 != 0 { (tls, plain) } else { (plain, tls) };
        conf.unused(other.0, "a node advertises one port, with and without TLS");
        if used.1 != 0 {
            conf.flag(used.0, "advertise-listen", used.1.to_string());
        }
    }

    /// Sets the addresses that no flag has set.
    pub(super) fn apply(mut self, conf: &mut Directives, settings: &mut NodeSettings) {
        let is_standalone = settings.is_standalone;
        if is_standalone {
            settings.ports.prefer_any_key();
        }
        let given = *redis_ports(&mut settings.ports, is_standalone).0;
        let has_tcp = !self.binds.1.is_empty() && (self.port.1, self.tls_port.1) != (0, 0);
        if self.binds.1.is_empty() || !has_tcp && given.is_none() {
            let first = self.binds.1.first().unwrap_or(&LOCALHOST);
            self.binds.1 = vec![Bind { ip: loopback_for(first.ip), ..LOCALHOST }];
        }
        let only_tls = self.port.1 == 0 && self.tls_port.1 != 0;
        let (at, port) = if only_tls { &mut self.tls_port } else { &mut self.port };
        *port = given.map_or(if *port == 0 { PORT_DEFAULT } else { *port }, |it| it.port);
        let (at, port) = (*at, *port);
        if let Some(ip) = given.and_then(ListenAddr::ip) {
            self.binds.1 = vec![Bind { ip, is_optional: false }];
            conf.applied(self.binds.0, "overridden by the address of a flag");
        } else {
            self.choose_addresses(conf, settings);
        }
        self.set_ports(settings, SocketAddr::new(self.binds.1[0].ip, port));
        if !has_tcp && given.is_none() {
            return self.use_only_socket(conf, settings);
        }
        self.add_listeners(conf, settings);
        let flag = if is_standalone { "any-key" } else { "listen" };
        let origin = if given.is_some() { "overridden by " } else { "" };
        conf.applied(at, format!("{origin}--{flag} {port}"));
        let needs_certificate = settings.config.tls_auth_clients == Some(Requirement::Required);
        if only_tls
            && needs_certificate
            && settings.secret_file.is_none()
            && users::is_open(&settings.config)
        {
            let text = "only certificates protect the keys, so other nodes need --secret-file, also on this one";
            conf.differs(At::default(), text);
            close_peer_port(conf, settings, at);
        }
        guard_peer_port(conf, settings, self.binds.1[0].ip);
    }

    /// Applies protected mode, and puts the address first that others should use. Leaves at least one.
    fn choose_addresses(&mut self, conf: &mut Directives, settings: &mut NodeSettings) {
        let (at, binds) = &mut self.binds;
        let is_limited = settings.config.protected_mode
            && users::is_open(&settings.config)
            && binds.iter().any(|it| !it.ip.is_loopback());
        let denies = is_limited && settings.explains_protected_mode;
        settings.config.denies_remote_clients = denies;
        for bind in binds.iter_mut().filter(|_| is_limited && !denies) {
            bind.ip = loopback_for(bind.ip);
        }
        let all = binds.clone();
        // A wildcard includes the other addresses of its family, which could not be bound beside it.
        let includes = |wide: IpAddr, ip: IpAddr| {
            wide.is_unspecified() && wide != ip && wide.is_ipv4() == ip.is_ipv4()
        };
        binds.retain(|it| !all.iter().any(|wide| includes(wide.ip, it.ip)));
        binds.sort_by_key(|it| (it.is_optional, it.ip.is_loopback(), it.ip.is_ipv6()));
        let mut seen = std::collections::BTreeSet::new();
        binds.retain(|it| seen.insert(it.ip));
        let show =
            |it: &Bind| format!("{}{}", it.ip, if it.is_optional { " if it exists" } else { "" });
        let text = Vec::from_iter(binds.iter().map(show)).join(" and ");
        if is_limited {
            let effect = match denies {
                true => "serves only clients on loopback".to_owned(),
                false => format!("listens only on {text}"),
            };
            let advice = "for other machines, set requirepass or `protected-mode no`";
            conf.differs(*at, format!("protected mode without a password: {effect}; {advice}"));
        } else {
            conf.applied(*at, format!("listens on {text}"));
        }
    }

    fn set_ports(&self, settings: &mut NodeSettings, main: SocketAddr) {
        let inner =
            if settings.secret_file.is_some() { main.ip() } else { loopback_for(main.ip()) };
        let derived = |offset| match port_beside(main.port(), offset) {
            port if port == self.tls_port.1 => port_beside(port, 1),
            port => port,
        };
        let complete = |addr: &mut Option<ListenAddr>, ip, port| {
            let given = addr.map(|it| it.socket_addr_or(ip));
            *addr = Some(given.unwrap_or_else(|| SocketAddr::new(ip, port)).into());
        };
        let ports = &mut settings.ports;
        complete(&mut ports.http, inner, derived(port_offset(|it| it.http)));
        let peer =
            if self.peer_port == 0 { derived(port_offset(|it| it.peer)) } else { self.peer_port };
        complete(&mut ports.peer, inner, peer);
        // Members and Sentinel ports send clients to the added port.
        let is_advertised = ports.peer.is_some_and(|it| !it.socket_addr().ip().is_loopback())
            || match settings.is_standalone {
                true => ports.advertise_listen.is_some(),
                false => ports.advertise_any_key.is_some() || ports.sentinel.is_some(),
            };
        let (original, added) = redis_ports(ports, settings.is_standalone);
        *original = Some(main.into());
        let ip = if is_advertised || added.is_some() { main.ip() } else { loopback_for(main.ip()) };
        complete(added, ip, derived(port_offset(|it| it.any_key)));
    }

    fn add_listeners(&self, conf: &mut Directives, settings: &mut NodeSettings) {
        let is_plain = self.tls_port.1 != 0 && !conf.flags.has("tls");
        for ((at, port), tls) in
            [(self.port, is_plain.then_some(Requirement::Optional)), (self.tls_port, None)]
        {
            if port == 0 {
                conf.applied(at, "none");
                continue;
            }
            conf.applied(at, format!("a further port, {port}, that requires TLS"));
            for bind in &self.binds.1 {
                let mut listener = ClientListener::new(SocketAddr::new(bind.ip, port));
                listener.is_cluster = !settings.is_standalone;
                (listener.tls, listener.is_optional) = (tls, bind.is_optional);
                settings.config.listeners.push(listener);
            }
        }
        if self.port.1 == self.tls_port.1 {
            conf.error(self.tls_port.0, "is also the plain port; add `port 0` for TLS alone");
        }
    }

    fn use_only_socket(&self, conf: &mut Directives, settings: &mut NodeSettings) {
        let at = self.port.0.or(self.binds.0);
        settings.config.unixsocket_only = true;
        conf.applied(self.binds.0, "none");
        conf.differs(
            at,
            "only the Unix socket; HTTP needs --admin-token-file, and other nodes --secret-file",
        );
        if settings.config.unixsocket.is_none() {
            conf.error(at, "no client could connect; set a port, tls-port or unixsocket");
        }
        close_peer_port(conf, settings, at);
    }
}

/// Otherwise any user of this machine could join, without a certificate or the permissions of the socket.
fn close_peer_port(conf: &mut Directives, settings: &mut NodeSettings, at: At) {
    settings.config.secret = random_secret();
    if settings.secret_file.is_none()
        && (settings.config.secret.is_none() || conf.flags.has("join"))
    {
        conf.error(at, "without a plain TCP port for clients, the peer port needs --secret-file");
    }
}

/// The port that Redis had, and the other port for Redis clients.
fn redis_ports(
    ports: &mut Ports,
    is_standalone: bool,
) -> (&mut Option<ListenAddr>, &mut Option<ListenAddr>) {
    let Ports { listen, any_key, .. } = ports;
    if is_standalone { (any_key, listen) } else { (listen, any_key) }
}

/// Keeps the peer port closed to other machines without a secret. A node on its own then needs no `--advertise`.
fn guard_peer_port(conf: &mut Directives, settings: &mut NodeSettings, main: IpAddr) {
    let ports = &mut settings.ports;
    if ports.peer.is_some_and(|it| !it.socket_addr().ip().is_loopback()) {
        if settings.secret_file.is_none() && !conf.flags.has("protected-mode") {
            conf.error(At::default(), "other machines can reach --peer, so it needs --secret-file");
        }
        return;
    }
    let host = ports.advertise.take();
    if !main.is_loopback() {
        let text = "the added Redis port, HTTP and the peer port default to loopback; for nodes on other machines, add --secret-file FILE --advertise HOST";
        conf.differs(At::default(), text);
    }
    if main.is_unspecified()
        && host.is_none()
        && (!settings.is_standalone || ports.sentinel.is_some())
    {
        let text = "cluster and Sentinel clients are sent to loopback; for other machines, add --advertise HOST";
        conf.differs(At::default(), text);
    }
    settings.config.advertise_name = host.clone().and_then(Host::into_name);
    let is_public = |it: &ListenAddr| !it.socket_addr().ip().is_loopback();
    let is_like_main = |it: &ListenAddr| main.is_loopback() || is_public(it);
    for (addr, advertised) in [
        (ports.listen.filter(is_like_main), &mut ports.advertise_listen),
        (ports.any_key.filter(is_like_main), &mut ports.advertise_any_key),
        (ports.http.filter(is_public), &mut ports.advertise_http),
    ] {
        let Some(addr) = addr.map(ListenAddr::socket_addr) else { continue };
        let local = || addr.ip().is_unspecified().then(|| loopback_for(addr.ip()).into());
        if let Some(host) = host.clone().or_else(local) {
            advertised
                .get_or_insert(Advertised { host: None, port: addr.port() })
                .host
                .get_or_insert(host);
        }
    }
}

fn loopback_for(ip: IpAddr) -> IpAddr {
    match ip {
        _ if ip.is_loopback() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    }
}

fn binds(args: &[Word]) -> Result<Vec<Bind>, String> {
    let mut binds = Vec::new();
    for (number, word) in (1..).zip(syntax::list(args)?) {
        let is_optional = word.starts_with('-');
        let ip = match &word[usize::from(is_optional)..] {
            "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
            "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
            host => host.parse::<Host>().ok().and_then(|it| it.resolve(LOCALHOST.ip).ok()?),
        };
        let unknown = || {
            format!(
                "value {number} is neither an IP address nor a known host; separate them with spaces"
            )
        };
        binds.push(Bind { ip: ip.ok_or_else(unknown)?, is_optional });
    }
    Ok(binds)
}

fn random_secret() -> Option<Secret> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut bytes)).ok()?;
    Secret::parse(format!("{:032x}", u128::from_le_bytes(bytes)).as_bytes()).ok()
}
