//! The certificate of the node and the authorities of its clients, reloaded from their files.
//!
//! New files are used only if all of them are valid together, so a half-finished renewal locks out nobody. They are read
//! by path, without regard to their times: Kubernetes and certbot replace symbolic links.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use scatterhoard_tls::{
    Certificate, ClientVerifier, Trust, complete_chain, is_certificate_for, read_identity_at,
    server_provider,
};
use tracing::{info, warn};

use crate::clock::WallClock;
use crate::config::{Config, Requirement};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Certificates {
    files: Arc<Files>,
    current: ArcSwap<Loaded>,
}

struct Files {
    cert: PathBuf,
    key: PathBuf,
    issuers: Option<PathBuf>,
    issuers_dir: Option<PathBuf>,
    client_ca: Option<PathBuf>,
    client_ca_dir: Option<PathBuf>,
    /// `None` if clients are not asked for a certificate.
    auth_clients: Option<Requirement>,
    wall: Arc<dyn WallClock>,
}

struct Loaded {
    config: Arc<ServerConfig>,
    certificate: Certificate,
    chain: Vec<CertificateDer<'static>>,
    authorities: Vec<CertificateDer<'static>>,
}

impl Certificates {
    /// Returns `None` if no certificate is configured.
    pub(super) async fn load(
        config: &Config,
        wall: Arc<dyn WallClock>,
    ) -> Result<Option<Self>, String> {
        let Some(cert) = config.tls_cert.clone() else { return Ok(None) };
        if !scatterhoard_tls::HAS_PROVIDER {
            return Err("a certificate needs the feature `tls` of scatterhoard-client".to_owned());
        }
        let files = Arc::new(Files {
            key: config.tls_key.clone().unwrap_or_else(|| cert.clone()),
            cert,
            issuers: config.tls_issuers.clone(),
            issuers_dir: config.tls_issuers_dir.clone(),
            client_ca: config.tls_client_ca.clone(),
            client_ca_dir: config.tls_client_ca_dir.clone(),
            auth_clients: config
                .has_client_authorities()
                .then(|| config.tls_auth_clients.unwrap_or(Requirement::Required)),
            wall,
        });
        let loaded = files.read_off_loop().await.map_err(|error| format!("TLS: {error}"))?;
        info!(expires = %loaded.certificate.expiry_text(), "TLS files loaded");
        Ok(Some(Self { files, current: ArcSwap::from_pointee(loaded) }))
    }

    pub(super) fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.load().config)
    }

    pub(super) fn has_name(&self, host: &str) -> bool {
        self.current.load().chain.first().is_some_and(|own| is_certificate_for(own, host))
    }

    pub(super) fn expiry_seconds(&self) -> u64 {
        self.current.load().certificate.expiry().as_secs()
    }

    /// Reloads the files for ever. Counts each failure, and logs it unless it repeats the last one.
    pub(super) async fn watch(&self, failures: &AtomicU64) {
        let mut last_error = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            match self.files.read_off_loop().await {
                Ok(new) => {
                    let old = self.current.load();
                    let is_changed = new.chain != old.chain || new.authorities != old.authorities;
                    if last_error.take().is_some() || is_changed {
                        let expires = new.certificate.expiry_text();
                        self.current.store(Arc::new(new));
                        info!(%expires, "TLS files reloaded");
                    }
                }
                Err(error) => {
                    failures.fetch_add(1, Ordering::Relaxed);
                    if last_error.as_ref() != Some(&error) {
                        warn!(%error, "TLS reload failed; the previous files stay in use");
                    }
                    last_error = Some(error);
                }
            }
        }
    }
}

impl Files {
    async fn read_off_loop(self: &Arc<Self>) -> Result<Loaded, String> {
        let files = Arc::clone(self);
        #[expect(clippy::disallowed_methods, reason = "a slow disk would block heartbeats")]
        let read = tokio::task::spawn_blocking(move || files.read().map_err(|it| it.to_string()));
        read.await.map_err(|error| error.to_string())?
    }

    fn read(&self) -> Result<Loaded, Box<dyn std::error::Error>> {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(self.wall.now().millis()));
        let (mut identity, certificate) = read_identity_at(&self.cert, &self.key, now)?;
        let issuers = Trust::read(self.issuers.as_deref(), self.issuers_dir.as_deref())?;
        complete_chain(&mut identity.cert, issuers.certificates());
        let trust = Trust::read(self.client_ca.as_deref(), self.client_ca_dir.as_deref())?;
        let (chain, authorities) = (identity.cert.clone(), trust.certificates().to_vec());
        let verifier: Arc<dyn ClientCertVerifier> = match self.auth_clients {
            None => Arc::new(NoClientAuth),
            Some(Requirement::Optional) => Arc::new(ClientVerifier::optional(trust)),
            Some(Requirement::Required) => Arc::new(ClientVerifier::mandatory(trust)),
        };
        let mut config = ServerConfig::builder_with_provider(server_provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        // A resumed session would outlive its client certificate, and is unknown to the next node after a failover.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Loaded { config: Arc::new(config), certificate, chain, authorities })
    }
}
