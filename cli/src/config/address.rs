//! Parsing of addresses in flags and settings. Names are resolved only in `Host::resolve`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

pub(crate) use scatterhoard_url::RemoteAddr;
use scatterhoard_url::{is_ipv6, is_name};

/// An address to listen on: `127.0.0.1:7001`, `[::1]:7001`, `localhost:7001`, or only a port; the IP address
/// then depends on the context. Not port 0, because default ports are derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListenAddr {
    ip: Option<IpAddr>,
    pub(crate) port: u16,
}

/// Host under which others reach this node: an address or a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host(String);

/// Address under which others reach a port of this node: `host:port`, or only a port; the host then depends
/// on the context. The host may be a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advertised {
    pub(crate) host: Option<Host>,
    pub(crate) port: u16,
}

/// Reason why a text is not a valid address.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum AddressError {
    #[error("expected IP:PORT, such as 127.0.0.1:7001, or a port from 1 to 65535")]
    Listen,
    #[error("expected an address or a name, without a port")]
    Host,
    #[error("expected HOST:PORT, such as 203.0.113.5:7001, or a port from 1 to 65535")]
    Advertised,
}

impl ListenAddr {
    pub(crate) const fn localhost(port: u16) -> Self {
        Self { ip: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)), port }
    }

    /// `None` if only a port was given.
    pub(crate) const fn ip(self) -> Option<IpAddr> {
        self.ip
    }

    /// The socket address, with `ip` as the default IP address.
    pub(crate) fn socket_addr_or(self, ip: IpAddr) -> SocketAddr {
        SocketAddr::new(self.ip.unwrap_or(ip), self.port)
    }

    /// The socket address, with 127.0.0.1 as the default IP address.
    pub(crate) fn socket_addr(self) -> SocketAddr {
        self.socket_addr_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }
}

/// The port at this distance above another, or below it if there is no room.
pub(crate) fn port_beside(port: u16, offset: u16) -> u16 {
    port.checked_add(offset).unwrap_or_else(|| port - offset)
}

impl From<SocketAddr> for ListenAddr {
    fn from(addr: SocketAddr) -> Self {
        Self { ip: Some(addr.ip()), port: addr.port() }
    }
}

impl FromStr for ListenAddr {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let endpoint = if let Ok(port) = text.parse() {
            Self { ip: None, port }
        } else if let Some(port) = text.strip_prefix("localhost:") {
            Self::localhost(port.parse().map_err(|_| AddressError::Listen)?)
        } else {
            let address: SocketAddr = text.parse().map_err(|_| AddressError::Listen)?;
            Self { ip: Some(address.ip()), port: address.port() }
        };
        if endpoint.port == 0 { Err(AddressError::Listen) } else { Ok(endpoint) }
    }
}

impl Host {
    /// The name; `None` if it is an IP address.
    pub(crate) fn into_name(self) -> Option<String> {
        Some(self.0).filter(|host| host.parse::<IpAddr>().is_err())
    }

    /// Resolves the name. Prefers an address of the same family as `like`.
    pub(crate) fn resolve(&self, like: IpAddr) -> std::io::Result<Option<IpAddr>> {
        if let Ok(ip) = self.0.parse() {
            return Ok(Some(ip));
        }
        let mut addresses: Vec<IpAddr> =
            (self.0.as_str(), 0).to_socket_addrs()?.map(|a| a.ip()).collect();
        addresses.sort_by_key(|ip| ip.is_ipv4() != like.is_ipv4());
        Ok(addresses.first().copied())
    }
}

impl From<IpAddr> for Host {
    fn from(ip: IpAddr) -> Self {
        Self(ip.to_string())
    }
}

impl FromStr for Host {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if is_name(text) || is_ipv6(text) {
            Ok(Self(text.to_owned()))
        } else {
            Err(AddressError::Host)
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Advertised {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => {
                // As in other addresses, IPv6 needs brackets.
                let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
                let is_host = inner.map_or_else(|| is_name(host), is_ipv6);
                let host = inner.unwrap_or(host);
                (
                    Some(Host(is_host.then(|| host.to_owned()).ok_or(AddressError::Advertised)?)),
                    port,
                )
            }
            None => (None, text),
        };
        match port.parse() {
            Ok(port @ 1..) => Ok(Self { host, port }),
            Ok(0) | Err(_) => Err(AddressError::Advertised),
        }
    }
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) if host.0.contains(':') => write!(f, "[{host}]:{}", self.port),
            Some(host) => write!(f, "{host}:{}", self.port),
            None => write!(f, "{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_uses_the_given_ip() {
        let inner = IpAddr::from([10, 0, 0, 5]);
        let check = |text: &str, on: &str| {
            assert_eq!(
                text.parse::<ListenAddr>().unwrap().socket_addr_or(inner),
                on.parse().unwrap(),
                "{text}"
            );
        };
        check("7001", "10.0.0.5:7001");
        check("127.0.0.1:7001", "127.0.0.1:7001");
        check("localhost:7001", "127.0.0.1:7001");
        check("[::1]:7001", "[::1]:7001");
    }

    #[test]
    fn invalid_listen_addresses_are_rejected() {
        for text in ["", "0", "70000", "127.0.0.1", "127.0.0.1:0", "example.com:80", ":80"] {
            assert_eq!(text.parse::<ListenAddr>(), Err(AddressError::Listen), "{text}");
        }
    }

    #[test]
    fn an_advertised_port_may_have_a_host() {
        for text in ["7001", "10.0.0.5:7001", "cache.example:7001", "[::1]:7001"] {
            assert_eq!(text.parse::<Advertised>().unwrap().to_string(), text);
        }
        for text in ["", "0", "70000", "10.0.0.5", "::1:7001", ":7001", "a b:1", "[x]:1", "[]:1"] {
            assert_eq!(text.parse::<Advertised>(), Err(AddressError::Advertised), "{text}");
        }
    }

    #[test]
    fn an_advertised_host_has_no_port() {
        let like = IpAddr::from([127, 0, 0, 1]);
        let resolved = |text: &str| text.parse::<Host>().unwrap().resolve(like).unwrap();
        assert_eq!(resolved("10.0.0.5"), Some(IpAddr::from([10, 0, 0, 5])));
        assert_eq!(resolved("::1"), Some("::1".parse().unwrap()));
        assert!("10.0.0.5:1".parse::<Host>().is_err());
    }
}
