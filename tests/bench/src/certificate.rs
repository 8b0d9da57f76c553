//! A temporary certificate for all servers.

use std::process::Command;

use anyhow::{Context, ensure};
use scatterhoard_tls::{ClientTls, SettingNames, TlsConfig};
use tempfile::TempDir;

/// RSA is the most common kind of key, and costs a server the most.
const REQUEST: &str =
    "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -addext subjectAltName=IP:127.0.0.1";

/// A self-signed certificate for loopback. Its files are removed when it is dropped.
pub(crate) struct Certificate {
    pub(crate) cert_file: String,
    pub(crate) key_file: String,
    /// Settings of clients that trust it.
    pub(crate) client: ClientTls,
    _dir: TempDir,
}

impl Certificate {
    pub(crate) fn create() -> anyhow::Result<Self> {
        let dir = TempDir::with_prefix("hoard-bench.")?;
        let [cert_file, key_file] =
            ["cert.pem", "key.pem"].map(|name| dir.path().join(name).display().to_string());
        let mut openssl = Command::new("openssl");
        openssl.args(REQUEST.split(' ')).args(["-out", &cert_file, "-keyout", &key_file]);
        let output = openssl.output().context("running openssl")?;
        ensure!(output.status.success(), "openssl: {}", String::from_utf8_lossy(&output.stderr));
        let mut config = TlsConfig::default();
        config.ca_file = Some(cert_file.clone().into());
        let client = ClientTls::load(&config, &[], &SettingNames::FLAGS)?;
        Ok(Self { cert_file, key_file, client, _dir: dir })
    }

    /// The flags of a node. TLS is optional, because metrics and the slot map are read without it.
    pub(crate) fn node_flags(&self) -> [&str; 6] {
        ["--tls-cert", &self.cert_file, "--tls-key", &self.key_file, "--tls", "optional"]
    }
}
