//! TLS on top of another [`Connector`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use scatterhoard_tls::{ClientTls, SettingNames};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Config, Connector, Error, Stream};

/// With the flags, because `hoard-writer` prints these errors.
const NAMES: SettingNames = SettingNames {
    ca_file: "TlsConfig::ca_file (--cacert)",
    cert_file: "TlsConfig::cert_file (--cert)",
    server_name: "TlsConfig::server_name (--sni)",
};

impl Config {
    /// Adds TLS to the connector, if it is enabled. The addresses must not be URLs.
    pub(crate) fn with_tls_connector(mut self) -> Result<Self, Error> {
        if let Some(settings) = &self.tls {
            let tls = ClientTls::load(settings, &self.addresses, &NAMES)
                .map_err(|error| Error::InvalidConfig(error.to_string()))?;
            self.connector = Arc::new(Encrypting { inner: self.connector, tls });
        }
        Ok(self)
    }
}

struct Encrypting {
    inner: Arc<dyn Connector>,
    tls: ClientTls,
}

impl Connector for Encrypting {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        if self.inner.is_in_process(address) {
            return self.inner.connect(address);
        }
        async move {
            let name = self.tls.server_name(address)?;
            let stream = self.inner.connect(address).await?;
            let stream = TlsConnector::from(self.tls.config()).connect(name, stream).await;
            let stream = stream.map_err(|error| self.tls.handshake_error(&error))?;
            Ok(Box::new(Explained { stream, tls: self.tls.clone() }) as Box<dyn Stream>)
        }
        .boxed()
    }
}

/// A stream whose errors have their remedy.
struct Explained {
    stream: TlsStream<Box<dyn Stream>>,
    tls: ClientTls,
}

impl AsyncRead for Explained {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        read.map_err(|error| match self.tls.explain(&error) {
            Some(text) => io::Error::new(io::ErrorKind::InvalidData, text),
            None => error,
        })
    }
}

impl AsyncWrite for Explained {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Deserializes the settings of TLS. Their crate is also a part of the server, and has no serde.
#[cfg(feature = "serde")]
pub(crate) fn deserialize_config<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<crate::TlsConfig>, D::Error> {
    use std::path::PathBuf;

    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Tls {
        ca_file: Option<PathBuf>,
        cert_file: Option<PathBuf>,
        key_file: Option<PathBuf>,
        server_name: Option<String>,
    }

    let tls: Option<Tls> = serde::Deserialize::deserialize(deserializer)?;
    Ok(tls.map(|tls| {
        let mut config = crate::TlsConfig::default();
        config.ca_file = tls.ca_file;
        config.cert_file = tls.cert_file;
        config.key_file = tls.key_file;
        config.server_name = tls.server_name;
        config
    }))
}
