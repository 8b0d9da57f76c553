//! Client certificate that follows renewals of its files: a process can outlive many certificates.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use crate::{PemError, read_identity};

#[derive(Debug)]
pub(super) struct Identity {
    cert_file: PathBuf,
    key_file: PathBuf,
    last_valid: Mutex<Arc<CertifiedKey>>,
}

impl Identity {
    pub(super) fn load(cert_file: &Path, key_file: &Path) -> Result<Self, PemError> {
        let last_valid = Mutex::new(Arc::new(read_identity(cert_file, key_file)?));
        Ok(Self { cert_file: cert_file.into(), key_file: key_file.into(), last_valid })
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut last_valid = self.last_valid.lock().unwrap_or_else(PoisonError::into_inner);
        // A pipe can be read only once. During a renewal, key and certificate may not match.
        if self.cert_file.is_file()
            && self.key_file.is_file()
            && let Ok(current) = read_identity(&self.cert_file, &self.key_file)
        {
            *last_valid = Arc::new(current);
        }
        Some(Arc::clone(&last_valid))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
