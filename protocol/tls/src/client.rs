//! TLS settings of a client of one cluster.

mod failure;
mod identity;
mod stream;
mod verifier;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;

use self::identity::Identity;
pub use self::stream::ClientStream;
use self::verifier::Verifier;
use crate::{PemError, Trust, provider};

/// Certificates of a client. The default trusts the CAs of the system, and has no client certificate.
///
/// The variable `SSL_CERT_FILE` replaces the CAs of the system. CAs are read once. The check of a server's name cannot
/// be disabled. It uses the `subjectAltName` of the certificate, or without one its common name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsConfig {
    /// PEM file with the CAs to trust instead of those of the system, or with a server's self-signed certificate.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and its chain. It is read again for each connection.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the key of the client certificate. Default: the file of the certificate.
    pub key_file: Option<PathBuf>,
    /// Name in the servers' certificates, if it is not the host of the given addresses. It is also sent as SNI.
    pub server_name: Option<String>,
}

/// Names of the fields of [`TlsConfig`] in error messages, such as the flags of a program.
#[derive(Clone, Copy, Debug)]
pub struct SettingNames {
    /// Name of [`TlsConfig::ca_file`].
    pub ca_file: &'static str,
    /// Name of [`TlsConfig::cert_file`].
    pub cert_file: &'static str,
    /// Name of [`TlsConfig::server_name`].
    pub server_name: &'static str,
}

impl SettingNames {
    /// The flags of `redis-cli`.
    pub const FLAGS: Self = Self { ca_file: "--cacert", cert_file: "--cert", server_name: "--sni" };
}

/// Reason why a [`TlsConfig`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsConfigError {
    /// A file is missing or invalid.
    #[error(transparent)]
    File(#[from] PemError),
    /// There is neither a file with CAs, nor a store of the system.
    #[error("this system has no CA certificates: install them, or give a file with {0}")]
    NoRoots(&'static str),
    /// There is a key without a certificate.
    #[error("a key needs its certificate: give it with {0}")]
    NoCertificate(&'static str),
    /// The server name is invalid.
    #[error("{0} must be a host name or an IP address, without a port")]
    ServerName(&'static str),
}

/// A [`TlsConfig`] whose files are loaded. Cheap to clone.
///
/// A certificate must be valid for the host of its node, or for that of a *seed*: an address that the user has given.
/// Nodes often announce IP addresses, and share a certificate with the name of their service. This trusts nobody else,
/// because the owner of a seed's certificate could announce any node.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    seeds: Arc<[ServerName<'static>]>,
    server_name: Option<ServerName<'static>>,
    names: &'static SettingNames,
}

impl ClientTls {
    /// Reads the files. Each seed is `host:port`.
    ///
    /// # Errors
    /// See [`TlsConfigError`].
    pub fn load(
        settings: &TlsConfig,
        seeds: &[String],
        names: &'static SettingNames,
    ) -> Result<Self, TlsConfigError> {
        let seeds: Arc<[_]> = seeds.iter().filter_map(|seed| host(seed)).collect();
        let server_name = settings.server_name.clone().map(ServerName::try_from).transpose();
        let server_name = server_name.map_err(|_| TlsConfigError::ServerName(names.server_name))?;
        let trust = match &settings.ca_file {
            Some(path) => Trust::read(Some(path), None)?,
            None => Trust::of_system().ok_or(TlsConfigError::NoRoots(names.ca_file))?,
        };
        let seed_names = server_name.clone().map_or_else(|| seeds.to_vec(), |name| vec![name]);
        let verifier = Verifier { trust, seed_names };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&settings.cert_file, &settings.key_file) {
            (Some(cert), key) => {
                let identity = Identity::load(cert, key.as_ref().unwrap_or(cert))?;
                builder.with_client_cert_resolver(Arc::new(identity))
            }
            (None, Some(_)) => return Err(TlsConfigError::NoCertificate(names.cert_file)),
            (None, None) => builder.with_no_client_auth(),
        };
        // Connections last long, and a resumed session would keep a client certificate that was replaced.
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), seeds, server_name, names })
    }

    /// The settings for rustls.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// The name for a connection to `host:port`.
    ///
    /// # Errors
    /// No certificate can have this host.
    pub fn server_name(&self, address: &str) -> io::Result<ServerName<'static>> {
        match (host(address), &self.server_name) {
            (Some(host), Some(name)) if self.seeds.contains(&host) => Ok(name.clone()),
            (Some(host), _) => Ok(host),
            (None, Some(name)) => Ok(name.clone()),
            (None, None) => Err(io::Error::other(format!(
                "TLS: no certificate can have this host; give the name in it with {}",
                self.names.server_name
            ))),
        }
    }
}

fn host(address: &str) -> Option<ServerName<'static>> {
    let (host, _port) = address.rsplit_once(':')?;
    host.trim_matches(['[', ']']).to_owned().try_into().ok()
}
