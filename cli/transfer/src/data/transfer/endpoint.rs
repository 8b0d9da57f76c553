//! The servers of a transfer. Source and target have separate credentials and settings of TLS.

use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::{fmt, io};

use scatterhoard_connection::from_unix;
use scatterhoard_tls::{ClientTls, SettingNames, TlsConfigError};
use scatterhoard_url::{RemoteAddr, Url};

use crate::options::{ImportOptions, TlsOptions};

const SOURCE_FLAGS: SettingNames =
    SettingNames { ca_file: "--from-cacert", cert_file: "--from-cert", server_name: "--from-sni" };

/// A server, and the way to connect to it. It is displayed as its address.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) url: Url,
    pub(crate) tls: Option<ClientTls>,
    /// Opens a socket to a node in this process, instead of the address.
    pub(crate) dial: Option<Arc<dyn Fn() -> io::Result<TcpStream> + Send + Sync>>,
}

impl Endpoint {
    /// A node in this process. `url` names it in messages.
    pub fn in_process(
        url: Url,
        dial: impl Fn() -> io::Result<UnixStream> + Send + Sync + 'static,
    ) -> Self {
        Self { url, tls: None, dial: Some(Arc::new(move || dial().map(from_unix))) }
    }

    pub(crate) fn source(url: Url, args: &ImportOptions) -> Result<Self, TlsConfigError> {
        let flags = TlsOptions {
            tls: url.has_tls,
            cacert: args.from_cacert.clone(),
            cert: args.from_cert.clone(),
            key: args.from_key.clone(),
            sni: args.from_sni.clone(),
        };
        Ok(Self { tls: flags.load(&[url.to_string()], &SOURCE_FLAGS)?, url, dial: None })
    }

    /// One URL with TLS enables it for all.
    pub(crate) fn targets(urls: Vec<Url>, flags: &TlsOptions) -> Result<Vec<Self>, TlsConfigError> {
        let seeds: Vec<_> = urls.iter().map(Url::to_string).collect();
        let flags = flags.with_scheme(urls.iter().any(|url| url.has_tls));
        let tls = flags.load(&seeds, &SettingNames::FLAGS)?;
        Ok(urls.into_iter().map(|url| Self { url, tls: tls.clone(), dial: None }).collect())
    }

    /// Another node of the same cluster.
    pub(crate) fn at(&self, addr: &RemoteAddr) -> Self {
        Self {
            url: Url { addr: addr.clone(), ..self.url.clone() },
            tls: self.tls.clone(),
            dial: None,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}
