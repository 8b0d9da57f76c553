//! Addresses of the form `host:port`.

use std::fmt;
use std::str::FromStr;

/// Address of another machine, `host:port`; the host may be a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteAddr(String);

/// The text is not a [`RemoteAddr`].
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("expected HOST:PORT of a peer port, such as 10.0.0.5:16379")]
pub struct InvalidAddress;

impl RemoteAddr {
    /// The original text.
    pub fn into_string(self) -> String {
        self.0
    }
}

impl FromStr for RemoteAddr {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let text = text.trim();
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress)?;
        let has_name = is_name(host);
        let has_ipv6 =
            host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).is_some_and(is_ipv6);
        match port.parse::<u16>() {
            Ok(1..) if has_name || has_ipv6 => Ok(Self(text.to_owned())),
            _ => Err(InvalidAddress),
        }
    }
}

impl fmt::Display for RemoteAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns true for a name or an IPv4 address. Checks only the characters.
pub fn is_name(host: &str) -> bool {
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    !host.is_empty() && host.chars().all(letter)
}

/// Returns true for an IPv6 address without brackets.
pub fn is_ipv6(host: &str) -> bool {
    host.parse::<std::net::Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_address_may_have_a_host_name() {
        for text in ["10.0.0.5:16379", "cache-1.internal:16379", "[fe80::1]:16379"] {
            assert_eq!(text.parse::<RemoteAddr>().unwrap().to_string(), text);
        }
        for text in ["", "host", "host:", ":1", "host:0", "host:99999", "fe80::1:1", "a b:1"] {
            assert_eq!(text.parse::<RemoteAddr>(), Err(InvalidAddress), "{text}");
        }
    }
}
