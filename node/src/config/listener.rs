//! Further addresses for Redis clients.

use std::net::SocketAddr;

use super::{Config, Requirement};

/// An entry of [`NodeOptions::listeners`](super::NodeOptions::listeners).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientListener {
    /// The address.
    pub addr: SocketAddr,
    /// True if it behaves as the cluster port, false if as the any-key port.
    pub is_cluster: bool,
    /// Its rule for plain clients. `None`: that of the node, which `CONFIG SET tls` changes.
    pub tls: Option<Requirement>,
    /// True if the node starts without it on a machine that lacks the address.
    pub is_optional: bool,
}

impl ClientListener {
    /// A listener that behaves as the any-key port.
    #[must_use]
    pub const fn new(addr: SocketAddr) -> Self {
        Self { addr, is_cluster: false, tls: None, is_optional: false }
    }
}

impl Config {
    /// The rule for plain clients at this address, if it has its own.
    pub(crate) fn tls_rule(&self, addr: SocketAddr) -> Option<Requirement> {
        self.listeners.iter().find(|it| it.addr == addr)?.tls
    }

    /// Checks that the ports for clients fit together. The error is for operators.
    pub(crate) fn check_listeners(&self) -> Result<(), String> {
        let encrypted = self.listeners.iter().find(|it| it.tls == Some(Requirement::Required));
        if let (Some(listener), None) = (encrypted, &self.tls_cert) {
            return Err(format!("{} requires TLS, which needs --tls-cert", listener.addr));
        }
        let others = [self.listen, self.any_key, self.http, self.peer];
        let problem = match (&self.unixsocket, self.sentinel) {
            (Some(path), _) if path.as_os_str().is_empty() => "--unixsocket is empty",
            (None, _) if self.unixsocket_only => "a node without a Redis port needs --unixsocket",
            (_, Some(_)) if self.unixsocket_only => {
                "--sentinel needs a Redis port that it can name"
            }
            (_, Some(addr)) if addr.port() != 0 && others.contains(&addr) => {
                "--sentinel needs a port of its own, such as 26379: this node uses the given one already"
            }
            _ => return Ok(()),
        };
        Err(problem.to_owned())
    }
}
