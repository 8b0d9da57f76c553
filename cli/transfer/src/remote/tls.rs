//! TLS settings of the commands that connect to a server.

use scatterhoard_tls::{ClientTls, SettingNames, TlsConfig, TlsConfigError};

use crate::options::TlsOptions;

impl TlsOptions {
    /// Enables TLS if the scheme of a URL has it.
    pub fn with_scheme(&self, has_tls: bool) -> Self {
        Self { tls: self.tls || has_tls, ..self.clone() }
    }

    /// Reads the files. `seeds` are the given addresses. `None`: no argument asks for TLS.
    pub fn load(
        self,
        seeds: &[String],
        names: &'static SettingNames,
    ) -> Result<Option<ClientTls>, TlsConfigError> {
        let mut config = TlsConfig::default();
        config.ca_file = self.cacert;
        config.cert_file = self.cert;
        config.key_file = self.key;
        config.server_name = self.sni;
        let is_enabled = self.tls || config != TlsConfig::default();
        is_enabled.then(|| ClientTls::load(&config, seeds, names)).transpose()
    }
}
